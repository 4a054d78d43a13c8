//! Generates the cases: every kind of write meets every obstacle, through every interface.

use shardpaxosbank::ledger::{Metadata, Stamp};

use super::clients::Interface;
use super::writes::{FIELDS, Kind, Write};

pub const INTERFACES: [Interface; 3] = [Interface::Resp, Interface::Http, Interface::Rust];

/// The numbered accounts of the bank, each of which begins with the amount of a payment.
pub const NUMBERED_ACCOUNTS: u64 = 600;

/// A state of the accounts that may cause a refusal. In its requests, `A` stands for the payer and
/// `B` for the payee.
#[derive(Clone, Copy, Debug)]
struct Obstacle {
    /// The beginning of the usual preparation that is put off until the first answer.
    without: &'static str,
    before: &'static [&'static str],
    after: &'static [&'static str],
    /// The requests that remove the obstacle.
    removal: &'static [&'static str],
    keeps_key: bool,
}

const NONE: Obstacle = Obstacle { without: "-", before: &[], after: &[], removal: &[], keeps_key: false };
const DEBT: Obstacle =
    Obstacle { after: &["WITHDRAW A 200 KEY debt FORCE"], removal: &["DEPOSIT A 200 KEY repaid"], ..NONE };

const NAMED_OBSTACLES: &[Obstacle] = &[
    // A retry has to succeed, although a new request would now be refused.
    Obstacle { removal: &["FREEZE A KEY later"], ..NONE },
    Obstacle { without: "OPEN A", ..NONE },
    Obstacle { without: "OPEN B", ..NONE },
    Obstacle { without: "HOLD", ..NONE },
    DEBT,
    Obstacle { keeps_key: true, ..DEBT },
    Obstacle { after: &["FREEZE A KEY ice"], removal: &["UNFREEZE A KEY thaw"], ..NONE },
    Obstacle { after: &["FREEZE B KEY ice"], removal: &["UNFREEZE B KEY thaw"], ..NONE },
    Obstacle { after: &["CLOSE B KEY end"], ..NONE },
    Obstacle { before: &["OPEN A", "CLOSE A KEY end"], ..NONE },
    Obstacle { before: &["OPEN A LIMIT 7"], ..NONE },
    Obstacle {
        after: &["DEPOSIT B 9223372036854775800 KEY rich"],
        removal: &["WITHDRAW B 9223372036854775800 KEY poor"],
        ..NONE
    },
    Obstacle {
        before: &["OPEN A", "OPEN B", "DEPOSIT A 5 KEY cash", "HOLD A B 5 KEY card TTL 3600"],
        ..NONE
    },
    Obstacle {
        after: &["METADATA A KEY full MANY"],
        removal: &["METADATA A KEY room UNSET n0 UNSET n1"],
        ..NONE
    },
    Obstacle { after: &["CANCEL A KEY k"], ..NONE },
    Obstacle { after: &["LIMIT A 1 KEY k"], ..NONE },
];

const POOR: Obstacle =
    Obstacle { after: &["TRANSFER A B 10 KEY gone"], removal: &["TRANSFER B A 10 KEY back"], ..NONE };

const NUMBERED_OBSTACLES: &[Obstacle] = &[
    NONE,
    POOR,
    Obstacle { keeps_key: true, ..POOR },
    Obstacle { without: "HOLD", ..NONE },
    Obstacle { without: "B", ..NONE },
    Obstacle { before: &["HOLD A B 5 KEY k TTL 3600"], ..NONE },
    Obstacle { before: &["CANCEL A KEY k"], ..NONE },
    Obstacle { before: &["TRANSFER A B 3 KEY k"], ..NONE },
];

#[derive(Clone, Debug)]
pub struct Case {
    pub write: Write,
    pub interface: Interface,
    obstacle: Obstacle,
}

pub fn all() -> Vec<Case> {
    let mut cases = Vec::new();
    for (kinds, obstacles) in [(&Kind::NUMBERED[..], NUMBERED_OBSTACLES), (&Kind::NAMED, NAMED_OBSTACLES)] {
        for (kind, obstacle) in kinds.iter().flat_map(|kind| obstacles.iter().map(move |one| (*kind, *one))) {
            for interface in INTERFACES {
                let write = write(cases.len() as u64, kinds == Kind::NUMBERED, kind, obstacle);
                cases.push(Case { write, interface, obstacle });
            }
        }
    }
    cases
}

fn write(number: u64, is_numbered: bool, kind: Kind, obstacle: Obstacle) -> Write {
    let mut fields = FIELDS.map(|(_, usual, _)| usual);
    let [payer, payee] = if is_numbered {
        fields[..4].fill("");
        let distance = if obstacle.without == "B" { NUMBERED_ACCOUNTS } else { NUMBERED_ACCOUNTS / 3 };
        [1 + number, 1 + number + distance].map(|account| account.to_string())
    } else {
        ["payer", "payee"].map(|role| format!("{role}{number}/EUR"))
    };
    // The pairs of an edit are its contents.
    if kind == Kind::Metadata {
        fields[3] = "";
    }
    Write { kind, payer, payee, paid: Stamp::ZERO, fields, keeps_key: obstacle.keeps_key }
}

impl Case {
    /// The requests that let the write succeed, unless there is an obstacle.
    fn preparation(&self) -> Vec<&'static str> {
        let [opened, funded] = [["OPEN A", "OPEN B"].as_slice(), &["DEPOSIT A 100 KEY funds"]];
        match (self.write.is_numbered(), self.write.kind) {
            (true, Kind::Post | Kind::Void) => vec!["HOLD A B 10 KEY k TTL 3600"],
            (true, _) | (_, Kind::Open) => Vec::new(),
            (_, Kind::Post | Kind::Void) => [opened, funded, &["HOLD A B 10 KEY card TTL 3600"]].concat(),
            (_, Kind::Reverse) => [opened, &["DEPOSIT B 10 KEY funds", "TRANSFER B A 10 KEY paid"]].concat(),
            (_, Kind::Withdraw | Kind::Transfer | Kind::Transact | Kind::Hold) => [opened, funded].concat(),
            _ => opened.to_vec(),
        }
    }

    /// The requests that come before the write.
    pub fn arrangement(&self) -> Vec<String> {
        let Obstacle { without, before, after, .. } = self.obstacle;
        let usual = self.preparation().into_iter().filter(|line| !line.starts_with(without));
        before.iter().copied().chain(usual).chain(after.iter().copied()).map(|line| self.fill(line)).collect()
    }

    /// The requests after which a new attempt would get another answer, if any can do that.
    pub fn removal(&self) -> Vec<String> {
        let missing = if self.obstacle.without == "-" { Vec::new() } else { self.preparation() };
        missing.into_iter().chain(self.obstacle.removal.iter().copied()).map(|line| self.fill(line)).collect()
    }

    /// Whether the case is of interest even if its write succeeds.
    pub fn has_no_obstacle(&self) -> bool {
        let Obstacle { without, before, after, .. } = self.obstacle;
        without == "-" && before.is_empty() && after.is_empty()
    }

    fn fill(&self, line: &str) -> String {
        let word = |word: &str| match word {
            "A" => self.write.payer.clone(),
            "B" => self.write.payee.clone(),
            "MANY" => (0..Metadata::MAX_PAIRS).map(|n| format!("META n{n} v ")).collect(),
            _ => word.into(),
        };
        line.split(' ').map(word).chain(["KEEPKEY".into()]).collect::<Vec<_>>().join(" ")
    }
}

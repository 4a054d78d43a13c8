//! The table of all commands. It drives the parser, the help, the hints and the completion.

use std::path::PathBuf;
use std::sync::LazyLock;

use super::{PromptCommand, ServerChange};
use crate::base::types::AccountId;
use crate::cli::request::{MANUAL, ManualPage};
use crate::set_file::{CrashPoint, SetCommand};

/// The option of `restart`.
pub(crate) const REJOIN: &str = "--rejoin";
/// The option of `log` and `performance`.
pub(crate) const ALL: &str = "--all";
/// The option of `performance` and `views` that includes the banks of earlier sets.
pub(crate) const WHOLE_RUN: &str = "--whole-run";
/// The options of `reshard`.
pub(crate) const APPLY: &str = "--apply";
pub(crate) const SAVE: &str = "--save";
pub(crate) const UNDO: &str = "--undo";
/// An alias of `log --all`.
pub(crate) const DATASTORE: &str = "PrintDatastore";

/// The topic of `help` that introduces named accounts.
pub(crate) const LEDGER: &str = "ledger";
/// The topic of `help` that lists the requests for named accounts.
pub(crate) const NAMED: &str = "named";
/// The topic of `help` that lists the requests about the past of named accounts.
pub(crate) const PAST: &str = "past";

/// The kind of argument that a command takes, with the means to build the command from it.
pub(crate) enum Takes {
    Nothing(PromptCommand),
    Accounts(fn(Vec<AccountId>) -> PromptCommand),
    /// The servers to change. A restart also takes [`REJOIN`].
    Servers(ServerChange),
    /// An optional list of servers, and optionally [`ALL`].
    Log,
    /// The servers whose write-ahead logs to show.
    Wal,
    Slot,
    /// Nothing, or the number of a set.
    Set,
    /// Optionally [`ALL`] and [`WHOLE_RUN`].
    Performance,
    /// Optionally [`WHOLE_RUN`].
    Views,
    /// The groups of a partition.
    Groups,
    /// Optionally [`APPLY`], [`UNDO`], or [`SAVE`] and a file.
    Reshard,
    Transfer,
    /// Transfers whose coordinator dies.
    CoordinatorFailure,
    /// A reservation, written as in a set file. The field holds the placeholders for the usage.
    Pending(&'static [&'static str]),
    File(fn(PathBuf) -> PromptCommand),
    /// An optional directory. The first field is the default.
    Directory(&'static str, fn(PathBuf) -> PromptCommand),
    /// Nothing, the name of a command, or one of [`LEDGER`], [`NAMED`] and [`PAST`].
    Topic,
    /// The words of a request that exists only in the grammar, not as a command of the prompt.
    Request(&'static ManualPage),
}

/// The condition under which the prompt offers a command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Availability {
    Everywhere,
    /// Only with a set file.
    Sets,
    /// Only if the servers are threads of this process. The text is the advice for servers that run
    /// elsewhere.
    Threads(&'static str),
}

/// The definition of one command.
pub(crate) struct Spec {
    pub name: &'static str,
    pub aliases: &'static [&'static str],
    pub takes: Takes,
    pub availability: Availability,
    /// A few words for the list of all commands. Empty if those of another command name this one.
    pub brief: &'static str,
    /// The description in `help COMMAND`.
    pub about: &'static str,
    pub examples: &'static [&'static str],
}

const fn spec(name: &'static str, takes: Takes, brief: &'static str, about: &'static str) -> Spec {
    Spec { name, aliases: &[], takes, availability: Availability::Everywhere, brief, about, examples: &[] }
}

impl Spec {
    const fn with_aliases(mut self, aliases: &'static [&'static str]) -> Spec {
        self.aliases = aliases;
        self
    }

    const fn only(mut self, works: Availability) -> Spec {
        self.availability = works;
        self
    }

    const fn with_examples(mut self, examples: &'static [&'static str]) -> Spec {
        self.examples = examples;
        self
    }

    pub(crate) fn usage(&self) -> String {
        match self.takes {
            Takes::Request(page) => page.usage(),
            _ => [vec![self.name], self.arguments()].concat().join(" "),
        }
    }

    /// The placeholders that hints show.
    pub(crate) fn arguments(&self) -> Vec<&'static str> {
        let words: &[&str] = match self.takes {
            Takes::Nothing(_) | Takes::Views => &[],
            Takes::Accounts(_) => &["A…"],
            Takes::Servers(ServerChange::Restart) => &["S…", "[--rejoin]"],
            Takes::Servers(_) | Takes::Wal | Takes::Groups => &["S…"],
            Takes::Log => &["[S…]", "[--all]"],
            Takes::Reshard => &["[--apply]"],
            Takes::Slot => &["N"],
            Takes::Set => &["[N]"],
            Takes::Performance => &["[--all]"],
            Takes::Transfer | Takes::CoordinatorFailure => &["A", "B", "X"],
            Takes::Pending(arguments) => arguments,
            Takes::File(_) => &["FILE"],
            Takes::Directory(..) => &["[DIR]"],
            Takes::Topic => &["[COMMAND]"],
            Takes::Request(page) => return page.operands.iter().map(String::as_str).collect(),
        };
        words.to_vec()
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        [self.name].into_iter().chain(self.aliases.iter().copied())
    }

    pub(crate) fn is_called(&self, name: &str) -> bool {
        self.names().any(|known| known.eq_ignore_ascii_case(name))
    }
}

/// The commands under one heading of the help.
pub(crate) struct HelpGroup {
    pub title: &'static str,
    pub commands: &'static [Spec],
}

/// The two columns of the help.
pub(crate) static COLUMNS: [&[HelpGroup]; 2] = [
    &[HelpGroup { title: "Look", commands: LOOK }],
    &[
        HelpGroup { title: "Move money", commands: MONEY },
        HelpGroup { title: "Break and repair", commands: FAULTS },
    ],
];

/// Returns all commands. If two begin with the typed text, the hint shows the earlier one.
pub(crate) fn commands() -> impl Iterator<Item = &'static Spec> {
    own_commands().chain(REQUESTS.iter())
}

fn own_commands() -> impl Iterator<Item = &'static Spec> {
    [MONEY, FAULTS, LOOK, PROMPT].into_iter().flatten()
}

/// The requests of the grammar whose names are not already commands of the prompt.
pub(crate) static REQUESTS: LazyLock<Vec<Spec>> = LazyLock::new(|| {
    let new = MANUAL.iter().filter(|page| !own_commands().any(|spec| spec.is_called(page.name)));
    new.map(|page| spec(page.name, Takes::Request(page), page.about, page.about)).collect()
});

pub(crate) fn find(name: &str) -> Option<&'static Spec> {
    commands().find(|spec| spec.is_called(name))
}

const KILL_THEM: Availability = Availability::Threads("kill or start them where they run");

static MONEY: &[Spec] = &[
    spec(
        "next",
        Takes::Nothing(PromptCommand::Next),
        "run the next set",
        "Runs the next set of the file, with the servers that it names as live. At a terminal, Enter on an empty \
         line does the same.",
    )
    .only(Availability::Sets),
    spec(
        "skip",
        Takes::Set,
        "skip, or go to set N",
        "Leaves out the next set of the file. With a number, it makes set N the next one, even if that has run before.",
    )
    .only(Availability::Sets),
    spec(
        "transfer",
        Takes::Transfer,
        "X units from A to B",
        "Moves X units from account A to account B, or says why not. Several transfers in one line take effect \
         together or not at all. A transfer with a KEY takes effect once, however often it is typed.",
    )
    .with_examples(&["transfer 1 2 5", "(1, 2, 5)", "(1, 2, 5) (1, 3, 5)", "(1, 2, 5) KEY rent"]),
    spec(
        "hold",
        Takes::Pending(&["A", "B", "X", "KEY", "K", "TTL", "SECONDS"]),
        "reserve money",
        "Reserves X units of account A for account B, under the key K. The money returns after SECONDS seconds, \
         unless `post` spends it or `void` returns it earlier.",
    )
    .with_examples(&["hold 1 2 5 KEY table-4 TTL 60"]),
    spec(
        "post",
        Takes::Pending(&["A", "B", "X", "KEY", "K"]),
        "spend reserved money",
        "Moves X units of the reservation K to account B, and returns the rest to account A.",
    )
    .with_examples(&["post 1 2 4 KEY table-4"]),
    spec(
        "void",
        Takes::Pending(&["A", "KEY", "K"]),
        "return reserved money",
        "Returns the money of the reservation K to account A.",
    )
    .with_examples(&["void 1 KEY table-4"]),
];

const CUT_THEIR_LINKS: Availability =
    Availability::Threads("a firewall can cut their links, and `fail` disconnects them");

static FAULTS: &[Spec] = &[
    spec(
        "fail",
        Takes::Servers(ServerChange::Fail),
        "disconnect servers",
        "Disconnects servers, all at once. Their memory and disks stay. A cluster works as long as a \
         majority of its servers is connected, so `fail C2` stops the accounts of C2 until `recover C2`.",
    )
    .with_aliases(&["F"])
    .with_examples(&["fail S1", "fail S1, S4"]),
    spec(
        "LF",
        Takes::Nothing(PromptCommand::FailLeader),
        "disconnect a leader",
        "Disconnects the leader of the cluster in which the last transaction began. The other servers elect a \
         new one.",
    ),
    spec(
        CrashPoint::AfterAllVotes.word(),
        Takes::CoordinatorFailure,
        "kill a coordinator",
        "Makes a transfer across shards, and kills its coordinator between the two phases. The shards keep their \
         locks while you look at them with `locks`, `wal` or `balance`, try single transfers, and fail, crash or \
         recover servers. `wait` lets the shards finish the transfer by themselves, and so does any other command \
         that moves money. Servers that run as processes do not wait, so CF shows their locks at once. CF1 kills \
         the coordinator earlier, when it has asked only the shard of account A. The client gets no answer, and \
         after `wait`, a fence writes NO into the log of the other shard.",
    )
    .with_aliases(&[CrashPoint::AfterOneVote.word()])
    .with_examples(&["CF (700, 2700, 8)", "CF1 (700, 2700, 8)"]),
    spec(
        "wait",
        Takes::Nothing(PromptCommand::Wait),
        "let shards finish a CF",
        "Waits until the shards have finished the transfer whose coordinator `CF` has killed. After a timeout, \
         they read each other's votes, write the outcome to their logs, and release the locks. While a shard \
         has no majority, its vote is unknown, and the other shard keeps its locks until that majority is back.",
    ),
    spec(
        "recover",
        Takes::Servers(ServerChange::Recover),
        "bring servers back",
        "Reconnects servers that have failed, and starts those that `crash` ended. They catch up with their \
         clusters.",
    )
    .with_aliases(&["R"])
    .with_examples(&["recover S1", "recover all"]),
    spec(
        "partition",
        Takes::Groups,
        "cut links",
        "Cuts the links between groups of servers within their clusters. The servers that you do not name form one \
         more group, and all keep running. A leader that is cut off still thinks that it leads, and gets the next \
         transfer of its shard. `slot`, `wal` and `views` show what becomes of that value.",
    )
    .with_examples(&["partition [S1] [S2, S3]", "partition [S1] [S2] [S3]"])
    .only(CUT_THEIR_LINKS),
    spec(
        "heal",
        Takes::Nothing(PromptCommand::Row(SetCommand::Heal)),
        "mend all links",
        "Mends all links that `partition` has cut. The servers catch up with their clusters.",
    )
    .only(CUT_THEIR_LINKS),
    spec(
        "crash",
        Takes::Servers(ServerChange::Crash),
        "kill servers",
        "Ends the threads of servers, and drops their memory. Only their disks stay. `crash all` stops the whole bank \
         until `restart all`.",
    )
    .with_examples(&["crash S1", "crash S1, S4"])
    .only(KILL_THEM),
    spec(
        "restart",
        Takes::Servers(ServerChange::Restart),
        "start crashed servers",
        "Starts crashed servers from their disks. With --rejoin, a server starts on an empty disk instead, and \
         votes once the others have readmitted it.",
    )
    .with_examples(&["restart S1", "restart all", "restart S1 --rejoin"])
    .only(KILL_THEM),
];

static LOOK: &[Spec] = &[
    spec(
        "balance",
        Takes::Accounts(PromptCommand::Balance),
        "balances on each server",
        "Shows the balances of accounts on each server of their clusters. A * marks a server that has failed, \
         whose balance may be old. Reserved money is not part of a balance.",
    )
    .with_aliases(&["PrintBalance"])
    .with_examples(&["balance 1", "balance 1, 2, 3", "balance 1-10", "(1)"]),
    spec(
        "log",
        Takes::Log,
        "committed transactions",
        "Shows the committed transactions of every server in log order, with the clusters side by side. A slot \
         is a position in the log, whose content a cluster decides by Paxos. Long logs show both ends, unless --all \
         follows, which also adds ballots, and both phases of each transfer across shards. PrintDatastore \
         includes --all. The log of one server comes with ids and keys. Payments between named accounts \
         follow the slots, and come from the last MiB of each server's journal.",
    )
    .with_aliases(&["PrintLog", DATASTORE])
    .with_examples(&["log", "log S1", "log C1 C2 --all"]),
    spec(
        "performance",
        Takes::Performance,
        "throughput and latency",
        "Shows commits a second and latency, inside a shard and across shards, a histogram of latencies, and a \
         row for each server. Only the time in which your transactions ran is measured, unless other clients are at \
         work: then the rates are those of the whole bank. A transfer across shards commits on \
         the servers of both clusters. With --all, it shows the reasons of aborts, more percentiles, and the \
         logs and network traffic of the servers. There, the latency of `all rows` includes reads and the pauses \
         between retries, and `dropped` counts messages lost to a full buffer or a disconnection. If each set \
         begins on a new bank, the figures cover the present set, and --whole-run adds the earlier ones.",
    )
    .with_aliases(&["PrintPerformance"]),
    spec(
        "total",
        Takes::Nothing(PromptCommand::Total),
        "all money, on each server",
        "Adds up the money on every server, reserved money included, and compares the sum over all shards with \
         the money that the bank began with. The most up-to-date server of each cluster counts, and a transfer that \
         one of its shards has committed counts as committed in both. The total is unknown if a whole cluster does \
         not answer, or if transfers keep changing the shards for about two seconds.",
    ),
    spec(
        "db",
        Takes::Nothing(PromptCommand::Db),
        "balances of the last set",
        "Shows the current balances of all accounts in the last set or transfer, on each of their servers.",
    )
    .with_aliases(&["PrintDB"]),
    spec(
        "history",
        Takes::Accounts(PromptCommand::History),
        "an account's transfers",
        "Lists the last transfers of numbered accounts, newest first, with the balance after each. Named \
         accounts have `statement`.",
    )
    .with_examples(&["history 1", "history 1 2"]),
    spec(
        "status",
        Takes::Nothing(PromptCommand::Status),
        "leaders and faults",
        "Says what is wrong, and shows the shard, the accounts and the leader of each cluster. The lag is the \
         number of decided slots that its slowest server has not applied. A transaction is in doubt between the \
         two phases of its commit.",
    ),
    spec(
        "locks",
        Takes::Nothing(PromptCommand::Locks),
        "who holds which lock",
        "Lists the locked accounts, each with the transaction that holds it and the servers that have the lock. \
         Locks last from a YES vote until the outcome, which is too short to see unless `CF` kills the coordinator.",
    ),
    spec(
        "wal",
        Takes::Wal,
        "the write-ahead log",
        "Shows the newest records in the write-ahead log of servers, with their slots, ballots, accounts and \
         amounts. One sync makes one group of records durable. The command also works on a server after `crash`. \
         `bank wal dump DIR` prints all records of a directory.",
    )
    .with_examples(&["wal S1", "wal C2"]),
    spec(
        "slot",
        Takes::Slot,
        "one slot, on each server",
        "Shows slot N of the log on each server: whether it is empty, accepted, decided or applied there, its \
         ballot, and its content.",
    )
    .with_aliases(&["PrintStatus"])
    .with_examples(&["slot 4", "PrintStatus(4)"]),
    spec(
        "views",
        Takes::Views,
        "the elections so far",
        "Lists the elections, each with the new leader, its ballot, and the undecided slots that it found in \
         phase 1 of Paxos. If each set begins on a new bank, the list covers the present set, and --whole-run adds \
         the earlier ones.",
    )
    .with_aliases(&["PrintView", "PrintViews"]),
    spec(
        "console",
        Takes::Nothing(PromptCommand::Console),
        "a live page of the bank",
        "Shows the address of a page on which a browser shows the bank live.",
    ),
    spec(
        "trace",
        Takes::Directory("bank-trace", PromptCommand::Trace),
        "a page of all messages",
        "Records the messages of all further sets, transfers and failures, and draws them on the page \
         DIR/index.html. DIR is bank-trace unless it is given. If a recording is under way, `trace` alone names its \
         page. The page leaves out named accounts, `transact` and `cancel`.",
    )
    .only(Availability::Threads("`bank run FILE` and `bank demo` have servers that can be traced")),
    spec(
        "reshard",
        Takes::Reshard,
        "accounts worth moving",
        "Proposes accounts to move to other shards, so that fewer transfers of the last set would cross shards, \
         and the clusters would share the load. --apply stops the bank, moves them, and starts it again. \
         --undo returns all accounts to their ranges. --save FILE writes the moves for `bank restore --moves`.",
    )
    .with_aliases(&["PrintReshard"]).with_examples(&["reshard --apply", "reshard --save moves.csv"]),
    spec(
        "save",
        Takes::File(PromptCommand::Save),
        "the last set, to a file",
        "Writes the outcomes, balances and figures of the last set to a file, with all of their rows.",
    ),
];

pub(crate) static PROMPT: &[Spec] = &[
    spec("help", Takes::Topic, "explain a command", "Lists all commands, or explains one.")
        .with_aliases(&["?"])
        .with_examples(&["help log", "help ledger", "help named", "help past"]),
    spec("clear", Takes::Nothing(PromptCommand::Clear), "clear the screen", "Clears the terminal."),
    spec(
        "quit",
        Takes::Nothing(PromptCommand::Quit),
        "leave, as Ctrl-D does",
        "Leaves the prompt. So do Ctrl-D, and Ctrl-C on an empty line. The command history is kept in \
         ~/.local/state/shardpaxosbank/history.",
    )
    .with_aliases(&["q", "exit"]),
];

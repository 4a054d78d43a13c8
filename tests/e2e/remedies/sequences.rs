//! Generated sequences of imports and undos, checked against a model (L14).
//!
//! Three accounts have similar statements. Each step downloads a part of one, which may begin or
//! end within a day, and which may be reworded, renumbered or saved again. The flags change, the
//! first rows may be booked without fingerprints, and an application pays the same amounts under
//! the same ids. The user knows which rows are booked, and follows the printed remedies.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use shardpaxosbank::client::Bank;
use shardpaxosbank::ledger::{Account, Amount, Date, Entry, Limit, Request, Selection};

use super::paste;
use crate::support::processes::Processes;
use crate::support::{LIMIT, Ran, put, run};

const ALLOW: &str = "--allow-similar-rows";
const SKIP: &str = "--skip-similar-rows";

/// A row of a statement. The money is in cents.
#[derive(Clone, Debug)]
struct Row {
    day: u32,
    description: &'static str,
    amount: i64,
    fee: i64,
}

impl Row {
    fn date(&self) -> Date {
        format!("2026-11-{:02}", self.day).parse().expect("a date")
    }
}

/// Returns the rows of four days. A day may have equal rows, and one that equals them less the fee.
fn random_rows(random: &mut SmallRng) -> Vec<Row> {
    let mut rows = Vec::new();
    for day in [2, 3, 11, 25] {
        let amount = random.random_range(1..6) * 50 * if random.random() { 1 } else { -1 };
        let first = Row { day, description: "Sale", amount, fee: random.random_range(0..3) * 50 };
        rows.extend(vec![first.clone(); random.random_range(1..3)]);
        if random.random() {
            let amount = *[amount - first.fee, -amount].choose(random).expect("two amounts");
            rows.push(Row { description: "Card payment", amount, fee: 0, ..first });
        }
    }
    rows
}

/// The column that tells the equal rows of a day apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Detail {
    None,
    Id,
    Time,
    Balance,
}

/// A file with some rows of a statement, and the flags that read it.
#[derive(Clone, Debug)]
struct Download {
    rows: Range<usize>,
    detail: Detail,
    opening_balance: i64,
    is_numbered: bool,
    is_reworded: bool,
    is_saved_again: bool,
    reads_fee: bool,
    reads_debits: bool,
    reads_memo: bool,
    counter: &'static str,
    keys: &'static str,
}

/// What a row books: the change of the account, and the holder of the other account.
type Booking = (i64, &'static str);

impl Download {
    fn booking(&self, row: &Row) -> Option<Booking> {
        let amount = if self.reads_debits { -row.amount } else { row.amount };
        let change = amount - if self.reads_fee { row.fee } else { 0 };
        (change != 0).then_some((change, self.counter))
    }

    /// Writes the rows as their provider does, or as a German spreadsheet saves them again.
    fn text(&self, rows: &[Row]) -> String {
        let money = |cents: i64| match self.is_saved_again {
            true => (cents as f64 / 100.0).to_string().replace('.', ","),
            false => format!("{:.2}", cents as f64 / 100.0),
        };
        let mut lines = vec![
            ["No", &format!("{:?}", self.detail), "Date", "Description", "Amount", "Fee"].map(String::from),
        ];
        for (index, Row { day, description, amount, fee }) in
            rows.iter().enumerate().take(self.rows.end).skip(self.rows.start)
        {
            let balance =
                self.opening_balance + rows[..=index].iter().map(|row| row.amount - row.fee).sum::<i64>();
            let detail = match self.detail {
                Detail::None => String::new(),
                Detail::Id => format!("po-{index}"),
                Detail::Time => format!("{}:30", 8 + index),
                Detail::Balance => money(balance),
            };
            let date =
                if self.is_saved_again { format!("{day:02}.11.2026") } else { format!("2026-11-{day:02}") };
            let description = format!("{description}{}", if self.is_reworded { " (settled)" } else { "" });
            lines.push([lines.len().to_string(), detail, date, description, money(*amount), money(*fee)]);
        }

        let (separator, end) = if self.is_saved_again { (";", ";\r\n") } else { (",", "\n") };
        lines.iter().map(|cells| cells[usize::from(!self.is_numbered)..].join(separator) + end).collect()
    }

    fn flags(&self, seed: u64) -> String {
        let Download { counter, keys, .. } = self;
        let counter = if *counter == "world" { counter.to_string() } else { format!("{counter}{seed}") };
        let fee = if self.reads_fee { "Fee" } else { "" };
        let memo = if self.reads_memo { "Description" } else { "" };
        let amount = if self.reads_debits { "debit" } else { "amount" };
        let signs =
            if self.detail == Detail::Balance && self.rows.len() > 2 { "" } else { "--column direction=" };
        format!(
            "--counter-account {counter} --decimals 2 {keys} --skip-no-ops --column fee={fee} --column memo={memo} --column {amount}=Amount {signs}"
        )
    }
}

/// An account, its statement, and the model of what is booked.
struct Statement {
    holder: String,
    currency: &'static str,
    rows: Vec<Row>,
    booked: Vec<Option<Booking>>,
    /// The rows that are booked without a fingerprint.
    unrecorded: Range<usize>,
    /// The payments of the application, as (date, change).
    own: Vec<(Date, i64)>,
    /// The files that were imported, and the latest download.
    files: Vec<String>,
    last: Option<Download>,
}

impl Statement {
    fn account_of(&self, holder: &str) -> Account {
        format!("{holder}/{}", self.currency).parse().expect("a name")
    }

    fn account(&self) -> Account {
        self.account_of(&self.holder)
    }

    fn download(&self, random: &mut SmallRng) -> Download {
        let mut download = Download {
            rows: 0..0,
            detail: *[Detail::None, Detail::Id, Detail::Time, Detail::Balance]
                .choose(random)
                .expect("a detail"),
            opening_balance: 1_000_000,
            is_numbered: random.random_ratio(1, 3),
            is_reworded: random.random_ratio(1, 4),
            is_saved_again: random.random_ratio(1, 3),
            reads_fee: random.random_ratio(3, 4),
            reads_debits: random.random_ratio(1, 8),
            reads_memo: random.random_ratio(5, 6),
            counter: if random.random_ratio(1, 5) { "provider" } else { "world" },
            keys: "--derive-keys",
        };
        download.keys = match download.detail {
            Detail::Id => ["--derive-keys", "--derive-keys=Id", "--column key=Id"][random.random_range(0..3)],
            Detail::Time if random.random() => "--derive-keys=Time",
            _ => "--derive-keys",
        };
        if let Some(last) = self.last.clone().filter(|_| random.random_ratio(2, 3)) {
            let reads_fee = last.reads_fee ^ random.random_ratio(1, 4);
            let is_reworded = last.is_reworded ^ random.random_ratio(1, 5);
            download = Download { is_saved_again: download.is_saved_again, reads_fee, is_reworded, ..last };
        }

        // Nothing can tell equal rows without a detail apart, so such a file has whole days.
        let count = self.rows.len();
        let is_cut = |at: &usize| {
            download.detail != Detail::None
                || [0, count].contains(at)
                || self.rows[at - 1].day != self.rows[*at].day
        };
        let cuts = Vec::from_iter((0..=count).filter(is_cut));
        let first = random.random_range(0..cuts.len() - 1);
        download.rows = cuts[first]..cuts[random.random_range(first + 1..cuts.len())];

        // The running balances are those of the bank if that has the beginning of the statement.
        if download.detail == Detail::Balance {
            download = Download { reads_fee: true, reads_debits: false, ..download };
            let is_right = |(row, booked): &(&Row, &Option<Booking>)| download.booking(row) == **booked;
            let right = self.rows.iter().zip(&self.booked).take_while(is_right).count();
            let is_in_step = self.booked[right..].iter().all(Option::is_none) && self.own.is_empty();
            download.opening_balance = if is_in_step { 0 } else { 1_000_000 };
            if is_in_step && right < count && random.random() {
                download.rows = right..count;
            } else if is_in_step {
                download.rows.start = download.rows.start.min(right);
            }
        }
        download
    }
}

/// How often the user has met each situation.
type Counts = BTreeMap<&'static str, u64>;

struct Sequence<'a> {
    all: &'a Processes,
    bank: &'a Bank,
    seed: u64,
    random: SmallRng,
    statements: Vec<Statement>,
    /// The files and commands so far, for the message of a failure.
    story: String,
    counts: &'a mut Counts,
}

impl Sequence<'_> {
    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn execute(&self, request: Request) {
        self.bank.execute(request).expect("it takes effect");
    }

    fn open(&mut self, holder: &str, currency: &'static str, rows: Vec<Row>) {
        let seed = self.seed;
        let booked = vec![None; rows.len()];
        let holder = format!("{holder}{seed}");
        let mut statement = Statement {
            holder,
            currency,
            rows,
            booked,
            unrecorded: 0..0,
            own: Vec::new(),
            files: Vec::new(),
            last: None,
        };

        let seller = statement.account_of(&format!("seller-of-{}", statement.holder));
        for account in [&statement.account(), &seller] {
            self.execute(Request::open(account, Limit::NONE));
        }
        if self.random.random_ratio(1, 4) {
            for (index, row) in statement.rows.iter().enumerate().filter(|(_, row)| row.amount > 0) {
                let payment = Request::transfer(
                    &format!("po-{index}"),
                    &seller,
                    &statement.account(),
                    Amount(row.amount as u64),
                );
                self.execute(payment.date(row.date()));
                statement.own.push((row.date(), row.amount));
            }
        }
        self.statements.push(statement);
    }

    fn bank_import(&mut self, of: usize, file: &str, flags: &str) -> Ran {
        let Statement { holder, currency, .. } = &self.statements[of];
        let words = format!(
            "import --config {} {file} --statement-of {holder} --currency {currency} {flags}",
            self.all.path
        );
        let ran = run(&Vec::from_iter(words.split_whitespace()));
        self.story += &format!("$ bank {words}\n{}{}exit {:?}\n", ran.out, ran.err, ran.code);
        assert!(matches!(ran.code, Some(0 | 2)) && !ran.err.contains("warning"), "{}", self.story);
        ran
    }

    /// Compares the payments that are not reversed with the model, on all accounts.
    fn assert_books(&self) {
        for statement in &self.statements {
            let account = statement.account();
            let lines = self.bank.statement(&account, Selection::ALL).expect("a statement");
            let stands = |line: &&Entry| {
                line.kind.moves_money()
                    && line.reverses().is_none()
                    && lines.iter().all(|other| other.reverses() != Some(line.stamp))
            };
            let mut found = Vec::from_iter(lines.iter().filter(stands).map(|line| {
                let [from, to] = [&line.transfers[0].from, &line.transfers[0].to];
                let other = if *from == account { to } else { from };
                let holder =
                    ["world", "provider", "seller"].into_iter().find(|name| other.as_str().starts_with(name));
                (
                    line.date.expect("a date").to_string(),
                    (line.change.expect("a line") as i64, holder.expect("a holder")),
                )
            }));

            let rows = statement
                .rows
                .iter()
                .zip(&statement.booked)
                .filter_map(|(row, booked)| Some((row.date(), (*booked)?)));
            let own = statement.own.iter().map(|(date, change)| (*date, (*change, "seller")));
            let mut expected =
                Vec::from_iter(rows.chain(own).map(|(date, booking)| (date.to_string(), booking)));
            found.sort();
            expected.sort();
            assert_eq!(found, expected, "L14, seed {}: {account}\n{}", self.seed, self.story);
        }
    }

    /// Sends the requests of an import without their fingerprints, as they are stored below level
    /// 9.
    fn import_without_fingerprints(&mut self, of: usize, file: &str, download: &Download) {
        let flags = format!("{} --column direction= --day-first --dry-run", download.flags(self.seed));
        for row in self.bank_import(of, file, &flags).with_code(0).out.lines().skip(1) {
            let [key, from, to, amount, _, date, memo] = Vec::from_iter(row.split(','))[..] else {
                panic!("{row}")
            };
            let [from, to] = [from, to].map(|name| name.parse().expect("a name"));
            let request = Request::transfer(key, &from, &to, amount.parse().expect("an amount"));
            self.execute(request.date(date.parse().expect("a date")).memo(memo));
        }
        self.statements[of].unrecorded = download.rows.clone();
        self.book(of, download);
        self.count("rows without fingerprints");
    }

    fn book(&mut self, of: usize, download: &Download) {
        let Statement { rows, booked, .. } = &mut self.statements[of];
        for index in download.rows.clone() {
            // A row that moves no money with these flags is left out.
            booked[index] = download.booking(&rows[index]).or(booked[index]);
        }
        self.assert_books();
    }

    /// Judges an undo of `rows`. Returns whether it has succeeded.
    fn undone(&mut self, of: usize, rows: &Range<usize>, ran: &Ran) -> bool {
        if ran.code == Some(0) {
            self.statements[of].booked[rows.clone()].fill(None);
        }
        self.assert_books();
        self.count(if ran.code == Some(0) { "undo" } else { "refused undo" });
        ran.code == Some(0)
    }

    /// Undoes every file that was imported, which leaves only the rows without fingerprints.
    fn undo_all(&mut self, of: usize) {
        for file in std::mem::take(&mut self.statements[of].files) {
            self.bank_import(of, &file, &format!("--undo --day-first {ALLOW}"));
        }
        let Statement { booked, unrecorded, .. } = &mut self.statements[of];
        booked
            .iter_mut()
            .enumerate()
            .filter(|(index, _)| !unrecorded.contains(index))
            .for_each(|(_, one)| *one = None);
        self.assert_books();
        self.count("undo with the earlier files");
    }

    /// Imports a file, and follows the remedies until it is booked.
    fn import(&mut self, of: usize, file: &str, download: &Download) {
        let mut flags = format!("{} --day-first --open-missing none", download.flags(self.seed));
        for attempt in 0..6 {
            let ran = self.bank_import(of, file, &flags);
            if ran.code == Some(0) {
                self.count(if attempt == 0 { "import at once" } else { "import after remedies" });
                self.statements[of].files.push(file.into());
                return self.book(of, download);
            }
            self.assert_books();

            let Statement { rows, booked, unrecorded, .. } = &self.statements[of];
            let wanted = |index: usize| download.booking(&rows[index]);
            let differs = |index: &usize| booked[*index].is_some() && booked[*index] != wanted(*index);
            let listed =
                ran.err.split("new: line ").skip(1).filter_map(|rest| rest.split(',').next()?.parse().ok());
            let listed = Vec::from_iter(listed.map(|line: usize| download.rows.start + line - 2));

            // A skip would pair this row with the entry of a row that the file lacks.
            let is_twin = |index: usize, other: usize| {
                booked[index].is_none()
                    && !download.rows.contains(&other)
                    && (rows[index].day, wanted(index)) == (rows[other].day, booked[other])
            };
            let has_twins =
                download.rows.clone().any(|index| (0..rows.len()).any(|other| is_twin(index, other)));

            if ran.err.contains("nothing proves the signs") {
                flags += " --column direction=";
            } else if download.rows.clone().filter(differs).any(|index| unrecorded.contains(&index)) {
                return self.count("refusal that only the earlier flags settle");
            } else if !ran.out.is_empty() {
                let pasted = paste(&ran.out);
                self.story += &format!("pasted: {}{}", pasted.out, pasted.err);
                if !self.undone(of, &download.rows, &pasted) {
                    self.undo_all(of);
                }
            } else if download.rows.clone().any(|index| differs(&index)) {
                self.undo_all(of);
            } else if !listed.is_empty() && listed.iter().all(|index| booked[*index].is_none())
                || flags.contains(SKIP)
            {
                assert!(ran.err.contains(ALLOW) && !flags.contains(ALLOW), "{}", self.story);
                flags += &format!(" {ALLOW}");
                self.count("further payments");
            } else if !has_twins {
                assert!(ran.err.contains(SKIP), "{}", self.story);
                flags += &format!(" {SKIP}");
                self.count("skipped rows");
            } else if self.statements[of].files.is_empty() {
                return self.count("refusal that only an edit settles");
            } else {
                self.undo_all(of);
            }
        }
        panic!("the remedies do not end, seed {}\n{}", self.seed, self.story);
    }

    fn step(&mut self, number: usize) {
        let of = self.random.random_range(0..6_usize).saturating_sub(3);
        let statement = &self.statements[of];
        let download = statement.download(&mut self.random);
        let text = download.text(&statement.rows);
        let is_first = statement.last.is_none();
        let file = put(self.all.dir.path(), &format!("{}-{number}.csv", self.seed), &text);
        self.story += &format!("\n{file} has the rows {:?}\n{text}", download.rows);
        self.statements[of].last = Some(download.clone());

        // Without a fingerprint, a payment to another account than the file's is the application's.
        let is_recognisable = download.counter == "world" || download.keys.starts_with("--derive-keys");
        match self.random.random_range(0..8) {
            0..2 if is_first && is_recognisable => self.import_without_fingerprints(of, &file, &download),
            0 => {
                let ran = self.bank_import(of, &file, "--undo");
                self.undone(of, &download.rows, &ran);
            }
            other => {
                self.import(of, &file, &download);
                if other == 7 {
                    let ran = self.bank_import(of, &file, "--undo");
                    self.undone(of, &download.rows, &ran);
                }
            }
        }
    }
}

/// Runs the sequences of the seeds that `next` yields.
fn run_sequences(next: impl Iterator<Item = u64>) -> Counts {
    let all = Processes::builder().clusters(2).servers(1).patient().start();
    let bank = Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    let mut counts = Counts::new();
    for seed in next {
        let random = SmallRng::seed_from_u64(seed);
        let mut sequence = Sequence {
            all: &all,
            bank: &bank,
            seed,
            random,
            statements: Vec::new(),
            story: String::new(),
            counts: &mut counts,
        };

        let rows = random_rows(&mut sequence.random);
        for (holder, currency) in [("shop", "EUR"), ("shop", "USD"), ("kiosk", "EUR")] {
            let provider = format!("provider{seed}/{currency}").parse().expect("a name");
            sequence.execute(Request::open(&provider, Limit::NONE));
            sequence.open(holder, currency, rows.clone());
        }
        (0..5).for_each(|number| sequence.step(number));
    }
    counts
}

#[test]
fn imports_and_remedies_agree_with_a_model() {
    let first = std::env::var("SEED").map_or(0, |seed| seed.parse().expect("a number"));
    run_sequences(first..first + 20);
}

#[cfg_attr(feature = "full", test)]
fn two_thousand_sequences_agree_with_the_model() {
    let next = AtomicU64::new(20);
    let seeds =
        || std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed)).take_while(|seed| *seed < 2020);
    let mut counts = Counts::new();
    std::thread::scope(|scope| {
        for thread in [(); 4].map(|()| scope.spawn(|| run_sequences(seeds()))) {
            for (what, count) in thread.join().expect("its sequences agree") {
                *counts.entry(what).or_default() += count;
            }
        }
    });

    println!("{counts:#?}");
    assert_eq!(counts.len(), 10, "a situation never arises: {counts:?}");
}

//! An import knows what it has booked, and `--undo` reverses exactly that (L14).

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use shardpaxosbank::client::Bank;
use shardpaxosbank::ledger::{Entry, Limit, Request, Selection};

use super::imports::{PLAIN, correct, import_statement};
use super::{balance, paste};
use crate::import::{export, import_text};
use crate::support::processes::{Guest, Processes};
use crate::support::{LIMIT, Running, bank, eventually, put, run};

const SALES: &str =
    "Date,Description,Amount,Fee\n2026-11-02,Sale 1,40.25,1.00\n2026-11-05,Sale 2,60.50,2.00\n";

fn start() -> Processes {
    Processes::builder().clusters(2).servers(1).patient().start()
}

/// A row of a generated statement. The money is in cents.
#[derive(Clone)]
struct Row {
    id: String,
    day: u32,
    description: &'static str,
    amount: i64,
    fee: i64,
}

/// Writes rows as their provider does, or as a German spreadsheet saves them again.
fn file_of(rows: &[Row], is_saved_again: bool) -> String {
    let line = |Row { id, day, description, amount, fee }: &Row| {
        let [amount, fee] = [amount, fee].map(|cents| *cents as f64 / 100.0);
        match is_saved_again {
            true => format!("{id};{day}.11.2026;\"{description}\";{amount};{fee};\r\n").replace(".5", ",5"),
            false => format!("{id},2026-11-{day:02},{description},{amount:.2},{fee:.2}\n"),
        }
    };
    let header = if is_saved_again {
        "\u{feff}ID;Date;Description;Amount;Fee;\r\n"
    } else {
        "ID,Date,Description,Amount,Fee\n"
    };
    header.to_string() + &String::from_iter(rows.iter().map(line))
}

/// The choices among the flags of an import.
#[derive(Clone, Copy, Debug)]
struct Flags {
    reads_fee: bool,
    reads_debits: bool,
    reads_memo: bool,
    has_six_decimals: bool,
    counter: usize,
    keys: &'static str,
}

/// What a row books: the change of the account, the other account, and whether it has a memo.
type Booking = (i64, usize, bool);

impl Flags {
    fn random(random: &mut SmallRng) -> Flags {
        Flags {
            reads_fee: random.random(),
            reads_debits: random.random_ratio(1, 6),
            reads_memo: random.random_ratio(5, 6),
            has_six_decimals: random.random_ratio(1, 6),
            counter: usize::from(random.random_ratio(1, 4)),
            keys: ["--derive-keys", "--derive-keys=ID", "--column key=ID"][random.random_range(0..3)],
        }
    }

    fn words(self, seed: u64) -> String {
        let mut words = format!(
            "--statement-of shop{seed} --counter-account {} --decimals {} {} --currency EUR --open-missing none \
             --skip-no-ops --day-first",
            [format!("bank{seed}"), format!("provider{seed}")][self.counter],
            if self.has_six_decimals { 6 } else { 2 },
            self.keys
        );
        for (is_set, column) in [
            (self.reads_fee, "fee=Fee"),
            (self.reads_debits, "debit=Amount"),
            (self.reads_memo, "memo=Description"),
        ] {
            if is_set {
                words += &format!(" --column {column}");
            }
        }
        words
    }

    fn booking(self, row: &Row) -> Option<Booking> {
        let cents = if self.reads_debits { -row.amount } else { row.amount }
            - if self.reads_fee { row.fee } else { 0 };
        let change = cents * if self.has_six_decimals { 10_000 } else { 1 };
        (change != 0).then_some((change, self.counter, self.reads_memo))
    }
}

/// Returns days of rows. A day may have equal rows, which differ at most in their ids.
fn random_days(random: &mut SmallRng) -> Vec<Vec<Row>> {
    let mut ids = 0..;
    let day = |day| {
        let amount = random.random_range(1..6) * 50 * if random.random() { 1 } else { -1 };
        let first =
            Row { id: String::new(), day, description: "Sale", amount, fee: random.random_range(0..3) * 50 };
        let mut rows = vec![first.clone(); random.random_range(1..3)];
        if random.random() {
            rows.push(Row { description: "Card payment", amount: amount - first.fee, fee: 0, ..first });
        }
        Vec::from_iter(rows.into_iter().zip(&mut ids).map(|(row, id)| Row { id: format!("po-{id}"), ..row }))
    };
    [2, 3, 11, 25].map(day).into()
}

/// Imports parts of a statement with changing flags, follows each remedy, and compares the bank
/// with a model. An application pays the same amounts under the same ids.
fn run_sequence(all: &Processes, seed: u64) {
    let random = &mut SmallRng::seed_from_u64(seed);
    let days = random_days(random);
    let rows = days.concat();
    let accounts = ["shop", "bank", "provider", "seller"].map(|name| format!("{name}{seed}/EUR"));
    let [shop, .., seller] = &accounts;

    let mut guest = Guest::of(all, 1);
    for account in &accounts {
        guest.stamp(&format!("OPEN {account} LIMIT NONE"));
    }
    let mut own = 0;
    for Row { id, day, amount, .. } in rows.iter().filter(|row| row.amount != 0 && random.random()) {
        guest.stamp(&format!("TRANSFER {seller} {shop} {} KEY {id} DATE 2026-11-{day:02}", amount.abs()));
        own += amount.abs();
    }

    let mut booked: Vec<Option<Booking>> = vec![None; rows.len()];
    let mut flags = Flags::random(random);
    for _ in 0..4 {
        let first = random.random_range(0..3);
        let part = days[..first].concat().len()..days[..random.random_range(first + 1..=4)].concat().len();
        let name = format!("statement-{seed}.csv");
        let file = put(all.dir.path(), &name, &file_of(&rows[part.clone()], random.random_ratio(1, 3)));
        if random.random_ratio(2, 3) {
            flags = Flags::random(random);
        }
        let words = format!("import --config {} {file} {}", all.path, flags.words(seed));
        let import = |more: &str| run(&Vec::from_iter(words.split(' ').chain(more.split_whitespace())));

        let wanted = Vec::from_iter(rows[part.clone()].iter().map(|row| flags.booking(row)));
        let differs = booked[part.clone()].iter().zip(&wanted).any(|(old, new)| old.is_some() && old != new);
        let ran = import("");
        assert_eq!(ran.code, Some(if differs { 2 } else { 0 }), "L14, seed {seed}: {flags:?}: {ran:?}");
        if differs {
            assert_eq!(ran.out.lines().count(), 1, "seed {seed}: {ran:?}");
            paste(&ran.out).with_code(0);
            import("--keep-going").with_code(0);
        }
        booked[part.clone()].copy_from_slice(&wanted);

        if random.random_ratio(1, 5) {
            import("--undo").with_code(0);
            booked[part].fill(None);
        }

        let sum =
            |counter| booked.iter().flatten().filter(|one| one.1 == counter).map(|one| one.0).sum::<i64>();
        let expected = [own + sum(0) + sum(1), -sum(0), -sum(1), -own];
        assert_eq!(
            accounts.each_ref().map(|account| balance(all, account)),
            expected,
            "L14, seed {seed}: {flags:?}"
        );
    }
}

#[test]
fn sequences_of_flags_and_remedies_agree_with_a_model() {
    let all = start();
    for seed in 0..15 {
        run_sequence(&all, seed);
    }
}

#[cfg_attr(feature = "full", test)]
fn five_hundred_sequences_agree_with_the_model() {
    std::thread::scope(|scope| {
        for first in 15..19 {
            scope.spawn(move || {
                let all = start();
                for seed in (first..515).step_by(4) {
                    run_sequence(&all, seed);
                }
            });
        }
    });
}

#[test]
fn an_undo_reverses_under_the_value_dates_and_only_the_named_statement() {
    let all = start();
    for account in ["shop/EUR", "other/EUR"] {
        import_statement(&all, SALES, account, PLAIN).with_code(0);
    }
    assert!(import_text(&all, SALES, &["--undo"]).with_code(2).err.contains("other/EUR, shop/EUR"));

    let shown = import_text(&all, SALES, &["--undo", "--dry-run", "--statement-of", "shop"]).with_code(0).out;
    assert!(
        shown.lines().count() == 3 && shown.contains(",shop/EUR,world/EUR,6050,shop/EUR,2026-11-05,"),
        "{shown}"
    );
    assert_eq!(balance(&all, "shop/EUR"), 10_075);

    correct(&all, SALES, "shop/EUR", &format!("{PLAIN} --column fee=Fee"));
    let november = export(&all, &["--accounts", "--date-to", "2026-11-30"]);
    assert!(november.contains("shop/EUR,9775,") && november.contains("other/EUR,10075,"), "{november}");
}

#[test]
fn an_undo_names_the_rows_whose_money_is_spent() {
    let all = start();
    let mut guest = Guest::of(&all, 1);
    guest.stamp("OPEN shop/EUR");
    import_statement(&all, SALES, "shop/EUR", PLAIN).with_code(0);
    guest.stamp("WITHDRAW shop/EUR 5000 KEY spent");

    for _ in 0..2 {
        let said = import_text(&all, SALES, &["--undo"]).with_code(1).err;
        assert!(
            said.contains("refused: line 3,") && said.contains("has spent") && !said.contains("line 2"),
            "{said}"
        );
        assert_eq!(balance(&all, "shop/EUR"), 1050);
    }
    import_text(&all, SALES, &["--undo", "--force"]).with_code(0);
    assert_eq!(balance(&all, "shop/EUR"), -5000);
}

#[test]
fn a_refund_stays_although_its_row_is_imported_again() {
    let all = start();
    import_statement(&all, SALES, "shop/EUR", PLAIN).with_code(0);
    let stamp = export(&all, &[]).lines().nth(1).and_then(|row| row.split(',').next()).map(String::from);
    Guest::of(&all, 1).stamp(&format!("REVERSE {}", stamp.expect("a payment")));

    correct(&all, SALES, "shop/EUR", &format!("{PLAIN} --column fee=Fee"));
    assert_eq!(balance(&all, "shop/EUR"), 5850, "L14");
    correct(&all, SALES, "shop/EUR", PLAIN);

    let said = import_statement(&all, SALES, "shop/EUR", PLAIN).with_code(0).err;
    assert_eq!(balance(&all, "shop/EUR"), 6050, "L14");

    paste(said.split_once("stays so; `").and_then(|(_, rest)| rest.split('`').next()).expect(&said))
        .with_code(0);
    assert_eq!(balance(&all, "shop/EUR"), 10_075);
    import_text(&all, SALES, &["--undo"]).with_code(0);
    assert_eq!(balance(&all, "shop/EUR"), 0, "L14");
}

#[test]
fn equal_rows_in_overlapping_files_are_each_booked_once() {
    let all = start();
    let file = |times: &[u32]| {
        let rows = times.iter().map(|hour| format!("2026-11-02,{hour}:00,Coffee,-3.00\n"));
        format!("Date,Time,Description,Amount\n{}", String::from_iter(rows))
    };

    for (times, coffees) in
        [(&[10][..], 1), (&[9, 10], 2), (&[10, 9, 11], 3), (&[11], 3), (&[9, 9, 10, 11], 4)]
    {
        import_statement(&all, &file(times), "me/EUR", PLAIN).with_code(0);
        assert_eq!(balance(&all, "me/EUR"), -300 * coffees, "L14: {times:?}");
    }
}

#[test]
fn a_file_that_is_edited_after_its_undo_is_booked_again() {
    let all = start();
    let file = |note: &str| format!("key,from,to,amount,note\nk,world/EUR,a/EUR,5,{note}\n");
    for note in ["first", "second", "third"] {
        for _ in 0..2 {
            import_text(&all, &file(note), &["--open-missing", "0"]).with_code(0);
            import_text(&all, &file("another download"), &[]).with_code(0);
            assert_eq!(balance(&all, "a/EUR"), 5, "L14: {note}");
        }

        import_text(&all, &file(note), &["--undo"]).with_code(0);
        assert_eq!(balance(&all, "a/EUR"), 0);
    }
}

#[test]
fn keys_that_spell_the_same_number_are_different_payments() {
    let all = start();
    for (key, total) in [("2026.1", 5), ("2026.10", 10), ("2026.1", 10)] {
        let file = format!("key,from,to,amount\n{key},world/EUR,a/EUR,5\n");
        import_text(&all, &file, &["--open-missing", "0"]).with_code(0);
        assert_eq!(balance(&all, "a/EUR"), total, "{key}");
    }
}

#[test]
fn a_transaction_of_several_rows_is_undone_whole() {
    let all = start();
    let file = "key,account,from,to,amount\nk,a/EUR,a/EUR,b/EUR,5\nk,a/EUR,a/EUR,c/EUR,1\n";
    let import = |flags: &[&str]| import_text(&all, file, &[&["--open-missing", "none"], flags].concat());
    import(&[]).with_code(0);

    paste(&import(&["--decimals", "2"]).with_code(2).out).with_code(0);
    import(&["--decimals", "2"]).with_code(0);
    assert_eq!(["a/EUR", "b/EUR", "c/EUR"].map(|account| balance(&all, account)), [-600, 500, 100]);
}

#[test]
fn a_copy_of_the_bank_knows_the_rows_of_the_original() {
    let original = start();
    let with_fee = format!("{PLAIN} --column fee=Fee");
    import_statement(&original, SALES, "shop/EUR", PLAIN).with_code(0);
    correct(&original, SALES, "shop/EUR", &with_fee);

    for flags in [&["--json"][..], &[]] {
        let copy = start();
        import_text(&copy, &export(&original, flags), &["--open-missing", "none"]).with_code(0);
        import_statement(&copy, SALES, "shop/EUR", &with_fee).with_code(0);
        assert_eq!(balance(&copy, "shop/EUR"), 9775, "{flags:?}");

        correct(&copy, SALES, "shop/EUR", PLAIN);
        assert_eq!(balance(&copy, "shop/EUR"), 10_075, "L14: {flags:?}");
    }
}

/// Returns the request that has caused an entry of an imported statement.
fn without_fingerprint(entry: &Entry) -> Request {
    let [first, others @ ..] = &entry.transfers[..] else {
        return Request::open(entry.account.as_ref().expect("an account"), Limit::NONE);
    };
    let mut request = Request::transfer(&entry.key, &first.from, &first.to, first.amount).memo(&entry.memo);
    for other in others {
        request = request.and_transfer(&other.from, &other.to, other.amount);
    }
    request.date(entry.date.expect("a date"))
}

#[test]
fn rows_without_a_record_are_guessed_at_and_never_reversed() {
    // Release 0.8.0 sent the same requests without their fingerprints.
    let [scratch, all] = [(); 2].map(|()| Processes::builder().servers(1).patient().start());
    import_statement(&scratch, SALES, "shop/EUR", PLAIN).with_code(0);
    let connect = |all: &Processes| Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    for entry in connect(&scratch).journal(Selection::ALL).expect("the journal") {
        connect(&all).execute(without_fingerprint(&entry)).expect("it takes effect");
    }

    let other = PLAIN.replace("world", "bank");
    let refusal = import_statement(&all, SALES, "shop/EUR", &other).with_code(2);
    assert!(refusal.out.is_empty() && refusal.err.contains("this is a guess"), "{refusal:?}");
    import_statement(&all, SALES, "shop/EUR", PLAIN).with_code(0);
    assert!(import_text(&all, SALES, &["--undo"]).with_code(0).err.contains("no payment from its rows"));
    assert_eq!(balance(&all, "shop/EUR"), 10_075, "L14");

    import_statement(&all, SALES, "shop/EUR", &format!("{other} --allow-similar-rows")).with_code(0);
    assert_eq!(balance(&all, "shop/EUR"), 20_150);
    assert!(
        !import_text(&all, SALES, &["--undo", "--dry-run"]).with_code(0).err.contains("without a record")
    );

    let row = SALES.lines().last().expect("a row");
    let longer = format!("{}\n{row}\n", SALES.trim_end());
    let note = format!("1 row without a record, beginning with line {}", longer.lines().count());
    assert!(import_text(&all, &longer, &["--undo"]).with_code(0).err.contains(&note));
}

#[cfg_attr(feature = "full", test)]
fn an_undo_that_is_killed_half_way_is_finished_by_the_next() {
    const ROWS: i64 = 40_000;
    let all = start();
    let rows = (0..ROWS).map(|n| format!("k{n},world/EUR,u{}/EUR,1\n", n % 50));
    let file = put(all.dir.path(), "many.csv", &format!("key,from,to,amount\n{}", String::from_iter(rows)));
    let import = ["import", "--config", &all.path, &file, "--keep-going", "--open-missing", "0"];
    run(&import).with_code(0);

    let undo = ["import", "--config", &all.path, &file, "--undo"];
    let killed = Running::start(bank(&undo));
    eventually("a reversal", || (balance(&all, "world/EUR") > -ROWS).then_some(()));
    drop(killed);

    run(&undo).with_code(0);
    assert_eq!(balance(&all, "world/EUR"), 0);
    run(&import).with_code(0);
    assert_eq!(balance(&all, "world/EUR"), -ROWS);
}

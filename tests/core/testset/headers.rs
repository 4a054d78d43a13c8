//! A column counts only by its whole name (B11). The same transfers under any header give one
//! result, or a refusal.

use shardpaxosbank::internal::set_file::{SetCommand, SetFile};
use shardpaxosbank::internal::sim::workload::SplitMix64;

use super::{keys, parse_text, refusal};

/// The rows of every generated file, with their set numbers.
const WITH_SETS: &str = "1,(41, 42, 6)\n1,(42, 43, 9)\n2,(43, 44, 2)";
const WITH_KEYS: &str = "1,(41, 42, 6) KEY rent\n1,(42, 43, 9)\n2,(43, 44, 2) KEY 7";

/// A column with the names that stand for it, those that only mention it, and those that say
/// nothing.
struct Part {
    cells: [&'static str; 3],
    names: [&'static [&'static str]; 3],
}

const WHOLE: usize = 0;
const SILENT: usize = 2;

const PARTS: [Part; 3] = [
    Part {
        cells: ["41", "42", "43"],
        names: [
            &[
                "from",
                "sender",
                "payer",
                "s",
                "from client",
                "source account id",
                "account (from)",
                "debit account",
            ],
            &["from branch", "sender ref", "first payer"],
            &["x", "Von"],
        ],
    },
    Part {
        cells: ["42", "43", "44"],
        names: [
            &["to", "receiver", "payee", "r", "to client", "recipient no", "account (to)", "credit account"],
            &["to branch", "receiver ref", "final payee"],
            &["y", "An"],
        ],
    },
    Part {
        cells: ["6", "9", "2"],
        names: [
            &["amount", "amt", "value", "transfer amount", "amount (units)"],
            &["amount paid", "gross amount"],
            &["z", "Betrag"],
        ],
    },
];

/// Further columns. Their numbers would all pass for accounts, amounts or set numbers.
const EXTRAS: [(&str, [&str; 3]); 13] = [
    ("sender balance", ["4", "7", "17"]),
    ("receiver balance", ["16", "19", "12"]),
    ("sender (balance)", ["4", "7", "17"]),
    ("balance to", ["16", "19", "12"]),
    ("value date", ["20270104", "20270104", "20270105"]),
    ("fee amount", ["1", "1", "3"]),
    ("id", ["7", "8", "9"]),
    ("transaction id", ["7", "8", "9"]),
    ("row", ["1", "2", "3"]),
    ("ticket", ["70", "80", "90"]),
    ("sender name", ["Ann", "Bob", "Cy"]),
    ("comment", ["first", "", "last"]),
    ("category", ["web", "web", "shop"]),
];

struct Column {
    name: String,
    cells: [&'static str; 3],
}

fn pick<T: Copy>(random: &mut SplitMix64, all: &[T]) -> T {
    all[random.below(all.len() as u64) as usize]
}

/// Writes a name with other capitals and punctuation, or in the plural.
fn respelled(random: &mut SplitMix64, name: &str) -> String {
    let capitalized = |word: &str| word[..1].to_uppercase() + &word[1..];
    let is_noun = name.len() > 4 && !name.ends_with(')') && !name.ends_with(" to");
    match random.below(7) {
        0 => name.to_uppercase(),
        1 => name.split(' ').map(capitalized).collect(),
        2 => name.replace(' ', "_"),
        3 => format!("{}:", name.replace(' ', "-")),
        4 => name.replace(' ', ""),
        5 if is_noun => format!("{name}s"),
        _ => name.into(),
    }
}

/// A file with the three transfers, and what is known about it.
struct Generated {
    text: String,
    expected: Vec<(u64, SetCommand)>,
    /// Whether every part has its whole name, so that there is no reason for a refusal.
    is_clear: bool,
    extras: Vec<String>,
}

fn generate(seed: u64) -> Generated {
    let mut random = SplitMix64::new(seed);
    let kinds = PARTS.each_ref().map(|_| pick(&mut random, &[WHOLE, WHOLE, WHOLE, 1, SILENT]));
    let mut columns = Vec::new();
    for (part, kind) in PARTS.iter().zip(kinds) {
        let name = pick(&mut random, part.names[kind]);
        // Nothing but position can tell the order of columns whose names say nothing.
        let at = if kinds.contains(&SILENT) {
            columns.len()
        } else {
            random.below(columns.len() as u64 + 1) as usize
        };
        columns.insert(at, Column { name: respelled(&mut random, name), cells: part.cells });
    }

    let mut add = |random: &mut SplitMix64, name: &str, cells| {
        let name = respelled(random, name);
        columns.insert(random.below(columns.len() as u64 + 1) as usize, Column { name: name.clone(), cells });
        name
    };
    let mut extras = Vec::new();
    for (name, cells) in EXTRAS {
        if random.one_in(7) {
            extras.push(add(&mut random, name, cells));
        }
    }
    let has_sets = random.one_in(2);
    if has_sets {
        let name = pick(&mut random, &["set", "set number"]);
        add(&mut random, name, ["1", "1", "2"]);
    }
    let has_keys = random.one_in(3);
    if has_keys {
        let name = pick(&mut random, &["key", "idempotency key"]);
        add(&mut random, name, ["rent", "", "7"]);
    }
    if random.one_in(5) {
        columns.insert(0, Column { name: String::new(), cells: ["0", "1", "2"] });
    }

    let separator = pick(&mut random, &[",", ";", "\t"]);
    let mut text = Vec::from_iter(columns.iter().map(|column| column.name.as_str())).join(separator);
    for row in 0..3 {
        text += "\n";
        text += &Vec::from_iter(columns.iter().map(|column| column.cells[row])).join(separator);
    }

    let expected = rows(&parsed(if has_keys { WITH_KEYS } else { WITH_SETS }));
    let expected = expected.into_iter().map(|(set, row)| (if has_sets { set } else { 1 }, row)).collect();
    Generated { text, expected, is_clear: kinds == [WHOLE; 3], extras }
}

fn parsed(text: &str) -> SetFile {
    parse_text(text).unwrap_or_else(|why| panic!("{why}\n{text}"))
}

/// Returns each row with the number of its set.
fn rows(file: &SetFile) -> Vec<(u64, SetCommand)> {
    file.sets.iter().flat_map(|set| set.rows.iter().map(|row| (set.number, row.command.clone()))).collect()
}

fn names_as_skipped(file: &SetFile, column: &str) -> bool {
    file.warnings.iter().any(|warning| warning.message == format!("the column {column:?} is skipped"))
}

#[test]
fn any_header_gives_the_same_transfers_or_a_refusal() {
    let seeds = if cfg!(feature = "full") { 3000 } else { 300 };
    let mut by_position = 0;
    let mut refused = 0;
    for seed in 0..seeds {
        let Generated { text, expected, is_clear, extras } = generate(seed);
        match parse_text(&text) {
            Ok(file) => {
                assert_eq!(rows(&file), expected, "seed {seed}:\n{text}");
                assert!(extras.iter().all(|name| names_as_skipped(&file, name)), "seed {seed}:\n{text}");
                by_position += u64::from(!is_clear);
            }
            Err(error) => {
                let header = text.lines().next().expect("a header");
                let mut names = header.split([',', ';', '\t']).filter(|name| !name.is_empty());
                let names_column = names.any(|name| error.contains(&format!("{name:?}")));
                assert!(
                    !is_clear && names_column && error.starts_with("t.csv:1: "),
                    "seed {seed}: {error}\n{text}"
                );
                refused += 1;
            }
        }
    }
    assert!(by_position > seeds / 10 && refused > seeds / 10, "{by_position} by position, {refused} refused");
}

#[test]
fn position_decides_where_no_name_does() {
    let expected = rows(&parsed("1,(41, 42, 6)"));
    for text in [
        "set,s,r,amt,sender balance,receiver balance\n1,41,42,6,4,16",
        "set,x,y,amt,Sender (balance),Receiver (balance)\n1,41,42,6,4,16",
        "Nr,Von,An,Betrag,Notiz\n1,41,42,6,Miete",
        ",Von,An,amount\n0,41,42,6",
        "from bank,to bank,amount to pay\n41,42,6",
        "source,from,to,amount\nweb,41,42,6",
    ] {
        assert_eq!(rows(&parsed(text)), expected, "{text}");
    }
}

#[test]
fn a_header_that_leaves_doubt_is_refused_with_its_column() {
    for (text, start) in [
        ("ToBank,FromBank,Amount\n42,41,6", "1: the column \"ToBank\" suggests the receiver"),
        ("ToBank,FromBank,Amount\nF(S3)\n42,41,6", "1: the column \"ToBank\" suggests the receiver"),
        ("set,ToBank,FromBank,Amount\n1,F(S3)\n,42,41,6", "1: the column \"ToBank\" suggests the receiver"),
        ("note,ToBank,FromBank,Amount\nrent,42,41,6", "1: the column \"ToBank\" suggests the receiver"),
        (
            "# ToClient,FromClient,Amount\nF(S3)\n42,41,6",
            "1: \"# ToClient,FromClient,Amount\" names the columns in",
        ),
        (
            "from,payer,to,amount\n41,40,42,6",
            "1: the columns \"from\" and \"payer\" are both named for the sender",
        ),
        ("set,w,x,y,z\n1,7,41,42,6", "1: no column is named for the sender, and the order of \"set\", \"w\""),
        ("x,y,z,note,sender\n\"1 2 3\"", "1: no column is named for the receiver"),
        (
            "Set,Transaction (to, from, amount)\n1,(42, 41, 6)",
            "1: the column \"Transaction (to, from, amount)\" has",
        ),
        ("Set Transaction (to, from, amount)\n1 (42, 41, 6)", "1: the column \"Set Transaction (to, from"),
        (
            "Set,Transaction,Why,Alive at first\n1,(1),,[S1]",
            "2: the column \"Alive at first\" may have the live",
        ),
        ("id,from,to,amount\n1,41,42,6\n,42,43,6", "1: the column \"id\" has gaps or repeats"),
        (
            "key,from,to,amount,request key\na,41,42,6,b",
            "1: the columns \"key\" and \"request key\" are both",
        ),
    ] {
        assert!(refusal(text).starts_with(start), "{text}\n{}", refusal(text));
    }

    let wide = |columns: usize| format!("Set,Transaction{}\n1,(1)", ",x".repeat(columns - 2));
    parsed(&wide(1000));
    assert_eq!(refusal(&wide(1001)), "1: the header has too many columns; accepted: at most 1000");
}

#[test]
fn a_first_column_of_ids_gives_no_set_numbers() {
    let expected = parsed("\n1,(1, 2, 3),[S1]\n1,(2, 3, 4),[S1]").sets;
    for first in ["ID", "txn_id", "Transfer No.", "Row", "index", "Unnamed: 0", ""] {
        for text in [
            format!("{first},Transactions,Live\n1,(1, 2, 3),[S1]\n2,(2, 3, 4),[S1]"),
            format!("{first},Auftrag,Knoten\n0,(1, 2, 3),[S1]\n1,(2, 3, 4),[S1]"),
            format!("{first},Transactions,Live,Set\n1,(1, 2, 3),[S1],basic\n2,(2, 3, 4),[S1],basic"),
            format!("{first},Set,Transactions,Live\n5,1,(1, 2, 3),[S1]\n5,1,(2, 3, 4),[S1]"),
            format!("{first},x,y,amount,live\n1,1,2,3,[S1]\n2,2,3,4,[S1]"),
        ] {
            assert_eq!(parsed(&text).sets, expected, "{text}");
        }
    }
    assert_eq!(parsed("ID Transactions Live\n1 (1, 2, 3) [S1]\n2 (2, 3, 4) [S1]").sets, expected);

    // An index has neither gaps nor repeats.
    for text in [",Transactions\n1,(1)\n,(2)\n2,(3)", ",Transactions\n1,(1)\n1,(2)\n2,(3)"] {
        assert_eq!(parsed(text).sets.len(), 2, "{text}");
    }
}

#[test]
fn a_column_named_set_wins_over_an_unknown_first_column() {
    let file = parsed("Ticket,Transactions,Set\n70,(1),1\n80,(2),1");
    assert_eq!(rows(&file), rows(&parsed("1,(1)\n,(2)")));
    assert!(names_as_skipped(&file, "Ticket"));
}

#[test]
fn a_column_of_keys_gives_each_row_its_key() {
    for (cell, usual) in [
        ("(1, 2, 3)", "(1, 2, 3) KEY k"),
        ("(1, 2, 3) (1, 4, 5)", "(1, 2, 3) (1, 4, 5) KEY k"),
        ("(1, 2, 3) KEY k", "(1, 2, 3) KEY k"),
        ("HOLD (1, 2, 3) TTL 60", "HOLD (1, 2, 3) KEY k TTL 60"),
        ("POST (1, 2, 3)", "POST (1, 2, 3) KEY k"),
        ("VOID (1)", "VOID (1) KEY k"),
        ("(1)", "(1)"),
        ("F(S3)", "F(S3)"),
    ] {
        let expected = rows(&parsed(&format!("1,\"{usual}\"")));
        for text in [
            format!("Set,Transaction,Key\n1,\"{cell}\",k"),
            format!("Key,Transaction\nk,\"{cell}\""),
            format!("Key,Auftrag\nk,\"{cell}\""),
        ] {
            assert_eq!(rows(&parsed(&text)), expected, "{text}");
        }
    }

    for key in ["db", "my rent", "a\"b", "(1); LF", "x TTL 5", "7.0", "KEY"] {
        let file = parsed(&format!("from,to,amount,key\n1,2,3,\"{}\"", key.replace('"', "\"\"")));
        assert_eq!((keys(&file), file.notes.len()), (vec![key], 0));
    }

    for (cell, start) in [
        ("(1, 2, 3) KEY other", "2: the row has two keys"),
        ("(1, 2, 3); (4, 5, 6)", "2: the key \"k\" is for 2 rows"),
        ("CF (1, 1002, 3)", "2: a row with CF has the key"),
        ("HOLD (1, 2, 3)", "2: no TTL"),
    ] {
        let error = refusal(&format!("Set,Transaction,Key\n1,\"{cell}\",k"));
        assert!(error.starts_with(start), "{error}");
    }
}

#[test]
fn a_row_of_totals_is_no_transfer() {
    for (name, [one, other]) in
        [("id", ["1", "2"]), ("id", ["t1", "t2"]), ("", ["0", "1"]), ("Beleg", ["7", "8"])]
    {
        let error = refusal(&format!("{name},from,to,amount\n{one},41,42,6\n{other},42,43,1\nTotal,83,85,7"));
        assert!(error.starts_with("4: the row has \"Total\""), "{error}");
    }
}

#[test]
fn an_unknown_column_before_the_parts_has_the_sets_only_if_it_counts_like_them() {
    let file = |name: &str, [a, b, c]: [&str; 3]| {
        parsed(&format!(",{name},from,to,amount\n0,{a},1,2,3\n1,{b},4,5,6\n2,{c},7,8,9"))
    };
    for (name, cells) in
        [("age", ["31", "31", "45"]), ("rank", ["2", "2", "1"]), ("Transfer", ["T1", "T2", "T3"])]
    {
        let file = file(name, cells);
        assert!(file.sets.len() == 1 && names_as_skipped(&file, name), "{name}");
    }

    let file = file("Satz", ["1", "", "2"]);
    assert_eq!(file.sets.len(), 2);
    assert!(file.warnings.iter().any(|warning| warning.message.ends_with("read from the column \"Satz\"")));
}

#[test]
fn a_first_cell_with_the_sign_of_a_comment_drops_no_row() {
    for (header, transfer) in [("key,from,to,amount", "1,2,3"), ("memo,Transaction", "(1, 2, 3)")] {
        for (rows, line) in [(["#1001", "k"], 2), (["k", "#1001"], 3), (["k", "\"//x\""], 3)] {
            let error = refusal(&format!("{header}\n{},{transfer}\n{},{transfer}", rows[0], rows[1]));
            assert!(
                error.starts_with(&format!("{line}: ")) && error.contains("a comment or a row"),
                "{error}"
            );
        }
        assert_eq!(rows(&parsed(&format!("{header}\n# a,{transfer}\n#rent\nk,{transfer}"))).len(), 1);
    }
}

#[test]
fn a_placeholder_is_no_key() {
    for key in ["N/A", "-", "NaN", "NULL", "#N/A", "?"] {
        let error = refusal(&format!("from,to,amount,key\n1,2,3,{key}"));
        assert!(error.starts_with(&format!("2: {key:?} in the column of keys")), "{error}");
    }
}

#[test]
fn servers_that_are_down_are_not_taken_for_the_live_ones() {
    for name in ["Crashed Servers", "Offline", "Disconnected nodes", "stopped", "Unavailable", "Not live"] {
        let file = parsed(&format!("Set,Transactions,{name}\n1,(1),[S3]"));
        assert!(file.sets[0].live.len() == 9 && names_as_skipped(&file, name), "{name}");
    }
}

//! Cells with a key.

use shardpaxosbank::testset::{Action, RowKey, SetCommand};
use shardpaxosbank::types::{AccountId, Transfer};

use super::parse_text;

fn t(from: u64, to: u64, amount: i64) -> Transfer {
    Transfer { from: AccountId(from), to: AccountId(to), amount }
}

#[test]
fn keys_are_read_however_they_are_written() {
    let pay = Action::Pay;
    let hold = Action::Hold { seconds: 60 };
    for (cell, transfer, key, action) in [
        ("\"(100, 501, 8) KEY rent\"", t(100, 501, 8), "rent", pay),
        ("\"(100, 501, 8), KEY rent\"", t(100, 501, 8), "rent", pay),
        ("\"(100, 501, 8, KEY rent)\"", t(100, 501, 8), "rent", pay),
        ("\"(100, 501, 8 KEY rent) \"", t(100, 501, 8), "rent", pay),
        ("\"(100, 501, 8,KEY rent;)\"", t(100, 501, 8), "rent", pay),
        ("\"(100, 501, 8) KEY rent,\"", t(100, 501, 8), "rent", pay),
        ("\"HOLD (100, 501, 8), KEY table-4, TTL 60\"", t(100, 501, 8), "table-4", hold),
        ("\"HOLD (100, 501, 8, KEY 'table-4', TTL 60)\"", t(100, 501, 8), "table-4", hold),
        ("\"VOID (100, KEY table-4)\"", t(100, 100, 0), "table-4", Action::Void),
        ("\"(100, 501, 8) KEY 'a),'\"", t(100, 501, 8), "a),", pay),
        ("(100,501,8) key Rent-1", t(100, 501, 8), "Rent-1", pay),
        ("\"(100; 501; 8) KEY\u{a0}(x)\"", t(100, 501, 8), "(x)", pay),
        ("\"HOLD (100, 501, 8) KEY table-4 TTL 60\"", t(100, 501, 8), "table-4", hold),
        ("hold(100,501,8) key table-4 ttl 60", t(100, 501, 8), "table-4", hold),
        ("\"Post (100, 501, 5) Key table-4\"", t(100, 501, 5), "table-4", Action::Post),
        ("VOID (100) KEY table-4", t(100, 100, 0), "table-4", Action::Void),
        // Quotes belong to the cell, or around the key. Anything else in a key is the user's.
        ("\"'(100,501,8) KEY rent\"", t(100, 501, 8), "rent", pay),
        ("\"(100, 501, 8) KEY \"\"rent\"\"\"", t(100, 501, 8), "rent", pay),
        ("\"(100, 501, 8) KEY “my table” \"", t(100, 501, 8), "my table", pay),
        ("\"HOLD (100, 501, 8) KEY 'a TTL 5' TTL 60\"", t(100, 501, 8), "a TTL 5", hold),
        ("\"(100, 501, 8) KEY 5\"\"\"", t(100, 501, 8), "5\"", pay),
        ("（100，501，8）KEY table–4\u{200b}", t(100, 501, 8), "table–4", pay),
    ] {
        let file = parse_text(&format!("1,{cell},[S1]\n,(7),\n")).unwrap_or_else(|e| panic!("{cell}: {e}"));
        assert_eq!(file.keyed[&1], RowKey { key: key.into(), action }, "{cell}");
        assert_eq!(file.sets[0].rows[0].command, SetCommand::Transfer(transfer), "{cell}");
        assert_eq!((file.sets[0].rows.len(), file.keyed.len(), file.transactions.len()), (2, 1, 0), "{cell}");
    }
    let file = parse_text("1,\"(1, 2, 3) (1, 4, 3) KEY wages\",[S1]\n").expect("two with one key");
    assert_eq!((&file.transactions[&1][..], &*file.keyed[&1].key), (&[t(1, 2, 3), t(1, 4, 3)][..], "wages"));
}

#[test]
fn a_row_with_a_key_shows_as_it_was_written() {
    for cell in [
        "(1, 2, 3) (1, 4, 3) KEY wages",
        "HOLD (1, 2, 3) KEY a TTL 5",
        "POST (1, 2, 3) KEY a",
        "VOID (1) KEY a",
        "HOLD (1, 2, 3) KEY 'a b' TTL 5",
    ] {
        let file = parse_text(&format!("1,\"{cell}\",[S1]\n")).expect(cell);
        let SetCommand::Transfer(first) = file.sets[0].rows[0].command else { panic!("{cell}") };
        let transfers = file.transactions.get(&1).map_or_else(|| vec![first], |all| all.to_vec());
        assert_eq!(file.keyed[&1].written(&transfers, file.letters), cell.replace('\'', "\""));
    }
}

#[test]
fn what_lacks_a_part_is_refused() {
    for (cell, part) in [
        ("HOLD (1, 2, 3) KEY a", "no TTL after the key in "),
        ("HOLD (1, 2, 3) TTL 5 KEY a", "no TTL after the key in "),
        ("HOLD (1, 2, 3)", "no KEY in "),
        ("HOLD (1, 2, 3) (1, 3, 3) KEY a TTL 5", "several transfers, "),
        ("POST (1, 2, 3) KEY a TTL 5", "a TTL without HOLD in "),
        ("VOID (1, 2, 3) KEY a", "more or less than an account "),
        ("(1, 2, 3) KEY a b", "which needs quotes if it has spaces, in "),
        ("(1, 2, 3) KEY 'a", "a quote before the key and none after it in "),
        ("(1, 2, 3) KEY a)", "a key with a single parenthesis, which needs quotes, in "),
        ("(1, 2, 3 KEY a", "a parenthesis that is not closed in "),
        ("(1, 2, 3) KEY a\0", "a key without text, or with a control character in "),
        ("(1) KEY a", "more or less than a transfer "),
        ("HOLD (1, 2, 3) KEY a TTL 0", "a TTL of \"0\""),
        ("(1, 2, x) KEY a", "malformed amount \"x\""),
    ] {
        let error = parse_text(&format!("1,\"{cell}\",[S1]\n")).expect_err(cell).to_string();
        assert!(error.contains(part) && error.contains("accepted: "), "{cell}: {error}");
    }
    let error = parse_text(&format!("1,\"(1, 2, 3) KEY {}\",[S1]\n", "k".repeat(129))).expect_err("too long");
    assert!(error.to_string().ends_with("a key of 129 bytes; accepted: at most 128"), "{error}");
}

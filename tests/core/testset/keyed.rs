//! Cells with a key.

use shardpaxosbank::internal::bank::command::Ttl;
use shardpaxosbank::internal::coordinator::NumberedRequest;
use shardpaxosbank::internal::set_file::{Keyed, SetCommand};
use shardpaxosbank::types::{AccountId, Transfer};

use super::{commands, parse_text};

fn t(from: u64, to: u64, amount: i64) -> Transfer {
    Transfer { from: AccountId(from), to: AccountId(to), amount }
}

fn keyed(key: &str, request: NumberedRequest) -> SetCommand {
    SetCommand::Keyed(Keyed { key: key.into(), request }.into())
}

#[test]
fn keys_are_read_however_they_are_written() {
    let pay = &NumberedRequest::Transfer(t(100, 501, 8));
    let hold = &NumberedRequest::Hold { transfer: t(100, 501, 8), ttl: Ttl(60_000) };
    let void = &NumberedRequest::Void(AccountId(100));
    for (cell, key, request) in [
        ("\"(100, 501, 8) KEY rent\"", "rent", pay),
        ("\"(100, 501, 8), KEY rent\"", "rent", pay),
        ("\"(100, 501, 8, KEY rent)\"", "rent", pay),
        ("\"(100, 501, 8 KEY rent) \"", "rent", pay),
        ("\"(100, 501, 8,KEY rent;)\"", "rent", pay),
        ("\"(100, 501, 8) KEY rent,\"", "rent", pay),
        ("\"HOLD (100, 501, 8), KEY table-4, TTL 60\"", "table-4", hold),
        ("\"HOLD (100, 501, 8, KEY 'table-4', TTL 60)\"", "table-4", hold),
        ("\"VOID (100, KEY table-4)\"", "table-4", void),
        ("\"(100, 501, 8) KEY 'a),'\"", "a),", pay),
        ("(100,501,8) key Rent-1", "Rent-1", pay),
        ("\"(100; 501; 8) KEY\u{a0}(x)\"", "(x)", pay),
        ("\"HOLD (100, 501, 8) KEY table-4 TTL 60\"", "table-4", hold),
        ("hold(100,501,8) key table-4 ttl 60", "table-4", hold),
        ("\"Post (100, 501, 5) Key table-4\"", "table-4", &NumberedRequest::Post([t(100, 501, 5)].into())),
        ("VOID (100) KEY table-4", "table-4", void),
        // Quotes belong to the cell, or around the key. Anything else in a key is the user's.
        ("\"'(100,501,8) KEY rent\"", "rent", pay),
        ("\"(100, 501, 8) KEY \"\"rent\"\"\"", "rent", pay),
        ("\"(100, 501, 8) KEY “my table” \"", "my table", pay),
        ("\"HOLD (100, 501, 8) KEY 'a TTL 5' TTL 60\"", "a TTL 5", hold),
        ("\"(100, 501, 8) KEY 5\"\"\"", "5\"", pay),
        ("（100，501，8）KEY table–4\u{200b}", "table–4", pay),
    ] {
        let file = parse_text(&format!("1,{cell},[S1]\n,(7),\n")).unwrap_or_else(|e| panic!("{cell}: {e}"));
        let expected = [keyed(key, request.clone()), SetCommand::Balance(AccountId(7))];
        assert_eq!(commands(&file.sets[0]), expected, "{cell}");
    }
    let file = parse_text("1,\"(1, 2, 3) (1, 4, 3) KEY wages\",[S1]\n").expect("two with one key");
    assert_eq!(
        commands(&file.sets[0]),
        [keyed("wages", NumberedRequest::pay(vec![t(1, 2, 3), t(1, 4, 3)].into()))]
    );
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
        assert_eq!(file.sets[0].rows[0].command.written(file.letters), cell.replace('\'', "\""));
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
        ("VOID (1, 2, 3) KEY a", "not exactly one account "),
        ("(1, 2, 3) KEY a b", "which needs quotes if it has spaces, in "),
        ("(1, 2, 3) KEY 'a", "a quote before the key and none after it in "),
        ("(1, 2, 3) KEY a)", "a key with a single parenthesis, which needs quotes, in "),
        ("(1, 2, 3 KEY a", "a parenthesis that is not closed in "),
        ("(1, 2, 3) KEY a\0", "a key without text, or with a control character in "),
        ("(1) KEY a", "not exactly one transfer "),
        ("HOLD (1, 2, 3) KEY a TTL 0", "a TTL of \"0\""),
        ("(1, 2, x) KEY a", "malformed amount \"x\""),
    ] {
        let error = parse_text(&format!("1,\"{cell}\",[S1]\n")).expect_err(cell).to_string();
        assert!(error.contains(part) && error.contains("accepted: "), "{cell}: {error}");
    }
    let error = parse_text(&format!("1,\"(1, 2, 3) KEY {}\",[S1]\n", "k".repeat(129))).expect_err("too long");
    assert!(error.to_string().ends_with("a key of 129 bytes; accepted: at most 128"), "{error}");
}

//! Lists of three numbers, commas between transactions, servers by number, and letters.

use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::set_file::{Commas, SetCommand, SetFile, parse_with};
use shardpaxosbank::types::{AccountId, ShardId};

use super::{count_transactions, parse_text, refusal};

fn rows(file: &SetFile) -> Vec<SetCommand> {
    file.commands().cloned().collect()
}

fn parsed(text: &str) -> SetFile {
    parse_text(text).unwrap_or_else(|why| panic!("{text:?}: {why}"))
}

#[test]
fn three_numbers_a_line_are_a_transfer() {
    let expected = rows(&parsed("1,(1, 2, 4)\n,(3, 1705, -5)\n"));
    for text in [
        "1, 2, 4\n3, 1705, -5\n",
        "1 2  4\r\n\r\n3 1705 -5",
        "1;2;4;;\n3;1705;-5;;\n",
        "1\t2\t4\n3\t1705\t-5\n",
        "\"1, 2, 4\"\n\"3, 1705, -5\"\n",
        "A;B;4\nC;1705;-5\n",
        "(1, 2, 4)\n3 1705 -5\n",
        "My first set\n1 2 4\n(3, 1705, -5)\n",
        "Sender,Receiver,Amount,Remark\n1,2,4,rent\n3,1705,-5\n",
        "10 27 2026\n1,(1, 2, 4)\n,(3, 1705, -5)\n",
        "# An amount goes from one account to another.\n1,2,4\n3,1705,-5\n",
        "Von;An;Betrag\n1;2;4\n3;1705;-5\n",
        "amount,toAccount,from_id\n4,2,1\n-5,1705,3\n",
        "to from amount\n2 1 4\n1705 3 -5\n",
        "1,2,4,\"[S1, S2]\"\n3,1705,-5\n",
    ] {
        assert_eq!(rows(&parsed(text)), expected, "{text:?}");
    }
}

#[test]
fn no_malformed_triple_passes_for_a_header_or_a_transfer() {
    for (text, part) in [
        ("1 2 4.5\n3 4 5\n", "is a fraction"),
        ("1 2\n3 4 5\n", "neither a header nor a transfer"),
        ("1 x 4\n3 4 5\n", "neither a header nor a transfer"),
        ("3,4,5\n1,2,1,000\n", "unexpected field"),
        ("1,31,32,4\n", "unexpected field"),
        ("alice,bob,4\n3,4,5\n", "neither a header nor a transfer"),
        ("1.2.4\n3,4,5\n", "neither a header nor a transfer"),
        ("To account  From account  Amount\n2 1 4\n", "unusual order"),
        ("to,from,amount\n--,--,--\n2,1,4\n", "unusual order"),
        ("# to,from,amount\n2,1,4\n", "unusual order"),
        ("(1,2,3),(4,5,6)\n", "one pair of quotes"),
        ("amount,one,other\n4,1,2\n", "the column \"amount\" suggests the amount"),
        ("set,account,amount\n1,100,5\n", "no column is named for the sender"),
    ] {
        assert!(refusal(text).contains(part), "{text:?}: {}", refusal(text));
    }
}

#[test]
fn commas_in_a_cell_join_transfers_unless_they_are_asked_to_split() {
    let split =
        |text: &str| parse_with("t", text.as_bytes(), &Topology::default(), Commas::Split).expect(text);
    let hints =
        |file: &SetFile| file.warnings.iter().filter(|w| w.message.contains("--split-commas")).count();
    let text = "1,\"(1,2,4),(3,4,99)\"\n2,\"(5,6,1) (7,8,1), (9,10,1)\"\n";
    assert_eq!((rows(&parsed(text)).len(), hints(&parsed(text))), (2, 1));
    assert_eq!((rows(&split(text)).len(), count_transactions(&split(text)), hints(&split(text))), (4, 1, 0));
    assert_eq!(hints(&parsed("1,\"(1,2,4) (3,4,99) KEY 'a,(1)'\"\n")), 0);
    let mixed = "1,\"(1,2,4), LF, R(S1), (2)\"\n";
    assert!(refusal(mixed).contains("--split-commas"), "{}", refusal(mixed));
    assert_eq!(rows(&split(mixed)), rows(&parsed("1,\"(1,2,4); LF; R(S1); (2)\"\n")));
}

#[test]
fn a_number_names_a_server() {
    assert_eq!(parsed("1,F(2),\"[1, 2]\",[2]\n,R( 3 )\n"), parsed("1,F(S2),\"[S1, S2]\",[S2]\n,R(S3)\n"));
    assert!(refusal("1,F(10)\n").contains("unknown server"));
}

#[test]
fn only_accounts_that_are_written_as_letters_count_as_such() {
    let letters = parsed("1,(A, 2, 3) KEY e\n,F(S1)\n,(c)\n").letters;
    assert_eq!((1..=6).map(|n| letters.account(AccountId(n))).collect::<String>(), "A2C456");
}

#[test]
fn clusters_that_rows_need_in_vain_are_found() {
    let never = |more: &str| {
        let file = parsed(&format!("1,(1, 1001, 1),[S1]\n{more}"));
        Vec::from_iter(file.clusters_never_live(&Topology::default()))
    };
    assert_eq!(never(""), [ShardId(2)]);
    assert_eq!([never(",R(S4)"), never("2,(1),[S5]")], [[], []]);
}

//! Encodes the answers to queries about named accounts as RESP replies: journal entries, balances
//! at a stamp (a time in the journal), totals and lists.
//!
//! Entries have the same shape as entries of a Redis stream, with only bulk strings as values. Any
//! other shape breaks the stream methods of at least one client library.

use std::collections::VecDeque;

use crate::ledger::read::JOURNAL;
use crate::ledger::{Account, Balances, Books, Entry, Listed, ListedAccount};
use crate::protocols::resp::codec::{Protocol, Reply, put_bulk, put_length};

fn bulk(text: impl ToString) -> Reply {
    Reply::Bulk(text.to_string().into_bytes())
}

/// Encodes the stamp, and each account followed by its balance.
pub(crate) fn balances(accounts: &[Account], Balances { at, balances }: &Balances) -> Reply {
    let pairs = accounts.iter().zip(balances).flat_map(|(account, balance)| [bulk(account), bulk(balance)]);
    Reply::Array(vec![bulk(at), Reply::Array(pairs.collect())])
}

/// Encodes the ledger's totals: the stamp, and for each currency its name, the money issued by the
/// account `world`, and the sum of all balances.
pub(crate) fn books(Books { at, currencies }: &Books) -> Reply {
    let rows = currencies.iter().map(|(name, all)| vec![bulk(name), bulk(all.issued), bulk(all.held)]);
    Reply::Array(vec![bulk(at), Reply::Array(rows.map(Reply::Array).collect())])
}

/// Encodes the stamp, and each currency followed by the sum of its accounts.
pub(crate) fn sums(Books { at, currencies }: &Books) -> Reply {
    let pairs = currencies.iter().flat_map(|(name, all)| [bulk(name), bulk(all.held)]);
    Reply::Array(vec![bulk(at), Reply::Array(pairs.collect())])
}

/// Encodes the cursor of the next page (or null), and the accounts or reservations of this page.
/// Clients read the row of an account by position, so it has the metadata only on request.
pub(crate) fn list(page: &Listed, is_with_metadata: bool) -> Reply {
    let row = |account: &ListedAccount| {
        let metadata = is_with_metadata.then(|| account.metadata().to_string());
        Reply::Array(account.texts().into_iter().chain(metadata).map(bulk).collect())
    };
    let items = match page {
        Listed::Accounts(accounts, _) => accounts.iter().map(row).collect(),
        Listed::Holds(holds, _) => holds.iter().map(stream_entry).collect(),
    };
    Reply::Array(vec![page.next().map_or(Reply::Null, bulk), Reply::Array(items)])
}

fn stream_entry(entry: &Entry) -> Reply {
    let fields = entry.fields().into_iter().flat_map(|(name, text)| [name.into(), text.into_bytes()]);
    Reply::Array(vec![bulk(entry.stamp), Reply::Array(fields.map(Reply::Bulk).collect())])
}

/// A reply with journal entries, which grows page by page. It is stored encoded, because a tree of
/// [`Reply`] values takes several times as much memory.
#[derive(Default)]
pub(crate) struct EncodedEntries {
    parts: VecDeque<Vec<u8>>,
    entries: usize,
    bytes: usize,
}

impl EncodedEntries {
    pub(crate) fn add(&mut self, entries: &[Entry]) {
        let mut part = Vec::with_capacity(2 * entries.iter().map(Entry::bytes).sum::<usize>());
        let mut fields = Vec::new();
        // These are the bytes of `stream_entry` in RESP2 and RESP3, without its allocations.
        for entry in entries {
            fields.extend(entry.field_texts());
            put_length(b'*', 2, &mut part);
            put_bulk(entry.stamp.to_text().as_bytes(), &mut part);
            put_length(b'*', 2 * fields.len(), &mut part);
            for (name, text) in fields.drain(..) {
                put_bulk(name.as_bytes(), &mut part);
                put_bulk(text.as_bytes(), &mut part);
            }
        }
        part.shrink_to_fit();
        self.bytes += part.len();
        if !part.is_empty() {
            self.parts.push_back(part);
        }
        self.entries += entries.len();
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the encoded reply, in parts. A reply to `XREAD` also names the stream, or is null if
    /// it has no entries.
    pub(crate) fn finish(mut self, is_xread: bool, protocol: Protocol) -> VecDeque<Vec<u8>> {
        let mut head = Vec::new();
        if is_xread {
            head.extend_from_slice(match (protocol, self.entries) {
                // Some libraries expect a null array here, and not a null bulk string.
                (Protocol::Resp2, 0) => return [b"*-1\r\n".into()].into(),
                (Protocol::Resp3, 0) => return [b"_\r\n".into()].into(),
                (Protocol::Resp2, _) => b"*1\r\n*2\r\n",
                (Protocol::Resp3, _) => b"%1\r\n",
            });
            bulk(JOURNAL).encode(protocol, &mut head);
        }
        put_length(b'*', self.entries, &mut head);
        self.parts.push_front(head);
        self.parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::types::ShardId;
    use crate::calls::failure::Failure;
    use crate::ledger::Unread;
    use crate::ledger::{Amount, EntryKind, Limit, NamedTransfer, Stamp, State, Totals};

    const AT: &str = "1798236286123-145600000002";

    fn at() -> Stamp {
        AT.parse().expect("a stamp")
    }

    /// Encoded bytes on one line, without the lengths of strings.
    fn flat(bytes: Vec<u8>) -> String {
        let text = String::from_utf8(bytes).expect("text");
        text.lines().filter(|line| !line.starts_with('$')).collect::<Vec<_>>().join(" ")
    }

    fn shown(reply: Reply) -> String {
        let mut bytes = Vec::new();
        reply.encode(Protocol::Resp3, &mut bytes);
        flat(bytes)
    }

    fn listed(pages: &[&[Entry]], is_xread: bool, protocol: Protocol) -> String {
        let mut listing = EncodedEntries::default();
        for page in pages {
            listing.add(page);
        }
        flat(listing.finish(is_xread, protocol).into_iter().flatten().collect())
    }

    #[test]
    fn pages_join_into_the_replies_of_redis_streams() {
        let one = [Entry::new(at(), EntryKind::Open)];
        let open = format!("*2 {AT} *2 type open");
        for (protocol, null, stream) in [(Protocol::Resp2, "*-1", "*1 *2"), (Protocol::Resp3, "_", "%1")] {
            assert_eq!([false, true].map(|is_xread| listed(&[&[]], is_xread, protocol)), ["*0", null]);
            assert_eq!(listed(&[&one, &[], &one], false, protocol), format!("*2 {open} {open}"));
            assert_eq!(listed(&[&[], &one], true, protocol), format!("{stream} journal *1 {open}"));
        }
    }

    #[test]
    fn an_entry_lists_its_fields_as_strings() {
        let [a, b] = ["a\"/EUR", "b/EUR"].map(|name| name.parse::<Account>().expect("a name"));
        let entry = Entry {
            transfers: vec![NamedTransfer::new(&a, &b, Amount(500))],
            account: Some(a),
            key: "k".into(),
            memo: "m".into(),
            user: "u".into(),
            date: "2026-11-30".parse().ok(),
            is_forced: true,
            until: Some(at().nanos()),
            limit: Some(Limit::NONE),
            state: Some(State::FrozenIn),
            backup: Some(at()),
            change: Some(-500),
            balance: Some(0),
            ..Entry::new(at(), EntryKind::Post)
        };
        let expected = format!(
            r#"*1 *2 {AT} *28 type post account a"/EUR key k transfers [{{"from":"a\"/EUR","to":"b/EUR","amount":"500"}}] memo m date 2026-11-30 user u forced true until 2026-12-25T22:04:46.123Z limit none state frozen-in backup {AT} change -500 balance 0"#
        );
        assert_eq!(listed(&[&[entry]], false, Protocol::Resp3), expected);
    }

    #[test]
    fn sums_are_strings_and_errors_say_whether_to_ask_again() {
        let world = "world/EUR".parse::<Account>().expect("a name");
        let sum = 1 << 70;
        let answer = Balances { at: at(), balances: vec![-sum] };
        assert_eq!(
            shown(balances(std::slice::from_ref(&world), &answer)),
            format!("*2 {AT} *2 world/EUR -{sum}")
        );
        let currencies = [("EUR".into(), Totals { issued: sum, held: 7 })].into();
        assert_eq!(shown(books(&Books { at: at(), currencies })), format!("*2 {AT} *1 *3 EUR {sum} 7"));
        for (why, word) in [
            (Unread::UnknownAccount(world), "-UNKNOWNACCOUNT world/EUR "),
            (Unread::Future, "-ERR "),
            (Unread::NoMajority(ShardId(2)), "-UNAVAILABLE shard D2 "),
            (Unread::Unsettled(ShardId(2)), "-UNAVAILABLE "),
            (Unread::Busy(ShardId(2)), "-BUSY "),
        ] {
            assert!(shown(Failure::QueryRefused(why.clone()).into()).starts_with(word), "{why}");
        }
    }
}

//! Searches by metadata, across many files and runs (J12).

use super::*;
use crate::ledger::{AccountCursor, Listed, Metadata, Selection, Subject};

fn pairs_of(list: &[(&str, &str)]) -> Metadata {
    list.iter().fold(Metadata::default(), |all, (name, value)| all.with(name, value))
}

impl Server {
    fn search(&mut self, list: &[(&str, &str)], selection: Selection) -> Vec<Stamp> {
        let subject = Subject::Entries { reference: String::new(), pairs: pairs_of(list), selection };
        self.entries(subject).iter().map(|entry| entry.stamp).collect()
    }

    /// Lists the accounts that had all pairs at `at`, each with its metadata, in pages of two.
    fn holders(&mut self, list: &[(&str, &str)], at: Stamp) -> Vec<(Account, Metadata)> {
        let mut listed = Vec::new();
        let mut next = Some(AccountCursor { pairs: pairs_of(list), ..AccountCursor::default() }.at(at));
        while let Some(cursor) = next.take().filter(|cursor| cursor.next.shard == BOTH[0]) {
            let Listed::Accounts(page, rest) = self.list(Subject::Accounts { cursor, count: 2 }) else {
                panic!("holds")
            };
            listed.extend(page.iter().map(|one| (one.account.clone(), one.metadata())));
            next = rest.map(|rest| rest.to_string().parse().expect("a cursor"));
        }
        listed
    }

    /// Returns this server, and a copy that had to build its index again.
    fn and_reindexed(self) -> [Server; 2] {
        let runs = self.files("index-");
        let copy = self.restart(|disk| {
            for run in &runs {
                disk.remove(run).expect("a file");
            }
        });
        [self, copy]
    }
}

#[test]
fn a_search_finds_the_entries_that_have_all_pairs() {
    let mut server = Server::new(2, limits());
    let stamps = Vec::from_iter((0..60).map(|n| {
        let payment = pay(&format!("k{n}"), &own(0), &own(1)).metadata("order", &(n / 6).to_string());
        server.done(&if n % 2 == 0 { payment.metadata("channel", "web") } else { payment })
    }));
    server.done(&pay("alike", &own(0), &own(1)).reference("order").metadata("orde", "r3"));
    let every_other = |from: usize, to: usize| Vec::from_iter(stamps[from..to].iter().step_by(2).copied());

    for mut server in server.and_reindexed() {
        let web = ("channel", "web");
        assert_eq!(server.search(&[("order", "3")], Selection::ALL), stamps[18..24], "J12");
        assert_eq!(server.search(&[web], Selection::ALL), every_other(0, 60), "J12");
        assert_eq!(server.search(&[web, ("order", "3")], Selection::ALL), every_other(18, 24), "J12");

        assert_eq!(server.search(&[web], Selection::ALL.after(stamps[10]).count(3)), every_other(12, 18));
        assert_eq!(server.search(&[web, ("order", "3")], Selection::ALL.reversed().count(1)), [stamps[22]]);
        assert_eq!(server.search(&[web, ("order", "10")], Selection::ALL), []);
        assert_eq!(server.search(&[("order", "")], Selection::ALL), []);
    }
}

#[test]
fn a_list_shows_and_finds_the_metadata_of_its_moment() {
    let mut server = Server::new(7, limits());
    let mut present = vec![Metadata::default(); 7];
    let mut moments = Vec::new();
    for n in 0..40 {
        let value = ["gold", "free", "gold", ""][n / 3 % 4];
        let changes =
            Metadata::default().with_change(["tier", "plan"][n % 2], Some(value).filter(|v| !v.is_empty()));
        let mut edit = ledger::Request::edit_metadata(&own(n % 7));
        edit.labels.set_metadata(&changes);

        present[n % 7] = present[n % 7].pairs().edited(changes.pairs());
        moments.push((server.done(&edit), present.clone()));
        server.fill(n as u64 % 2);
    }

    for mut server in server.and_reindexed() {
        for (at, metadata) in &moments {
            for list in [&[][..], &[("tier", "gold")], &[("tier", "gold"), ("plan", "free")]] {
                let has_all = |(_, own): &(Account, Metadata)| own.pairs().includes(pairs_of(list).pairs());
                let expected = Vec::from_iter((0..7).map(own).zip(metadata.clone()).filter(has_all));
                assert_eq!(server.holders(list, *at), expected, "J12: {list:?} at {at}");
            }
        }
    }
}

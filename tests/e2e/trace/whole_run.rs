//! The rows of a page whose steps lie outside a single set, and the ways to reach every step.

use serde_json::{Value, json};

use super::assert_says;
use super::page::{Traced, Viewer};

/// The coordinator dies, and D3 loses first its leader and then its majority.
const STUCK: &str = "1,\"CF (700, 2700, 8)\"\n,F(S7)\n,F(S8)\n";
/// The live list of set 2 brings the majority of D3 back.
const FINISHED_LATER: &str = "1,\"CF (700, 2700, 8)\",\"[S1, S2, S3, S4, S5, S6, S7, S8, S9]\"\n,F(S8)\n,F(S9)\n\
                              2,(2700),\"[S1, S2, S3, S4, S5, S6, S7, S8, S9]\"\n";
/// A live list makes S2 the leader, and a contact server S3.
const LISTS: &str = "3,\"(41, 42, 1)\",\"[S1, S2, S3]\",\"[S1]\"\n5,\"(41, 42, 2)\",\"[S2, S3]\",\"[S2]\"\n\
                     8,\"(41, 42, 3)\",\"[S1, S2, S3]\",\"[S3]\"\n";
/// After the sets of [`LISTS`], these commands elect a leader four times.
const CHANGES: &str =
    "next\nnext\nnext\ncrash S3\nrecover S3\nLF\nfail S2\nrecover S1\nrecover S2\nfail S1\nviews\n";
/// S1 reports a value to S3, which knows that S2 has decided another one for the slot.
const TWO_CUTS: &str = "1,\"partition [S1] [S2, S3]\"\n,\"(41, 42, 6)\"\n2,\"partition [S1, S3] [S2]\"\n";
/// Each cluster loses its majority through a partition, a failure, or both. Sets 2 and 4 begin
/// with the partition of the set before.
const SPLITS: &str = "1,\"partition [S1] [S2, S3]\"\n2,F(S3)\n,R(S3)\n,F(S1)\n,R(S1)\n\
                      3,\"partition [S4] [S5] [S6] [S7, S8]\"\n4,F(S5)\n,F(S8)\n,heal\n";
/// A partition takes the majority of D2 while it holds a lock. Rows 4 and 5 change nothing.
const SPLIT_IN_DOUBT: &str =
    "1,\"CF (1, 1001, 2)\"\n,\"partition [S4] [S5] [S6]\"\n,F(S9)\n,F(S9)\n,R(S2)\n,R(S9)\n";
const ONE_CLUSTER: [&str; 2] = ["--clusters", "1"];

/// Returns the steps of a row in the data of a page, each as its role and its fields.
fn steps_of<'a>(data: &'a Value, period: &'a Value, row: usize) -> Vec<(&'a str, &'a Value)> {
    let index = |value: &Value| value.as_u64().expect("an index") as usize;
    let path = period["paths"][index(&period["stories"][row][2])].as_array().expect("a path");
    let role = |part: &[Value]| data["about"]["roles"][index(&part[1])].as_str().expect("a role");
    path.chunks(3).map(|part| (role(part), &period["steps"][index(&part[0])])).collect()
}

/// Returns the ballots in the tables of `views`. A path may contain `.S`, too.
fn ballots_in(output: &str) -> Vec<&str> {
    let is_number = |text: &str| text.parse::<u64>().is_ok();
    let is_ballot = |word: &&str| {
        word.split_once(".S").is_some_and(|(round, server)| is_number(round) && is_number(server))
    };
    output.split_whitespace().filter(is_ballot).collect()
}

fn assert_omits(row: &Value, part: &str) {
    assert!(!row["text"].as_str().expect("text").contains(part), "{part}: {row}");
}

#[test]
fn a_row_has_the_failures_that_its_locks_outlast() {
    let data = Traced::run(STUCK, &[], "next\n").data();
    let steps = steps_of(&data, &data["periods"][0], 1);
    let changes = steps.iter().filter(|(role, _)| ["Down", "Leads"].contains(role));
    let changes = Vec::from_iter(changes.map(|(role, step)| format!("{role} {}", step[2])));
    assert_eq!(changes, ["Down -1", "Down 7", "Leads 8", "Down 8"]);
}

#[test]
fn a_row_has_the_commits_of_a_later_set() {
    let data = Traced::run(FINISHED_LATER, &[], "next\nnext\n").data();
    let acts = data["periods"][0]["stories"][1][3].as_array().expect("acts");
    for shard in [1, 3] {
        assert!(acts.iter().any(|act| act[0] == shard && act[2] == "commit"), "{acts:?}");
    }
}

#[test]
fn each_election_of_a_list_or_a_command_is_in_one_row() {
    let run = Traced::run(LISTS, &ONE_CLUSTER, CHANGES);
    let data = run.data();
    let mut drawn = Vec::new();
    for period in data["periods"].as_array().expect("periods") {
        let steps =
            (0..period["rows"].as_array().expect("rows").len()).flat_map(|row| steps_of(&data, period, row));
        drawn.extend(steps.filter(|(role, _)| *role == "Leads").filter_map(|(_, step)| step[4].as_str()));
    }

    let listed = ballots_in(&run.said);
    assert_eq!((drawn.len(), &drawn), (7, &listed), "{}", run.said);
}

#[cfg_attr(feature = "full", test)]
fn interop_the_page_follows_locks_and_leaders_through_the_whole_run() {
    let mut viewer = Viewer::start();

    viewer.load(&Traced::run(STUCK, &[], "next\n"), "");
    let row = viewer.row("1.1");
    let end = "Accounts 700 and 2700 are still locked, and D1 and D3 have moved no money";
    assert_says(&row, &["The coordinator dies", "S8 became the leader of D3", "D3 lost its majority", end]);
    assert!(!row["text"].to_string().contains("moved the money"), "{row}");

    viewer.load(&Traced::run(FINISHED_LATER, &[], "next\ntransfer 700 701 5\nnext\n"), "");
    let row = viewer.row("1.1");
    let end = ["2PC COMMIT", "700: 10 → 2", "2700: 10 → 18", " finished the transfer during set 2"];
    assert_says(&row, &end);
    assert_says(&viewer.row("typed.1"), &["account 700 was locked by row 1 of set 1"]);

    viewer.load(&Traced::run(LISTS, &ONE_CLUSTER, CHANGES), "");
    for (link, title, heads) in [
        ("5.0", "Before the first row", json!(["S1 old leader", "S2 new leader"])),
        ("8.0", "Before the first row", json!(["S2 old leader", "S3 new leader"])),
        ("typed.1", "S3 crashes", json!(["S1 new leader", "S3 old leader"])),
        ("typed.3", "S1 fails", json!(["S1 old leader", "S2 new leader"])),
        ("typed.5", "S1 returns", json!(["S1 new leader", "S2 down"])),
        ("typed.7", "S1 fails", json!(["S1 old leader", "S2 new leader"])),
    ] {
        let row = viewer.row(link);
        assert_eq!([&row["title"], &row["heads"]], [&json!(title), &heads], "{link}");
        assert_says(&row, &["Prepare (ballot ", "Promise (ballot ", "was elected leader of D1"]);
    }

    viewer.load(&Traced::run(TWO_CUTS, &ONE_CLUSTER, "next\nnext\n"), "");
    assert_eq!(viewer.row("1.1")["heads"], json!(["S1 old leader", "S2 new leader"]));
    let row = viewer.row("2.1");
    assert_eq!(row["heads"], json!(["S1 old leader", "S2 old leader", "S3 new leader"]));
    let decided = "S1 overwrites the transfer (41, 42, 6), because its slot is already decided";
    assert_says(&row, &["reports (41, 42, 6) in slot ", decided, "This does not break Paxos"]);
    assert!(row["explanations"].to_string().contains("S3 adopts nothing for slot "), "{row}");

    viewer.load(&Traced::run(SPLITS, &[], "next\nnext\nnext\nnext\n"), "");
    for (link, shard, cause) in [
        ("2.1", "D1", "[S1] [S2, S3], while S3 was down."),
        ("3.1", "D2", "[S4] [S5] [S6]."),
        ("4.1", "D2", "[S4] [S5] [S6], while S5 was down."),
        ("4.2", "D3", "[S7, S8] [S9], while S8 was down."),
    ] {
        let row = viewer.row(link);
        let lack = format!("{shard} needs 2 of its 3 servers, and the partition had split them into {cause}");
        assert_says(&row, &[&lack, "Without a majority"]);
        assert_omits(&row, "carried on");
    }
    assert_says(&viewer.row("2.3"), &["S2 and S3 still had a majority, and carried on"]);
    for link in ["1.1", "2.2", "2.3", "4.3"] {
        assert_omits(&viewer.row(link), "Without a majority");
    }

    // The client may hear "unknown" before the shard that is whole has voted. Moving the answer to
    // the time of the last proposal of a vote makes that certain.
    viewer.load(&Traced::run("1,\"partition [S4] [S5, S6]\"\n,\"(1041, 41, 2)\"\n", &[], "next\n"), "#1.2");
    viewer.value("tx.period.stories[tx.index][1] = Math.max(...tx.acts.filter(isAttempt).map((act) => proposalOf(tx, act).at))");
    let row = viewer.row("1.2");
    assert_says(&row, &["Shard D1 voted YES", "with ballot 1.S4, but no majority did"]);
    assert_omits(&row, "with ballot 1.S1, but no majority did");

    viewer.load(&Traced::run(SPLIT_IN_DOUBT, &[], "next\n"), "");
    let row = viewer.row("1.1");
    assert_says(&row, &["D2 lost its majority in a partition", "Accounts 1 and 1001 are still locked"]);
    assert_omits(&row, "D1 lost its majority");
    assert_says(&viewer.row("1.3"), &["S9 was disconnected", "The other servers carried on"]);
    for (link, said, untrue) in [
        ("1.4", ["S9 is already down", "S9 was already down"], "was disconnected"),
        ("1.5", ["S2 is already up", "S2 was already up"], "came back"),
    ] {
        let row = viewer.row(link);
        assert_says(&row, &said);
        assert_omits(&row, untrue);
    }
    assert_says(&viewer.row("1.6"), &["S9 returns", "S9 came back"]);
}

/// Every bank and every reshard begins with elections, and an unknown row outlasts its set.
#[cfg_attr(feature = "full", test)]
fn interop_the_page_follows_a_run_through_resets_and_reshards() {
    let sets = "1,\"(1, 1001, 2)\"\n2,\"partition [S1] [S2] [S3]\"\n,\"(1, 2, 3)\"\n3,\"(1, 1001, 4)\"\n";
    let commands = "next\nreshard --apply\nnext\nnext\nviews --whole-run\n";
    let run = Traced::run(sets, &["--reset-each-set"], commands);
    let mut viewer = Viewer::start();
    viewer.load(&run, "");

    let drawn =
        viewer.value("ROWS.filter(({ row }) => !row.scope).flatMap(({ key }) => row(key).elections).sort()");
    let mut listed = ballots_in(&run.said);
    listed.sort_unstable();
    assert_eq!(drawn, json!(listed), "{}", run.said);

    assert_says(&viewer.row("between.1"), &["Reshard with 1 move"]);
    assert_says(
        &viewer.row("between.2"),
        &["Before the bank is replaced", "must adopt the transfer (1, 2, 3)"],
    );
    assert_says(&viewer.row("2.2"), &["unknown, then committed", "but no majority did", "1: 10 → 7"]);
    assert_says(&viewer.row("2.2"), &["A later majority decided that value between the sets."]);
    assert_says(&viewer.row("3.1"), &["inside one shard", "1001: 10 → 14"]);
    assert_omits(&viewer.row("between.1"), "even those that were down");

    viewer.load(&Traced::run("1,\"(1, 1001, 2)\"\n,F(S4)\n", &[], "next\nreshard --apply\n"), "");
    let why = "even those that were down. So S4 came back for a moment, and was then taken down again.";
    assert_says(&viewer.row("between.1"), &["S4 is back", "S4 goes down", why]);
}

#[cfg_attr(feature = "full", test)]
fn interop_a_link_opens_the_step_from_which_it_was_made() {
    let run = Traced::run("7,\"(1, 1001, 2)\"\n1,\"(5, 6, 3)\"\n", &[], "next\nnext\nskip 7\nnext\n");
    let mut viewer = Viewer::start();
    for (link, title) in [("#7.1", "2 units"), ("#1.1", "3 units"), ("#7-2.1", "2 units")] {
        viewer.load(&run, link);
        let shown = viewer.value("[location.hash, texts('#story h2')[0].slice(0, 7)]");
        assert_eq!(shown, json!([link, title]));
    }

    viewer.load(&run, "#3.1");
    let shown =
        "[location.hash, texts('#story h2')[0], all('.row[aria-selected=true]').length, $('dock').hidden]";
    let no_row = json!(["#3.1", "There is no such row", 0, true]);
    assert_eq!(viewer.value(shown), no_row);
    viewer.load(&run, "#7.1/2");
    assert_eq!(viewer.value(&format!("(location.hash = '#3.1', follow(), {shown})")), no_row);
    for key in ["ArrowDown", "m"] {
        viewer.press(key);
        assert_eq!(viewer.value(shown), no_row, "{key}");
    }
    viewer.load(&run, "#7.1/999");
    let shown = viewer.value("[texts('#story .note'), $('dock').hidden]");
    assert_eq!(shown, json!([["This row has no step 999."], true]));

    let selected = "[location.hash, all('.step').length, $('dock').textContent, $('dock').hidden]";
    viewer.load(&run, "#7.1");
    let mut seen = Vec::new();
    for _ in ["every message", "the overview"] {
        viewer.press("m");
        for _ in 0..9 {
            viewer.press("ArrowDown");
        }
        seen.push(viewer.value(selected));
    }
    assert_ne!(seen[0][1], seen[1][1], "the views have other steps");
    for step in &seen {
        viewer.load(&run, step[0].as_str().expect("a link"));
        assert_eq!((&viewer.value(selected), &step[3]), (step, &json!(false)));
    }

    // A link to the overview also works in a window that shows every message.
    viewer.press("m");
    assert_eq!(viewer.value(&format!("(location.hash = {}, follow(), {selected})", seen[1][0])), seen[1]);
}

#[cfg_attr(feature = "full", test)]
fn interop_keys_reach_every_part_of_a_wide_row_on_a_small_screen() {
    let is_visible = |query: &str| {
        format!(
            "((node, main) => node.right <= main.right && node.bottom < main.bottom + 1 && node.bottom > main.top)\
             (all('{query}').at(-1).getBoundingClientRect(), $('main').getBoundingClientRect())"
        )
    };
    let last_server = is_visible(".names > div");
    let last_card = is_visible(".time .hint");
    let is_explained = format!(
        "$('dock').scrollHeight <= $('dock').clientHeight && $('dock').getBoundingClientRect().bottom <= innerHeight && {}",
        is_visible(".step[aria-expanded=true]")
    );
    let sets = "1,\"(1, 1001, 2) (2, 2001, 3)\"\n";
    let mut viewer = Viewer::start();

    let run = Traced::run(sets, &["--servers", "5"], "next\n");
    viewer.load(&run, "#1.1");
    assert_eq!([viewer.value(&last_server), viewer.value(&last_card)], [true, false]);
    for step in 0..viewer.value("all('.step').length").as_u64().expect("a count") {
        viewer.press("ArrowDown");
        assert_eq!(viewer.value(&is_explained), true, "step {step}");
    }
    for key in ["ArrowDown", "Home", "PageDown", "Home", "Shift+ArrowDown", "Home", "End"] {
        let is_there = (0..100).any(|_| {
            viewer.press(key);
            viewer.value(&last_card) == (key != "Home")
        });
        assert!(is_there, "{key}");
    }

    // Here the lines do not fit, even without the captions beside them.
    viewer.set_width(940);
    viewer.load(&run, "#1.1");
    assert_eq!(viewer.value(&last_server), false);
    viewer.press("Shift+ArrowRight");
    assert_eq!([viewer.value(&last_server), viewer.value("location.hash")], [json!(true), json!("#1.1")]);
}

#[cfg_attr(feature = "full", test)]
fn interop_numbers_above_two_to_the_53_keep_their_digits() {
    let sets = "1,\"(1, 401, 9007199254740993)\"\n,(401)\n,\"(1, 2, 9007199254740993)\"\n\
                ,\"(5, 6, 4503599627370497) (5, 406, 4503599627370498)\"\n,\"(7, 9007199254740993, 1)\"\n";
    let mut viewer = Viewer::start();
    viewer.load(&Traced::run(sets, &["--balance", "10000000000000001", "--accounts", "900"], "next\n"), "");

    let moved = ["1: 10000000000000001 → 992800745259008", "401: 10000000000000001 → 19007199254740994"];
    assert_says(&viewer.row("1.1"), &[&["9007199254740993 units from account 1"], &moved[..]].concat());
    assert_says(&viewer.row("1.2"), &["Account 401 has 19007199254740994 units"]);
    assert_says(&viewer.row("1.3"), &["has only 992800745259008 units, too few for 9007199254740993"]);
    assert_says(&viewer.row("1.4"), &["has 10000000000000001 units, enough for 9007199254740995"]);
    assert_says(&viewer.row("1.5"), &["to account 9007199254740993"]);
    assert_eq!(viewer.value("texts('.row .what')[1]"), "1 → 401: 9007199254740993 units");
}

/// If both shards recover at once, one's query and the other's commit can share a slot, and a
/// shard can log the commit twice. Only the timing decides that, so the script adds such a query
/// and such a repetition to every step of each commit.
#[cfg_attr(feature = "full", test)]
fn interop_a_commit_is_shown_although_a_query_shares_its_slot() {
    const ADD_QUERIES: &str = "(() => {
      const { key, period, index } = ROWS.find(({ row }) => row.from === 700);
      const [, , path, acts] = period.stories[index];
      const flat = [];
      for (let i = 0; i < period.paths[path].length; i += 3) {
        const [step, role, act] = period.paths[path].slice(i, i + 3);
        const [shard, slot, purpose, id] = acts[act] ?? [];
        if (purpose === 'commit') flat.push(step, role, acts.push([shard, slot, 'fence', id, 'yes']) - 1);
        flat.push(step, role, act);
        if (purpose === 'commit') flat.push(step, role, acts.push(acts[act].slice(0, 5)) - 1);
      }
      period.paths[path] = flat;
      return row(key);
    })()";
    let mut viewer = Viewer::start();
    viewer.load(&Traced::run("1,\"CF (700, 2700, 8)\"\n", &[], "next\nwait\n"), "");

    let parts = ["accounts 700 and 2700 stayed locked", "700: 10 → 2", "2700: 10 → 18", "to log the commit"];
    assert_says(&viewer.value(ADD_QUERIES), &parts);
}

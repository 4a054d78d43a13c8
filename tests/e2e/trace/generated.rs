//! The page shows all that a run did, and nothing else (P7). For generated runs, its story is
//! compared with what `views`, `log --all` and `locks` say at the end.

use std::collections::BTreeSet;

use serde::Deserialize;
use shardpaxosbank::internal::sim::workload::SplitMix64;

use super::page::{Traced, Viewer};

const RUNS: u64 = 6;

/// Returns the [`Story`] that the page tells under "Every message".
const STORY_OF_PAGE: &str = r"(() => {
  const story = { elections: [], entries: [], locks: [], still_locked: [], faults: [], later: 0 };
  for (const { key, row: { from, to, amount } } of ROWS) {
    open(`${key}/all`, true);
    const steps = tx.items.flatMap((item) => item.members);
    const text = $('story').textContent;
    if (from === undefined) story.elections.push(...texts('.notes span span').flatMap((note) => note.split('leader, ballot ').slice(1)));

    const applied = steps.filter(({ role }) => role === 'Applied').map(({ act }) => act);
    const isAsked = (act) => applied.some((other) => other.purpose === 'prepare' && other.shard === act.shard && other.id === act.id);
    for (const act of applied) {
      const isListed = act.purpose === 'execute' ? act.answer === 'committed' : act.purpose !== 'fence' && isAsked(act);
      const phase = act.purpose === 'execute' ? '' : ` ↔ ${act.purpose}`;
      if (isListed) story.entries.push([act.shard, act.slot, `(${from}, ${to}, ${amount})${phase}`]);
    }

    // A lock that is still held runs down to the lower edge of the diagram.
    for (const bar of all('.step:last-child .lock:not(.other)').filter((bar) => bar.style.bottom === '0px')) {
      const { place, shard } = tx.lanes[Math.floor((parseFloat(bar.style.left) * tx.lanes.length) / 100)];
      story.locks.push([tx.about.shardOf(from) === shard ? from : to, place]);
    }
    const locked = text.match(/Accounts? (\d+)(?: and (\d+))? (?:is|are) still locked/)?.slice(1).filter(Boolean) ?? [];
    story.still_locked.push(...locked.map(Number));
    story.later += Number(/finished the transfer during/.test(text));

    const commits = new Set(applied.filter(({ purpose }) => purpose === 'commit').map(({ shard }) => shard));
    if (text.includes('The shards moved the money') !== (commits.size === 2)) story.faults.push(`${key} is wrong about the money`);
    const explanations = tx.items.map((item, index) => explain(tx, item)[0] + whatIf(tx, index));
    if (/undefined|NaN|null/.test(text + explanations)) story.faults.push(`${key} has a hole in a text`);
  }
  return story;
})()";

/// What has happened in a run.
#[derive(Default, Debug, Deserialize)]
struct Story {
    /// The ballot of each election.
    elections: Vec<String>,
    /// The shard, the slot and the text of each entry that `log --all` lists.
    entries: BTreeSet<(u64, u64, String)>,
    /// Each lock that is held at the end, as an account and a server.
    locks: BTreeSet<(u64, u64)>,
    /// The accounts that a shard with the newest log still locks.
    still_locked: BTreeSet<u64>,
    /// The contradictions within the page.
    faults: Vec<String>,
    /// The number of transfers that the shards finished after their sets.
    later: usize,
}

impl Story {
    /// Reads the output of `views`, of `log --all` for each cluster, and of `locks`.
    fn of_prompt(said: &str) -> Story {
        let (_, reports) = said.split_once("open slots found").expect("the elections");
        let mut story = Story::default();
        let mut shard = 0;
        for line in reports.lines() {
            let cells = Vec::from_iter(line.trim_matches('│').split('┆').map(str::trim));
            match cells[..] {
                [_, _, _, _, ballot, _] if ballot.contains(".S") => story.elections.push(ballot.into()),
                [account, _, _, _, holders] if let Ok(account) = account.parse() => {
                    for server in holders.split_once(": ").expect("a cluster").1.split(", ") {
                        story.locks.insert((account, server.trim_matches(['S', '*']).parse().expect(line)));
                        story.still_locked.extend((!server.ends_with('*')).then_some(account));
                    }
                }
                [text] if let Some(title) = text.strip_prefix("Cluster C") => {
                    shard = title[..1].parse().expect(line);
                }
                [text] if let Some(Ok(slot)) = text.split(' ').next().map(str::parse) => {
                    story.entries.insert((shard, slot, text[text.find('(').expect(line)..].into()));
                }
                _ => {}
            }
        }
        story
    }

    /// The entries without their slots. The page also shows entries that merely repeat others.
    fn distinct_entries(&self) -> BTreeSet<(u64, &str)> {
        self.entries.iter().map(|(shard, _, text)| (*shard, text.as_str())).collect()
    }
}

/// Draws the rows and commands of a run on two clusters, with the accounts 1 to 4 and 5 to 8.
struct Generator {
    rng: SplitMix64,
    cluster_size: u64,
}

impl Generator {
    fn server(&mut self) -> String {
        format!("S{}", 1 + self.rng.below(2 * self.cluster_size))
    }

    fn row(&mut self) -> String {
        let server = self.server();
        let first = 1 + self.cluster_size * self.rng.below(2);
        let [low, high] = [1, 5].map(|first| first + self.rng.below(4));
        let (from, to) = if self.rng.below(2) == 0 { (low, high) } else { (high, low) };
        let amount = 1 + self.rng.below(6);
        match self.rng.below(16) {
            0 => format!("partition [{server}]"),
            1 => format!("partition [S{first}] [S{}] [S{}]", first + 1, first + 2),
            2 => "heal".into(),
            3..=5 => format!("F({server})"),
            6 => "LF".into(),
            7 => format!("R({server})"),
            8 | 9 => format!("CF ({from}, {to}, {amount})"),
            10 => format!("CF1 ({from}, {to}, {amount})"),
            11 => format!("({from})"),
            _ => format!("({from}, {}, {amount})", 1 + self.rng.below(8)),
        }
    }

    fn set(&mut self, number: u64) -> String {
        let servers = (1..=2 * self.cluster_size).filter(|server| *server == 3 || self.rng.below(8) > 0);
        let live = Vec::from_iter(servers.map(|server| format!("S{server}")));
        let contact = &live[self.rng.below(live.len() as u64) as usize];
        let first = format!("{number},\"(1, 5, 1)\",\"[{}]\",\"[{contact}]\"\n", live.join(", "));
        let mut rows = Vec::from_iter((0..4).map(|_| self.row()));

        // Chance alone rarely leaves a transfer in doubt for the next set.
        if self.rng.below(3) == 0 {
            rows.push(format!("CF (4, 8, {})", 1 + self.rng.below(2)));
            let first = 1 + self.cluster_size * self.rng.below(2);
            rows.extend((first..=first + self.cluster_size / 2).map(|server| format!("F(S{server})")));
        }
        first + &String::from_iter(rows.iter().map(|row| format!(",\"{row}\"\n")))
    }

    fn command(&mut self) -> String {
        let server = self.server();
        match self.rng.below(6) {
            // A server that restarts without a majority does not list what it cannot confirm.
            0 => format!("crash {server}\nheal\nrecover all\n"),
            1 => format!("fail {server}\n"),
            2 => format!("recover {server}\n"),
            _ => self.row() + "\n",
        }
    }
}

/// Generates a run and executes it. Returns its input, too.
fn generated_run(seed: u64) -> (Traced, String) {
    let cluster_size = if seed % 4 == 3 { 5 } else { 3 };
    let mut generator = Generator { rng: SplitMix64::new(seed), cluster_size };
    let mut sets = String::new();
    let mut commands = String::new();
    for number in [10, 20, 30] {
        sets += &generator.set(number);
        commands += "next\n";
        commands.extend((0..2).map(|_| generator.command()));
    }
    commands += "wait\nviews\nlog C1 --all\nlog C2 --all\nlocks\n";

    let flags = ["--clusters", "2", "--accounts", "8", "--servers", &cluster_size.to_string()];
    (Traced::run(&sets, &flags, &commands), format!("seed {seed}:\n{sets}\n{commands}"))
}

#[cfg_attr(feature = "full", test)]
fn interop_the_page_agrees_with_views_log_and_locks() {
    let mut viewer = Viewer::start();
    let mut stories = Vec::new();
    for seed in 0..RUNS {
        let (run, input) = generated_run(seed);
        viewer.load(&run, "");
        let mut page: Story = serde_json::from_value(viewer.value(STORY_OF_PAGE)).expect("a story");
        let mut prompt = Story::of_prompt(&run.said);
        let context = format!("{input}\n{}\n{page:?}", run.said);
        page.elections.sort();
        prompt.elections.sort();

        assert_eq!(page.elections, prompt.elections, "{context}");
        assert!(page.entries.is_superset(&prompt.entries), "{context}");
        assert_eq!(page.distinct_entries(), prompt.distinct_entries(), "{context}");
        assert_eq!(page.locks, prompt.locks, "{context}");
        // A server that is down may keep a lock that its shard has released.
        let is_held = |account: &u64| prompt.locks.iter().any(|(locked, _)| locked == account);
        assert!(page.still_locked.is_superset(&prompt.still_locked), "{context}");
        assert!(page.still_locked.iter().all(is_held), "{context}");
        assert!(page.faults.is_empty(), "{context}");
        stories.push(page);
    }

    assert!(stories.iter().all(|story| story.elections.len() > 2 && !story.entries.is_empty()));
    assert!(stories.iter().any(|story| !story.still_locked.is_empty()), "no run ends with a lock");
    assert!(stories.iter().any(|story| story.later > 0), "no transfer is finished in a later set");
}

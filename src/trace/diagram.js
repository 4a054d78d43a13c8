// Finds the steps of one transaction, puts them into an order that people can follow, and draws them.
//
// A `place` is a participant: a server (a positive number), a coordinator (a negative one), or CLIENT. A `part` is one
// step of a row. An `act` is one action of one shard, such as a prepare. An `item` is a group of parts on one line.
// A `period` has the rows and the steps of one recording, which may cover several sets.

/** Extends the page’s description of the bank with lookups for shards and servers. `moved` lists the accounts outside their ranges. */
function bank(about, moved = []) {
  const per = about.servers;
  const founding = about.ranges.at(-1)[1];
  const byRange = (account) => account > founding
    // A bank that grows gives its new accounts to the shards round-robin, in blocks.
    ? Number(((BigInt(account) - BigInt(founding + 1)) / BigInt(about.block)) % BigInt(about.ranges.length)) + 1
    : about.ranges.findIndex(([first, last]) => first <= account && account <= last) + 1;
  const homes = new Map(moved);
  const shardOf = (account) => homes.get(account) ?? byRange(account);
  return {
    ...about,
    founding,
    homes,
    shardOf,
    /** The shards that take part in a row. */
    partiesOf: (row) => [...new Set(accountsOf(row).map(shardOf))],
    shardOfServer: (server) => Math.ceil(server / per),
    serversOf: (shard) => Array.from({ length: per }, (_, i) => (shard - 1) * per + i + 1),
  };
}

const CLIENT = "client";
/** A wait of at least this many microseconds gets a line of its own. */
const PAUSE = 200_000;

/** Collects everything about one row: its participants, votes and steps. */
function transaction(period, index) {
  const { about } = period;
  const row = period.rows[index];
  const [submitted, answered, path, rawActs] = period.stories[index];
  const acts = rawActs.map(([shard, slot, purpose, id, answer, changes = [], again]) => ({
    shard, slot, purpose, id, answer, again,
    changes: changes.map(([account, before, after, held]) => ({ account, before, after, held })),
  }));
  // A transfer may begin with a read that checks whether an account exists. Only later requests make a shard take part.
  const asked = acts.filter((act) => act.purpose !== "read" || row.kind === "balance");
  const shards = [...new Set(asked.map((act) => act.shard))].sort((a, b) => a - b);
  const attempts = [...new Set(acts.filter(isAttempt).map((act) => act.id))];
  const tx = {
    about, attempts, period, index, row, acts, shards, submitted, answered,
    isCross: about.partiesOf(row).length > 1,
    majority: Math.floor(about.servers / 2) + 1,
    // Latencies are measured from the first request, which may have to wait until the coordinator knows all leaders.
    start: answered !== null && row.latency_us !== undefined ? answered - row.latency_us : submitted,
    leaderOf: {},
    votes: {},
    shardName: (shard) => `D${shard}`,
    name: (place) => (place === CLIENT ? "the client" : place > 0 ? `S${place}` : "the coordinator"),
    isDown: (place, at) => (place < 0
      ? tx.death?.from === place && tx.death.at <= at
      : serversAt(period.outages, at).includes(place)),
    leader: (shard) => (tx.leaderOf[shard] ? `S${tx.leaderOf[shard]}` : "the leader"),
  };
  // If a transfer was retried under a new id, its last vote applies. Duplicate requests only replay the same answer.
  for (const act of acts) {
    const isNew = !act.again || tx.votes[act.shard]?.id !== act.id;
    if (isAttempt(act) && isNew) tx.votes[act.shard] = act;
  }
  // The idempotency key of a row may show that it is a duplicate. The client is then answered “committed”.
  tx.isRepeated = row.outcome === "committed" && Object.values(tx.votes).some((act) => act.answer === "no done-before");
  const parts = concerning(tx, partsOf(period, path, acts));
  for (const { role, from, act } of parts) {
    if (role === "Leads") tx.leaderOf[about.shardOfServer(from)] = from;
    if (act && ["Accept", "Answer"].includes(role)) tx.leaderOf[act.shard] = act.leader = from;
  }
  tx.parts = parts;
  // A row without requests shows no step of the leaders that it finds in office.
  tx.incumbents = accountsOf(row).length ? [] : serversAt(period.terms, submitted);
  tx.leaders = leadersOf(tx.incumbents, parts);
  tx.waited = (parts.find((part) => part.role === "Request")?.at ?? submitted) - submitted;
  tx.death = parts.find((part) => part.role === "Down" && part.from < 0);
  // The shards that a dead coordinator never asked to vote. Their first word about the row is a fence.
  tx.unasked = tx.death && answered === null ? about.partiesOf(row).filter((shard) => !tx.votes[shard]) : [];
  tx.recoverers = [...new Set(parts.filter((part) => part.role === "Recovering").map((part) => tx.name(part.from)))];
  // Retries look alike, so the overview shows only the first and the last attempt.
  const hidden = EXPANDED ? [] : attempts.slice(1, -1);
  const shown = hidden.length ? partsOf(period, path, acts, hidden) : parts;
  tx.items = group(tx, [...shown, ...clientParts(tx, parts)].sort((a, b) => a.at - b.at || a.order - b.order));
  tx.origin = !accountsOf(row).length || submitted === null ? tx.items[0]?.at : submitted;
  tx.lanes = lanesOf(tx);
  tx.locks = locksOf(tx);
  return tx;
}

/** Returns the servers whose span of time includes `at`. */
const serversAt = (spans, at) => spans.filter(([, from, until]) => from <= at && (until === null || at < until)).map(([server]) => server);

/** Returns the servers of a shard in the groups that the partition in force at the time `at` makes of them. */
function groupsIn({ about, period }, shard, at) {
  const [, groups = []] = period.partitions.findLast(([from]) => from <= at) ?? [];
  return [...Map.groupBy(about.serversOf(shard), (server) => groups.findIndex((group) => group.includes(server))).values()];
}

const isSplit = (tx, shard, at) => groupsIn(tx, shard, at).length > 1;

/** Returns the majority of a shard that is up and connected at the time `at`, or no servers if there is none. */
function majorityIn(tx, shard, at) {
  const groups = groupsIn(tx, shard, at).map((group) => group.filter((server) => !tx.isDown(server, at)));
  return groups.find((group) => group.length >= tx.majority) ?? [];
}

/** Whether a partition is in force in the shard of `server`, and the server is not part of a majority. */
function isCutOff(tx, server, at) {
  const shard = tx.about.shardOfServer(server);
  return isSplit(tx, shard, at) && !majorityIn(tx, shard, at).includes(server);
}

/** Whether a row fails a server that is already down, or recovers one that is already up. */
function isNeedless(period, index) {
  const [{ kind, server }, [begun]] = [period.rows[index], period.stories[index]];
  // A recording that is full does not show which servers are down.
  if (!ALREADY[kind] || !server || period.cut) return false;
  return serversAt(period.outages, begun).includes(numberOf(server)) === (kind === "fail");
}

/** Leaves out what other shards did while a row changed some servers. */
function concerning({ about, row }, parts) {
  if (accountsOf(row).length || row.groups) return parts;
  const changed = parts.filter(({ role }) => ["Leads", "Down", "Up"].includes(role)).map(({ from }) => from);
  const shards = new Set([...changed, ...serversOf(row).map(numberOf)].map(about.shardOfServer));
  return parts.filter(({ from }) => shards.has(about.shardOfServer(from)));
}

/** Returns the `incumbents` and the servers that act as leaders in these steps, in the order in which they came to lead. */
function leadersOf(incumbents, parts) {
  const leaders = new Set(incumbents);
  for (const { role, from, act } of parts) {
    if (role === "Leads") leaders.delete(from);
    if (role === "Leads" || (act && ["Accept", "Heartbeat", "Answer"].includes(role))) leaders.add(from);
  }
  return [...leaders];
}

/** Returns the word beside the name of a server that leads in this row. It has to hold from the first step to the last. */
function officeOf(tx, server) {
  if (!tx.leaders.includes(server)) return "";
  const leaders = tx.leaders.filter((other) => tx.about.shardOfServer(other) === tx.about.shardOfServer(server));
  const hasLeft = tx.incumbents.includes(server) && !serversAt(tx.period.terms, tx.answered).includes(server);
  if (hasLeft || server !== leaders.at(-1)) return "old leader";
  const first = tx.parts.find(({ role, from, act }) => from === server && (role === "Leads" || (act && role === "Accept")));
  return leaders.length > 1 || first?.role === "Leads" ? "new leader" : "leader";
}

const isAttempt = (act) => ["prepare", "execute"].includes(act.purpose);
const isOutcome = (act) => ["commit", "abort"].includes(act?.purpose);

/** Returns the steps of a row, except those of the attempts whose ids are in `hidden`. */
function partsOf(period, path, acts, hidden = []) {
  const flat = period.paths[path];
  const parts = new Map();
  for (let i = 0; i < flat.length; i += 3) {
    const [at, lasted, from, to, ballot, slot, value, carried = []] = period.steps[flat[i]];
    const role = DATA.about.roles[flat[i + 1]];
    const act = acts[flat[i + 2]];
    if (hidden.includes(act?.id)) continue;
    const reported = carried.map(([slot, ballot, value]) => ({ slot, ballot, value }));
    // A slot may have several acts of a row, such as another shard’s query and the outcome. Each has its own effect.
    const key = role === "Applied" ? `${flat[i]}/${flat[i + 2]}` : flat[i];
    const known = parts.get(key);
    if (!known) parts.set(key, { at, lasted, from, to, ballot, role, act, value, reported, slots: [act?.slot ?? slot], order: i + 10 });
    else if (known.role !== role && [known.role, role].includes("Decided")) {
      // A message that proposes an entry may also say that an earlier one is chosen.
      if (known.role === "Decided") Object.assign(known, { role, act, slots: [act.slot] });
      known.alsoLearn = true;
    } else {
      if (isOutcome(act) && known.act?.purpose === "fence" && known.act.slot === act.slot) known.act = act;
      known.slots.push(act?.slot);
    }
  }
  const all = [...parts.values()];
  // Within one turn, a server records its queries before its takeover, and its own Accept before it sends the outcome.
  // This moves the takeover and the outcome up, so that they appear in their logical order.
  for (const part of all.filter(({ role, from, act }) => role === "Recovering" || (role === "Request" && from > 0 && isOutcome(act)))) {
    const role = part.role === "Recovering" ? "Request" : "Accept";
    const first = all.find((other) => other.role === role && other.from === part.from && other.act.purpose === part.act.purpose
      && part.at - PAUSE < other.at && other.at <= part.at);
    Object.assign(part, { at: first?.at ?? part.at, order: 3 });
  }
  return all;
}

/** Returns the steps between the client and its coordinator, which are derived from the row and not recorded. */
function clientParts(tx, parts) {
  const { row, submitted, answered } = tx;
  if (submitted === null || !accountsOf(row).length) return [];
  const me = parts.find((part) => part.from < 0)?.from ?? -1;
  const made = [{ at: submitted, lasted: 0, from: CLIENT, to: me, role: "Ask", order: 0 }];
  if (answered === null) return made;
  // The outcome may be sent at the same time as the answer to the client.
  const outcome = parts.find((part) => part.role === "Request" && isOutcome(part.act) && part.act.id === tx.attempts.at(-1) && part.from === me);
  const at = Math.min(answered, outcome?.at ?? answered);
  if (row.reason === "no-quorum" && !Object.values(tx.votes).some(isNo)) {
    made.push({ at, lasted: 0, from: me, to: me, role: "GivesUp", order: 1 });
  } else if (tx.isCross && tx.shards.length && ["committed", "aborted"].includes(row.outcome)) {
    made.push({ at, lasted: 0, from: me, to: me, role: "Decision", order: 1 });
  }
  made.push({ at, lasted: 0, from: me, to: CLIENT, role: "Reply", order: 2 });
  return made;
}

/**
 * Groups steps of the same kind into items, so that shards appear side by side even if one was faster. A step moves up to
 * the earliest item that it can reach without passing a step that it depends on.
 */
function group(tx, parts) {
  const items = [];
  for (const part of parts) {
    const purpose = part.act?.purpose;
    const byLeader = part.role === "Applied" && part.from === (part.act.leader ?? tx.leaderOf[part.act.shard]);
    // A mark has one note, so each slot that keeps or loses its value gets a line.
    const slot = ["Adopts", "Overwrites"].includes(part.role) && part.slots[0];
    const key = [part.role, purpose, part.act?.id, byLeader, part.from < 0, slot].join();
    let into = null;
    for (let i = items.length - 1; i >= 0 && !EXPANDED; i--) {
      const item = items[i];
      if (item.key === key && part.at < item.end + PAUSE) into = item;
      if (item.members.some((earlier) => dependsOn(tx, part, earlier, item))) break;
    }
    if (!into) {
      into = { key, role: part.role, purpose, byLeader, at: part.at, end: part.at, members: [] };
      items.splice(insertionIndex(items, part), 0, into);
    }
    into.members.push(part);
    into.end = Math.max(into.end, part.at + Math.max(0, part.lasted));
  }
  // An item has the time of its first step that does not precede the item above.
  for (let i = 1; i < items.length; i++) items[i].at = items[i].members.find(({ at }) => at >= items[i - 1].at)?.at ?? items[i - 1].at;
  return items;
}

/** Returns the index for a new item. A shard's Learn stays above its next Accept, even if another shard has sent that already. */
function insertionIndex(items, { role, act }) {
  const isAhead = (item) => item.members.every((part) => part.act?.id === act.id && isOutcome(part.act) && part.act.shard !== act.shard);
  const ahead = role === "Decided" && !isOutcome(act) && !EXPANDED ? items.findIndex((item) => item.role === "Accept" && isAhead(item)) : -1;
  return ahead < 0 ? items.length : ahead;
}

/** Whether the step `part` has to stay below the step `earlier`, which is a member of `item`. */
function dependsOn(tx, part, earlier, item) {
  const shard = (place) => (place > 0 ? tx.about.shardOfServer(place) : place);
  if (["Down", "Up", "Leads"].includes(earlier.role)) return [part.from, part.to].map(shard).includes(shard(earlier.from));
  // Nobody waits for a follower to apply a slot.
  if (earlier.role === "Applied" && !item.byLeader) return part.role === "Applied" && part.from === earlier.from;
  // Two dependencies cross slots: a server that finishes a transfer turns to its own shard when the others
  // have answered (T7), and a follower applies a slot when the next Accept says that it is chosen.
  const isCue = earlier.to === part.from && (part.role === "Accept" ? earlier.role === "Answer" : part.role === "Applied" && earlier.alsoLearn);
  if (part.act && earlier.act && !isCue) {
    const isSame = (...fields) => fields.every((field) => part.act[field] === earlier.act[field]);
    // A coordinator talks to all shards at once, and Paxos runs independently for each slot.
    if (part.from < 0 && !isSame("shard")) return false;
    if (part.role !== "Request" && !isSame("shard", "id", "purpose")) return false;
    if (["Disk", "Accepted"].includes(part.role) && !isSame("slot")) return false;
    if (["Disk", "Accepted", "Answer"].includes(part.role) && earlier.role === "Decided") return false;
    if (part.role === "Decided" && earlier.role === "Answer") return false;
  }
  return earlier.from === part.from || (earlier.to === part.from && earlier.lasted >= 0 && earlier.at + earlier.lasted <= part.at);
}

function lanesOf(tx) {
  const used = new Set(tx.items.flatMap((item) => item.members.flatMap((part) => [part.from, part.to])));
  const lanes = [];
  if (used.has(CLIENT)) lanes.push({ place: CLIENT, name: "Client", short: "Client" });
  const coordinators = [...used].filter((place) => place < 0).sort((a, b) => b - a);
  for (const place of coordinators) lanes.push({ place, name: "Coordinator", short: "Coord." });
  const needed = tx.row.reason === "no-quorum" ? tx.about.partiesOf(tx.row) : tx.unasked;
  const shards = new Set([...tx.shards, ...needed, ...[...used].filter((place) => place > 0).map(tx.about.shardOfServer)]);
  for (const shard of [...shards].sort((a, b) => a - b)) {
    for (const server of tx.about.serversOf(shard)) lanes.push({ place: server, name: `S${server}`, short: `S${server}`, shard });
  }
  return lanes;
}

// ---- Locks ----------------------------------------------------------------------------------------

/** Returns the locks of a row on each server, with the item indexes and the times at which they begin and end. */
function locksOf(tx) {
  const locks = [];
  tx.items.forEach((item, index) => {
    if (item.role !== "Applied") return;
    for (const { from: server, act, at } of item.members) {
      const open = locks.find((lock) => lock.server === server && lock.id === act.id && lock.until === Infinity);
      if (open && isOutcome(act)) Object.assign(open, { until: index, ended: at });
      else if (!open && act.purpose === "prepare" && act.answer === "yes" && !act.again) {
        locks.push({ server, id: act.id, from: index, until: Infinity, begun: at, ended: Infinity });
      }
    }
  });
  return locks;
}

/** Returns the other rows whose locks made this one wait or fail, each with the account and the locks. */
function blockersOf(tx) {
  const conflict = tx.parts.find((part) => part.role === "ReadWaits" || (part.role === "Applied" && part.act.answer === "no lock-contention"));
  if (!conflict) return [];
  const mine = accountsIn(tx, conflict.act.shard);
  const candidates = tx.period.rows.flatMap((row, index) => {
    const account = accountsOf(row).find((account) => mine.includes(account));
    const [submitted] = tx.period.stories[index];
    return index !== tx.index && account && isAcross(row) && submitted !== null && submitted < conflict.at ? [{ row, index, account }] : [];
  });
  // A set may have thousands of rows on one account, and locks are short. The latest rows suffice.
  return candidates.slice(-50)
    .map((other) => ({ ...other, locks: transaction(tx.period, other.index).locks.filter((lock) => tx.about.shardOfServer(lock.server) === conflict.act.shard) }))
    .filter(({ locks }) => locks.some((lock) => lock.server === conflict.from && lock.begun <= conflict.at && conflict.at <= lock.ended));
}

// ---- Time -----------------------------------------------------------------------------------------

/**
 * Splits the time between request and answer into spans. Beginning with the answer, this finds the last thing that each
 * participant waited for, back to the first request.
 */
function timeline(tx) {
  const parts = tx.parts.filter((part) => part.lasted >= 0 && part.act);
  const me = parts.find((part) => part.from < 0)?.from;
  if (me === undefined || tx.answered === null) return [];
  const spans = [];
  let place = me;
  let now = tx.answered;
  const add = (kind, where, from, to) => { if (to > from) spans.push({ kind, where, from, to }); };
  for (let steps = 0; steps < 100; steps++) {
    const before = parts.filter((part) => part.to === place && part.at + part.lasted <= now && part.at < now && part.lasted > 0);
    let last = before.sort((a, b) => a.at + a.lasted - b.at - b.lasted).at(-1);
    if (!last) break;
    // A server that waits for its disk reads no messages, so this message was delayed by that disk.
    const busy = before.filter((part) => part.role === "Disk" && part.at + part.lasted > last.at).at(-1);
    if (last.role !== "Disk" && busy) last = busy;
    add("work", place, last.at + last.lasted, now);
    add(last.role === "Disk" ? "disk" : "travel", last.role === "Disk" ? place : [last.from, last.to], last.at, last.at + last.lasted);
    now = last.at;
    place = last.from;
    if (place === me && !parts.some((part) => part.to === me && part.at + part.lasted <= now && part.lasted > 0)) break;
  }
  add("work", place, tx.start, now);
  return spans.reverse();
}

// ---- Labels ----------------------------------------------------------------------------------------

/** The name of each arrow, with its protocol and an explanation in textbook terms. */
const ARROWS = {
  "2PC PREPARE": ["twopc", "Two-phase commit, phase 1, also called VOTE-REQUEST. It has nothing to do with the Prepare of Paxos."],
  "2PC VOTE YES": ["twopc", "The shard is prepared: it has locked its accounts, and can no longer abort on its own."],
  "2PC VOTE NO": ["twopc", "The shard refuses, so the transaction aborts everywhere."],
  "2PC COMMIT": ["twopc", "Two-phase commit, phase 2: every vote was YES."],
  "2PC ABORT": ["twopc", "Two-phase commit, phase 2: not every vote was YES."],
  "2PC ACK": ["twopc", "The shard has applied the outcome."],
  "2PC QUERY": ["twopc", "The termination protocol: somebody who lacks the outcome asks a shard for its vote. A shard that has not voted yet votes NO."],
  "2PC DONE": ["twopc", "The shard has finished the transaction, and no longer keeps its vote."],
  PreVote: ["paxos", "Not part of textbook Paxos: a server asks whether the others miss the leader too, before it starts a ballot."],
  PreVoteReply: ["paxos", "The answer to a PreVote. It promises nothing."],
  Prepare: ["paxos", "Paxos, phase 1a. Multi-Paxos sends it once for each election, for all later slots. Ballot 2.S3 is round 2 of server S3."],
  Promise: ["paxos", "Paxos, phase 1b: the acceptor will refuse lower ballots, and reports the accepted values that may still be undecided."],
  Nack: ["paxos", "The acceptor has promised this higher ballot."],
  Accept: ["paxos", "Paxos, phase 2a: the leader proposes a value for one slot of the log. Ballot 2.S3 is round 2 of server S3."],
  Accepted: ["paxos", "Paxos, phase 2b: the acceptor has the value on disk. Once a majority has accepted it in the same ballot, it is chosen."],
  Learn: ["paxos", "Also called Commit or Decide: the leader says that the slot is chosen. This rides on its next Accept or heartbeat."],
  "Catch-up": ["paxos", "A server learns the slots that were chosen without it."],
  Heartbeat: ["paxos", "The leader checks that a majority still follows its ballot."],
  HeartbeatReply: ["paxos", "The follower has promised no higher ballot."],
  Resign: ["paxos", "The leader steps down, so that the next election need not wait for a timeout."],
};

function nameOf({ role, act }) {
  const vote = act?.answer === "yes" ? "2PC VOTE YES" : isNo(act) ? "2PC VOTE NO" : act?.answer ? "2PC DONE" : "Reply";
  if (role === "Request") return { prepare: "2PC PREPARE", commit: "2PC COMMIT", abort: "2PC ABORT", fence: "2PC QUERY", read: "Read" }[act.purpose] ?? role;
  if (role === "Answer") return { prepare: vote, fence: vote, commit: "2PC ACK", abort: "2PC ACK" }[act.purpose] ?? "Reply";
  return {
    Ask: "Request", AcceptDecided: "Accept", AcceptAdopted: "Accept", AcceptedAdopted: "Accepted", Decided: "Learn", Refuse: "Nack", CatchUp: "Catch-up",
    Probe: "Who leads?", NotLeader: "Not leader", NoQuorum: "No quorum",
  }[role] ?? role;
}

const protocolOf = (name) => ARROWS[name]?.[0] ?? "plain";

const isMessage = (part) => part.from !== part.to;
const messagesOf = (tx) => tx.items.flatMap((item) => item.members).filter(isMessage);
const learns = (part) => part.alsoLearn || part.role === "AcceptDecided";

/** Returns a label such as “Accept (ballot 1.S1, slot 7)”. Narrow diagrams hide the words before the numbers. */
function labelOf(part) {
  const word = (text) => element("span", { class: "word" }, `${text} `);
  const label = element("span", {}, element("b", {}, nameOf(part)));
  if (part.ballot) {
    const slots = [...new Set(part.slots.filter(Boolean))].sort((a, b) => a - b);
    const slot = slots.length ? [", ", word(slots.length > 1 ? "slots" : "slot"), (slots.length > 2 ? [slots[0], "…", slots.at(-1)] : slots).join(", ")] : [];
    label.append(" (", word("ballot"), part.ballot, ...slot, ")");
  }
  if (part.reported?.length) label.append(" with ", element("b", {}, reportedText(part.reported)));
  if (learns(part)) label.append(" + ", element("b", {}, "Learn"));
  return label;
}

/** Returns the heading and the protocol of the phase that `item` begins, or null. */
function phaseOf(tx, item) {
  const { role, purpose, members: [{ act, from }] } = item;
  if (role === "Request" && isAttempt(act)) {
    const [title, short, protocol] = purpose === "prepare"
      ? ["Two-phase commit, phase 1: the shards vote", "the shards vote", "twopc"]
      : ["One shard, so one round of Paxos (phase 2)", "one round of Paxos", "paxos"];
    return [tx.attempts.length > 1 ? `Attempt ${tx.attempts.indexOf(act.id) + 1} of ${tx.attempts.length}: ${short}` : title, protocol];
  }
  if (role === "Decision" && tx.death) return ["Between the phases", "twopc"];
  if (role === "Decision" || (role === "Request" && isOutcome(act))) return [from > 0 ? "Phase 2, without the coordinator" : "Two-phase commit, phase 2: the outcome", "twopc"];
  if (role === "Recovering") return ["Termination: the shards ask each other", "twopc"];
  if (role === "Prepare") return ["Paxos, phase 1: an election", "paxos"];
  if (role === "Adopts") return ["Paxos, phase 2: the adopted value", "paxos"];
  if (role === "Ask" && item !== tx.items[0]) return ["The request", "plain"];
  const isSearch = tx.row.reason === "no-quorum" && !act && ["Probe", "PreVote", "Heartbeat"].includes(role);
  return isSearch ? ["The search for a leader fails", "plain"] : null;
}

/** Returns the notes beside a mark: balances, locks and ballots. */
function notesOf(tx, item, { role, act, ballot, slots, value }) {
  const blocked = tx.blockers.slice(0, 1).map(({ account, row }) => `${account} locked by ${rowsText(tx, [row])}`);
  if (role === "Leads") return [`leader, ballot ${ballot}`];
  if (role === "Adopts") return [`slot ${slots[0]} keeps ${value ?? "its value"}`];
  if (role === "Overwrites") return [`slot ${slots[0]} loses ${value ?? "its value"}`];
  if (role === "ReadWaits") return blocked;
  if (role === "GivesUp") return ["abort"];
  if (role === "Decision") return [tx.row.outcome === "committed" && !tx.isRepeated ? "commit" : "abort"];
  if (!item.byLeader) return [];
  if (act.answer === "no lock-contention") return blocked;
  if (act.purpose === "fence") return act.answer === "yes" ? ["voted YES"] : isNo(act) ? ["voted NO"] : [];
  const isLocking = act.purpose === "prepare" && act.answer === "yes";
  const notes = act.changes.flatMap(({ account, before, after }) => (before !== after ? [`${account}: ${before} → ${after}`] : isLocking ? [`lock on ${account}`] : []));
  return notes.length > 4 ? [...notes.slice(0, 3), `and ${notes.length - 3} more`] : notes;
}

// ---- Drawing --------------------------------------------------------------------------------------

const SVG = "http://www.w3.org/2000/svg";

function svg(name, attributes, ...children) {
  const node = document.createElementNS(SVG, name);
  for (const [key, value] of Object.entries(attributes)) node.setAttribute(key, value);
  node.append(...children);
  return node;
}

/** Heights in pixels: between parallel arrows, below the lowest arrow, of a label, and of a note beside a mark. */
const TRACK = 7;
const PAD = 8;
const LABEL = 18;
const NOTE = 20;

const columnOf = (tx, place) => tx.lanes.findIndex((lane) => lane.place === place);
const percent = (tx, columns) => `${(columns * 100) / tx.lanes.length}%`;

/** Draws the lifelines of all participants in the background of an item, with a bar while a server has an account locked. */
function lifelines(tx, index, at) {
  const others = tx.blockers.flatMap((other) => other.locks);
  return tx.lanes.flatMap(({ place }, column) => {
    const left = `left:${percent(tx, column + 0.5)}`;
    const lock = tx.locks.find((lock) => lock.server === place && lock.from <= index && index <= lock.until);
    const isBlocked = others.some((lock) => lock.server === place && lock.begun <= at && at < lock.ended);
    const middle = `calc(100% - ${NOTE / 2}px)`;
    return [
      element("i", { class: tx.isDown(place, at) ? "life down" : "life", style: left }),
      isBlocked ? element("i", { class: "lock other", style: left }) : "",
      lock ? element("i", { class: "lock", style: `${left};top:${lock.from === index ? middle : 0};bottom:${lock.until === index ? NOTE / 2 : 0}px` }) : "",
    ];
  });
}

/** Distributes things over as few rows as possible. Each covers the columns from `low` up to, but not including, `high`. */
function stack(things) {
  const rows = [];
  for (const thing of things) {
    const free = rows.find((row) => row.every(({ low, high }) => thing.high <= low || high <= thing.low));
    if (free) free.push(thing);
    else rows.push([thing]);
  }
  return rows;
}

/** Groups the messages of an item by their labels. Messages inside a shard have a label as wide as the shard. */
function bundlesOf(tx, item) {
  const bundles = new Map();
  for (const part of item.members.filter(isMessage)) {
    const [from, to] = [columnOf(tx, part.from), columnOf(tx, part.to)];
    const [low, high] = [Math.min(from, to), Math.max(from, to)];
    const shard = tx.lanes[from].shard === tx.lanes[to].shard ? tx.lanes[from].shard : undefined;
    const label = labelOf(part);
    const key = `${shard} ${label.textContent}`;
    if (!bundles.has(key)) bundles.set(key, { label, protocol: protocolOf(nameOf(part)), arrows: new Map(), columns: [] });
    const bundle = bundles.get(key);
    const isLost = part.lasted < 0;
    bundle.arrows.set([from, to, isLost].join(), { from, to, low, high, isLost });
    bundle.columns.push(...(shard ? tx.about.serversOf(shard).map((server) => columnOf(tx, server)) : [low, high]));
  }
  return [...bundles.values()].map(({ columns, ...bundle }) => {
    const arrows = [...bundle.arrows.values()].sort((a, b) => b.high - b.low - a.high + a.low);
    const [low, high] = [Math.min(...columns), Math.max(...columns) + 1];
    // The label is centred above its arrows, and extends into these margins if it needs more space.
    const margins = [Math.min(...arrows.map((one) => one.low)) - low, high - 1 - Math.max(...arrows.map((one) => one.high))];
    return { ...bundle, low, high, tracks: stack(arrows), margins: margins.map((margin) => `${(100 * margin) / (high - low)}%`) };
  });
}

/** Draws one item across the lanes, below `gap` pixels of space. Positions are percentages, so the drawing fits any width. */
function draw(tx, item, gap) {
  const node = svg("svg", { "aria-hidden": "true" });
  const drawing = element("div", { class: "drawing" }, node);
  let y = gap;
  for (const tier of stack(bundlesOf(tx, item))) {
    for (const { label, protocol, low, high, tracks, margins: [before, after] } of tier) {
      const style = `top:${y}px;left:${percent(tx, low)};width:${percent(tx, high - low)};--before:${before};--after:${after}`;
      drawing.append(element("span", { class: `label ${protocol}`, style }, label));
      tracks.forEach((track, i) => node.append(...track.map((one) => arrow(tx, one, protocol, y + LABEL + i * TRACK))));
    }
    y += LABEL + (Math.max(...tier.map(({ tracks }) => tracks.length)) - 1) * TRACK + PAD;
  }
  // One mark stands for all steps of its server, such as a commit and its repetition, so it has the notes of all.
  const steps = [...Map.groupBy(item.members.filter((part) => !isMessage(part)), (part) => part.from).values()];
  const marks = steps.map((parts) => parts.at(-1));
  const notes = steps.map((parts) => [...new Set(parts.flatMap((part) => notesOf(tx, item, part)))]);
  if (marks.length) y += NOTE * Math.max(1, ...notes.map((lines) => lines.length));
  marks.forEach((part, i) => {
    const column = columnOf(tx, part.from);
    node.append(svg("svg", { x: percent(tx, column + 0.5), y: y - NOTE / 2 }, mark(part, item)));
    const isLast = column > 0 && part.from > 0 && tx.lanes[column + 1]?.shard !== tx.lanes[column].shard;
    const side = isLast ? `right:${percent(tx, tx.lanes.length - column - 0.5)}` : `left:${percent(tx, column + 0.5)};right:-8px`;
    drawing.append(element("span", { class: "notes", style: side }, element("span", {}, ...notes[i].map((text) => element("span", {}, text)))));
  });
  drawing.style.height = `${y}px`;
  return drawing;
}

function arrow(tx, { from, to, isLost }, protocol, y) {
  const direction = Math.sign(to - from);
  // A lost message ends between two lines, just before its receiver.
  const [start, end] = [from, isLost ? to - 0.35 * direction : to].map((column) => percent(tx, column + 0.5));
  // A nested drawing moves a shape to a position in percent.
  const at = (x, name, attributes) => svg("svg", { x, y }, svg(name, attributes));
  const node = svg("g", { class: `arrow ${protocol}${isLost ? " lost" : ""}` }, svg("line", { x1: start, x2: end, y1: y, y2: y }));
  const head = isLost ? { class: "cross", d: "M-3.5-3.5l7 7m-7 0 7-7" } : { d: `M0 0l${-8 * direction}-3.5v7z` };
  node.append(at(start, "circle", { r: 2 }), at(end, "path", head));
  return node;
}

function mark(part, item) {
  if (part.role === "Disk") return svg("rect", { class: "disk", x: -5, y: -6, width: 10, height: 12, rx: 2 });
  if (part.role === "Down") return svg("path", { class: "cross large", d: "M-6-6 6 6M-6 6 6-6" });
  if (["Decision", "Recovering", "GivesUp"].includes(part.role)) return svg("path", { class: "mark twopc", d: "M0-8 8 0 0 8-8 0z" });
  if (part.role === "Applied" && !item.byLeader) return svg("circle", { class: "mark small", r: 3.5 });
  return svg("circle", { class: isNo(part.act) || part.role === "ReadWaits" ? "mark no" : "mark", r: 5.5 });
}

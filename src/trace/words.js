// The texts of the page. Every function returns plain text: users' input never becomes HTML.
//
// An amount, a balance or an account above 2^53 arrives as a string of digits, so arithmetic on them uses BigInt.

const RULES = {
  P1: ["Disk first", "A server writes to its disk before it answers. Otherwise a power failure could erase something that others already rely on."],
  P2: ["One value per entry", "Once a majority of a shard’s servers has accepted an entry in the same ballot, no other entry can take its place, whoever leads later."],
  P4: ["Same log, same result", "All servers of a shard carry out the same entries in the same order, so they reach the same votes and balances."],
  P5: ["No old balances", "A leader answers a read only after a majority has confirmed that it still leads. Otherwise a server that was cut off could return an old balance."],
  B1: ["No negative balance", "Money is set aside before it is promised, so the same unit is never spent twice."],
  B3: ["Exactly once", "Every transfer has an id, and its outcome is remembered under it. A repeated message changes nothing."],
  T1: ["One vote per shard", "A shard votes once on each transfer. The vote is an entry of its log and never changes."],
  T2: ["All or nothing", "A transfer is committed if and only if every shard that takes part voted YES. There is no other record of the decision, so none can be lost or disagree."],
  T3: ["An answer at once", "The client hears the outcome as soon as every vote is known. Its next request travels after the outcome, so it never meets its own locks."],
  T4: ["Anyone may finish", "If a transfer stays in doubt, the leader of any shard that takes part collects the votes and finishes it. No coordinator is needed for that."],
  T5: ["Locks end with the outcome", "Only the outcome ends a lock, never a timeout. Otherwise one server could free money that another one still counts on."],
  T6: ["Reads wait for locks", "A read waits for the outcome of every transfer that may have committed before it, so nobody sees half a transfer."],
  T7: ["Forget last", "A shard forgets a transfer only after every shard has carried out its outcome."],
  T8: ["Definite answers", "“Aborted” means that the transfer has not happened and never will. Whatever is not certain is reported as “unknown”."],
  O6: ["Reads keep their place", "In a large set, a read may travel in the log between the transfers of its account, so that they need not wait for its answer."],
};

const REASONS = {
  "insufficient-balance": "the account did not have enough money",
  "lock-contention": "another transfer in progress held the money",
  "no-quorum": "a shard had no majority of its servers",
  "storage-full": "the disks of a shard were full",
  "unknown-account": "there is no such account",
  "same-account": "sender and receiver are the same account",
  "invalid-amount": "the amount is not positive",
  "id-reused": "its id already belongs to another transfer",
  "no-session": "the bank had no capacity for another client",
  "not-reserved": "nothing is reserved under its key",
  "done-before": "the same was done before under this key",
  "in-doubt": "an earlier attempt with this key was in doubt",
  "too-late": "the attempt came too late",
};

/** The variants of REASONS for a transaction with several transfers. */
const SEVERAL = {
  "insufficient-balance": "one of the accounts did not have enough money",
  "unknown-account": "one of the accounts does not exist",
  "same-account": "one of the transfers has the same sender and receiver",
  "invalid-amount": "one of the amounts is not positive",
};

/** The reasons why an idempotency key was refused, by the kind of row. */
const TAKEN = {
  post: "its key stands for another transfer, or for less money",
  void: "the money under its key was spent before",
};

function reasonOf(row, reason) {
  if (reason === "id-reused" && row.key !== undefined) return TAKEN[row.kind] ?? "its key was used for something else before";
  return (row.transfers && SEVERAL[reason]) || REASONS[reason];
}

function time(us) {
  if (us < 1000) return `${us} µs`;
  if (us < 10000) return `${(us / 1e3).toFixed(2)} ms`;
  if (us < 1e6) return `${(us / 1e3).toFixed(us < 1e5 ? 1 : 0)} ms`;
  return `${(us / 1e6).toFixed(2)} s`;
}

/** Joins words as in “S1, S2 and S3”, without duplicates and in numeric order. */
function list(words, last = "and") {
  const all = [...new Set(words)].sort((a, b) => String(a).localeCompare(String(b), "en", { numeric: true }));
  return all.length < 2 ? all.join("") : `${all.slice(0, -1).join(", ")} ${last} ${all.at(-1)}`;
}

const plural = (count, one, many = one + "s") => `${count} ${String(count) === "1" ? one : many}`;
const verb = (names, one, many) => (new Set(names).size === 1 ? one : many);
const isNo = (act) => act?.answer?.startsWith("no") ?? false;
const units = (count) => plural(count, "unit");

const upper = (text) => text[0].toUpperCase() + text.slice(1);

/** “account 5”, “accounts 5 and 7”, or “12 accounts”. */
const named = (accounts) => (accounts.length > 6 ? `${accounts.length} accounts` : `${verb(accounts, "account", "accounts")} ${list(accounts)}`);

const transfersOf = (row) => row.transfers ?? (row.to === undefined ? [] : [row]);

/** The accounts that a row reads or changes. Only a payer’s money can be reserved or released. */
function accountsOf(row) {
  if (row.kind === "balance") return [row.account];
  if (["hold", "void", "cancel"].includes(row.kind)) return [row.from];
  return [...new Set(transfersOf(row).flatMap(({ from, to }) => [from, to]))];
}

/** The highest account of a row, which is the one most likely not to exist yet. */
const lastOf = (row) => transfersOf(row).flatMap(({ from, to }) => [from, to]).reduce((a, b) => (BigInt(a) > BigInt(b) ? a : b), row.from ?? 0);

/** The names of the servers that a row fails, recovers or restarts. */
const serversOf = (row) => row.servers ?? (row.server ? [row.server] : []);
const numberOf = (server) => Number(server.slice(1));

const accountsIn = (tx, shard) => accountsOf(tx.row).filter((account) => tx.about.shardOf(account) === shard);

/** The accounts of a shard that pay more than they receive, each with the difference. */
function payersIn(tx, shard) {
  const sums = new Map();
  for (const { from, to, amount } of transfersOf(tx.row)) {
    sums.set(from, (sums.get(from) ?? 0n) + BigInt(amount));
    sums.set(to, (sums.get(to) ?? 0n) - BigInt(amount));
  }
  return [...sums].filter(([account, sum]) => sum > 0 && tx.about.shardOf(account) === shard);
}

/** The noun that the texts use for a row. */
const noun = (row) => ({ transaction: "transaction", hold: "request", void: "request", cancel: "request" }[row.kind] ?? "transfer");

/** The rows that change servers: the verb of the title for one and for several, and the sentence that explains it. */
const CHANGES = {
  fail: ["fails", "fail", "was disconnected from everybody else", "were disconnected from everybody else"],
  recover: ["returns", "return", "came back", "came back"],
  crash: ["crashes", "crash", "stopped, and kept only its disk", "stopped, and kept only their disks"],
  restart: ["restarts", "restart", "started again from its disk", "started again from their disks"],
  rejoin: ["rejoins", "rejoin", "started again on an empty disk", "started again on empty disks"],
};

/** The state in which a row finds its server if it has nothing to change. */
const ALREADY = { fail: "already down", recover: "already up" };

/** “set 2”, or what stands for the rows that were typed. */
const setText = (set) => (set.name === "typed" ? "the typed commands" : `set ${set.name}`);

/** “row 2”, or “rows 2 and 3 of set 1” if they are not in the set of `tx`. */
function rowsText(tx, rows) {
  return list([...Map.groupBy(rows, (row) => row.set.key).values()].map((same) => {
    const [{ set }] = same;
    return `${verb(same, "row", "rows")} ${list(same.map(({ n }) => n))}${set.key === tx.row.set.key ? "" : ` of ${setText(set)}`}`;
  }));
}

/** “ during set 2” or “ between the sets” if the time `at` lies after the set of the row, or else nothing. */
function duringText(tx, at) {
  const set = tx.period.sets.findLast(({ begun }) => begun <= at);
  if (!set || set.key === tx.row.set.key) return "";
  return set.name === "between" ? " between the sets" : ` during ${setText(set)}`;
}

/** The title of a row in the list, without its amount. */
function titleOf(row) {
  const pairs = transfersOf(row).map(({ from, to }) => `${from} → ${to}`);
  if (row.kind === "transfer") return pairs[0];
  if (row.kind === "transaction") return pairs.length > 3 ? `${pairs.slice(0, 2).join(", ")} and ${pairs.length - 2} more` : pairs.join(", ");
  if (row.kind === "hold") return `Hold ${pairs[0]}`;
  if (row.kind === "post") return `Post ${pairs[0]}`;
  if (row.kind === "cancel") return `Cancel ${row.from}`;
  if (row.kind === "void") return `Void ${row.from}`;
  if (row.kind === "balance") return `Balance of ${row.account}`;
  if (row.isNeedless) return `${row.server} is ${ALREADY[row.kind]}`;
  if (CHANGES[row.kind]) return `${list(serversOf(row))} ${verb(serversOf(row), ...CHANGES[row.kind])}`;
  if (row.kind === "start") return row.title ?? (row.set.name === "typed" ? "Before the next command" : "Before the first row");
  if (row.kind === "end") return "Before the bank is replaced";
  if (row.kind === "partition") return `Partition ${row.groups.map((group) => `[${group.join(", ")}]`).join(" ")}`;
  if (row.kind === "heal") return "The network heals";
  if (row.kind === "reshard") return `Reshard with ${plural(row.moves, "move")}`;
  return row.text ?? row.kind;
}

/** “15 units from account 501 to account 1650”, and the like. */
function headingOf(row) {
  const all = transfersOf(row).map(({ from, to, amount }) => `${units(amount)} from account ${from} to account ${to}`);
  if (row.kind === "transfer") return all[0];
  if (row.kind === "transaction") return all.length > 6 ? `${all.length} transfers together` : `Together: ${all.join("; ")}`;
  if (row.kind === "hold") return `Reserve ${units(row.amount)} of account ${row.from} for account ${row.to}`;
  if (row.kind === "post") return `Spend reserved money: ${all[0]}`;
  if (row.kind === "cancel") return `Cancel a key of account ${row.from}`;
  if (row.kind === "void") return `Release the reserved money of account ${row.from}`;
  return row.kind === "balance" ? `The balance of account ${row.account}` : titleOf(row);
}

function outcomeOf(row) {
  if (row.kind === "balance" && row.outcome === "ok") return units(row.balance);
  if (row.late) return `unknown, then ${outcomeOf(row.late)}`;
  if (row.outcome === "aborted") return `aborted: ${row.reason}`;
  return row.outcome ?? "done";
}

// ---- One transaction ------------------------------------------------------------------------------

/** Describes the log entry with the given purpose. */
function entryText(tx, purpose) {
  const { kind, from, to, amount, transfers } = tx.row;
  const execute = {
    transaction: `make ${transfers?.length} transfers together`,
    hold: `reserve ${amount} of account ${from} for account ${to}`,
    cancel: `cancel this key of account ${from}`,
    void: `release what account ${from} has reserved under this key`,
  }[kind] ?? `move ${amount} from ${from} to ${to}`;
  return {
    prepare: transfers ? "vote on the transfers that concern this shard" : `vote on moving ${amount} from ${from} to ${to}`,
    execute,
    commit: `the ${noun(tx.row)} is committed; move the money`,
    abort: `the ${noun(tx.row)} is aborted; release what is locked`,
    fence: `who has not voted on this ${noun(tx.row)} yet votes NO`,
    read: `read the balance of account ${tx.row.account}`,
  }[purpose];
}

/** Explains why the payers of a shard could pay, as in “account 5 has 10 units, enough for 3”. */
function fundsText(tx, act, has, have) {
  const payers = payersIn(tx, act.shard);
  const names = payers.map(([account]) => account);
  if (tx.row.kind === "post") return `the money ${has === "has" ? "is" : "was"} reserved under this key`;
  const before = act.changes.find((c) => c.account === names[0])?.before;
  if (payers.length > 1 || before === undefined) return `${named(names)} ${verb(names, has, have)} enough money`;
  return `${named(names)} ${has} ${units(before)}, enough for ${payers[0][1]}`;
}

/** Explains why a shard voted as it did. */
function voteReason(tx, act) {
  const payers = payersIn(tx, act.shard);
  if (act.answer === "yes") return payers.length ? fundsText(tx, act, "has", "have") : `${named(accountsIn(tx, act.shard))} can receive the money`;
  const reason = (act.answer ?? "").slice(3);
  for (const [account, amount] of reason === "insufficient-balance" ? payers : []) {
    const before = act.changes.find((c) => c.account === account)?.before;
    if (before !== undefined && BigInt(before) < amount) return `account ${account} has only ${units(before)}, too few for ${amount}`;
  }
  if (reason === "lock-contention" && tx.blockers.length) return blockedText(tx);
  return reasonOf(tx.row, reason) ?? "it could not take part";
}

/** Names the blocking locks, as in “account 5 was locked by row 2, whose outcome the shard did not know yet”. */
function blockedText(tx) {
  const accounts = [...new Set(tx.blockers.map(({ account }) => account))];
  return `${named(accounts)} ${verb(accounts, "was", "were")} locked by ${rowsText(tx, tx.blockers.map(({ row }) => row))}, whose outcome the shard did not know yet`;
}

/** Describes the effect of a row that a single shard has executed. */
function effectText(row) {
  return {
    hold: "Nothing else can spend the reserved money now. It comes back if it is not spent in time.",
    post: "The reservation ends in the same step, so what is not spent is available again.",
    cancel: "No request can take effect under this key any more.",
    void: "The reserved money is available again.",
  }[row.kind] ?? `${accountsOf(row).length > 2 ? "All" : "Both"} accounts change in one step.`;
}

/** “Both accounts belong to shard D1”, and the like. */
function belongText(row, shard) {
  const accounts = accountsOf(row);
  return accounts.length === 1 ? `This concerns only account ${accounts[0]}, which belongs to ${shard}` : `${accounts.length > 2 ? "All" : "Both"} accounts belong to ${shard}`;
}

const isLogged = (act) => act?.slot > 0;
/** Whether `act` is a logged read that a later read of the same row replaced. */
const isSuperseded = (tx, act) => isLogged(act) && act.id !== tx.acts.at(-1).id;
const READ_AGAIN = "A read in the log counts only if the earlier rows of its account are finished and no transfer has locked the account.";

/** Explains the outcome of a row in a few sentences. */
function whyText(tx) {
  const said = [...endText(tx), ...missingText(tx), ...unansweredText(tx), ...valueText(tx)];
  if (tx.period.cut && shardsInDoubt(tx).length) said.push("The recording ended before the shards had finished.");
  if (tx.row.late?.outcome === "committed") said.push(`Later, the ${noun(tx.row)} turned out to be committed.`, ...(tx.isCross ? movedText(tx) : [effectText(tx.row)]));
  else if (tx.row.late && !tx.acts.some((act) => isFencedOut(tx, act))) said.push(`Later, the ${noun(tx.row)} turned out to be aborted. No money moved.`);
  if (tx.row.kind === "balance" && tx.blockers.length) said.push(`The read had to wait, because ${blockedText(tx)}.`);
  else if (tx.row.reason !== "lock-contention" && tx.blockers.length) said.push(`At first, ${blockedText(tx)}.`);
  if (tx.attempts.length > 1) said.push(`The coordinator made ${tx.attempts.length} attempts, each under a new id.${tx.row.reason === "lock-contention" ? " Then it gave up. A transfer never waits for a lock inside a shard, so there are no deadlocks." : ""}`);
  return said;
}

const proposalOf = (tx, act) => tx.parts.find((part) => part.act === act && part.role === "Accept");

/** Whether the leader that proposed `act` had a majority when the client was answered, and decided it in its own ballot. */
function isDecidedAsUsual(tx, act) {
  const { from, ballot } = proposalOf(tx, act);
  const own = tx.parts.filter((part) => part.act === act);
  return majorityIn(tx, act.shard, tx.answered).includes(from) && own.some((part) => part.role === "Applied")
    && own.every((part) => part.role !== "Accept" || part.ballot === ballot);
}

/** The acts that a leader proposed, and that no majority had accepted when the client was answered. */
function undecided(tx) {
  const isLate = (act) => tx.row.outcome === "unknown" && tx.answered !== null && !isDecidedAsUsual(tx, act)
    && !tx.parts.some((part) => part.act === act && part.role === "Applied" && part.at <= tx.answered);
  return tx.acts.filter((act) => isAttempt(act) && proposalOf(tx, act) && ((!act.answer && !tx.period.cut) || isLate(act)));
}

/** Describes the requests that a leader without a majority could not answer. */
function unansweredText(tx) {
  const said = undecided(tx).map((act) => {
    const { from, ballot } = proposalOf(tx, act);
    const rival = tx.parts.find((part) => part.role === "Accept" && part.act !== act && part.act.shard === act.shard && part.act.slot === act.slot && part.ballot !== ballot);
    const chosen = tx.parts.find((part) => part.act === act && part.role === "Applied");
    const end = chosen ? `A later majority decided that value${duringText(tx, chosen.at)}.`
      : rival ? `${tx.name(rival.from)} proposed another value for that slot in the higher ballot ${rival.ballot}.`
      : tx.row.late ? "A later majority decided that slot."
      : "A later leader either finds the value in phase 1 and adopts it, or decides another one.";
    return `${tx.name(from)} accepted the ${noun(tx.row)} in slot ${act.slot} with ballot ${ballot}, but no majority did. ${end}`;
  });
  if (said.length && tx.acts.some((act) => isFencedOut(tx, act))) said.push("The coordinator’s query, the fence, found no vote and wrote NO. So the row is resolved as aborted, and no money moved.");
  const asked = tx.parts.filter((part) => part.role === "Heartbeat" && part.act).map((part) => part.from);
  const silent = asked.filter((server) => !tx.parts.some((part) => part.role === "Answer" && part.from === server));
  if (silent.length) said.push(`${list(silent.map(tx.name))} got the read first, and did not answer, because no majority confirmed that it still leads.`);
  return said;
}

const valueOf = ({ value }) => (value ? `the transfer ${value}` : "a value");

/** Names the values in a Promise briefly: the transfer, if there is one value and it has one. */
const reportedText = (reported) => (reported.length === 1 && reported[0].value) || plural(reported.length, "value");

/** Names the values in the promises of an item, as in “, and reports (1, 2, 3) in slot 4”. */
function reportsText(tx, item) {
  const reported = [...new Map(item.members.flatMap((part) => part.reported).map((one) => [`${one.slot} ${one.value}`, one])).values()];
  const reporters = item.members.filter((part) => part.reported.length).map((part) => tx.name(part.from));
  if (!reported.length) return "";
  const who = reporters.length < item.members.length ? `${list(reporters)} ` : "";
  return `, and ${who}${verb(reporters, "reports", "report")} ${reportedText(reported)}${reported.length === 1 ? ` in slot ${reported[0].slot}` : ""}`;
}

/** Lists the values that each promise of an item carries. */
function carriedText(tx, item) {
  return item.members.map((promise) => {
    const { from, reported } = promise;
    const values = reported.slice(0, 3).map((one) => `${valueOf(one)} in slot ${one.slot}, accepted in ballot ${one.ballot}`);
    if (reported.length > 3) values.push(`and ${reported.length - 3} more`);
    if (!values.length) return "";
    const decided = reported.filter(({ slot }) => isDecidedBefore(tx, promise, slot)).map(({ slot }) => slot);
    const ignored = decided.length ? ` ${tx.name(promise.to)} adopts nothing for ${verb(decided, "slot", "slots")} ${list(decided)}, which ${verb(decided, "is", "are")} already decided.` : "";
    return ` The promise of ${tx.name(from)} carries ${values.join("; ")}.${ignored}`;
  }).join("");
}

/** Whether the candidate that got `promise` knew that `slot` was decided when it began to lead. */
const isDecidedBefore = (tx, promise, slot) => tx.parts.some((part) => part.role === "Leads" && part.ballot === promise.ballot && slot <= part.slots[0]);

/** Returns the last promise in which a server reported the value that it overwrites in `part`. */
function promiseBefore(tx, { from, at, ballot, slots: [slot] }) {
  const reports = (part) => part.reported.some((one) => one.slot === slot && one.ballot === ballot);
  return tx.parts.findLast((part) => part.role === "Promise" && part.from === from && part.at <= at && reports(part));
}

/** Whether a server overwrites a value that it has reported, because the slot was decided before the election. */
function isOutdated(tx, part) {
  const promise = promiseBefore(tx, part);
  return Boolean(promise) && isDecidedBefore(tx, promise, part.slots[0]);
}

/** Explains why a value is adopted or overwritten. */
function fateText(tx, part) {
  const [server, [slot]] = [tx.name(part.from), part.slots];
  if (part.role === "Adopts") return `In phase 1, ${server} found ${valueOf(part)} in slot ${slot}. It cannot know whether a majority has accepted it, so it must propose the same value in its ballot ${part.ballot}.`;
  const accepted = `${server} had accepted ${valueOf(part)} in slot ${slot} with ballot ${part.ballot}`;
  if (isOutdated(tx, part)) return `${accepted}, and reported it in its promise. But slot ${slot} was already decided with another value, which replaces it. This does not break Paxos: a new leader adopts reported values only for slots that may still be undecided.`;
  const promise = promiseBefore(tx, part);
  const isOutbid = promise && tx.parts.some((other) => other.role === "Adopts" && other.ballot === promise.ballot && other.slots[0] === slot);
  if (isOutbid) return `${accepted}, and reported it in its promise. But ${tx.name(promise.to)} also found a value of a higher ballot for that slot, and had to adopt that one.`;
  return `${accepted}. No majority had, so the value of a higher ballot replaces it.`;
}

const valueText = (tx) => tx.parts.filter(({ role }) => ["Adopts", "Overwrites"].includes(role)).map((part) => fateText(tx, part));

/** Says that a committed transfer across shards has moved the money, if every shard has done so. */
function movedText(tx) {
  if (!tx.about.partiesOf(tx.row).every((shard) => outcomeIn(tx, shard)?.act.purpose === "commit")) return [];
  return ["The shards moved the money at different moments. Nobody could read an account before its shard had done so, so the money was never seen twice or not at all."];
}

function endText(tx) {
  const { row, votes } = tx;
  const said = [];
  if (row.kind === "balance") {
    if (row.outcome !== "ok") return [`The balance could not be read${REASONS[row.reason] ? `, because ${REASONS[row.reason]}` : ""}.`];
    said.push(`Account ${row.account} has ${units(row.balance)}.`);
    const how = isLogged(tx.acts.at(-1))
      ? "The read travelled in their log with the transfers around it, so that these did not have to wait for it."
      : "Before it answered, it made sure that it still leads, so the balance is not an old one.";
    if (tx.leaderOf[tx.shards[0]]) said.push(`${tx.leader(tx.shards[0])} leads the servers that keep this account. ${how}`);
    if (tx.acts.some((act) => isSuperseded(tx, act))) said.push(`The read was sent more than once. ${READ_AGAIN}`);
    return said;
  }
  if (!accountsOf(row).length) return changeText(tx);
  if (tx.shards.length === 0) {
    const reason = reasonOf(row, row.reason);
    return [reason ? `The ${noun(row)} was refused before any shard had to decide, because ${reason}.` : `No message of this ${noun(row)} was recorded.`];
  }
  const repeated = "The same was done before under this key. So the client hears that it is committed, and nothing is done twice.";
  if (!tx.isCross) {
    const act = votes[tx.shards[0]];
    const shard = tx.shardName(tx.shards[0]);
    said.push(`${belongText(row, `shard ${shard}`)}, so ${shard} could decide alone.`);
    if (tx.isRepeated) said.push(repeated);
    else if (row.outcome === "committed") {
      if (act?.answer && payersIn(tx, act.shard).length) said.push(`${upper(fundsText(tx, act, "had", "had"))}.`);
      said.push(`The ${noun(row)} was committed once ${tx.majority} of the shard’s ${tx.about.servers} servers had it on disk. ${effectText(row)}`);
    } else if (row.outcome === "aborted") {
      said.push(`It aborted, because ${act?.answer ? voteReason(tx, act) : reasonOf(row, row.reason)}. No money moved.`);
    } else said.push("Nobody could tell in time how it ended.");
    return said;
  }
  for (const shard of tx.shards) {
    const act = votes[shard];
    if (act?.answer) said.push(`Shard ${tx.shardName(shard)} voted ${act.answer === "yes" ? "YES" : "NO"}: ${voteReason(tx, act)}.`);
  }
  if (tx.isRepeated) said.push(repeated);
  else if (tx.unasked.length) {
    said.push(`The coordinator died before it had asked ${list(tx.unasked.map(tx.shardName))}, so the client got no answer.`);
    said.push("A commit needs a YES from every shard. No money moved.");
  } else if (row.outcome === "committed") {
    said.push(`Every shard that takes part voted YES. This alone is what commits a ${noun(row)}.`);
    said.push(tx.about.servers > 1 ? `Each vote was on the disks of at least ${tx.majority} of ${tx.about.servers} servers, so no single failure could erase it.` : "Each vote was on disk, so no crash could erase it.");
    said.push(...movedText(tx));
  } else if (row.outcome === "aborted") {
    if (said.length === 0) said.push(`It aborted, because ${reasonOf(row, row.reason) ?? row.reason}.`);
    said.push(Object.values(votes).some(isNo) ? "A single NO is enough to abort. No money moved." : "A commit needs a YES from every shard. No money moved.");
  } else said.push(`The coordinator did not learn every vote in time, so it could not say how the ${noun(row)} ended.`);
  return said;
}

/** Whether the recording was full before a row began. It then does not show which servers were down, or who led. */
const isUnrecorded = (tx) => tx.period.cut && !tx.parts.length;

/** The shards whose servers or links a row changes. */
function changedShards(tx) {
  if (!tx.row.groups) return serversOf(tx.row).map(numberOf).map(tx.about.shardOfServer);
  return tx.about.ranges.map((_, i) => i + 1).filter((shard) => [tx.submitted, tx.answered].some((at) => isSplit(tx, shard, at)));
}

/** Says why a shard has no majority at the time `at`: servers are down, a partition divides it, or both. */
function lackText(tx, shard, at) {
  const down = tx.about.serversOf(shard).filter((server) => tx.isDown(server, at)).map(tx.name);
  const wereDown = `${list(down)} ${verb(down, "was", "were")} down`;
  if (tx.about.servers - down.length < tx.majority) return wereDown;
  const groups = groupsIn(tx, shard, at).map((group) => `[${group.map(tx.name).join(", ")}]`);
  return `the partition had split them into ${groups.join(" ")}${down.length ? `, while ${wereDown}` : ""}`;
}

/** Describes which shards of a row had no majority when it ended. */
function missingText(tx) {
  const { row } = tx;
  if (row.reason !== "no-quorum" && !CHANGES[row.kind] && !row.groups && row.kind !== "start") return [];
  if (isUnrecorded(tx)) return [];
  const at = tx.answered ?? 0;
  const shards = new Set([...tx.lanes.map((lane) => lane.shard), ...changedShards(tx)]);
  const said = [...shards].filter((shard) => shard && !majorityIn(tx, shard, at).length)
    .map((shard) => `Shard ${tx.shardName(shard)} needs ${tx.majority} of its ${plural(tx.about.servers, "server")}, and ${lackText(tx, shard, at)}.`);
  return said.length ? [...said, "Without a majority, Paxos can neither elect a leader nor choose a value. The remaining servers must not decide alone, because the missing ones might know better."] : [];
}

/** Describes each election of a row, with the leader that it replaces. */
function electionsText(tx) {
  const elections = tx.parts.filter((part) => part.role === "Leads");
  const said = elections.map(({ from, ballot, at }) => {
    const shard = tx.about.shardOfServer(from);
    const resigned = tx.parts.findLast((part) => part.role === "Resign" && part.to === from && part.at <= at);
    const handover = resigned ? `${tx.name(resigned.from)} handed the leadership to ${tx.name(from)}. ` : "";
    return `${handover}${tx.name(from)} was elected leader of ${tx.shardName(shard)} in ballot ${ballot}.`;
  });
  const how = "An election is phase 1 of Paxos: the candidate sends Prepare, and a majority promises to follow, the candidate included. The promises cover all later slots. So until the next election, each transaction needs only phase 2: Accept and Accepted.";
  return said.length ? [...said, how] : [];
}

/** Names the leaders that a partition leaves in a group without a majority. */
function cutOffText(tx) {
  if (isUnrecorded(tx)) return [];
  const isConcerned = (server) => changedShards(tx).includes(tx.about.shardOfServer(server)) && !tx.isDown(server, tx.answered);
  const cutOff = serversAt(tx.period.terms, tx.answered).filter((server) => isConcerned(server) && isCutOff(tx, server, tx.answered));
  return cutOff.map((server) => `${tx.name(server)} is cut off from a majority, but still thinks that it leads ${tx.shardName(tx.about.shardOfServer(server))}.`);
}

/** Names the servers that went down or came back without a row that asked for it. */
function comingsText(tx) {
  return [["Down", "went down"], ["Up", "came back"]].flatMap(([role, what]) => {
    const servers = tx.parts.filter((part) => part.role === role).map((part) => tx.name(part.from));
    return servers.length ? [`${list(servers)} ${what}.`] : [];
  });
}

/** Explains why the servers that were down take part in the elections after a reshard. */
function wokenText(tx) {
  const woken = tx.parts.filter((part) => part.role === "Up").map((part) => tx.name(part.from));
  if (!woken.length) return [];
  return [`All servers start with the new state, even those that were down. So ${list(woken)} came back for a moment, and ${verb(woken, "was", "were")} then taken down again.`];
}

/** Says that the shards of a failed server needed no election, if each still has a majority with a leader. */
function carriedOnText(tx) {
  const [shards, leaders] = [changedShards(tx), serversAt(tx.period.terms, tx.answered)];
  const majorities = shards.map((shard) => majorityIn(tx, shard, tx.answered));
  if (!majorities.every((majority) => majority.some((server) => leaders.includes(server)))) return [];
  const who = shards.some((shard) => isSplit(tx, shard, tx.answered)) ? `${list(majorities.flat().map(tx.name))} still had a majority, and` : "The other servers";
  return [`${who} carried on; no election was necessary.`];
}

function changeText(tx) {
  const { row } = tx;
  const leads = electionsText(tx);
  if (row.kind === "partition") return ["No server stops, but the messages between these groups are lost.", ...cutOffText(tx), ...leads];
  if (row.kind === "heal") return ["The servers that are up reach each other again, and fetch what they have missed.", ...leads];
  if (row.kind === "reshard") return ["The servers stopped, the accounts moved, and the servers started again. From here on, the logs and the ballots begin anew.", ...wokenText(tx), ...leads];
  if (row.kind === "end") return ["The next set starts on a new bank. The run first brought all servers together, so that every unknown row got its outcome.", ...comingsText(tx), ...leads];
  if (row.kind === "start") return [...comingsText(tx), ...leads];
  if (row.isNeedless) return [`${row.server} was ${ALREADY[row.kind]}, so this row changed nothing.`, ...leads];
  const changed = `${list(serversOf(row))} ${verb(serversOf(row), ...CHANGES[row.kind].slice(2))}.`;
  const fetched = tx.parts.filter((part) => part.role === "CatchUp" && part.lasted >= 0).map((part) => tx.name(part.to)).filter((name) => serversOf(row).includes(name));
  const caughtUp = fetched.length ? [`${list(fetched)} fetched what ${verb(fetched, "it", "they")} had missed.`] : [];
  const carriedOn = ["fail", "crash"].includes(row.kind) && !leads.length && !isUnrecorded(tx) ? carriedOnText(tx) : [];
  return [changed, ...caughtUp, ...cutOffText(tx), ...leads, ...carriedOn];
}

/** Whether a fence of `act` found no vote, and wrote NO. */
const isFencedOut = (tx, act) => act?.purpose === "fence" && isNo(act) && !tx.votes[act.shard]?.answer;

/** Whether the shard of `server` has this row in doubt at the time `at`. */
function isInDoubt(tx, server, at) {
  const locks = tx.locks.filter((lock) => tx.about.shardOfServer(lock.server) === tx.about.shardOfServer(server));
  return locks.some((lock) => lock.begun <= at) && locks.every((lock) => at < lock.ended);
}

/** Whether `server` itself had taken a lock of this row before the time `at`. */
const hadLock = (tx, server, at) => tx.locks.some((lock) => lock.server === server && lock.begun <= at);

/** Describes the elections, returns and lost majorities that the locks of a row have outlasted. */
function outlastedText(tx) {
  const isLocked = (at) => tx.locks.some((lock) => isInDoubt(tx, lock.server, at));
  const ofServers = tx.parts.filter(({ role, from }) => from > 0 && ["Leads", "Up", "Down"].includes(role));
  const partitions = tx.period.partitions.flatMap(([at]) => tx.shards.map((shard) => ({ role: "Partition", shard, at })));
  const changes = [...ofServers, ...partitions].filter(({ at }) => isLocked(at)).sort((a, b) => a.at - b.at);
  const said = changes.flatMap(({ role, from, at, shard = tx.about.shardOfServer(from) }) => {
    if (role === "Leads") return [`${tx.name(from)} became the leader of ${tx.shardName(shard)}${isInDoubt(tx, from, at) ? ", and held the same lock, because the vote is in the log" : ""}.`];
    if (role === "Up") return [`${tx.name(from)} came back${isInDoubt(tx, from, at) && hadLock(tx, from, at) ? ", and had the lock again" : ""}.`];
    if (majorityIn(tx, shard, at).length || !majorityIn(tx, shard, at - 1).length) return [];
    return [`${tx.shardName(shard)} lost its majority${role === "Partition" ? " in a partition" : ""}, so nobody could read its vote. No timeout releases a lock.`];
  });
  return [...new Set(said)];
}

/** Returns the step in which a shard first applied the outcome of the row's last attempt. */
const outcomeIn = (tx, shard) => tx.parts.find(({ role, act }) => role === "Applied" && isOutcome(act) && act.shard === shard && act.id === tx.votes[shard]?.id);

/** The shards that voted YES, and still lacked the outcome when the recording ended. */
const shardsInDoubt = (tx) => tx.shards.filter((shard) => tx.votes[shard]?.answer === "yes" && !outcomeIn(tx, shard));

/** Describes the locks that are still held. */
function unfinishedText(tx) {
  const shards = shardsInDoubt(tx);
  // A recording that is full does not show how the locks ended.
  if (!shards.length || tx.period.cut) return [];
  const cause = tx.death ? "The coordinator died before every shard had the outcome." : "The outcome has not reached every shard.";
  const [names, accounts] = [shards.map(tx.shardName), shards.flatMap((shard) => accountsIn(tx, shard))];
  return [cause, ...outlastedText(tx), `${upper(named(accounts))} ${verb(accounts, "is", "are")} still locked, and ${list(names)} ${verb(names, "has", "have")} moved no money.`];
}

/** Describes how the shards finished a transfer without its coordinator (T4). */
function recoveryText(tx) {
  const begun = tx.parts.find((part) => part.role === "Recovering");
  if (!begun || shardsInDoubt(tx).length) return [];
  const askers = tx.recoverers.filter((name) => tx.parts.some((part) => part.role === "Request" && tx.name(part.from) === name));
  const locked = [...new Set(tx.locks.flatMap((lock) => accountsIn(tx, tx.about.shardOfServer(lock.server))))];
  const fenced = tx.acts.filter((act) => isFencedOut(tx, act)).map((act) => tx.shardName(act.shard));
  const cause = tx.unasked.length ? "The coordinator died before it had asked every shard" : tx.death ? "The coordinator died before every shard had the outcome" : "The outcome did not reach every shard";
  return [
    `${cause}${locked.length ? `, so ${named(locked)} stayed locked` : ""}. If all votes are YES, textbook two-phase commit now blocks until the coordinator returns.`,
    ...outlastedText(tx),
    `Here the votes are the decision, and Paxos keeps each of them in the log of its shard. ${time(begun.at - tx.origin)} after the request, ${list(askers.length ? askers : tx.recoverers)} began to ask for them (2PC QUERY).`,
    ...(fenced.length ? [`${list(fenced)} had no vote, so this query, the fence, wrote NO. A late request would find that NO.`] : []),
    ...finisherText(tx),
  ];
}

/** Names the servers that logged or sent the outcome in place of the coordinator. */
function finisherText(tx) {
  const outcomes = tx.parts.filter(({ role, act }) => ["Request", "Accept"].includes(role) && isOutcome(act) && act.id === tx.attempts.at(-1));
  const sent = outcomes.filter(({ role }) => role === "Request");
  const finishers = (sent.length ? sent : outcomes).filter(({ from }) => from > 0);
  if (!finishers.length) return [];
  const [{ act, at }] = finishers;
  const how = act.purpose === "commit" ? "Every vote was YES, so the shards committed among themselves (2PC COMMIT)." : "Not every vote was YES, so the shards aborted among themselves (2PC ABORT), and the locked money was available again.";
  return [`${how} ${list(finishers.map(({ from }) => tx.name(from)))} finished the ${noun(tx.row)}${duringText(tx, at)}.`];
}

/** Returns “both” or “all”, for sentences about the shards that take part. */
const every = (tx) => (tx.shards.length > 2 ? "all" : "both");

/** Describes the action of the leader in a row that needs only one shard. */
function executedText(tx) {
  const { answer } = tx.votes[tx.shards[0]] ?? {};
  if (answer !== "committed") return answer === "no done-before" ? "found that the same was done before" : `refused the ${noun(tx.row)}`;
  return { hold: "set the money aside", void: "released the money", cancel: "cancelled the key" }[tx.row.kind] ?? "moved the money";
}

/** Describes what each participant did, as pairs of a name and a sentence. */
function partsText(tx) {
  const { row } = tx;
  const who = [];
  if (row.kind === "balance" && tx.shards.length > 0) who.push(["Coordinator", "passed the request on to the leader."]);
  else if (tx.death && tx.isCross) who.push(["Coordinator", `is a part of the client’s program. It asked ${tx.unasked.length ? "only one shard" : "the shards"} to vote, and died. It stores nothing itself, so nothing was lost with it.`]);
  else if (tx.shards.length > 0 && row.outcome !== "unknown") {
    who.push(["Coordinator", tx.isCross
      ? `is a part of the client’s program. It asked ${every(tx)} shards to vote, told the client the result, and passed the result on to ${every(tx)} shards. It stores nothing itself.`
      : `is a part of the client’s program. It passed the ${noun(row)} on to the shard’s leader and the result back to the client.`]);
  }
  for (const shard of tx.shards) {
    const last = tx.leaderOf[shard];
    if (!last || undecided(tx).includes(tx.votes[shard])) continue;
    const leader = tx.votes[shard]?.leader ?? last;
    const end = tx.parts.at(-1).at;
    const others = tx.about.serversOf(shard).filter((s) => s !== leader && s !== last);
    const stored = others.filter((s) => tx.items.some((item) => item.members.some((m) => m.from === s && (m.role === "Accepted" || m.role === "Disk"))));
    const kept = named(accountsIn(tx, shard));
    const did = row.kind === "balance" ? "looked up the balance" : tx.unasked.includes(shard) ? "was never asked to vote, and logged a NO when the query came" : tx.isCross ? `checked ${kept}, cast the vote of its shard, and had every step copied` : `checked ${kept}, ${executedText(tx)}, and had this copied`;
    who.push([tx.name(leader), `${leader === last ? "leads" : "first led"} shard ${tx.shardName(shard)}. It ${did}.`]);
    if (leader !== last) who.push([tx.name(last), `took over as the leader of shard ${tx.shardName(shard)}, and found that entry in the log.`]);
    const present = stored.filter((s) => !tx.isDown(s, end));
    const gone = stored.filter((s) => tx.isDown(s, end));
    if (present.length) who.push([list(present.map(tx.name)), `${verb(present, "keeps a copy", "keep copies")} of the shard. ${verb(present, "It wrote", "They wrote")} each entry to disk, confirmed it, and came to the same result.`]);
    if (gone.length) who.push([list(gone.map(tx.name)), `wrote the first entries to disk, and ${verb(gone, "was", "were")} down at the end.`]);
    const silent = others.filter((s) => !stored.includes(s));
    if (silent.length && row.kind !== "balance") who.push([list(silent.map(tx.name)), tx.about.servers > 1 ? `did nothing that mattered here: ${tx.majority} of ${tx.about.servers} servers are enough.` : ""]);
  }
  return who;
}

// ---- Steps ----------------------------------------------------------------------------------------

const froms = (tx, item) => item.members.map((m) => tx.name(m.from));
const tos = (tx, item) => item.members.map((m) => tx.name(m.to));
/** The senders of an item, or their number if they are many. */
const few = (tx, item) => (new Set(froms(tx, item)).size > 4 ? `${new Set(froms(tx, item)).size} servers` : list(froms(tx, item)));
const shardsOf = (tx, item) => item.members.map((m) => (m.act ? tx.shardName(m.act.shard) : "")).filter(Boolean);

/** One line that says what happens in a step. */
function caption(tx, item) {
  return upper(captionText(tx, item));
}

/** Whether the servers in `item` began to recover a transfer, but have sent no request since. */
const isOvertaken = (tx, item) => item.members.every(({ from, at }) => !tx.parts.some((part) => part.role === "Request" && part.from === from && part.at >= at));

function askText(row) {
  return {
    balance: "The client asks for the balance",
    transaction: `The client wants to make ${row.transfers?.length} transfers together`,
    hold: `The client wants to reserve ${units(row.amount)}`,
    post: `The client wants to spend ${units(row.amount)} that it has reserved`,
    cancel: "The client wants to cancel a key",
    void: "The client wants to release what it has reserved",
  }[row.kind] ?? `The client wants to move ${units(row.amount)}`;
}

function decisionText(tx) {
  if (tx.isRepeated) return "The same was done before under this key";
  return tx.row.outcome === "committed" ? "Every vote is YES: it is committed" : "A vote is NO: it is aborted";
}

function captionText(tx, item) {
  const from = few(tx, item);
  const to = list(tos(tx, item));
  const shards = list(shardsOf(tx, item));
  const s = verb(froms(tx, item), "s", "");
  const act = item.members[0].act;
  const { row } = tx;
  const value = `the ${{ prepare: "vote", execute: noun(row), fence: "query" }[item.purpose] ?? item.purpose}`;
  switch (item.role) {
    case "Ask": return askText(row);
    case "Decision": return decisionText(tx);
    case "GivesUp": return "The coordinator finds no majority";
    case "Reply": return `The client hears “${outcomeOf({ ...row, late: null })}”`;
    case "Request": return {
      prepare: `${from} ask${s} ${shards} to vote`,
      execute: `${from} send${s} the ${noun(row)} to ${to}`,
      commit: `${from} tell${s} ${shards}: committed`,
      abort: `${from} tell${s} ${shards}: aborted`,
      fence: `${from} ask${s} ${shards} for the vote`,
      read: row.kind === "balance" ? `${from} ask${s} ${to} for the balance` : `${from} ask${s} ${to} whether account ${lastOf(row)} exists`,
    }[item.purpose];
    case "Answer": {
      if (item.purpose === "prepare" || item.purpose === "fence") {
        const votes = item.members.map(({ act }) => (act.answer === "yes" ? "YES" : isNo(act) ? "NO" : "without a vote"));
        const does = item.purpose === "prepare" && !votes.includes("without a vote") ? "vote" : "answer";
        return new Set(votes).size === 1 ? `${shards} ${does}${verb(shardsOf(tx, item), "s", "")} ${votes[0]}` : list(item.members.map((m, i) => `${tx.shardName(m.act.shard)} ${does}s ${votes[i]}`));
      }
      if (item.purpose === "execute") return `${from} report${s}: ${{ committed: "done", "no done-before": "done before" }[act?.answer] ?? "refused"}`;
      if (item.purpose === "read" && isSuperseded(tx, act)) return `${from} answer${s}, but this read does not count`;
      if (item.purpose === "read") return row.kind === "balance" ? `${from} return${s} the balance` : `${from} answer${s} whether it exists`;
      return `${shards} confirm${verb(shardsOf(tx, item), "s", "")} the outcome`;
    }
    case "NotLeader": return `${from} answer${s}: I do not lead`;
    case "NoQuorum": return `${from} answer${s}: I reach no majority`;
    case "Probe": return `${from} ask${s} ${to} who leads`;
    case "ReadWaits": return `${from} wait${s} for the end of a lock`;
    case "CatchUp": return `${from} send${s} ${to} the missed slots`;
    case "Refused": return `${from} cannot take the request now`;
    case "Unsure": return `${from} cannot say what became of it`;
    case "Accept": return `${from} propose${s} to log ${value}`;
    case "AcceptDecided": return `${from} send${s} the chosen entry to ${to}`;
    case "Adopts": return `${from} must adopt ${valueOf(item.members[0])}`;
    case "AcceptAdopted": return `${from} propose${s} it again`;
    case "Overwrites": return `${from} overwrite${s} ${valueOf(item.members[0])}${item.members.every((part) => isOutdated(tx, part)) ? ", because its slot is already decided" : ""}`;
    case "AcceptedAdopted":
    case "Accepted": return `${from} accept${s} it`;
    case "Disk": return `${from} write${s} it to disk: ${item.members.length > 1 ? "up to " : ""}${time(Math.max(...item.members.map((m) => m.lasted)))}`;
    case "Decided": return `${from} announce${s} that ${value} is chosen`;
    case "Applied": return appliedCaption(tx, item);
    case "Heartbeat": return `${from} ask${s}: do I still lead?`;
    case "HeartbeatReply": return `${from} confirm${s} that ${to} leads`;
    case "Recovering": return isOvertaken(tx, item) ? `${from} would take over, but sends no query` : `${from} take${s} over from the coordinator`;
    case "PreVote": return `${from} miss${s && "es"} a leader: would you follow me?`;
    case "PreVoteReply": return `${from} answer${s}`;
    case "Prepare": return `${from} start${s} a ballot and ask${s} for promises`;
    case "Promise": return `${from} promise${s} to follow ${to}${reportsText(tx, item)}`;
    case "Refuse": return `${from} refuse${s}: there is a higher ballot`;
    case "Resign": return `${from} hand${s} the leadership to ${to}`;
    case "Leads": return `With a majority of promises, ${from} lead${s}`;
    case "Down": return item.members[0].from < 0 ? "The coordinator dies" : `${from} go${s && "es"} down`;
    case "Up": return `${from} ${verb(froms(tx, item), "is", "are")} back`;
    default: return item.role;
  }
}

function appliedCaption(tx, item) {
  const names = few(tx, item);
  const s = verb(froms(tx, item), "s", "");
  const answers = new Set(item.members.map((m) => m.act?.answer ?? ""));
  const all = (word) => answers.size === 1 && [...answers][0].startsWith(word);
  const { kind } = tx.row;
  const shards = new Set(item.members.map((m) => m.act?.shard));
  const accounts = accountsOf(tx.row).filter((account) => shards.has(tx.about.shardOf(account)));
  const lock = `lock${s} the ${verb(accounts, "account", "accounts")}`;
  const execute = { hold: `set${s} the money aside`, void: `release${s} the money`, cancel: `cancel${s} the key` }[kind] ?? `move${s} the money`;
  if (!item.byLeader) {
    if (item.purpose === "prepare" && all("yes")) return `${names} learn${s} the vote and lock${s}`;
    if (item.purpose === "commit" || (item.purpose === "execute" && all("committed"))) return `${names} ${execute}, too`;
    return `${names} come${s} to the same result`;
  }
  const executes = all("no done-before") ? `find${s} that the same was done before` : all("committed") ? execute : `refuse${s} the ${noun(tx.row)}`;
  return `Chosen: ${names} ${{
    prepare: all("yes") ? lock : all("no") ? `refuse${s} the ${noun(tx.row)}` : `decide${s} how to vote`,
    execute: executes,
    read: `look${s} up the balance`,
    commit: `move${s} the money`,
    abort: `end${s} the ${noun(tx.row)} and its locks`,
    fence: item.members.every(({ act }) => isFencedOut(tx, act)) ? `find${s} no vote, and write${s} NO` : `look${s} up the vote`,
  }[item.purpose]}`;
}

/** Returns the explanation of a step, and the number of the rule that it serves. */
function explain(tx, item) {
  const from = list(froms(tx, item));
  const to = list(tos(tx, item));
  const act = item.members[0].act;
  const { row } = tx;
  const majority = `${tx.majority} of ${tx.about.servers}`;
  const entry = act ? `“${entryText(tx, act.purpose)}”` : "";
  switch (item.role) {
    case "Ask": {
      const { waited } = tx;
      return [`The client hands its request to a coordinator, a part of the client’s own program that knows which servers keep which accounts.${waited > 300 ? ` It took ${time(waited)} until the first message left. A request may have to wait for earlier rows, or until the coordinator has found the leaders and registered with one.` : ""}`, "B3"];
    }
    case "Decision": if (tx.isRepeated) return ["The shard that remembers the key votes NO, because the same was done before. So the client hears that it is committed, and this attempt is given up.", "B3"];
      return row.outcome === "committed"
      ? ["The coordinator has heard from every shard, and all said YES. It does not write the decision down anywhere: the votes are the decision, and everybody who reads them comes to the same conclusion.", "T2"]
      : ["One NO is enough: no shard may move money that another one cannot give or take. A shard that said YES will release what it has locked.", "T2"];
    case "GivesUp": return [`No server of a shard that this ${row.kind === "balance" ? "read" : noun(row)} needs can reach a majority, so the coordinator does not wait for it. It keeps asking in the background, and uses the shard again once it has a leader.`, "T8"];
    case "Probe": return ["The coordinator knows no leader of this shard, so it asks every server that it can reach. It repeats the request; the diagram shows the last one.", "T8"];
    case "NoQuorum": return [`${from} does not reach ${majority} servers, so it can neither lead nor name a leader.`, "T8"];
    case "ReadWaits": return [`The ${tx.blockers.length ? `read waits, because ${blockedText(tx)}` : "account is locked, so the read waits"}. That transfer may be committed already, so the balance might be an old one.`, "T6"];
    case "CatchUp": return [`${to} lacks slots that a majority has chosen. It stores and applies them in order, and so comes to the same balances.`, "P4"];
    case "Reply": return tx.isCross && row.outcome === "committed" && !tx.isRepeated
      ? ["The client need not wait until the money has moved, because nothing can change the outcome any more. Until it has moved, reads of the accounts wait.", "T3"]
      : row.outcome === "unknown" ? ["Nobody could tell in time how it ended, so the client has to ask again later.", "T8"]
      : row.outcome === "ok" ? ["The client has its balance.", "P5"] : ["The result is final, and the client hears it.", "T8"];
    case "Request": return {
      prepare: [`The coordinator asks the leader of each shard: can you do your part of this ${noun(row)}? A shard that says YES promises to do its part later, whatever happens. No money moves yet.`, "T2"],
      execute: [`${belongText(row, accountsOf(row).length > 1 ? "the same shard" : "one shard")}, so no vote is necessary. ${to} leads this shard and decides what comes next in its log.`, "B3"],
      commit: ["All votes were YES. Now each shard may move the money that it has locked.", "T5"],
      abort: ["Not every vote was YES. A shard that has locked money releases it.", "T5"],
      fence: [`The ${noun(row)} has been in doubt for too long, so ${from} finishes it. It asks for the votes of the other shards first, and then for that of its own. A shard without a vote votes NO now, so that no late message can turn it into a YES.`, "T4"],
      read: [row.kind === "balance"
        ? `${to} leads the shard that keeps this account, so it knows the newest balance.`
        : `The bank may get more accounts at any time. ${to} leads the shard to which account ${lastOf(row)} would belong, so it knows whether there is one.`, "P5"],
    }[item.purpose];
    case "Answer": return {
      prepare: [`The leader reports the vote of its shard. It does so only now, when the vote is on the disks of ${majority} servers and cannot be lost.`, "T1"],
      fence: ["The shard reports its vote.", "T4"],
      execute: [`The ${noun(row)} is on the disks of ${majority} servers, so its result is final.`, "P2"],
      read: isSuperseded(tx, act) ? [`${READ_AGAIN} This one does not count, so the coordinator asks again.`, "O6"]
        : isLogged(act) ? ["The leader reports what the read found at its place in the log.", "O6"]
        : ["The leader has made sure that its answer is the newest one.", "P5"],
    }[item.purpose] ?? [`The shard has carried out the outcome. Once every shard has confirmed this, the ${noun(row)} can be forgotten.`, "T7"];
    case "NotLeader": return [`Only the leader of a shard adds to its log. ${from} has proposed nothing, so the coordinator can safely ask another server.`, "T8"];
    case "Refused": return [`${from} has proposed nothing of this request, so the coordinator can safely send it again.`, "T8"];
    case "Unsure": return [`${from} lost the leadership while the request was under way. The entry may or may not survive, so the coordinator has to find out.`, "T8"];
    case "Accept": {
      const added = [...new Set(item.members.map((m) => m.act))].map((a) => `${tx.name(a.leader)} proposes an entry for slot ${a.slot} of ${tx.shardName(a.shard)}`);
      return [`A shard’s log is a list of numbered slots, and Paxos chooses one entry for each. ${list(added)}: ${entry}. A leader sends the copies first and writes to its own disk meanwhile, so nobody waits for two disks in a row.`, "P2"];
    }
    case "AcceptDecided": return [`A majority had the entry already, so nobody waited for ${to}. It receives the entry a little later, together with the news that it is chosen.`, "P2"];
    case "Adopts":
    case "Overwrites": return [fateText(tx, item.members[0]), "P2"];
    case "AcceptAdopted": return [`${from} finishes the slots of earlier leaders before it proposes anything new.`, "P2"];
    case "AcceptedAdopted":
    case "Accepted": return [`${from} ${verb(froms(tx, item), "has", "have")} the entry on disk. It is chosen as soon as ${majority} servers have accepted it in the same ballot, the leader included. One slow or broken server does not matter.`, "P1"];
    case "Disk": return [`${from} ${verb(froms(tx, item), "writes", "write")} the entry to disk before anybody counts on it. Waiting for disks is usually the longest part of a transaction.`, "P1"];
    case "Decided": return [`A majority has accepted the entry in the same ballot, so it is chosen. ${to} may carry it out now.`, "P2"];
    case "Applied": return appliedText(tx, item);
    case "Heartbeat": if (!act) return [`${from} needs answers from ${majority} servers, itself included, and gets too few.`, "P5"];
      return [`Another server might have taken over without ${from} noticing. So ${from} asks the others before it answers the read.`, "P5"];
    case "HeartbeatReply": return [`With ${majority} servers on its side, ${to} knows that nobody else leads, and that its answer is the newest one.`, "P5"];
    case "Recovering": if (isOvertaken(tx, item)) return [`${from} has waited too long for the outcome, but it first has to find the leaders of the other shards. Either another server finished the ${noun(row)} meanwhile, or ${from} found no leader and tries again later.`, "T4"];
      return [`${from} has waited too long for the outcome of this ${noun(row)}. Its coordinator may be dead, so ${from} finishes the ${noun(row)} itself.`, "T4"];
    case "PreVote": return [`${from} has not heard from a leader for a while. Before it disturbs anybody, it asks whether the others miss the leader, too.`, null];
    case "PreVoteReply": return ["The answer changes nothing yet.", null];
    case "Prepare": return [`${from} wants to lead. It asks the others to promise that they will no longer listen to older leaders, and to report what they have stored.`, "P1"];
    case "Promise": return [`${from} ${verb(froms(tx, item), "writes its promise", "write their promises")} to disk and ${verb(froms(tx, item), "reports", "report")} the accepted entries that may still be undecided. The candidate fetches the decided ones that it lacks, so it misses nothing that was chosen before.${carriedText(tx, item)}`, "P1"];
    case "Refuse": return [`${from} has promised a higher ballot, so it ignores this one.`, "P1"];
    case "Resign": return [`${from} steps down in favour of ${to}, which can take over without waiting.`, null];
    case "Leads": if (isInDoubt(tx, item.members[0].from, item.members[0].at)) return [`A majority has promised to follow ${from}. The vote is in the log, so ${from} holds the same lock as the leader before.`, "T5"];
      return [`A majority has promised to follow ${from}. It first completes what earlier leaders left unfinished.`, "P2"];
    case "Down": if (item.members[0].from < 0) return ["The coordinator stops permanently. A shard that voted YES and lacks the outcome may neither commit nor abort on its own, so it keeps its locks until it learns the other votes.", "T4"];
      return [`${from} reaches nobody any more. Its shard works as long as ${majority} servers are up and reach each other.`, null];
    case "Up": if (item.members.every((up) => isInDoubt(tx, up.from, up.at) && hadLock(tx, up.from, up.at))) return [`${from} is back. The vote is in its write-ahead log, so it holds the lock even after a restart.`, "T5"];
      if (tx.row.kind === "reshard") return ["After a reshard, all servers start with the new state. Those that were down are then taken down again.", null];
      if (item.members.every((up) => isCutOff(tx, up.from, up.at))) return [`${from} ${verb(froms(tx, item), "is", "are")} back, but in a group of the partition that has no majority.`, null];
      return [`${from} is connected again, and fetches what it has missed.`, null];
    default: return ["", null];
  }
}

function appliedText(tx, item) {
  const names = list(froms(tx, item));
  if (!item.byLeader) return [`${names} ${verb(froms(tx, item), "carries", "carry")} out the same entry and ${verb(froms(tx, item), "comes", "come")} to the same result, so any of them could lead tomorrow.`, "P4"];
  const said = [`The entry is on the disks of ${tx.majority} of ${tx.about.servers} servers, so it cannot be lost any more, and the leader acts on it.`];
  let rule = "T1";
  for (const act of new Set(item.members.map((m) => m.act).filter(Boolean))) {
    const shard = tx.shardName(act.shard);
    if (act.purpose === "prepare" && act.answer) {
      said.push(`${shard} votes ${act.answer === "yes" ? "YES" : "NO"}: ${voteReason(tx, act)}.`);
      const aside = tx.row.kind === "post" ? 0 : payersIn(tx, act.shard).reduce((sum, [, amount]) => sum + amount, 0n);
      if (act.answer === "yes" && aside) said.push(`It sets these ${units(aside)} aside, so that nothing else can spend them before the outcome is known.`);
    } else if (act.purpose === "execute") {
      rule = { committed: "P2", "no done-before": "B3" }[act.answer] ?? "B1";
      if (act.answer === "no done-before") said.push("Nothing changes, because the same was done before under this key.");
      else said.push(act.answer === "committed" ? effectText(tx.row) : `The ${noun(tx.row)} is refused: ${voteReason(tx, act)}.`);
    } else if (act.purpose === "read") {
      rule = "O6";
      said.push("The read has its place in the log, so it sees the earlier rows and no later one. If an earlier row is unfinished, the read is sent again.");
    } else if (act.purpose === "fence") {
      rule = "T4";
      said.push(`${shard} looks up its vote. The query goes through the log, because a shard without a vote has to record a NO. A leader that takes over asks its own shard last, to be sure that the ${noun(tx.row)} is still in doubt.`);
    } else if (act.purpose === "commit") {
      rule = "T5";
      said.push(`${shard} does its part and ends the lock.`);
    } else if (act.purpose === "abort") {
      rule = "T5";
      said.push(`${shard} has nothing to change and ends the lock, if there is one.`);
    }
  }
  return [said.join(" "), rule];
}

// ---- What if? -------------------------------------------------------------------------------------

/** Describes what would have happened if the coordinator had died right after the item at `index` (T4). */
function whatIf(tx, index) {
  const { row } = tx;
  const seen = tx.items.slice(0, index + 1);
  if (seen.some((item) => item.role === "Recovering" || item.members.includes(tx.death))) return "";
  const did = (role, ...purposes) => seen.some((item) => item.role === role && purposes.includes(item.purpose));
  const told = seen.some((item) => item.role === "Reply");
  const client = told ? "The client had its answer already." : `The client would have heard nothing, and would have to ask later what became of its ${noun(row)}.`;
  if (row.kind === "balance") return told ? "Nothing: the client had its answer already." : "The client would have heard nothing. Reading changes nothing, so it could simply ask again.";
  if (!accountsOf(row).length || tx.shards.length === 0 || undecided(tx).length) return "";
  if (!did("Request", "prepare", "execute", "fence")) return `No server had heard of the ${noun(row)}, so nothing would have happened: no money moved, no account locked. The client would have heard nothing.`;
  if (tx.isRepeated) return `The same was done before under this key, so no money would have moved.${tx.isCross ? " The shards would have released what they had locked for this attempt." : ""} ${client}`;
  if (!tx.isCross) {
    const result = did("Answer", "execute") || did("Applied", "execute") ? `The shard had finished the ${noun(row)} already, so nothing would have changed.` : `The ${noun(row)} was on its way to the shard, which needs no coordinator for the rest: it would have decided alone, with the same result.`;
    return `${result} ${client}`;
  }
  const seconds = tx.about.inDoubt / 1000;
  const wait = seconds === 1 ? "a second" : `${seconds.toFixed(1)} seconds`;
  const votes = tx.shards.map((shard) => tx.votes[shard]);
  const decided = tx.shards.map((shard) => seen.some((item) => item.role === "Applied" && item.purpose === "prepare" && item.members.some((m) => m.act === tx.votes[shard])));
  const finished = tx.shards.map((shard) => seen.some((item) => item.role === "Applied" && ["commit", "abort"].includes(item.purpose) && item.members.some((m) => m.act?.shard === shard)));
  const names = tx.shards.map(tx.shardName);
  const allYes = votes.every((vote) => vote?.answer === "yes");
  const all = every(tx);
  if (finished.every(Boolean)) return `Nothing: ${all} shards had carried out the outcome already. Nobody would have missed the coordinator.`;
  const informed = tx.shards.map((shard, i) => finished[i] || seen.some((item) => item.role === "Request" && ["commit", "abort"].includes(item.purpose) && item.members.some((m) => m.act?.shard === shard)));
  if (informed.every(Boolean)) return `Nothing would have changed. ${upper(all)} shards had been told the outcome already, and need no coordinator to carry it out. ${client}`;
  if (informed.some(Boolean)) {
    const [told, open] = [true, false].map((is) => names.filter((_, i) => informed[i] === is));
    return `${list(told)} had been told the outcome, but ${list(open)} had not. After about ${wait}, the leader of ${list(open, "or")} would have asked how the other ${names.length > 2 ? "shards" : "shard"} voted, and come to the same outcome: ${allYes ? "committed" : "aborted"}. ${client}`;
  }
  const locked = votes.filter((vote) => vote?.answer === "yes").flatMap((vote) => accountsIn(tx, vote.shard));
  if (decided.every(Boolean)) {
    if (!allYes) return `A vote is NO, so the ${noun(row)} could only abort. ${locked.length ? `After about ${wait}, the leader of a shard that said YES would have asked for the other votes, found the NO, and released ${named(locked)}. ` : ""}${client}`;
    return `The ${noun(row)} would still have been committed, because ${all} votes are YES and stored safely. After about ${wait}, the leader of ${list(names, "or")} would have noticed that the outcome is missing. It would have read ${all} votes and told ${all} shards to move the money. Until then, ${named(locked)} would have stayed locked. ${client}`;
  }
  const rest = `and the ${noun(row)} would have been ${allYes ? "committed" : "aborted"}`;
  return `The requests to vote had left already, so the shards would have voted without the coordinator. After about ${wait}, the leader of one shard would have noticed that no outcome arrives, and asked for the other votes: ${allYes ? `${all} are YES` : "one is NO"}, ${rest}. Had a request been lost together with the coordinator, the shard without a vote would have voted NO, and no money would have moved. ${client}`;
}

/** Like whatIf, for the most interesting point: all votes are stored, but the coordinator has not sent the outcome. */
function middleText(tx) {
  if (!tx.isCross || tx.shards.length === 0 || tx.death || tx.recoverers.length) return "";
  const firsts = tx.shards.map((shard) => tx.items.findIndex((item) => item.role === "Applied" && item.members.some((m) => m.act === tx.votes[shard])));
  return firsts.includes(-1) ? "" : `Suppose it had died when ${every(tx)} votes were stored, and before it had told anybody. ${whatIf(tx, Math.max(...firsts))}`;
}

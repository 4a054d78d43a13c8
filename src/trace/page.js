// The page itself: the list of transactions, the selected transaction, and the explanation of its selected step.

const DATA = JSON.parse(document.getElementById("data").textContent);
const ABOUT = bank(DATA.about);
const LATE = new Map(DATA.about.late);
/** The names of the sets that are in no file. Their rows are numbered through the whole page. */
const UNNUMBERED = { typed: "Typed at the prompt", between: "Between the sets" };
const counts = new Map();
const count = (name) => counts.set(name, (counts.get(name) ?? 0) + 1).get(name);
for (const period of DATA.periods) {
  period.about = bank(DATA.about, period.moved);
  for (const set of period.sets) {
    // A set can run twice. Its second run is then called “2-2” in links.
    const run = UNNUMBERED[set.name] ? 1 : count(set.name);
    set.key = ABOUT.simulated ? "1" : run > 1 ? `${set.name}-${run}` : set.name;
  }
  const sets = period.sets.flatMap((set) => Array(set.count).fill(set));
  period.rows.forEach((row, index) => {
    const set = sets[index];
    Object.assign(row, { set, n: UNNUMBERED[set.name] ? count(set.name) : row.n, late: LATE.get(row.tag), parties: period.about.partiesOf(row) });
    row.isNeedless = isNeedless(period, index);
  });
}
/** The name of a row in links: the number of its set, and its own. */
const keyOf = (row) => `${row.set.key}.${row.n}`;
/** The number of rows that the list shows at first, and that each click on “Show more” adds. */
const SHOWN = 1000;
/** The number of messages that the explanation of a step lists. */
const LISTED = 12;
/** The pixels by which an arrow key scrolls. */
const STRIDE = 120;
const ZOOM = [0, 0.5, 1, 2, 4, 8, 16];

const $ = (id) => document.getElementById(id);

let EXPANDED = false;
let zoom = 0;
let limit = SHOWN;
let found = [];
let current = null;
let chosen = -1;
let tx = null;

function element(name, attributes = {}, ...children) {
  const node = document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) {
    if (key.startsWith("on")) node.addEventListener(key.slice(2), value);
    else if (value !== null && value !== false) node.setAttribute(key, value === true ? "" : value);
  }
  node.append(...children.filter((child) => child !== null && child !== ""));
  return node;
}

// ---- The list -------------------------------------------------------------------------------------

/** The labels that highlight a row in the list, by the role of a step that the row contains. */
const EVENTS = { Recovering: "recovery", Adopts: "adopted value", Overwrites: "overwritten value", Leads: "election" };

const ROWS = DATA.periods.flatMap((period) => {
  const events = period.paths.map((flat) => {
    const roles = new Set(flat.filter((_, i) => i % 3 === 1).map((role) => ABOUT.roles[role]));
    return EVENTS[Object.keys(EVENTS).find((role) => roles.has(role))];
  });
  return period.rows.map((row, index) => {
    const event = events[period.stories[index][2]];
    const words = [titleOf(row), event, outcomeOf(row), row.scope, row.kind, row.key, `set ${row.set.name}`, row.account, row.from,
      ...transfersOf(row).flatMap(({ from, to, amount }) => [from, to, amount])];
    return { period, index, row, set: row.set, key: keyOf(row), event, text: words.join(" ").toLowerCase() };
  });
});
const SET_KEYS = new Set(ROWS.map(({ set }) => set.key));

function search() {
  const words = $("search").value.toLowerCase().split(/[\s,()]+/).filter(Boolean);
  found = ROWS.filter(({ text }) => words.every((word) => text.includes(word)));
  $("found").textContent = words.length ? `${plural(found.length, "row")} of ${ROWS.length}` : "";
  limit = SHOWN;
  showRows();
}

function showRows() {
  const nodes = [];
  let set = null;
  for (const entry of found.slice(0, limit)) {
    if (entry.set.key !== set?.key && SET_KEYS.size > 1) nodes.push(element("h2", { class: "set" }, setTitle(entry.set)));
    if (entry.set !== set && entry.set.comment) nodes.push(commentNode(entry.set.comment));
    set = entry.set;
    nodes.push(rowNode(entry));
  }
  if (found.length > limit) {
    const more = () => { limit += SHOWN; showRows(); };
    nodes.push(element("button", { class: "more", onclick: more }, `Show more of ${found.length} rows`));
  }
  if (!found.length) nodes.push(element("p", { class: "none" }, "No row has all of these words."));
  $("rows").replaceChildren(...nodes);
}

/** Shows the first sentence of a comment, which expands to the rest on a click. */
function commentNode(comment) {
  const [, first, rest] = comment.match(/^(.*?[.!?])\s+(\S.*)$/s) ?? [];
  return rest ? element("details", { class: "comment" }, element("summary", {}, first), rest) : element("p", { class: "comment" }, comment);
}

const setTitle = (set) => (ABOUT.simulated ? set.name : UNNUMBERED[set.name] ?? `Set ${set.name}`);

const isAcross = (row) => row.scope && row.parties.length > 1;
const shardsText = (row) => (row.parties.length === 2 ? "two shards" : `${row.parties.length} shards`);

function rowNode({ row, key, event }) {
  const outcome = outcomeOf(row);
  const latency = row.latency_us === undefined ? "" : time(row.latency_us);
  return element("a", { class: "row", href: `#${key}`, "data-key": key, role: "option", "aria-selected": String(key === current) },
    element("span", { class: "n" }, String(row.n)),
    element("span", { class: "line" }, element("span", { class: "what" }, titleOf(row), ...(row.amount === undefined ? [] : [": ", element("b", {}, units(row.amount))])),
      element("span", { class: "latency", title: latency && `${row.latency_us} µs` }, latency)),
    element("span", { class: "line" }, element("span", { class: `outcome ${(row.late ?? row).outcome ?? "done"}` }, outcome),
      element("span", { class: event ? "scope event" : "scope" }, event ?? (isAcross(row) ? shardsText(row) : ""))));
}

// ---- One transaction ------------------------------------------------------------------------------

/**
 * Shows the row that `target` names as “set.row”, and selects a step if one follows, as in “1.5/7”. “Every message” has
 * other steps than the overview, so its links say “1.5/all/7”.
 */
function open(target, focus = false) {
  const [, key, all, step] = target.match(/^([^/]*)(\/all)?(?:\/(\d+))?/);
  const entry = ROWS.find((row) => row.key === key);
  if (all || step) EXPANDED = Boolean(all);
  if (current !== key || focus) chosen = -1;
  if (step) chosen = Number(step) - 1;
  current = key;
  for (const node of document.querySelectorAll(".row")) node.setAttribute("aria-selected", String(node.dataset.key === key));
  document.body.dataset.view = "story";
  if (!entry) return showNoRow(key);
  document.querySelector(`.row[data-key="${key}"]`)?.scrollIntoView({ block: "nearest" });
  tx = transaction(entry.period, entry.index);
  tx.blockers = blockersOf(tx);
  $("story").replaceChildren(...storyNodes(entry));
  if (step && !tx.items[chosen]) {
    chosen = -1;
    $("story").querySelector("header").after(element("p", { class: "note" }, `This row has no step ${step}.`));
  }
  fit();
  choose(chosen);
  if (focus && chosen < 0) $("main").scrollTop = 0;
}

const backButton = () => element("button", { class: "back", onclick: () => { location.hash = ""; } }, "‹ All transactions");

/** Says that a link names a row that the page does not have. */
function showNoRow(key) {
  current = tx = null;
  choose(-1);
  $("story").replaceChildren(
    element("header", {}, backButton(), element("h2", {}, "There is no such row")),
    element("p", { class: "note" }, `The link asks for row “${key}”, which is not in this trace. Choose a row from the list.`));
}

/** Shows the most instructive row: a committed transfer across shards, if there is one. */
function openBest() {
  const across = ROWS.filter(({ row }) => isAcross(row));
  const committed = across.filter(({ row }) => row.outcome === "committed");
  const best = committed.find(({ event }) => !event) ?? committed[0] ?? across[0] ?? ROWS.find(({ row }) => row.kind !== "start") ?? ROWS[0];
  if (best) open(best.key, true);
}

function storyNodes({ period, set, row }) {
  const place = `${setTitle(set)} · row ${row.n}`;
  const facts = [
    element("span", { class: `outcome ${(row.late ?? row).outcome ?? "done"}` }, outcomeOf(row)),
    row.latency_us === undefined ? "" : element("span", { class: "latency", title: `${row.latency_us} µs` }, latencyText(row)),
    row.scope ? element("span", {}, isAcross(row) ? `across ${shardsText(row)}` : "inside one shard") : "",
  ];
  const head = element("header", {}, backButton(), element("h2", {}, headingOf(row)), element("p", { class: "facts" }, ...facts, element("span", {}, place)), tx.items.length ? tools() : "");
  const isMissing = tx.parts.length === 0 && (period.cut || tx.items.length === 0);
  return [head, isMissing ? notRecorded(period) : steps(), summary(), timeNodes()];
}

/** Describes the latency. It is measured from the first message, whereas the diagram starts at the client’s request. */
function latencyText(row) {
  const whole = tx.answered - tx.submitted;
  const differs = tx.answered !== null && whole > 1.1 * row.latency_us;
  return differs ? `answered after ${time(whole)}, ${time(row.latency_us)} after the first message` : `answered after ${time(row.latency_us)}`;
}

function notRecorded(period) {
  const why = period.cut ? `This recording shows only the beginning: it ends after ${ABOUT.limit.toLocaleString("en")} events.` : "No message of this row was recorded.";
  return element("p", { class: "note" }, why);
}

function card(title, children) {
  return element("section", { class: "card" }, element("h3", {}, title), ...children);
}

function summary() {
  const { row } = tx;
  const verbs = { committed: "Why it committed", aborted: "Why it aborted", unknown: tx.unasked.length ? "Why the client got no answer" : row.late ? "Why it was unknown at first" : "Why nobody knows" };
  const cards = [];
  const bullets = (texts) => element("ul", {}, ...texts.map((text) => element("li", {}, text)));
  const [unfinished, recovery] = [unfinishedText(tx), recoveryText(tx)];
  if (unfinished.length) cards.push(card("The shards have not finished it", [bullets(unfinished)]));
  if (recovery.length) cards.push(card("How the shards finished it", [bullets(recovery)]));
  const links = tx.blockers.map(({ row }) => element("p", {}, element("a", { href: `#${keyOf(row)}` }, `${upper(rowsText(tx, [row]))}: ${headingOf(row)}`)));
  cards.push(card(verbs[row.outcome] ?? "What happened", [bullets(whyText(tx)), ...links]), lecture());
  if (tx.isCross && tx.shards.length && row.reason !== "unknown-account") {
    const parties = row.parties;
    const keeps = parties.map((shard) => {
      const [accounts, servers] = [accountsIn(tx, shard), ABOUT.serversOf(shard).map(tx.name)];
      return `${upper(named(accounts))} ${verb(accounts, "belongs", "belong")} to shard ${tx.shardName(shard)}, which cluster C${shard} keeps on ${list(servers)}.`;
    });
    const all = parties.length === 2
      ? "Neither shard sees the other’s accounts, and any server may fail at any moment. Still, the money must move in both places or in neither."
      : "No shard sees the accounts of another one, and any server may fail at any moment. Still, the money must move in all places or in none.";
    cards.push(card("The problem", [element("p", {}, [...keeps, all].join(" "))]));
  }
  const parts = partsText(tx);
  if (parts.length) cards.push(card("Who did what", [element("dl", {}, ...parts.flatMap(([who, what]) => [element("dt", {}, who), element("dd", {}, what)]))]));
  const middle = middleText(tx);
  if (middle) cards.push(card("If the coordinator had died in the middle", [element("p", {}, middle), element("p", { class: "hint" }, "Choose a step above to read the same for that moment.")]));
  return element("section", { class: "cards" }, ...cards);
}

/** Returns the card that explains the arrows of this diagram in textbook terms. */
function lecture() {
  const used = new Set(messagesOf(tx).flatMap((part) => [nameOf(part), learns(part) && "Learn"]));
  const terms = Object.entries(ARROWS).filter(([name]) => used.has(name));
  if (!terms.length) return "";
  return card("The arrows, as a lecture names them", [element("dl", { class: "terms" },
    ...terms.flatMap(([name, [protocol, text]]) => [element("dt", { class: protocol }, name), element("dd", {}, text)]))]);
}

function timeNodes() {
  const spans = timeline(tx);
  const total = spans.reduce((sum, span) => sum + span.to - span.from, 0);
  if (!total) return "";
  const kinds = { disk: "waiting for disks", travel: "messages on their way", work: "servers and coordinator at work" };
  const who = (span) => (Array.isArray(span.where) ? `${tx.name(span.where[0])} → ${tx.name(span.where[1])}` : tx.name(span.where));
  const sums = Object.keys(kinds).map((kind) => [kind, spans.filter((s) => s.kind === kind).reduce((sum, s) => sum + s.to - s.from, 0)]);
  const bar = spans.map((span) => element("i", { class: span.kind, style: `flex-grow:${span.to - span.from}`, title: `${who(span)}: ${kinds[span.kind]}, ${time(span.to - span.from)}` }));
  const longest = [...spans].sort((a, b) => b.to - b.from - a.to + a.from)[0];
  return element("section", { class: "time" },
    element("h3", {}, "Where the time went"),
    element("div", { class: "bar" }, ...bar),
    element("ul", {}, ...sums.filter(([, sum]) => sum).map(([kind, sum]) => element("li", { class: kind }, `${kinds[kind]}: ${time(sum)}`))),
    element("p", { class: "hint" }, `The longest wait: ${time(longest.to - longest.from)} for ${longest.kind === "disk" ? `the disk of ${who(longest)}` : longest.kind === "travel" ? `the message ${who(longest)}` : who(longest)}.`));
}

// ---- Steps ----------------------------------------------------------------------------------------

function tools() {
  const button = (text, label, onclick, pressed) => element("button", { "aria-label": label, title: label, onclick, "aria-pressed": pressed }, text);
  return element("div", { class: "tools" },
    button("Every message", "Show every message by itself, in the order of time (m)", toggle, String(EXPANDED)),
    button("−", "Less space between steps (−)", () => setZoom(zoom - 1)),
    button("+", "Space between steps by the time that passed (+)", () => setZoom(zoom + 1)));
}

function steps() {
  const nodes = [];
  let phase = "";
  tx.items.forEach((item, index) => {
    const before = tx.items[index - 1]?.at ?? item.at;
    const line = (text, kind) => element("h3", { class: `phase ${kind}` }, element("span", {}, text), element("div", { class: "lanes" }, ...lifelines(tx, index - 0.5, item.at - 1)));
    const during = duringText(tx, item.at);
    const isNextSet = during !== "" && during !== duringText(tx, before) && item.at > tx.origin;
    if (isNextSet || item.at - before >= PAUSE) nodes.push(line(`${time(item.at - before)} later${isNextSet ? `,${during}` : ""}`, "pause"));
    const next = phaseOf(tx, item);
    if (next && next[0] !== phase) nodes.push(line(...next));
    phase = next?.[0] ?? phase;
    nodes.push(stepNode(item, index, item.at - tx.origin, item.at - before));
  });
  const attempts = tx.attempts.length > 2 ? " Only the first and the last attempt are drawn." : "";
  return element("section", { class: "steps", style: `--lanes:${tx.lanes.length}` },
    element("div", { class: "heads" }, legend(), laneHeads()), element("div", { id: "items" }, ...nodes),
    element("p", { class: "hint" }, "Choose a step to read what it is for.",
      EXPANDED ? "" : ` Steps of one kind share a line, with the time of one of them.${attempts} “Every message” shows the exact order.`),
    element("p", { class: "hint keys" }, "Keys: ↑ ↓ steps, ← → rows, Page Up, Page Down, Home, End and Shift with an arrow scroll, + − zoom, m every message, / search"));
}

/** Puts each caption above its arrows if there is no space for it beside them. */
function fit() {
  const node = document.querySelector(".steps");
  if (!node) return;
  node.classList.remove("stacked");
  node.classList.toggle("stacked", innerWidth < 1200 || node.offsetWidth > $("story").clientWidth);
  // A selected step must not end up below the heads of the lines.
  $("main").style.scrollPaddingTop = `${node.querySelector(".heads").offsetHeight}px`;
}

function legend() {
  const has = (role) => tx.items.some((item) => item.role === role);
  const messages = messagesOf(tx);
  const uses = (protocol) => messages.some((part) => protocolOf(nameOf(part)) === protocol);
  const keys = [["twopc", "Two-phase commit", uses("twopc")], ["paxos", "Paxos", uses("paxos")],
    ["locked", "lock", tx.locks.length], ["blocked", "lock of another row", tx.blockers.length],
    ["lost", "lost", messages.some((part) => part.lasted < 0)]];
  const election = ROWS.find(({ event }) => event === "election");
  return element("div", { class: "legend" },
    element("p", {}, ...keys.map(([kind, text, isUsed]) => (isUsed ? element("span", { class: `key ${kind}` }, text) : ""))),
    has("Accept") && !has("Prepare")
      ? element("p", {}, "Paxos needs Prepare and Promise only in ", element(election ? "a" : "span", { href: election ? `#${election.key}` : null }, "an election"), ".") : "");
}

function laneHeads() {
  const groups = [];
  for (const lane of tx.lanes) {
    if (lane.shard && groups.at(-1)?.shard === lane.shard) groups.at(-1).span++;
    else groups.push({ shard: lane.shard, span: 1 });
  }
  const hasOthers = (shard) => tx.row.reason !== "unknown-account" && accountsIn(tx, shard).some((account) => account > ABOUT.founding || tx.about.homes.has(account));
  const range = (shard) => `${ABOUT.ranges[shard - 1]?.join("–") ?? "with names"}${hasOthers(shard) ? ", …" : ""}`;
  const shardHead = (shard) => element("span", {},
    element("b", {}, element("span", { class: "word" }, "Shard "), tx.shardName(shard)), ` on ${ABOUT.servers > 1 ? "cluster " : ""}C${shard}`,
    element("small", {}, `accounts ${range(shard)}`));
  const moments = accountsOf(tx.row).length ? [tx.items[0].at, tx.answered ?? tx.items[0].at] : [tx.answered];
  const isDown = (place) => place > 0 && moments.every((at) => tx.isDown(place, at));
  const state = ({ place }) => {
    const office = officeOf(tx, place);
    if (isDown(place) && !office) return element("small", { class: "down" }, " down");
    return office && element("small", { class: office === "leader" ? "" : "changed" }, ` ${office}`);
  };
  return element("div", {},
    element("div", { class: "groups" }, ...groups.map(({ shard, span }) => element("div", { class: shard ? "shard" : "", style: `flex-grow:${span}` }, shard ? shardHead(shard) : ""))),
    element("div", { class: "names" }, ...tx.lanes.map((lane) => element("div", {},
      element("span", {}, element("span", { class: "long" }, lane.name), element("span", { class: "short" }, lane.short), state(lane))))));
}

const since = (us) => (us === 0 ? "0" : us < 0 ? `−${time(-us)}` : time(us));

function stepNode(item, index, at, passed) {
  const span = Math.max(1, (tx.answered ?? tx.items.at(-1).at) - (tx.submitted ?? tx.items[0].at));
  const gap = Math.min(600, Math.round((passed / span) * 300 * ZOOM[zoom]));
  // A lifeline changes its style only after the step in which its participant goes down or comes back.
  const when = ["Down", "Up"].includes(item.role) ? item.at - 1 : item.at;
  return element("button", { class: "step", "data-step": String(index), "data-role": item.role, onclick: () => choose(chosen === index ? -1 : index) },
    element("time", {}, since(at)),
    element("span", { class: "caption" }, element("span", {}, caption(tx, item))),
    element("div", { class: "lanes" }, ...lifelines(tx, index, when), draw(tx, item, gap)));
}

function choose(index) {
  chosen = Math.max(-1, Math.min(index, (tx?.items.length ?? 0) - 1));
  for (const node of document.querySelectorAll(".step")) node.setAttribute("aria-expanded", String(Number(node.dataset.step) === chosen));
  const dock = $("dock");
  dock.hidden = chosen < 0;
  if (current && document.body.dataset.view === "story") history.replaceState(null, "", `#${current}${EXPANDED ? "/all" : ""}${chosen < 0 ? "" : `/${chosen + 1}`}`);
  if (chosen < 0) return;
  const item = tx.items[chosen];
  const [text, rule] = explain(tx, item);
  const what = whatIf(tx, chosen);
  const terms = [...new Set(item.members.filter(isMessage).map(nameOf))].filter((name) => ARROWS[name]);
  const message = (part) => {
    const ends = part.from === part.to ? tx.name(part.from) : `${tx.name(part.from)} → ${tx.name(part.to)}`;
    const lasted = part.lasted < 0 ? ", did not arrive" : part.lasted ? `, took ${time(part.lasted)}` : "";
    return element("li", {}, `${ends} `, element("small", {}, `at ${since(part.at - tx.origin)}${lasted}`));
  };
  const more = item.members.length - LISTED;
  dock.replaceChildren(
    element("button", { class: "close", "aria-label": "Close", onclick: () => choose(-1) }, "×"),
    element("div", { class: "what" }, element("h3", {}, caption(tx, item)),
      ...terms.map((name) => element("p", { class: "term" }, element("b", { class: protocolOf(name) }, `${name}. `), ARROWS[name][1])),
      element("p", {}, text),
      rule ? element("p", { class: "rule" }, element("b", {}, `Rule ${rule}: ${RULES[rule][0]}. `), RULES[rule][1]) : "",
      item.members.some((part) => part.lasted) ? element("ul", { class: "messages" }, ...item.members.slice(0, LISTED).map(message), more > 0 ? element("li", {}, `and ${more} more`) : "") : ""),
    what ? element("div", { class: "if" }, element("h3", {}, "What if the coordinator had died right after this?"), element("p", {}, what)) : "");
  dock.scrollTop = 0;
  const node = document.querySelector(`.step[data-step="${chosen}"]`);
  node?.scrollIntoView({ block: "nearest" });
}

function redraw() {
  if (!current) return;
  const top = $("main").scrollTop;
  open(current);
  $("main").scrollTop = top;
}

function toggle() {
  EXPANDED = !EXPANDED;
  chosen = -1;
  redraw();
}

function setZoom(level) {
  zoom = Math.max(0, Math.min(level, ZOOM.length - 1));
  redraw();
}

// ---- Navigation -----------------------------------------------------------------------------------

function follow() {
  const key = location.hash.slice(1);
  if (key) return open(key, true);
  document.body.dataset.view = "list";
  choose(-1);
}

function neighbour(by) {
  const at = found.findIndex((row) => row.key === current);
  const next = found[Math.max(0, Math.min(at + by, found.length - 1))];
  if (next) location.hash = next.key;
}

/** Scrolls the explanation of the selected step, or the diagram once the explanation has reached its end. */
function scrollDown(distance) {
  const top = $("dock").scrollTop;
  $("dock").scrollBy(0, distance($("dock")));
  if ($("dock").scrollTop === top) $("main").scrollBy(0, distance($("main")));
}

/** Selects the next step. After the last one, it goes on to the cards below. */
const nextStep = () => (chosen + 1 < (tx?.items.length ?? 0) ? choose(chosen + 1) : scrollDown(() => STRIDE));

/** The height of a box without the part that stays in place. */
const pageOf = (box) => Math.max(STRIDE / 2, box.clientHeight - (box.querySelector(".heads")?.offsetHeight ?? 0) - STRIDE / 4);

const SHIFT_KEYS = {
  ArrowDown: () => scrollDown(() => STRIDE), ArrowUp: () => scrollDown(() => -STRIDE),
  ArrowRight: () => $("main").scrollBy(STRIDE, 0), ArrowLeft: () => $("main").scrollBy(-STRIDE, 0),
};

const KEYS = {
  PageDown: () => scrollDown(pageOf), PageUp: () => scrollDown((box) => -pageOf(box)),
  Home: () => $("main").scrollTo(0, 0), End: () => $("main").scrollTo(0, $("main").scrollHeight),
  ArrowDown: nextStep, j: nextStep,
  ArrowUp: () => choose(Math.max(0, chosen - 1)), k: () => choose(Math.max(0, chosen - 1)),
  ArrowRight: () => neighbour(1), ArrowLeft: () => neighbour(-1),
  "+": () => setZoom(zoom + 1), "=": () => setZoom(zoom + 1), "-": () => setZoom(zoom - 1), 0: () => setZoom(0),
  m: toggle, "/": () => $("search").focus(), Escape: () => choose(-1),
};

addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey) return;
  if (event.target === $("search")) {
    if (event.key === "Escape" || event.key === "Enter") { $("search").blur(); if (event.key === "Enter" && found[0]) location.hash = found[0].key; }
    return;
  }
  const action = (event.shiftKey && SHIFT_KEYS[event.key]) || KEYS[event.key];
  if (!action) return;
  event.preventDefault();
  action();
});
addEventListener("hashchange", follow);
addEventListener("resize", fit);
$("search").addEventListener("input", search);

$("title").textContent = ABOUT.title;
$("intro").textContent = ABOUT.simulated ? "A simulated run, in virtual time." : `${plural(ROWS.length, "row")}, ${plural([...SET_KEYS].filter((key) => !UNNUMBERED[key]).length, "set")}. Choose one to see its way through the servers.`;
if (DATA.periods.some((period) => period.cut)) {
  $("intro").append(` Only the beginning has steps: a recording ends after ${ABOUT.limit.toLocaleString("en")} events.`);
}
search();
if (location.hash) follow();
else openBest();

// The rules for writes.
//
// A refusal says nothing about other attempts under the same key. One of them may be waiting in a stalled server or
// in a proxy, or come from an earlier run of the program. The library cannot see all of these, so it cancels the key
// after every refusal, unless the refusal itself rules them out.

import { type Code, IdReused, OutcomeUnknown, type Problem, Refused, Unavailable, refusalOf } from "./errors.js";
import * as reads from "./reads.js";
import type { Entry, Stamp } from "./records.js";
import { Retries, type Servers, needsRetry } from "./servers.js";
import { type Write, cancelKey, ownerOf } from "./writes.js";

const MAX_BATCH_WRITES = 1000;
/** A batch of this size has fewer JSON values than a server accepts. */
const MAX_BATCH_BYTES = 500_000;

const FINAL: (Code | undefined)[] = ["CANCELLED", "EXISTS", "IDREUSED"];
/** These concern this attempt or this login, and the key is still needed once they are corrected. */
const MISTAKES: (Code | undefined)[] = ["ERR", "IDREQUIRED", "NOAUTH", "NOPERM", "WRONGPASS"];

type Answer = Stamp | Refused;
export type Result = Answer | OutcomeUnknown;

export async function execute(servers: Servers, write: Write, keepKey: boolean): Promise<Stamp> {
  const retries = new Retries(servers.timeout, OutcomeUnknown);
  let answer = await send(servers, write, retries);
  if (answer instanceof Refused) {
    const cancel = cancellationAfter(write, answer, keepKey);
    if (cancel) answer = await settle(servers, write, answer, await send(servers, cancel, retries), retries);
  }

  if (answer instanceof Refused) throw answer;
  return answer;
}

export async function giveUp(servers: Servers, write: Write): Promise<Stamp | null> {
  const retries = new Retries(servers.timeout, OutcomeUnknown);
  let owner = write.owner;
  if (write.reverses !== undefined) {
    const [first] = (await orUnknown(reads.entry(servers, write.reverses))).transfers;
    owner = first && ownerOf(first.receiver, first.sender);
  }
  if (owner === undefined || write.key === undefined) {
    throw new RangeError("this write cannot be cancelled; execute it again to learn its result");
  }

  const cancelled = await send(servers, cancelKey(write.key, owner), retries);
  if (!(cancelled instanceof Refused)) return null;

  cancelled.keyOwner = owner;
  const answer = await settle(servers, write, cancelled, cancelled, retries);
  if (!(answer instanceof Refused)) return answer;
  if (!answer.final) throw answer;
  return null;
}

export async function executeAll(servers: Servers, writes: Write[], keepKey: boolean): Promise<Result[]> {
  const results: Result[] = [];
  for (const batch of batches(writes)) {
    // These writes must not overtake one whose outcome is unknown.
    const unknown = results.find((result) => result instanceof OutcomeUnknown);
    if (unknown) return writes.map((_, index) => results[index] ?? unknown);
    results.push(...(await executeBatch(servers, batch, keepKey)));
  }
  return results;
}

async function executeBatch(servers: Servers, writes: Write[], keepKey: boolean): Promise<Result[]> {
  const retries = new Retries(servers.timeout, OutcomeUnknown);
  const results = await sendBatch(servers, writes, retries);

  const unsettled = writes.flatMap((write, index) => {
    const refusal = results[index];
    if (!(refusal instanceof Refused)) return [];
    const cancel = cancellationAfter(write, refusal, keepKey);
    return cancel ? [{ index, write, refusal, cancel }] : [];
  });

  const cancellations = unsettled.map(({ cancel }) => cancel);
  const answers = await sendBatch(servers, cancellations, retries);
  for (const [position, { index, write, refusal }] of unsettled.entries()) {
    const cancelled = answers[position] as Result;
    try {
      if (cancelled instanceof OutcomeUnknown) throw cancelled;
      results[index] = await settle(servers, write, refusal, cancelled, retries);
    } catch (error) {
      if (!(error instanceof OutcomeUnknown)) throw error;
      results[index] = error;
    }
  }
  return results;
}

/** Marks a refusal that is final by itself. Otherwise returns the write that would make it so, if any. */
function cancellationAfter(write: Write, refusal: Refused, keepKey: boolean): Write | undefined {
  // An edit is also invalid while its account has too much metadata.
  const isHopeless = refusal.code === "INVALID" && !write.path.endsWith("/metadata");
  refusal.final = isHopeless || FINAL.includes(refusal.code);

  const owner = refusal.keyOwner ?? write.owner;
  if (refusal.final || MISTAKES.includes(refusal.code) || keepKey || write.method === "PUT") return undefined;
  if (owner === undefined || write.key === undefined) return undefined;

  refusal.keyOwner = owner;
  return cancelKey(write.key, owner);
}

/** Returns the result of a refused write, given the answer to the cancellation of its key. */
async function settle(
  servers: Servers,
  write: Write,
  refusal: Refused,
  cancelled: Answer,
  retries: Retries,
): Promise<Answer> {
  if (!(cancelled instanceof Refused)) {
    // The bank's advice to retry under the same key no longer holds.
    const cause = refusal.message.replace(/; nothing was done.*/s, "");
    refusal.message = `${cause}; the key is cancelled now, so another try needs a new one`;
    refusal.final = true;
  }
  if (!(cancelled instanceof IdReused) || refusal.keyOwner === undefined || write.key === undefined) return refusal;

  // Something has taken effect under the key. A repetition tells whether that was this write.
  try {
    const entries = await orUnknown(reads.lookup(servers, refusal.keyOwner, write.key));
    if (!entries.some((entry) => rulesOut(entry, write))) return refusal;
  } catch (error) {
    if (error instanceof Refused) return refusal;
    throw error;
  }

  const answer = await send(servers, write, retries);
  if (answer instanceof Refused) answer.final = answer.code === "IDREUSED";
  return answer;
}

/** Whether `write` cannot take effect after `entry`. Some requests can share a key with it. */
function rulesOut(entry: Entry, write: Write): boolean {
  if (write.reverses !== undefined) return entry.reverses === write.reverses;
  if (write.holdKey !== undefined) return entry.key === write.holdKey && entry.type !== "hold";
  return entry.key === write.key;
}

async function orUnknown<T>(read: Promise<T>): Promise<T> {
  try {
    return await read;
  } catch (error) {
    throw error instanceof Unavailable ? new OutcomeUnknown(error.message, error.code) : error;
  }
}

async function send(servers: Servers, write: Write, retries: Retries): Promise<Answer> {
  const answer = await servers.send(item(write), retries);
  return answer instanceof Refused ? answer : (answer.stamp as Stamp);
}

/** Repeats the unanswered writes in their order. A server skips those that would overtake them. */
async function sendBatch(servers: Servers, writes: Write[], retries: Retries): Promise<Result[]> {
  const slots = writes.map((write): { write: Write; result?: Result } => ({ write }));
  let unanswered = slots;
  try {
    while (unanswered.length > 0) {
      const body = { requests: unanswered.map(({ write }) => item(write)) };
      const answer = await servers.send({ path: "/v1/batch", method: "POST", body }, retries);
      if (answer instanceof Refused) return slots.map(({ result }) => result ?? answer);

      let problem: Problem | undefined;
      const responses = answer.responses as { status: number; body: Problem & { stamp: Stamp } }[];
      for (const [index, slot] of unanswered.entries()) {
        const { status, body } = responses[index] as (typeof responses)[number];
        if (needsRetry(status, body)) problem ??= body;
        else slot.result = status < 300 ? body.stamp : refusalOf(body);
      }

      unanswered = unanswered.filter(({ result }) => result === undefined);
      if (problem) await retries.after(problem.detail, problem.code);
    }
  } catch (error) {
    if (!(error instanceof OutcomeUnknown)) throw error;
    return slots.map(({ result }) => result ?? error);
  }
  return slots.map(({ result }) => result as Result);
}

const item = ({ method, path, key, body }: Write) => ({ method, path, key, body });

function* batches(writes: Write[]): Generator<Write[]> {
  let batch: Write[] = [];
  let size = 0;
  for (const write of writes) {
    const length = Buffer.byteLength(JSON.stringify(item(write)));
    if (batch.length > 0 && (batch.length === MAX_BATCH_WRITES || size + length > MAX_BATCH_BYTES)) {
      yield batch;
      batch = [];
      size = 0;
    }
    batch.push(write);
    size += length;
  }
  if (batch.length > 0) yield batch;
}

// The rules for writes. The bank decides whether a refusal is final, and these report what it says.

import { Call, type Request, isTemporary, parseProblem } from "./calls.js";
import { Cancelled, IdReused, Malformed, OutcomeUnknown, type Problem, Refused, refusalOf } from "./errors.js";
import type { CallOptions, WriteOptions } from "./options.js";
import * as paths from "./paths.js";
import { Read } from "./reads.js";
import { type Entry, type Json, type Receipt, type Stamp, parseEntries, parseEntry, parseStamp } from "./records.js";
import type { Servers } from "./servers.js";
import { type Write, cancelKey, ownerOf } from "./writes.js";

const MAX_BATCH_WRITES = 1000;
/**
 * Bodies of this many characters have fewer JSON values than a server accepts in a batch. With their paths and keys,
 * they also stay within its 1.5 MiB, even at three bytes each.
 */
const MAX_BATCH_LENGTH = 230_000;

export type Failed = Refused | OutcomeUnknown;

export async function submit(servers: Servers, write: Write, options: WriteOptions): Promise<Receipt> {
  const call = new Call(servers, OutcomeUnknown, options);
  // A server without final refusals does not know the field for `keepKey`, and keeps every key.
  for (let keepKey = options.keepKey; ; keepKey = false) {
    try {
      return await call.send(request(write, keepKey));
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      if (!(keepKey && call.hasMetOldRelease && error instanceof Malformed)) throw reported(error, call.isInDoubt);
    }
  }
}

/** A refusal that is not final says nothing about an earlier attempt that was lost. */
function reported(refusal: Refused, isInDoubt: boolean): Failed {
  if (refusal.final || !isInDoubt) return refusal;
  const detail = `an attempt was lost and may take effect, although its retry got ${refusal.code}: ${refusal.message}`;
  return new OutcomeUnknown(detail, refusal.code);
}

export async function giveUp(servers: Servers, write: Write, options: CallOptions): Promise<Stamp | null> {
  const call = new Call(servers, OutcomeUnknown, options);
  let owner = write.owner;
  if (write.reverses !== undefined) {
    const [first] = (await call.send(new Read(paths.ofEntry(write.reverses), parseEntry, {}).request())).transfers;
    owner = first && ownerOf(first.receiver, first.sender);
  }
  if (owner === undefined || write.key === undefined) {
    throw new RangeError("this write cannot be cancelled; execute it again to learn its result");
  }

  try {
    await call.send(request(cancelKey(write.key, owner)));
    // A user who sees only a part of a payment may have taken another account for the owner.
    if (write.reverses === undefined) return null;
  } catch (error) {
    if (!(error instanceof IdReused)) throw error;
    // Below level 10, some requests can share a key, and a repetition would then pay.
    const { items } = await call.send(new Read(paths.ofKey(owner, write.key), parseEntries, {}).request());
    if (!items.some((entry) => rulesOut(entry, write))) throw error;
  }

  // The write can no longer pay, so a repetition only tells what has become of it.
  try {
    return (await call.send(request(write))).stamp;
  } catch (error) {
    if (error instanceof Cancelled || (error instanceof Refused && error.final && error.code !== "IDREUSED"))
      return null;
    throw error;
  }
}

/** Whether `write` cannot take effect after `entry`. */
function rulesOut(entry: Entry, write: Write): boolean {
  if (write.reverses !== undefined) return entry.reverses === write.reverses;
  if (write.holdKey !== undefined) return entry.key === write.holdKey && entry.type !== "hold";
  return entry.key === write.key;
}

/** A write of a batch, and what is known about it. */
interface Slot {
  write: Write;
  isInDoubt: boolean;
  result: Receipt | Failed | undefined;
}

/** The `timeout` of the options bounds all batches together. Without it, each one has the client's. */
export async function submitAll(
  servers: Servers,
  writes: Iterable<Write>,
  options: WriteOptions,
): Promise<(Receipt | Failed)[]> {
  const slots = Array.from(writes, (write): Slot => ({ write, isInDoubt: false, result: undefined }));
  const { deadline } = new Call(servers, OutcomeUnknown, options);
  try {
    for (const batch of [...batches(slots)]) {
      const call = new Call(servers, OutcomeUnknown, options);
      if (options.timeout !== undefined) call.deadline = deadline;
      await sendBatch(call, batch, options.keepKey);
    }
  } catch (error) {
    if (!(error instanceof OutcomeUnknown)) throw error;
    // The later batches must not overtake a write that has no answer.
    for (const slot of slots) slot.result ??= error;
  }
  return slots.map(({ result }) => result as Receipt | Failed);
}

/** Repeats the unanswered writes in their order. A server skips those that would overtake them. */
async function sendBatch(call: Call, slots: Slot[], keepKey?: boolean): Promise<void> {
  while (slots.length > 0) {
    const body = `{"requests":[${slots.map(({ write }) => item(write, keepKey)).join()}]}`;
    const parse = (json: Json) => parseBatch(slots.length, json);
    const batch = { method: "POST", target: "/v1/batch", body, parse, isOrdered: true };
    let responses: (Receipt | Problem)[];
    try {
      responses = await call.send(batch);
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      for (const slot of slots) slot.result = reported(error, call.isInDoubt || slot.isInDoubt);
      return;
    }

    // A server without final refusals does not know the field, and keeps every key.
    if (keepKey && responses.every((one) => "code" in one && one.status === 400 && one.final === undefined)) {
      keepKey = false;
      continue;
    }

    let temporary: Problem | undefined;
    for (const [index, slot] of slots.entries()) {
      const response = responses[index] as Receipt | Problem;
      if (!("code" in response)) {
        slot.result = response;
      } else if (!isTemporary(response)) {
        slot.result = reported(refusalOf(response), call.isInDoubt || slot.isInDoubt);
      } else {
        temporary ??= response;
        slot.isInDoubt ||= response.outcome === "unknown";
      }
    }
    slots = slots.filter(({ result }) => result === undefined);
    if (temporary) await call.pause(batch, temporary.detail, temporary.code);
  }
}

function parseBatch(count: number, json: Json): (Receipt | Problem)[] {
  const responses = json.responses as { status: number; body: Json; replayed?: boolean }[];
  if (responses.length !== count) throw new TypeError("the answer to another batch");
  return responses.map(({ status, body, replayed }) =>
    status === 200 || status === 201 ? receipt(body, replayed === true) : parseProblem(status, body),
  );
}

const receipt = (json: Json, replayed: boolean): Receipt => ({ stamp: parseStamp(json), replayed });

function bodyOf({ body }: Write, keepKey?: boolean): string {
  return keepKey ? JSON.stringify({ ...(JSON.parse(body) as Json), keep_key: true }) : body;
}

function request(write: Write, keepKey?: boolean): Request<Receipt> {
  return { method: write.method, target: write.path, key: write.key, body: bodyOf(write, keepKey), parse: receipt };
}

function item(write: Write, keepKey?: boolean): string {
  const key = write.key === undefined ? "" : `"key":${JSON.stringify(write.key)},`;
  return `{"method":"${write.method}","path":"${write.path}",${key}"body":${bodyOf(write, keepKey)}}`;
}

function* batches(slots: Slot[]): Generator<Slot[]> {
  let batch: Slot[] = [];
  let size = 0;
  for (const slot of slots) {
    const length = slot.write.body.length + slot.write.path.length;
    if (batch.length > 0 && (batch.length === MAX_BATCH_WRITES || size + length > MAX_BATCH_LENGTH)) {
      yield batch;
      batch = [];
      size = 0;
    }
    batch.push(slot);
    size += length;
  }
  if (batch.length > 0) yield batch;
}

// The writes. Each function only describes one, which `execute`, `executeAll` or `giveUp` then sends.
//
// The key always comes first. Derive it from something that you have stored, and give each write its own.

import { plain } from "./options.js";
import * as paths from "./paths.js";
import type { Json, Metadata, MetadataChanges, Stamp, Transfer } from "./records.js";

/** Whole minor units. A number must be a safe integer. */
export type Amount = bigint | number;

export interface Notes {
  memo?: string;
  ref?: string;
  /** The value date, such as 2026-11-30. */
  date?: string;
  metadata?: Metadata;
}

/** `force` ignores limits and freezes. */
type PaymentNotes = Notes & { force?: boolean };

export interface Write {
  readonly method: "POST" | "PUT";
  readonly path: string;
  readonly key?: string;
  /** The JSON of the request. */
  readonly body: string;
  /** The account on which the key is cancelled. An opening and a cancellation cannot be cancelled. */
  readonly owner?: string;
  /** The payment that a reversal undoes, whose first receiver owns the key. */
  readonly reverses?: Stamp;
  /** The key of the hold that a capture or a void ends. */
  readonly holdKey?: string;
}

function write(path: string, key: string, owner: string | undefined, body: object): Write {
  return { method: "POST", path, key: paths.checkedKey(key), owner, body: JSON.stringify(plain(body)) };
}

function amountText(amount: Amount): string {
  if (typeof amount !== "bigint" && !Number.isSafeInteger(amount)) {
    throw new TypeError(`an amount is a bigint of minor units, such as 1050n for 10.50, not ${String(amount)}`);
  }
  return String(amount);
}

const limitText = (limit: Amount | "none") => (limit === "none" ? limit : amountText(limit));

function transferJson({ sender, receiver, amount }: Transfer<Amount>): Json {
  return { from: sender, to: receiver, amount: amountText(amount) };
}

const world = (account: string) => `world/${paths.currencyOf(account)}`;

export const ownerOf = (sender: string, receiver: string) => (/^world\/[^/]*$/.test(sender) ? receiver : sender);

export function openAccount(key: string, account: string, notes: Notes & { limit?: Amount | "none" } = {}): Write {
  const body = { ...notes, limit: limitText(notes.limit ?? 0) };
  return { ...write(paths.ofAccount(account), key, undefined, body), method: "PUT" };
}

/** Sets the overdraft that the account may have. */
export function setLimit(key: string, account: string, limit: Amount | "none", notes: Notes = {}): Write {
  return write(`${paths.ofAccount(account)}/limit`, key, account, { ...notes, limit: limitText(limit) });
}

export function freeze(key: string, account: string, notes: Notes & { direction?: "in" | "out" | "both" } = {}): Write {
  return write(`${paths.ofAccount(account)}/freeze`, key, account, notes);
}

export function unfreeze(key: string, account: string, notes: Notes = {}): Write {
  return write(`${paths.ofAccount(account)}/unfreeze`, key, account, notes);
}

export function closeAccount(key: string, account: string, notes: Notes = {}): Write {
  return write(`${paths.ofAccount(account)}/close`, key, account, notes);
}

/** Sets the names in `changes`, and removes those whose value is null. */
export function editMetadata(
  key: string,
  account: string,
  changes: MetadataChanges,
  notes: Omit<Notes, "metadata"> = {},
): Write {
  // JSON would leave the name out, and so keep its old value.
  if (Object.values(changes).some((value) => value === undefined)) {
    throw new TypeError("a change is undefined; give it a text, or null to remove the name");
  }
  return write(`${paths.ofAccount(account)}/metadata`, key, account, { ...notes, metadata: changes });
}

/** Makes all transfers or none. The key belongs to the account `owner`. */
export function transact(key: string, owner: string, transfers: Transfer<Amount>[], notes: PaymentNotes = {}): Write {
  return write("/v1/transactions", key, owner, { ...notes, account: owner, transfers: transfers.map(transferJson) });
}

export function transfer(key: string, sender: string, receiver: string, amount: Amount, notes?: PaymentNotes): Write {
  return transact(key, ownerOf(sender, receiver), [{ sender, receiver, amount }], notes);
}

export function deposit(key: string, account: string, amount: Amount, notes?: PaymentNotes): Write {
  return transfer(key, world(account), account, amount, notes);
}

export function withdraw(key: string, account: string, amount: Amount, notes?: PaymentNotes): Write {
  return transfer(key, account, world(account), amount, notes);
}

/** Reserves money for `ttl` seconds. */
export function hold(
  key: string,
  sender: string,
  receiver: string,
  amount: Amount,
  notes: Notes & { ttl: number },
): Write {
  const body = { ...notes, ...transferJson({ sender, receiver, amount }) };
  return write("/v1/holds", key, ownerOf(sender, receiver), body);
}

function endHold(key: string, holdKey: string, owner: string, how: string, body: object): Write {
  if (key === paths.checkedKey(holdKey)) {
    throw new RangeError(`the hold has used the key '${key}', so it cannot be cancelled; choose another one`);
  }
  return { ...write(`${paths.ofHold(owner, holdKey)}/${how}`, key, owner, body), holdKey };
}

type CaptureNotes = PaymentNotes & { transfers?: Transfer<Amount>[] };

/** Captures `amount` of a hold, and releases the rest. Further `transfers` happen together with it. */
export function postHold(
  key: string,
  holdKey: string,
  sender: string,
  receiver: string,
  amount: Amount,
  notes?: CaptureNotes,
): Write;
/** Captures `amount` of a hold that `account` owns, or all of it. The server looks the hold up first. */
export function postHold(
  key: string,
  holdKey: string,
  account: string,
  notes?: CaptureNotes & { amount?: Amount },
): Write;
export function postHold(
  key: string,
  holdKey: string,
  sender: string,
  ...rest: [string, Amount, CaptureNotes?] | [(CaptureNotes & { amount?: Amount })?]
): Write {
  const capture = (owner: string, notes: CaptureNotes, fields: Json) =>
    endHold(key, holdKey, owner, "post", { ...notes, ...fields, transfers: notes.transfers?.map(transferJson) });

  if (typeof rest[0] === "string" || rest.length > 1) {
    const [receiver, amount, notes = {}] = rest as [string, Amount, CaptureNotes?];
    return capture(ownerOf(sender, receiver), notes, transferJson({ sender, receiver, amount }));
  }
  // An amount that is undefined by mistake must not capture everything.
  const notes = rest[0] ?? {};
  return capture(sender, notes, "amount" in notes ? { amount: amountText(notes.amount as Amount) } : {});
}

export function voidHold(key: string, holdKey: string, account: string, notes: Notes = {}): Write {
  return endHold(key, holdKey, account, "void", notes);
}

/** Refunds the whole payment with this stamp. */
export function reverse(key: string, stamp: Stamp, notes: PaymentNotes = {}): Write {
  return { ...write(`${paths.ofEntry(stamp)}/reverse`, key, undefined, notes), reverses: stamp };
}

/** Blocks a key on one account. `giveUp` does that for a write, and finds the account itself. */
export function cancelKey(key: string, account: string, notes: Notes = {}): Write {
  return { ...write(`${paths.ofKey(account, key)}/cancel`, key, undefined, notes), key: undefined };
}

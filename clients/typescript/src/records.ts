// What the bank answers. Amounts are whole minor units, and times are texts in RFC 3339.

/** The time and the id of a transaction. Stamps sort as text. */
export type Stamp = string;
export type Limit = bigint | "none";
export type Metadata = Record<string, string>;
/** In an edit, null stands for a name that is removed. */
export type MetadataChanges = Record<string, string | null>;

export interface Receipt {
  stamp: Stamp;
  /** Whether an earlier attempt has taken effect. That may be one of the same call, whose reply was lost. */
  replayed: boolean;
}

export interface Page<T> {
  items: T[];
  /** The cursor of the next page, or null after the last one. */
  next: string | null;
}

/** An iterator that fetches its pages as you go. */
export interface Listing<T> extends AsyncGenerator<T> {
  /** Fetches only the page at `cursor`, or the first one. */
  page(): Promise<Page<T>>;
}

export interface Transfer<Amount = bigint> {
  sender: string;
  receiver: string;
  amount: Amount;
}

export interface ListedAccount {
  account: string;
  balance: bigint;
  limit: Limit;
  state: "open" | "frozen-in" | "frozen-out" | "frozen" | "closed";
  metadata: Metadata;
}

export interface Account extends ListedAccount {
  reserved: bigint;
  available: bigint;
  opened: Stamp;
}

/** One transaction of the journal. In a statement, it also has a `change` and a `balance`. */
export interface Entry {
  stamp: Stamp;
  time: string;
  type:
    | "transfer"
    | "hold"
    | "post"
    | "void"
    | "expire"
    | "cancel"
    | "open"
    | "limit"
    | "freeze"
    | "unfreeze"
    | "close"
    | "restore"
    | "metadata";
  account?: string;
  key?: string;
  requestKey?: string;
  transfers: Transfer[];
  memo?: string;
  ref?: string;
  metadata: MetadataChanges;
  date?: string;
  user?: string;
  reverses?: Stamp;
  reversedBy?: Stamp;
  fingerprint?: string;
  forced?: boolean;
  replayed?: boolean;
  direction?: "in" | "out";
  until?: string;
  limit?: Limit;
  state?: string;
  backup?: Stamp;
  /** The code of the final refusal that this cancellation records. */
  refused?: string;
  change?: bigint;
  balance?: bigint;
}

/** The entry that has made a hold, with the hold's present state and the entry that has ended it. */
export interface Hold extends Entry {
  state: "open" | "posted" | "voided" | "expired";
  end?: Entry;
}

/** The bank was restored. Delete what you have stored after `backup`, where the stream continues. */
export interface Restored {
  type: "restored";
  backup: Stamp;
}

export interface Balances {
  stamp: Stamp;
  time: string;
  balances: Record<string, bigint>;
}

export interface Totals {
  issued: bigint;
  held: bigint;
}

export interface Books {
  stamp: Stamp;
  time: string;
  currencies: Record<string, Totals>;
}

export interface Sums {
  stamp: Stamp;
  time: string;
  sums: Record<string, bigint>;
}

export type Json = Record<string, unknown>;

// The functions below turn JSON into records. They throw if it is not the bank's.

function text(value: unknown): string {
  if (typeof value !== "string") throw new TypeError("no text");
  return value;
}

const amount = (value: unknown) => BigInt(text(value));

const limit = (value: unknown): Limit => (value === "none" ? value : amount(value));

function mapValues<T>(object: unknown, change: (value: unknown) => T): Record<string, T> {
  return Object.fromEntries(Object.entries(object as Json).map(([name, value]) => [name, change(value)]));
}

function rename(json: Json, from: string, to: string): void {
  if (json[from] === undefined) return;
  json[to] = json[from];
  delete json[from];
}

export function parseStamp(json: Json): Stamp {
  if (!/^[0-9]+-1[0-9]{11}$/.test(text(json.stamp))) throw new TypeError("no stamp");
  return json.stamp as Stamp;
}

function parseListedAccount(json: Json): ListedAccount {
  const fields = { account: text(json.account), balance: amount(json.balance), limit: limit(json.limit) };
  return { metadata: {}, ...json, ...fields, state: text(json.state) as ListedAccount["state"] };
}

export function parseAccount(json: Json): Account {
  const amounts = { reserved: amount(json.reserved), available: amount(json.available) };
  return { ...parseListedAccount(json), ...amounts, opened: text(json.opened) };
}

const parseTransfer = (json: Json) => ({ sender: json.from, receiver: json.to, amount: amount(json.amount) });

export function parseEntry(json: Json): Entry {
  parseStamp(json);
  text(json.time);
  text(json.type);

  json.transfers = (json.transfers as Json[] | undefined)?.map(parseTransfer) ?? [];
  json.metadata ??= {};
  if (json.limit !== undefined) json.limit = limit(json.limit);
  if (json.change !== undefined) json.change = amount(json.change);
  if (json.balance !== undefined) json.balance = amount(json.balance);
  rename(json, "request_key", "requestKey");
  rename(json, "reversed_by", "reversedBy");
  return json as unknown as Entry;
}

export function parseHold(json: Json): Hold {
  text(json.state);
  if (json.end !== undefined) json.end = parseEntry(json.end as Json);
  return parseEntry(json) as Hold;
}

const moment = (json: Json) => ({ stamp: parseStamp(json), time: text(json.time) });

export const parseBalances = (json: Json): Balances => ({
  ...moment(json),
  balances: mapValues(json.balances, amount),
});

export const parseSums = (json: Json): Sums => ({ ...moment(json), sums: mapValues(json.sums, amount) });

export function parseBooks(json: Json): Books {
  const totals = (one: unknown) => ({ issued: amount((one as Json).issued), held: amount((one as Json).held) });
  return { ...moment(json), currencies: mapValues(json.currencies, totals) };
}

export function parseDescription(json: Json): Json {
  if ((json.info as Json).title !== "ShardPaxosBank") throw new TypeError("another API");
  return json;
}

function parsePage<T>(json: Json, parseItem: (json: Json) => T): Page<T> {
  return { items: (json.data as Json[]).map(parseItem), next: json.next === null ? null : text(json.next) };
}

export const parseEntries = (json: Json) => parsePage(json, parseEntry);

export const parseAccounts = (json: Json) => parsePage(json, parseListedAccount);

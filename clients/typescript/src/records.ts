// What the bank answers. Amounts are whole minor units, and times are texts in RFC 3339.

/** The time and the id of a transaction. Stamps sort as text. */
export type Stamp = string;
export type Limit = bigint | "none";
export type Metadata = Record<string, string>;
/** In an edit, null stands for a name that is removed. */
export type MetadataChanges = Record<string, string | null>;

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

const MONEY = ["balance", "reserved", "available", "change", "issued", "held"];

/** Builds a record from its JSON. */
export function parse<T>(json: Json): T {
  const camelCase = (name: string) => name.replace(/_(.)/g, (_, letter: string) => letter.toUpperCase());
  const fields = Object.entries(json).map(([name, value]) => [camelCase(name), convert(name, value)]);
  return Object.fromEntries(fields) as T;
}

export const parseAccount = <T extends ListedAccount>(json: Json) => parse<T>({ metadata: {}, ...json });

export const parseEntry = <T extends Entry = Entry>(json: Json) => parse<T>({ transfers: [], metadata: {}, ...json });

function convert(name: string, value: unknown): unknown {
  if (MONEY.includes(name) || (name === "limit" && value !== "none")) return BigInt(value as string);
  switch (name) {
    case "transfers":
      return (value as Record<"from" | "to" | "amount", string>[]).map(({ from, to, amount }) => ({
        sender: from,
        receiver: to,
        amount: BigInt(amount),
      }));
    case "balances":
    case "sums":
      return mapValues(value, (amount) => BigInt(amount as string));
    case "currencies":
      return mapValues(value, (totals) => parse(totals as Json));
    case "end":
      return parseEntry(value as Json);
    default:
      return value;
  }
}

function mapValues(object: unknown, change: (value: unknown) => unknown): Json {
  return Object.fromEntries(Object.entries(object as Json).map(([name, value]) => [name, change(value)]));
}

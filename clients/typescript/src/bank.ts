// The client, with one method for each call.

/// <reference lib="esnext.disposable" preserve="true" />

import type { OutcomeUnknown, Refused } from "./errors.js";
import { known, plainCopy } from "./options.js";
import * as paths from "./paths.js";
import * as reads from "./reads.js";
import type {
  Account,
  Balances,
  Books,
  Entry,
  Hold,
  ListedAccount,
  Metadata,
  Restored,
  Stamp,
  Sums,
} from "./records.js";
import { parse, parseAccount, parseEntry } from "./records.js";
import * as rules from "./rules.js";
import { type BankOptions, type Query, Servers } from "./servers.js";
import type { Write } from "./writes.js";

type Order = "asc" | "desc";
type WriteOptions = { keepKey?: boolean };

/** The options of a list, which also takes the number of items that one request fetches. */
type Paged<Options> = Partial<Options & { pageSize: number }>;

function pairs(metadata: Metadata = {}): Query {
  const entries = Object.entries(plainCopy(metadata) as Metadata);
  return Object.fromEntries(entries.map(([name, value]) => [`metadata[${name}]`, value]));
}

/** A client of the servers at `urls`. */
export class Bank {
  readonly #servers: Servers;

  constructor(urls: string | readonly string[], options: BankOptions = {}) {
    this.#servers = new Servers(urls, known(options, "timeout", "user", "password", "ca", "cert", "key"));
  }

  close(): Promise<void> {
    return this.#servers.close();
  }

  /** Closes a bank that was declared with `await using`. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /**
   * Sends a write until it has a result, and returns its stamp.
   *
   * Before it throws `Refused`, it cancels the key, which makes the refusal final. `keepKey` leaves the key usable
   * instead. At the deadline, it throws `OutcomeUnknown`.
   */
  async execute(write: Write, options: WriteOptions = {}): Promise<Stamp> {
    return rules.execute(this.#servers, write, known(options, "keepKey").keepKey ?? false);
  }

  /** Like `execute` for many writes, in batches and in order. It returns errors instead of throwing. */
  async executeAll(writes: Iterable<Write>, options: WriteOptions = {}): Promise<(Stamp | Refused | OutcomeUnknown)[]> {
    return rules.executeAll(this.#servers, [...writes], known(options, "keepKey").keepKey ?? false);
  }

  /** Returns null once the write can never take effect, or its stamp if it has done so after all. */
  giveUp(write: Write): Promise<Stamp | null> {
    return rules.giveUp(this.#servers, write);
  }

  async account(account: string): Promise<Account> {
    return parseAccount<Account>(await reads.get(this.#servers, paths.ofAccount(account)));
  }

  async hold(account: string, key: string): Promise<Hold> {
    return parseEntry<Hold>(await reads.get(this.#servers, paths.ofHold(account, key)));
  }

  entry(stamp: Stamp): Promise<Entry> {
    return reads.entry(this.#servers, stamp);
  }

  /** Returns the entries under a key. */
  lookup(account: string, key: string): Promise<Entry[]> {
    return reads.lookup(this.#servers, account, key);
  }

  async balances(accounts: readonly string[], options: { at?: string } = {}): Promise<Balances> {
    return parse(await reads.get(this.#servers, "/v1/balances", { account: accounts, ...known(options, "at") }));
  }

  async books(options: { currency?: string; at?: string } = {}): Promise<Books> {
    return parse(await reads.get(this.#servers, "/v1/books", known(options, "currency", "at")));
  }

  async sum(prefix: string, options: { at?: string } = {}): Promise<Sums> {
    return parse(await reads.get(this.#servers, "/v1/sum", { prefix, ...known(options, "at") }));
  }

  /** Returns the OpenAPI document. */
  description(): Promise<Record<string, unknown>> {
    return reads.get(this.#servers, "/v1/openapi.json");
  }

  statement(
    account: string,
    options: Paged<{ since: string; until: string; order: Order }> = {},
  ): AsyncGenerator<Entry> {
    const { since, until, order, pageSize } = known(options, "since", "until", "order", "pageSize");
    return this.#entries(`${paths.ofAccount(account)}/statement`, { from: since, to: until, order, limit: pageSize });
  }

  journal(options: Paged<{ after: string; until: string; order: Order }> = {}): AsyncGenerator<Entry> {
    const { after, until, order, pageSize } = known(options, "after", "until", "order", "pageSize");
    return this.#entries("/v1/journal", { after, to: until, order, limit: pageSize });
  }

  /** Lists the entries with a reference, with some metadata, or with both. */
  find(options: Paged<{ ref: string; metadata: Metadata; since: string }>): AsyncGenerator<Entry> {
    const { ref, metadata, since, pageSize } = known(options, "ref", "metadata", "since", "pageSize");
    return this.#entries("/v1/transactions", { ref, from: since, limit: pageSize, ...pairs(metadata) });
  }

  /** Lists the open holds. */
  holds(options: Paged<{ account: string }> = {}): AsyncGenerator<Entry> {
    const { account, pageSize } = known(options, "account", "pageSize");
    return this.#entries("/v1/holds", { account, limit: pageSize });
  }

  accounts(
    options: Paged<{ prefix: string; currency: string; metadata: Metadata; at: string }> = {},
  ): AsyncGenerator<ListedAccount> {
    const { metadata, pageSize, ...filters } = known(options, "prefix", "currency", "metadata", "at", "pageSize");
    const query = { ...filters, limit: pageSize, ...pairs(metadata) };
    return reads.list(this.#servers, "/v1/accounts", query, parseAccount<ListedAccount>);
  }

  /** Yields each entry after a stamp once, and then waits for new ones. */
  follow(options: { after?: string } = {}): AsyncGenerator<Entry | Restored> {
    return reads.follow(this.#servers, known(options, "after").after ?? "0");
  }

  #entries(path: string, query: Query): AsyncGenerator<Entry> {
    return reads.list(this.#servers, path, query, parseEntry<Entry>);
  }
}

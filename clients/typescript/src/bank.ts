// The client, with one method for each call.

/// <reference lib="esnext.disposable" preserve="true" />

import type { OutcomeUnknown, Refused } from "./errors.js";
import {
  type BankOptions,
  type CallOptions,
  type FollowOptions,
  type ListOptions,
  type WriteOptions,
  known,
} from "./options.js";
import * as paths from "./paths.js";
import { Read, follow, list } from "./reads.js";
import * as records from "./records.js";
import type {
  Account,
  Balances,
  Books,
  Entry,
  Hold,
  ListedAccount,
  Listing,
  Metadata,
  Receipt,
  Restored,
  Stamp,
  Sums,
} from "./records.js";
import * as rules from "./rules.js";
import { Servers } from "./servers.js";
import type { Write } from "./writes.js";

type Order = "asc" | "desc";
type PastOptions = CallOptions & { at?: string };

const PAGING = ["cursor", "pageSize"];

/** A client of the servers at `urls`. */
export class Bank {
  readonly #servers: Servers;

  constructor(urls: string | readonly string[], options: BankOptions = {}) {
    this.#servers = new Servers(
      urls,
      known(options, "timeout", "connections", "user", "password", "ca", "cert", "key"),
    );
  }

  /** Ends all calls. */
  close(): Promise<void> {
    this.#servers.close();
    return Promise.resolve();
  }

  /** Closes a bank that was declared with `await using`. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Sends a write until it has a result, and returns its stamp. It throws `Refused` or `OutcomeUnknown` otherwise. */
  async execute(write: Write, options: WriteOptions = {}): Promise<Stamp> {
    return (await this.submit(write, options)).stamp;
  }

  /** Like `execute` for many writes, in batches and in order. It returns errors instead of throwing. */
  async executeAll(writes: Iterable<Write>, options: WriteOptions = {}): Promise<(Stamp | Refused | OutcomeUnknown)[]> {
    return (await this.submitAll(writes, options)).map((result) => (result instanceof Error ? result : result.stamp));
  }

  /** Like `execute`, but also tells whether the stamp is a replay. */
  async submit(write: Write, options: WriteOptions = {}): Promise<Receipt> {
    return rules.submit(this.#servers, write, known(options, "keepKey", "timeout", "signal"));
  }

  async submitAll(
    writes: Iterable<Write>,
    options: WriteOptions = {},
  ): Promise<(Receipt | Refused | OutcomeUnknown)[]> {
    return rules.submitAll(this.#servers, writes, known(options, "keepKey", "timeout", "signal"));
  }

  /** Returns null once the write can never take effect, or its stamp if it has done so after all. */
  async giveUp(write: Write, options: CallOptions = {}): Promise<Stamp | null> {
    return rules.giveUp(this.#servers, write, known(options, "timeout", "signal"));
  }

  async account(account: string, options: CallOptions = {}): Promise<Account> {
    return new Read(paths.ofAccount(account), records.parseAccount, options).run(this.#servers);
  }

  async hold(account: string, key: string, options: CallOptions = {}): Promise<Hold> {
    return new Read(paths.ofHold(account, key), records.parseHold, options).run(this.#servers);
  }

  async entry(stamp: Stamp, options: CallOptions = {}): Promise<Entry> {
    return new Read(paths.ofEntry(stamp), records.parseEntry, options).run(this.#servers);
  }

  /** Returns the entries under a key. */
  async lookup(account: string, key: string, options: CallOptions = {}): Promise<Entry[]> {
    return (await new Read(paths.ofKey(account, key), records.parseEntries, options).run(this.#servers)).items;
  }

  async balances(accounts: readonly string[], options: PastOptions = {}): Promise<Balances> {
    const names = [accounts].flat().map((name): [string, string] => ["account", name]);
    return new Read("/v1/balances", records.parseBalances, options, ["at"], names).run(this.#servers);
  }

  async books(options: PastOptions & { currency?: string } = {}): Promise<Books> {
    return new Read("/v1/books", records.parseBooks, options, ["currency", "at"]).run(this.#servers);
  }

  async sum(prefix: string, options: PastOptions = {}): Promise<Sums> {
    return new Read("/v1/sum", records.parseSums, options, ["at"], [["prefix", prefix]]).run(this.#servers);
  }

  /** Returns the OpenAPI document. */
  async description(options: CallOptions = {}): Promise<Record<string, unknown>> {
    return new Read("/v1/openapi.json", records.parseDescription, options).run(this.#servers);
  }

  statement(
    account: string,
    options: ListOptions & { since?: string; until?: string; order?: Order } = {},
  ): Listing<Entry> {
    return this.#entries(`${paths.ofAccount(account)}/statement`, options, "since", "until", "order");
  }

  /** `wait` is the number of seconds to wait while there is no entry. */
  journal(
    options: ListOptions & { after?: string | null; until?: string; order?: Order; wait?: number } = {},
  ): Listing<Entry> {
    return this.#entries("/v1/journal", options, "after", "until", "order", "wait");
  }

  /** Lists the entries with a reference, with some metadata, or with both. */
  find(options: ListOptions & { ref?: string; metadata?: Metadata; since?: string }): Listing<Entry> {
    return this.#entries("/v1/transactions", options, "ref", "metadata", "since");
  }

  /** Lists the open holds. */
  holds(options: ListOptions & { account?: string } = {}): Listing<Entry> {
    return this.#entries("/v1/holds", options, "account");
  }

  accounts(
    options: ListOptions & { prefix?: string; currency?: string; metadata?: Metadata; at?: string } = {},
  ): Listing<ListedAccount> {
    const names = ["prefix", "currency", "metadata", "at", ...PAGING];
    return list(this.#servers, new Read("/v1/accounts", records.parseAccounts, options, names));
  }

  /** Yields each entry after a stamp once, and then waits for new ones until the client is closed. */
  follow(options: FollowOptions = {}): AsyncGenerator<Entry | Restored> {
    return follow(this.#servers, { ...known(options, "after", "pageSize", "timeout", "signal") });
  }

  #entries(path: string, options: ListOptions, ...names: string[]): Listing<Entry> {
    return list(this.#servers, new Read(path, records.parseEntries, options, [...names, ...PAGING]));
  }
}

// Reads one answer, the pages of a list, or the stream.

import { Call, type Request } from "./calls.js";
import { Unavailable } from "./errors.js";
import { type CallOptions, type FollowOptions, known, plain } from "./options.js";
import { type Entry, type Json, type Listing, type Page, type Restored, type Stamp, parseEntries } from "./records.js";
import type { Server, Servers } from "./servers.js";

/**
 * The seconds for which a server waits for new entries of the stream. A server that hangs is noticed that much later
 * than otherwise.
 */
const WAIT = 1;

/** For these options, undefined is the default. As a filter, it would list what belongs to other customers. */
const NO_FILTERS = ["cursor", "pageSize", "after", "order"];
const HTTP_NAMES: Record<string, string> = { since: "from", until: "to", pageSize: "limit" };

type Parameter = [name: string, value: unknown];

/** A checked read. `names` are the options that become parameters, and `required` are its other ones. */
export class Read<T> {
  readonly #path: string;
  readonly #parse: (json: Json) => T;
  readonly #options: CallOptions & { wait?: number };
  readonly #query = new URLSearchParams();

  constructor(
    path: string,
    parse: (json: Json) => T,
    options: CallOptions,
    names: string[] = [],
    required: Parameter[] = [],
  ) {
    this.#path = path;
    this.#parse = parse;
    this.#options = { ...known(options, ...names, "timeout", "signal") };

    for (const [name, value] of [...required, ...Object.entries(options).filter(([name]) => names.includes(name))]) {
      if (!((value === undefined || value === null) && NO_FILTERS.includes(name))) this.#add(name, value);
    }
  }

  #add(name: string, value: unknown): void {
    if (value === undefined || value === null) {
      throw new TypeError(`${name} is ${value}; give it a value, or leave it out`);
    } else if (name === "metadata") {
      for (const [label, text] of Object.entries(plain(value) as Json)) this.#add(`metadata[${label}]`, text);
    } else if (name === "wait") {
      this.#query.append(name, String(Math.round(1000 * (value as number))));
    } else {
      this.#query.append(HTTP_NAMES[name] ?? name, value as string);
    }
  }

  request(cursor?: string): Request<T> {
    const query = new URLSearchParams(this.#query);
    if (cursor !== undefined) query.set("cursor", cursor);
    const target = query.size > 0 ? `${this.#path}?${query.toString()}` : this.#path;
    return { method: "GET", target, parse: this.#parse, wait: this.#options.wait };
  }

  async run(servers: Servers, cursor?: string): Promise<T> {
    const { timeout, wait = 0 } = this.#options;
    const call = new Call(servers, Unavailable, this.#options);
    // Unless the caller has set a limit, the time in which there is nothing to read is no delay.
    if (timeout === undefined) call.deadline += wait;
    return call.send(this.request(cursor));
  }
}

export function list<T>(servers: Servers, read: Read<Page<T>>): Listing<T> {
  async function* items() {
    let cursor: string | undefined;
    do {
      const page = await read.run(servers, cursor);
      for (const item of page.items) yield item;
      cursor = page.next ?? undefined;
    } while (cursor !== undefined);
  }
  return Object.assign(items(), { page: () => read.run(servers) });
}

export async function* follow(servers: Servers, options: FollowOptions): AsyncGenerator<Entry | Restored> {
  const restores = new Set<Stamp>();
  let after = options.after;
  // The stream stays with one server, so that it does not wait for each one that hangs.
  let server: Server | undefined;

  while (!servers.closed.aborted) {
    const call = new Call(servers, Unavailable, options);
    call.deadline += WAIT;
    call.server = server;
    const query: FollowOptions & { wait: number } = { after, wait: WAIT, pageSize: options.pageSize ?? 1000 };
    const read = new Read("/v1/journal", parseEntries, query, Object.keys(query));

    try {
      for (const found of (await call.send(read.request())).items) {
        if (call.isAborted()) throw call.ended();
        // The entry of a restore comes again after the rewind, and is an ordinary entry then.
        if (found.backup !== undefined && !restores.has(found.stamp)) {
          restores.add(found.stamp);
          after = found.backup;
          yield { type: "restored", backup: found.backup };
          break;
        }
        after = found.stamp;
        yield found;
      }
    } catch (error) {
      if (!(error instanceof Unavailable && servers.closed.aborted)) throw error;
    }
    server = call.server;
  }
}

// Reads one answer, or the pages of a list.

import { Refused, Unavailable } from "./errors.js";
import * as paths from "./paths.js";
import { type Entry, type Json, type Restored, type Stamp, parseEntry } from "./records.js";
import { type Query, Retries, type Servers } from "./servers.js";

/** The seconds for which a server waits for new entries of the stream. */
const WAIT = 10;

export async function get(servers: Servers, path: string, query: Query = {}, wait = 0): Promise<Json> {
  const answer = await servers.send({ path, query, wait }, new Retries(servers.timeout + wait, Unavailable));
  if (answer instanceof Refused) throw answer;
  return answer;
}

export async function* list<T>(servers: Servers, path: string, query: Query, parse: (json: Json) => T) {
  let cursor: string | undefined;
  do {
    const page = await get(servers, path, { ...query, cursor });
    for (const item of page.data as Json[]) yield parse(item);
    cursor = (page.next as string | null) ?? undefined;
  } while (cursor !== undefined);
}

export async function entry(servers: Servers, stamp: Stamp): Promise<Entry> {
  return parseEntry(await get(servers, paths.ofEntry(stamp)));
}

export async function lookup(servers: Servers, account: string, key: string): Promise<Entry[]> {
  const page = await get(servers, paths.ofKey(account, key));
  return (page.data as Json[]).map((item) => parseEntry(item));
}

export async function* follow(servers: Servers, cursor: string): AsyncGenerator<Entry | Restored, never> {
  const reported = new Set<Stamp>();
  for (;;) {
    const page = await get(servers, "/v1/journal", { after: cursor, wait: 1000 * WAIT, limit: 1000 }, WAIT);
    for (const item of page.data as Json[]) {
      const found = parseEntry(item);
      // The entry of a restore comes again after the rewind, and is an ordinary entry then.
      if (found.backup !== undefined && !reported.has(found.stamp)) {
        reported.add(found.stamp);
        cursor = found.backup;
        yield { type: "restored", backup: found.backup };
        break;
      }
      cursor = found.stamp;
      yield found;
    }
  }
}

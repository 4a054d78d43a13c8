// Reads the journal with the stream methods of ioredis and node-redis.
// Prints a line for each library and protocol.

import { deepEqual } from "node:assert/strict";

import { Redis } from "ioredis";
import { createClient } from "redis";

const url = process.env.BANK_URL;
const report = (count, last, payment, line) =>
  console.log(`${count}`, last, payment.memo, JSON.parse(payment.transfers)[0].amount, line.balance);

for (const protocol of [2, 3]) {
  const bank = new Redis(url, { protocol });
  const object = (flat) => Object.fromEntries(flat.flatMap((name, at) => (at % 2 ? [] : [[name, flat[at + 1]]])));
  const entries = await bank.xrange("journal", "-", "+");
  const [last, payment] = [entries.at(-1)[0], object(entries.at(-1)[1])];
  deepEqual(await bank.xrevrange("journal", "+", "-"), [...entries].reverse());
  deepEqual(await bank.xread("COUNT", 2, "STREAMS", "journal", 0), [["journal", entries.slice(0, 2)]]);
  deepEqual(await bank.xread("BLOCK", 1, "STREAMS", "journal", last), null);
  const [[, line]] = await bank.xrevrange(payment.account, "+", "-", "COUNT", 1);
  report(entries.length, last, payment, object(line));
  await bank.quit();
}

for (const RESP of [2, 3]) {
  const bank = await createClient({ url, RESP }).connect();
  const entries = await bank.xRange("journal", "-", "+");
  const { id: last, message: payment } = entries.at(-1);
  deepEqual(await bank.xRevRange("journal", "+", "-"), [...entries].reverse());
  const read = await bank.xRead({ key: "journal", id: "0-0" }, { COUNT: 2 });
  const stamps = read[0].messages.map(({ id }) => id);
  deepEqual(stamps, [entries[0].id, entries[1].id]);
  deepEqual(await bank.xRead({ key: "journal", id: "$" }, { BLOCK: 1 }), null);
  const [{ message: line }] = await bank.xRevRange(payment.account, "+", "-", { COUNT: 1 });
  report(entries.length, last, payment, line);
  await bank.close();
}

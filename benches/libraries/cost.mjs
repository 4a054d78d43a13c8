// Measures one load for cost.py, and prints the microseconds of CPU for each item.

import assert from "node:assert";
import { Buffer } from "node:buffer";
import console from "node:console";
import { randomUUID } from "node:crypto";
import http from "node:http";
import { argv, cpuUsage } from "node:process";
import { URL } from "node:url";

import { Bank, transfer } from "../../clients/typescript/dist/index.js";

const [PAYER, SHOP] = ["bench-payer/BENCH", "bench-shop/BENCH"];
const TASKS = 128;
const BATCH = 1000;
const [side, load, url, count, start] = argv.slice(2);

const agent = new http.Agent({ keepAlive: true });
const { hostname, port } = new URL(url);

function send(method, path, body, key = "") {
  const headers = body ? { "Content-Type": "application/json", "Idempotency-Key": key } : {};
  return new Promise((resolve, reject) => {
    const request = http.request({ hostname, port, method, path, headers, agent }, (response) => {
      const parts = [];
      response.on("data", (part) => parts.push(part));
      response.on("end", () => resolve(JSON.parse(Buffer.concat(parts).toString())));
    });
    request.on("error", reject).end(JSON.stringify(body));
  });
}

const barePayment = () => ({ account: PAYER, transfers: [{ from: PAYER, to: SHOP, amount: String(1n) }] });

const bare = {
  pay: async (key) => (await send("POST", "/v1/transactions", barePayment(), key)).stamp,

  async payAll(keys) {
    const stamps = [];
    while (stamps.length < keys.length) {
      const part = keys.slice(stamps.length, stamps.length + BATCH);
      const requests = part.map((key) => ({ path: "/v1/transactions", key, body: barePayment() }));
      for (const { body } of (await send("POST", "/v1/batch", { requests })).responses) stamps.push(body.stamp);
    }
    return stamps;
  },

  async follow(count) {
    const stamps = [];
    while (stamps.length < count) {
      const page = await send("GET", `/v1/journal?after=${stamps.at(-1) ?? start}&wait=1000&limit=${BATCH}`);
      for (const entry of page.data) stamps.push(entry.stamp);
    }
    return stamps.slice(0, count);
  },
};

const bank = new Bank(url);
const payment = (key) => transfer(key, PAYER, SHOP, 1n);

const library = {
  pay: (key) => bank.execute(payment(key)),

  payAll: (keys) => bank.executeAll(keys.map(payment)),

  async follow(count) {
    const stamps = [];
    for await (const entry of bank.follow({ after: start })) {
      if (stamps.push(entry.stamp) === count) break;
    }
    return stamps;
  },
};

async function runLoad(client, keys) {
  if (load === "batches") return client.payAll(keys);
  if (load === "stream") return client.follow(keys.length);

  const left = keys.values();
  const stamps = [];
  const paySome = async () => {
    for (const key of left) stamps.push(await client.pay(key));
  };
  await Promise.all(Array.from({ length: load === "concurrent" ? TASKS : 1 }, paySome));
  return stamps;
}

async function measure() {
  const keys = Array.from({ length: Number(count) }, () => randomUUID());
  const begun = cpuUsage();
  const stamps = await runLoad(side === "bare" ? bare : library, keys);
  const { user, system } = cpuUsage(begun);
  assert(new Set(stamps).size === keys.length && stamps.every((stamp) => typeof stamp === "string"));
  return (user + system) / keys.length;
}

// A first run opens the connections, and lets the compiler warm up.
await measure();
console.log(await measure());
await bank.close();

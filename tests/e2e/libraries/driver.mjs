// Makes the calls that a test types, with the TypeScript library. See mod.rs for the lines.

import console from "node:console";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { stdin } from "node:process";
import { createInterface } from "node:readline";

import * as library from "../../../clients/typescript/dist/index.js";

const camelCase = (name) => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
const snakeCase = (name) => name.replace(/(?<=[a-z])[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
const mapEntries = (object, change) => Object.fromEntries(Object.entries(object).map(change));

const CANCELLED = new Error("the test has cancelled the call");
const CHANNELS = ["shardpaxosbank:attempt", "shardpaxosbank:retry"];

function argument(value) {
  if (Array.isArray(value)) return value.map(argument);
  if (value?.write) return library[camelCase(value.write[0])](...all(value.write[1], value.write[2]));
  if (value?.half) return "\ud83d";
  if (value?.undefined) return undefined;
  if (typeof value?.big === "string") return BigInt(value.big);
  return value?.constructor === Object ? mapEntries(value, ([name, field]) => [name, argument(field)]) : value;
}

function all(positional, named) {
  return [...argument(positional), mapEntries(named, ([name, value]) => [camelCase(name), argument(value)])];
}

function plain(value) {
  if (value instanceof library.Refused) {
    const original = value.field ? { field: value.field, stamp: value.stamp } : {};
    return { error: value.name, code: value.code, final: value.final, ...original };
  }
  if (value?.cause === CANCELLED && value instanceof library.BankError) return { error: "interrupted" };
  if (value instanceof library.BankError) return { error: value.name, detail: value.message };
  if (Array.isArray(value)) return value.map(plain);
  if (typeof value === "bigint") return `${value}n`;
  if (typeof value !== "object" || value === null) return value;
  return mapEntries(value, ([name, field]) => [snakeCase(name), plain(field)]);
}

async function take(items, count) {
  const taken = [];
  while (taken.length < count) {
    const { done, value } = await items.next();
    if (done) break;
    taken.push(value);
  }
  return taken;
}

let bank;
let stream;
let started = [];
let controller = new globalThis.AbortController();
const events = [];
const record = (event) => events.push({ ...event, attempt: BigInt(event.attempt), cause: event.cause ?? null });

async function run(name, positional, named) {
  switch (name) {
    case "connect":
      bank = new library.Bank(...all(positional, named));
      return { codes: [...Object.keys(library.Refused.byCode), ...library.TEMPORARY_CODES] };
    case "follow":
      stream = bank.follow(...all(positional, named));
      return null;
    case "take":
      return take(stream, positional[0]);
    case "page":
      return bank[positional[0]](...all(positional.slice(1), named)).page();
    case "start":
      for (const [name, given, named] of positional) {
        started.push(result(name, given, { ...named, signal: controller.signal }));
      }
      return null;
    case "cancel":
      controller.abort(CANCELLED);
      controller = new globalThis.AbortController();
      return null;
    case "join":
      return Promise.all(started).finally(() => (started = []));
    case "listen":
      for (const channel of CHANNELS) subscribe(channel, record);
      return null;
    case "events":
      for (const channel of CHANNELS) unsubscribe(channel, record);
      return events;
  }

  const value = await bank[camelCase(name)](...all(positional, named));
  return value?.[Symbol.asyncIterator] ? take(value, Infinity) : (value ?? null);
}

function result(...line) {
  return run(...line).catch((error) => {
    if (error instanceof TypeError || error instanceof RangeError) return { error: "argument" };
    if (error instanceof library.BankError) return error;
    throw error;
  });
}

for await (const line of createInterface({ input: stdin })) {
  console.log(JSON.stringify(plain(await result(...JSON.parse(line)))));
}

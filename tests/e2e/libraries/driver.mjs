// Makes the calls that a test types, with the TypeScript library. See mod.rs for the lines.

import console from "node:console";
import { stdin } from "node:process";
import { createInterface } from "node:readline";

import * as library from "../../../clients/typescript/dist/index.js";

const camelCase = (name) => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
const snakeCase = (name) => name.replace(/(?<=[a-z])[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
const mapEntries = (object, change) => Object.fromEntries(Object.entries(object).map(change));

function argument(value) {
  if (Array.isArray(value)) return value.map(argument);
  if (value?.write) return library[camelCase(value.write[0])](...all(value.write[1], value.write[2]));
  if (value?.half) return "\ud83d";
  return typeof value?.big === "string" ? BigInt(value.big) : value;
}

function all(positional, named) {
  return [...argument(positional), mapEntries(named, ([name, value]) => [camelCase(name), argument(value)])];
}

function plain(value) {
  if (value instanceof library.Refused) return { error: value.name, code: value.code, final: value.final };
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

async function run(name, positional, named) {
  if (name === "take") return take(stream, positional[0]);
  if (name === "connect") {
    bank = new library.Bank(...all(positional, named));
    return { codes: [...Object.keys(library.Refused.byCode), ...library.TEMPORARY_CODES] };
  }

  const result = await bank[camelCase(name)](...all(positional, named));
  if (name !== "follow") return result?.[Symbol.asyncIterator] ? take(result, Infinity) : result;
  stream = result;
  return null;
}

for await (const line of createInterface({ input: stdin })) {
  const result = await run(...JSON.parse(line)).catch((error) => {
    if (error instanceof TypeError || error instanceof RangeError) return { error: "argument" };
    if (error instanceof library.BankError) return error;
    throw error;
  });
  console.log(JSON.stringify(plain(result)));
}

// Turns names and keys into parts of a URL, and refuses those that would change on the way.

import { plain } from "./options.js";

const MAX_KEY_BYTES = 128;

export function checkedKey(key: string): string {
  if (typeof key !== "string") throw new TypeError(`a key is a text, not ${String(key)}`);
  const bytes = Buffer.byteLength(key);
  if (bytes === 0 || bytes > MAX_KEY_BYTES) {
    throw new RangeError(`a key has 1 to ${MAX_KEY_BYTES} bytes, unlike '${key}'; hash a longer one`);
  }
  if (/^[ \t\n\f\r"]|[ \t\n\f\r]$|^\.\.?$/.test(key)) {
    throw new RangeError(`HTTP would change the key '${key}'; remove the spaces, quotes or dots around it`);
  }
  return plain(key);
}

function segment(text: string): string {
  if (typeof text !== "string") throw new TypeError(`a key or a stamp is a text, not ${String(text)}`);
  if (["", ".", ".."].includes(text)) throw new RangeError(`a URL cannot name '${text}'`);
  return encodeURIComponent(plain(text));
}

export const currencyOf = (account: string) => account.slice(account.lastIndexOf("/") + 1);

export function ofAccount(account: string): string {
  const slash = account.lastIndexOf("/");
  if (slash < 1) throw new RangeError(`'${account}' is no account; write its name and its currency, as in alice/EUR`);
  return `/v1/accounts/${segment(account.slice(0, slash))}/${segment(currencyOf(account))}`;
}

export const ofKey = (account: string, key: string) => `${ofAccount(account)}/keys/${segment(key)}`;

export const ofHold = (account: string, key: string) => `${ofAccount(account)}/holds/${segment(key)}`;

export const ofEntry = (stamp: string) => `/v1/transactions/${segment(stamp)}`;

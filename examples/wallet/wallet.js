// The wallet of docs/guides/wallet.md with ioredis. A second run changes nothing.
//
// npm ci && BANK_URL=redis://127.0.0.1:7101 node wallet.js

import console from "node:console";
import { env } from "node:process";
import { setTimeout as sleep } from "node:timers/promises";

import { Redis, ReplyError } from "ioredis";

const WEEK = 7 * 24 * 3600;
// These errors say nothing final about a request, so the program sends it again.
const TRY_AGAIN = ["UNKNOWN", "BUSY", "LOCKED", "NOQUORUM", "STORAGEFULL", "UNAVAILABLE"];
// These are reasons to decline a customer's payment.
const DECLINED = ["INSUFFICIENT", "FROZEN", "CLOSED", "CANCELLED", "NOHOLD", "ABOVEHOLD"];

const url = env.BANK_URL ?? "redis://127.0.0.1:7101";
// Balances arrive as strings, because a JavaScript number has too few bits for the largest ones.
const bank = new Redis(url, { stringNumbers: true, commandTimeout: 30_000 });
bank.on("error", (error) => console.error(`reconnecting: ${error.message}`));

const firstWord = (error) => error.message.split(" ")[0];

/** Repeats a request until it has a definite reply. Its key makes that safe. */
async function send(...request) {
  const deadline = Date.now() + 60_000;
  for (;;) {
    try {
      return await bank.call(...request);
    } catch (error) {
      const isDefinite = error instanceof ReplyError && !TRY_AGAIN.includes(firstWord(error));
      // After the deadline the outcome is still open. A later run finds it under the same key.
      if (isDefinite || Date.now() > deadline) throw error;
      console.error(`sending ${request[0]} again: ${error.message}`);
    }
    await sleep(100);
  }
}

/**
 * Sends a request under a key of the account `owner`. No other request may use that key.
 * Returns its stamp, or null if it will never take effect.
 */
async function pay(owner, key, ...request) {
  const payment = [...request, "KEY", key];
  try {
    return await send(...payment);
  } catch (error) {
    if (!DECLINED.includes(firstWord(error))) throw error;
  }
  // An earlier attempt whose reply got lost may still be on its way. CANCEL rules it out.
  try {
    await send("CANCEL", owner, "KEY", key);
  } catch (error) {
    if (firstWord(error) !== "IDREUSED") throw error;
    // That attempt has taken effect, and a repetition gets its stamp.
    return send(...payment);
  }
  return null;
}

const report = (step, stamp) => console.log(step, stamp ?? "declined");

/** Reserves money and captures the final price. Returns whether the shop was paid. */
async function payByCard() {
  const held = await pay("alice/EUR", "order-17", "HOLD", "alice/EUR", "shop/EUR", 4000, "TTL", WEEK);
  report("authorize", held);
  if (!held) return false;

  // The capture needs its own key. The hold's key is used, so it can no longer be cancelled.
  const post = ["POST", "alice/EUR", "shop/EUR", 3500];
  const fee = ["TRANSFER", "shop/EUR", "fees/EUR", 70];
  const capture = ["TRANSACT", "alice/EUR", "HOLD", "order-17", ...post, ...fee];
  const captured = await pay("alice/EUR", "capture-17", ...capture);
  if (!captured) await send("VOID", "alice/EUR", "HOLD", "order-17", "KEY", "release-17");
  report("capture", captured);
  return captured !== null;
}

const accounts = ["alice/EUR", "alice/USD", "shop/EUR", "fees/EUR", "fx/EUR", "fx/USD"];
for (const account of accounts) {
  const limit = account.startsWith("fx/") ? "NONE" : 0;
  console.log("open", await send("OPEN", account, "LIMIT", limit));
}

// The payment provider delivers its webhook twice.
for (let delivery = 0; delivery < 2; delivery++) {
  console.log("deposit", await send("DEPOSIT", "alice/EUR", 10000, "KEY", "event-1001", "MEMO", "top-up"));
}

if (await payByCard()) {
  const refund = ["TRANSFER", "shop/EUR", "alice/EUR", 1000];
  const feeBack = ["TRANSFER", "fees/EUR", "shop/EUR", 20];
  report("refund", await pay("shop/EUR", "refund-17", "TRANSACT", "shop/EUR", ...refund, ...feeBack));
  report("payout", await pay("shop/EUR", "payout-1", "WITHDRAW", "shop/EUR", 2450));
  // Like a deposit, a chargeback has already happened elsewhere, so it is never cancelled.
  console.log("chargeback", await send("TRANSFER", "shop/EUR", "alice/EUR", 2500, "KEY", "dispute-17", "FORCE"));
}

const sell = ["TRANSFER", "alice/EUR", "fx/EUR", 5000];
const buy = ["TRANSFER", "fx/USD", "alice/USD", 5400];
report("exchange", await pay("alice/EUR", "quote-5", "TRANSACT", "alice/EUR", ...sell, ...buy));

console.log("overdraft", await send("LIMIT", "alice/EUR", 20000, "KEY", "credit-1"));
for (const order of ["order-18", "order-19"]) {
  report(order, await pay("alice/EUR", order, "TRANSFER", "alice/EUR", "shop/EUR", 15000));
}

for (const account of [...accounts, "world/EUR"]) {
  console.log(account, await send("BALANCE", account));
}
bank.disconnect();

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
const DECLINED = ["INSUFFICIENT", "FROZEN", "CLOSED", "CANCELLED"];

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

/** Returns the stamp of a payment, or "declined" if it will never take effect. */
async function pay(key, payer, payee, amount) {
  const payment = ["TRANSFER", payer, payee, amount, "KEY", key];
  try {
    return await send(...payment);
  } catch (error) {
    if (!DECLINED.includes(firstWord(error))) throw error;
  }
  // An earlier attempt whose reply got lost may still be on its way. CANCEL rules it out.
  try {
    await send("CANCEL", payer, "KEY", key);
  } catch (error) {
    if (firstWord(error) !== "IDREUSED") throw error;
    // That attempt has taken effect, and a repetition gets its stamp.
    return send(...payment);
  }
  return "declined";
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

console.log("authorize", await send("HOLD", "alice/EUR", "shop/EUR", 4000, "KEY", "order-17", "TTL", WEEK));
const capture = ["POST", "alice/EUR", "shop/EUR", 3500];
const fee = ["TRANSFER", "shop/EUR", "fees/EUR", 70];
console.log("capture", await send("TRANSACT", "alice/EUR", "KEY", "order-17", ...capture, ...fee));

const refund = ["TRANSFER", "shop/EUR", "alice/EUR", 1000];
const feeBack = ["TRANSFER", "fees/EUR", "shop/EUR", 20];
console.log("refund", await send("TRANSACT", "shop/EUR", "KEY", "refund-17", ...refund, ...feeBack));

console.log("payout", await send("WITHDRAW", "shop/EUR", 2450, "KEY", "payout-1"));
console.log("chargeback", await send("TRANSFER", "shop/EUR", "alice/EUR", 2500, "KEY", "dispute-17", "FORCE"));

const sell = ["TRANSFER", "alice/EUR", "fx/EUR", 5000];
const buy = ["TRANSFER", "fx/USD", "alice/USD", 5400];
console.log("exchange", await send("TRANSACT", "alice/EUR", "KEY", "quote-5", ...sell, ...buy));

console.log("overdraft", await send("LIMIT", "alice/EUR", 20000, "KEY", "credit-1"));
for (const order of ["order-18", "order-19"]) {
  console.log(order, await pay(order, "alice/EUR", "shop/EUR", 15000));
}

for (const account of [...accounts, "world/EUR"]) {
  console.log(account, await send("BALANCE", account));
}
bank.disconnect();

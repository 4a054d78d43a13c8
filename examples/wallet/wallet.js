// The wallet of docs/guides/wallet.md with the TypeScript library. A second run changes nothing.

import console from "node:console";
import { env } from "node:process";

import {
  Bank,
  IdReused,
  Refused,
  deposit,
  hold,
  openAccount,
  postHold,
  setLimit,
  transact,
  transfer,
  voidHold,
  withdraw,
} from "shardpaxosbank";

const WEEK = 7 * 24 * 3600;

const urls = (env.BANK_URL ?? "http://127.0.0.1:7101").split(",");
await using bank = new Bank(urls, { user: "wallet", password: env.BANK_PASSWORD });

const move = (sender, receiver, amount) => ({ sender, receiver, amount });

/** Returns whether the payment was made. After any error, run the program again. */
async function pay(step, payment) {
  try {
    console.log(step, await bank.execute(payment));
    return true;
  } catch (error) {
    // A key that was used for another request may have paid.
    if (!(error instanceof Refused && error.final) || error instanceof IdReused) throw error;
    console.log(step, "declined");
    return false;
  }
}

async function payByCard() {
  if (!(await pay("authorize", hold("order-17", "alice/EUR", "shop/EUR", 4000n, { ttl: WEEK })))) return false;
  const fee = { transfers: [move("shop/EUR", "fees/EUR", 70n)] };
  if (await pay("capture", postHold("capture-17", "order-17", "alice/EUR", "shop/EUR", 3500n, fee))) return true;
  await bank.execute(voidHold("release-17", "order-17", "alice/EUR"));
  return false;
}

const accounts = ["alice/EUR", "alice/USD", "shop/EUR", "fees/EUR", "fx/EUR", "fx/USD"];
for (const name of accounts) {
  console.log("open", await bank.execute(openAccount("open", name, { limit: name.startsWith("fx/") ? "none" : 0n })));
}

// The provider delivers its webhook twice.
for (let delivery = 0; delivery < 2; delivery++) {
  const topUp = deposit("event-1001", "alice/EUR", 10000n, { memo: "top-up" });
  console.log("deposit", await bank.execute(topUp));
}

if (await payByCard()) {
  const refund = [move("shop/EUR", "alice/EUR", 1000n), move("fees/EUR", "shop/EUR", 20n)];
  await pay("refund", transact("refund-17", "shop/EUR", refund));
  await pay("payout", withdraw("payout-1", "shop/EUR", 2450n));
  const chargeback = transfer("dispute-17", "shop/EUR", "alice/EUR", 2500n, { force: true });
  console.log("chargeback", await bank.execute(chargeback, { keepKey: true }));
}

const exchange = [move("alice/EUR", "fx/EUR", 5000n), move("fx/USD", "alice/USD", 5400n)];
await pay("exchange", transact("quote-5", "alice/EUR", exchange));

console.log("overdraft", await bank.execute(setLimit("credit-1", "alice/EUR", 20000n)));
for (const order of ["order-18", "order-19"]) {
  await pay(order, transfer(order, "alice/EUR", "shop/EUR", 15000n));
}

for (const name of [...accounts, "world/EUR"]) {
  console.log(name, String((await bank.account(name)).balance));
}

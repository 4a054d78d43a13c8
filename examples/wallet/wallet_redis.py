"""The wallet of docs/guides/wallet.md with redis-py. A second run changes nothing.

BANK_URL=redis://127.0.0.1:7101 python3 wallet_redis.py
"""

import os
import sys
import time
from typing import Any

import redis

WEEK = 7 * 24 * 3600
# These errors say nothing final about a request, so the program sends it again.
TRY_AGAIN = {"UNKNOWN", "BUSY", "LOCKED", "NOQUORUM", "STORAGEFULL", "UNAVAILABLE"}
# These are reasons to decline a customer's payment.
DECLINED = {"INSUFFICIENT", "FROZEN", "CLOSED", "CANCELLED", "NOHOLD", "ABOVEHOLD"}

url = os.environ.get("BANK_URL", "redis://127.0.0.1:7101")
bank = redis.Redis.from_url(url, decode_responses=True, socket_timeout=30)


def first_word(error: Exception) -> str:
    return str(error).partition(" ")[0]


def send(*request: str | int) -> Any:
    """Repeats a request until it has a definite reply. Its key makes that safe."""
    deadline = time.monotonic() + 60
    while True:
        try:
            return bank.execute_command(*request)
        except redis.AuthenticationError:
            raise
        except (redis.ResponseError, redis.ConnectionError, redis.TimeoutError) as error:
            is_definite = isinstance(error, redis.ResponseError) and first_word(error) not in TRY_AGAIN
            # After the deadline the outcome is still open. A later run finds it under the same key.
            if is_definite or time.monotonic() > deadline:
                raise
            print(f"sending {request[0]} again: {error}", file=sys.stderr)
        time.sleep(0.1)


def pay(key: str, *request: str | int) -> str | None:
    """Sends a payment under its key. Returns its stamp, or None if it will never take effect."""
    try:
        return str(send(*request, "KEY", key))
    except redis.ResponseError as error:
        if first_word(error) not in DECLINED:
            raise
        return None


def report(step: str, stamp: str | None) -> None:
    print(step, stamp or "declined")


def pay_by_card() -> bool:
    """Reserves money and captures the final price. Returns whether the shop was paid."""
    held = pay("order-17", "HOLD", "alice/EUR", "shop/EUR", 4000, "TTL", WEEK)
    report("authorize", held)
    if not held:
        return False

    # The capture needs a key of its own, which a refusal can use up.
    post = ("POST", "alice/EUR", "shop/EUR", 3500)
    fee = ("TRANSFER", "shop/EUR", "fees/EUR", 70)
    captured = pay("capture-17", "TRANSACT", "alice/EUR", "HOLD", "order-17", *post, *fee)
    if not captured:
        send("VOID", "alice/EUR", "HOLD", "order-17", "KEY", "release-17")
    report("capture", captured)
    return captured is not None


def main() -> None:
    accounts = ["alice/EUR", "alice/USD", "shop/EUR", "fees/EUR", "fx/EUR", "fx/USD"]
    for account in accounts:
        limit = "NONE" if account.startswith("fx/") else 0
        print("open", send("OPEN", account, "LIMIT", limit))

    # The payment provider delivers its webhook twice.
    for _ in range(2):
        print("deposit", send("DEPOSIT", "alice/EUR", 10000, "KEY", "event-1001", "MEMO", "top-up"))

    if pay_by_card():
        refund = ("TRANSFER", "shop/EUR", "alice/EUR", 1000)
        fee_back = ("TRANSFER", "fees/EUR", "shop/EUR", 20)
        report("refund", pay("refund-17", "TRANSACT", "shop/EUR", *refund, *fee_back))
        report("payout", pay("payout-1", "WITHDRAW", "shop/EUR", 2450))
        # Like a deposit, a chargeback has already happened elsewhere, so it keeps its key.
        chargeback = ("TRANSFER", "shop/EUR", "alice/EUR", 2500, "FORCE")
        print("chargeback", send(*chargeback, "KEY", "dispute-17", "KEEPKEY"))

    sell = ("TRANSFER", "alice/EUR", "fx/EUR", 5000)
    buy = ("TRANSFER", "fx/USD", "alice/USD", 5400)
    report("exchange", pay("quote-5", "TRANSACT", "alice/EUR", *sell, *buy))

    print("overdraft", send("LIMIT", "alice/EUR", 20000, "KEY", "credit-1"))
    for order in ["order-18", "order-19"]:
        report(order, pay(order, "TRANSFER", "alice/EUR", "shop/EUR", 15000))

    for account in [*accounts, "world/EUR"]:
        print(account, send("BALANCE", account))


if __name__ == "__main__":
    main()

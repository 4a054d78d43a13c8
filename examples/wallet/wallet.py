"""The wallet of docs/guides/wallet.md with the Python library. A second run changes nothing."""

import os

from shardpaxosbank import (
    Bank,
    IdReused,
    Refused,
    Transfer,
    Write,
    deposit,
    hold,
    open_account,
    post_hold,
    set_limit,
    transact,
    transfer,
    void_hold,
    withdraw,
)

WEEK = 7 * 24 * 3600

urls = os.environ.get("BANK_URL", "http://127.0.0.1:7101").split(",")
password = os.environ.get("BANK_PASSWORD")
bank = Bank(urls, user="wallet", password=password) if password else Bank(urls)


def pay(step: str, payment: Write) -> bool:
    """Returns whether the payment was made. After any error, run the program again."""
    try:
        print(step, bank.execute(payment))
    except Refused as refusal:
        # A key that was used for another request may have paid.
        if not refusal.final or isinstance(refusal, IdReused):
            raise
        print(step, "declined")
        return False
    return True


def pay_by_card() -> bool:
    if not pay("authorize", hold("order-17", "alice/EUR", "shop/EUR", 4000, ttl=WEEK)):
        return False
    fee = Transfer("shop/EUR", "fees/EUR", 70)
    if pay("capture", post_hold("capture-17", "order-17", "alice/EUR", "shop/EUR", 3500, transfers=[fee])):
        return True
    bank.execute(void_hold("release-17", "order-17", "alice/EUR"))
    return False


def main() -> None:
    accounts = ["alice/EUR", "alice/USD", "shop/EUR", "fees/EUR", "fx/EUR", "fx/USD"]
    for name in accounts:
        print("open", bank.execute(open_account("open", name, limit="none" if name.startswith("fx/") else 0)))

    # The provider delivers its webhook twice.
    for _ in range(2):
        print("deposit", bank.execute(deposit("event-1001", "alice/EUR", 10000, memo="top-up")))

    if pay_by_card():
        refund = [Transfer("shop/EUR", "alice/EUR", 1000), Transfer("fees/EUR", "shop/EUR", 20)]
        pay("refund", transact("refund-17", "shop/EUR", refund))
        pay("payout", withdraw("payout-1", "shop/EUR", 2450))
        chargeback = transfer("dispute-17", "shop/EUR", "alice/EUR", 2500, force=True)
        print("chargeback", bank.execute(chargeback, keep_key=True))

    exchange = [Transfer("alice/EUR", "fx/EUR", 5000), Transfer("fx/USD", "alice/USD", 5400)]
    pay("exchange", transact("quote-5", "alice/EUR", exchange))

    print("overdraft", bank.execute(set_limit("credit-1", "alice/EUR", 20000)))
    for order in ["order-18", "order-19"]:
        pay(order, transfer(order, "alice/EUR", "shop/EUR", 15000))

    for name in [*accounts, "world/EUR"]:
        print(name, bank.account(name).balance)


if __name__ == "__main__":
    with bank:
        main()

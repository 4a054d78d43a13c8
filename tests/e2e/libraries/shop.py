"""Runs gunicorn with a web shop, which has used its client before the workers are forked."""

import json
import os
from collections.abc import Iterable
from wsgiref.types import StartResponse, WSGIEnvironment

from gunicorn.app.wsgiapp import WSGIApplication  # type: ignore[import-untyped]
from shardpaxosbank import Bank, Refused, deposit, open_account, transfer

bank = Bank(os.environ["BANK_URL"])


def application(request: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
    _, key, amount = request["PATH_INFO"].split("/")
    result: str | None
    try:
        result = bank.execute(transfer(key, "ann/EUR", "shop/EUR", int(amount)))
    except Refused as refusal:
        result = refusal.code
    start_response("200 OK", [])
    return [json.dumps({"result": result, "worker": os.getpid()}).encode()]


if __name__ == "__main__":
    WSGIApplication().run()
else:
    bank.execute_all([open_account("open", "ann/EUR"), open_account("open", "shop/EUR")])
    bank.execute(deposit("salary", "ann/EUR", 1000))

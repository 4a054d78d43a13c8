"""Reads the journal with the stream methods of redis-py, and prints a line for each protocol."""

import json
import os

import redis

# RESP3 came with redis-py 5.
for options in [{"protocol": 2}, {"protocol": 3}] if redis.VERSION[0] >= 5 else [{}]:
    bank = redis.Redis.from_url(os.environ["BANK_URL"], decode_responses=True, **options)
    entries = bank.xrange("journal")
    (first, _), (last, payment) = entries[0], entries[-1]
    assert bank.xrevrange("journal", count=2) == entries[:-3:-1]
    assert bank.xrange("journal", min=f"({first}") == entries[1:]
    assert bank.xread({"journal": "0-0"}, count=2) in ([["journal", entries[:2]]], {"journal": [entries[:2]]}, {"journal": entries[:2]})
    assert not bank.xread({"journal": last}) and not bank.xread({"journal": "$"}, block=1)
    [(_, line)] = bank.xrevrange(payment["account"], count=1)
    print(len(entries), last, payment["memo"], json.loads(payment["transfers"])[0]["amount"], line["balance"])

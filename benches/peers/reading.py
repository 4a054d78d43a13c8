"""The reads of an application, as `bank bench --queries` sends them, on the bank and its peers."""

from __future__ import annotations

import json
import re
from contextlib import ExitStack

import tigerbeetle
from bank import Bank
from common import Broken, Child, settle
from postgres import HERE, Postgres

READS = ["balance", "statement", "find", "holds", "accounts", "sum"]
LOADS = [*READS, "mix"]
PAYMENTS_PER_SECOND = 100
PAYMENTS_PER_USER = 10

# The requests per second, by load.
Rates = dict[str, float]


def of_bank(bank: Bank, users: int, clients: int, seconds: int, warm_up: int, http: bool) -> Rates:
    flags = ["--named", "--queries", f"--users={users}", f"--clients={clients}", *(["--http"] if http else [])]
    figures = json.loads(bank.run([*flags, f"--seconds={seconds}", f"--warm-up={warm_up}"]))
    return {load["load"]: load["requests_per_second"] for load in figures["loads"]}


def of_postgres(servers: Postgres, users: int, clients: int, seconds: int, warm_up: int) -> Rates:
    def pgbench(clients: int, seconds: int, weights: dict[str, int]) -> list[str]:
        command = ["pgbench", "-n", "-M", "prepared", "-c", str(clients), "-j", "1", "-T", str(seconds)]
        for script, weight in weights.items():
            command += ["-f", f"{HERE}/reads/{script}.pgbench@{weight}"]
        return [*command, "-D", f"users={users}", *servers.address(servers.ports[0])]

    def rate(weights: dict[str, int], seconds: int) -> float:
        output = servers.run([*pgbench(clients, seconds, weights), "postgres"], user=None)
        found = re.search(r"^tps = ([\d.]+)", output, re.MULTILINE)
        if not found:
            raise Broken(f"pgbench did not print its rate:\n{output}")
        return float(found[1])

    # Otherwise each query for a range of names is planned again, which takes as long as running it. The parallel plan
    # for a range of unknown size would start workers to read two rows.
    servers.ask("ALTER DATABASE postgres SET plan_cache_mode = force_generic_plan")
    servers.ask("ALTER DATABASE postgres SET max_parallel_workers_per_gather = 0")
    servers.ask("CHECKPOINT")
    settle(servers.place)
    rates = {}
    with ExitStack() as stack:
        program, *flags = pgbench(1, 86_400, {"pay": 1})
        command = [f"{servers.bin}/{program}", *flags, f"--rate={PAYMENTS_PER_SECOND}", "postgres"]
        payer = Child("pgbench", command, f"{servers.place}-payments.log")
        stack.callback(payer.stop)
        for load in LOADS:
            # Six reads with a weight of 3 each are nine times as frequent as payments.
            weights = dict.fromkeys(READS, 3) | {"pay": 2} if load == "mix" else {load: 1}
            rate(weights, warm_up)
            rates[load] = rate(weights, seconds)
        if payer.process.poll() is not None:
            raise Broken(f"PostgreSQL's payments have ended:\n{payer.last_words()}")

    if servers.ask("SELECT sum(balance) FROM account") != "0":
        raise Broken("PostgreSQL: the balances do not add up to 0")
    return rates


def of_tigerbeetle(place: str, users: int, clients: int) -> Rates:
    """Its benchmark has one query, which returns all transfers of an account."""
    with ExitStack() as stack:
        cluster = tigerbeetle.Cluster(place, stack)
        return {"statement": cluster.measure_queries(users, PAYMENTS_PER_USER * users, clients)}

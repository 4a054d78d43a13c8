"""TigerBeetle: three replicas with production settings, driven by its own benchmark."""

import json
import os
import re
import shutil
import tempfile
from contextlib import ExitStack
from functools import partial

from common import (
    ACCOUNTS,
    HOST,
    Broken,
    Child,
    Row,
    Unable,
    free_ports,
    if_reliable,
    output_of,
    own_children_us,
    settle,
)

REPLICAS = 3
# The benchmark knows no other cluster.
CLUSTER = "--cluster=0"
# A query returns at most 8,189 objects.
PAGE = 8000
QUERIES = 10_000


def executable() -> str:
    named = os.environ.get("TIGERBEETLE")
    if not named:
        raise Unable("set the variable TIGERBEETLE to the path of its executable")
    if not shutil.which(named):
        raise Unable(f"TIGERBEETLE names {named}, which is not an executable")
    return named


def version() -> str:
    return output_of([executable(), "version"], problem=Unable).split()[-1]


def measure(place: str, clients: int, transfers: int, random_ids: bool) -> Row:
    """Makes the transfers on new replicas, and checks them."""
    with ExitStack() as stack:
        cluster = Cluster(place, stack)
        row = cluster.measure(clients, transfers, random_ids)
        cluster.check()
        return row


class Cluster:
    """Three replicas. Without --development, they refuse to start where direct I/O is not available."""

    def __init__(self, place: str, stack: ExitStack) -> None:
        # The files stay until all runs have ended. Syncs would stall while the disk discards them.
        self.place = tempfile.mkdtemp(prefix="tigerbeetle-", dir=place)
        self.program = executable()
        self.addresses = "--addresses=" + ",".join(f"{HOST}:{port}" for port in free_ports(REPLICAS))
        files = [f"{self.place}/{n}.tigerbeetle" for n in range(REPLICAS)]
        for n, file in enumerate(files):
            output_of([self.program, "format", CLUSTER, f"--replica={n}", f"--replica-count={REPLICAS}", file])
        self.servers: list[Child] = []
        for n, file in enumerate(files):
            server = Child(f"TigerBeetle's replica {n}", [self.program, "start", self.addresses, file], f"{file}.log")
            stack.callback(server.stop)
            self.servers.append(server)
        for server in self.servers:
            server.wait_until("its listening", partial(listens, server))

    def measure(self, clients: int, transfers: int, random_ids: bool) -> Row:
        settle(self.place)
        flags = [f"--clients={clients}", f"--transfer-count={transfers}", f"--account-count={ACCOUNTS}"]
        flags += ["--account-distribution=uniform", f"--id-order={'random' if random_ids else 'tbid'}"]
        client_before, servers_before = own_children_us(), self.processor_us()
        # The benchmark fails unless every transfer is created. Its accounts keep their history by default.
        output = self.run("benchmark", [*flags, "--query-count=0"])
        client, servers = own_children_us() - client_before, self.processor_us() - servers_before
        rate, batch = figure(output, "load accepted"), figure(output, "transfer batch size")
        p50 = figure(output, "batch latency p50") * 1000
        p99 = if_reliable(figure(output, "batch latency p99") * 1000, transfers / batch)
        system = "TigerBeetle, random ids" if random_ids else "TigerBeetle"
        return Row(system, clients, rate, p50, p99, servers / transfers, client / transfers, batch, history=True)

    def measure_queries(self, accounts: int, transfers: int, clients: int) -> float:
        """Makes the transfers, and returns the rate at which the transfers of random accounts are then read."""
        settle(self.place)
        flags = [f"--clients={clients}", f"--transfer-count={transfers}", f"--account-count={accounts}"]
        output = self.run("benchmark", [*flags, "--account-distribution=uniform", f"--query-count={QUERIES}"])
        found = re.search(r"^(\d+) queries in ([\d.]+) s", output, re.MULTILINE)
        if not found:
            raise Broken(f"`tigerbeetle benchmark` did not print the duration of its queries:\n{output}")
        return int(found[1]) / float(found[2])

    def processor_us(self) -> float:
        return sum(server.processor_us() for server in self.servers)

    def run(self, command: str, flags: list[str]) -> str:
        """Runs a client and returns its output. A client never gives up, so this watches the replicas."""
        client = Child(f"tigerbeetle {command}", [self.program, command, self.addresses, *flags], f"{self.place}/log")
        try:
            while not client.ends_within(1):
                self.check_replicas()
            client.wait()
        finally:
            client.stop()
        self.check_replicas()
        return client.output()

    def check_replicas(self) -> None:
        for server in self.servers:
            if server.process.poll() is not None:
                raise Broken(f"{server.name} has ended; the end of its log:\n{server.last_words()}")

    def query(self, request: str) -> list[dict[str, str]]:
        """All objects that a query finds, from the oldest to the newest."""
        found: list[dict[str, str]] = []
        while True:
            first = int(found[-1]["timestamp"]) + 1 if found else 0
            output = self.run("repl", [CLUSTER, f"--command={request} timestamp_min={first} limit={PAGE}"])
            page = [json.loads(text) for text in re.findall(r"^\{$.*?^\}$", output, re.MULTILINE | re.DOTALL)]
            found += page
            if len(page) < PAGE:
                return found

    def check(self) -> None:
        """Checks that debits equal credits, and that the history of the busiest account leads to its balance."""
        accounts = self.query("query_accounts")
        debits, credits = (sum(int(a[side]) for a in accounts) for side in ("debits_posted", "credits_posted"))
        if len(accounts) != ACCOUNTS or debits != credits or debits == 0:
            raise Broken(f"TigerBeetle: {len(accounts)} accounts have debits of {debits} and credits of {credits}")
        account = max(accounts, key=lambda a: int(a["debits_posted"]))
        payments = f"account_id={account['id']} flags=debits"
        paid = sum(int(transfer["amount"]) for transfer in self.query(f"get_account_transfers {payments}"))
        history = [int(balance["debits_posted"]) for balance in self.query(f"get_account_balances {payments}")]
        if paid != int(account["debits_posted"]) or history[-1:] != [paid]:
            raise Broken(f"TigerBeetle: the history of account {account['id']} does not lead to its balance")


def listens(server: Child) -> bool:
    return "listening on" in server.output()


def figure(output: str, name: str) -> int:
    found = re.search(rf"^{name} *= (\d+)", output, re.MULTILINE)
    if not found:
        raise Broken(f"`tigerbeetle benchmark` did not print `{name}`; this version may be too old or new:\n{output}")
    return int(found[1])

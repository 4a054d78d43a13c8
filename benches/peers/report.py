"""Turns measurements into medians, ratios and tables, and says what differs between the systems."""

from __future__ import annotations

import dataclasses
import os
import textwrap
from dataclasses import dataclass, field
from statistics import median
from typing import Any

from common import ACCOUNTS, BATCH, IN_FLIGHT, P99_REQUESTS, Row

COMMON = f"""All systems: three servers on this machine's loopback and one disk, with fsync. Every transfer is on the
disks of two of the three before its client is told. It moves money between two of {ACCOUNTS:,} accounts, drawn
uniformly. Each client has one request under way, except that the bank's client of numbered batches has {IN_FLIGHT}.
Latencies are those of a request, and a p99 needs {P99_REQUESTS} of them in each run. Each run begins on a quiet
disk, and at its end the balances add up."""

READS = """Reads: each user has two accounts, a reservation and twenty lines, which were just written. {clients} clients
read beside 100 payments a second, and in the mix every tenth request is a payment too. PostgreSQL answers prepared
statements from its primary, with one index and one plan for each. The bank's clients use all servers, and a majority
confirms its leader for each read. TigerBeetle's benchmark has only a query for all transfers of an account, about
twenty. It runs with the highest of --tigerbeetle-clients, and without payments."""

# The keys are the beginnings of the rows that a note explains.
DIFFERENCES = {
    "PostgreSQL": """evaluates SQL: each transaction is a prepared call of a function, which refuses an overdraft. Only
        one server accepts writes, and if it dies, an operator has to choose another.""",
    "PostgreSQL, history": """also stores each transfer under a unique random key, and two entries with the new balances
        in a table with an index by account, all before it commits. Accounts have numbers, not names. A batch is one
        transaction of a few statements over all its transfers, which the server draws itself.""",
    "etcd": """speaks gRPC. This benchmark uses its JSON gateway, which adds to the servers' work, and a client in
        Python. All clients share their knowledge of balances, so a transfer is one transaction and hardly ever needs a
        read. Old values stay until they are compacted. Blind writes are two writes without any condition: they are no
        bank, but show the least that etcd needs.""",
    "TigerBeetle": """runs with its production defaults, including direct I/O, although it is designed for a machine and
        a disk per replica. The client is `tigerbeetle benchmark`. Ids are ordered by time, as TigerBeetle recommends,
        or random like the bank's keys. Accounts keep their history, because the bank's statements show balances too.
        It does more than the bank: its benchmark fills a code and three fields of user data with random values, each of
        which is indexed. It also does less: accounts have numbers, and the benchmark sets no limit against overdrafts.
        Latencies are in whole milliseconds.""",
    "bank": """knows transfers and balances, but no SQL. It refuses an overdraft. Between numbered accounts, a transfer
        takes effect once however often it is sent, but has no key and leaves no lasting history. These rows are
        compared only with peers that keep no history either.""",
    "bank, named, HTTP": """sends each transfer as JSON with a random key. Each client keeps one connection open.""",
    "bank, named": """gives each transfer a random key, which it remembers for ever. Other threads write the journal
        and the indexes by account and by key from the log, so they may be behind when a run ends. Each batch under way
        has a client thread. With RESP, the same transfers are pipelined commands of the Redis protocol.""",
}


@dataclass
class Results:
    file_system: str
    seconds: int
    transfers: int
    readers: int
    versions: dict[str, str] = field(default_factory=dict)
    # The reason for each system that could not be measured.
    left_out: dict[str, str] = field(default_factory=dict)
    # The runs of each system with each number of clients, in the order of their rounds.
    runs: dict[tuple[str, int], list[Row]] = field(default_factory=dict)
    # The rate of each load of reads, for each number of users, each system and each run.
    reads: dict[int, dict[str, list[dict[str, float]]]] = field(default_factory=dict)

    def add(self, row: Row) -> None:
        self.runs.setdefault((row.system, row.clients), []).append(row)

    def rows(self) -> list[Row]:
        """The median of each figure."""
        figures = ["transfers_per_second", "p50_us", "p99_us", "servers_us", "client_us"]
        return [
            dataclasses.replace(runs[0], **{name: median_of(runs, name) for name in figures})
            for runs in self.runs.values()
        ]

    def rates(self, row: Row) -> list[float]:
        return [run.transfers_per_second for run in self.runs[row.system, row.clients]]

    def ratio(self, ours: Row, theirs: Row) -> float:
        """The median of the ratios of all pairs, or the ratio of the medians if the runs were not paired."""
        if len(self.rates(ours)) != len(self.rates(theirs)):
            return ours.transfers_per_second / theirs.transfers_per_second
        return median(a / b for a, b in zip(self.rates(ours), self.rates(theirs)))

    def ratios(self, history: bool) -> list[dict[str, Any]]:
        """The ratio of the bank's throughput to that of each peer with the same duties, for each row of the bank."""
        rows = [row for row in self.rows() if row.history == history]
        peers = [row for row in rows if not row.system.startswith("bank")]
        return [
            {
                "system": row.system,
                "clients": row.clients,
                "times": {peer.system: self.ratio(row, peer) for peer in counterparts(row, peers)},
            }
            for row in rows
            if row not in peers
        ]

    def json(self) -> dict[str, Any]:
        return {
            "versions": self.versions,
            "cores": os.cpu_count(),
            "accounts": ACCOUNTS,
            "file_system": self.file_system,
            "seconds": self.seconds,
            "transfers": self.transfers,
            "rows": [dataclasses.asdict(row) | {"rates": self.rates(row)} for row in self.rows()],
            "ratios": self.ratios(history=False) + self.ratios(history=True),
            "reads": {"clients": self.readers, "runs_by_users": self.reads},
            "left_out": self.left_out,
        }

    def text(self) -> str:
        machine = ", ".join([*(f"{name} {v}" for name, v in self.versions.items()), f"{os.cpu_count()} cores"])
        parts = [f"{machine}, {self.file_system}; processor time is of each transfer, of all servers together"]
        parts += self.section("Balances alone", history=False) + self.section("With keys and a history", history=True)
        lengths = f"""The bank's named batches and TigerBeetle make {self.transfers:,} transfers in each run, on new
            servers and without a warm-up, in batches of up to {BATCH:,}. All other runs last {self.seconds} s. Figures
            of several runs are medians, and the ratio of alternating runs is the median of the pairs' ratios.
            A ratio of batches is against the peer's fastest number of clients."""
        shown = {name: note for name, note in DIFFERENCES.items() if any(s.startswith(name) for s, _ in self.runs)}
        if self.runs:
            parts += [wrap(COMMON), wrap(lengths), listing("Differences:", shown)]
        if self.reads:
            parts += [*map(self.table_of_reads, self.reads), wrap(READS.format(clients=self.readers))]
        if self.left_out:
            parts.append(listing("Left out:", self.left_out))
        return "\n\n".join(parts)

    def table_of_reads(self, users: int) -> str:
        """The median rates, and their ratios to those of PostgreSQL."""
        medians = {
            system: {load: median(run[load] for run in runs) for load in runs[0]}
            for system, runs in self.reads[users].items()
        }
        base = medians.get("PostgreSQL", {})

        def cell(system: str, load: str) -> str:
            rate = medians[system].get(load)
            if rate is None:
                return ""
            return f"{rate:,.0f}" + (f" ({rate / base[load]:.2f} x)" if base and system != "PostgreSQL" else "")

        loads = dict.fromkeys(load for rates in medians.values() for load in rates)
        rows = [[load, *(cell(system, load) for system in medians)] for load in loads]
        return table([f"Reads/s, {users:,} users", *medians], rows)

    def section(self, title: str, history: bool) -> list[str]:
        header = [title, "clients", "batch", "runs", "transfers/s", "p50 µs", "p99 µs", "processor µs: servers"]
        cells = [
            [
                row.system,
                *(f"{n:,.0f}" for n in (row.clients, row.batch, len(self.rates(row)))),
                *("" if n is None else f"{n:,.0f}" for n in (row.transfers_per_second, row.p50_us, row.p99_us)),
                *(f"{n:,.2f}" for n in (row.servers_us, row.client_us)),
            ]
            for row in self.rows()
            if row.history == history
        ]
        found = [ratio for ratio in self.ratios(history) if ratio["times"]]
        peers = list(dict.fromkeys(peer for ratio in found for peer in ratio["times"]))
        times = [
            [r["system"], str(r["clients"]), *(f"{r['times'][p]:,.2f}" if p in r["times"] else "" for p in peers)]
            for r in found
        ]
        tables = [([*header, "clients"], cells), (["rate, in times that of", "clients", *peers], times)]
        return [table(head, lines) for head, lines in tables if lines]


def median_of(runs: list[Row], figure: str) -> Any:
    """None if one of the runs lacks the figure."""
    values = [getattr(run, figure) for run in runs]
    return None if None in values else median(values)


def counterparts(ours: Row, peers: list[Row]) -> list[Row]:
    singles = [peer for peer in peers if peer.batch == 1]
    if ours.batch == 1:
        return [peer for peer in singles if peer.clients == ours.clients]
    # A peer that sends batches is represented by its fastest number of clients.
    batches = [
        max((peer for peer in peers if peer.system == system), key=lambda peer: peer.transfers_per_second)
        for system in dict.fromkeys(peer.system for peer in peers if peer.batch > 1)
    ]
    # Where no peer sends batches, the peers' highest number of clients comes closest.
    return batches or [peer for peer in singles if peer.clients == max(p.clients for p in singles)]


def table(header: list[str], rows: list[list[str]]) -> str:
    """Formats a table with numbers aligned to the right."""
    widths = [max(len(line[column]) for line in [header, *rows]) for column in range(len(header))]
    lines = [header, ["-" * width for width in widths], *rows]
    return "\n".join(
        "  ".join([line[0].ljust(widths[0]), *(cell.rjust(w) for cell, w in zip(line[1:], widths[1:]))]).rstrip()
        for line in lines
    )


def wrap(text: str, label: str = "") -> str:
    words = " ".join(text.split())
    return textwrap.fill(words, 120, initial_indent=label, subsequent_indent=" " * len(label), break_on_hyphens=False)


def listing(title: str, notes: dict[str, str]) -> str:
    width = max(map(len, notes))
    return "\n".join([title, *(wrap(note, f"  {name:{width}}  ") for name, note in notes.items())])

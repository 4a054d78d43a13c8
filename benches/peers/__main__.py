"""Compares this project's bank with PostgreSQL, etcd and TigerBeetle: the same requests on the same machine and disk.

The variable TIGERBEETLE names TigerBeetle's executable, and BANK an executable of the bank to use instead of a new
build. A system that is missing is left out, and the output says so. The script needs Python 3.9, and TigerBeetle needs
io_uring and several gigabytes of memory for each replica.

Exit status: 0 if all available systems were measured, 1 if a system failed or its balances do not add up, 2 if nothing
can be measured, 130 after Ctrl-C.
"""

import argparse
import json
import os
import signal
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

import bank
import etcd
import postgres
import reading
import tigerbeetle
from common import BATCH, IN_FLIGHT, P99_REQUESTS, Broken, Row, Unable, output_of
from report import Results

SYSTEMS = {
    "postgresql": "PostgreSQL with balances alone",
    "etcd": "etcd with balances alone",
    "bank": "the bank with numbered accounts: single transfers and batches",
    "postgresql-history": "PostgreSQL with keys and a history: single transfers and batches",
    "named": "the bank with named accounts: single transfers",
    "http": "the same over HTTP",
    "named-batches": "the same in batches, through the library (*)",
    "tigerbeetle": "TigerBeetle with ids that are ordered by time (*)",
    "resp": "the bank with named accounts, pipelined through RESP (*)",
    "tigerbeetle-random": "TigerBeetle with random ids (*)",
    "reads": "the reads of an application on the bank, through RESP (*)",
    "reads-http": "the same over HTTP (*)",
    "postgresql-reads": "the same on PostgreSQL (*)",
    "tigerbeetle-reads": "the statements of TigerBeetle (*)",
}


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="benches/peers",
        description=__doc__,
        epilog="systems:\n" + "\n".join(f"  {name:22}{words}" for name, words in SYSTEMS.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("--only", type=systems, default=list(SYSTEMS), metavar="SYSTEMS", help="these systems, separated by commas")
    add("--seconds", type=positive, default=5, help="duration of each measurement, except batches (default: 5)")
    add("--warm-up", type=positive, default=2, help="seconds before each of these measurements (default: 2)")
    add(
        "--clients",
        type=numbers,
        default=[1, 16, 64],
        help="numbers of clients (default: 1,16,64); reads use the highest",
    )
    add(
        "--transfers",
        type=positive,
        default=P99_REQUESTS * BATCH,
        help="batched transfers in each run with (*) (default: %(default)s, which is enough for a p99)",
    )
    add(
        "--users",
        type=sizes,
        default=[100_000, 1_000_000],
        help="numbers of users whose data is read (default: 100000,1000000)",
    )
    add("--pairs", type=positive, default=1, help="rounds in which the systems with (*) alternate (default: 1)")
    add(
        "--tigerbeetle-clients",
        type=numbers,
        default=[1],
        metavar="CLIENTS",
        help="numbers of TigerBeetle's clients; ratios are against the fastest (default: 1)",
    )
    add("--in-flight", type=positive, default=1, help="the bank's batches under way with (*) (default: 1)")
    add("--dir", default=f"{bank.ROOT}/target/peers", help="directory for temporary logs and data")
    add("--json", metavar="FILE", help="also write the results to this file")
    return parser.parse_args()


def systems(text: str) -> list[str]:
    names = text.split(",")
    for name in names:
        if name not in SYSTEMS:
            raise argparse.ArgumentTypeError(f"{name!r} is not one of {', '.join(SYSTEMS)}")
    return [name for name in SYSTEMS if name in names]


def positive(text: str) -> int:
    number = int(text)
    if number < 1:
        raise argparse.ArgumentTypeError("must be a whole number above 0")
    return number


def sizes(text: str) -> list[int]:
    return [positive(part) for part in text.split(",")]


def numbers(text: str) -> list[int]:
    found = sizes(text)
    # PostgreSQL has a hundred connections and reserves some of them.
    if max(found) > 90:
        raise argparse.ArgumentTypeError("must be numbers of at most 90")
    return found


def check_disk(place: str) -> str:
    """The type of the file system."""
    kind = output_of(["df", "--output=fstype", place]).split()[-1]
    if kind in ("tmpfs", "ramfs"):
        raise Unable(f"{place} is in memory, where a sync costs nothing; name a directory on a disk with --dir")
    return kind


def tell(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


class Comparison:
    """Measures one system after the other."""

    def __init__(self, args: argparse.Namespace, place: str) -> None:
        self.args, self.place = args, place
        self.readers = max(args.clients)
        self.results = Results(check_disk(place), args.seconds, args.transfers, self.readers)
        self.bank = bank.Bank(bank.executable(), place)

    def available(self) -> list[str]:
        """The chosen systems that can run here. The others are recorded with the reason."""
        checks: dict[str, Callable[[], object]] = {
            "postgresql": partial(postgres.check, self.place),
            "postgresql-history": partial(postgres.check, self.place),
            "postgresql-reads": partial(postgres.check, self.place),
            "etcd": etcd.check,
            "tigerbeetle-reads": tigerbeetle.version,
            "tigerbeetle": tigerbeetle.version,
            "tigerbeetle-random": tigerbeetle.version,
        }
        flags = {"bank": "--processes", "named": "--named", "named-batches": "--named", "resp": "--resp"}
        flags |= {"http": "--http", "reads": "--users", "reads-http": "--users"}
        checks |= {name: partial(self.bank.check, flag) for name, flag in flags.items()}
        for name in self.args.only:
            try:
                checks[name]()
            except Unable as e:
                self.results.left_out[name] = str(e)
                tell(f"{name} is left out: {e}")
        return [name for name in self.args.only if name not in self.results.left_out]

    def run(self) -> Results:
        chosen = self.available()
        if not chosen:
            raise Unable("none of the chosen systems can run here; see above")
        once: dict[str, Callable[[], None]] = {
            "postgresql": partial(self.postgresql, history=False),
            "etcd": self.etcd,
            "bank": self.numbered,
            "postgresql-history": partial(self.postgresql, history=True),
            "named": partial(self.singles, "bank, named", ["--named"]),
            "http": partial(self.singles, "bank, named, HTTP", ["--named", "--http"]),
        }
        alternating: dict[str, Callable[[], None]] = {
            "named-batches": partial(self.named_batches, resp=False),
            "tigerbeetle": partial(self.tigerbeetle, random_ids=False),
            "resp": partial(self.named_batches, resp=True),
            "tigerbeetle-random": partial(self.tigerbeetle, random_ids=True),
            "reads": partial(self.bank_reads, "bank", http=False),
            "reads-http": partial(self.bank_reads, "bank, HTTP", http=True),
            "postgresql-reads": self.postgresql_reads,
            "tigerbeetle-reads": self.tigerbeetle_reads,
        }
        for steps in [once, *[alternating] * self.args.pairs]:
            for name, step in steps.items():
                if name in chosen:
                    step()
        return self.results

    def add(self, row: Row) -> None:
        self.results.add(row)
        tell(f"{row.system}, {row.clients} clients: {row.transfers_per_second:,.0f} transfers/s")

    def postgresql(self, history: bool) -> None:
        with ExitStack() as stack:
            servers = postgres.Postgres(self.place, stack, history)
            self.results.versions["PostgreSQL"] = servers.version
            for clients in self.args.clients:
                self.add(servers.measure(clients, self.args.seconds, self.args.warm_up))
            if history:
                self.add(servers.measure(IN_FLIGHT, self.args.seconds, self.args.warm_up, BATCH))
            servers.check()

    def etcd(self) -> None:
        with ExitStack() as stack:
            servers = etcd.Etcd(self.place, stack)
            self.results.versions["etcd"] = servers.version
            for clients in self.args.clients:
                self.add(servers.measure(clients, self.args.seconds, self.args.warm_up))
            servers.check()
            for clients in self.args.clients:
                self.add(servers.measure(clients, self.args.seconds, self.args.warm_up, blind=True))

    def singles(self, system: str, flags: list[str]) -> None:
        for clients in self.args.clients:
            self.add(self.bank.singles(clients, self.args.seconds, self.args.warm_up, system, flags))

    def numbered(self) -> None:
        self.singles("bank", [])
        self.add(self.bank.plain_batches(self.args.seconds, self.args.warm_up))

    def named_batches(self, resp: bool) -> None:
        self.add(self.bank.named_batches(self.args.transfers, self.args.in_flight, resp))

    def tigerbeetle(self, random_ids: bool) -> None:
        self.results.versions["TigerBeetle"] = tigerbeetle.version()
        for clients in self.args.tigerbeetle_clients:
            self.add(tigerbeetle.measure(self.place, clients, self.args.transfers, random_ids))

    def add_reads(self, system: str, users: int, rates: reading.Rates) -> None:
        self.results.reads.setdefault(users, {}).setdefault(system, []).append(rates)
        tell(f"{system}, {users:,} users, reads/s: " + ", ".join(f"{load} {rate:,.0f}" for load, rate in rates.items()))

    def bank_reads(self, system: str, http: bool) -> None:
        args = self.args
        for users in args.users:
            rates = reading.of_bank(self.bank, users, self.readers, args.seconds, args.warm_up, http)
            self.add_reads(system, users, rates)

    def postgresql_reads(self) -> None:
        args = self.args
        for users in args.users:
            with ExitStack() as stack:
                servers = postgres.Postgres(self.place, stack, history=True, users=users)
                self.results.versions["PostgreSQL"] = servers.version
                rates = reading.of_postgres(servers, users, self.readers, args.seconds, args.warm_up)
            self.add_reads("PostgreSQL", users, rates)

    def tigerbeetle_reads(self) -> None:
        self.results.versions["TigerBeetle"] = tigerbeetle.version()
        clients = max(self.args.tigerbeetle_clients)
        for users in self.args.users:
            self.add_reads("TigerBeetle", users, reading.of_tigerbeetle(self.place, users, clients))


def run() -> None:
    args = arguments()
    base = os.path.abspath(args.dir)
    os.makedirs(base, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="run-", dir=base) as place:
        # PostgreSQL's user needs access.
        os.chmod(place, 0o755)
        results = Comparison(args, place).run()
    print(results.text())
    if args.json:
        with open(args.json, "w", encoding="utf-8") as file:
            json.dump(results.json(), file, indent=1)
            file.write("\n")


def main() -> int:
    # These signals must not leave the servers behind, so they end the program in the ordinary way.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    try:
        run()
    except (Unable, OSError) as e:
        tell(f"error: {e}")
        return 2
    except Broken as e:
        tell(f"error: {e}")
        return 1
    except KeyboardInterrupt:
        tell("interrupted; servers and data are gone")
        return 130
    return 0


sys.exit(main())

#!/usr/bin/env python3
"""Creates the samples of one release, which tests/e2e/stored.rs opens with all later ones.

    tests/stored/make.py BANK DIRECTORY

BANK is the executable of that release, from 0.3.0 on. DIRECTORY does not exist yet, such as
tests/stored/0.7.0. The servers use ports of 127.0.0.1 from 21700 on.

The samples hold what the release's level allows. When a release stores something new, add it here.
"""

import gzip
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tarfile
import tempfile
import time
import tomllib
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import Any

PORT = 21700
TOPOLOGY = {"clusters": 2, "servers": 1, "accounts": 20, "balance": 1000}
TIMEOUT_SECONDS = 120

# The first level of each feature. Level 7 also stands for the keys of posts, which came with its release.
SPLITS = REFERENCES = 6
REPLAYS = POST_KEYS = 7
MOVES = REQUEST_KEYS = 8
METADATA = IMPORT_RECORDS = FOLLOWED_BACKUPS = 9
FINAL_REFUSALS = RESIZING = 10

# Every shard gets some of these accounts, also the added one.
CUSTOMERS = [f"{name}/USD" for name in ["alice", "bob", "carol", "dave", "erin", "frank", "grace", "heidi"]]
LONGEST_TTL = 366 * 24 * 3600

# The bank stores a fingerprint of each row, which later releases must compute in the same way.
PAYMENTS = """from,to,amount,date,memo
world/CHF,imported/CHF,12.50,2026-02-03,Zürich
world/CHF,imported/CHF,12.50,2026-02-03,Zürich
world/CHF,imported/CHF,"1,200.00",13.04.2026,"two, words"
"""


def wait_until(what: str, is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not is_done():
        if time.monotonic() > deadline:
            raise TimeoutError(what)
        time.sleep(0.05)


def connect(server: int = 1) -> socket.socket:
    return socket.create_connection(("127.0.0.1", PORT + 100 + server), timeout=TIMEOUT_SECONDS)


class Client:
    """A client that speaks RESP."""

    def __init__(self, server: int = 1) -> None:
        self.socket = connect(server)
        self.replies = self.socket.makefile("r", newline="\r\n")

    def pipeline(self, requests: list[str]) -> list[str]:
        self.socket.sendall("".join(f"{request}\r\n" for request in requests).encode())
        return [self.reply() for _ in requests]

    def ask(self, request: str) -> str:
        return self.pipeline([request])[0]

    def reply(self) -> str:
        """Reads a reply as one line, with `|` between its parts. An error keeps only its code."""
        line = self.replies.readline().rstrip()
        if line in ("$-1", "*-1"):
            return "_"
        if line.startswith("*"):
            return "|".join([line, *(self.reply() for _ in range(int(line[1:])))])
        if line.startswith("$"):
            return self.replies.readline().rstrip()
        return line.split()[0] if line.startswith("-") else line


class Bank:
    """A directory with a configuration, and one server for each cluster."""

    def __init__(self, executable: str, directory: Path) -> None:
        self.executable = executable
        self.directory = directory
        self.config_file = directory / "cluster.toml"

    def run(self, *words: object) -> str:
        command = [self.executable, *map(str, words)]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout

    def init(self) -> None:
        shape = [word for name, number in TOPOLOGY.items() for word in (f"--{name}", number)]
        self.run("init", self.directory, "--base-port", PORT, *shape)
        # The samples must have transfers without keys, too.
        self.config_file.write_text(
            self.config_file.read_text().replace("require_id = true", "require_id = false")
        )

    def config(self) -> dict[str, Any]:
        return tomllib.loads(self.config_file.read_text())

    def snapshot_often(self) -> None:
        text = self.config_file.read_text()
        self.config_file.write_text(text.replace("snapshot_mib = 64", "snapshot_mib = 1"))
        assert self.config()["keep"]["snapshot_mib"] == 1

    def start(self, server: str) -> subprocess.Popen[str]:
        command = [self.executable, "node", "--config", str(self.config_file), "--server", server]
        command += ["--data-dir", str(self.directory / server)]
        cold = self.directory / f"{server}.cold"
        if cold.exists():
            command += ["--cold-dir", str(cold), "--cold-after-hours", "0"]
        quiet = {**os.environ, "RUST_LOG": "error"}
        return subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=quiet)

    @contextmanager
    def running(self, stop: signal.Signals = signal.SIGINT) -> Iterator[Client]:
        servers = [self.start(server) for server in self.config()["servers"]]
        try:
            for server in servers:
                assert server.stdout and "listens on" in server.stdout.readline()

            # Only a bank whose shards have reached their level answers this.
            client = Client()
            wait_until("the bank begins", lambda: client.ask("BOOKS").startswith("*"))
            yield client
        finally:
            for server in servers:
                server.send_signal(stop)
            for server in servers:
                server.wait()

    @contextmanager
    def following(self, backup: Path) -> Iterator[None]:
        """Makes a backup, whose followed part has everything that the caller then writes."""
        command = [
            self.executable,
            "backup",
            "--config",
            str(self.config_file),
            "--to",
            str(backup),
            "--follow",
        ]
        follower = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        try:
            assert follower.stdout and any(line.startswith("following") for line in follower.stdout)
            yield
            end = time.time() * 1000
            wait_until("the backup is complete", lambda: self.followed_until(backup) > end)
        finally:
            follower.send_signal(signal.SIGINT)
            follower.wait()

    def grow_and_shrink(self, cluster: str) -> None:
        """Gives a cluster two more servers, and retires them again."""
        for servers in [3, 1]:
            self.run("resize", self.directory, cluster, "--servers", servers, "--yes")

        for server in self.config()["lineups"][cluster]["retired"]:
            shutil.rmtree(self.directory / server)
            (self.directory / f"{server}.log").unlink()

    def followed_until(self, backup: Path) -> int:
        """The time of the stamp up to which a backup is complete, in milliseconds."""
        found = re.search(r"up to the stamp (\d+)", self.run("backup", "verify", backup))
        return int(found[1]) if found else 0

    def level(self) -> int:
        status = self.run("status", self.directory, "--json")
        [level] = set(re.findall(r'"level": ?(\d+)', status))
        return int(level)


class Story:
    """Sends the requests of named accounts, and remembers them for the test to repeat."""

    def __init__(self, level: int) -> None:
        self.level = level
        self.writes: list[str] = []
        self.http_writes: list[str] = []

    def write(self, client: Client, request: str, error: str | None = None) -> str:
        reply = client.ask(request)
        assert reply == error if error else reply[0].isdigit(), f"{request}: {reply}"
        self.writes.append(request)
        return reply

    def post_over_http(self, path: str, key: str, status: int) -> None:
        # The line end that follows a request is part of its body.
        body = '{"amount": "15"}'
        head = [f"POST {path} HTTP/1.1", "Host: 127.0.0.1", f"Idempotency-Key: {key}"]
        head += ["Content-Type: application/json", f"Content-Length: {len(body) + 2}"]
        request = "\r\n".join([*head, "", body])

        assert http_status(request) == status, request
        self.http_writes.append(request)

    def open_accounts(self, client: Client) -> None:
        for account in CUSTOMERS:
            self.write(client, f"OPEN {account} LIMIT 50")
            self.write(client, f"DEPOSIT {account} 1000 KEY salary MEMO January DATE 2026-01-31")

        self.write(client, "OPEN frozen/USD")
        self.write(client, "LIMIT frozen/USD NONE KEY limit")
        self.write(client, "FREEZE frozen/USD IN KEY freeze")
        self.write(client, "OPEN closed/USD")
        self.write(client, "CLOSE closed/USD KEY close")

    def trade(self, client: Client, part: str) -> None:
        """Makes each kind of payment, with keys that end in `part`."""
        alice, bob, carol, dave, erin, frank, grace, heidi = CUSTOMERS

        def write(request: str, error: str | None = None) -> str:
            return self.write(client, request.replace("#", f"-{part}"), error)

        write(f"TRANSFER {alice} {bob} 30 KEY pay#")
        write(f"WITHDRAW {bob} 5 KEY cash# FORCE")
        write(f"TRANSACT {carol} KEY both# TRANSFER {carol} {dave} 7 TRANSFER {erin} {frank} 8")
        write(f"CANCEL {dave} KEY cancelled#")
        write(f"TRANSFER {dave} {alice} 1 KEY cancelled#", "-CANCELLED")
        write(f"HOLD {erin} {alice} 20 KEY posted# TTL 3600")
        write(f"POST {erin} {alice} 12 KEY posted#")
        write(f"HOLD {frank} {bob} 20 KEY voided# TTL 3600")
        write(f"VOID {frank} KEY voided#")

        if self.level >= REFERENCES:
            stamp = write(f"TRANSFER {grace} {heidi} 9 KEY order# REF invoice")
            write(f"REVERSE {stamp} REF invoice")

        if self.level >= POST_KEYS:
            write(f"HOLD {heidi} {carol} 20 KEY card# TTL 3600")
            path = f"/v1/accounts/{heidi}/holds/card-{part}/post"
            self.post_over_http(path, f"first-{part}", 200)
            self.post_over_http(path, f"second-{part}", 409)

        if self.level >= METADATA:
            write(f"TRANSFER {grace} {heidi} 4 KEY tagged# META invoice 903 META part {part}")
            write(f"METADATA {heidi} META part {part} UNSET trial KEY edit#")

        if self.level >= REQUEST_KEYS:
            write(f"HOLD {grace} {dave} 20 KEY hotel# TTL 3600")
            stamp = write(f"POST {grace} {dave} 11 HOLD hotel# KEY capture#")
            write(f"REVERSE {stamp} KEY refund#")
            write(f"HOLD {bob} {erin} 20 KEY car# TTL 3600")
            write(f"VOID {bob} HOLD car# KEY release#")

        if self.level >= FINAL_REFUSALS:
            write(f"TRANSFER {alice} newcomer#/USD 3 KEY refused#", "-UNKNOWNACCOUNT")
            write("OPEN newcomer#/USD")

    def refuse_numbered(self, client: Client) -> None:
        if self.level >= FINAL_REFUSALS:
            self.write(client, "TRANSFER 8 9 5000 KEY refused", "-INSUFFICIENT")
            self.write(client, "TRANSFER 8 9 1 KEY refused", "-IDREUSED")

    def reserve(self, client: Client) -> None:
        """Leaves a reservation open. It expires one day, so the reads leave out its account."""
        self.write(client, "OPEN saver/USD LIMIT 100")
        self.write(client, f"HOLD saver/USD alice/USD 40 KEY open TTL {LONGEST_TTL}")

    def reads(self) -> list[str]:
        reads = [f"ACCOUNT {account}" for account in [*CUSTOMERS, "frozen/USD", "closed/USD"]]
        reads += [f"STATEMENT {name}/USD" for name in ["bob", "dave", "heidi", "frozen"]]
        reads += ["BALANCE world/USD", "LOOKUP alice/USD KEY pay-early"]
        if self.level >= REFERENCES:
            reads += ["FIND invoice"]
        if self.level >= REPLAYS:
            reads += ["STATEMENT imported/CHF"]
        if self.level >= REQUEST_KEYS:
            reads += ["LOOKUP grace/USD KEY capture-early", "LOOKUP bob/USD KEY release-late"]
        if self.level >= METADATA:
            reads += ["SEARCH META invoice 903", "ACCOUNTS META part late WITHMETA"]
        return reads

    def expected(self, client: Client) -> dict[str, object]:
        """What the release answers to retries of all writes, and to the reads."""
        return {
            "replies": {request: client.ask(request) for request in self.writes + self.reads()},
            "http_statuses": {request: http_status(request) for request in self.http_writes},
        }


def http_status(request: str) -> int:
    with connect() as connection:
        connection.sendall(f"{request}\r\n".encode())
        return int(connection.makefile().readline().split()[1])


def export_a_journal(bank: Bank, journal: Path) -> int:
    """Runs a bank whose only purpose is a journal to import. Returns the level of the release."""
    bank.init()
    with bank.running() as client:
        for request in ["OPEN imported/CHF", "DEPOSIT imported/CHF 70 KEY old", "FREEZE imported/CHF OUT"]:
            assert client.ask(request)[0].isdigit(), request

        level = bank.level()
        if level >= REPLAYS:
            journal.write_text(bank.run("export", "--config", bank.config_file, "--json"))
        return level


def restore_in_place(bank: Bank, level: int, work: Path) -> None:
    """Replaces the bank with its backup. That seals the journal files, which otherwise takes 8 MiB."""
    bank.run("backup", bank.directory, "--to", work / "first")
    shutil.rmtree(bank.directory)

    moves = work / "moves.csv"
    moves.write_text("3,c1,c2\n12,c2,c1\n")
    flags = ["--moves", moves] if level >= MOVES else []
    bank.run("restore", work / "first", "--to", bank.directory, *flags)


def transfers_with_ids(client: Client) -> list[dict[str, str | None]]:
    """Transfers and their outcomes: committed and aborted, in one shard and across both."""
    session = client.ask("SESSION")
    requests = ["1 2 30", "1 11 40", "12 3 5", "13 14 7", "4 5 5000", "4 15 5000", "2 12 1"]
    ids = [f"{session}:{number}" for number in range(1, len(requests) + 2)]
    client.pipeline([f"TRANSFER {request} ID {txn}" for request, txn in zip(requests, ids, strict=False)])

    outcomes = client.pipeline([f"TXN {txn}" for txn in ids])
    return [
        {"id": txn, "transfer": transfer, "outcome": outcome}
        for txn, transfer, outcome in zip(ids, [*requests, None], outcomes, strict=True)
    ]


def until_snapshot(client: Client, directory: Path) -> None:
    """Moves one unit to and fro until the log is long enough for a snapshot, and a little longer."""
    earlier = set(directory.glob("S1/*.snap"))
    while set(directory.glob("S1/*.snap")) <= earlier:
        replies = client.pipeline(["TRANSFER 6 7 1", "TRANSFER 7 6 1"] * 500)
        assert set(replies) == {"+OK"}, set(replies)
    client.pipeline(["TRANSFER 6 7 1", "TRANSFER 7 17 2"])


def pack(archive: Path, directory: Path) -> None:
    """Packs a directory without locks, owners and times."""

    def plain(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
        if entry.name.endswith("/lock"):
            return None
        entry.uid = entry.gid = entry.mtime = 0
        entry.uname = entry.gname = ""
        return entry

    with gzip.GzipFile(archive, "w", mtime=0) as file, tarfile.open(fileobj=file, mode="w") as tar:
        for entry in sorted(directory.iterdir()):
            tar.add(entry, f"{directory.name}/{entry.name}", filter=plain)


def make(executable: str, work: Path, to: Path) -> None:
    journal = work / "journal.jsonl"
    level = export_a_journal(Bank(executable, work / "exporter"), journal)

    bank = Bank(executable, work / "data")
    story = Story(level)

    # The openings end up in sealed journal files, and one of those in the cold directory.
    bank.init()
    with bank.running() as client:
        if level >= REPLAYS:
            bank.run("import", "--config", bank.config_file, journal)
        if level >= IMPORT_RECORDS:
            payments = work / "payments.csv"
            payments.write_text(PAYMENTS)
            bank.run("import", "--config", bank.config_file, payments, "--derive-keys", "--decimals", 2)
        story.open_accounts(client)
        assert client.pipeline(["TRANSFER 3 9 100", "TRANSFER 19 12 200"]) == ["+OK", "+OK"]
    restore_in_place(bank, level, work)

    # The early part ends up in a snapshot.
    bank.snapshot_often()
    with bank.running() as client:
        transactions = transfers_with_ids(client)
        story.trade(client, "early")
        story.refuse_numbered(client)
        story.reserve(client)
        until_snapshot(client, bank.directory)

    if level >= SPLITS:
        bank.run("add", bank.directory, "C3")
        (bank.directory / "S1.cold").mkdir()

    # The late part stays in the log, as a crash leaves it.
    with bank.running(stop=signal.SIGKILL) as client:
        if level >= SPLITS:
            bank.run("split", bank.directory, "C1", "C3", "--yes")
            wait_until("a cold file", lambda: has_placeholder(bank.directory / "S1"))
        if level >= RESIZING:
            bank.grow_and_shrink("C2")
        with bank.following(work / "backup") if level >= FOLLOWED_BACKUPS else nullcontext():
            story.trade(client, "late")

        accounts = range(1, TOPOLOGY["accounts"] + 1)
        balances = [int(client.ask(f"BALANCE {account}")[1:]) for account in accounts]
        named = story.expected(client)
        if level < FOLLOWED_BACKUPS:
            bank.run("backup", "--config", bank.config_file, "--to", work / "backup")

    config = bank.config()
    expected = {
        "level": level,
        "cluster_id": config["cluster_id"],
        **TOPOLOGY,
        "added_clusters": len(config["servers"]) - TOPOLOGY["clusters"],
        "moved": config.get("moved", {}),
        "lineups": config.get("lineups", {}),
        "balances": balances,
        "transactions": transactions,
        "imported_file": PAYMENTS if level >= IMPORT_RECORDS else None,
        **named,
    }

    # The test writes a configuration with ports of its own.
    bank.config_file.unlink()

    to.mkdir()
    pack(to / "data.tar.gz", bank.directory)
    pack(to / "backup.tar.gz", work / "backup")
    (to / "expected.json").write_text(json.dumps(expected, indent=1) + "\n")


def has_placeholder(directory: Path) -> bool:
    """Whether a journal file of this data directory has moved to the cold directory."""
    files = [file for file in directory.glob("journal-*") if not file.suffix]
    return any(file.read_bytes().startswith(b"SPBcold\n") for file in files)


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)

    with tempfile.TemporaryDirectory() as work:
        make(sys.argv[1], Path(work), Path(sys.argv[2]))


if __name__ == "__main__":
    main()

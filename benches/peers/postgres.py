"""PostgreSQL: a primary and two standbys, one of which has each commit on its disk before the client is told."""

from __future__ import annotations

import glob
import os
import pwd
import shutil
import subprocess
import tempfile
from contextlib import ExitStack
from functools import partial

from common import (
    ACCOUNTS,
    BALANCE,
    HOST,
    Broken,
    Child,
    Row,
    Unable,
    free_ports,
    output_of,
    own_children_us,
    row,
    settle,
)

HERE = os.path.dirname(os.path.abspath(__file__))
PROGRAMS = ["initdb", "postgres", "pg_basebackup", "psql", "pgbench"]
# The server refuses to run as root.
USER = "postgres" if os.getuid() == 0 else None
SETTINGS = {
    "fsync": "on",
    "synchronous_commit": "on",
    "listen_addresses": HOST,
    "unix_socket_directories": "",
}
# The indexes of a growing history stay in memory, and no checkpoint falls into a measurement.
HISTORY_SETTINGS = {"shared_buffers": "1GB", "max_wal_size": "8GB", "work_mem": "64MB", "jit": "off"}
STANDBYS = ["s1", "s2"]


def directory_of_programs() -> str:
    """Finds the server programs, which Debian installs by version, outside of PATH."""
    versions = sorted(glob.glob("/usr/lib/postgresql/*/bin"), key=lambda p: float(p.split("/")[-2]), reverse=True)
    on_path = shutil.which("initdb")
    for place in versions + ([os.path.dirname(os.path.realpath(on_path))] if on_path else []):
        if all(os.access(f"{place}/{program}", os.X_OK) for program in PROGRAMS):
            return place
    raise Unable(
        "PostgreSQL's server and pgbench are not on PATH; on Debian or Ubuntu: "
        "apt-get install --no-install-recommends postgresql"
    )


def check(place: str) -> None:
    """Raises `Unable` if the servers could not work in `place`."""
    directory_of_programs()
    if USER is None:
        return
    try:
        pwd.getpwnam(USER)
    except KeyError:
        raise Unable(f"PostgreSQL does not run as root, and there is no user {USER}; run this as a user") from None
    if subprocess.run(["test", "-x", place], user=USER, group=USER, extra_groups=[], check=False).returncode != 0:
        raise Unable(
            f"PostgreSQL does not run as root, and the user {USER} cannot enter {place}; name a directory with --dir "
            "whose parents everybody may enter, or run this as another user"
        )


class Postgres:
    """Three servers with a bank, which keeps either balances alone, or keys and a history too."""

    def __init__(self, place: str, stack: ExitStack, history: bool, users: int = 0) -> None:
        """With `users`, the servers get the data for reads instead."""
        self.history = history
        self.committed = 0
        self.bin = directory_of_programs()
        self.version = output_of([f"{self.bin}/postgres", "--version"]).split()[2]
        self.place = tempfile.mkdtemp(prefix="postgres-", dir=place)
        if USER:
            shutil.chown(self.place, USER, USER)
        self.ports = free_ports(3)
        initdb = ["initdb", "-D", f"{self.place}/primary", "-U", "postgres", "-A", "trust", "--encoding=UTF8"]
        self.run(initdb + ["--locale=C", "--no-sync"])
        self.servers = [self.start("primary", self.ports[0], stack)]
        for name, port in zip(STANDBYS, self.ports[1:]):
            copy = ["pg_basebackup", "-D", f"{self.place}/{name}", "-R", "-X", "stream", "-c", "fast"]
            self.run(copy + self.address(self.ports[0]))
            self.servers.append(self.start(name, port, stack))
        # Set only now, because nothing could commit before the standbys were connected.
        quorum = f"ANY 1 ({', '.join(STANDBYS)})"
        self.ask(f"ALTER SYSTEM SET synchronous_standby_names = '{quorum}'")
        self.ask("SELECT pg_reload_conf()")
        in_quorum = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND sync_state = 'quorum'"
        self.servers[0].wait_until("two synchronous standbys", lambda: self.ask(in_quorum) == "2")
        schema = ["psql", "-q", "-v", "ON_ERROR_STOP=1", "-v", f"accounts={ACCOUNTS}", "-v", f"balance={BALANCE}"]
        schema += ["-v", f"users={users}"]
        file = "reads/schema.sql" if users else "history.sql" if history else "schema.sql"
        self.run(schema + ["-f", f"{HERE}/{file}", "postgres"] + self.address(self.ports[0]), user=None)

    def address(self, port: int) -> list[str]:
        return ["-h", HOST, "-p", str(port), "-U", "postgres"]

    def run(self, command: list[str], user: str | None = USER) -> str:
        return output_of([f"{self.bin}/{command[0]}", *command[1:]], user=user)

    def ask(self, statement: str, port: int | None = None) -> str:
        return self.run(["psql", "-XAtqc", statement, "postgres"] + self.address(port or self.ports[0])).strip()

    def start(self, name: str, port: int, stack: ExitStack) -> Child:
        command = [f"{self.bin}/postgres", "-D", f"{self.place}/{name}", "-p", str(port), "-c", f"cluster_name={name}"]
        for key, value in (SETTINGS | HISTORY_SETTINGS if self.history else SETTINGS).items():
            command += ["-c", f"{key}={value}"]
        server = Child(f"PostgreSQL's {name}", command, f"{self.place}/{name}.log", USER)
        stack.callback(server.stop)
        ready = [f"{self.bin}/pg_isready", "-q", *self.address(port)]
        server.wait_until("its being ready", lambda: subprocess.run(ready, check=False).returncode == 0)
        return server

    def measure(self, clients: int, seconds: int, warm_up: int, batch: int = 1) -> Row:
        self.bench(clients, warm_up, batch, "warm-up")
        self.ask("CHECKPOINT")
        settle(self.place)
        client_before, servers_before = own_children_us(), self.processor_us()
        latencies, span = self.bench(clients, seconds, batch, "measured")
        client, servers = own_children_us() - client_before, self.processor_us() - servers_before
        system = "PostgreSQL" + (", history" if self.history else "") + (", batches" if batch > 1 else "")
        return row(system, clients, latencies, span, servers, client, batch, self.history)

    def processor_us(self) -> float:
        return sum(server.processor_us() for server in self.servers)

    def bench(self, clients: int, seconds: int, batch: int, name: str) -> tuple[list[float], float]:
        """Returns the latency of each request in microseconds, and the duration of the run in seconds."""
        log = f"{os.path.dirname(self.place)}/pgbench-{name}-{clients}"
        command = ["pgbench", "-n", "-M", "prepared", "-c", str(clients), "-j", "1", "-T", str(seconds)]
        script = "batch" if batch > 1 else "history" if self.history else "transfer"
        command += ["-D", f"accounts={ACCOUNTS}", "-D", f"batch={batch}", "-f", f"{HERE}/{script}.pgbench"]
        command += ["--log", f"--log-prefix={log}"]
        self.run(command + self.address(self.ports[0]) + ["postgres"], user=None)
        latencies: list[float] = []
        ends = []
        for path in glob.glob(f"{log}.*"):
            with open(path, encoding="ascii") as lines:
                for line in lines:
                    fields = line.split()
                    latencies.append(int(fields[2]))
                    ends.append(int(fields[4]) * 1_000_000 + int(fields[5]))
            os.unlink(path)
        self.committed += len(latencies) * batch
        # The run begins with the first transfer, not with connecting.
        return latencies, (max(ends) - min(ends) + latencies[0]) / 1_000_000 if ends else seconds

    def check(self) -> None:
        """Checks the total, and that the standbys have the same balances."""
        end = self.ask("SELECT pg_current_wal_flush_lsn()")
        state = "SELECT sum(balance), md5(string_agg(id || ':' || balance, ',' ORDER BY id)) FROM account"
        expected = self.ask(state)
        if not expected.startswith(f"{ACCOUNTS * BALANCE}|"):
            raise Broken(f"PostgreSQL: balances add up to {expected.split('|')[0]}, not {ACCOUNTS * BALANCE}")
        for server, port in zip(self.servers[1:], self.ports[1:]):
            server.wait_until("what was committed last", partial(self.has_applied, port, end))
            if self.ask(state, port) != expected:
                raise Broken(f"{server.name} has different balances than the primary")
        if self.history:
            self.check_history()

    def has_applied(self, port: int, position: str) -> bool:
        return self.ask(f"SELECT pg_last_wal_replay_lsn() >= '{position}'", port) == "t"

    def check_history(self) -> None:
        """Checks that every transfer left its key and two entries, and that the entries lead to the balances."""
        counts = self.ask("SELECT (SELECT count(*) FROM transfer), (SELECT count(*) FROM entry)").split("|")
        if counts != [str(self.committed), str(2 * self.committed)]:
            raise Broken(f"PostgreSQL: {self.committed} transfers left {counts[0]} keys and {counts[1]} entries")
        wrong = self.ask(
            f"""SELECT count(*) FROM account
            LEFT JOIN (SELECT account AS id, sum(amount) AS change FROM entry GROUP BY account) AS net USING (id)
            LEFT JOIN entry AS last ON (last.account, last.number) = (id, entries)
            WHERE account.balance <> {BALANCE} + coalesce(change, 0)
                OR account.balance <> coalesce(last.balance, {BALANCE})"""
        )
        if wrong != "0":
            raise Broken(f"PostgreSQL: the entries of {wrong} accounts do not lead to their balances")

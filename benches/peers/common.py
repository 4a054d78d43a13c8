"""Helpers for all systems: errors, child processes, waiting for conditions, and results."""

from __future__ import annotations

import os
import resource
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from statistics import median
from typing import Any

ACCOUNTS = 10_000
BALANCE = 1_000_000
# The transfers in a full batch, and the batches under way.
BATCH = 8190
IN_FLIGHT = 4
HOST = "127.0.0.1"
PATIENCE = 60.0
# A p99 is reported only from this many requests, so that at least five are slower.
P99_REQUESTS = 500
# A sync of the probe has stalled if it takes both this long, and this many times the median.
STALL_SECONDS = 0.02
STALL_FACTOR = 5
PROBE = os.urandom(256 * 1024)
PROBE_INTERVAL = 0.01
QUIET_SECONDS = 5.0
QUIET_PATIENCE = 120.0
TICKS = os.sysconf("SC_CLK_TCK")


class Unable(Exception):
    """Something is missing on this machine. The message says what to do."""


class Broken(Exception):
    """A system failed."""


@dataclass
class Row:
    """The results of one system with one number of clients."""

    system: str
    clients: int
    transfers_per_second: float
    p50_us: float
    # None if the run had too few requests.
    p99_us: float | None
    # Processor time per transfer: of all servers together, and of all clients.
    servers_us: float
    client_us: float
    # The transfers in one request. Latencies are those of a request.
    batch: int = 1
    # Whether transfers have unique keys, and stay in a history with an index by account.
    history: bool = False


def if_reliable(p99_us: float, requests: float) -> float | None:
    return p99_us if requests >= P99_REQUESTS else None


def quantile(ordered: list[float], share: float) -> float:
    return ordered[min(len(ordered) - 1, int(share * len(ordered)))]


def row(
    system: str,
    clients: int,
    latencies_us: list[float],
    seconds: float,
    servers_us: float,
    client_us: float,
    batch: int = 1,
    history: bool = False,
) -> Row:
    """`latencies_us` are those of all requests committed in `seconds`. The other times are totals."""
    if not latencies_us:
        raise Broken(f"{system}: no transfer was committed by {clients} clients in {seconds:.1f} s")
    latencies_us.sort()
    count = len(latencies_us) * batch
    p50, p99 = quantile(latencies_us, 0.5), if_reliable(quantile(latencies_us, 0.99), len(latencies_us))
    return Row(system, clients, count / seconds, p50, p99, servers_us / count, client_us / count, batch, history)


def settle(place: str) -> None:
    """Waits until the disk of `place` is quiet, so that no measurement pays for the one before.

    A disk, or the host of a virtual machine, may go on releasing blocks and memory for a long time. That stalls syncs
    in bursts, so the disk counts as quiet once none has stalled for a while.
    """
    os.sync()
    began = last_stall = time.monotonic()
    syncs: list[float] = []
    with tempfile.TemporaryFile(dir=place, buffering=0) as probe:
        while time.monotonic() - last_stall < QUIET_SECONDS:
            if time.monotonic() - began > QUIET_PATIENCE:
                print(f"warning: syncs still stall after {QUIET_PATIENCE:.0f} s; expect high p99s", file=sys.stderr)
                return
            before = time.monotonic()
            os.pwrite(probe.fileno(), PROBE, 0)
            os.fdatasync(probe.fileno())
            syncs.append(time.monotonic() - before)
            if syncs[-1] > max(STALL_SECONDS, STALL_FACTOR * median(syncs)):
                last_stall = time.monotonic()
            time.sleep(PROBE_INTERVAL)


def free_ports(count: int) -> list[int]:
    sockets = [socket.create_server((HOST, 0)) for _ in range(count)]
    ports = [s.getsockname()[1] for s in sockets]
    for s in sockets:
        s.close()
    return ports


class Child:
    """A process with its own log, which is stopped at the end."""

    def __init__(self, name: str, command: list[str], log: str, user: str | None = None) -> None:
        self.name, self.log = name, log
        with open(log, "wb") as out:
            # In a session of its own, so that Ctrl-C reaches only this program, which then stops
            # everything in order.
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=out, stderr=out, start_new_session=True, **as_user(user)
            )

    def wait_until(self, what: str, condition: Callable[[], bool]) -> None:
        """Waits until `condition` holds. It may raise errors while the server is starting."""
        limit = time.monotonic() + PATIENCE
        while not condition():
            if self.process.poll() is not None:
                raise Broken(f"{self.name} ended before {what}; the end of its log:\n{self.last_words()}")
            if time.monotonic() > limit:
                raise Broken(f"{self.name}: no sign of {what} in {PATIENCE:.0f} s; its log:\n{self.last_words()}")
            time.sleep(0.02)

    def ends_within(self, seconds: float) -> bool:
        try:
            self.process.wait(seconds)
        except subprocess.TimeoutExpired:
            return False
        return True

    def wait(self) -> None:
        """Waits for the end of the process, which must be successful."""
        status = self.process.wait()
        if status != 0:
            raise Broken(f"{self.name} ended with {status}:\n{self.last_words()}")

    def output(self) -> str:
        with open(self.log, encoding="utf-8", errors="replace") as log:
            return log.read()

    def last_words(self) -> str:
        return "".join(self.output().splitlines(keepends=True)[-8:])

    def processor_us(self) -> float:
        """The processor time of this process and its children, including those that have ended."""
        pid = self.process.pid
        total = 0
        for entry in os.listdir("/proc"):
            if not entry.isdigit():
                continue
            try:
                with open(f"/proc/{entry}/stat", encoding="utf-8", errors="replace") as stat:
                    fields = stat.read().rpartition(")")[2].split()
            except OSError:
                continue
            parent, own, of_ended = int(fields[1]), fields[11:13], fields[13:15]
            if int(entry) == pid:
                total += sum(map(int, own + of_ended))
            elif parent == pid:
                total += sum(map(int, own))
        return total * 1_000_000 / TICKS

    def stop(self) -> None:
        # SIGINT is PostgreSQL's fast shutdown, and makes `bank bench` stop its servers first.
        self.process.send_signal(signal.SIGINT)
        if not self.ends_within(15):
            self.process.kill()
            self.process.wait()


def own_children_us() -> float:
    """The processor time of this program's children that have ended."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (used.ru_utime + used.ru_stime) * 1_000_000


def as_user(user: str | None) -> dict[str, Any]:
    return {"user": user, "group": user, "extra_groups": []} if user else {}


def output_of(command: list[str], user: str | None = None, problem: type[Exception] = Broken) -> str:
    """Runs a command that must succeed, and returns its output."""
    done = subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, **as_user(user)
    )
    if done.returncode != 0:
        words = (done.stderr or done.stdout).strip()
        raise problem(f"`{' '.join(map(str, command))}` ended with {done.returncode}:\n{words}")
    return str(done.stdout)

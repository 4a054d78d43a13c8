"""This project's bank, driven and checked by `bank bench`."""

import json
import os
import shutil
import subprocess

from common import ACCOUNTS, BALANCE, BATCH, IN_FLIGHT, Child, Row, Unable, if_reliable, output_of, settle

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))


def executable() -> str:
    """The executable that the variable BANK names, or else a new build."""
    named = os.environ.get("BANK")
    if named and not shutil.which(named):
        raise Unable(f"BANK names {named}, which is not an executable; without BANK, the bank is built")
    return named or build()


def build() -> str:
    cargo = os.environ.get("CARGO", "cargo").split()
    build_it = [*cargo, "build", "--release", "--bin", "bank", "--message-format", "json-render-diagnostics"]
    try:
        # Errors and progress messages go to the terminal.
        done = subprocess.run(build_it, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    except FileNotFoundError:
        raise Unable("cargo is missing: install a Rust toolchain of 1.100 or later") from None
    if done.returncode != 0:
        raise Unable("the bank does not build; see above")
    messages = [json.loads(line) for line in done.stdout.splitlines() if line.startswith("{")]
    return str(next(m["executable"] for m in messages if m.get("executable")))


class Bank:
    """Starts three new servers for each measurement."""

    def __init__(self, executable: str, place: str) -> None:
        self.executable, self.place = executable, place

    def check(self, flag: str) -> None:
        """Raises `Unable` if the executable is too old for a load."""
        if flag not in output_of([self.executable, "bench", "--help"], problem=Unable).split():
            raise Unable(f"`{self.executable} bench` has no flag {flag}; name a newer executable in BANK")

    def singles(self, clients: int, seconds: int, warm_up: int, system: str, flags: list[str]) -> Row:
        return self.measure(system, clients, 1, [f"--seconds={seconds}", f"--warm-up={warm_up}", *flags])

    def plain_batches(self, seconds: int, warm_up: int) -> Row:
        return self.measure(f"bank, batches of {BATCH:,}", 1, BATCH, [f"--seconds={seconds}", f"--warm-up={warm_up}"])

    def named_batches(self, transfers: int, in_flight: int, resp: bool) -> Row:
        """Measures from the first transfer on, as TigerBeetle's benchmark does."""
        flags = ["--named", f"--transfers={transfers}", "--warm-up=0", *(["--resp"] if resp else [])]
        return self.measure("bank, named, RESP" if resp else "bank, named, batches", 1, BATCH, flags, in_flight)

    def measure(self, system: str, clients: int, batch: int, flags: list[str], in_flight: int = IN_FLIGHT) -> Row:
        load = [f"--accounts={ACCOUNTS}", f"--balance={BALANCE}", f"--clients={clients}", f"--batch={batch}"]
        figures = json.loads(self.run([*flags, *load, f"--in-flight={in_flight if batch > 1 else 1}"]))
        processor = {name: ns / 1000 for name, ns in figures["cpu_ns_per_transfer_by"].items()}
        client_us = processor.pop("clients")
        rate, latency = figures["throughput_tps"], figures["latency_us"]["batch"]
        p50, p99 = latency["p50"], if_reliable(latency["p99"], figures["committed"] / batch)
        return Row(system, clients, rate, p50, p99, sum(processor.values()), client_us, batch, "--named" in flags)

    def run(self, flags: list[str]) -> str:
        """Runs `bank bench`, and returns its JSON."""
        settle(self.place)
        command = [self.executable, "bench", "--processes", "--json", "--data-dir", self.place, *flags]
        bench = Child("bank bench", command, f"{self.place}/bank.log")
        try:
            bench.wait()
        finally:
            bench.stop()
        return next(line for line in bench.output().splitlines() if line.startswith("{"))

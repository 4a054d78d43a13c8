"""Prints the CPU time of the libraries for Python and TypeScript, beside that of bare HTTP with JSON.

    cost.py http://127.0.0.1:7101

The bank must be open, and gets about a million new entries. A bare client builds and parses the same JSON,
and has no timeouts, retries or records. Both sides run in turns, each time in a new process.
"""

import argparse
import asyncio
import http.client
import json
import statistics
import subprocess
import sys
import time
import uuid
from collections.abc import Awaitable, Callable
from itertools import islice
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from shardpaxosbank import AsyncBank, Bank, Write, deposit, open_account, transfer

PAYER, SHOP = "bench-payer/BENCH", "bench-shop/BENCH"
TASKS = 128
BATCH = 1000
# The items of one run of each load, as a multiple of `--items`.
SIZES = {"single": 1, "concurrent": 5, "batches": 15, "stream": 15}
ROWS = [
    (runtime, load)
    for runtime in ("blocking", "asyncio", "node")
    for load in SIZES
    if (runtime, load) != ("blocking", "concurrent")
]


def payment(key: str) -> Write:
    return transfer(key, PAYER, SHOP, 1)


def bare_payment() -> dict[str, Any]:
    return {"account": PAYER, "transfers": [{"from": PAYER, "to": SHOP, "amount": str(1)}]}


def bare_blocking(url: str) -> Callable[..., Awaitable[Any]]:
    connection = http.client.HTTPConnection(urlsplit(url).netloc)

    async def send(method: str, path: str, body: Any = None, key: str = "") -> Any:
        headers = {"Content-Type": "application/json", "Idempotency-Key": key} if body else {}
        connection.request(method, path, json.dumps(body).encode() if body else None, headers)
        return json.loads(connection.getresponse().read())

    return send


def bare_asyncio(url: str) -> Callable[..., Awaitable[Any]]:
    place = urlsplit(url)
    idle: list[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = []

    async def send(method: str, path: str, body: Any = None, key: str = "") -> Any:
        reader, writer = idle.pop() if idle else await asyncio.open_connection(place.hostname, place.port)
        content = json.dumps(body) if body else ""
        headers = f"Content-Type: application/json\r\nIdempotency-Key: {key}\r\n" if body else ""
        head = f"{method} {path} HTTP/1.1\r\nHost: {place.netloc}\r\nContent-Length: {len(content)}\r\n"
        writer.write(f"{head}{headers}\r\n{content}".encode())

        length = (await reader.readuntil(b"\r\n\r\n")).partition(b"Content-Length: ")[2].partition(b"\r")[0]
        answer = json.loads(await reader.readexactly(int(length)))
        idle.append((reader, writer))
        return answer

    return send


class Bare:
    def __init__(self, runtime: str, url: str) -> None:
        self.send = bare_blocking(url) if runtime == "blocking" else bare_asyncio(url)

    async def pay(self, key: str) -> Any:
        return (await self.send("POST", "/v1/transactions", bare_payment(), key))["stamp"]

    async def pay_all(self, keys: list[str]) -> list[Any]:
        stamps = []
        for start in range(0, len(keys), BATCH):
            part = keys[start : start + BATCH]
            requests = [{"path": "/v1/transactions", "key": key, "body": bare_payment()} for key in part]
            answer = await self.send("POST", "/v1/batch", {"requests": requests})
            stamps += [response["body"]["stamp"] for response in answer["responses"]]
        return stamps

    async def follow(self, after: str, count: int) -> list[Any]:
        stamps: list[str] = []
        while len(stamps) < count:
            page = await self.send("GET", f"/v1/journal?after={after}&wait=1000&limit={BATCH}")
            stamps += [entry["stamp"] for entry in page["data"]]
            after = stamps[-1]
        return stamps[:count]


class Blocking:
    def __init__(self, url: str) -> None:
        self.bank = Bank(url)

    async def pay(self, key: str) -> Any:
        return self.bank.execute(payment(key))

    async def pay_all(self, keys: list[str]) -> list[Any]:
        return self.bank.execute_all(map(payment, keys))

    async def follow(self, after: str, count: int) -> list[Any]:
        entries: Any = self.bank.follow(after=after)
        return [entry.stamp for entry in islice(entries, count)]


class Asyncio:
    def __init__(self, url: str) -> None:
        self.bank = AsyncBank(url)

    async def pay(self, key: str) -> Any:
        return await self.bank.execute(payment(key))

    async def pay_all(self, keys: list[str]) -> list[Any]:
        return await self.bank.execute_all(map(payment, keys))

    async def follow(self, after: str, count: int) -> list[Any]:
        entries: Any = self.bank.follow(after=after)
        stamps = []
        async for entry in entries:
            stamps.append(entry.stamp)
            if len(stamps) == count:
                break
        return stamps


async def run_load(client: Bare | Blocking | Asyncio, load: str, keys: list[str], after: str) -> list[Any]:
    if load == "batches":
        return await client.pay_all(keys)
    if load == "stream":
        return await client.follow(after, len(keys))

    left = iter(keys)

    async def pay_some() -> list[Any]:
        return [await client.pay(key) for key in left]

    parts = await asyncio.gather(*(pay_some() for _ in range(TASKS if load == "concurrent" else 1)))
    return [stamp for part in parts for stamp in part]


async def measure(runtime: str, side: str, load: str, url: str, count: str, after: str) -> float:
    """Returns the microseconds for each item. A first run opens the connections."""
    client = (
        Bare(runtime, url) if side == "bare" else Blocking(url) if runtime == "blocking" else Asyncio(url)
    )
    for _ in range(2):
        keys = [str(uuid.uuid4()) for _ in range(int(count))]
        begun = time.process_time()
        stamps = await run_load(client, load, keys, after)
        seconds = time.process_time() - begun
        assert len(set(stamps)) == len(keys) and all(isinstance(stamp, str) for stamp in stamps)
    return 1e6 * seconds / len(keys)


def in_new_process(runtime: str, *arguments: str) -> float:
    node = ["node", str(Path(__file__).with_name("cost.mjs"))]
    command = node if runtime == "node" else [sys.executable, "-B", __file__, "--measure", runtime]
    return float(subprocess.run([*command, *arguments], check=True, stdout=subprocess.PIPE).stdout)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("url", help="the client address of one server")
    parser.add_argument("--pairs", type=int, default=5)
    parser.add_argument("--items", type=int, default=2000, help="the number of single writes in one run")
    options = parser.parse_args()

    with Bank(options.url) as bank:
        for account in (PAYER, SHOP):
            bank.execute(open_account("open", account))
        after = bank.execute(deposit(str(uuid.uuid4()), PAYER, 10**12))

    print("| µs of CPU for each item | bare | library | ratio | lowest and highest ratio |")
    print("|---|--:|--:|--:|--:|")
    for runtime, load in ROWS:
        arguments = (load, options.url, str(SIZES[load] * options.items), after)
        pairs = []
        for number in range(options.pairs):
            sides = ("library", "bare") if number % 2 else ("bare", "library")
            costs = {side: in_new_process(runtime, side, *arguments) for side in sides}
            pairs.append((costs["bare"], costs["library"], costs["library"] / costs["bare"]))

        bare, library, ratio = map(statistics.median, zip(*pairs, strict=True))
        ratios = sorted(pair[2] for pair in pairs)
        figures = f"{bare:.1f} | {library:.1f} | {ratio:.2f} | {ratios[0]:.2f}, {ratios[-1]:.2f}"
        print(f"| {runtime}, {load} | {figures} |", flush=True)


if __name__ == "__main__":
    if sys.argv[1:2] == ["--measure"]:
        print(asyncio.run(measure(*sys.argv[2:])))
    else:
        main()

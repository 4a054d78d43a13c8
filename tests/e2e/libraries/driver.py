"""Makes the calls that a test types, with the Python library. See mod.rs for the lines."""

import asyncio
import dataclasses
import inspect
import json
import logging
import os
import signal
import sys
import threading
from concurrent.futures import CancelledError, Future, ThreadPoolExecutor
from typing import Any

import shardpaxosbank as library


def argument(value: Any) -> Any:
    if isinstance(value, list):
        return [argument(item) for item in value]
    if isinstance(value, dict) and "write" in value:
        return call(getattr(library, value["write"][0]), value["write"][1], value["write"][2])
    if isinstance(value, dict) and "sender" in value:
        return library.Transfer(**value)
    if isinstance(value, dict) and "big" in value:
        return int(value["big"])
    if isinstance(value, dict) and "undefined" in value:
        return None
    if isinstance(value, dict) and "half" in value:
        return "\ud83d"
    if isinstance(value, dict):
        return {name: argument(field) for name, field in value.items()}
    return value


def call(function: Any, positional: list[Any], named: dict[str, Any]) -> Any:
    return function(*argument(positional), **{name: argument(value) for name, value in named.items()})


def plain(value: Any) -> Any:
    if isinstance(value, library.Refused):
        original = {"field": value.field, "stamp": value.stamp} if value.field else {}
        return {"error": type(value).__name__, "code": value.code, "final": value.final} | original
    if isinstance(value, library.BankError):
        return {"error": type(value).__name__, "detail": str(value)}
    if hasattr(value, "_asdict"):
        return plain(value._asdict())
    if dataclasses.is_dataclass(value):
        return plain({name: field for name, field in vars(value).items() if field is not None})
    if isinstance(value, dict):
        return {name: plain(field) for name, field in value.items()}
    if isinstance(value, list):
        return [plain(item) for item in value]
    return f"{value}n" if type(value) is int else value


async def take(items: Any, count: int) -> list[Any]:
    taken: list[Any] = []
    while len(taken) < count:
        item = await anext(items, None) if hasattr(items, "__anext__") else next(items, None)
        if item is None:
            break
        taken.append(item)
    return taken


class Events(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self.all: list[dict[str, Any]] = []

    def emit(self, record: logging.LogRecord) -> None:
        fields = {name: vars(record)[name] for name in ("method", "path", "key", "server", "attempt")}
        assert fields["path"] in record.getMessage()
        self.all.append(fields | {"cause": vars(record).get("cause")})


class Driver:
    """The calls for asyncio run on a loop in another thread, so that they go on between the lines."""

    def __init__(self, is_async: bool) -> None:
        self.is_async = is_async
        self.bank: Any = None
        self.stream: Any = None
        self.started: list[Future[Any]] = []
        self.events = Events()
        self.threads = ThreadPoolExecutor(500)
        self.loop = asyncio.new_event_loop()
        if is_async:
            threading.Thread(target=self.loop.run_forever, daemon=True).start()

    async def result(self, name: str, positional: list[Any], named: dict[str, Any]) -> Any:
        try:
            if name == "connect":
                self.bank = call(library.AsyncBank if self.is_async else library.Bank, positional, named)
                return {"codes": [*library.Refused.by_code, *library.TEMPORARY_CODES]}
            if name == "follow":
                self.stream = call(self.bank.follow, positional, named)
                return None
            if name == "take":
                return await take(self.stream, positional[0])

            if name == "page":
                result = call(getattr(self.bank, positional[0]), positional[1:], named).page()
            else:
                result = call(getattr(self.bank, name), positional, named)
            if hasattr(result, "__next__") or hasattr(result, "__anext__"):
                return await take(result, sys.maxsize)
            return await result if inspect.isawaitable(result) else result
        except library.BankError as error:
            return error
        except (TypeError, ValueError):
            return {"error": "argument"}
        except TimeoutError:
            return {"error": "interrupted"}

    def in_this_thread(self, line: Any) -> Any:
        if self.is_async:
            return asyncio.run(self.result(*line))
        try:
            self.result(*line).send(None)
        except StopIteration as end:
            return end.value

    def start(self, line: Any) -> Future[Any]:
        if self.is_async:
            return asyncio.run_coroutine_threadsafe(self.result(*line), self.loop)
        return self.threads.submit(self.in_this_thread, line)

    def join(self, started: Future[Any]) -> Any:
        try:
            return started.result()
        except CancelledError:
            return {"error": "interrupted"}

    def fork(self, lines: list[Any]) -> int:
        reading, writing = os.pipe()
        if os.fork() == 0:
            try:
                with open(writing, "w") as pipe:
                    json.dump([plain(self.in_this_thread(line)) for line in lines], pipe)
            finally:
                os._exit(0)
        os.close(writing)
        return reading

    def collect(self, reading: int) -> Any:
        with open(reading) as pipe:
            return json.load(pipe)

    def run(self, name: str, positional: list[Any], named: dict[str, Any]) -> Any:
        match name:
            case "start":
                self.started += map(self.start, positional)
            case "cancel":
                for started in self.started:
                    started.cancel()
            case "join":
                all_started, self.started = self.started, []
                return [self.join(started) for started in all_started]
            case "fork":
                return [self.collect(pipe) for pipe in [self.fork(lines) for lines in positional]]
            case "in_new_loops":
                return [self.in_this_thread(line) for line in positional]
            case "listen":
                logging.getLogger("shardpaxosbank").addHandler(self.events)
                logging.getLogger("shardpaxosbank").setLevel(logging.DEBUG)
            case "events":
                logging.getLogger("shardpaxosbank").setLevel(logging.NOTSET)
                return self.events.all
            case _ if self.is_async:
                return self.start([name, positional, named]).result()
            case _:
                return self.in_this_thread([name, positional, named])
        return None


def interrupt(*_: object) -> None:
    raise TimeoutError


driver = Driver(sys.argv[1] == "asyncio")
signal.signal(signal.SIGUSR1, interrupt)
signal.signal(signal.SIGUSR2, lambda *_: driver.bank.close())
for text in sys.stdin:
    print(json.dumps(plain(driver.run(*json.loads(text)))), flush=True)

"""Sends one request until some server answers it. This module has no I/O.

A *flow* is a generator that yields the next `Attempt` or `Pause`, and is sent the result. The blocking
and the asyncio client run the same flows.
"""

import itertools
import json
import random
import ssl
import time
from collections.abc import Generator, Iterable, Mapping
from dataclasses import dataclass, field
from os import PathLike
from typing import Any, TypeAlias, TypedDict, TypeVar
from urllib.parse import urlsplit

from .errors import TEMPORARY_CODES, BankError, Refused, refusal_of

# The seconds for the first attempt. Each one that runs out doubles them, in case the bank is just slow.
FIRST_PATIENCE = 3.0
# A server answers every request within 30 seconds.
MAX_PATIENCE = 35.0
# The seconds for which a server is avoided after it has failed.
PENALTY = 10.0
FIRST_PAUSE = 0.02
MAX_PAUSE = 1.0


class BankOptions(TypedDict, total=False):
    # The seconds after which a call gives up. The default is 60.
    timeout: float
    user: str
    password: str
    # The files with the certificate of the bank's authority, and with a user's certificate and key.
    ca: str | PathLike[str]
    cert: str | PathLike[str]
    key: str | PathLike[str]


@dataclass(frozen=True)
class Request:
    path: str
    method: str = "GET"
    query: Mapping[str, Any] = field(default_factory=dict)
    key: str | None = None
    body: Any = None
    # The seconds for which the server may wait before it answers.
    wait: float = 0


@dataclass(frozen=True)
class Attempt:
    """Send this. The result is a status and a body, or a text that says why there is none."""

    arguments: dict[str, Any]
    seconds: float


@dataclass(frozen=True)
class Pause:
    seconds: float


T = TypeVar("T")
Flow: TypeAlias = Generator[Attempt | Pause, Any, T]


def client_arguments(options: BankOptions) -> dict[str, Any]:
    """Returns the arguments for a client of httpx."""
    if unknown := options.keys() - BankOptions.__annotations__.keys():
        raise TypeError(f"a bank has no option {min(unknown)!r}")

    tls = ssl.create_default_context(cafile=options.get("ca"))
    if "cert" in options:
        tls.load_cert_chain(options["cert"], options.get("key"))
    auth = (options.get("user", ""), options["password"]) if "password" in options else None
    return {"verify": tls, "auth": auth, "trust_env": False}


def needs_retry(status: int, body: Any) -> bool:
    """Whether a response settles nothing. A proxy's own error page never does."""
    if not isinstance(body, dict):
        return True
    return status >= 300 and (status >= 500 or status == 408 or body.get("code") in {None, *TEMPORARY_CODES})


class Retries:
    """The deadline of one call, and the pauses between its attempts."""

    def __init__(self, timeout: float, error: type[BankError]) -> None:
        self.deadline = time.monotonic() + timeout
        self.patience = FIRST_PATIENCE
        self._pause = FIRST_PAUSE
        self._error = error

    def after(self, cause: str, code: str | None) -> Flow[None]:
        """Waits for the next attempt, or ends the call if its time is up."""
        pause = self._pause * random.uniform(0.5, 1)
        if time.monotonic() + pause >= self.deadline:
            raise self._error(f"the bank has given no result in time: {cause}", code)
        self._pause = min(2 * self._pause, MAX_PAUSE)
        yield Pause(pause)


class Servers:
    """The servers of a bank. They take turns, except those that have failed recently."""

    def __init__(self, urls: str | Iterable[str], timeout: float) -> None:
        self._urls = [url.rstrip("/") for url in ([urls] if isinstance(urls, str) else urls)]
        wrong = (url.scheme not in ("http", "https") or url.username for url in map(urlsplit, self._urls))
        if not self._urls or any(wrong) or any(url.endswith("/v1") for url in self._urls):
            raise ValueError("name each server like http://127.0.0.1:7101, and give a login as options")

        self.timeout = float(timeout)
        self._turns = itertools.count(random.randrange(len(self._urls)))
        self._avoided_until = dict.fromkeys(self._urls, 0.0)

    def _choose(self) -> str:
        now = time.monotonic()
        healthy = [url for url in self._urls if self._avoided_until[url] <= now] or self._urls
        return healthy[next(self._turns) % len(healthy)]

    def send(self, request: Request, retries: Retries) -> Flow[dict[str, Any] | Refused]:
        """Repeats a request until a server returns its body or refuses it."""
        arguments: dict[str, Any] = {"method": request.method, "json": request.body}
        arguments["params"] = {name: value for name, value in request.query.items() if value is not None}
        # As a JSON string, a key keeps every character.
        arguments["headers"] = {"Idempotency-Key": json.dumps(request.key)} if request.key else {}

        while True:
            url = self._choose()
            begun = time.monotonic()
            seconds = max(FIRST_PAUSE, min(retries.patience + request.wait, retries.deadline - begun))
            result = yield Attempt(arguments | {"url": url + request.path}, seconds)

            body: Any
            status, body = (0, None) if isinstance(result, str) else result
            if not needs_retry(status, body):
                self._avoided_until[url] = 0.0
                return body if status < 300 else refusal_of(body)

            self._avoided_until[url] = time.monotonic() + PENALTY
            if time.monotonic() - begun >= seconds:
                retries.patience = min(2 * retries.patience, MAX_PATIENCE)
            problem = body if isinstance(body, dict) else {}
            cause = result if isinstance(result, str) else problem.get("detail", f"status {status}")
            yield from retries.after(f"{url}: {cause}", problem.get("code"))


def decoded(status: int, content: bytes) -> tuple[int, Any]:
    try:
        return status, json.loads(content)
    except ValueError:
        return status, None

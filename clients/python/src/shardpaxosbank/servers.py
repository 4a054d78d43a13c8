"""The servers of a bank, and the options with which a client reaches them."""

import base64
import itertools
import json
import math
import random
import ssl
import time
from collections.abc import Iterable
from os import PathLike
from typing import TypedDict
from urllib.parse import quote, urlsplit

from .connections import Address
from .errors import BankError

# The seconds for which a server is avoided after it has failed.
PENALTY = 10.0


class BankOptions(TypedDict, total=False):
    # The seconds after which a call gives up. The default is 60.
    timeout: float
    # The number of requests that run at once. Further ones wait for their turn. The default is 64.
    connections: int
    user: str
    password: str
    # The files with the certificate of the bank's authority, and with a user's certificate and key.
    ca: str | PathLike[str]
    cert: str | PathLike[str]
    key: str | PathLike[str]


class Server:
    def __init__(self, url: str, tls: ssl.SSLContext | None, login: str) -> None:
        parts = urlsplit(url)
        is_right = parts.scheme in ("http", "https") and not (parts.username or url.endswith("/v1"))
        if not (is_right and parts.hostname):
            raise ValueError("name each server like http://127.0.0.1:7101, and give a login as options")

        is_secure = parts.scheme == "https"
        host = parts.hostname.encode("idna").decode()
        port = parts.port or (443 if is_secure else 80)
        self.address = Address(url, host, port, tls if is_secure else None)
        self.avoided_until = 0.0
        self._prefix = quote(parts.path, safe="/%")
        authority = parts.netloc.lower().replace(parts.hostname, host)
        self._headers = f"Host: {authority}\r\n{login}"

    def encode(self, method: str, target: str, key: str | None, body: bytes) -> bytes:
        head = f"{method} {self._prefix}{target} HTTP/1.1\r\n{self._headers}"
        if key:
            # As a JSON string, a key keeps every character.
            head += f"Idempotency-Key: {json.dumps(key)}\r\n"
        if body:
            head += f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n"
        return (head + "\r\n").encode() + body

    def avoid(self) -> None:
        self.avoided_until = time.monotonic() + PENALTY


class Servers:
    """They take turns, except those that have failed recently."""

    def __init__(self, urls: str | Iterable[str], options: BankOptions) -> None:
        if unknown := options.keys() - BankOptions.__annotations__.keys():
            raise TypeError(f"a bank has no option {min(unknown)!r}")
        urls = [url.rstrip("/") for url in ([urls] if isinstance(urls, str) else urls)]
        if not urls:
            raise ValueError("name at least one server, like http://127.0.0.1:7101")

        self.timeout = checked_seconds(options.get("timeout", 60))
        self.connections = options.get("connections", 64)
        if not isinstance(self.connections, int) or self.connections < 1:
            raise ValueError(f"a bank needs at least one connection, not {self.connections!r}")
        self.max_idle = math.ceil(self.connections / len(urls))

        tls = _tls(options) if any(url.lower().startswith("https:") for url in urls) else None
        self._all = [Server(url, tls, _login(options)) for url in urls]
        self._turns = itertools.count(random.randrange(len(urls)))

    def choose(self, preferred: Server | None) -> Server:
        now = time.monotonic()
        if preferred and preferred.avoided_until <= now:
            return preferred
        healthy = [server for server in self._all if server.avoided_until <= now] or self._all
        return healthy[next(self._turns) % len(healthy)]


def checked_seconds(seconds: float) -> float:
    if math.isnan(seconds := float(seconds)):
        raise ValueError("a timeout is a number of seconds")
    return seconds


def _login(options: BankOptions) -> str:
    if options.get("password") is None:
        return ""
    login = f"{options.get('user', '')}:{options['password']}".encode()
    return f"Authorization: Basic {base64.b64encode(login).decode()}\r\n"


def _tls(options: BankOptions) -> ssl.SSLContext:
    try:
        tls = ssl.create_default_context(cafile=options.get("ca"))
        if options.get("cert"):
            tls.load_cert_chain(options["cert"], options.get("key"))
    except OSError as error:
        raise BankError(f"the files in the options ca, cert and key are unusable: {error}") from error
    return tls

"""HTTP connections and their pool, as far as blocking and asyncio calls have them in common.

All rules of the library are coroutines, which wait only in the abstract methods of this module. In
`sockets` these methods block, so a coroutine runs to its end at once. In `transports` they suspend it.

A connection returns to its pool only after one whole reply to one whole request. After anything else, such
as a timeout or a cancellation, it is closed. So no call can read the reply to another one.
"""

import selectors
import ssl
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from typing import NamedTuple, TypeVar

import httptools

# The bank's replies are far smaller.
MAX_REPLY_BYTES = 64 * 1024 * 1024

T = TypeVar("T")


class Address(NamedTuple):
    url: str
    host: str
    port: int
    tls: ssl.SSLContext | None


class Broken(Exception):
    """The connection has failed, or what has arrived is not one HTTP reply."""


class Reply:
    """One reply, which grows as its bytes arrive. The parser calls the methods that begin with `on_`."""

    def __init__(self) -> None:
        self.status = 0
        self.parts: list[bytes] = []
        self.is_replay = False
        self.is_complete = False
        self.keeps_connection = False
        self._size = 0
        self._parser = httptools.HttpResponseParser(self)

    def feed(self, data: bytes) -> None:
        """Takes the next bytes. No bytes mean that the connection has ended."""
        if not data:
            if not self.parts:
                raise Broken("the connection has ended without a reply")
            # A proxy may end a body in this way. If the body is cut short, it is no JSON.
            self.is_complete = True

        self._size += len(data)
        if self._size > MAX_REPLY_BYTES:
            raise Broken("the reply is too large")
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserCallbackError as error:
            # This may also be the exception of a signal handler.
            raise error.__context__ or error from None
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            raise Broken(f"the reply is not HTTP: {error}") from None

        if self.is_complete:
            # This breaks a cycle, which would keep the body until the next garbage collection.
            del self._parser

    def on_message_begin(self) -> None:
        if self.is_complete:
            self.is_complete = False
            raise Broken("one request has got two replies")

    def on_header(self, name: bytes, value: bytes) -> None:
        if value == b"true" and name.lower() == b"idempotent-replayed":
            self.is_replay = True

    def on_headers_complete(self) -> None:
        self.status = self._parser.get_status_code()

    def on_body(self, part: bytes) -> None:
        self.parts.append(part)

    def on_message_complete(self) -> None:
        self.is_complete = self.status >= 200
        self.keeps_connection = self._parser.should_keep_alive()


class Connection(ABC):
    """All times are those of `time.monotonic`."""

    def watch(self, descriptor: int) -> None:
        # A forked child would share an epoll or a kqueue with its parent.
        self.selector: selectors.BaseSelector = getattr(selectors, "PollSelector", selectors.SelectSelector)()
        self.selector.register(descriptor, selectors.EVENT_READ)

    def is_usable(self) -> bool:
        """Whether an idle connection has stayed silent. Otherwise it has ended, or has a stray reply."""
        return not self.selector.select(0)

    @abstractmethod
    def send(self, request: bytes) -> None:
        """Begins to send a request."""

    @abstractmethod
    async def reply(self, until: float) -> Reply | None:
        """Returns None if the time is up or the pool is closed. It can then be called again."""

    @abstractmethod
    def close(self) -> None: ...


class Pool(ABC):
    """The connections of one process or event loop. Closing it ends every wait."""

    def __init__(self, max_idle: int) -> None:
        self.is_closed = False
        self._max_idle = max_idle
        self._idle: dict[Address, list[Connection]] = {}

    def take_idle(self, address: Address) -> Connection | None:
        idle = self._idle.setdefault(address, [])
        while connection := _pop(idle):
            if connection.is_usable():
                return connection
            connection.close()
        return None

    def put_idle(self, address: Address, connection: Connection) -> None:
        idle = self._idle[address]
        idle.append(connection)
        if len(idle) > self._max_idle and (surplus := _pop(idle)):
            surplus.close()

    def close(self) -> None:
        self.is_closed = True
        self.stop_keeping_idle()

    def stop_keeping_idle(self) -> None:
        self._max_idle = 0
        for idle in list(self._idle.values()):
            while connection := _pop(idle):
                connection.close()

    @abstractmethod
    async def in_turn(self, is_long: bool, until: float, attempt: Callable[[], Awaitable[T]]) -> T | None:
        """Runs an attempt once few enough others run, or returns None if the time is up.

        Reads that wait for new entries are *long*. They have their own turns, so that they delay no payment.
        """

    @abstractmethod
    async def connect(self, address: Address, until: float) -> Connection | None:
        """Returns None if the time is up or the pool is closed."""

    @abstractmethod
    async def sleep(self, until: float) -> None: ...


def _pop(connections: list[Connection]) -> Connection | None:
    # Another thread could empty the list after a check.
    try:
        return connections.pop()
    except IndexError:
        return None

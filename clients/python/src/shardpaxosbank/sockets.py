"""The I/O of the blocking client.

A signal handler can run between any two steps of a call. It can close the client, make a call of its own,
or raise an exception. So no thread here ever waits for a lock that another one holds: shared state changes
in single operations on lists, and each wait looks at it again after a short time.
"""

import _thread
import errno
import os
import socket
import ssl
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from queue import Empty, SimpleQueue
from selectors import EVENT_READ, EVENT_WRITE
from typing import Any, TypeVar

from .connections import Address, Broken, Connection, Pool, Reply

# The seconds after which a waiting call sees that the client is closed.
CHECK_INTERVAL = 0.05

T = TypeVar("T")


class SocketPool(Pool):
    def __init__(self, limit: int, max_idle: int) -> None:
        super().__init__(max_idle)
        self._limit = limit
        # The first attempts in each line run. Each of the others waits for a hint in its own queue.
        self._lines: tuple[list[SimpleQueue[None]], ...] = ([], [])

    def waits(self, until: float) -> Iterator[float]:
        """Yields the lengths of short waits, until the time is up or the pool is closed."""
        while not self.is_closed and (left := until - time.monotonic()) > 0:
            yield min(left, CHECK_INTERVAL)

    async def in_turn(self, is_long: bool, until: float, attempt: Callable[[], Awaitable[T]]) -> T | None:
        line = self._lines[is_long]
        hints: SimpleQueue[None] = SimpleQueue()
        try:
            line.append(hints)
            for seconds in self.waits(until):
                if hints in line[: self._limit]:
                    return await attempt()
                with suppress(Empty):
                    hints.get(timeout=seconds)
            return None
        finally:
            line.remove(hints)
            for admitted in line[self._limit - 1 : self._limit]:
                admitted.put(None)

    async def connect(self, address: Address, until: float) -> Connection | None:
        failure = None
        places = self._resolve(address, until)
        for tried, (family, *_, place) in enumerate(places):
            # A silent address leaves time for the host's other ones.
            now = time.monotonic()
            share = now + (until - now) / (len(places) - tried)
            try:
                return _Socket(self, family, place, address, share, until)
            except _TimeIsUp:
                failure = None
            except OSError as error:
                failure = _broken(error)
        if failure:
            raise failure
        return None

    def _resolve(self, address: Address, until: float) -> list[Any]:
        question = (address.host, address.port, socket.AF_UNSPEC, socket.SOCK_STREAM)
        with suppress(socket.gaierror):
            return socket.getaddrinfo(*question, flags=socket.AI_NUMERICHOST)

        answers: SimpleQueue[list[Any] | OSError] = SimpleQueue()

        def look_up() -> None:
            try:
                answers.put(socket.getaddrinfo(*question))
            except OSError as error:
                answers.put(error)

        # The resolver has no timeout, so it gets a thread, unless Python is exiting and refuses one. A
        # signal handler could interrupt the start of a `threading.Thread` halfway.
        try:
            _thread.start_new_thread(look_up, ())
        except RuntimeError:
            look_up()

        for seconds in self.waits(until):
            with suppress(Empty):
                answer = answers.get(timeout=seconds)
                if isinstance(answer, OSError):
                    raise Broken(str(answer))
                return answer
        return []

    async def sleep(self, until: float) -> None:
        for seconds in self.waits(until):
            time.sleep(seconds)  # noqa: ASYNC251


class _TimeIsUp(Exception):
    pass


class _Socket(Connection):
    def __init__(
        self, pool: SocketPool, family: int, place: Any, address: Address, connect_by: float, until: float
    ) -> None:
        self._pool = pool
        self._socket = socket.socket(family)
        try:
            self._connect(place, connect_by)
            if address.tls:
                self._socket = address.tls.wrap_socket(
                    self._socket, server_hostname=address.host, do_handshake_on_connect=False
                )
                self._when_ready(EVENT_READ, until, self._socket.do_handshake)
        except BaseException:
            self.close()
            raise

    def _connect(self, place: Any, until: float) -> None:
        self._socket.setblocking(False)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._descriptor = self._socket.fileno()
        self.watch(self._descriptor)

        code = self._socket.connect_ex(place)
        if code in (errno.EINPROGRESS, errno.EWOULDBLOCK):
            self._wait(EVENT_WRITE, until)
            code = self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if code:
            raise OSError(code, os.strerror(code))

    def send(self, request: bytes) -> None:
        self._unsent = memoryview(request)
        self._reply = Reply()

    async def reply(self, until: float) -> Reply | None:
        try:
            while self._unsent:
                count = self._when_ready(EVENT_WRITE, until, self._socket.send, self._unsent)
                self._unsent = self._unsent[count:]
            while not self._reply.is_complete:
                # TLS keeps no bytes back, because each read has room for a whole record.
                self._wait(EVENT_READ, until)
                self._reply.feed(self._when_ready(EVENT_READ, until, self._socket.recv, 65536))
        except _TimeIsUp:
            return None
        except OSError as error:
            raise _broken(error) from None
        return self._reply

    def _when_ready(self, event: int, until: float, operation: Callable[..., T], *arguments: Any) -> T:
        while True:
            try:
                return operation(*arguments)
            except BlockingIOError:
                self._wait(event, until)
            except ssl.SSLWantReadError:
                self._wait(EVENT_READ, until)
            except ssl.SSLWantWriteError:
                self._wait(EVENT_WRITE, until)

    def _wait(self, event: int, until: float) -> None:
        if event != EVENT_READ:
            self.selector.modify(self._descriptor, event)
        try:
            for seconds in self._pool.waits(until):
                if self.selector.select(seconds):
                    return
            raise _TimeIsUp
        finally:
            if event != EVENT_READ:
                self.selector.modify(self._descriptor, EVENT_READ)

    def close(self) -> None:
        # This sends nothing while another process has the socket, so a child can close its parent's.
        self._socket.close()


def _broken(error: OSError) -> Broken:
    # No socket raises an error without a number. Signal handlers do, with `raise TimeoutError`.
    if error.errno is None:
        raise error
    return Broken(str(error))

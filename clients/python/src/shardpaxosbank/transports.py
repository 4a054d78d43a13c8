"""The I/O of the client for asyncio. Each event loop has a pool of its own."""

import asyncio
import math
import time
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import suppress
from typing import TypeVar, cast

from .connections import Address, Broken, Connection, Pool, Reply

# The least seconds between two searches for waits whose time is up.
TIMER_STEP = 0.02

T = TypeVar("T")


class _Turns:
    """Each future in the line gets True with its turn, unless its wait has ended before."""

    def __init__(self, limit: int) -> None:
        self._free = limit
        self._line: deque[asyncio.Future[bool]] = deque()

    def ask(self, turn: asyncio.Future[bool]) -> None:
        if self._free:
            self._free -= 1
            turn.set_result(True)
        else:
            self._line.append(turn)

    def release(self) -> None:
        while self._line:
            if not (turn := self._line.popleft()).done():
                turn.set_result(True)
                return
        self._free += 1


class TransportPool(Pool):
    def __init__(self, limit: int, max_idle: int) -> None:
        super().__init__(max_idle)
        self.loop = asyncio.get_running_loop()
        self._turns = (_Turns(limit), _Turns(limit))
        # All waits share one timer, which costs far less than one for each.
        self._waits: dict[asyncio.Future[bool], float] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = math.inf

        # `asyncio.run` ends all generators that have begun. That is the only notice that a loop gives.
        self._until_loop_ends = self._close_idle_at_end()
        with suppress(StopIteration):
            self._until_loop_ends.asend(None).send(None)

    async def _close_idle_at_end(self) -> AsyncGenerator[None, None]:
        try:
            yield
        finally:
            # The cleanup of other generators may still make calls.
            self.stop_keeping_idle()

    def close(self) -> None:
        super().close()
        for wait in self._waits:
            _wake(wait)

    async def wait(self, woken: asyncio.Future[bool], until: float) -> None:
        """Waits until somebody completes the future, the time is up, or the pool is closed."""
        if self.is_closed:
            _wake(woken)
        if until < self._timer_at:
            self._set_timer(until)
        self._waits[woken] = until
        try:
            await woken
        finally:
            del self._waits[woken]

    def _set_timer(self, until: float) -> None:
        if self._timer:
            self._timer.cancel()
        self._timer_at = until
        self._timer = self.loop.call_later(until - time.monotonic(), self._end_late_waits)

    def _end_late_waits(self) -> None:
        now = time.monotonic()
        self._timer_at = earliest = math.inf
        for woken, until in self._waits.items():
            if until <= now:
                _wake(woken)
            else:
                earliest = min(earliest, until)
        if earliest < math.inf:
            self._set_timer(max(earliest, now + TIMER_STEP))

    async def in_turn(self, is_long: bool, until: float, attempt: Callable[[], Awaitable[T]]) -> T | None:
        turns = self._turns[is_long]
        turn = self.loop.create_future()
        turns.ask(turn)
        try:
            if not turn.done():
                await self.wait(turn, until)
            return await attempt() if turn.result() and not self.is_closed else None
        finally:
            # A task can be cancelled just after it has got its turn.
            if not turn.cancel() and not turn.cancelled() and turn.result():
                turns.release()

    async def connect(self, address: Address, until: float) -> Connection | None:
        connection = _Transport(self)
        opening = self.loop.create_task(connection.open(address))
        woken = self.loop.create_future()
        opening.add_done_callback(lambda _: _wake(woken))
        is_open = False
        try:
            await self.wait(woken, until)
            if opening.done() and (failure := opening.result()):
                raise failure
            is_open = opening.done()
            return connection if is_open else None
        finally:
            if not is_open:
                opening.cancel()
                connection.close()

    async def sleep(self, until: float) -> None:
        await self.wait(self.loop.create_future(), until)


class _Transport(Connection, asyncio.Protocol):
    def __init__(self, pool: TransportPool) -> None:
        self._pool = pool
        self._transport: asyncio.Transport | None = None
        self._reply: Reply | None = None
        self._woken: asyncio.Future[bool] | None = None
        self._failure: Broken | None = None

    async def open(self, address: Address) -> Broken | None:
        try:
            await self._pool.loop.create_connection(lambda: self, address.host, address.port, ssl=address.tls)
        except OSError as error:
            return Broken(str(error) or type(error).__name__)
        return self._failure

    def is_usable(self) -> bool:
        return not self._failure and super().is_usable()

    def send(self, request: bytes) -> None:
        assert self._transport
        self._reply = Reply()
        if not self._failure:
            self._transport.write(request)

    async def reply(self, until: float) -> Reply | None:
        assert self._reply
        if not (self._reply.is_complete or self._failure):
            self._woken = self._pool.loop.create_future()
            await self._pool.wait(self._woken, until)

        if self._reply.is_complete:
            return self._reply
        if self._failure:
            raise self._failure
        return None

    def close(self) -> None:
        self._failure = self._failure or Broken("the connection has ended")
        if self._transport:
            self._transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        if self._failure or transport.is_closing():
            self.close()
        else:
            self.watch(transport.get_extra_info("socket").fileno())

    def data_received(self, data: bytes) -> None:
        if not self._reply or self._reply.is_complete:
            self.close()
            return

        try:
            self._reply.feed(data)
        except Broken as failure:
            self._fail(failure)
        if self._reply.is_complete:
            _wake(self._woken)

    def connection_lost(self, error: Exception | None) -> None:
        if error:
            self._fail(Broken(str(error) or type(error).__name__))
        elif not self._failure:
            self.data_received(b"")
            self.close()

    def _fail(self, failure: Broken) -> None:
        self._failure = failure
        self.close()
        _wake(self._woken)


def _wake(future: asyncio.Future[bool] | None) -> None:
    if future and not future.done():
        future.set_result(False)

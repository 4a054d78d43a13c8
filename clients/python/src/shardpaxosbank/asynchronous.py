"""The client for asyncio."""

import asyncio
import os
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable
from contextlib import suppress
from typing import Any, Self, TypeVar, Unpack

from . import reads, rules
from .connections import Pool
from .errors import OutcomeUnknown, Refused
from .records import (
    Account,
    Balances,
    Books,
    Entry,
    Hold,
    ListedAccount,
    Page,
    Receipt,
    Restored,
    Stamp,
    Sums,
)
from .servers import BankOptions, Servers
from .transports import TransportPool
from .writes import Write

T = TypeVar("T")


class AsyncListing(AsyncIterator[T]):
    """Like `Listing`, for asyncio."""

    def __init__(self, servers: Servers, pool: Callable[[], Pool], read: reads.Read[Page[T]]) -> None:
        self._servers = servers
        self._pool = pool
        self._pager = reads.Pager(read)

    async def __anext__(self) -> T:
        while not self._pager.items:
            if not await self._pager.advance(self._servers, self._pool()):
                raise StopAsyncIteration
        return self._pager.items.popleft()

    async def page(self) -> Page[T]:
        return await self._pager.first_page(self._servers, self._pool())


class AsyncBank:
    """Like `Bank`, for any number of event loops. A write whose task is cancelled has an unknown outcome."""

    def __init__(self, urls: str | Iterable[str], **options: Unpack[BankOptions]) -> None:
        self._servers = Servers(urls, options)
        self._is_closed = False
        self._pools: dict[tuple[int, asyncio.AbstractEventLoop], Pool] = {}

    async def close(self) -> None:
        self._is_closed = True
        for (process, loop), pool in self._pools.copy().items():
            # A loop that has ended refuses this.
            with suppress(RuntimeError):
                if process == os.getpid():
                    loop.call_soon_threadsafe(pool.close)
        self._pool()
        # The loop closes the sockets in its next turn.
        await asyncio.sleep(0)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def execute(self, write: Write, *, keep_key: bool = False, timeout: float | None = None) -> Stamp:
        return (await self.submit(write, keep_key=keep_key, timeout=timeout)).stamp

    async def execute_all(
        self, writes: Iterable[Write], *, keep_key: bool = False, timeout: float | None = None
    ) -> list[Stamp | Refused | OutcomeUnknown]:
        return rules.stamps_of(await self.submit_all(writes, keep_key=keep_key, timeout=timeout))

    async def submit(self, write: Write, *, keep_key: bool = False, timeout: float | None = None) -> Receipt:
        return await rules.submit(self._servers, self._pool(), write, keep_key, timeout)

    async def submit_all(
        self, writes: Iterable[Write], *, keep_key: bool = False, timeout: float | None = None
    ) -> list[Receipt | Refused | OutcomeUnknown]:
        return await rules.submit_all(self._servers, self._pool(), writes, keep_key, timeout)

    async def give_up(self, write: Write, *, timeout: float | None = None) -> Stamp | None:
        return await rules.give_up(self._servers, self._pool(), write, timeout)

    async def account(self, account: str, **options: Unpack[reads.ReadOptions]) -> Account:
        return await self._read(reads.account(account, options))

    async def hold(self, account: str, key: str, **options: Unpack[reads.ReadOptions]) -> Hold:
        return await self._read(reads.hold(account, key, options))

    async def entry(self, stamp: Stamp, **options: Unpack[reads.ReadOptions]) -> Entry:
        return await self._read(reads.entry(stamp, options))

    async def lookup(self, account: str, key: str, **options: Unpack[reads.ReadOptions]) -> list[Entry]:
        return await self._read(reads.lookup(account, key, options))

    async def balances(self, accounts: Iterable[str], **options: Unpack[reads.PastOptions]) -> Balances:
        return await self._read(reads.balances(accounts, options))

    async def books(self, **options: Unpack[reads.BooksOptions]) -> Books:
        return await self._read(reads.books(options))

    async def sum(self, prefix: str, **options: Unpack[reads.PastOptions]) -> Sums:
        return await self._read(reads.total(prefix, options))

    async def description(self, **options: Unpack[reads.ReadOptions]) -> dict[str, Any]:
        return await self._read(reads.description(options))

    def statement(self, account: str, **options: Unpack[reads.StatementOptions]) -> AsyncListing[Entry]:
        return AsyncListing(self._servers, self._pool, reads.statement(account, options))

    def journal(self, **options: Unpack[reads.JournalOptions]) -> AsyncListing[Entry]:
        return AsyncListing(self._servers, self._pool, reads.journal(options))

    def find(self, **options: Unpack[reads.FindOptions]) -> AsyncListing[Entry]:
        return AsyncListing(self._servers, self._pool, reads.find(options))

    def holds(self, **options: Unpack[reads.HoldsOptions]) -> AsyncListing[Entry]:
        return AsyncListing(self._servers, self._pool, reads.holds(options))

    def accounts(self, **options: Unpack[reads.AccountsOptions]) -> AsyncListing[ListedAccount]:
        return AsyncListing(self._servers, self._pool, reads.accounts(options))

    def follow(self, **options: Unpack[reads.FollowOptions]) -> AsyncGenerator[Entry | Restored, None]:
        return self._follow(reads.Follower(options))

    async def _follow(self, follower: reads.Follower) -> AsyncGenerator[Entry | Restored, None]:
        while not self._is_closed:
            for item in await follower.next_items(self._servers, self._pool()):
                if self._is_closed:
                    return
                yield item

    async def _read(self, read: reads.Read[T]) -> T:
        return await read.run(self._servers, self._pool())

    def _pool(self) -> Pool:
        # A connection belongs to one loop, and a forked child must not use those of its parent.
        place = (os.getpid(), asyncio.get_running_loop())
        if not (pool := self._pools.get(place)):
            for process, loop in list(self._pools):
                if loop.is_closed():
                    self._pools.pop((process, loop), None)
            pool = self._pools[place] = TransportPool(self._servers.connections, self._servers.max_idle)
        if self._is_closed:
            pool.close()
        return pool

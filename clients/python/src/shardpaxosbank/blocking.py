"""The blocking client."""

import os
from collections.abc import Callable, Coroutine, Generator, Iterable, Iterator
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
from .sockets import SocketPool
from .writes import Write

T = TypeVar("T")


def _run(coroutine: Coroutine[Any, Any, T]) -> T:
    try:
        coroutine.send(None)
    except StopIteration as end:
        value: T = end.value
        return value
    raise AssertionError("a blocking pool suspends no coroutine")


class Listing(Iterator[T]):
    """An iterator that fetches its pages as you go."""

    def __init__(self, servers: Servers, pool: Callable[[], Pool], read: reads.Read[Page[T]]) -> None:
        self._servers = servers
        self._pool = pool
        self._pager = reads.Pager(read)

    def __next__(self) -> T:
        while not self._pager.items:
            if not _run(self._pager.advance(self._servers, self._pool())):
                raise StopIteration
        return self._pager.items.popleft()

    def page(self) -> Page[T]:
        """Fetches only the page at `cursor`, or the first one."""
        return _run(self._pager.first_page(self._servers, self._pool()))


class Bank:
    """A client of the servers at `urls`. Threads can share it, and forked processes can inherit it."""

    def __init__(self, urls: str | Iterable[str], **options: Unpack[BankOptions]) -> None:
        self._servers = Servers(urls, options)
        self._is_closed = False
        self._pools: dict[int, Pool] = {}

    def close(self) -> None:
        """Ends all calls. Any thread or signal handler can do that."""
        self._is_closed = True
        self._pool()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def execute(self, write: Write, *, keep_key: bool = False, timeout: float | None = None) -> Stamp:
        """Sends a write until it has a result, and returns its stamp.

        It raises `Refused` or `OutcomeUnknown` otherwise. With `keep_key`, a refusal leaves the key unused.
        """
        return self.submit(write, keep_key=keep_key, timeout=timeout).stamp

    def execute_all(
        self, writes: Iterable[Write], *, keep_key: bool = False, timeout: float | None = None
    ) -> list[Stamp | Refused | OutcomeUnknown]:
        """Like `execute` for many writes, in batches and in order. It returns errors instead of raising."""
        return rules.stamps_of(self.submit_all(writes, keep_key=keep_key, timeout=timeout))

    def submit(self, write: Write, *, keep_key: bool = False, timeout: float | None = None) -> Receipt:
        """Like `execute`, but also tells whether the stamp is a replay."""
        return _run(rules.submit(self._servers, self._pool(), write, keep_key, timeout))

    def submit_all(
        self, writes: Iterable[Write], *, keep_key: bool = False, timeout: float | None = None
    ) -> list[Receipt | Refused | OutcomeUnknown]:
        return _run(rules.submit_all(self._servers, self._pool(), writes, keep_key, timeout))

    def give_up(self, write: Write, *, timeout: float | None = None) -> Stamp | None:
        """Returns None once the write can never take effect, or its stamp if it has done so after all."""
        return _run(rules.give_up(self._servers, self._pool(), write, timeout))

    def account(self, account: str, **options: Unpack[reads.ReadOptions]) -> Account:
        return self._read(reads.account(account, options))

    def hold(self, account: str, key: str, **options: Unpack[reads.ReadOptions]) -> Hold:
        return self._read(reads.hold(account, key, options))

    def entry(self, stamp: Stamp, **options: Unpack[reads.ReadOptions]) -> Entry:
        return self._read(reads.entry(stamp, options))

    def lookup(self, account: str, key: str, **options: Unpack[reads.ReadOptions]) -> list[Entry]:
        """Returns the entries under a key."""
        return self._read(reads.lookup(account, key, options))

    def balances(self, accounts: Iterable[str], **options: Unpack[reads.PastOptions]) -> Balances:
        return self._read(reads.balances(accounts, options))

    def books(self, **options: Unpack[reads.BooksOptions]) -> Books:
        return self._read(reads.books(options))

    def sum(self, prefix: str, **options: Unpack[reads.PastOptions]) -> Sums:
        return self._read(reads.total(prefix, options))

    def description(self, **options: Unpack[reads.ReadOptions]) -> dict[str, Any]:
        """Returns the OpenAPI document."""
        return self._read(reads.description(options))

    def statement(self, account: str, **options: Unpack[reads.StatementOptions]) -> Listing[Entry]:
        return Listing(self._servers, self._pool, reads.statement(account, options))

    def journal(self, **options: Unpack[reads.JournalOptions]) -> Listing[Entry]:
        return Listing(self._servers, self._pool, reads.journal(options))

    def find(self, **options: Unpack[reads.FindOptions]) -> Listing[Entry]:
        """Lists the entries with a reference, with some metadata, or with both."""
        return Listing(self._servers, self._pool, reads.find(options))

    def holds(self, **options: Unpack[reads.HoldsOptions]) -> Listing[Entry]:
        """Lists the open holds."""
        return Listing(self._servers, self._pool, reads.holds(options))

    def accounts(self, **options: Unpack[reads.AccountsOptions]) -> Listing[ListedAccount]:
        return Listing(self._servers, self._pool, reads.accounts(options))

    def follow(self, **options: Unpack[reads.FollowOptions]) -> Generator[Entry | Restored, None, None]:
        """Yields each entry after a stamp once, and then waits for new ones until the client is closed."""
        return self._follow(reads.Follower(options))

    def _follow(self, follower: reads.Follower) -> Generator[Entry | Restored, None, None]:
        while not self._is_closed:
            for item in _run(follower.next_items(self._servers, self._pool())):
                if self._is_closed:
                    return
                yield item

    def _read(self, read: reads.Read[T]) -> T:
        return _run(read.run(self._servers, self._pool()))

    def _pool(self) -> Pool:
        # On its parent's connections, a child would read the replies to other processes.
        process = os.getpid()
        if not (pool := self._pools.get(process)):
            fresh = SocketPool(self._servers.connections, self._servers.max_idle)
            pool = self._pools.setdefault(process, fresh)
            for other in list(self._pools):
                if other != process and (inherited := self._pools.pop(other, None)):
                    inherited.close()
        if self._is_closed:
            pool.close()
        return pool

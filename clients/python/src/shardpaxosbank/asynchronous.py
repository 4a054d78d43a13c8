"""The client for asyncio. It only does the I/O that the flows ask for."""

import asyncio
from collections.abc import AsyncIterator, Iterable, Mapping
from typing import Any, Self, TypeVar, Unpack

import httpx

from . import reads, rules
from .errors import OutcomeUnknown, Refused
from .reads import Listing, Order
from .records import Account, Balances, Books, Entry, Hold, ListedAccount, Restored, Stamp, Sums
from .servers import Attempt, BankOptions, Flow, Pause, Servers, client_arguments, decoded
from .writes import Write

T = TypeVar("T")


class AsyncBank:
    """Like `Bank`, for asyncio. A write whose task is cancelled has an unknown outcome."""

    def __init__(self, urls: str | Iterable[str], **options: Unpack[BankOptions]) -> None:
        self._servers = Servers(urls, options.get("timeout", 60))
        self._http = httpx.AsyncClient(**client_arguments(options))

    async def close(self) -> None:
        await self._http.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def execute(self, write: Write, *, keep_key: bool = False) -> Stamp:
        return await self._run(rules.execute(self._servers, write, keep_key))

    async def execute_all(
        self, writes: Iterable[Write], *, keep_key: bool = False
    ) -> list[Stamp | Refused | OutcomeUnknown]:
        return await self._run(rules.execute_all(self._servers, list(writes), keep_key))

    async def give_up(self, write: Write) -> Stamp | None:
        return await self._run(rules.give_up(self._servers, write))

    async def account(self, account: str) -> Account:
        return await self._run(reads.account(self._servers, account))

    async def hold(self, account: str, key: str) -> Hold:
        return await self._run(reads.hold(self._servers, account, key))

    async def entry(self, stamp: Stamp) -> Entry:
        return await self._run(reads.entry(self._servers, stamp))

    async def lookup(self, account: str, key: str) -> list[Entry]:
        return await self._run(reads.lookup(self._servers, account, key))

    async def balances(self, accounts: Iterable[str], *, at: str | None = None) -> Balances:
        return await self._run(reads.balances(self._servers, accounts, at))

    async def books(self, *, currency: str | None = None, at: str | None = None) -> Books:
        return await self._run(reads.books(self._servers, currency, at))

    async def sum(self, prefix: str, *, at: str | None = None) -> Sums:
        return await self._run(reads.total(self._servers, prefix, at))

    async def description(self) -> dict[str, Any]:
        return await self._run(reads.description(self._servers))

    def statement(
        self,
        account: str,
        *,
        since: str | None = None,
        until: str | None = None,
        order: Order = "asc",
        page_size: int | None = None,
    ) -> AsyncIterator[Entry]:
        return self._iterate(reads.statement(self._servers, account, since, until, order, page_size))

    def journal(
        self,
        *,
        after: str | None = None,
        until: str | None = None,
        order: Order = "asc",
        page_size: int | None = None,
    ) -> AsyncIterator[Entry]:
        return self._iterate(reads.journal(self._servers, after, until, order, page_size))

    def find(
        self,
        *,
        ref: str | None = None,
        metadata: Mapping[str, str] | None = None,
        since: str | None = None,
        page_size: int | None = None,
    ) -> AsyncIterator[Entry]:
        return self._iterate(reads.find(self._servers, ref, metadata, since, page_size))

    def holds(self, *, account: str | None = None, page_size: int | None = None) -> AsyncIterator[Entry]:
        return self._iterate(reads.holds(self._servers, account, page_size))

    def accounts(
        self,
        *,
        prefix: str | None = None,
        currency: str | None = None,
        metadata: Mapping[str, str] | None = None,
        at: str | None = None,
        page_size: int | None = None,
    ) -> AsyncIterator[ListedAccount]:
        return self._iterate(reads.accounts(self._servers, prefix, currency, metadata, at, page_size))

    def follow(self, *, after: str = "0") -> AsyncIterator[Entry | Restored]:
        return self._iterate(reads.follow(self._servers, after))

    async def _perform(self, step: Attempt | Pause) -> tuple[int, Any] | str | None:
        if isinstance(step, Pause):
            await asyncio.sleep(step.seconds)
            return None
        try:
            response = await self._http.request(**step.arguments, timeout=step.seconds)
        except httpx.RequestError as error:
            return str(error) or type(error).__name__
        return decoded(response.status_code, response.content)

    async def _run(self, flow: Flow[T]) -> T:
        result = None
        while True:
            try:
                step = flow.send(result)
            except StopIteration as end:
                value: T = end.value
                return value
            result = await self._perform(step)

    async def _iterate(self, listing: Listing[T]) -> AsyncIterator[T]:
        result = None
        while True:
            try:
                step = listing.send(result)
            except StopIteration:
                return
            if isinstance(step, Attempt | Pause):
                result = await self._perform(step)
            else:
                result = None
                yield step

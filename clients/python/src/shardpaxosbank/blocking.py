"""The blocking client. It only does the I/O that the flows ask for."""

import time
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Self, TypeVar, Unpack

import httpx

from . import reads, rules
from .errors import OutcomeUnknown, Refused
from .reads import Listing, Order
from .records import Account, Balances, Books, Entry, Hold, ListedAccount, Restored, Stamp, Sums
from .servers import Attempt, BankOptions, Flow, Pause, Servers, client_arguments, decoded
from .writes import Write

T = TypeVar("T")


class Bank:
    """A client of the servers at `urls`. Threads can share it."""

    def __init__(self, urls: str | Iterable[str], **options: Unpack[BankOptions]) -> None:
        self._servers = Servers(urls, options.get("timeout", 60))
        self._http = httpx.Client(**client_arguments(options))

    def close(self) -> None:
        self._http.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def execute(self, write: Write, *, keep_key: bool = False) -> Stamp:
        """Sends a write until it has a result, and returns its stamp.

        Before it raises `Refused`, it cancels the key, which makes the refusal final. `keep_key` leaves
        the key usable instead. At the deadline, it raises `OutcomeUnknown`.
        """
        return self._run(rules.execute(self._servers, write, keep_key))

    def execute_all(
        self, writes: Iterable[Write], *, keep_key: bool = False
    ) -> list[Stamp | Refused | OutcomeUnknown]:
        """Like `execute` for many writes, in batches and in order. It returns errors instead of raising."""
        return self._run(rules.execute_all(self._servers, list(writes), keep_key))

    def give_up(self, write: Write) -> Stamp | None:
        """Returns None once the write can never take effect, or its stamp if it has done so after all."""
        return self._run(rules.give_up(self._servers, write))

    def account(self, account: str) -> Account:
        return self._run(reads.account(self._servers, account))

    def hold(self, account: str, key: str) -> Hold:
        return self._run(reads.hold(self._servers, account, key))

    def entry(self, stamp: Stamp) -> Entry:
        return self._run(reads.entry(self._servers, stamp))

    def lookup(self, account: str, key: str) -> list[Entry]:
        """Returns the entries under a key."""
        return self._run(reads.lookup(self._servers, account, key))

    def balances(self, accounts: Iterable[str], *, at: str | None = None) -> Balances:
        return self._run(reads.balances(self._servers, accounts, at))

    def books(self, *, currency: str | None = None, at: str | None = None) -> Books:
        return self._run(reads.books(self._servers, currency, at))

    def sum(self, prefix: str, *, at: str | None = None) -> Sums:
        return self._run(reads.total(self._servers, prefix, at))

    def description(self) -> dict[str, Any]:
        """Returns the OpenAPI document."""
        return self._run(reads.description(self._servers))

    def statement(
        self,
        account: str,
        *,
        since: str | None = None,
        until: str | None = None,
        order: Order = "asc",
        page_size: int | None = None,
    ) -> Iterator[Entry]:
        return self._iterate(reads.statement(self._servers, account, since, until, order, page_size))

    def journal(
        self,
        *,
        after: str | None = None,
        until: str | None = None,
        order: Order = "asc",
        page_size: int | None = None,
    ) -> Iterator[Entry]:
        return self._iterate(reads.journal(self._servers, after, until, order, page_size))

    def find(
        self,
        *,
        ref: str | None = None,
        metadata: Mapping[str, str] | None = None,
        since: str | None = None,
        page_size: int | None = None,
    ) -> Iterator[Entry]:
        """Lists the entries with a reference, with some metadata, or with both."""
        return self._iterate(reads.find(self._servers, ref, metadata, since, page_size))

    def holds(self, *, account: str | None = None, page_size: int | None = None) -> Iterator[Entry]:
        """Lists the open holds."""
        return self._iterate(reads.holds(self._servers, account, page_size))

    def accounts(
        self,
        *,
        prefix: str | None = None,
        currency: str | None = None,
        metadata: Mapping[str, str] | None = None,
        at: str | None = None,
        page_size: int | None = None,
    ) -> Iterator[ListedAccount]:
        return self._iterate(reads.accounts(self._servers, prefix, currency, metadata, at, page_size))

    def follow(self, *, after: str = "0") -> Iterator[Entry | Restored]:
        """Yields each entry after a stamp once, and then waits for new ones."""
        return self._iterate(reads.follow(self._servers, after))

    def _perform(self, step: Attempt | Pause) -> tuple[int, Any] | str | None:
        if isinstance(step, Pause):
            time.sleep(step.seconds)
            return None
        try:
            response = self._http.request(**step.arguments, timeout=step.seconds)
        except httpx.RequestError as error:
            return str(error) or type(error).__name__
        return decoded(response.status_code, response.content)

    def _run(self, flow: Flow[T]) -> T:
        result = None
        while True:
            try:
                step = flow.send(result)
            except StopIteration as end:
                value: T = end.value
                return value
            result = self._perform(step)

    def _iterate(self, listing: Listing[T]) -> Iterator[T]:
        result = None
        while True:
            try:
                step = listing.send(result)
            except StopIteration:
                return
            if isinstance(step, Attempt | Pause):
                result = self._perform(step)
            else:
                result = None
                yield step

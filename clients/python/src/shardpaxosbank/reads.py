"""The reads: their options, their requests, and the position in a list or in the stream."""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, Generic, Literal, TypedDict, TypeVar
from urllib.parse import quote, urlencode

from . import paths, records
from .calls import Call, Request
from .connections import Pool
from .errors import Unavailable
from .records import Account, Balances, Books, Entry, Hold, ListedAccount, Page, Restored, Stamp, Sums
from .servers import Server, Servers

# The seconds for which a server waits for new entries of the stream. A server that hangs is noticed that
# much later than otherwise.
WAIT = 1

T = TypeVar("T")
Order = Literal["asc", "desc"]


class ReadOptions(TypedDict, total=False):
    timeout: float | None


class PastOptions(ReadOptions, total=False):
    at: str


class BooksOptions(PastOptions, total=False):
    currency: str


class FollowOptions(ReadOptions, total=False):
    after: str | None
    page_size: int | None


class ListOptions(ReadOptions, total=False):
    cursor: str | None
    page_size: int | None


class StatementOptions(ListOptions, total=False):
    since: str
    until: str
    order: Order


class JournalOptions(ListOptions, total=False):
    after: str | None
    until: str
    order: Order
    # The seconds to wait while there is no entry.
    wait: float


class FindOptions(ListOptions, total=False):
    ref: str
    metadata: Mapping[str, str]
    since: str


class HoldsOptions(ListOptions, total=False):
    account: str


class AccountsOptions(ListOptions, BooksOptions, total=False):
    prefix: str
    metadata: Mapping[str, str]


# For these options, None is the default. As a filter, it would list what belongs to other customers.
_NO_FILTERS = {"timeout", "cursor", "page_size", "after", "order"}
_HTTP_NAMES = {"since": "from", "until": "to", "page_size": "limit"}


class Read(Generic[T]):
    """A checked read. `kind` is the type of its options, and `required` are its other parameters."""

    def __init__(
        self,
        path: str,
        parse: Callable[[Any], T],
        kind: type,
        options: Mapping[str, Any],
        required: Iterable[tuple[str, Any]] = (),
    ) -> None:
        if unknown := options.keys() - kind.__annotations__.keys():
            raise TypeError(
                f"there is no option {min(unknown)!r}; choose from {', '.join(kind.__annotations__)}"
            )
        self._path = path
        self._parse = parse
        self._timeout: float | None = options.get("timeout")
        self._wait: float = options.get("wait", 0)
        self.cursor: str | None = options.get("cursor")

        self._query = list(required)
        for name, value in options.items():
            if name == "metadata" and value is not None:
                self._query += [(f"metadata[{label}]", text) for label, text in value.items()]
            elif name == "wait":
                self._query.append((name, round(1000 * value)))
            elif name not in ("timeout", "cursor") and not (value is None and name in _NO_FILTERS):
                self._query.append((name, value))

        for name, value in self._query:
            if value is None:
                raise TypeError(f"{name} is None; give it a value, or leave it out")

    def request(self, cursor: str | None = None) -> Request[T]:
        query = [(_HTTP_NAMES.get(name, name), value) for name, value in self._query]
        if cursor is not None:
            query.append(("cursor", cursor))
        target = f"{self._path}?{urlencode(query, quote_via=quote)}" if query else self._path
        return Request("GET", target, lambda json, _: self._parse(json), wait=self._wait)

    def call(self, servers: Servers, pool: Pool) -> Call:
        call = Call(servers, pool, Unavailable, self._timeout)
        # Unless the caller has set a limit, the time in which there is nothing to read is no delay.
        if self._timeout is None:
            call.deadline += self._wait
        return call

    async def run(self, servers: Servers, pool: Pool, cursor: str | None = None) -> T:
        return await self.call(servers, pool).send(self.request(cursor))


_entries = partial(records.parse_page, records.parse_entry)


def account(name: str, options: ReadOptions) -> Read[Account]:
    return Read(paths.of_account(name), records.parse_account, ReadOptions, options)


def hold(name: str, key: str, options: ReadOptions) -> Read[Hold]:
    return Read(paths.of_hold(name, key), records.parse_hold, ReadOptions, options)


def entry(stamp: Stamp, options: ReadOptions) -> Read[Entry]:
    return Read(paths.of_entry(stamp), records.parse_entry, ReadOptions, options)


def lookup(name: str, key: str, options: ReadOptions) -> Read[list[Entry]]:
    return Read(paths.of_key(name, key), lambda json: _entries(json).items, ReadOptions, options)


def balances(names: Iterable[str], options: PastOptions) -> Read[Balances]:
    if isinstance(names, str):
        raise TypeError("balances takes a list of accounts")
    accounts = [("account", name) for name in names]
    return Read("/v1/balances", records.parse_balances, PastOptions, options, accounts)


def books(options: BooksOptions) -> Read[Books]:
    return Read("/v1/books", records.parse_books, BooksOptions, options)


def total(prefix: str, options: PastOptions) -> Read[Sums]:
    return Read("/v1/sum", records.parse_sums, PastOptions, options, [("prefix", prefix)])


def description(options: ReadOptions) -> Read[dict[str, Any]]:
    return Read("/v1/openapi.json", records.parse_description, ReadOptions, options)


def statement(name: str, options: StatementOptions) -> Read[Page[Entry]]:
    return Read(f"{paths.of_account(name)}/statement", _entries, StatementOptions, options)


def journal(options: JournalOptions) -> Read[Page[Entry]]:
    return Read("/v1/journal", _entries, JournalOptions, options)


def find(options: FindOptions) -> Read[Page[Entry]]:
    return Read("/v1/transactions", _entries, FindOptions, options)


def holds(options: HoldsOptions) -> Read[Page[Entry]]:
    return Read("/v1/holds", _entries, HoldsOptions, options)


def accounts(options: AccountsOptions) -> Read[Page[ListedAccount]]:
    parse = partial(records.parse_page, records.parse_listed_account)
    return Read("/v1/accounts", parse, AccountsOptions, options)


class Pager(Generic[T]):
    """The position in a list. After an error, an iteration can go on from it."""

    def __init__(self, read: Read[Page[T]]) -> None:
        self._read = read
        self._cursor = read.cursor
        self._is_done = False
        self.items: deque[T] = deque()

    async def first_page(self, servers: Servers, pool: Pool) -> Page[T]:
        return await self._read.run(servers, pool, self._read.cursor)

    async def advance(self, servers: Servers, pool: Pool) -> bool:
        """Adds the next page to `items`. Returns whether there was one."""
        if self._is_done:
            return False
        page = await self._read.run(servers, pool, self._cursor)
        self.items += page.items
        self._cursor = page.next
        self._is_done = page.next is None
        return True


class Follower:
    """The position in the stream."""

    def __init__(self, options: FollowOptions) -> None:
        # This checks the options before the first item is asked for.
        Read("/v1/journal", _entries, FollowOptions, options)
        self._timeout = options.get("timeout")
        self._page_size = options.get("page_size") or 1000
        self._after = options.get("after")
        self._restores: set[Stamp] = set()
        # The stream stays with one server, so that it does not wait for each one that hangs.
        self._server: Server | None = None

    async def next_items(self, servers: Servers, pool: Pool) -> list[Entry | Restored]:
        """Returns no items if nothing has happened for a while, or the client is closed."""
        call = Call(servers, pool, Unavailable, self._timeout)
        call.deadline += WAIT
        call.server = self._server
        read = journal({"after": self._after, "wait": WAIT, "page_size": self._page_size})
        try:
            entries = (await call.send(read.request())).items
        except Unavailable:
            if pool.is_closed:
                return []
            raise
        self._server = call.server

        for index, found in enumerate(entries):
            # The entry of a restore comes again after the rewind, and is an ordinary entry then.
            if found.backup is not None and found.stamp not in self._restores:
                self._restores.add(found.stamp)
                self._after = found.backup
                return [*entries[:index], Restored(found.backup)]
        if entries:
            self._after = entries[-1].stamp
        return [*entries]

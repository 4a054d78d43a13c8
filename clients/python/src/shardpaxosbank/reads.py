"""The reads, as flows. A list yields its items between its attempts."""

from collections.abc import Generator, Iterable, Mapping
from typing import Any, Literal, TypeAlias, TypeVar

from . import paths
from .errors import Refused, Unavailable
from .records import Account, Balances, Books, Entry, Hold, ListedAccount, Record, Restored, Sums, parse
from .servers import Attempt, Flow, Pause, Request, Retries, Servers

# The seconds for which a server waits for new entries of the stream.
WAIT = 10

T = TypeVar("T")
Listing: TypeAlias = Generator[Attempt | Pause | T, Any, None]
Order = Literal["asc", "desc"]


def _get(servers: Servers, path: str, query: Mapping[str, Any], wait: float = 0) -> Flow[dict[str, Any]]:
    request = Request(path, query=query, wait=wait)
    answer = yield from servers.send(request, Retries(servers.timeout + wait, Unavailable))
    if isinstance(answer, Refused):
        raise answer
    return answer


def _one(servers: Servers, kind: type[Record], path: str, **query: Any) -> Flow[Record]:
    return parse(kind, (yield from _get(servers, path, query)))


def _list(servers: Servers, kind: type[Record], path: str, query: dict[str, Any]) -> Listing[Record]:
    while True:
        page = yield from _get(servers, path, query)
        for item in page["data"]:
            yield parse(kind, item)
        if page["next"] is None:
            return
        query = query | {"cursor": page["next"]}


def _pairs(metadata: Mapping[str, str] | None) -> dict[str, str]:
    return {f"metadata[{name}]": value for name, value in (metadata or {}).items()}


def account(servers: Servers, name: str) -> Flow[Account]:
    return _one(servers, Account, paths.of_account(name))


def hold(servers: Servers, name: str, key: str) -> Flow[Hold]:
    return _one(servers, Hold, paths.of_hold(name, key))


def entry(servers: Servers, stamp: str) -> Flow[Entry]:
    return _one(servers, Entry, paths.of_entry(stamp))


def lookup(servers: Servers, name: str, key: str) -> Flow[list[Entry]]:
    page = yield from _get(servers, paths.of_key(name, key), {})
    return [parse(Entry, item) for item in page["data"]]


def balances(servers: Servers, names: Iterable[str], at: str | None) -> Flow[Balances]:
    if isinstance(names, str):
        raise TypeError("balances takes a list of accounts")
    return _one(servers, Balances, "/v1/balances", account=list(names), at=at)


def books(servers: Servers, currency: str | None, at: str | None) -> Flow[Books]:
    return _one(servers, Books, "/v1/books", currency=currency, at=at)


def total(servers: Servers, prefix: str, at: str | None) -> Flow[Sums]:
    return _one(servers, Sums, "/v1/sum", prefix=prefix, at=at)


def description(servers: Servers) -> Flow[dict[str, Any]]:
    return _get(servers, "/v1/openapi.json", {})


def statement(
    servers: Servers, name: str, since: str | None, until: str | None, order: Order, page_size: int | None
) -> Listing[Entry]:
    query = {"from": since, "to": until, "order": order, "limit": page_size}
    return _list(servers, Entry, f"{paths.of_account(name)}/statement", query)


def journal(
    servers: Servers, after: str | None, until: str | None, order: Order, page_size: int | None
) -> Listing[Entry]:
    query = {"after": after, "to": until, "order": order, "limit": page_size}
    return _list(servers, Entry, "/v1/journal", query)


def find(
    servers: Servers,
    ref: str | None,
    metadata: Mapping[str, str] | None,
    since: str | None,
    page_size: int | None,
) -> Listing[Entry]:
    query = {"ref": ref, "from": since, "limit": page_size}
    return _list(servers, Entry, "/v1/transactions", query | _pairs(metadata))


def holds(servers: Servers, name: str | None, page_size: int | None) -> Listing[Entry]:
    return _list(servers, Entry, "/v1/holds", {"account": name, "limit": page_size})


def accounts(
    servers: Servers,
    prefix: str | None,
    currency: str | None,
    metadata: Mapping[str, str] | None,
    at: str | None,
    page_size: int | None,
) -> Listing[ListedAccount]:
    query = {"prefix": prefix, "currency": currency, "at": at, "limit": page_size}
    return _list(servers, ListedAccount, "/v1/accounts", query | _pairs(metadata))


def follow(servers: Servers, cursor: str) -> Listing[Entry | Restored]:
    reported = set()
    while True:
        query = {"after": cursor, "wait": 1000 * WAIT, "limit": 1000}
        page = yield from _get(servers, "/v1/journal", query, WAIT)
        for item in page["data"]:
            found = parse(Entry, item)
            # The entry of a restore comes again after the rewind, and is an ordinary entry then.
            if found.backup is not None and found.stamp not in reported:
                reported.add(found.stamp)
                cursor = found.backup
                yield Restored(found.backup)
                break
            cursor = found.stamp
            yield found

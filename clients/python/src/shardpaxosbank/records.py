"""What the bank answers. Amounts are whole minor units, and times are texts in RFC 3339."""

import re
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Generic, Literal, NamedTuple, TypeVar

# The time and the id of a transaction. Stamps sort as text.
Stamp = str
Limit = int | Literal["none"]
State = Literal["open", "frozen-in", "frozen-out", "frozen", "closed"]

T = TypeVar("T")


class Receipt(NamedTuple):
    stamp: Stamp
    # Whether an earlier attempt has taken effect. That may be one of the same call, whose reply was lost.
    replayed: bool


@dataclass(frozen=True)
class Page(Generic[T]):
    items: list[T]
    # The cursor of the next page, or None after the last one.
    next: str | None


class Transfer(NamedTuple):
    sender: str
    receiver: str
    amount: int


@dataclass(frozen=True, kw_only=True)
class ListedAccount:
    account: str
    balance: int
    limit: Limit
    state: State
    metadata: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True, kw_only=True)
class Account(ListedAccount):
    reserved: int
    available: int
    opened: Stamp


@dataclass(frozen=True, kw_only=True)
class Entry:
    """One transaction of the journal. In a statement, it also has a `change` and a `balance`."""

    stamp: Stamp
    time: str
    type: str
    account: str | None = None
    key: str | None = None
    request_key: str | None = None
    transfers: list[Transfer] = field(default_factory=list)
    memo: str | None = None
    ref: str | None = None
    # In an edit, None stands for a name that is removed.
    metadata: dict[str, str | None] = field(default_factory=dict)
    date: str | None = None
    user: str | None = None
    reverses: Stamp | None = None
    reversed_by: Stamp | None = None
    fingerprint: str | None = None
    forced: bool | None = None
    replayed: bool | None = None
    direction: Literal["in", "out"] | None = None
    until: str | None = None
    limit: Limit | None = None
    state: str | None = None
    backup: Stamp | None = None
    # The code of the final refusal that this cancellation records.
    refused: str | None = None
    change: int | None = None
    balance: int | None = None


@dataclass(frozen=True, kw_only=True)
class Hold(Entry):
    """The entry that has made a hold, with the hold's present state and the entry that has ended it."""

    state: Literal["open", "posted", "voided", "expired"]
    end: Entry | None = None


@dataclass(frozen=True)
class Restored:
    """The bank was restored. Delete what you have stored after `backup`, where the stream continues."""

    backup: Stamp
    type: Literal["restored"] = "restored"


@dataclass(frozen=True)
class Balances:
    stamp: Stamp
    time: str
    balances: dict[str, int]


@dataclass(frozen=True)
class Totals:
    issued: int
    held: int


@dataclass(frozen=True)
class Books:
    stamp: Stamp
    time: str
    currencies: dict[str, Totals]


@dataclass(frozen=True)
class Sums:
    stamp: Stamp
    time: str
    sums: dict[str, int]


# The functions below turn JSON into records. They raise one of these errors if it is not the bank's.
FOREIGN = (AttributeError, LookupError, RecursionError, TypeError, ValueError)

_is_stamp = re.compile("[0-9]+-1[0-9]{11}").fullmatch


def parse_stamp(json: Any) -> Stamp:
    stamp: Stamp = json["stamp"]
    if not _is_stamp(stamp):
        raise ValueError("no stamp")
    return stamp


def _limit(text: str) -> Limit:
    return "none" if text == "none" else int(text)


def _listed_fields(json: Any) -> dict[str, Any]:
    return {
        "account": json["account"],
        "balance": int(json["balance"]),
        "limit": _limit(json["limit"]),
        "state": json["state"],
        "metadata": json.get("metadata", {}),
    }


def parse_listed_account(json: Any) -> ListedAccount:
    return ListedAccount(**_listed_fields(json))


def parse_account(json: Any) -> Account:
    reserved, available = int(json["reserved"]), int(json["available"])
    return Account(**_listed_fields(json), reserved=reserved, available=available, opened=json["opened"])


AnyEntry = TypeVar("AnyEntry", bound=Entry)


def _entry(kind: type[AnyEntry], json: Any) -> AnyEntry:
    if not (_is_stamp(json["stamp"]) and json["time"] and json["type"]):
        raise ValueError("no entry")

    transfers = []
    for one in json.get("transfers", ()):
        transfers.append(tuple.__new__(Transfer, (one["from"], one["to"], int(one["amount"]))))
    json["transfers"] = transfers
    json.setdefault("metadata", {})
    if "limit" in json:
        json["limit"] = _limit(json["limit"])
    if "change" in json:
        json["change"] = int(json["change"])
    if "balance" in json:
        json["balance"] = int(json["balance"])

    # The constructor would cost several times as much as all the rest. Absent fields are the class's.
    entry = object.__new__(kind)
    object.__setattr__(entry, "__dict__", json)
    return entry


def parse_entry(json: Any) -> Entry:
    return _entry(Entry, json)


def parse_hold(json: Any) -> Hold:
    if json["state"] != "open" and "end" in json:
        json["end"] = parse_entry(json["end"])
    return _entry(Hold, json)


def _amounts(json: Any) -> dict[str, int]:
    return {name: int(amount) for name, amount in json.items()}


def parse_balances(json: Any) -> Balances:
    return Balances(parse_stamp(json), json["time"], _amounts(json["balances"]))


def parse_sums(json: Any) -> Sums:
    return Sums(parse_stamp(json), json["time"], _amounts(json["sums"]))


def parse_books(json: Any) -> Books:
    currencies = json["currencies"].items()
    totals = {currency: Totals(int(one["issued"]), int(one["held"])) for currency, one in currencies}
    return Books(parse_stamp(json), json["time"], totals)


def parse_description(json: Any) -> dict[str, Any]:
    if json["info"]["title"] != "ShardPaxosBank":
        raise ValueError("another API")
    return dict(json)


def parse_page(parse_item: Callable[[Any], T], json: Any) -> Page[T]:
    if not (isinstance(json["data"], list) and isinstance(json["next"], str | None)):
        raise TypeError("no page")
    return Page(list(map(parse_item, json["data"])), json["next"])

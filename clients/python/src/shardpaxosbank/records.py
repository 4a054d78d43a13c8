"""What the bank answers. Amounts are whole minor units, and times are texts in RFC 3339."""

from dataclasses import dataclass, field, fields
from typing import Any, Literal, NamedTuple, TypeVar

# The time and the id of a transaction. Stamps sort as text.
Stamp = str
Limit = int | Literal["none"]
State = Literal["open", "frozen-in", "frozen-out", "frozen", "closed"]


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


Record = TypeVar("Record", Account, ListedAccount, Entry, Hold, Balances, Totals, Books, Sums)


def parse(kind: type[Record], json: dict[str, Any]) -> Record:
    """Builds a record from its JSON, without the fields that a later release has added."""
    names = (one.name for one in fields(kind))
    return kind(**{name: _convert(name, json[name]) for name in names if name in json})


def _convert(name: str, value: Any) -> Any:
    match name:
        case "balance" | "reserved" | "available" | "change" | "issued" | "held":
            return int(value)
        case "limit" if value != "none":
            return int(value)
        case "transfers":
            return [Transfer(one["from"], one["to"], int(one["amount"])) for one in value]
        case "balances" | "sums":
            return {owner: int(amount) for owner, amount in value.items()}
        case "currencies":
            return {currency: parse(Totals, totals) for currency, totals in value.items()}
        case "end":
            return parse(Entry, value)
    return value

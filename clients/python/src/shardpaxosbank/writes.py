"""The writes. Each function only describes one, which `execute`, `execute_all` or `give_up` then sends.

The key always comes first. Derive it from something that you have stored, and give each write its own.
"""

import json
from collections.abc import Iterable, Mapping
from json.encoder import encode_basestring as _quoted
from types import EllipsisType
from typing import Any, Literal, NamedTuple, TypedDict, Unpack

from . import paths
from .records import Limit, Stamp, Transfer


class Notes(TypedDict, total=False):
    memo: str
    ref: str
    # The value date, such as 2026-11-30.
    date: str
    metadata: Mapping[str, str]


class Write(NamedTuple):
    path: str
    key: str | None
    # The members of the JSON body, without the braces. They are encoded at once, so that a value which
    # cannot be sent does not fail a list of which a part is booked.
    members: bytes
    method: str = "POST"
    # The account on which the key is cancelled. An opening and a cancellation cannot be cancelled.
    owner: str | None = None
    # The payment that a reversal undoes, whose first receiver owns the key.
    reverses: Stamp | None = None
    # The key of the hold that a capture or a void ends.
    hold_key: str | None = None


_encode = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


def _members(notes: Mapping[str, Any], **fields: Any) -> bytes:
    if unknown := notes.keys() - Notes.__annotations__.keys():
        raise TypeError(f"a write has no {min(unknown)!r}; its notes are memo, ref, date and metadata")
    body = {name: dict(value) if isinstance(value, Mapping) else value for name, value in notes.items()}
    return _encode(body | fields)[1:-1].encode()


def _write(path: str, key: str, owner: str | None, notes: Mapping[str, Any], **fields: Any) -> Write:
    return Write(path, paths.checked_key(key), _members(notes, **fields), owner=owner)


def _amount(amount: int) -> str:
    if isinstance(amount, bool) or not isinstance(amount, int):
        raise TypeError(f"an amount is an int of minor units, such as 1050 for 10.50, not {amount!r}")
    return str(int(amount))


def _limit(limit: Limit) -> str:
    return "none" if limit == "none" else _amount(limit)


def _transfer(sender: str, receiver: str, amount: int) -> dict[str, Any]:
    return {"from": sender, "to": receiver, "amount": _amount(amount)}


def _world(account: str) -> str:
    return "world/" + str.rpartition(account, "/")[2]


def owner_of(sender: str, receiver: str) -> str:
    return receiver if str.rpartition(sender, "/")[0] == "world" else sender


def open_account(key: str, account: str, *, limit: Limit = 0, **notes: Unpack[Notes]) -> Write:
    return _write(paths.of_account(account), key, None, notes, limit=_limit(limit))._replace(method="PUT")


def set_limit(key: str, account: str, limit: Limit, **notes: Unpack[Notes]) -> Write:
    """Sets the overdraft that the account may have."""
    return _write(f"{paths.of_account(account)}/limit", key, account, notes, limit=_limit(limit))


def freeze(
    key: str, account: str, *, direction: Literal["in", "out", "both"] = "both", **notes: Unpack[Notes]
) -> Write:
    return _write(f"{paths.of_account(account)}/freeze", key, account, notes, direction=direction)


def unfreeze(key: str, account: str, **notes: Unpack[Notes]) -> Write:
    return _write(f"{paths.of_account(account)}/unfreeze", key, account, notes)


def close_account(key: str, account: str, **notes: Unpack[Notes]) -> Write:
    return _write(f"{paths.of_account(account)}/close", key, account, notes)


def edit_metadata(key: str, account: str, changes: Mapping[str, str | None], **notes: Unpack[Notes]) -> Write:
    """Sets the names in `changes`, and removes those whose value is None."""
    if "metadata" in notes:
        raise TypeError("an edit has no metadata of its own; put the pairs into its changes")
    return _write(f"{paths.of_account(account)}/metadata", key, account, notes, metadata=dict(changes))


def _transfer_json(sender: str, receiver: str, amount: int) -> str:
    return f'{{"from":{_quoted(sender)},"to":{_quoted(receiver)},"amount":"{_amount(amount)}"}}'


def _transaction(key: str, owner: str, transfers: str, force: bool, notes: Notes) -> Write:
    # Most writes are payments, and the general encoder would triple their cost in a batch.
    members = f'"account":{_quoted(owner)},"transfers":[{transfers}]'.encode()
    if notes or force:
        members += b"," + _members(notes, force=force)
    return Write("/v1/transactions", paths.checked_key(key), members, "POST", owner)


def transact(
    key: str, owner: str, transfers: Iterable[Transfer], *, force: bool = False, **notes: Unpack[Notes]
) -> Write:
    """Makes all transfers or none. The key belongs to the account `owner`."""
    return _transaction(key, owner, ",".join(_transfer_json(*one) for one in transfers), force, notes)


def transfer(
    key: str, sender: str, receiver: str, amount: int, *, force: bool = False, **notes: Unpack[Notes]
) -> Write:
    """Moves money. `force` ignores limits and freezes."""
    only = _transfer_json(sender, receiver, amount)
    return _transaction(key, owner_of(sender, receiver), only, force, notes)


def deposit(key: str, account: str, amount: int, *, force: bool = False, **notes: Unpack[Notes]) -> Write:
    return transfer(key, _world(account), account, amount, force=force, **notes)


def withdraw(key: str, account: str, amount: int, *, force: bool = False, **notes: Unpack[Notes]) -> Write:
    return transfer(key, account, _world(account), amount, force=force, **notes)


def hold(key: str, sender: str, receiver: str, amount: int, *, ttl: int, **notes: Unpack[Notes]) -> Write:
    """Reserves money for `ttl` seconds."""
    held = _transfer(sender, receiver, amount)
    return _write("/v1/holds", key, owner_of(sender, receiver), notes, ttl=ttl, **held)


def _end_hold(key: str, hold_key: str, owner: str, how: str, notes: Notes, **fields: Any) -> Write:
    if key == paths.checked_key(hold_key):
        raise ValueError(f"the hold has used the key {key!r}, so it cannot be cancelled; choose another one")
    write = _write(f"{paths.of_hold(owner, hold_key)}/{how}", key, owner, notes, **fields)
    return write._replace(hold_key=hold_key)


def post_hold(
    key: str,
    hold_key: str,
    sender: str,
    receiver: str | EllipsisType = ...,
    amount: int | EllipsisType = ...,
    *,
    transfers: Iterable[Transfer] = (),
    force: bool = False,
    **notes: Unpack[Notes],
) -> Write:
    """Captures `amount` of a hold, or all of it. Further `transfers` happen together with it.

    Without `receiver`, the server looks the hold up first, and `sender` is the account that owns it.
    """
    fields: dict[str, Any] = {"transfers": [_transfer(*one) for one in transfers], "force": force}
    if amount is not ...:
        fields["amount"] = _amount(amount)
    if receiver is ...:
        return _end_hold(key, hold_key, sender, "post", notes, **fields)

    if amount is ...:
        raise TypeError("a capture that names its receiver needs an amount")
    fields |= _transfer(sender, receiver, amount)
    return _end_hold(key, hold_key, owner_of(sender, receiver), "post", notes, **fields)


def void_hold(key: str, hold_key: str, account: str, **notes: Unpack[Notes]) -> Write:
    return _end_hold(key, hold_key, account, "void", notes)


def reverse(key: str, stamp: Stamp, *, force: bool = False, **notes: Unpack[Notes]) -> Write:
    """Refunds the whole payment with this stamp."""
    write = _write(f"{paths.of_entry(stamp)}/reverse", key, None, notes, force=force)
    return write._replace(reverses=stamp)


def cancel_key(key: str, account: str, **notes: Unpack[Notes]) -> Write:
    """Blocks a key on one account. `give_up` does that for a write, and finds the account itself."""
    return Write(f"{paths.of_key(account, paths.checked_key(key))}/cancel", None, _members(notes))

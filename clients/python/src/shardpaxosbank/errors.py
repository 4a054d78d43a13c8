"""The ways in which a call can fail."""

from typing import Any, ClassVar

# The codes after which the library sends a request again.
TEMPORARY_CODES = frozenset({"BUSY", "LOCKED", "NOQUORUM", "STORAGEFULL", "UNAVAILABLE", "UNKNOWN"})


class BankError(Exception):
    """`code` is the bank's error code, or None if no server has answered."""

    def __init__(self, detail: str, code: str | None = None) -> None:
        super().__init__(detail)
        self.code = code


class OutcomeUnknown(BankError):
    """The write may have taken effect, or may do so later. Execute it again, or give it up."""


class Unavailable(BankError):
    """The read has no answer by its deadline, or the client is closed."""


class Refused(BankError):
    """The bank has refused a request. Each code has a subclass.

    If `final` is true, the write will never take effect. Otherwise its key is still unused, and another
    attempt under it can pay.
    """

    by_code: ClassVar[dict[str, type["Refused"]]] = {}

    final: bool = False
    # The account whose state or key has caused the refusal.
    account: str | None = None
    key_owner: str | None = None
    # After `IdReused`, the note that differs from the original request's, and the original's stamp.
    field: str | None = None
    stamp: str | None = None

    def __init_subclass__(cls, code: str | None = None) -> None:
        if code:
            Refused.by_code[code] = cls

    def __str__(self) -> str:
        return f"{self.code}: {super().__str__()}"


def refusal_of(problem: dict[str, Any]) -> Refused:
    refusal = Refused.by_code.get(problem["code"], Refused)(problem["detail"], problem["code"])
    refusal.final = problem.get("final") is True
    refusal.account = problem.get("account")
    refusal.key_owner = problem.get("key_owner")
    refusal.field = problem.get("field")
    refusal.stamp = problem.get("stamp")
    return refusal


class AboveHold(Refused, code="ABOVEHOLD"):
    """The capture exceeds its hold."""


class Cancelled(Refused, code="CANCELLED"):
    """The key was cancelled."""


class Closed(Refused, code="CLOSED"):
    """An account is closed."""


class Copied(Refused, code="COPIED"):
    """The stamp comes from the bank of which this one is a copy."""


class Exists(Refused, code="EXISTS"):
    """The account was opened with another limit."""


class Frozen(Refused, code="FROZEN"):
    """An account is frozen in this direction."""


class IdRequired(Refused, code="IDREQUIRED"):
    """The write lacks a key."""


class IdReused(Refused, code="IDREUSED"):
    """Another request has used the key, captured the hold, or reversed the entry. Money may have moved."""


class Insufficient(Refused, code="INSUFFICIENT"):
    """The balance and the limit do not cover the debit."""


class Invalid(Refused, code="INVALID"):
    """The request does not apply to these accounts or this entry."""


class Malformed(Refused, code="ERR"):
    """The request is malformed or too large."""


class NoAuth(Refused, code="NOAUTH"):
    """The bank needs a login."""


class NoEntry(Refused, code="NOENTRY"):
    """No entry has this stamp."""


class NoHold(Refused, code="NOHOLD"):
    """The hold has expired, was voided or never existed."""


class NoPerm(Refused, code="NOPERM"):
    """The user lacks the right."""


class NotEmpty(Refused, code="NOTEMPTY"):
    """The account to close has a balance or a hold."""


class Overflow(Refused, code="OVERFLOW"):
    """A balance could exceed 64 bits."""


class UnknownAccount(Refused, code="UNKNOWNACCOUNT"):
    """An account does not exist."""


class WrongPass(Refused, code="WRONGPASS"):
    """The user or the password is wrong."""

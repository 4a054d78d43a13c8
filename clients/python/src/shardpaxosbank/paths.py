"""Turns names and keys into parts of a URL, and refuses those that would change on the way."""

from urllib.parse import quote

MAX_KEY_BYTES = 128


def checked_key(key: str) -> str:
    if not isinstance(key, str):
        raise TypeError(f"a key is a text, not {key!r}")
    if not 0 < len(key.encode()) <= MAX_KEY_BYTES:
        raise ValueError(f"a key has 1 to {MAX_KEY_BYTES} bytes, unlike {key!r}; hash a longer one")
    if key != key.strip(" \t\n\f\r") or key[0] == '"' or key in (".", ".."):
        raise ValueError(f"HTTP would change the key {key!r}; remove the spaces, quotes or dots around it")
    return key


def segment(text: str) -> str:
    if not isinstance(text, str):
        raise TypeError(f"a key or a stamp is a text, not {text!r}")
    if text in ("", ".", ".."):
        raise ValueError(f"a URL cannot name {text!r}")
    return quote(text, safe="")


def of_account(account: str) -> str:
    if not isinstance(account, str):
        raise TypeError(f"an account is a text, not {account!r}")
    name, _, currency = account.rpartition("/")
    if not name:
        raise ValueError(f"{account!r} is no account; write its name and its currency, as in alice/EUR")
    return f"/v1/accounts/{segment(name)}/{segment(currency)}"


def of_key(account: str, key: str) -> str:
    return f"{of_account(account)}/keys/{segment(key)}"


def of_hold(account: str, key: str) -> str:
    return f"{of_account(account)}/holds/{segment(key)}"


def of_entry(stamp: str) -> str:
    return f"/v1/transactions/{segment(stamp)}"

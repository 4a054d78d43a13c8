"""Makes the calls that a test types, with the Python library. See mod.rs for the lines."""

import asyncio
import dataclasses
import inspect
import json
import sys
from typing import Any

import shardpaxosbank as library


def argument(value: Any) -> Any:
    if isinstance(value, list):
        return [argument(item) for item in value]
    if isinstance(value, dict) and "write" in value:
        return call(getattr(library, value["write"][0]), value["write"][1], value["write"][2])
    if isinstance(value, dict) and "sender" in value:
        return library.Transfer(**value)
    if isinstance(value, dict) and "big" in value:
        return int(value["big"])
    if isinstance(value, dict) and "half" in value:
        return "\ud83d"
    return value


def call(function: Any, positional: list[Any], named: dict[str, Any]) -> Any:
    return function(*argument(positional), **{name: argument(value) for name, value in named.items()})


def plain(value: Any) -> Any:
    if isinstance(value, library.Refused):
        return {"error": type(value).__name__, "code": value.code, "final": value.final}
    if isinstance(value, library.BankError):
        return {"error": type(value).__name__, "detail": str(value)}
    if isinstance(value, library.Transfer):
        return plain(value._asdict())
    if dataclasses.is_dataclass(value):
        return plain({name: field for name, field in vars(value).items() if field is not None})
    if isinstance(value, dict):
        return {name: plain(field) for name, field in value.items()}
    if isinstance(value, list):
        return [plain(item) for item in value]
    return f"{value}n" if type(value) is int else value


async def take(items: Any, count: int) -> list[Any]:
    taken: list[Any] = []
    while len(taken) < count:
        item = await anext(items, None) if inspect.isasyncgen(items) else next(items, None)
        if item is None:
            break
        taken.append(item)
    return taken


async def main(kind: Any) -> None:
    bank: Any = None
    stream: Any = None
    result: Any
    for line in sys.stdin:
        name, positional, named = json.loads(line)
        try:
            if name == "connect":
                bank = call(kind, positional, named)
                result = {"codes": [*library.Refused.by_code, *library.TEMPORARY_CODES]}
            elif name == "follow":
                stream, result = call(bank.follow, positional, named), None
            elif name == "take":
                result = await take(stream, positional[0])
            else:
                result = call(getattr(bank, name), positional, named)
                if inspect.isawaitable(result):
                    result = await result
                elif inspect.isgenerator(result) or inspect.isasyncgen(result):
                    result = await take(result, sys.maxsize)
        except library.BankError as error:
            result = error
        except (TypeError, ValueError):
            result = {"error": "argument"}
        print(json.dumps(plain(result)), flush=True)


asyncio.run(main(library.AsyncBank if sys.argv[1] == "asyncio" else library.Bank))

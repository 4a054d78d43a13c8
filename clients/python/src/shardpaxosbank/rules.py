"""The rules for writes, as flows.

A refusal says nothing about other attempts under the same key. One of them may be waiting in a stalled
server or in a proxy, or come from an earlier run of the program. The library cannot see all of these, so
it cancels the key after every refusal, unless the refusal itself rules them out.
"""

import json
from collections.abc import Iterator
from typing import Any, TypeVar

from . import reads
from .errors import (
    Cancelled,
    Exists,
    IdRequired,
    IdReused,
    Invalid,
    Malformed,
    NoAuth,
    NoPerm,
    OutcomeUnknown,
    Refused,
    Unavailable,
    WrongPass,
    refusal_of,
)
from .records import Entry, Stamp
from .servers import Flow, Request, Retries, Servers, needs_retry
from .writes import Write, cancel_key, owner_of

MAX_BATCH_WRITES = 1000
# A batch of this size has fewer JSON values than a server accepts.
MAX_BATCH_BYTES = 500_000

T = TypeVar("T")
Answer = Stamp | Refused
Result = Answer | OutcomeUnknown


def execute(servers: Servers, write: Write, keep_key: bool) -> Flow[Stamp]:
    retries = Retries(servers.timeout, OutcomeUnknown)
    answer = yield from _send(servers, write, retries)
    if isinstance(answer, Refused) and (cancel := _cancellation_after(write, answer, keep_key)):
        cancelled = yield from _send(servers, cancel, retries)
        answer = yield from _settle(servers, write, answer, cancelled, retries)

    if isinstance(answer, Refused):
        raise answer
    return answer


def give_up(servers: Servers, write: Write) -> Flow[Stamp | None]:
    retries = Retries(servers.timeout, OutcomeUnknown)
    owner = write.owner
    if write.reverses:
        original = yield from _or_unknown(reads.entry(servers, write.reverses))
        owner = next((owner_of(first.receiver, first.sender) for first in original.transfers), None)
    if owner is None or write.key is None:
        raise ValueError("this write cannot be cancelled; execute it again to learn its result")

    cancelled = yield from _send(servers, cancel_key(write.key, owner), retries)
    if not isinstance(cancelled, Refused):
        return None

    cancelled.key_owner = owner
    answer = yield from _settle(servers, write, cancelled, cancelled, retries)
    if not isinstance(answer, Refused):
        return answer
    if not answer.final:
        raise answer
    return None


def execute_all(servers: Servers, writes: list[Write], keep_key: bool) -> Flow[list[Result]]:
    results: list[Result] = []
    for batch in _batches(writes):
        # These writes must not overtake one whose outcome is unknown.
        if unknown := next((one for one in results if isinstance(one, OutcomeUnknown)), None):
            return results + [unknown] * (len(writes) - len(results))
        results += yield from _execute_batch(servers, batch, keep_key)
    return results


def _execute_batch(servers: Servers, writes: list[Write], keep_key: bool) -> Flow[list[Result]]:
    retries = Retries(servers.timeout, OutcomeUnknown)
    results = yield from _send_batch(servers, writes, retries)

    unsettled = []
    for index, (write, result) in enumerate(zip(writes, results, strict=True)):
        if isinstance(result, Refused) and (cancel := _cancellation_after(write, result, keep_key)):
            unsettled.append((index, result, cancel))

    answers = yield from _send_batch(servers, [cancel for _, _, cancel in unsettled], retries)
    for (index, refusal, _), cancelled in zip(unsettled, answers, strict=True):
        try:
            if isinstance(cancelled, OutcomeUnknown):
                raise cancelled
            results[index] = yield from _settle(servers, writes[index], refusal, cancelled, retries)
        except OutcomeUnknown as unknown:
            results[index] = unknown
    return results


def _cancellation_after(write: Write, refusal: Refused, keep_key: bool) -> Write | None:
    """Marks a refusal that is final by itself. Otherwise returns the write that would make it so, if any."""
    # An edit is also invalid while its account has too much metadata.
    is_hopeless = isinstance(refusal, Invalid) and not write.path.endswith("/metadata")
    refusal.final = is_hopeless or isinstance(refusal, Cancelled | Exists | IdReused)

    # These concern this attempt or this login, and the key is still needed once they are corrected.
    is_mistake = isinstance(refusal, Malformed | IdRequired | NoAuth | NoPerm | WrongPass)
    owner = refusal.key_owner or write.owner
    if refusal.final or is_mistake or keep_key or write.method == "PUT" or not (owner and write.key):
        return None

    refusal.key_owner = owner
    return cancel_key(write.key, owner)


def _settle(
    servers: Servers, write: Write, refusal: Refused, cancelled: Answer, retries: Retries
) -> Flow[Answer]:
    """Returns the result of a refused write, given the answer to the cancellation of its key."""
    if not isinstance(cancelled, Refused):
        # The bank's advice to retry under the same key no longer holds.
        cause = refusal.args[0].partition("; nothing was done")[0]
        refusal.args = (f"{cause}; the key is cancelled now, so another try needs a new one",)
        refusal.final = True
    if not (isinstance(cancelled, IdReused) and refusal.key_owner and write.key):
        return refusal

    # Something has taken effect under the key. A repetition tells whether that was this write.
    try:
        entries = yield from _or_unknown(reads.lookup(servers, refusal.key_owner, write.key))
    except Refused:
        return refusal
    if not any(_rules_out(entry, write) for entry in entries):
        return refusal

    answer = yield from _send(servers, write, retries)
    if isinstance(answer, Refused):
        answer.final = isinstance(answer, IdReused)
    return answer


def _rules_out(entry: Entry, write: Write) -> bool:
    """Whether `write` cannot take effect after `entry`. Some requests can share a key with it."""
    if write.reverses:
        return entry.reverses == write.reverses
    if write.hold_key:
        return entry.key == write.hold_key and entry.type != "hold"
    return entry.key == write.key


def _or_unknown(read: Flow[T]) -> Flow[T]:
    try:
        return (yield from read)
    except Unavailable as error:
        raise OutcomeUnknown(str(error), error.code) from error


def _send(servers: Servers, write: Write, retries: Retries) -> Flow[Answer]:
    answer = yield from servers.send(
        Request(write.path, write.method, key=write.key, body=write.body), retries
    )
    return answer if isinstance(answer, Refused) else Stamp(answer["stamp"])


def _send_batch(servers: Servers, writes: list[Write], retries: Retries) -> Flow[list[Result]]:
    """Repeats the unanswered writes in their order. A server skips those that would overtake them."""
    results: dict[int, Result] = {}
    while unanswered := [index for index in range(len(writes)) if index not in results]:
        batch = {"requests": [_item(writes[index]) for index in unanswered]}
        try:
            answer = yield from servers.send(Request("/v1/batch", "POST", body=batch), retries)
            if isinstance(answer, Refused):
                results |= dict.fromkeys(unanswered, answer)
                break

            problems = []
            for index, response in zip(unanswered, answer["responses"], strict=True):
                status, body = response["status"], response["body"]
                if needs_retry(status, body):
                    problems.append(body)
                else:
                    results[index] = body["stamp"] if status < 300 else refusal_of(body)
            if problems:
                yield from retries.after(problems[0]["detail"], problems[0]["code"])
        except OutcomeUnknown as unknown:
            results = dict.fromkeys(unanswered, unknown) | results
    return [results[index] for index in range(len(writes))]


def _item(write: Write) -> dict[str, Any]:
    return {"method": write.method, "path": write.path, "key": write.key, "body": write.body}


def _batches(writes: list[Write]) -> Iterator[list[Write]]:
    batch: list[Write] = []
    size = 0
    for write in writes:
        length = len(json.dumps(_item(write)))
        if batch and (len(batch) == MAX_BATCH_WRITES or size + length > MAX_BATCH_BYTES):
            yield batch
            batch, size = [], 0
        batch.append(write)
        size += length
    if batch:
        yield batch

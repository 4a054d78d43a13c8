"""The rules for writes. The bank decides whether a refusal is final, and these report what it says."""

from collections.abc import Iterable, Iterator
from functools import partial
from json.encoder import encode_basestring as _quoted
from typing import Any

from . import reads
from .calls import Call, Problem, Request, is_temporary, parse_problem
from .connections import Pool
from .errors import Cancelled, IdReused, Malformed, OutcomeUnknown, Refused, refusal_of
from .records import Entry, Receipt, Stamp, parse_stamp
from .servers import Servers
from .writes import Write, cancel_key, owner_of

MAX_BATCH_WRITES = 1000
# Bodies of this size have fewer JSON values than a server accepts in a batch. With their paths and keys,
# they also stay within its 1.5 MiB.
MAX_BATCH_BYTES = 400_000

Failed = Refused | OutcomeUnknown


async def submit(
    servers: Servers, pool: Pool, write: Write, keep_key: bool, timeout: float | None
) -> Receipt:
    call = Call(servers, pool, OutcomeUnknown, timeout)
    while True:
        try:
            return await call.send(_request(write, keep_key))
        except Refused as refusal:
            if not (keep_key and call.has_met_old_release and isinstance(refusal, Malformed)):
                raise _reported(refusal, call.is_in_doubt) from None
        # A server without final refusals does not know the field, and keeps every key.
        keep_key = False


def _reported(refusal: Refused, is_in_doubt: bool) -> Failed:
    """A refusal that is not final says nothing about an earlier attempt that was lost."""
    if refusal.final or not is_in_doubt:
        return refusal
    return OutcomeUnknown(
        f"an attempt was lost and may take effect, although its retry got {refusal}", refusal.code
    )


async def give_up(servers: Servers, pool: Pool, write: Write, timeout: float | None) -> Stamp | None:
    call = Call(servers, pool, OutcomeUnknown, timeout)
    owner = write.owner
    if write.reverses:
        original = await call.send(reads.entry(write.reverses, {}).request())
        owner = next((owner_of(first.receiver, first.sender) for first in original.transfers), None)
    if owner is None or write.key is None:
        raise ValueError("this write cannot be cancelled; execute it again to learn its result")

    try:
        await call.send(_request(cancel_key(write.key, owner)))
        # A user who sees only a part of a payment may have taken another account for the owner.
        if not write.reverses:
            return None
    except IdReused:
        # Below level 10, some requests can share a key, and a repetition would then pay.
        entries = await call.send(reads.lookup(owner, write.key, {}).request())
        if not any(_rules_out(entry, write) for entry in entries):
            raise

    # The write can no longer pay, so a repetition only tells what has become of it.
    try:
        return (await call.send(_request(write))).stamp
    except Refused as refusal:
        if isinstance(refusal, Cancelled) or (refusal.final and not isinstance(refusal, IdReused)):
            return None
        raise


def _rules_out(entry: Entry, write: Write) -> bool:
    """Whether `write` cannot take effect after `entry`."""
    if write.reverses:
        return entry.reverses == write.reverses
    if write.hold_key:
        return entry.key == write.hold_key and entry.type != "hold"
    return entry.key == write.key


async def submit_all(
    servers: Servers, pool: Pool, writes: Iterable[Write], keep_key: bool, timeout: float | None
) -> list[Receipt | Failed]:
    """`timeout` bounds all batches together. Without it, each one has the client's."""
    writes = list(writes)
    deadline = Call(servers, pool, OutcomeUnknown, timeout).deadline
    results: list[Receipt | Failed] = []
    for batch in list(_batches(writes)):
        call = Call(servers, pool, OutcomeUnknown, None)
        if timeout is not None:
            call.deadline = deadline

        answers: dict[int, Receipt | Failed] = {}
        try:
            await _send_batch(call, batch, keep_key, answers)
        except OutcomeUnknown as unknown:
            # The later batches must not overtake a write that has no answer.
            return results + [answers.get(index, unknown) for index in range(len(writes) - len(results))]
        results += [answers[index] for index in range(len(batch))]
    return results


def stamps_of(results: list[Receipt | Failed]) -> list[Stamp | Failed]:
    return [result.stamp if isinstance(result, Receipt) else result for result in results]


async def _send_batch(
    call: Call, writes: list[Write], keep_key: bool, answers: dict[int, Receipt | Failed]
) -> None:
    """Repeats the unanswered writes in their order. A server skips those that would overtake them."""
    in_doubt: set[int] = set()
    while unanswered := [index for index in range(len(writes)) if index not in answers]:
        body = b'{"requests":[%b]}' % b",".join([_item(writes[index], keep_key) for index in unanswered])
        parse = partial(_parse_batch, len(unanswered))
        request = Request("POST", "/v1/batch", parse, body=body, is_ordered=True)
        try:
            responses = await call.send(request)
        except Refused as refusal:
            answers |= {i: _reported(refusal, call.is_in_doubt or i in in_doubt) for i in unanswered}
            return

        # A server without final refusals does not know the field, and keeps every key.
        if keep_key and all(map(_is_malformed_for_old_release, responses)):
            keep_key = False
            continue

        temporary = None
        for index, response in zip(unanswered, responses, strict=True):
            if isinstance(response, Receipt):
                answers[index] = response
            elif not is_temporary(response):
                answers[index] = _reported(refusal_of(response), call.is_in_doubt or index in in_doubt)
            else:
                temporary = temporary or response
                if response["outcome"] == "unknown":
                    in_doubt.add(index)
        if temporary:
            await call.pause(request, temporary["detail"], temporary["code"])


def _is_malformed_for_old_release(response: Receipt | Problem) -> bool:
    return isinstance(response, dict) and response["status"] == 400 and "final" not in response


def _parse_batch(count: int, json: Any, _: bool) -> list[Receipt | Problem]:
    if len(json["responses"]) != count:
        raise ValueError("the answer to another batch")
    return [
        Receipt(parse_stamp(one["body"]), one.get("replayed") is True)
        if one["status"] in (200, 201)
        else parse_problem(one["status"], one["body"])
        for one in json["responses"]
    ]


def _receipt(json: Any, is_replay: bool) -> Receipt:
    return Receipt(parse_stamp(json), is_replay)


def _body(write: Write, keep_key: bool) -> bytes:
    if keep_key:
        return b'{%b"keep_key":true}' % (write.members and write.members + b",")
    return b"{%b}" % write.members


def _request(write: Write, keep_key: bool = False) -> Request[Receipt]:
    return Request(write.method, write.path, _receipt, write.key, _body(write, keep_key))


def _item(write: Write, keep_key: bool) -> bytes:
    key = f'"key":{_quoted(write.key)},' if write.key else ""
    head = f'{{"method":"{write.method}","path":"{write.path}",{key}"body":'
    return head.encode() + _body(write, keep_key) + b"}"


def _batches(writes: Iterable[Write]) -> Iterator[list[Write]]:
    batch: list[Write] = []
    size = 0
    for write in writes:
        length = len(write.members) + len(write.path)
        if batch and (len(batch) == MAX_BATCH_WRITES or size + length > MAX_BATCH_BYTES):
            yield batch
            batch, size = [], 0
        batch.append(write)
        size += length
    if batch:
        yield batch

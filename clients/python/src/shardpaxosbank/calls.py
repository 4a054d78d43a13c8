"""Repeats a request until the bank answers it, or the call ends.

A reply counts only if it has the fields of the bank's answer to this request. Any other one is a lost
attempt, like a broken connection: a proxy may have passed the request on before it made up its reply.
"""

import json
import logging
import random
import time
from collections.abc import Callable
from typing import Any, Generic, NamedTuple, TypeVar

from .connections import Broken, Pool, Reply
from .errors import TEMPORARY_CODES, BankError, refusal_of
from .records import FOREIGN, parse_description
from .servers import Server, Servers, checked_seconds

# The seconds for the first attempt. Each one that runs out doubles them, in case the bank is just slow.
FIRST_PATIENCE = 3.0
# A server answers every request within 30 seconds.
MAX_PATIENCE = 35.0
FIRST_PAUSE = 0.02
MAX_PAUSE = 1.0

logger = logging.getLogger("shardpaxosbank")
logger.addHandler(logging.NullHandler())

T = TypeVar("T")
Problem = dict[str, Any]


class Request(NamedTuple, Generic[T]):
    method: str
    target: str
    # Takes the JSON of a success, and whether that is a replay. It fails for any but the bank's.
    parse: Callable[[Any, bool], T]
    key: str | None = None
    body: bytes = b""
    # The seconds for which the server may wait before it answers.
    wait: float = 0
    # Whether a repetition could change the result, so that a slow server should get its time.
    is_ordered: bool = False


PROBE = Request("GET", "/v1/openapi.json", lambda json, _: parse_description(json))


def parse_problem(status: int, json: Any) -> Problem:
    is_text = isinstance(json["code"], str) and isinstance(json["detail"], str)
    if not (is_text and json["status"] == status >= 400 and json["outcome"] in ("not-done", "unknown")):
        raise ValueError("no problem")
    problem: Problem = json
    return problem


def is_temporary(problem: Problem) -> bool:
    return bool(problem["status"] >= 500 or problem["status"] == 408 or problem["code"] in TEMPORARY_CODES)


class _Answer(NamedTuple, Generic[T]):
    value: T


class _Failure(NamedTuple):
    cause: str
    may_take_effect: bool
    code: str | None = None
    is_timeout: bool = False


class Call:
    """The deadline of one call, and what its attempts have found out."""

    def __init__(self, servers: Servers, pool: Pool, error: type[BankError], timeout: float | None) -> None:
        self.deadline = time.monotonic() + (servers.timeout if timeout is None else checked_seconds(timeout))
        # The server of the last attempt, which also gets the next one unless it has failed.
        self.server: Server | None = None
        # Whether an attempt without a result may have taken effect, or may do so later.
        self.is_in_doubt = False
        # Whether the last refusal came from a release that has no final refusals.
        self.has_met_old_release = False

        self._servers = servers
        self._pool = pool
        self._error = error
        self._attempts = 0
        self._patience = FIRST_PATIENCE
        self._pause = FIRST_PAUSE

    async def send(self, request: Request[T]) -> T:
        """Returns the bank's answer. Raises its refusal, or the call's own error."""
        failure = _Failure("no request could be sent", False)
        while not self._pool.is_closed and time.monotonic() < self.deadline:
            result = await self._pool.in_turn(request.wait > 0, self.deadline, lambda: self._attempt(request))
            if isinstance(result, _Answer):
                value: T = result.value
                return value
            if result is None:
                break

            failure = result
            self.is_in_doubt |= failure.may_take_effect
            if failure.is_timeout:
                self._patience = min(2 * self._patience, MAX_PATIENCE)
            await self.pause(request, failure.cause, failure.code)
        raise self._ended(failure.cause, failure.code)

    async def pause(self, request: Request[Any], cause: str, code: str | None) -> None:
        """Waits for the next attempt, or ends the call if its time is up."""
        seconds = self._pause * random.uniform(0.5, 1)
        until = time.monotonic() + seconds
        if self._pool.is_closed or until >= self.deadline:
            raise self._ended(cause, code)

        self._log(logging.INFO, request, f"is retried in {seconds:.2f} s: {cause}", cause=cause, code=code)
        self._pause = min(2 * self._pause, MAX_PAUSE)
        await self._pool.sleep(until)

    def _ended(self, cause: str, code: str | None) -> BankError:
        if self._pool.is_closed:
            return self._error("the client is closed")
        return self._error(f"the bank has given no result in time: {cause}", code)

    async def _attempt(self, request: Request[T]) -> _Answer[T] | _Failure:
        server = self.server = self._servers.choose(self.server)
        self._attempts += 1
        if logger.isEnabledFor(logging.DEBUG):
            self._log(logging.DEBUG, request, f"is sent to {server.address.url}")

        result = await self._exchange(server, request, self._patience + request.wait)
        if isinstance(result, _Failure):
            server.avoid()
            return result._replace(cause=f"{server.address.url}: {result.cause}")

        server.avoided_until = 0.0
        if isinstance(result, _Answer):
            return result
        self.has_met_old_release = "final" not in result
        raise refusal_of(result)

    async def _exchange(
        self, server: Server, request: Request[T], seconds: float
    ) -> _Answer[T] | Problem | _Failure:
        begun = time.monotonic()
        until = min(begun + seconds, self.deadline)
        try:
            connection = self._pool.take_idle(server.address) or await self._pool.connect(
                server.address, until
            )
        except Broken as broken:
            return _Failure(str(broken), False)
        if connection is None:
            return _Failure("no connection", False, is_timeout=True)

        is_reusable = False
        try:
            connection.send(server.encode(request.method, request.target, request.key, request.body))
            while (reply := await connection.reply(until)) is None:
                last = min(begun + MAX_PATIENCE, self.deadline)
                if not (request.is_ordered and until < last and await self._is_alive(server)):
                    return _Failure("no reply", True, is_timeout=True)
                until = min(time.monotonic() + FIRST_PATIENCE, last)

            result = _judge(request, reply)
            is_foreign = isinstance(result, _Failure) and result.code is None
            is_reusable = reply.keeps_connection and not is_foreign
            return result
        except Broken as broken:
            return _Failure(str(broken), True)
        finally:
            if is_reusable:
                self._pool.put_idle(server.address, connection)
            else:
                connection.close()

    async def _is_alive(self, server: Server) -> bool:
        """Tells a server that is slow from one that hangs, with a request that needs no shard."""
        if self._pool.is_closed:
            return False
        return not isinstance(await self._exchange(server, PROBE, FIRST_PATIENCE), _Failure)

    def _log(self, level: int, request: Request[Any], event: str, **more: Any) -> None:
        path = request.target.partition("?")[0]
        server = self.server and self.server.address.url
        fields = {"method": request.method, "path": path, "key": request.key, "server": server}
        key = f" with the key {request.key!r}" if request.key else ""
        extra = fields | {"attempt": self._attempts} | more
        logger.log(level, "%s %s%s %s", request.method, path, key, event, extra=extra)


def _judge(request: Request[T], reply: Reply) -> _Answer[T] | Problem | _Failure:
    try:
        body = json.loads(b"".join(reply.parts).decode())
        if reply.status in (200, 201):
            return _Answer(request.parse(body, reply.is_replay))
        problem = parse_problem(reply.status, body)
    except FOREIGN:
        return _Failure(f"a reply with the status {reply.status} is not the bank's", True)

    if is_temporary(problem):
        return _Failure(problem["detail"], problem["outcome"] == "unknown", problem["code"])
    return problem

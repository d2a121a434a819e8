"""Lets the concurrent publishes of an asyncio client share requests.

A publish that finds no request in flight is sent immediately. Those that arrive meanwhile form the next request. Only
one request is in flight at a time, which keeps the messages in order, whichever nodes receive them.
"""

from __future__ import annotations

import asyncio
import collections
import contextvars
import dataclasses
import math
import time
from collections.abc import Coroutine
from typing import Any, NamedTuple, Protocol

from ._base import BaseClient
from ._failover import LAST_RETRY_SECONDS, Call
from ._json import JsonObject, omit_none
from ._publishing import ForbiddenRetries, PublishCall, PublishItem, find_refusals, may_blame_one_message
from ._types import CarillonError, Published, RefusedError, UnknownOutcomeError, UnreachableError

# The limits of one request. A message counts once for each of its channels, as it does in a node's limit for a batch.
# The size stays below the 1 MiB that many proxies accept by default. A larger message gets a request of its own.
MAX_SHARED_MESSAGES = 1000
MAX_SHARED_BYTES = 512 * 1024


class _Runner(Protocol):
    """Performs the I/O of one client in one event loop."""

    loop: asyncio.AbstractEventLoop
    is_closed: bool

    async def run(self, call: Call, slots: asyncio.Semaphore) -> JsonObject: ...

    def spawn(self, work: Coroutine[Any, Any, None], context: contextvars.Context) -> asyncio.Task[None]: ...


class _RequestOptions(NamedTuple):
    """The options that apply to a whole request. Only publishes that agree in them can share one."""

    min_replicas: int
    # True for a timeout of 0, with which each server is tried once.
    is_single_round: bool


@dataclasses.dataclass(eq=False, slots=True)
class _Publish:
    """One call of publish(). `result` is done once its caller has an outcome or was cancelled."""

    item: PublishItem
    options: _RequestOptions
    timeout: float
    deadline: float
    result: asyncio.Future[Published]
    has_own_key: bool
    # True if an earlier call may have stored the message. `item` then has the key that deduplicates it.
    in_doubt: bool = False
    # The context variables of the caller, which the token function may need, such as the application of a framework.
    context: contextvars.Context = dataclasses.field(default_factory=contextvars.copy_context)


class Batcher:
    """Sends publishes in the order of their calls, and gives each caller the outcome that it would have had alone.

    A request is retried until the latest deadline of its messages. A caller with an earlier deadline leaves it then.
    """

    def __init__(self, client: BaseClient, runner: _Runner, *, ephemeral: bool) -> None:
        self._client = client
        self._runner = runner
        self._ephemeral = ephemeral
        # The publishes that no request has taken yet. The dict serves as an ordered set.
        self._waiting: dict[_Publish, None] = {}
        # What remains of refused requests. These batches go first, and take no further messages, which could get them
        # refused again.
        self._remainders: collections.deque[list[_Publish]] = collections.deque()
        self._forbidden_retries = ForbiddenRetries(lambda: bool(self._waiting))
        self._slot = asyncio.Semaphore()

        # The task that sends a batch, its call, the publishes in the order of the call's items, and their deadline.
        self._task: asyncio.Task[None] | None = None
        self._call: PublishCall | None = None
        self._batch: list[_Publish] = []
        self._deadline = math.inf
        # True if the batch was full, and so has left publishes waiting.
        self._is_behind = False

    async def publish(self, item: PublishItem, timeout: float, min_replicas: int) -> Published:
        """Return once the message is stored. Raises the errors of Client.publish()."""
        loop = self._runner.loop
        servers = self._client._servers
        # Without a timeout of its own, a publish waits for its turn as long as one attempt at each server may take.
        seconds = timeout or servers.attempt_timeout * len(servers.urls)
        options = _RequestOptions(min_replicas, timeout == 0)
        deadline = time.monotonic() + seconds
        publish = _Publish(item, options, timeout, deadline, loop.create_future(), item.key is not None)
        timer = loop.call_later(seconds, self._on_timeout, publish) if seconds < math.inf else None

        self._waiting[publish] = None
        if not self._task:
            self._start_task()
        try:
            return await publish.result
        except asyncio.CancelledError:
            self._cancel_if_abandoned()
            raise
        finally:
            self._waiting.pop(publish, None)
            if timer:
                timer.cancel()

    def _start_task(self) -> None:
        # The request serves many callers, so it must not inherit the context variables of one, such as its trace.
        self._task = self._runner.spawn(self._send(), contextvars.Context())
        self._task.add_done_callback(self._on_task_ended)

    async def _send(self) -> None:
        """Send the next batch. Give each of its callers an outcome, unless the message has to be sent again."""
        self._batch = self._take_batch()
        if not self._batch:
            return
        call = self._prepare_call()
        self._call = call
        try:
            response = await self._runner.run(call, self._slot)
        except CarillonError as error:
            self._settle_failure(call, error)
        except Exception as error:
            for publish in self._batch:
                _fail(publish, error)
        else:
            self._settle_success(call, response)

    def _take_batch(self) -> list[_Publish]:
        """Remove and return the oldest publishes that can share a request."""
        if self._remainders:
            return _list_unsettled(self._remainders.popleft())

        batch: list[_Publish] = []
        count = 0
        size = 0
        self._is_behind = False
        for publish in self._waiting:
            if publish.result.done():
                continue
            count += publish.item.channel_count
            size += len(publish.item.json)
            if batch and (count > MAX_SHARED_MESSAGES or size > MAX_SHARED_BYTES):
                self._is_behind = True
                break
            if batch and publish.options != batch[0].options:
                break
            batch.append(publish)
        for publish in batch:
            del self._waiting[publish]
        return batch

    def _prepare_call(self) -> PublishCall:
        """Return the call that publishes the batch."""
        first = self._batch[0]
        self._deadline = max(publish.deadline for publish in self._batch)
        # A timeout of 0 has a meaning of its own, so a deadline that has passed becomes the shortest other timeout.
        timeout = 0 if first.options.is_single_round else max(self._deadline - time.monotonic(), math.ulp(0))
        items = [publish.item for publish in self._batch]
        fields = omit_none(min_replicas=first.options.min_replicas, ephemeral=self._ephemeral or None)

        call = self._client._prepare_batch(items, fields, timeout, is_presence=False)
        call.in_doubt = first.in_doubt
        call.token_context = first.context
        call.forbidden_retries = self._forbidden_retries
        call.prepare_attempt = lambda: self._prune_batch(call)
        return call

    def _prune_batch(self, call: PublishCall) -> bool:
        """Before an attempt, remove the messages that must not be sent. Return whether any caller still waits."""
        # Once the batch may be stored, sending all of it again changes no outcome.
        if not call.in_doubt:
            now = time.monotonic()
            for publish in self._batch:
                if self._is_too_late(publish, now):
                    _fail(publish, self._create_timeout_error(publish))
            unsettled = _list_unsettled(self._batch)
            if 0 < len(unsettled) < len(self._batch):
                self._batch = unsettled
                call.replace_items([publish.item for publish in unsettled])
        return not self._cancel_if_abandoned()

    def _is_too_late(self, publish: _Publish, now: float) -> bool:
        """Return whether a publish would probably time out in flight, which turns a failure into an unknown outcome."""
        if publish.options.is_single_round:
            return False
        if self._is_behind:
            needed_seconds = min(self._client._servers.attempt_timeout, publish.timeout / 2)
        else:
            needed_seconds = min(LAST_RETRY_SECONDS, publish.timeout / 4)
        return publish.deadline - now < needed_seconds

    def _on_timeout(self, publish: _Publish) -> None:
        """Fail a publish whose time is up, without affecting the others."""
        call = self._call
        if not call or publish in self._waiting or publish not in self._batch:
            _fail(publish, self._create_timeout_error(publish))
            return
        if publish.options.is_single_round or publish.deadline >= self._deadline:
            return  # The call ends by itself, and then records which server has not responded.

        if call.may_be_stored():
            _mark_in_doubt(publish, call.keys[self._batch.index(publish)])
            call.retire_producer()
        else:
            # An attempt that is still connecting would send the message after its caller was told that it has failed.
            call.abort_attempt()
        _fail(publish, self._create_timeout_error(publish))
        self._cancel_if_abandoned()

    def _create_timeout_error(self, publish: _Publish) -> CarillonError:
        """Return the error of a publish that has run out of time. The running call knows the reason."""
        call = self._call
        if not call:
            return _create_unfinished_error(publish, 'the timeout expired before it could be sent', 'unreachable')
        has_same_options = publish.options == self._batch[0].options
        code = call.read_unreachable_code() if has_same_options else 'unreachable'
        return _create_unfinished_error(publish, call.describe_failures(), code)

    def _cancel_if_abandoned(self) -> bool:
        """End the call if none of its callers waits any longer, so that it does not delay later publishes."""
        is_abandoned = all(publish.result.done() for publish in self._batch)
        if is_abandoned and self._call and self._task:
            self._task.cancel()
        return is_abandoned

    def _settle_success(self, call: PublishCall, response: JsonObject) -> None:
        """Give each caller its result. A response may refuse some messages, although the others are stored."""
        for refusal in response.get('error', {}).get('errors', ()):
            self._refuse(call, refusal)
        for publish, result in zip(self._batch, call.list_results(response), strict=True):
            if publish.result.done():
                continue
            is_own_retry = result.duplicate and not publish.has_own_key
            publish.result.set_result(dataclasses.replace(result, duplicate=False) if is_own_retry else result)

    def _settle_failure(self, call: PublishCall, error: CarillonError) -> None:
        """Fail the callers that an error concerns. The other messages are sent again."""
        batch = self._batch
        if len(batch) == 1:
            _fail(batch[0], error)
        elif refusals := find_refusals(error):
            for refusal in refusals:
                self._refuse(call, refusal)
        elif may_blame_one_message(error):
            # The response does not say which message is at fault, so find that message by bisection.
            self._remember_doubt(call)
            middle = len(batch) // 2
            self._remainders.appendleft(batch[middle:])
            self._batch = batch[:middle]
        else:
            for publish, key in zip(batch, call.keys, strict=True):
                own_error = type(error)(str(error), error.code, error.status, [key], banned=error.banned)
                own_error.__cause__ = error.__cause__
                _fail(publish, own_error)

    def _refuse(self, call: PublishCall, refusal: JsonObject) -> None:
        """Fail the publish that an element of a response's `errors` names."""
        index = refusal['index']
        status = refusal['status']
        text = f'{call.refused_by} refused: {refusal["message"]} (status {status})'
        keys = [call.keys[index]]
        errors = [{**refusal, 'index': 0}]
        error: CarillonError
        if call.in_doubt:
            error = UnknownOutcomeError(f'the outcome is unknown: {text}', 'outcome_unknown', status, keys, errors)
        else:
            error = RefusedError(text, refusal['code'], status, keys, errors, max_bytes=refusal.get('max_bytes'))
        _fail(self._batch[index], error)

    def _remember_doubt(self, call: PublishCall) -> None:
        """If the call may have stored the batch, make sure that a later call cannot store its messages again."""
        if call.may_be_stored():
            for publish, key in zip(self._batch, call.keys, strict=False):
                _mark_in_doubt(publish, key)

    def _on_task_ended(self, task: asyncio.Task[None]) -> None:
        """Queue the unsettled rest of the batch again, and go on. This also runs if the task was cancelled."""
        rest = _list_unsettled(self._batch)
        if self._call:
            self._call.abort_attempt()
        if self._call and rest:
            self._remember_doubt(self._call)
            self._remainders.appendleft(rest)
        self._task = None
        self._call = None
        self._batch = []

        if self._runner.is_closed:
            for batch in (*self._remainders, self._waiting):
                for publish in batch:
                    _fail(publish, _create_unfinished_error(publish, 'the client was closed', 'unreachable'))
        elif self._remainders or not all(publish.result.done() for publish in self._waiting):
            self._start_task()


def _list_unsettled(batch: list[_Publish]) -> list[_Publish]:
    """Return the publishes whose callers still wait."""
    return [publish for publish in batch if not publish.result.done()]


def _fail(publish: _Publish, error: Exception) -> None:
    """Raise an error in the caller of a publish, if it still waits."""
    if not publish.result.done():
        publish.result.set_exception(error)


def _mark_in_doubt(publish: _Publish, key: str) -> None:
    """Record that a message may be stored, and that a retry with `key` is deduplicated."""
    publish.in_doubt = True
    if publish.item.key is None:
        publish.item = publish.item.with_key(key)


def _create_unfinished_error(publish: _Publish, reason: str, code: str) -> CarillonError:
    """Return the error of a publish that ends without a response. `code` applies if nothing was stored."""
    keys = [] if publish.item.key is None else [publish.item.key]
    if publish.in_doubt:
        return UnknownOutcomeError(f'the outcome is unknown: {reason}', 'outcome_unknown', keys=keys)
    return UnreachableError(f'no node accepted the request: {reason}', code, keys=keys)

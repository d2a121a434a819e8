"""Numbers the messages of a publish, so that the cluster stores each message once, however often it is retried."""

from __future__ import annotations

import math
import time
import uuid
from collections.abc import Callable, Mapping, Sequence
from http import HTTPStatus
from typing import NamedTuple

from ._failover import Call, Failure, Servers
from ._json import JsonObject, append_field, decode, encode
from ._tokens import Tokens
from ._types import CarillonError, PartialBatchError, Published, RefusedError

# A producer id that has been idle for this long is not used again.
_PAUSE_SECONDS = 1
# The same for ephemeral messages. It is longer, because a message replaces only those with the same producer id.
_EPHEMERAL_PAUSE_SECONDS = 60
# After a forbidden message was retried in vain, such messages fail without a retry for this many times as long. So the
# messages behind them wait at most a fifth of the time.
NO_RETRY_FACTOR = 4
# The HTTP statuses with which a node or a proxy may refuse a batch because of one message, without naming it.
_SINGLE_MESSAGE_STATUSES = (HTTPStatus.BAD_REQUEST, HTTPStatus.CONFLICT, HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
# A request of up to this many bytes is too small for any firewall's limit.
MAX_SMALL_REQUEST_BYTES = 1024


class BlockedBatchError(RefusedError):
    """A firewall may have refused a batch for its size, with status 403. The library sends its halves instead.

    Applications never get this error. It has `keys` only if an earlier attempt may have stored the batch.
    """


class PublishItem(NamedTuple):
    """An element of a request's `messages`, as JSON, and the idempotency key that the application gave it, if any."""

    json: bytes
    key: str | None
    channel_count: int = 1

    def with_key(self, key: str) -> PublishItem:
        """Return this item, which has no idempotency key, with one of the keys that a PublishCall reports."""
        return self._replace(json=append_field(self.json, b'key', b'"%s"' % key.encode()), key=key)


class ForbiddenRetries:
    """Limits how long an ordered sequence of calls waits for the retries of forbidden messages.

    Such a message is normally retried with a newer token and at a second node, while all later messages wait.
    """

    def __init__(self, has_waiting_messages: Callable[[], bool]) -> None:
        self.has_waiting_messages = has_waiting_messages
        # Until this time, a forbidden message fails without a retry.
        self.paused_until = -math.inf


class PublishCall(Call):
    """A call that publishes a batch."""

    def __init__(
        self,
        servers: Servers,
        tokens: Tokens,
        path: str,
        expect: Sequence[str],
        timeout: float,
        *,
        items: list[PublishItem],
        fields: JsonObject,
        idle_producers: list[Producer],
    ) -> None:
        """Prepare a request with the messages `items` and the further JSON `fields`.

        The call borrows a producer from `idle_producers`, a list that all threads share, and returns it after a
        success.
        """
        super().__init__(servers, tokens, path, b'', expect, timeout)
        self._items = items
        self._fields = fields
        self._idle_producers = idle_producers
        self._is_producer_retired = False
        # The owner of the call sets this if it has merged the batch from separate publishes, and others may wait.
        self.forbidden_retries: ForbiddenRetries | None = None
        self._first_forbidden_at = math.inf
        self._is_blocked = False

        try:
            producer = idle_producers.pop()
        except IndexError:
            producer = Producer()
        self._is_producer_reused = producer.is_reusable(is_ephemeral='ephemeral' in fields)
        if not self._is_producer_reused:
            producer = Producer()
        self._number_messages(producer)

    def _number_messages(self, producer: Producer) -> None:
        """Write the request's body. Each message without an idempotency key takes a sequence number of `producer`."""
        self._producer = producer
        envelope = encode({**self._fields, 'producer': producer.id, 'sequence': producer.sequence})
        messages = b','.join(item.json for item in self._items)
        self.body = append_field(envelope, b'messages', b'[%s]' % messages)

        # An error reports these keys, so that the application can publish the messages again without duplicates.
        self.keys = []
        for item in self._items:
            if item.key is None:
                self.keys.append(f'carillon:{producer.id}:{producer.sequence}')
                producer.sequence += 1
            else:
                self.keys.append(item.key)

    def may_be_stored(self) -> bool:
        """Return whether an earlier attempt or the current one may have stored the messages."""
        return self.in_doubt or self.is_sent

    def replace_items(self, items: list[PublishItem]) -> None:
        """Send other messages from the next attempt on. No attempt may have stored the present ones."""
        self._items = items
        self._is_producer_reused = False
        self._number_messages(Producer())

    def retire_producer(self) -> None:
        """Keep later calls from using the producer id, so that the cluster remembers this call's `keys`."""
        self._is_producer_retired = True

    def finish(self, status: int, headers: Mapping[str, str], data: bytes) -> JsonObject | None:
        """Like Call.finish(), but also handle conflicting keys, and release the producer after a success."""
        if status == HTTPStatus.CONFLICT and decode(data).get('outcome') == 'partial':
            # Another attempt would change nothing, so end the call. `read_results` raises the error.
            status = HTTPStatus.OK.value
            self.refused_by = self.url

        # A conflict may mean that an undetected copy of this process has used the same sequence numbers, so retry once
        # with a new producer id.
        if status == HTTPStatus.CONFLICT and self._is_producer_reused and not self.in_doubt:
            self._is_producer_reused = False
            self._number_messages(Producer())
            return None

        response = super().finish(status, headers, data)
        # Release the producer id for reuse only after a success. The id of a failed call is never reused, so the
        # cluster keeps its sequence numbers and can deduplicate a later retry.
        if response and 'error' not in response and not self._is_producer_retired:
            self._producer.record_success()
            self._idle_producers.append(self._producer)
        return response

    def _is_complete(self, body: JsonObject) -> bool:
        """Also require a result for each message."""
        results = body.get(self._expect[0])
        return super()._is_complete(body) and isinstance(results, list) and len(results) == len(self._items)

    def _record_failure(self, failure: Failure, retry_after: int = 0) -> None:
        """Like Call._record_failure(), but within the limit of `forbidden_retries`, and ends a blocked batch."""
        retries = self.forbidden_retries
        is_divisible = retries is not None and len(self._items) > 1 and len(self.body) > MAX_SMALL_REQUEST_BYTES
        self._is_blocked = is_divisible and failure.status == HTTPStatus.FORBIDDEN and not failure.is_from_node
        if self._is_blocked:
            self._failures[self.url] = failure
            self._record_refusal(failure)
            return

        # After a removal, only a new token can tell whether the user has lost access or was granted it again.
        if not retries or failure.code != 'forbidden' or failure.revoked_seconds:
            super()._record_failure(failure, retry_after)
            return

        now = time.monotonic()
        if now < retries.paused_until:
            self._failures[self.url] = failure
            self._record_refusal(failure)
            return
        self._first_forbidden_at = min(self._first_forbidden_at, now)
        super()._record_failure(failure, retry_after)
        have_others_waited = len(self._items) > 1 or retries.has_waiting_messages()
        if self._is_failure_final and have_others_waited:
            retries.paused_until = now + NO_RETRY_FACTOR * (now - self._first_forbidden_at)

    def error(self) -> Exception:
        """Like Call.error(), but tell the owner of a blocked batch to split it."""
        if not self._is_blocked:
            return super().error()
        keys = self.keys if self.in_doubt else ()
        return BlockedBatchError(self.describe_failures(), 'refused', HTTPStatus.FORBIDDEN.value, keys)

    def read_results(self, response: JsonObject) -> list[Published]:
        """Return the result of each message. Raises PartialBatchError if the node has refused some of the messages."""
        if error := response.get('error'):
            raise self._create_partial_error(error, response['message_ids'])
        return self.list_results(response)

    def list_results(self, response: JsonObject) -> list[Published]:
        """Return a result for each message. Those of the messages in the response's `errors` are meaningless."""
        duplicate_indexes = set(response.get('duplicates', ()))
        results = []
        for index, message_id in enumerate(response['message_ids']):
            # Report a duplicate only if the application gave an idempotency key. Any other duplicate comes from the
            # client's own retry.
            is_duplicate = index in duplicate_indexes and self._items[index].key is not None
            results.append(Published(message_id, response['replicas'], is_duplicate))
        return results

    def _create_partial_error(self, error: JsonObject, message_ids: list[str]) -> PartialBatchError:
        """Describe a batch that was stored in part. The error has None in place of the id of each refused message."""
        refused_indexes = {refusal['index'] for refusal in error['errors']}
        stored_ids: list[str | None] = []
        for index, message_id in enumerate(message_ids):
            stored_ids.append(None if index in refused_indexes else message_id)
        status = HTTPStatus.CONFLICT.value
        return PartialBatchError(error['message'], error['code'], status, self.keys, error['errors'], stored_ids)


def find_refusals(error: CarillonError) -> list[JsonObject]:
    """Return those elements of a refused batch's `errors` that are final for their messages."""
    # A `forbidden` is final only as the error of the whole batch, because only then was a newer token tried.
    is_batch_forbidden = error.status == HTTPStatus.FORBIDDEN
    return [each for each in error.errors if each['code'] != 'forbidden' or is_batch_forbidden]


def may_blame_one_message(error: CarillonError) -> bool:
    """Return whether one message of a batch, or its size, may have caused an error that names no message."""
    return (
        isinstance(error, BlockedBatchError)
        or error.status in _SINGLE_MESSAGE_STATUSES
        or error.code == 'quota_exceeded'
    )


class Producer:
    """A producer id with its next sequence number."""

    def __init__(self) -> None:
        self.id = uuid.uuid4().hex
        self.sequence = 0
        # The wall-clock time and the CPU time of the last successful publish.
        self._wall_time = 0.0
        self._cpu_time = 0.0

    def record_success(self) -> None:
        """Note the time of a successful publish, for `is_reusable`."""
        self._wall_time = time.time()
        self._cpu_time = time.process_time()

    def is_reusable(self, *, is_ephemeral: bool = False) -> bool:
        """Return false if this process may have been restored from a snapshot since the producer's last publish.

        Lambda SnapStart and CRIU restore many copies of one process. If the copies shared a producer id, the cluster
        would drop one copy's messages as duplicates of another copy's. A response cannot reveal that, because a request
        that a proxy has retried is also reported as a duplicate. But a restored machine sees a jump in the wall clock,
        and a restored process counts its CPU time from zero.
        """
        max_pause = _EPHEMERAL_PAUSE_SECONDS if is_ephemeral else _PAUSE_SECONDS
        was_used_recently = abs(time.time() - self._wall_time) < max_pause
        return was_used_recently and time.process_time() >= self._cpu_time

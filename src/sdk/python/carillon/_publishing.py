"""Numbers the messages of a publish, so that the cluster stores each message once, however often it is retried."""

from __future__ import annotations

import time
import uuid
from http import HTTPStatus
from typing import Mapping, NamedTuple, Sequence

from ._failover import Call, Servers
from ._json import JsonObject, append_field, decode, encode
from ._tokens import Tokens
from ._types import PartialBatchError, Published

# A producer id that has been idle for this long is not used again.
_PAUSE_SECONDS = 1


class PublishItem(NamedTuple):
    """An element of a request's `messages`, as JSON, and the idempotency key that the application gave it, if any."""

    json: bytes
    key: str | None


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

        try:
            producer = idle_producers.pop()
        except IndexError:
            producer = Producer()
        self._is_producer_reused = producer.is_reusable()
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
        self._keys = []
        for item in self._items:
            if item.key is None:
                self._keys.append(f'carillon:{producer.id}:{producer.sequence}')
                producer.sequence += 1
            else:
                self._keys.append(item.key)

    def finish(self, status: int, headers: Mapping[str, str], data: bytes) -> JsonObject | None:
        """Like Call.finish(), but also handle conflicting keys, and release the producer after a success."""
        if status == HTTPStatus.CONFLICT and decode(data).get('outcome') == 'partial':
            # Another attempt would change nothing, so end the call. `read_results` raises the error.
            status = HTTPStatus.OK.value

        # A conflict may mean that an undetected copy of this process has used the same sequence numbers, so retry once
        # with a new producer id.
        if status == HTTPStatus.CONFLICT and self._is_producer_reused and not self._in_doubt:
            self._is_producer_reused = False
            self._number_messages(Producer())
            return None

        response = super().finish(status, headers, data)
        # Release the producer id for reuse only after a success. The id of a failed call is never reused, so the
        # cluster keeps its sequence numbers and can deduplicate a later retry.
        if response and 'error' not in response:
            self._producer.record_success()
            self._idle_producers.append(self._producer)
        return response

    def read_results(self, response: JsonObject) -> list[Published]:
        """Return the result of each message. Raises PartialBatchError if the node has refused some of the messages."""
        if error := response.get('error'):
            raise self._create_partial_error(error, response['message_ids'])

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
        return PartialBatchError(error['message'], error['code'], status, self._keys, error['errors'], stored_ids)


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

    def is_reusable(self) -> bool:
        """Return false if this process may have been restored from a snapshot since the producer's last publish.

        Lambda SnapStart and CRIU restore many copies of one process. If the copies shared a producer id, the cluster
        would drop one copy's messages as duplicates of another copy's. A response cannot reveal that, because a request
        that a proxy has retried is also reported as a duplicate. But a restored machine sees a jump in the wall clock,
        and a restored process counts its CPU time from zero.
        """
        was_used_recently = abs(time.time() - self._wall_time) < _PAUSE_SECONDS
        return was_used_recently and time.process_time() >= self._cpu_time

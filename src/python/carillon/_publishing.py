"""Numbers the messages of a publish, so that the cluster stores each message once, however often the request is retried."""
from __future__ import annotations

import time
import uuid
from typing import Any, Mapping

from ._failover import Call
from ._json import JsonObject, decode, encode
from ._types import PartialBatchError, Published

# A producer id that has been idle for this long is not used again.
_PAUSE_SECONDS = 1


class PublishCall(Call):
    """A call that publishes a batch. Each of the `items` is a message's JSON, paired with its idempotency key or None."""

    def __init__(self, items: list[tuple[bytes, str | None]], fields: JsonObject, idle: list[Producer], *terms: Any) -> None:
        super().__init__(*terms)
        # `fields` are the request's other fields. `idle` holds the producers that no call is using; threads share it.
        self._items, self._fields, self._idle = items, fields, idle
        try:
            producer = idle.pop()
        except IndexError:
            producer = Producer()
        self._is_reused = producer.is_reusable()
        self._number(producer if self._is_reused else Producer())

    def _number(self, producer: Producer) -> None:
        head = encode({**self._fields, 'producer': producer.id, 'sequence': producer.sequence})
        self.body = b'%s,"messages":[%s]}' % (head[:-1], b','.join(item for item, _ in self._items))
        self._producer, self._keys = producer, []
        for _, key in self._items:
            self._keys.append(f'carillon:{producer.id}:{producer.sequence}' if key is None else key)
            producer.sequence += key is None

    def finish(self, status: int, headers: Mapping[str, str], data: bytes) -> JsonObject | None:
        if status == 409 and decode(data).get('outcome') == 'partial':
            status = 200  # Another attempt would change nothing. `read_results` raises the error.
        # A conflict may mean that an undetected copy of this process has used the same sequence numbers, so retry once with
        # a new producer id.
        if status == 409 and self._is_reused and not self._in_doubt:
            self._is_reused = False
            self._number(Producer())
            return None
        response = super().finish(status, headers, data)
        # Release the producer id for reuse only after a success. The id of a failed call is never reused, so the cluster
        # keeps its sequence numbers and can deduplicate a later retry.
        if response and 'error' not in response:
            self._producer.wall_time, self._producer.cpu_time = time.time(), time.process_time()
            self._idle.append(self._producer)
        return response

    def read_results(self, response: JsonObject) -> list[Published]:
        if error := response.get('error'):
            refused = {each['index'] for each in error['errors']}
            ids = [None if i in refused else each for i, each in enumerate(response['message_ids'])]
            raise PartialBatchError(error['message'], error['code'], 409, self._keys, error['errors'], ids)
        # Report a duplicate only if the application gave an idempotency key. Any other duplicate comes from the client's
        # own retry.
        duplicates = {i for i in response.get('duplicates', ()) if self._items[i][1] is not None}
        return [Published(each, response['replicas'], i in duplicates) for i, each in enumerate(response['message_ids'])]


class Producer:
    """A producer id with its next sequence number, and the wall-clock time and CPU time of its last successful publish."""

    def __init__(self) -> None:
        self.id, self.sequence = uuid.uuid4().hex, 0
        self.wall_time = self.cpu_time = 0.0

    def is_reusable(self) -> bool:
        # Do not reuse the id if this process may have been restored from a snapshot (Lambda SnapStart, CRIU). If restored
        # copies shared a producer id, the cluster would drop one copy's messages as duplicates of another copy's. A
        # response cannot reveal that, because a request that a proxy has retried is also reported as a duplicate. But a
        # restored machine sees a jump in the wall clock, and a restored process counts its CPU time from zero.
        return abs(time.time() - self.wall_time) < _PAUSE_SECONDS and time.process_time() >= self.cpu_time

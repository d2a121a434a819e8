"""Numbers the messages of a publish, so that the cluster stores each once however often the request is repeated.

The numbers belong to a producer id, which later publishes reuse. A restored snapshot of a process, as made by CRIU or AWS
Lambda SnapStart, has the same ids as the other copies, and the cluster would drop its messages as their duplicates. So:
1. An id is not reused after a pause on the wall clock, which is how the time in a snapshot appears to the process.
2. If a number of a reused id is taken although no earlier attempt can have stored it, the message gets a new id.
"""
from __future__ import annotations

import time
import uuid
from dataclasses import dataclass, field
from typing import Any, Mapping

from ._failover import Call
from ._json import JsonObject, encode
from ._types import Published

_IDLE_SECONDS = 10


class PublishCall(Call):
    """A call that publishes `items`, each the JSON of a message with the application's idempotency key or None.

    `fields` are further fields of the request. `idle` holds the producers that no call is using; threads share this list.
    """

    def __init__(self, items: list[tuple[bytes, str | None]], fields: JsonObject, idle: list[Producer], *terms: Any) -> None:
        super().__init__(*terms)
        self._items, self._fields, self._idle = items, fields, idle
        self._results: dict[int, Published] = {}
        self._keys = [key or '' for _, key in items]
        try:
            producer = idle.pop()
        except IndexError:
            producer = Producer()
        self._is_reused = abs(time.time() - producer.used_at) < _IDLE_SECONDS
        self._number(producer if self._is_reused else Producer())

    def _number(self, producer: Producer) -> None:
        """Build the request for the messages that have no result yet."""
        self._producer, self._pending = producer, [i for i in range(len(self._items)) if i not in self._results]
        head = encode({**self._fields, 'producer': producer.id, 'sequence': producer.sequence})
        self.body = b'%s,"messages":[%s]}' % (head[:-1], b','.join(self._items[i][0] for i in self._pending))
        for i in self._pending:
            if self._items[i][1] is None:
                self._keys[i] = f'carillon:{producer.id}:{producer.sequence}'
                producer.sequence += 1

    def finish(self, status: int, headers: Mapping[str, str], data: bytes) -> JsonObject | None:
        """Return `{'results': [Published, ...]}` once all messages are stored."""
        may_be_copy = self._is_reused and not self._in_doubt
        if not (may_be_copy and status == 409):
            if (response := super().finish(status, headers, data)) is None:
                return None
            duplicates = set(response.get('duplicates', ()))
            for place, (i, message_id) in enumerate(zip(self._pending, response['message_ids'])):
                is_duplicate, has_key = place in duplicates, self._items[i][1] is not None
                if has_key or not (is_duplicate and may_be_copy):
                    self._results[i] = Published(message_id, response['copies'], is_duplicate and has_key)
        if may_be_copy and len(self._results) < len(self._items):
            # If a part of the batch is stored, a later failure must not claim that nothing is.
            self._is_reused, self._in_doubt = False, bool(self._results)
            self._number(Producer())
            return None
        # The id of a failed call is never reused, so the cluster keeps its numbers and can recognize a retry by key.
        self._producer.used_at = time.time()
        self._idle.append(self._producer)
        return {'results': [self._results[i] for i in sorted(self._results)]}


@dataclass
class Producer:
    """A producer id with its next sequence number, and the wall-clock time of its last success."""
    id: str = field(default_factory=lambda: uuid.uuid4().hex)
    sequence: int = 0
    used_at: float = float('-inf')

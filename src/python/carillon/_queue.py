"""Ordered publishing in the background: one batch is in flight while the next one fills."""
from __future__ import annotations

import contextvars
import threading
from typing import Any, Callable, List, Optional, Tuple, Union

from ._base import BatchItem, Names
from ._json import Dumps, Encoded, encode

# The limits of the batch that waits. They keep a request below the 1 MiB that many proxies accept by default. A message
# counts once for each of its channels, as it does in a node's limit for a batch.
_QUEUED_MESSAGES = 100
_QUEUED_BYTES = 256 * 1024

Queued = Tuple[Union[str, List[str]], Encoded, Optional[str]]


def copy_item(channel: Names, message: object, key: str | None, dumps: Dumps) -> Queued:
    """Return a message as it is queued, so that the application may change its objects afterwards."""
    return channel if isinstance(channel, str) else list(channel), Encoded(encode(message, dumps)), key


class Batch:
    """The messages that wait for the next request."""

    def __init__(self) -> None:
        self._items: list[BatchItem] = []
        self._count = self._size = 0

    def _totals_with(self, item: Queued) -> tuple[int, int]:
        channel, data, _ = item
        return self._count + (1 if isinstance(channel, str) else len(channel)), self._size + len(data)

    def fits(self, item: Queued) -> bool:
        """True if the message is within the limits. An empty batch takes a message of any size."""
        count, size = self._totals_with(item)
        return not self._items or count <= _QUEUED_MESSAGES and size <= _QUEUED_BYTES

    def add(self, item: Queued) -> None:
        if not self._items:
            # A batch is sent with the context variables of its first message, such as the active trace. Those of the
            # sender could stem from a request that has long ended.
            self.context = contextvars.copy_context()
        self._items.append(item)
        self._count, self._size = self._totals_with(item)

    def take(self) -> list[BatchItem]:
        items, self._items, self._count, self._size = self._items, [], 0, 0
        return items


class PublishQueue:
    """Publishes messages in order, from a background thread. Leaving a `with` block calls flush().

    After the first failed request, the queue sends nothing more, and every call raises that request's error.
    """

    def __init__(self, publish_batch: Callable[[list[BatchItem]], Any], dumps: Dumps) -> None:
        self._publish_batch, self._dumps, self._batch = publish_batch, dumps, Batch()
        self._changed, self._is_sending = threading.Condition(), False
        self._error: BaseException | None = None

    def publish(self, channel: Names, message: object, key: str | None = None) -> None:
        """Queue a copy of a message. Blocks only while 100 messages or 256 KiB are waiting.

        A message counts once for each of its channels. Raises the error of an earlier message, or TypeError or
        ValueError if this one is not a JSON object.
        """
        item = copy_item(channel, message, key, self._dumps)
        with self._changed:
            self._wait_for(lambda: self._batch.fits(item))
            if not self._is_sending:
                threading.Thread(target=self._send, name='carillon-publish', daemon=False).start()
                self._is_sending = True
            self._batch.add(item)

    def flush(self) -> None:
        """Wait until all queued messages are stored. Raises the first error, which is one of Client.publish_batch()."""
        with self._changed:
            self._wait_for(lambda: not self._is_sending)

    def _wait_for(self, is_ready: Callable[[], bool]) -> None:
        self._changed.wait_for(is_ready)
        if self._error:
            raise self._error

    def _send(self) -> None:
        while True:
            with self._changed:
                items, context = self._batch.take(), self._batch.context
                self._is_sending = bool(items) and not self._error
                self._changed.notify_all()
                if not self._is_sending:
                    return
            try:
                context.run(self._publish_batch, items)
            except BaseException as error:
                self._error = error

    def __enter__(self) -> PublishQueue:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if error is None or isinstance(error, Exception):  # Do not delay a KeyboardInterrupt.
            self.flush()

"""Ordered publishing in the background: one batch is in flight while the next one fills."""
from __future__ import annotations

import contextvars
import threading
import time
from typing import Any, Callable, List, Optional, Tuple, Union

from ._base import BatchItem, Names
from ._json import Dumps, Encoded, encode

# The limits of the batch that waits. They keep a request below the 1 MiB that many proxies accept by default. A message
# counts once for each of its channels, as it does in a node's limit for a batch.
_QUEUED_MESSAGES = 100
_QUEUED_BYTES = 256 * 1024
_LINGER_MAX = 60

Queued = Tuple[Union[str, List[str]], Encoded, Optional[str]]


def copy_item(channel: Names, message: object, key: str | None, dumps: Dumps) -> Queued:
    """Return a message as it is queued, so that the application may change its objects afterwards."""
    return channel if isinstance(channel, str) else list(channel), Encoded(encode(message, dumps)), key


class Batch:
    """The messages that wait for the next request."""

    def __init__(self, linger: float) -> None:
        if not 0 <= linger <= _LINGER_MAX:
            raise ValueError(f'linger must be from 0 to {_LINGER_MAX} seconds')
        self._items: list[BatchItem] = []
        self._count = self._size = 0
        self._linger, self._linger_end = linger, 0.0

    def linger_left(self) -> float:
        """Return the seconds for which the batch may still wait for more messages."""
        return max(0, self._linger_end - time.monotonic()) if self._items else 0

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
        if self._items and self._linger:
            # The next batch waits for the next multiple of `linger` on the wall clock, so all publishers send together.
            self._linger_end = time.monotonic() + self._linger - time.time() % self._linger
        items, self._items, self._count, self._size = self._items, [], 0, 0
        return items


class PublishQueue:
    """Publishes messages in order, from a background thread. Leaving a `with` block calls flush().

    After the first failed request, the queue sends nothing more, and every call raises that request's error.
    """

    def __init__(self, publish_batch: Callable[[list[BatchItem]], Any], dumps: Dumps, linger: float) -> None:
        self._publish_batch, self._dumps, self._batch = publish_batch, dumps, Batch(linger)
        self._changed, self._is_sending = threading.Condition(), False
        # The number of calls that wait for the queue. While there is one, lingering could not fill the batch any further.
        self._waiting = 0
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
        if not is_ready():
            self._waiting += 1
            try:
                self._changed.notify_all()
                self._changed.wait_for(is_ready)
            finally:
                self._waiting -= 1
        if self._error:
            raise self._error

    def _send(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._waiting, self._batch.linger_left())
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

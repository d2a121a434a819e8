"""Ordered publishing in the background: one batch is in flight while the next one fills."""
from __future__ import annotations

import contextvars
import threading
from typing import Any, Callable

from ._base import BatchItem, Names
from ._json import Dumps, Encoded, encode

# The limits of the batch that waits. They keep a request below the 1 MiB that many proxies accept by default.
_QUEUED_MESSAGES = 100
_QUEUED_BYTES = 256 * 1024


class Batch:
    """The messages that wait for the next request."""

    def __init__(self) -> None:
        self._items: list[BatchItem] = []
        self._size = 0

    def fits(self, data: Encoded) -> bool:
        """True if the message is within the limits. An empty batch takes a message of any size."""
        return not self._items or len(self._items) < _QUEUED_MESSAGES and self._size + len(data) <= _QUEUED_BYTES

    def add(self, channel: Names, data: Encoded, key: str | None) -> None:
        self._items.append((channel if isinstance(channel, str) else list(channel), data, key))
        self._size += len(data)

    def take(self) -> list[BatchItem]:
        items, self._items, self._size = self._items, [], 0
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

        Raises the error of an earlier message, or TypeError or ValueError if this one is not a JSON object.
        """
        data = Encoded(encode(message, self._dumps))
        with self._changed:
            self._wait_for(lambda: self._batch.fits(data))
            if not self._is_sending:
                # The thread inherits the caller's context variables, such as the active trace.
                context = contextvars.copy_context()
                threading.Thread(target=context.run, args=[self._send], name='carillon-publish', daemon=False).start()
                self._is_sending = True
            self._batch.add(channel, data, key)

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
                items = self._batch.take()
                self._is_sending = bool(items) and not self._error
                self._changed.notify_all()
                if not self._is_sending:
                    return
            try:
                self._publish_batch(items)
            except BaseException as error:
                self._error = error

    def __enter__(self) -> PublishQueue:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if error is None or isinstance(error, Exception):  # Do not delay a KeyboardInterrupt.
            self.flush()

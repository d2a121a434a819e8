"""Ordered publishing in the background: one batch is in flight while the next one fills."""

from __future__ import annotations

import contextvars
import logging
import math
import threading
import time
from collections.abc import Callable

from ._arguments import Names, check_optional_text, list_names
from ._base import BatchItem
from ._json import Dumps, serialize
from ._publishing import BlockedBatchError, ForbiddenRetries, find_refusals, may_blame_one_message
from ._types import CarillonError, PartialBatchError, RefusedError

logger = logging.getLogger('carillon')

# The limits of the batch that waits. They keep a request below the 1 MiB that many proxies accept by default. A message
# counts once for each of its channels, as it does in a node's limit for a batch.
_MAX_QUEUED_MESSAGES = 100
_MAX_QUEUED_BYTES = 256 * 1024
_MAX_LINGER_SECONDS = 60
# How often a lingering queue checks whether the program is exiting.
_EXIT_CHECK_SECONDS = 0.1
# How long a queue remembers a node's size limit after a `too_large`. Meanwhile, it refuses a message that exceeds both
# that limit and `_MAX_QUEUED_BYTES` itself. Sending it would delay later messages by a round trip.
_TOO_LARGE_SECONDS = 10

Queued = tuple[str | list[str], bytes, str | None]


def copy_item(channel: Names, message: object, key: str | None, dumps: Dumps) -> Queued:
    """Return a message as it is queued, so that the application may change its objects afterwards."""
    check_optional_text('key', key)
    channels = channel if isinstance(channel, str) else list_names('channel', channel)
    return channels, serialize(message, dumps), key


class Batch:
    """The messages that wait for the next request."""

    # The batch is sent with the context variables of its first message, such as the active trace. The context of the
    # sending thread or task could belong to a request that has long ended.
    context: contextvars.Context

    def __init__(self, linger: float) -> None:
        if not 0 <= linger <= _MAX_LINGER_SECONDS:
            raise ValueError(f'linger must be from 0 to {_MAX_LINGER_SECONDS} seconds')
        self._items: list[BatchItem] = []
        self._count = 0
        self._size = 0
        self._linger = linger
        self._linger_end = 0.0

    def has_messages(self) -> bool:
        """Return whether any message waits."""
        return bool(self._items)

    def linger_left(self) -> float:
        """Return the seconds for which the batch may still wait for more messages."""
        if not self._items:
            return 0
        return max(0, self._linger_end - time.monotonic())

    def _compute_totals_with(self, item: Queued) -> tuple[int, int]:
        """Return the message count and the size in bytes that the batch would have with `item`."""
        channels, serialized, _ = item
        channel_count = 1 if isinstance(channels, str) else len(channels)
        return self._count + channel_count, self._size + len(serialized)

    def has_room_for(self, item: Queued) -> bool:
        """Return whether the batch has room for a message. An empty batch takes a message of any size."""
        if not self._items:
            return True
        count, size = self._compute_totals_with(item)
        return count <= _MAX_QUEUED_MESSAGES and size <= _MAX_QUEUED_BYTES

    def add(self, item: Queued) -> None:
        """Append a message. The caller must have checked that it fits."""
        if not self._items:
            self.context = contextvars.copy_context()
        self._items.append(item)
        self._count, self._size = self._compute_totals_with(item)

    def drain(self) -> list[BatchItem]:
        """Remove and return all messages."""
        items = self._items
        if items and self._linger:
            # The next batch waits for the next multiple of `linger` on the wall clock, so all publishers send together.
            since_last_multiple = time.time() % self._linger
            self._linger_end = time.monotonic() + self._linger - since_last_multiple
        self._items = []
        self._count = 0
        self._size = 0
        return items


def _measure_large_message(items: list[BatchItem]) -> int:
    """Return the size in bytes of a batch's message, if it is too large to share a batch. Otherwise return 0."""
    message = items[0][1]
    size = len(message) if isinstance(message, bytes) else 0
    return size if size > _MAX_QUEUED_BYTES else 0


class Refusals:
    """Decides how a queue continues after a refused batch, so that a bad message fails alone."""

    def __init__(self) -> None:
        self._first: CarillonError | None = None
        # The limit in bytes for which a node has last refused a large message, its error, and until when that holds.
        self._too_large: tuple[float, CarillonError, float] | None = None

    def refuse_known(self, items: list[BatchItem]) -> bool:
        """Refuse a batch without a request if its message is known to be too large. Returns whether it was refused."""
        if self._too_large is None:
            return False
        max_size, error, until = self._too_large
        if time.monotonic() >= until or _measure_large_message(items) <= max_size:
            return False
        self._record(items[0], str(error), error)
        return True

    def _record(self, item: BatchItem, reason: str, error: CarillonError) -> None:
        """Log the refusal of a message, and keep its error for the next flush()."""
        self._first = self._first or error
        logger.warning('a queued message for %.200r was refused: %s', item[0], reason)

    def split_refused(self, items: list[BatchItem], error: CarillonError) -> list[list[BatchItem]]:
        """Return the batches to send in place of the refused `items`. Raises `error` if no message has caused it."""
        if isinstance(error, BlockedBatchError) and error.keys:
            items = [(item[0], item[1], key) for item, key in zip(items, error.keys, strict=True)]
        reasons = {each['index']: each['message'] for each in find_refusals(error)}
        if not reasons:
            if not may_blame_one_message(error):
                raise error
            if len(items) > 1:
                middle = len(items) // 2
                return [items[:middle], items[middle:]]
            reasons = {0: str(error)}

        max_size = error.max_bytes or math.inf
        if _measure_large_message(items) > max_size:
            self._too_large = max_size, error, time.monotonic() + _TOO_LARGE_SECONDS
        for index, reason in reasons.items():
            self._record(items[index], reason, error)
        if isinstance(error, PartialBatchError):
            return []  # The other messages are stored.
        rest = [item for index, item in enumerate(items) if index not in reasons]
        return [rest] if rest else []

    def raise_first(self) -> None:
        """Raise the first refusal since the previous call, if there was one."""
        error = self._first
        self._first = None
        if error:
            raise error


class PublishQueue:
    """Publishes messages in order, from a background thread. Leaving a `with` block calls flush().

    A message that is refused fails alone: it is logged, and the next flush() raises its error. After any other failed
    request, the queue sends nothing more, and every call raises that request's error.

    So subscribers never see a hole after an outage. Flush the queue before you close the client, and do not share it
    between processes or event loops.

    A batch that is too large for a node or a firewall is split. Once a node has refused a message above 256 KiB for its
    size, the queue applies that limit itself for ten seconds. Later messages wait while a forbidden one is retried with
    a new token, but for at most a fifth of the time.
    """

    def __init__(
        self, publish_batch: Callable[[list[BatchItem], ForbiddenRetries], object], dumps: Dumps, linger: float
    ) -> None:
        self._publish_batch = publish_batch
        self._dumps = dumps
        self._batch = Batch(linger)
        self._refusals = Refusals()
        self._forbidden_retries = ForbiddenRetries(self._batch.has_messages)
        self._changed = threading.Condition()
        # True while the background thread runs. The thread ends whenever the queue is empty.
        self._is_sending = False
        # The number of calls that wait for the queue. While a call waits, the batch is sent without lingering.
        self._waiting = 0
        self._error: BaseException | None = None

    def publish(self, channel: Names, message: object, key: str | None = None) -> None:
        """Queue a copy of a message. Blocks only while 100 messages or 256 KiB are waiting.

        A message counts once for each of its channels. Raises the error that has stopped the queue, or TypeError or
        ValueError if this one is not a JSON object.
        """
        item = copy_item(channel, message, key, self._dumps)
        with self._changed:
            self._wait_for(lambda: self._batch.has_room_for(item))
            if not self._is_sending:
                threading.Thread(target=self._send, name='carillon-publish', daemon=False).start()
                self._is_sending = True
            self._batch.add(item)

    def flush(self) -> None:
        """Wait until all queued messages are sent. Raises the first error, which is one of Client.publish_batch()."""
        with self._changed:
            self._wait_for(lambda: not self._is_sending)
            self._refusals.raise_first()

    def _wait_for(self, is_ready: Callable[[], bool]) -> None:
        """Wait until `is_ready()` is true, and raise the queue's error if any. The caller must hold `_changed`."""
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
        """Publish one batch after another, until the queue is empty or has failed. Runs in the background thread."""
        while True:
            with self._changed:
                self._linger()
                items = self._batch.drain()
                context = self._batch.context
                self._is_sending = bool(items) and not self._error
                self._changed.notify_all()
                if not self._is_sending:
                    return
            try:
                context.run(self._publish_valid, items)
            except BaseException as error:
                self._error = error

    def _linger(self) -> None:
        """Wait for more messages, unless a call or the program's exit is waiting. The caller holds the lock."""
        # Python waits for this thread before it runs the functions of `atexit`, so only polling can notice the exit.
        while not self._waiting and threading.main_thread().is_alive() and (seconds := self._batch.linger_left()):
            self._changed.wait(min(seconds, _EXIT_CHECK_SECONDS))

    def _publish_valid(self, items: list[BatchItem]) -> None:
        """Publish messages in order, except those that are refused."""
        batches = [items]
        while batches:
            batch = batches.pop(0)
            if self._refusals.refuse_known(batch):
                continue
            try:
                self._publish_batch(batch, self._forbidden_retries)
            except (RefusedError, PartialBatchError) as error:
                batches = self._refusals.split_refused(batch, error) + batches

    def __enter__(self) -> PublishQueue:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        # Do not delay a KeyboardInterrupt or a SystemExit, neither of which is an Exception.
        if error is None or isinstance(error, Exception):
            self.flush()

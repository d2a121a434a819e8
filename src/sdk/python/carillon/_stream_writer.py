"""The writing end of resumable streams, whose format is in docs/reference/stream-format.md.

Both clients write through the threads of a `WriterGroup`, so heartbeats continue while an event loop is blocked.
"""

from __future__ import annotations

import collections
import contextlib
import contextvars
import json
import math
import threading
import time
import uuid
from collections.abc import Callable
from concurrent.futures import Future
from http import HTTPStatus
from typing import TYPE_CHECKING, NamedTuple

from ._base import describe_channels
from ._json import Encoded, JsonObject, encode, to_utf8
from ._publishing import BlockedBatchError, ForbiddenRetries
from ._readers import read_messages
from ._stream_reader import MAX_STREAM_SIZE, create_error, find_obstacle
from ._types import CarillonError, RefusedError

if TYPE_CHECKING:
    from ._blocking import Client

# The writer of the stream on the channel `x` learns of a cancellation through the channel `cancel:x`.
CANCEL_PREFIX = 'cancel:'
# The TTL of a cancellation, and so how long a writer that subscribes late can still find it.
CANCELLATION_SECONDS = 60
# How many cancellations are remembered for streams that begin after their cancellation has arrived.
MAX_EARLY_CANCELLATIONS = 1000
# How long the first poll for cancellations is retried before the streams fail. Later polls are retried without a limit.
_FIRST_POLL_SECONDS = 30
# The most bytes of JSON for the chunks of one message. A write waits while this many characters are unsent. A message
# cannot be split once it has its number, so its request must pass the 8 KiB that some firewalls allow.
MAX_MESSAGE_SIZE = 7000
# An object with more opening brackets than this is sent as fragments. Nodes refuse a request that is nested more than
# 64 levels deep, which would delay the other streams in that request. Counting brackets is a cheap upper bound.
_MAX_BRACKETS = 50
# One request looks up the first messages of this many new streams' channels, and is retried for this long. Even with
# the longest names, it passes such a firewall too.
_MAX_LOOKUP_CHANNELS = 25
_MAX_LOOKUP_MESSAGES = 10
_LOOKUP_SECONDS = 10
# A request takes no further message at these limits. They keep it below the 1 MiB that many proxies accept by default.
MAX_BATCH_MESSAGES = 1000
MAX_BATCH_BYTES = 512 * 1024
# How long a request is retried before its streams fail.
_PUBLISH_SECONDS = 30
# The range of the option `merge`.
MIN_MERGE_SECONDS = 0.001
MAX_MERGE_SECONDS = 1
# A writer that has sent nothing for this long sends a message without chunks. Failing over from a hung node can take 20
# seconds with a large request, and readers wait for 25 seconds.
HEARTBEAT_SECONDS = 4

# The messages of one request, each with its writer.
_Batch = list[tuple['StreamWriter', Encoded]]


class _Unsent(NamedTuple):
    """An element of a message's `chunks` that is not text: an object, or a fragment of one."""

    json: bytes
    # How much the element counts towards the unsent size.
    size: int


def _split_object(data: bytes) -> list[_Unsent]:
    """Return a serialized object as it is, or as fragments if it is too large or may be too deep for one message."""
    if len(data) <= MAX_MESSAGE_SIZE and data.count(b'{') + data.count(b'[') <= _MAX_BRACKETS:
        return [_Unsent(data, len(data))]

    text = data.decode()
    fragments = []
    start = 0
    while start < len(text):
        part = _fit_prefix(text[start : start + MAX_MESSAGE_SIZE], MAX_MESSAGE_SIZE - len('["more",]'))
        start += len(part)
        position = 'last' if start == len(text) else 'more'
        fragments.append(_Unsent(_encode_element([position, part]), len(part)))
    return fragments


def _fit_prefix(text: str, max_bytes: int) -> str:
    """Return the text, or else a prefix of it, whose JSON has at most `max_bytes`."""
    while (size := len(_encode_element(text))) > max_bytes:
        text = text[: len(text) * max_bytes // size]
    return text


def _encode_element(element: object) -> bytes:
    """Return the JSON of a text or a fragment."""
    return to_utf8(json.dumps(element, ensure_ascii=False, separators=(',', ':')))


class StreamWriter:
    """The writing end of a resumable stream. See Client.write_stream()."""

    def __init__(self, group: WriterGroup, channel: str, on_stop: Callable[[], object] | None) -> None:
        self._group = group
        self._channel = channel
        self._on_stop = on_stop
        self._id = uuid.uuid4().hex[:12].encode()
        self._seq = 0
        self._sent_at = time.monotonic()

        # The unsent chunks and their total length. A str is text.
        self._unsent: collections.deque[str | _Unsent] = collections.deque()
        self._unsent_size = 0
        # The total length of all chunks so far.
        self._size = 0
        # True while a lookup finds out whether the channel was used before.
        self._is_looking_up = False
        # Empty while the stream is open, and then the `end` of its last message: `done`, `aborted` or `too_large`.
        self._end = b''
        self._has_sent_chunk = False
        self._has_sent_end = False
        # The first error that has stopped the stream.
        self._error: Exception | None = None

        # These are futures because threads and event loops can both wait for them. `_has_room` exists while a write
        # waits for unsent chunks to leave. `_finished` completes when the last message is stored or has failed.
        self._has_room: Future[None] | None = None
        self._finished: Future[None] = Future()

    def write(self, chunk: object) -> None:
        """Append a string, or a copy of a dict. Blocks only while 7,000 characters are unsent.

        Raises the error that has stopped the stream, or TypeError or ValueError if the chunk is not text or a JSON
        object.
        """
        while has_room := self._append(chunk):
            has_room.result()

    def _append(self, chunk: object) -> Future[None] | None:
        """Append the whole chunk. If too much is unsent, instead return a future after which the caller may retry."""
        content: str | bytes = chunk if isinstance(chunk, str) else encode(chunk, self._group.client._dumps)
        with self._group.changed:
            if self._end:
                raise self._error or RuntimeError('the stream has ended: write to it only inside its `with` block')
            if self._unsent_size >= MAX_MESSAGE_SIZE:
                if not self._has_room:
                    self._has_room = Future()
                return self._has_room

            self._size += len(content)
            if self._size > MAX_STREAM_SIZE:
                error = create_error('stream_too_large', self._channel)
                self._fail(error, end=b'too_large')
                raise error

            if isinstance(content, str):
                self._unsent_size += len(content)
                self._append_text(content)
            else:
                elements = _split_object(content)
                self._unsent_size += sum(element.size for element in elements)
                self._unsent.extend(elements)
            self._schedule()
            return None

    def _append_text(self, text: str) -> None:
        """Join `text` with any unsent text just before it, and split the result into parts of bounded length."""
        if self._unsent and isinstance(self._unsent[-1], str):
            text = self._unsent[-1] + text
            self._unsent.pop()
        for start in range(0, len(text), MAX_MESSAGE_SIZE):
            self._unsent.append(text[start : start + MAX_MESSAGE_SIZE])

    def _close(self, is_complete: bool) -> Future[None]:
        """End the stream as done or aborted. The result completes when the last message is stored or has failed."""
        with self._group.changed:
            if not self._end:
                self._end = b'done' if is_complete else b'aborted'
            self._schedule()
        return self._finished

    def _fail(self, error: Exception, end: bytes = b'aborted') -> None:
        """Discard the unsent chunks, abort the stream, and call the application's `on_stop` for the first error."""
        is_first_error = not self._error
        if is_first_error:
            # The error is not published, because it may hold details that readers must not see.
            self._error = error
            self._end = end
        self._unsent.clear()
        self._unsent_size = 0
        self._schedule()
        if is_first_error and self._on_stop:
            # In a thread of its own, the application's function cannot delay other streams.
            threading.Thread(target=self._on_stop, name='carillon-stop').start()

    def _schedule(self) -> None:
        """Wake the sending thread if a message is urgent, and wake a waiting write if there is room again."""
        if self._has_urgent_message():
            self._group.ready[self] = None
            self._group.changed.notify()
        if self._has_room and self._unsent_size < MAX_MESSAGE_SIZE:
            self._has_room.set_result(None)
            self._has_room = None

    def _has_urgent_message(self) -> bool:
        """Return whether to send without waiting for the merge interval: the first chunk, a full message or the end."""
        if self._has_sent_end or self._finished.done():
            return False
        has_first_chunk = self._unsent_size > 0 and not self._has_sent_chunk
        has_full_message = self._unsent_size >= MAX_MESSAGE_SIZE
        return has_first_chunk or has_full_message or self._may_end()

    def _may_end(self) -> bool:
        """Return whether the stream is closed, and may tell its readers so."""
        if self._end == b'done':
            return self._group.may_finish
        return bool(self._end)

    def _dequeue_message(self) -> Encoded:
        """Return the stream's next message. It is a heartbeat if there are neither chunks nor an end to send."""
        chunks = self._dequeue_chunks()
        self._has_sent_end = self._may_end() and not self._unsent
        self._sent_at = time.monotonic()

        fields = [b'"writer":"%s"' % self._id, b'"seq":%d' % self._seq]
        if chunks:
            self._has_sent_chunk = True
            fields.append(b'"chunks":[%s]' % b','.join(chunks))
        if self._has_sent_end:
            fields.append(b'"end":"%s"' % self._end)
        return Encoded(b'{%s}' % b','.join(fields))

    def _dequeue_chunks(self) -> list[bytes]:
        """Remove the oldest unsent chunks that fit into one message, and return the JSON of each."""
        chunks: list[bytes] = []
        room = MAX_MESSAGE_SIZE
        while self._unsent:
            element = self._unsent[0]
            rest = ''
            if isinstance(element, str):
                part = _fit_prefix(element, MAX_MESSAGE_SIZE)
                rest = element[len(part) :]
                element = _Unsent(_encode_element(part), len(part))
            if len(element.json) > room:
                break

            self._unsent.popleft()
            if rest:
                self._unsent.appendleft(rest)
            room -= len(element.json) + len(',')
            self._unsent_size -= element.size
            chunks.append(element.json)
        return chunks

    def _settle(self, error: Exception | None) -> None:
        """Process the result of publishing the latest message. `error` is None if the message was stored."""
        if error:
            # After a refusal, send an abort with the same `seq`, so that readers do not report a missing message. The
            # abort is tried only once, and not at all if the cluster is unreachable.
            should_send_abort = isinstance(error, RefusedError) and not self._error
            self._has_sent_end = not should_send_abort
            self._fail(error)
        else:
            self._seq += 1
            self._schedule()
            # Now that the first message is stored, the channel's order shows what came before the stream.
            if self._seq == 1 and not self._is_aborted():
                self._is_looking_up = True
                self._group.look_up(self)

        if self._has_sent_end:
            self._group.writers.remove(self)
            self._group.ready.pop(self, None)
            self._finish_if_due()

    def _is_aborted(self) -> bool:
        """Return whether the stream ends, or has ended, with anything but `done`."""
        return self._end not in (b'', b'done')

    def _end_lookup(self, frames: list[JsonObject]) -> None:
        """Fail the stream if the start of its channel shows that readers would not follow it."""
        self._is_looking_up = False
        code = find_obstacle(self._id.decode(), frames)
        if code and not self._is_aborted():
            self._fail(create_error(code, self._channel))
        self._finish_if_due()

    def _finish_if_due(self) -> None:
        """Let the `with` block end once the last message is settled. A complete stream also awaits its lookup."""
        is_sending = self in self._group.writers
        awaits_lookup = self._is_looking_up and not self._is_aborted()
        if not is_sending and not awaits_lookup and not self._finished.done():
            self._finished.set_result(None)


class WriterGroup:
    """The open streams of one blocking client that have the same options.

    One thread publishes the messages of all these streams in shared requests, and another polls for cancellations. A
    third runs while the channels of new streams are looked up.
    """

    def __init__(self, client: Client, lock: threading.RLock, merge: float, cancellable: bool) -> None:
        """Start the threads. `lock` guards the group and its writers.

        The caller must hold `lock` until it has opened the first stream, because a group without streams closes itself.
        """
        if not MIN_MERGE_SECONDS <= merge <= MAX_MERGE_SECONDS:
            raise ValueError(f'merge must be from {MIN_MERGE_SECONDS} to {MAX_MERGE_SECONDS} seconds')
        self.client = client
        self.changed = threading.Condition(lock)
        self._merge_seconds = merge
        self._merge_ends_at = 0.0
        self.writers: set[StreamWriter] = set()
        # The writers that have a message to send. The dict serves as an ordered set, so that writers take turns.
        self.ready: dict[StreamWriter, None] = {}
        self._cancelled_channels: collections.deque[str] = collections.deque(maxlen=MAX_EARLY_CANCELLATIONS)
        # No stream ends as `done` until a node has accepted the poll for cancellations. Otherwise a missing permission
        # would go unnoticed in short streams, and fail only long streams.
        self.may_finish = not cancellable
        self.is_closed = False
        # The writers whose lookup has not ended, oldest first. A thread serves them while there are any.
        self._lookups: list[StreamWriter] = []

        _start_shared_thread(self._send)
        if cancellable:
            _start_shared_thread(self._watch_cancellations)

    def open(self, channel: str, on_stop: Callable[[], object] | None) -> StreamWriter:
        """Add a stream, which fails immediately if its cancellation has already arrived. The caller holds the lock."""
        writer = StreamWriter(self, channel, on_stop)
        self.writers.add(writer)
        if channel in self._cancelled_channels:
            writer._fail(create_error('stream_cancelled', channel))
        return writer

    def _send(self) -> None:
        """Publish until all streams have ended. One batch is in flight at a time, which keeps each stream in order."""
        while batch := self._wait_for_batch():
            self._publish(batch)

    def _wait_for_batch(self) -> _Batch:
        """Wait until there are messages to send. If no stream is left, close the group and return an empty batch."""
        with self.changed:
            while self.writers:
                self.changed.wait_for(lambda: self.ready, timeout=self._merge_ends_at - time.monotonic())
                now = time.monotonic()
                if now >= self._merge_ends_at:
                    self._merge_ends_at = now + self._merge_seconds
                    self._mark_due_writers(now)
                if batch := self._collect_batch():
                    return batch
            self.is_closed = True
            return []

    def _mark_due_writers(self, now: float) -> None:
        """Add each writer to `ready` that has unsent chunks or must send a heartbeat."""
        for writer in self.writers:
            needs_heartbeat = now - writer._sent_at >= HEARTBEAT_SECONDS
            if writer._unsent_size > 0 or needs_heartbeat:
                self.ready[writer] = None

    def _collect_batch(self) -> _Batch:
        """Take one message from each ready writer, until the request is full."""
        batch: _Batch = []
        size = 0
        while self.ready and len(batch) < MAX_BATCH_MESSAGES and size < MAX_BATCH_BYTES:
            writer = next(iter(self.ready))
            del self.ready[writer]
            message = writer._dequeue_message()
            batch.append((writer, message))
            size += len(message)
        return batch

    def _publish(self, batch: _Batch) -> None:
        """Publish a batch, and pass each writer the result of its message."""
        items = [(writer._channel, message) for writer, message in batch]
        try:
            # This argument marks the batch as merged, so that a firewall's refusal of its size is not retried.
            self.client._publish_batch(items, _PUBLISH_SECONDS, 1, forbidden_retries=ForbiddenRetries(lambda: False))
        except Exception as error:
            failure = error
        else:
            self._settle_all(batch, None)
            return

        # A node refuses a batch as a whole, but only the streams at fault may fail.
        if isinstance(failure, CarillonError) and failure.errors:
            self._fail_refused_streams(batch, failure)
        elif _is_invalid_or_too_large(failure) and len(batch) > 1:
            # The response does not say which message is at fault, so find that message by bisection.
            self._publish(batch[::2])
            self._publish(batch[1::2])
        else:
            self._settle_all(batch, failure)

    def _settle_all(self, batch: _Batch, error: Exception | None) -> None:
        """Pass the same result to all writers of a batch."""
        with self.changed:
            for writer, _ in batch:
                writer._settle(error)

    def _fail_refused_streams(self, batch: _Batch, error: CarillonError) -> None:
        """Fail the streams whose messages `error` lists as refused, and publish the rest of the batch again."""
        refusals = {refusal['index']: refusal for refusal in error.errors}
        with self.changed:
            for index, refusal in refusals.items():
                writer, _ = batch[index]
                writer._settle(RefusedError(refusal['message'], refusal['code'], refusal['status']))

        # An earlier attempt may have stored the rest. That is harmless, because readers ignore a repeated `seq`.
        rest = [item for index, item in enumerate(batch) if index not in refusals]
        if rest:
            self._publish(rest)

    def look_up(self, writer: StreamWriter) -> None:
        """Start to find out whether a writer's channel was used before. The caller holds the lock."""
        self._lookups.append(writer)
        if len(self._lookups) == 1:
            _start_shared_thread(lambda: self._run_lookups([writer]))

    def _run_lookups(self, writers: list[StreamWriter]) -> None:
        """Look up the channels of `writers`, and then those of the waiting writers, until none is left."""
        while writers:
            results = self._read_channel_starts(writers)
            with self.changed:
                for index, frames in results.items():
                    self._lookups.remove(writers[index])
                    writers[index]._end_lookup(frames)
                writers = self._lookups[:_MAX_LOOKUP_CHANNELS]

    def _read_channel_starts(self, writers: list[StreamWriter]) -> dict[int, list[JsonObject]]:
        """Return the first frames of each writer's channel, by index. A full response leaves out the last writers.

        If a lookup fails, as without the permission to subscribe, it has no messages, and so its stream goes on.
        """
        subscriptions = [
            {'subscription': index, 'channels': [writer._channel], 'from': 'earliest'}
            for index, writer in enumerate(writers)
        ]
        results: dict[int, list[JsonObject]] = {}
        with contextlib.suppress(Exception):
            body = encode({'subscriptions': subscriptions, 'timeout': 0, 'limit': _MAX_LOOKUP_MESSAGES})
            response = self.client._run(self.client._prepare_call('/poll', body, ['frames'], _LOOKUP_SECONDS))
            for frame in response['frames']:
                results.setdefault(frame['subscription'], []).append(frame)
        return results or {index: [] for index in range(len(writers))}

    def _watch_cancellations(self) -> None:
        """Poll for cancellations until the group closes. If polling fails for good, fail all streams."""
        # One pattern serves any number of streams. This is not a Subscription, which cannot be closed while it opens.
        target = describe_channels((), f'{CANCEL_PREFIX}*')
        cursor = 'earliest'
        wait: float = 0
        try:
            while not self.is_closed:
                timeout = math.inf if self.may_finish else _FIRST_POLL_SECONDS
                call = self.client._prepare_poll(target, cursor, timeout, wait)
                call.is_closed = lambda: self.is_closed
                page = self.client._run(call)
                cursor = page['cursor']
                wait = 0 if page.get('more') else self.client._poll_timeout
                self._apply_cancellations(page)
        except Exception as error:
            self._fail_all(_explain_missing_permission(error))

    def _apply_cancellations(self, page: JsonObject) -> None:
        """Fail the streams that a poll response cancels, and allow the other streams to finish."""
        channels = set()
        for event in read_messages(page):
            if event.message.get('cancel') is True:
                channels.add(event.channel[len(CANCEL_PREFIX) :])

        with self.changed:
            self.may_finish = True
            self._cancelled_channels.extend(channels)
            for writer in self.writers:
                if writer._channel in channels:
                    writer._fail(create_error('stream_cancelled', writer._channel))
                writer._schedule()

    def _fail_all(self, error: Exception) -> None:
        """Fail all streams, and close the group. The next stream starts a new group, and so tries again."""
        with self.changed:
            self.is_closed = True
            for writer in self.writers:
                writer._fail(error)


def _start_shared_thread(work: Callable[[], None]) -> None:
    """Start a thread that serves many streams, and so must not inherit the trace of the caller's stream."""
    thread = threading.Thread(target=work, name='carillon-streams', daemon=True)
    # Free-threaded Python and OpenTelemetry's instrumentation both copy the context in which start() is called.
    contextvars.Context().run(thread.start)


def _is_invalid_or_too_large(error: Exception) -> bool:
    """Return whether a server has refused a request because of its content."""
    statuses = (HTTPStatus.BAD_REQUEST, HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
    return isinstance(error, BlockedBatchError) or (isinstance(error, CarillonError) and error.status in statuses)


def _explain_missing_permission(error: Exception) -> Exception:
    """If the poll for cancellations was forbidden, return an error that says what to do. Otherwise return `error`."""
    if isinstance(error, RefusedError) and error.code == 'forbidden':
        advice = f'allow "patterns" and subscribing to {CANCEL_PREFIX}*, or pass cancellable=False'
        return RefusedError(f"a stream's writer needs a permission: {advice} ({error})", error.code, error.status)
    return error

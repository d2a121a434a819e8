"""The writing end of resumable streams, whose format is in docs/reference/stream-format.md.

Both clients write through the two threads of a `WriterGroup`, so heartbeats continue while an event loop is blocked.
"""
from __future__ import annotations

import collections
import json
import math
import threading
import time
import uuid
from concurrent.futures import Future
from typing import Any, Callable

from ._base import describe_channels
from ._json import Encoded, encode
from ._readers import read_messages
from ._stream_reader import create_error
from ._types import CarillonError, RefusedError

# A writer learns of a cancellation through the channel whose name is this prefix and its own channel.
CANCEL_PREFIX = 'cancel:'
# How long a writer that subscribes late can still find a cancellation.
CANCELLATION_SECONDS = 60
# How many cancellations are remembered for streams that begin after their cancellation has arrived.
EARLY_CANCELLATIONS = 1000
# The most content in one message, in characters of text or bytes of objects. A write waits while this much is unsent.
MESSAGE_SIZE = 8192
# A request takes no further message at these limits. They keep it below the 1 MiB that many proxies accept by default.
BATCH_MESSAGES, BATCH_BYTES = 1000, 512 * 1024
MERGE_MIN_SECONDS, MERGE_MAX_SECONDS = 0.001, 1
# A writer that has sent nothing for this long sends a message without chunks. Failing over from a hung node can take 20
# seconds with a large request, and readers wait for 25 seconds.
HEARTBEAT_SECONDS = 4


class StreamWriter:
    """The writing end of a resumable stream. See Client.write_stream()."""

    def __init__(self, group: WriterGroup, channel: str, on_stop: Callable[[], object] | None) -> None:
        self._group, self._channel, self._on_stop = group, channel, on_stop
        self._id, self._seq, self._sent_at = uuid.uuid4().hex[:12].encode(), 0, time.monotonic()
        # The unsent text and serialized objects, whose total length is `_size`.
        self._pieces: collections.deque[str | bytes] = collections.deque()
        self._size, self._end, self._has_sent_chunk, self._has_sent_end = 0, b'', False, False
        self._error: Exception | None = None
        # Threads and event loops can both wait for futures. `_room` exists while a write waits.
        self._room: Future[None] | None = None
        self._finished: Future[None] = Future()

    def write(self, chunk: object) -> None:
        """Append a string, or a copy of a dict. Blocks only while 8,192 characters are unsent.

        Raises the error that has stopped the stream, or TypeError or ValueError if the chunk is not text or a JSON object.
        """
        while room := self._offer(chunk):
            room.result()

    def _offer(self, chunk: object) -> Future[None] | None:
        # Adds the whole chunk, or else returns a future after which the caller may try again.
        piece: str | bytes = chunk if isinstance(chunk, str) else encode(chunk, self._group.client._dumps)
        with self._group.changed:
            if self._end:
                raise self._error or RuntimeError('the stream has ended: write to it only inside its `with` block')
            if self._size >= MESSAGE_SIZE:
                self._room = self._room or Future()
                return self._room
            self._size += len(piece)
            if isinstance(piece, str):
                if self._pieces and isinstance(self._pieces[-1], str):
                    piece = str(self._pieces.pop()) + piece
                self._pieces.extend(piece[i:i + MESSAGE_SIZE] for i in range(0, len(piece), MESSAGE_SIZE))
            else:
                self._pieces.append(piece)
            self._schedule()
            return None

    def _close(self, is_complete: bool) -> Future[None]:
        with self._group.changed:
            self._end = self._end or (b'done' if is_complete else b'aborted')
            self._schedule()
        return self._finished

    def _fail(self, error: Exception) -> None:
        # The error is not published, because it may hold details that readers must not see.
        is_first, self._error = not self._error, self._error or error
        self._pieces.clear()
        self._size, self._end = 0, b'aborted'
        self._schedule()
        if is_first and self._on_stop:  # In a thread of its own, the application's function cannot delay other streams.
            threading.Thread(target=self._on_stop, name='carillon-stop').start()

    def _schedule(self) -> None:
        # The first chunk, a full message and the end do not wait for the next tick.
        is_urgent = self._size >= (MESSAGE_SIZE if self._has_sent_chunk else 1) or self._may_end()
        if is_urgent and not self._has_sent_end and not self._finished.done():
            self._group.ready[self] = None
            self._group.changed.notify()
        if self._room and self._size < MESSAGE_SIZE:
            self._room.set_result(None)
            self._room = None

    def _may_end(self) -> bool:
        return self._end == b'aborted' or self._end == b'done' and self._group.may_finish

    def _take(self) -> Encoded:
        chunks: list[bytes] = []
        room = MESSAGE_SIZE
        # An object that is larger than MESSAGE_SIZE gets a message of its own.
        while self._pieces and (not chunks or len(self._pieces[0]) <= room):
            piece = self._pieces.popleft()
            room, self._size = room - len(piece), self._size - len(piece)
            if isinstance(piece, str):
                piece = json.dumps(piece, ensure_ascii=False).encode(errors='backslashreplace')
            chunks.append(piece)
        self._has_sent_chunk |= bool(chunks)
        self._has_sent_end, self._sent_at = self._may_end() and not self._pieces, time.monotonic()
        fields = b',"chunks":[%s]' % b','.join(chunks) if chunks else b''
        fields += b',"end":"%s"' % self._end if self._has_sent_end else b''
        return Encoded(b'{"writer":"%s","seq":%d%s}' % (self._id, self._seq, fields))

    def _settle(self, error: Exception | None) -> None:
        if error:
            # An abort takes the number of a refused message, so that readers do not report a missing one. It is tried only
            # once, and not at all if the cluster is unreachable.
            self._has_sent_end = bool(self._error) or not isinstance(error, RefusedError)
            self._fail(error)
        else:
            self._seq += 1
            self._schedule()
        if self._has_sent_end:
            self._group.writers.remove(self)
            self._group.ready.pop(self, None)
            self._finished.set_result(None)


class WriterGroup:
    """The open streams of one blocking client that have the same options. They share their requests, and one poll."""

    def __init__(self, client: Any, lock: threading.RLock, merge: float, cancellable: bool) -> None:
        # The caller must hold `lock`, which guards the group and its writers, until it has opened the first stream.
        if not MERGE_MIN_SECONDS <= merge <= MERGE_MAX_SECONDS:
            raise ValueError(f'merge must be from {MERGE_MIN_SECONDS} to {MERGE_MAX_SECONDS} seconds')
        self.client, self.changed, self._merge, self._tick_at = client, threading.Condition(lock), merge, 0.0
        self.writers: set[StreamWriter] = set()
        # The writers that have a message to send, in the order of their turns.
        self.ready: dict[StreamWriter, None] = {}
        self._cancelled: collections.deque[str] = collections.deque(maxlen=EARLY_CANCELLATIONS)
        # No stream ends as `done` until a node has accepted the poll, so that a missing permission also fails a short one.
        self.may_finish, self.is_closed = not cancellable, False
        for work in [self._send, self._watch] if cancellable else [self._send]:
            threading.Thread(target=work, name='carillon-streams', daemon=True).start()

    def open(self, channel: str, on_stop: Callable[[], object] | None) -> StreamWriter:
        if not isinstance(channel, str):
            raise TypeError('channel must be a name')
        self.writers.add(writer := StreamWriter(self, channel, on_stop))
        if channel in self._cancelled:
            writer._fail(create_error('stream_cancelled', channel))
        return writer

    def _send(self) -> None:
        # Only one batch is in flight, which keeps each stream in order across nodes.
        while batch := self._wait_for_batch():
            self._publish(batch)

    def _wait_for_batch(self) -> list[tuple[StreamWriter, Encoded]]:
        batch: list[tuple[StreamWriter, Encoded]] = []
        size = 0
        with self.changed:
            while self.writers and not batch:
                self.changed.wait_for(lambda: self.ready, self._tick_at - time.monotonic())
                if (now := time.monotonic()) >= self._tick_at:
                    self._tick_at = now + self._merge
                    due = (each for each in self.writers if each._size or now - each._sent_at >= HEARTBEAT_SECONDS)
                    self.ready.update(dict.fromkeys(due))
                while self.ready and len(batch) < BATCH_MESSAGES and size < BATCH_BYTES:
                    writer = next(iter(self.ready))
                    del self.ready[writer]
                    batch.append((writer, message := writer._take()))
                    size += len(message)
            self.is_closed |= not batch
        return batch

    def _publish(self, batch: list[tuple[StreamWriter, Encoded]]) -> None:
        # A node refuses a batch as a whole, but only the streams at fault may fail.
        results: dict[int, Exception | None] = dict.fromkeys(range(len(batch)))
        try:
            self.client.publish_batch([(writer._channel, message) for writer, message in batch])
        except Exception as error:
            results = dict.fromkeys(results, error)
            if isinstance(error, CarillonError) and error.errors:
                results = {each['index']: RefusedError(each['message'], each['code'], each['status']) for each in error.errors}
            elif isinstance(error, CarillonError) and error.status in (400, 413) and len(batch) > 1:
                # The response does not say which message is invalid or too large, so find it by bisection.
                self._publish(batch[::2])
                return self._publish(batch[1::2])
        with self.changed:
            for i, result in results.items():
                batch[i][0]._settle(result)
        # An earlier attempt may have stored the others. That is harmless, because readers ignore a repeated `seq`.
        if others := [each for i, each in enumerate(batch) if i not in results]:
            self._publish(others)

    def _watch(self) -> None:
        # One pattern serves any number of streams. This is not a Subscription, which cannot be closed while it opens.
        client, interest, cursor, wait = self.client, describe_channels((), f'{CANCEL_PREFIX}*'), 'earliest', 0
        try:
            while not self.is_closed:
                timeout = math.inf if self.may_finish else 30
                page = client._run(client._prepare_poll(interest, cursor, timeout, wait, is_closed=lambda: self.is_closed))
                cursor, wait = page['cursor'], 0 if page.get('more') else client._poll_timeout
                channels = {each.channel[len(CANCEL_PREFIX):]
                            for each in read_messages(page) if each.message.get('cancel') is True}
                with self.changed:
                    self.may_finish = True
                    self._cancelled.extend(channels)
                    for writer in self.writers:
                        if writer._channel in channels:
                            writer._fail(create_error('stream_cancelled', writer._channel))
                        writer._schedule()
        except Exception as error:
            if isinstance(error, RefusedError) and error.code == 'forbidden':
                advice = f'allow "patterns" and subscribing to {CANCEL_PREFIX}*, or pass cancellable=False'
                error = RefusedError(f"a stream's writer needs a permission: {advice} ({error})", error.code, error.status)
            with self.changed:
                self.is_closed = True  # The next stream starts a new group, and so tries again.
                for writer in self.writers:
                    writer._fail(error)

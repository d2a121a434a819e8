"""Turns the messages of a resumable stream back into its chunks, by the rules in docs/reference/stream-format.md."""

from __future__ import annotations

import io
import math
import time
from typing import Any

from ._arguments import check_text, check_timeout
from ._json import JsonObject, parse_object
from ._readers import Event
from ._types import Gap, History, StreamError, UnreachableError

# After this long without a message, a reader concludes that the writer has died.
SILENCE_SECONDS = 25
# During that time, a node must confirm this many times in a row that there is no newer message. Otherwise the cause of
# the silence may be an outage, which has also kept the writer from publishing.
SILENCE_CHECKS = 4
# If no live message follows the replay for this long, a reader asks a node whether the replayed messages are old.
QUIET_SECONDS = 1
# The largest total length of a stream's chunks. A writer fails beyond it, and a reader assembles no larger object.
MAX_STREAM_SIZE = 16 * 2**20
# The largest integer that JavaScript represents exactly.
_MAX_SEQ = 2**53 - 1
# The reasons of a gap that say that a node has removed messages.
_REMOVALS = ('evicted', 'purged')

_DESCRIPTIONS = {
    'stream_aborted': 'was aborted by its writer',
    'stream_cancelled': 'was cancelled',
    'stream_abandoned': 'has no writer any more: the writer has died, or cannot reach the cluster',
    'stream_incomplete': (
        'lacks a message: all nodes have restarted, the network was partitioned, or a node has refused the message'
    ),
    'stream_not_found': 'did not begin in time, or has expired',
    'stream_too_large': 'is larger than 16 MiB: store large files elsewhere, and send their URLs',
    'stream_malformed': 'has fragments that do not form a JSON object: its writer does not follow the stream format',
    'stream_channel_used': 'cannot be read, because its channel was used before: give each attempt a new channel',
}
# Replaces the description of `stream_incomplete` if a node has reported that it removed messages.
_REMOVED_DESCRIPTION = 'was evicted or purged, at least in part: load the stored result, and check --channel-retention'


class StreamReader:
    """Follows the first writer of a channel, and accepts its messages only in an unbroken sequence.

    While has_more(), the client passes the next event of its subscription to handle_event(). If none arrives within
    time_left(), it passes the channel's newer history to check(), after the recent history if recent_start() asks.
    """

    def __init__(self, channel: str, start_timeout: float) -> None:
        check_text('channel', channel)
        check_timeout(start_timeout, 'start_timeout')
        if not start_timeout:
            raise ValueError('start_timeout must be above 0')
        self._channel = channel
        self._writer_id = ''
        self._next_seq = 0
        # The reason of a gap since the writer's last message, or empty.
        self._gap_reason = ''
        # The JSON text so far of an object that arrives in fragments.
        self._json: io.StringIO | None = None
        # Empty while more chunks may follow, and then `done` or the code of a StreamError.
        self._outcome = ''

        self._check_interval = start_timeout / SILENCE_CHECKS
        self._checked_at = time.monotonic()
        # How many checks in a row have found no message of the writer.
        self._silent_checks = 0
        self._is_caught_up = False
        # True while the writer may have died long before this reader began.
        self._may_be_old = True

    def record_caught_up(self) -> None:
        """Record that the replay has ended, so that any further message shows a living writer."""
        self._is_caught_up = True

    def recent_start(self) -> str | None:
        """Return the start of the history that shows whether the writer died long ago, or None if there is no need."""
        if self._has_begun() and self._may_be_old:
            return f'last:{math.ceil(SILENCE_SECONDS)}s'
        return None

    def has_more(self) -> bool:
        """Return false after the stream's end. Raises StreamError if the end will never come."""
        if not self._outcome:
            return True
        if self._outcome == 'done':
            return False
        if self._outcome == 'stream_incomplete' and self._gap_reason in _REMOVALS:
            raise StreamError(f'the stream {self._channel} {_REMOVED_DESCRIPTION}', self._outcome)
        raise create_error(self._outcome, self._channel)

    def time_left(self) -> float:
        """Return the seconds until the next check() is due."""
        return max(0, self._checked_at + self._check_interval - time.monotonic())

    def handle_event(self, event: Event | None) -> list[Any]:
        """Return the chunks of the stream's next message, and nothing for any other event."""
        if event is None:
            raise UnreachableError('the client was closed', 'unreachable')
        if self._outcome:
            return []
        if isinstance(event, Gap):
            self._handle_gap(event)
            return []
        return self._handle_message(event.message) if isinstance(event.message, dict) else []

    def _has_begun(self) -> bool:
        """Return whether the stream's first message has arrived."""
        return self._next_seq > 0

    def _handle_gap(self, gap: Gap) -> None:
        """Record a gap. Once the stream has begun, the next message's `seq` shows whether anything was lost."""
        if self._gap_reason not in _REMOVALS:
            self._gap_reason = gap.reason
        # The channel's first messages are gone, so the next message may come from a writer that was not the first.
        if not self._has_begun() and gap.reason in _REMOVALS:
            self._outcome = 'stream_incomplete'

    def _handle_message(self, message: JsonObject) -> list[Any]:
        """Return the chunks of `message` if it is the writer's next one, and note whether it ends the stream."""
        if message.get('cancel') is True:
            self._outcome = 'stream_cancelled'
            return []

        # Ignore foreign messages, the messages of a second writer, and duplicates.
        if not _is_from_writer(message):
            return []
        writer_id = message['writer']
        seq = int(message['seq'])
        if self._has_begun() and writer_id != self._writer_id:
            return []
        if seq < self._next_seq:
            return []

        if seq > self._next_seq:
            self._outcome = 'stream_incomplete'
            return []

        self._writer_id = writer_id
        self._next_seq = seq + 1
        self._gap_reason = ''
        self._restart_silence_timer()
        elements = message.get('chunks')
        chunks = self._assemble(elements) if isinstance(elements, list) else []
        if 'end' in message and not self._outcome:
            self._outcome = self._explain_end(message['end'])
        return chunks

    def _explain_end(self, end: object) -> str:
        """Return the outcome for the `end` of the writer's last message."""
        if end == 'done':
            return 'done' if self._json is None else 'stream_malformed'
        return 'stream_too_large' if end == 'too_large' else 'stream_aborted'

    def _assemble(self, elements: list[Any]) -> list[Any]:
        """Return the chunks of a message, with each object that the message completes in place of its fragments."""
        chunks = []
        for element in elements:
            if isinstance(element, list):
                chunks += self._add_fragment(element)
            elif self._json is None:
                chunks.append(element)
            else:
                self._outcome = 'stream_malformed'
            if self._outcome:
                break
        return chunks

    def _add_fragment(self, fragment: list[Any]) -> list[JsonObject]:
        """Add a fragment to the unfinished object. Return that object after its last fragment, and else nothing."""
        position, text, *_ = [*fragment, None, None]
        if position not in ('more', 'last') or not isinstance(text, str):
            self._outcome = 'stream_malformed'
            return []

        if self._json is None:
            self._json = io.StringIO()
        self._json.write(text)
        if self._json.tell() > MAX_STREAM_SIZE:
            self._outcome = 'stream_too_large'
            return []
        if position == 'more':
            return []

        value = parse_object(self._json.getvalue())
        self._json = None
        if value is None:
            self._outcome = 'stream_malformed'
            return []
        return [value]

    def _restart_silence_timer(self) -> None:
        """Give the writer another SILENCE_SECONDS for its next message."""
        self._check_interval = SILENCE_SECONDS / SILENCE_CHECKS
        self._checked_at = time.monotonic()
        self._silent_checks = 0
        if self._is_caught_up:
            self._may_be_old = False
        else:
            # A replayed message may be old. Find out with an early check, which does not count as silence.
            self._check_interval = min(self._check_interval, QUIET_SECONDS)
            self._silent_checks = -1

    def check(self, newer: History | None, recent: History | None = None) -> list[Any]:
        """Return the chunks that the subscription has not delivered yet, and fail the stream after too long a silence.

        `newer` is the channel's history after the subscription's cursor, or None if no node has responded. `recent`
        is the history from recent_start(), which was read before `newer`. The node's clock decides what is recent.
        """
        self._checked_at = time.monotonic()
        if self._has_begun():
            self._check_interval = SILENCE_SECONDS / SILENCE_CHECKS
        if newer is None:
            # The writer may suffer from the same outage, so the count starts again, and its silence so far is excused.
            self._may_be_old = False
            self._silent_checks = 0
            return []

        # If `newer` has the writer's next message, handle_event() resets this count.
        self._silent_checks += 1
        if newer.gap:
            self.handle_event(newer.gap)
        chunks = []
        for message in newer.messages:
            chunks += self.handle_event(message)

        has_died_long_ago = recent is not None and not recent.messages and not newer.messages
        is_dead = has_died_long_ago or self._silent_checks >= SILENCE_CHECKS
        if is_dead and not self._outcome:
            self._outcome = self._explain_silence()
        return chunks

    def _explain_silence(self) -> str:
        """Return the error code for a stream that receives no further message."""
        if not self._has_begun():
            return 'stream_not_found'
        if self._gap_reason:
            return 'stream_incomplete'  # The gap may have contained the stream's end.
        return 'stream_abandoned'


def _is_from_writer(message: JsonObject) -> bool:
    """Return False for a cancellation, a foreign message, and a message whose `seq` is not a whole number from 0."""
    seq: Any = message.get('seq')
    # JavaScript cannot tell 1.0 from 1, so both count. isinstance() would also accept a bool.
    is_in_range = type(seq) in (int, float) and 0 <= seq <= _MAX_SEQ
    return is_in_range and seq == int(seq) and isinstance(message.get('writer'), str)


def find_obstacle(writer_id: str, frames: list[JsonObject]) -> str | None:
    """Return the error code for a writer whose stream no reader would follow, because something precedes the stream.

    `frames` are the start of the channel, read after the writer's first message was stored.
    """
    has_removal = any(frame['type'] == 'gap' and frame['reason'] in _REMOVALS for frame in frames)
    messages = [frame['message'] for frame in frames if frame['type'] == 'message']
    for message in messages:
        if message.get('cancel') is True:
            return 'stream_cancelled'
        if not _is_from_writer(message):
            continue
        if message['writer'] != writer_id:
            return 'stream_channel_used'
        # If the writer's first message is still there, the removed messages were older than the stream. Otherwise the
        # stream itself has lost its start, which does not stop a writer: its application may still save the result.
        return 'stream_channel_used' if message['seq'] == 0 and has_removal else None
    return None


def create_error(code: str, channel: str) -> StreamError:
    """Return the StreamError with this code, and a text that explains the code."""
    return StreamError(f'the stream {channel} {_DESCRIPTIONS[code]}', code)

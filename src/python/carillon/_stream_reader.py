"""Turns the messages of a resumable stream back into its chunks, by the rules in docs/reference/stream-format.md."""

from __future__ import annotations

import time
from typing import Any

from ._json import JsonObject
from ._readers import Event
from ._types import Gap, History, StreamError, UnreachableError

# After this long without a message, a reader concludes that the writer has died.
SILENCE_SECONDS = 25
# During that time, a node must confirm this many times in a row that there is no newer message. Otherwise the cause of
# the silence may be an outage, which has also kept the writer from publishing.
SILENCE_CHECKS = 4

_DESCRIPTIONS = {
    'stream_aborted': 'was aborted by its writer',
    'stream_cancelled': 'was cancelled',
    'stream_abandoned': 'has no writer any more: the writer has died, or cannot reach the cluster',
    'stream_incomplete': (
        'was evicted or purged, at least in part: load the stored result, and check --channel-retention'
    ),
    'stream_not_found': 'did not begin in time, or has expired',
}


class StreamReader:
    """Follows the first writer of a channel, and accepts its messages only in an unbroken sequence.

    While has_more(), the client passes the next event of its subscription to take(). If none arrives within
    time_left(), it passes the channel's newer history to check().
    """

    def __init__(self, channel: str, start_timeout: float) -> None:
        if not isinstance(channel, str) or not start_timeout > 0:
            raise ValueError('channel must be a name, and start_timeout must be above 0')
        self._channel = channel
        self._writer_id = ''
        self._next_seq = 0
        # True if the subscription has reported a gap since the writer's last message.
        self._has_gap = False
        # Empty while more chunks may follow, and then `done` or the code of a StreamError.
        self._outcome = ''

        self._check_interval = start_timeout / SILENCE_CHECKS
        self._checked_at = time.monotonic()
        # How many checks in a row have found no message of the writer.
        self._silent_checks = 0

    def has_more(self) -> bool:
        """Return false after the stream's end. Raises StreamError if the end will never come."""
        if not self._outcome:
            return True
        if self._outcome == 'done':
            return False
        raise create_error(self._outcome, self._channel)

    def time_left(self) -> float:
        """Return the seconds until the next check() is due."""
        return max(0, self._checked_at + self._check_interval - time.monotonic())

    def take(self, event: Event | None) -> list[Any]:
        """Return the chunks of the stream's next message, and nothing for any other event."""
        if event is None:
            raise UnreachableError('the client was closed', 'unreachable')
        if self._outcome:
            return []
        if isinstance(event, Gap):
            self._take_gap(event)
            return []
        return self._take_message(event.message)

    def _has_begun(self) -> bool:
        """Return whether the stream's first message has arrived."""
        return self._next_seq > 0

    def _take_gap(self, gap: Gap) -> None:
        """Note a gap. Once the stream has begun, the next message's `seq` shows whether anything was lost."""
        self._has_gap = True
        # The channel's first messages are gone, so the next message may come from a writer that was not the first.
        if not self._has_begun() and gap.reason in ('evicted', 'purged'):
            self._outcome = 'stream_incomplete'

    def _take_message(self, message: JsonObject) -> list[Any]:
        """Return the chunks of `message` if it is the writer's next one, and note whether it ends the stream."""
        if message.get('cancel') is True:
            self._outcome = 'stream_cancelled'
            return []

        # Ignore foreign messages, the messages of a second writer, and duplicates. isinstance() would accept a bool.
        writer_id = message.get('writer')
        seq = message.get('seq')
        if not isinstance(writer_id, str) or type(seq) is not int:
            return []
        if self._has_begun() and writer_id != self._writer_id:
            return []
        if seq < self._next_seq:
            return []

        if seq > self._next_seq:
            self._outcome = 'stream_incomplete'
            return []

        self._writer_id = writer_id
        self._next_seq = seq + 1
        self._has_gap = False
        self._restart_silence_timer()
        if 'end' in message:
            self._outcome = 'done' if message['end'] == 'done' else 'stream_aborted'
        chunks = message.get('chunks')
        return chunks if isinstance(chunks, list) else []

    def _restart_silence_timer(self) -> None:
        """Give the writer another SILENCE_SECONDS for its next message."""
        self._check_interval = SILENCE_SECONDS / SILENCE_CHECKS
        self._checked_at = time.monotonic()
        self._silent_checks = 0

    def check(self, newer: History | None) -> list[Any]:
        """Return the chunks that the subscription has not delivered yet, and fail the stream after too long a silence.

        `newer` is the channel's history after the subscription's cursor, or None if no node has responded.
        """
        self._checked_at = time.monotonic()
        if newer is None:
            # The writer may suffer from the same outage, so the count starts again.
            self._silent_checks = 0
            return []

        # If `newer` has the writer's next message, take() resets this count.
        self._silent_checks += 1
        if newer.gap:
            self.take(newer.gap)
        chunks = []
        for message in newer.messages:
            chunks += self.take(message)

        if self._silent_checks >= SILENCE_CHECKS and not self._outcome:
            self._outcome = self._explain_silence()
        return chunks

    def _explain_silence(self) -> str:
        """Return the error code for a stream that receives no further message."""
        if not self._has_begun():
            return 'stream_not_found'
        if self._has_gap:
            return 'stream_incomplete'  # The gap may have contained the stream's end.
        return 'stream_abandoned'


def create_error(code: str, channel: str) -> StreamError:
    """Return the StreamError with this code, and a text that explains the code."""
    return StreamError(f'the stream {channel} {_DESCRIPTIONS[code]}', code)

"""Turns the messages of a resumable stream back into its chunks, by the rules in docs/reference/stream-format.md."""
from __future__ import annotations

import time
from typing import Any

from ._readers import Event
from ._types import Gap, History, StreamError, UnreachableError

# After this long without a message, a reader takes the writer for dead. During that time, a node must confirm the silence
# SILENCE_CHECKS times in a row, because the cause may be an outage, which has also kept the writer from publishing.
SILENCE_SECONDS, SILENCE_CHECKS = 25, 4

_DESCRIPTIONS = {
    'stream_aborted': 'was aborted by its writer',
    'stream_cancelled': 'was cancelled',
    'stream_abandoned': 'has no writer any more: the writer has died, or cannot reach the cluster',
    'stream_incomplete': 'was evicted or purged, at least in part: load the stored result, and check --channel-retention',
    'stream_not_found': 'did not begin in time, or has expired',
}


class StreamReader:
    """Follows the first writer of a channel, and accepts its messages only in an unbroken sequence.

    While has_more(), the client passes the next event of its subscription to take(). If none arrives within time_left(), it
    passes the channel's newer history to check().
    """

    def __init__(self, channel: str, start_timeout: float) -> None:
        if not isinstance(channel, str) or not start_timeout > 0:
            raise ValueError('channel must be a name, and start_timeout must be above 0')
        self._channel, self._writer, self._next, self._has_gap, self._outcome = channel, '', 0, False, ''
        self._interval, self._checks = start_timeout / SILENCE_CHECKS, 0
        self._checked_at = time.monotonic()

    def has_more(self) -> bool:
        """Return false after the stream's end. Raises StreamError if the end will never come."""
        if self._outcome not in ('', 'done'):
            raise create_error(self._outcome, self._channel)
        return not self._outcome

    def time_left(self) -> float:
        return max(0, self._checked_at + self._interval - time.monotonic())

    def take(self, event: Event | None) -> list[Any]:
        """Return the chunks of the stream's next message, and nothing for any other event."""
        if event is None:
            raise UnreachableError('the client was closed', 'unreachable')
        if self._outcome:
            return []
        if isinstance(event, Gap):
            self._has_gap = True
            # The channel's first messages are gone. Whichever writer comes next may not be the first.
            if not self._next and event.reason in ('evicted', 'purged'):
                self._outcome = 'stream_incomplete'
            return []
        message = event.message
        writer, seq, chunks = message.get('writer'), message.get('seq'), message.get('chunks')
        if message.get('cancel') is True:
            self._outcome = 'stream_cancelled'
        elif isinstance(writer, str) and type(seq) is int and (not self._next or writer == self._writer):
            if seq > self._next:
                self._outcome = 'stream_incomplete'
            elif seq == self._next:
                self._writer, self._next, self._has_gap = writer, seq + 1, False
                self._interval, self._checks, self._checked_at = SILENCE_SECONDS / SILENCE_CHECKS, 0, time.monotonic()
                if 'end' in message:
                    self._outcome = 'done' if message['end'] == 'done' else 'stream_aborted'
                return chunks if isinstance(chunks, list) else []
        return []

    def check(self, newer: History | None) -> list[Any]:
        """Return the chunks that the subscription has not delivered yet. `newer` is None if no node has responded."""
        self._checks, self._checked_at = self._checks + 1 if newer else 0, time.monotonic()
        events: list[Event | None] = [newer.gap, *newer.messages] if newer else []
        chunks = [chunk for event in events if event for chunk in self.take(event)]
        if self._checks >= SILENCE_CHECKS and not self._outcome:
            silence = 'stream_incomplete' if self._has_gap else 'stream_abandoned'
            self._outcome = silence if self._next else 'stream_not_found'
        return chunks


def create_error(code: str, channel: str) -> StreamError:
    return StreamError(f'the stream {channel} {_DESCRIPTIONS[code]}', code)

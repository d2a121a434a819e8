"""Turns the responses to polls, called pages, into the events of a subscription or the changes of a room.

A reader tracks the cursor from which its next poll starts. The blocking and the asyncio client send the polls.
"""
from __future__ import annotations

import collections
import time
from typing import Any, Callable, Generic, TypeVar, Union

from ._json import JsonObject
from ._types import Change, Gap, History, Message, OccupancyEvent

Event = Union[Message, Gap]
Item = TypeVar('Item')

# The interval at which a room's newest member list is fetched without a cursor. Polling only from a cursor could keep
# showing a list that was lost when its node crashed.
REREAD_SECONDS = 25
# How long close() tries to tell a node that the member leaves. If that fails, the cluster removes the member later, as it
# does after a lost connection.
LEAVE_SECONDS = 3


class Reader(Generic[Item]):
    def __init__(self, interest: JsonObject, start: str) -> None:
        # `_position` is the cursor after everything that was received. `_is_behind` is true while more messages may be
        # available already, so that the next poll must return immediately.
        self._interest, self._position, self._is_behind, self._closed = interest, start, True, False
        # How many poll responses with events have arrived since the application last emptied the queue.
        self._pages_ahead = 0

    def _receive(self, page: JsonObject) -> None:
        raise NotImplementedError

    def _take(self) -> Item | None:
        """Return the next item for the application, or None if the reader is closed or must poll first."""
        raise NotImplementedError


class EventReader(Reader[Event]):
    """Buffers the events of a subscription.

    `cursor` is the position after the last processed event. An event counts as processed when the application requests the
    next event.
    """

    def __init__(self, interest: JsonObject, start: str, on_caught_up: Callable[[], object] | None) -> None:
        super().__init__(interest, start)
        self.cursor, self._on_caught_up, self._has_started = start, on_caught_up, False
        # The received events, interleaved with cursors (str) that take effect once the preceding events are processed. None
        # marks the point at which the subscription has caught up.
        self._queue: collections.deque[Event | str | None] = collections.deque()

    def _receive(self, page: JsonObject) -> None:
        entries: list[Event | str] = [Gap(page['reason'])] if page.get('gap') else []
        for message in read_messages(page):
            entries += [message, message.id]
        if not self._has_started and (self._position == 'now' or not entries):
            # Expose the first cursor immediately. No event precedes it, so the application can safely save it before
            # iterating.
            self.cursor, entries = page['cursor'], []
        if not entries and self._queue and isinstance(self._queue[-1], str):
            self._queue.pop()  # Replace the previous cursor, so that cursors do not pile up while nobody iterates.
        self._queue.extend([*entries, page['cursor']])
        self._position, self._is_behind, self._has_started = page['cursor'], page.get('more', False), True
        self._pages_ahead += bool(entries)
        if self._on_caught_up and not self._is_behind and None not in self._queue:
            self._queue.append(None)

    def _take(self) -> Event | None:
        while self._queue and (isinstance(self._queue[0], str) or not self._closed):
            entry = self._queue.popleft()
            if isinstance(entry, str):
                self.cursor = entry
            elif entry:
                return entry
            elif self._on_caught_up:
                on_caught_up, self._on_caught_up = self._on_caught_up, None
                on_caught_up()
        self._pages_ahead = 0
        return None


class OccupancyReader(Reader[OccupancyEvent]):
    """Derives events by comparing the names that a node sends with the known names, so that no change can be missed."""

    def __init__(self, kind: str, pattern: str = '*') -> None:
        super().__init__({'kind': kind, 'pattern': pattern}, '')
        self._arrival, self._departure = ('online', 'offline') if kind == 'users' else ('occupied', 'vacated')
        self._known: dict[int, set[str]] = {}
        self._queue: collections.deque[OccupancyEvent] = collections.deque()

    def _receive(self, page: JsonObject) -> None:
        self._position = page['cursor']
        for bucket in page['buckets']:
            known = self._known.get(bucket['id'], set())
            gone = known.difference(bucket['active'], bucket['pending']) if page['complete'] else set()
            self._queue.extend(OccupancyEvent(self._departure, name) for name in gone)
            self._queue.extend(OccupancyEvent(self._arrival, name) for name in bucket['active'] if name not in known)
            self._known[bucket['id']] = known.union(bucket['active']) - gone

    def _take(self) -> OccupancyEvent | None:
        return self._queue.popleft() if self._queue and not self._closed else None


class RoomReader(Reader[Change]):
    """Tracks who is in a room.

    `members` maps each member's id to its info, or to None. It is empty if `count` exceeds the server's
    `--max-presence-members` limit. `states` maps a member's id to its state, if the member has set one.
    """

    def __init__(self, interest: JsonObject) -> None:
        super().__init__(interest, 'last')
        self.count = 0
        self.members: dict[str, dict[str, Any] | None] = {}
        self.states: dict[str, dict[str, Any]] = {}
        # The version and content of this client's latest member state. It is sent again if a member list shows an older
        # state.
        self._state: tuple[int, object] = (0, None)
        self._reread_at = 0.0
        # `_known` maps member ids to states, as of the last list that included ids (a very large room's list has only a
        # count). `_newest` is the latest list received, which the application may not have seen yet.
        self._known: dict[str, object] = {}
        self._newest: JsonObject | None = None
        # The Change for the first member list. That list is applied immediately, and the Change is stored here until
        # iteration begins.
        self._first: Change | None = None

    def _receive(self, page: JsonObject) -> None:
        is_first, is_fresh = self._newest is None, self._position == 'last'
        # Fetch the newest member list again after a gap, and also periodically. The gap may have contained the room's final
        # list, which said that the room is empty.
        self._is_behind = not is_fresh and (bool(page.get('gap')) or time.monotonic() > self._reread_at)
        if is_fresh:
            self._reread_at = time.monotonic() + REREAD_SECONDS
        self._position = 'last' if self._is_behind else page['cursor']
        if not self._is_behind and (page['messages'] or is_fresh):
            self._newest = page['messages'][-1]['message'] if page['messages'] else {'count': 0, 'members': []}
            for own in (each for each in self._newest.get('members', ()) if each['id'] == self._interest.get('member')):
                (version, state), listed = self._state, (own.get('state_version', 0), own.get('state'))
                if listed[0] >= version or listed[1] == state:
                    self._state = listed
                else:
                    self._send_quietly(b'state', state, version)
        if is_first:
            self._first = self._take() or Change([], [])

    def _send_quietly(self, field: bytes, value: object, version: int | None = None) -> None:
        """Send a state update or a leave, and ignore a failure.

        A lost update is sent again when the next member list arrives. After a lost leave, the member's presence expires.
        """
        raise NotImplementedError

    def _take(self) -> Change | None:
        first, self._first, room = self._first, None, self._newest
        if self._closed or first or not room:
            return None if self._closed else first
        members = {each['id']: each.get('info') for each in room.get('members', ())}
        states = {each['id']: each['state'] for each in room.get('members', ()) if 'state' in each}
        if (room['count'], members, states) == (self.count, self.members, self.states):
            return None
        self.count, self.members, self.states, before = room['count'], members, states, self._known
        if 'members' in room:
            self._known = {each: states.get(each) for each in members}
        return Change([each for each in self._known if each not in before],
                      [each for each in before if each not in self._known],
                      [each for each, state in self._known.items() if before.get(each, state) != state])


def read_history(pages: list[JsonObject]) -> History:
    gap = next((Gap(page['reason']) for page in pages if page.get('gap')), None)
    return History([message for page in pages for message in read_messages(page)], pages[-1]['cursor'], gap)


def read_messages(page: JsonObject) -> list[Message]:
    return [Message(each['channel'], each['message'], each['message']['message_id'], each.get('late', False),
                    tuple(each.get('channels', ())), each.get('traceparent'), each.get('sender'))
            for each in page['messages']]

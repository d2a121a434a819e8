"""Turns the responses to polls, called pages, into the events of a subscription or the changes of a room.

A reader tracks the cursor from which its next poll starts. The blocking and the asyncio client send the polls.
"""

from __future__ import annotations

import collections
import math
import time
from collections.abc import Callable
from typing import Any, Generic, TypeVar

from ._arguments import check_optional_function, check_text
from ._json import JsonObject, read_payload
from ._types import Change, Gap, History, Message, OccupancyEvent

Event = Message | Gap
Item = TypeVar('Item')

# The interval at which a room's newest member list is fetched without a cursor. Polling only from a cursor could keep
# showing a list that was lost when its node crashed.
REREAD_SECONDS = 25
# How long close() tries to tell a node that the member leaves. If that fails, the cluster removes the member later, as
# it does after a lost connection.
LEAVE_SECONDS = 3
# How many pairs of a sender and a channel a subscription remembers, to keep their ephemeral messages in order.
MAX_SENDERS = 100_000
# The least time between two searches for expired messages, each of which visits all senders.
EXPIRY_SEARCH_SECONDS = 0.1
# A known sender's ephemeral messages are dropped while this many responses are unprocessed, so that they do not pause
# a subscription.
MAX_PAGES_BEFORE_EPHEMERAL = 16


class Reader(Generic[Item]):
    """Base class of everything that turns poll responses into items for the application."""

    def __init__(self, target: JsonObject, start: str) -> None:
        # The JSON fields of a poll that say what to read.
        self._target = target
        # The cursor after everything that was received, from which the next poll starts.
        self._position = start
        # True while more messages may be available already, so that the next poll must return immediately.
        self._is_behind = True
        self._closed = False
        # How many poll responses with events have arrived since the application last emptied the queue.
        self._pages_ahead = 0
        # The time of time.monotonic() at which `_dequeue` must be called, even if nothing has arrived.
        self._wake_at = math.inf

    def _receive(self, page: JsonObject) -> None:
        """Store the content of a poll response, and advance the position."""
        raise NotImplementedError

    def _dequeue(self) -> Item | None:
        """Return the next item for the application, or None if the reader is closed or must poll first."""
        raise NotImplementedError


class EventReader(Reader[Event]):
    """Buffers the events of a subscription.

    `cursor` is the position after the last processed event. An event counts as processed when the application requests
    the next event.
    """

    def __init__(
        self,
        target: JsonObject,
        start: str,
        on_caught_up: Callable[[], object] | None,
        on_expired: Callable[[Message], object] | None = None,
    ) -> None:
        check_text('start', start)
        check_optional_function('on_caught_up', on_caught_up)
        check_optional_function('on_expired', on_expired)
        super().__init__(target, start)
        self.cursor = start
        self._on_expired = on_expired
        self._on_caught_up = on_caught_up
        self._has_started = False
        # The received events, interleaved with cursors (str) that take effect once the preceding events are processed.
        # None marks the point at which the subscription has caught up.
        self._queue: collections.deque[Event | str | None] = collections.deque()
        # The sequence number of the last ephemeral message of each sender and channel, least recently used first.
        self._sequences: dict[tuple[str, str], int] = {}
        # Those messages with their times of expiry, if the application wants to be told.
        self._unexpired: dict[tuple[str, str], tuple[Message, float]] = {}

    def _receive(self, page: JsonObject) -> None:
        """Queue the events of a poll response, with the cursor that follows each message and the whole response."""
        entries: list[Event | str] = []
        cursor = _strip_cursor(page['cursor'])
        position = _strip_cursor(self._position)
        if page.get('gap'):
            entries.append(Gap(page['reason']))
        for frame in page['messages']:
            if not frame.get('ephemeral'):
                message = _read_message(frame, frame['message']['message_id'])
                entries += [message, message.id]
                position = message.id
            elif self._accept_ephemeral(frame):
                message = _read_message(frame, position)
                entries.append(message)
                self._watch_expiry(frame, message)

        has_nothing_to_replay = self._position == 'now' or not entries
        if not self._has_started and has_nothing_to_replay:
            # Expose the first cursor immediately. No event precedes it, so the application can safely save it before
            # iterating.
            self.cursor = cursor
            entries = []

        if entries:
            self._pages_ahead += 1
        elif self._queue and isinstance(self._queue[-1], str):
            # Replace the previous cursor, so that cursors do not pile up while nobody iterates.
            self._queue.pop()
        self._queue.extend([*entries, cursor])

        self._position = page['cursor']
        self._is_behind = page.get('more', False)
        self._has_started = True

        # Mark the point at which `on_caught_up` is due, unless an earlier response has marked it.
        if self._on_caught_up and not self._is_behind and None not in self._queue:
            self._queue.append(None)

    def _accept_ephemeral(self, frame: JsonObject) -> bool:
        """Return false if the application is slow, or if another node has delivered this message or a later one."""
        key = (frame['producer'], frame['channel'])
        is_slow = self._pages_ahead >= MAX_PAGES_BEFORE_EPHEMERAL and key in self._sequences
        if is_slow or frame['sequence'] <= self._sequences.get(key, -1):
            return False
        self._sequences.pop(key, None)
        self._sequences[key] = frame['sequence']
        if len(self._sequences) > MAX_SENDERS:
            oldest = next(iter(self._sequences))
            del self._sequences[oldest]
            self._unexpired.pop(oldest, None)
        return True

    def _watch_expiry(self, frame: JsonObject, message: Message) -> None:
        """Make an ephemeral message the one of its sender and channel whose expiry is reported."""
        if self._on_expired:
            expires_at = time.monotonic() + frame['ttl']
            self._unexpired[frame['producer'], frame['channel']] = (message, expires_at)
            self._wake_at = min(self._wake_at, expires_at)

    def _report_expired(self) -> None:
        """Call the application's `on_expired` for each message that has expired."""
        now = time.monotonic()
        if not self._on_expired or self._closed or now < self._wake_at:
            return
        for key, (message, expires_at) in list(self._unexpired.items()):
            if expires_at <= now:
                del self._unexpired[key]
                self._on_expired(message)
        next_at = min((expires_at for _, expires_at in self._unexpired.values()), default=math.inf)
        self._wake_at = max(next_at, now + EXPIRY_SEARCH_SECONDS)

    def _dequeue(self) -> Event | None:
        """Return the next event. On the way, apply the cursors before that event, and call `on_caught_up` if due."""
        while self._queue:
            # A closed subscription returns no more events, but `cursor` still moves past the last processed event.
            if self._closed and not isinstance(self._queue[0], str):
                break
            entry = self._queue.popleft()
            if isinstance(entry, str):
                self.cursor = entry
            elif entry is None:
                self._report_caught_up()
            else:
                return entry
        self._pages_ahead = 0
        self._report_expired()
        return None

    def _report_caught_up(self) -> None:
        """Call the application's `on_caught_up`, at most once."""
        on_caught_up = self._on_caught_up
        self._on_caught_up = None
        if on_caught_up:
            on_caught_up()


class OccupancyReader(Reader[OccupancyEvent]):
    """Derives events by comparing the names that a node sends with the known names, so that no change can be missed."""

    def __init__(self, kind: str, pattern: str = '*') -> None:
        """`kind` is `users` or `channels`."""
        check_text('pattern', pattern)
        super().__init__({'kind': kind, 'pattern': pattern}, '')
        self._arrival_type = 'online' if kind == 'users' else 'occupied'
        self._departure_type = 'offline' if kind == 'users' else 'vacated'
        # The online users or occupied channels. Nodes divide these names into buckets, and send only changed buckets.
        self._names_by_bucket: dict[int, set[str]] = {}
        self._queue: collections.deque[OccupancyEvent] = collections.deque()

    def _receive(self, page: JsonObject) -> None:
        """Queue an event for each name that has left or entered one of the response's buckets."""
        self._position = page['cursor']
        for bucket in page['buckets']:
            known = self._names_by_bucket.get(bucket['id'], set())
            # An incomplete response may lack names that are still active, so it proves no departure.
            departed: set[str] = set()
            if page['complete']:
                departed = known.difference(bucket['active'], bucket['pending'])

            for name in departed:
                self._queue.append(OccupancyEvent(self._departure_type, name))
            for name in bucket['active']:
                if name not in known:
                    self._queue.append(OccupancyEvent(self._arrival_type, name))
            self._names_by_bucket[bucket['id']] = known.union(bucket['active']) - departed

    def _dequeue(self) -> OccupancyEvent | None:
        if self._closed or not self._queue:
            return None
        return self._queue.popleft()


class RoomReader(Reader[Change]):
    """Tracks who is in a room.

    `members` maps each member's id to its info, or to None. It is empty if `count` exceeds the server's
    `--max-presence-members` limit. `states` maps a member's id to its state, if the member has set one.
    """

    def __init__(self, target: JsonObject) -> None:
        super().__init__(target, 'last')
        self.count = 0
        self.members: dict[str, dict[str, Any] | None] = {}
        self.states: dict[str, dict[str, Any]] = {}
        # The version and content of this client's latest member state. It is sent again if a member list shows an older
        # state.
        self._state: tuple[int, object] = (0, None)
        # When the newest member list is next fetched without a cursor. See REREAD_SECONDS.
        self._reread_at = 0.0
        # The state of each member, as of the last list that included ids. A very large room's list has only a count.
        self._known_states: dict[str, object] = {}
        # The latest member list received, which the application may not have seen yet.
        self._newest_list: JsonObject | None = None
        # The Change for the first member list. That list is applied immediately, and the Change is stored here until
        # iteration begins.
        self._first_change: Change | None = None

    def _receive(self, page: JsonObject) -> None:
        """Store the newest member list of a poll response, and decide where the next poll starts."""
        is_first = self._newest_list is None
        was_reread = self._position == 'last'

        if was_reread:
            self._reread_at = time.monotonic() + REREAD_SECONDS
        elif page.get('gap') or time.monotonic() > self._reread_at:
            # Fetch the newest member list again after a gap, and also periodically. The gap may have contained the
            # room's final list, which said that the room is empty.
            self._is_behind = True
            self._position = 'last'
            return
        self._is_behind = False
        self._position = page['cursor']

        if page['messages']:
            self._newest_list = page['messages'][-1]['message']
            self._restore_own_state(page['messages'][-1]['message'])
        elif was_reread:
            # The room has no retained member list, so it is empty.
            self._newest_list = {'count': 0, 'members': []}

        if is_first:
            self._first_change = self._dequeue() or Change([], [])

    def _restore_own_state(self, member_list: JsonObject) -> None:
        """Send this member's state again if the list shows an older state, as it does after a restart of all nodes."""
        for member in member_list.get('members', ()):
            if member['id'] != self._target.get('member'):
                continue
            version, state = self._state
            listed_version = member.get('state_version', 0)
            listed_state = member.get('state')
            if listed_version >= version or listed_state == state:
                self._state = (listed_version, listed_state)
            else:
                self._resend_state(state, version)

    def _resend_state(self, state: object, version: int) -> None:
        """Send this member's state, and ignore a failure, because the next member list causes another attempt."""
        raise NotImplementedError

    def _dequeue(self) -> Change | None:
        first_change = self._first_change
        self._first_change = None
        if self._closed:
            return None
        if first_change:
            return first_change
        if not self._newest_list:
            return None
        return self._apply_list(self._newest_list)

    def _apply_list(self, member_list: JsonObject) -> Change | None:
        """Update `count`, `members` and `states` from a member list. Return the change, or None if there is none."""
        count = member_list['count']
        members = {}
        states = {}
        for member in member_list.get('members', ()):
            members[member['id']] = member.get('info')
            if 'state' in member:
                states[member['id']] = member['state']
        if count == self.count and members == self.members and states == self.states:
            return None

        self.count = count
        self.members = members
        self.states = states
        previous_states = self._known_states
        if 'members' in member_list:
            self._known_states = {member_id: states.get(member_id) for member_id in members}
        return _compare_members(previous_states, self._known_states)


def _compare_members(before: dict[str, object], after: dict[str, object]) -> Change:
    """Return who has joined, left or changed state. Both arguments map the ids of a room's members to their states."""
    joined = []
    updated = []
    for member_id, state in after.items():
        if member_id not in before:
            joined.append(member_id)
        elif before[member_id] != state:
            updated.append(member_id)
    left = [member_id for member_id in before if member_id not in after]
    return Change(joined, left, updated)


def read_history(pages: list[JsonObject]) -> History:
    """Join consecutive poll responses into one history, which reports the first of their gaps."""
    messages = []
    gap = None
    for page in pages:
        messages += read_messages(page)
        if gap is None and page.get('gap'):
            gap = Gap(page['reason'])
    return History(messages, _strip_cursor(pages[-1]['cursor']), gap)


def _strip_cursor(cursor: str) -> str:
    """Return a poll's cursor without the end that says which ephemeral messages this subscription has received."""
    return cursor.partition('~')[0]


def read_messages(page: JsonObject) -> list[Message]:
    """Return the messages of a poll response, except the ephemeral ones."""
    stored = [frame for frame in page['messages'] if not frame.get('ephemeral')]
    return [_read_message(frame, frame['message']['message_id']) for frame in stored]


def _read_message(frame: JsonObject, cursor: str) -> Message:
    return Message(
        channel=frame['channel'],
        message=read_payload(frame),
        id=cursor,
        late=False,
        channels=tuple(frame.get('channels', ())),
        traceparent=frame.get('traceparent'),
        sender=frame.get('sender'),
        ephemeral=frame.get('ephemeral', False),
    )

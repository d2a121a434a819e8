"""The blocking client, for programs with threads, processes or gevent."""

from __future__ import annotations

import contextlib
import math
import socket
import threading
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from typing import Any, Self

from ._arguments import (
    Names,
    Users,
    check_duration,
    check_flag,
    check_optional_function,
    check_publish_options,
    check_text,
)
from ._base import Ban, BaseClient, BatchItem, describe_channels, identify_process, read_confirmation
from ._failover import Call
from ._json import JsonObject, encode
from ._pools import STEP_SECONDS, Pools, check_urllib3, raise_if_from_signal
from ._publishing import ForbiddenRetries
from ._queue import PublishQueue
from ._readers import LEAVE_SECONDS, Event, EventReader, Item, OccupancyReader, Reader, RoomReader, read_history
from ._stream_reader import StreamReader
from ._stream_writer import CANCEL_PREFIX, CANCELLATION_SECONDS, StreamWriter, WriterGroup
from ._types import CarillonError, Change, History, Message, Occupancy, OccupancyEvent, Published, Purged, Revoked


class Client(BaseClient):
    """A blocking client. All threads of a process can share it, and it keeps working after a fork.

    Leaving a `with` block closes its connections. You can create it before gevent's monkey-patching. Do not configure
    `gevent.Timeout` to raise OSError or TimeoutError, which the client would take for a socket error, and retry.
    """

    def _check_libraries(self) -> None:
        check_urllib3()

    def publish(
        self,
        channel: Names,
        message: object,
        key: str | None = None,
        timeout: float = 30,
        min_replicas: int = 1,
        *,
        ttl: float | None = None,
        traceparent: str | None = None,
        ephemeral: bool = False,
    ) -> Published:
        """Publish a message to one or more channels, and return once at least `min_replicas` nodes have stored it.

        The message is delivered once, even if it is published again with the same idempotency `key`. A message
        published to several channels reaches each subscription once. If `ttl` is given, the message expires after that
        many seconds. Raises RefusedError, UnreachableError or UnknownOutcomeError. Raises TypeError or ValueError if
        the message is not `bytes`, and cannot be encoded as a JSON object.

        An `ephemeral` message lives only until `ttl` or its successor. It is not stored, may be lost without
        a gap, and takes neither `key` nor `min_replicas`. Its result has an empty `id`.

        `timeout` includes all retries. With 0, each server is tried once, and with `math.inf` there is no limit. The
        client limits the rate of its retries, so under overload a publish can fail sooner. It tries a new token before
        it reports `forbidden`. `traceparent` is a W3C trace context, which subscribers receive. The calls of several
        threads can be reordered.
        """
        batch = [(channel, message, key)]
        results = self.publish_batch(
            batch, timeout, min_replicas, ttl=ttl, traceparent=traceparent, ephemeral=ephemeral
        )
        return results[0]

    def publish_batch(
        self,
        messages: Iterable[BatchItem],
        timeout: float = 30,
        min_replicas: int = 1,
        *,
        ttl: float | None = None,
        traceparent: str | None = None,
        ephemeral: bool = False,
    ) -> list[Published]:
        """Publish up to 1,000 messages in one request. If the request is refused, none of the messages is stored.

        Each item is `(channel, message)` or `(channel, message, key)`. Raises the same errors as publish(), or
        PartialBatchError if a concurrent request uses one of the idempotency keys for a different message.

        The request is never split, so it must fit the size limit of any proxy.
        """
        return self._publish_batch(
            messages, timeout, min_replicas, ttl=ttl, traceparent=traceparent, ephemeral=ephemeral
        )

    def _publish_batch(self, messages: Iterable[BatchItem], *args: Any, **options: Any) -> list[Published]:
        """Publish a batch for the application or for a queue. The arguments are those of _prepare_publish()."""
        call = self._prepare_publish(messages, *args, **options)
        if not call:
            return []
        response = self._run(call)
        return call.read_results(response)

    def publish_queue(
        self, timeout: float = 30, min_replicas: int = 1, *, ttl: float | None = None, linger: float = 0
    ) -> PublishQueue:
        """Return a queue that publishes in order without waiting for each confirmation.

        Create one queue for each sequence of messages that must stay in order. The arguments are those of publish(),
        and `timeout` applies to each batch. A message may wait up to `linger` seconds for others to fill its batch. An
        isolated message is sent immediately.
        """
        check_publish_options(timeout, min_replicas, ttl)

        def publish_batch(batch: list[BatchItem], retries: ForbiddenRetries) -> None:
            self._publish_batch(batch, timeout, min_replicas, ttl=ttl, forbidden_retries=retries)

        return PublishQueue(publish_batch, self._dumps, linger)

    @contextlib.contextmanager
    def write_stream(
        self, channel: str, *, merge: float = 0.1, cancellable: bool = True, on_stop: Callable[[], object] | None = None
    ) -> Iterator[StreamWriter]:
        """Write a resumable stream to `channel`, which must be new, for the duration of a `with` block.

        The first chunk is sent immediately, and later ones are merged for `merge` seconds. Leaving the block waits
        until everything is stored. An exception in the block aborts the stream.

        The stream stops if it is cancelled, if it exceeds 16 MiB, if its channel was used before, or if a publish
        fails. Then `on_stop` is called in a new thread, and write() and the end of the block raise StreamError or the
        error of publish().

        Requires the permission to publish to `channel` and, if `cancellable`, to subscribe to the pattern `cancel:*`. A
        used channel is noticed only with the permission to subscribe to `channel`.
        """
        stream = self._open_stream(channel, merge, cancellable, on_stop)
        is_complete = False
        try:
            stream.write('')  # Raises if the stream is already cancelled.
            yield stream
            is_complete = True
        except Exception:
            # Prefer the stream's error. The block's error may be a mere consequence, for example if `on_stop` has
            # closed the connection to the model.
            if stream._error:
                raise stream._error  # noqa: B904 - The block's error is the context of this error, but not its cause.
            raise
        finally:
            finished = stream._close(is_complete)
            finished.result()
        if stream._error:
            raise stream._error

    def _open_stream(
        self, channel: str, merge: float, cancellable: bool, on_stop: Callable[[], object] | None
    ) -> StreamWriter:
        """Add a stream to the group of streams with the same options. Start that group if it is not running."""
        check_text('channel', channel)
        check_duration('merge', merge)
        check_flag('cancellable', cancellable)
        check_optional_function('on_stop', on_stop)
        # The asyncio client needs urllib3 only from here on.
        self._check_libraries()

        # As in _get_connections(), a forked or monkey-patched process needs its own lock and threads.
        owner = ('streams', identify_process(), socket.socket)
        lock, groups = self._resources.setdefault(owner, (threading.RLock(), {}))

        options = (merge, cancellable)
        with lock:
            group: WriterGroup | None = groups.get(options)
            if not group or group.is_closed:
                group = WriterGroup(self, lock, merge, cancellable)
                groups[options] = group
            return group.open(channel, on_stop)

    def read_stream(self, channel: str, start_timeout: float = 30) -> Generator[Any, None, None]:
        """Yield the strings and dicts of the stream on `channel`, from its start to its end, each exactly once.

        Adjacent strings may have been joined or split. Waits up to `start_timeout` seconds for the stream to begin, and
        without a limit during an outage. Raises StreamError if the stream cannot be completed, or the errors of
        subscribe().
        """
        reader = StreamReader(channel, start_timeout)
        with self.subscribe(channel, 'earliest', on_caught_up=reader.record_caught_up) as subscription:
            while reader.has_more():
                try:
                    event = subscription.get(reader.time_left())
                    chunks = reader.handle_event(event)
                except TimeoutError as error:
                    raise_if_from_signal(error)
                    # The writer is silent, or else the subscription's node hangs. Ask for newer messages to find out.
                    recent_start = reader.recent_start()
                    recent = self._try_history(channel, recent_start) if recent_start else None
                    newer = self._try_history(channel, subscription.cursor)
                    chunks = reader.check(newer, recent)
                yield from chunks

    def _try_history(self, channel: str, cursor: str) -> History | None:
        """Return a channel's messages after `cursor`, or None if that fails. Tries each server once."""
        try:
            return self.history(channel, cursor, 0)
        except CarillonError:
            return None

    def cancel_stream(self, channel: str, timeout: float = 30) -> None:
        """Cancel the stream on `channel`, from any process. Its writer and its readers get the code `stream_cancelled`.

        A stream that has ended is not affected. Raises the same errors as publish(), and is safe to retry. Requires the
        permission to publish to `channel` and to `cancel:<channel>`.
        """
        check_text('channel', channel)
        # Tell the readers first. Otherwise the writer's abort could overtake the cancellation, and the readers would
        # report `stream_aborted`.
        self.publish(channel, {'cancel': True}, timeout=timeout)
        self.publish(CANCEL_PREFIX + channel, {'cancel': True}, timeout=timeout, ttl=CANCELLATION_SECONDS)

    def subscribe(
        self,
        channels: Names = (),
        start: str = 'now',
        timeout: float = 30,
        *,
        patterns: Names = (),
        on_caught_up: Callable[[], object] | None = None,
        on_expired: Callable[[Message], object] | None = None,
    ) -> Subscription:
        """Subscribe to channels, and return once a node has confirmed the subscription.

        `start` is `now` (only new messages), `earliest` (the oldest retained message), `last` (the newest message of
        each channel), `last:N` (the newest N messages of each channel) or a cursor. In `patterns`, `*` matches any
        sequence of characters. While you iterate, `on_caught_up` is called once, after the replayed events and before
        the first live event. `on_expired` is called with an ephemeral message that expires without a successor.

        Raises RefusedError, or UnreachableError if no node confirms the subscription within `timeout` seconds. Once
        subscribed, the client reconnects without a time limit.

        `start` may also be `last:90s`, for the messages of the last 90 seconds. Load your initial data after this call.
        """
        subscription = Subscription(describe_channels(channels, patterns), start, on_caught_up, on_expired)
        return subscription._open(self, timeout)

    def history(
        self, channels: Names = (), start: str = 'earliest', timeout: float = 30, *, patterns: Names = ()
    ) -> History:
        """Return the retained messages of the given channels, from `start` up to the newest message.

        `timeout` applies to each page of results. Raises the same errors as subscribe().
        """
        target = describe_channels(channels, patterns)
        page = self._run(self._prepare_poll(target, start, timeout))
        pages = [page]
        while page.get('more'):
            page = self._run(self._prepare_poll(target, page['cursor'], timeout))
            pages.append(page)
        return read_history(pages)

    def presence(self, room: str, member: str | None = None, info: object = None, timeout: float = 30) -> Presence:
        """Watch who is in a room and, if `member` is given, join the room under that id.

        Returns once the first member list has arrived. Raises the same errors as subscribe().
        """
        presence = Presence(self._describe_room(room, member, info))
        return presence._open(self, timeout)

    def occupancy(self, channels: Names = (), users: Users = (), timeout: float = 30) -> Occupancy:
        """Return the number of subscribers of each channel, and whether each user is online, over the whole cluster.

        Takes up to 1,000 names, and may lag by a second. Requires the `occupancy` permission, and nodes with
        `--track-channels` or `--track-users`. Raises RefusedError or UnreachableError.
        """
        call, read_response = self._prepare_occupancy(channels, users, timeout)
        return read_response(self._run(call))

    def watch_channels(self, pattern: str, timeout: float = 30) -> Watcher:
        """Watch the channels of a pattern for `occupied` and `vacated`. Raises the same errors as occupancy()."""
        return Watcher('channels', pattern)._open(self, timeout)

    def watch_users(self, timeout: float = 30) -> Watcher:
        """Watch the users of the tenant for `online` and `offline`. Raises the same errors as occupancy()."""
        return Watcher('users')._open(self, timeout)

    def revoke(
        self,
        users: Users,
        timeout: float = 30,
        *,
        channels: Names | None = None,
        patterns: Names | None = None,
        ban: Ban = None,
    ) -> Revoked:
        """Remove users from channels, on all nodes, in the client's tenant. Their other subscriptions go on.

        `users` is the `sub` claim of one user's tokens, or a list of them. A channel such as `doc:7` also stands for
        `doc:7:*` and their presence rooms. A pattern must end in its only `*`. One call takes at most 1,000 users,
        counting a user once for each channel and pattern.

        Without `channels` and `patterns`, all tokens issued so far are revoked, and the users' connections close. If
        `ban` is then a datetime or 'forever', nodes also refuse newly issued tokens until that time.

        Requires the `revoke` permission. Raises RefusedError or UnreachableError. After UnreachableError, the
        revocation may or may not have been stored, and it is safe to retry.
        """
        response = self._run(self._prepare_revoke(users, channels, patterns, ban, timeout))
        return read_confirmation(Revoked, response)

    def lift_ban(self, user: str | int, timeout: float = 30) -> Revoked:
        """Lift a user's ban in the client's tenant. Tokens that were revoked stay revoked."""
        return self.revoke(user, timeout, ban='lift')

    def purge(self, channels: Names = (), *, patterns: Names = (), timeout: float = 30) -> Purged:
        """Remove the retained messages and last values of up to 100 channels and patterns from all nodes.

        A pattern must end in its only `*`. Requires the `purge` permission, and `publish` for all these channels.
        Raises RefusedError or UnreachableError, and is safe to retry.
        """
        response = self._run(self._prepare_purge(channels, patterns, timeout))
        return read_confirmation(Purged, response)

    def request(self, path: str, body: object, expect: Sequence[str], timeout: float, *, wait: float = 0) -> JsonObject:
        """POST `body` to `/{tenant}/bus{path}`, and retry until a response has all the JSON fields named in `expect`.

        A `timeout` of 0 tries each server once. `wait` is how long a node may delay its response, as in a long poll.
        """
        self._servers.rotate()
        call = self._prepare_call(path, encode(body), expect, timeout, wait=wait)
        return self._run(call)

    def close(self) -> None:
        """Close the idle connections. The client remains usable: a later call opens new connections."""
        self._resources.clear()

    def __enter__(self) -> Self:
        """Return the client, which is closed at the end of the `with` block."""
        return self

    def __exit__(self, *error: object) -> None:
        """Close the client."""
        self.close()

    def _get_connections(self) -> tuple[Pools, threading.Lock]:
        """Return the connection pools, and the lock around the token function. Both are created on first use."""
        # Keep separate connections and locks for each process and socket class. A forked child must not share its
        # parent's sockets, or wait for a lock that a thread of the parent held. And after gevent's monkey-patching,
        # sockets and locks created earlier would block all greenlets.
        owner = (identify_process(), socket.socket)
        connections: tuple[Pools, threading.Lock] | None = self._resources.get(owner)
        if connections is None:
            pools = Pools(self._servers.proxies, self._ssl_context)
            # If two threads get here together, setdefault() gives both the same pools and lock.
            connections = self._resources.setdefault(owner, (pools, threading.Lock()))
        return connections

    def _run(self, call: Call) -> JsonObject:
        """Attempt a call until it succeeds, and return the response. Raises the call's error if it gives up."""
        pools, token_lock = self._get_connections()
        while (pause := call.plan()) is not None:
            _sleep_before_attempt(call, pause)
            try:
                self._renew_token(call, token_lock)
            except Exception as error:
                raise_if_from_signal(error)
                call.fail(error)
                continue
            response = pools.attempt(call)
            if response is not None:
                return response
        raise call.error()

    def _renew_token(self, call: Call, lock: threading.Lock) -> None:
        """Call the token function if a new token is needed. Other threads wait for the result of that one call."""
        while not lock.acquire(timeout=min(STEP_SECONDS, call.time_left())):
            if not call.time_left():
                raise TimeoutError
        try:
            if self._tokens.is_due():
                self._tokens.store(self._tokens.fetch())
        except Exception as error:
            raise_if_from_signal(error)
            self._tokens.fall_back(error)
        finally:
            lock.release()


def _sleep_before_attempt(call: Call, seconds: float) -> None:
    """Sleep in short steps, and return early if the call times out or is closed."""
    resume_at = time.monotonic() + seconds
    while True:
        step = min(STEP_SECONDS, call.time_left(), resume_at - time.monotonic())
        if step <= 0:
            return
        time.sleep(step)


class _Iterator(Reader[Item]):
    """Base class of the blocking iterators. It polls whenever the application asks for an item and none is buffered."""

    def _open(self, client: Client, timeout: float) -> Self:
        """Attach this iterator to a client, and wait for the response to the first poll."""
        self._client = client
        self._in_use = threading.Lock()
        # The background thread that polls for get(timeout).
        self._poller: threading.Thread | None = None
        # The response or the error of the latest poll, until get() consumes it.
        self._outcome: JsonObject | Exception | None = None

        call = client._prepare_poll(self._target, self._position, timeout)
        self._receive(client._run(call))
        return self

    def get(self, timeout: float | None = None) -> Item | None:
        """Return the next item, or None after close().

        Raises TimeoutError if no item arrives within `timeout` seconds. No item is lost on a timeout.
        """
        # Refuse concurrent calls instead of waiting for the lock. A waiting thread may be one that the application has
        # abandoned after a timeout, and messages returned to that thread would be lost.
        if not self._in_use.acquire(blocking=False):
            raise RuntimeError(
                'another thread is already waiting for this subscription. For a time limit, use '
                'get(timeout), and with asyncio, use carillon.aio.AsyncClient'
            )
        try:
            deadline = math.inf if timeout is None else time.monotonic() + timeout
            item = self._dequeue()
            while item is None and not self._closed:
                self._advance(deadline)
                item = self._dequeue()
            return item
        finally:
            self._in_use.release()

    def _advance(self, deadline: float) -> None:
        """Take one step towards the next poll response: wait for the running poll, process its result, or start one."""
        if self._poller and self._poller.is_alive():
            if time.monotonic() >= deadline:
                raise TimeoutError('nothing has arrived within the timeout')
            self._poller.join(min(STEP_SECONDS, min(deadline, self._wake_at) - time.monotonic()))
        elif self._outcome is not None:
            outcome = self._outcome
            self._outcome = None
            if isinstance(outcome, Exception):
                raise outcome
            self._receive(outcome)
        elif min(deadline, self._wake_at) == math.inf:
            self._poll()
        else:
            # Poll in a background thread, which keeps running after get() has timed out. If the poll were aborted
            # instead, a caller with a short timeout would never receive a response.
            self._poller = threading.Thread(target=self._poll, name='carillon-poll', daemon=True)
            self._poller.start()

    def _poll(self) -> None:
        """Poll until a node responds or the iterator is closed, and store the response or the error in `_outcome`."""
        wait = 0 if self._is_behind else self._client._poll_timeout
        call = self._client._prepare_poll(self._target, self._position, math.inf, wait)
        call.is_closed = lambda: self._closed
        try:
            self._outcome = self._client._run(call)
        except Exception as error:
            self._outcome = error

    def close(self) -> None:
        """End the iteration. Any thread or signal handler may call this."""
        self._closed = True

    def __next__(self) -> Item:
        item = self.get()
        if item is None:
            raise StopIteration
        return item

    def __iter__(self) -> Self:
        return self

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()


class Subscription(EventReader, _Iterator[Event]):
    """An iterator of Message and Gap events, for use by one thread.

    The iteration ends only when close() is called, and raises RefusedError if the client loses access.

    `cursor` advances only when you request the next event. After an exception or a `break`, a subscription from it
    therefore repeats the current event. Inside the loop, save the message's `id` instead.
    """


class Watcher(OccupancyReader, _Iterator[OccupancyEvent]):
    """An iterator of the present occupancy and then of its changes, for use by one thread.

    Events alternate for each name, also across outages. The iteration ends only when close() is called, and raises
    RefusedError if the client loses access.
    """


class Presence(RoomReader, _Iterator[Change]):
    """An iterator of the changes to a room's member list, for use by one thread.

    The first Change describes the initial list. This client stays in the room only while the application keeps
    iterating: it drops out if processing one change takes longer than 40 seconds. The iteration ends only when close()
    is called, and raises RefusedError if the client loses access.

    `members` maps each id to its info, and `states` maps each id to its state. In a large room, only `count` is set.
    """

    def update(self, state: object, timeout: float = 30) -> None:
        """Replace this member's state, which everyone watching the room can see.

        `state` is a dict whose JSON has at most 512 bytes. Raises the same errors as publish().
        """
        call = self._client._prepare_state(self._target, state, timeout)
        response = self._client._run(call)
        version = int(response['versions'][0])
        self._state = (version, self._client._to_plain(state))

    def close(self) -> None:
        """End the iteration, and leave the room. Returns when a node has confirmed the leave, or after 3 seconds."""
        if self._closed:
            return
        self._closed = True
        if 'member' in self._target:
            # If the leave is lost, the member's presence expires.
            with contextlib.suppress(CarillonError):
                self._client._run(self._client._prepare_leave(self._target, LEAVE_SECONDS))

    def _resend_state(self, state: object, version: int) -> None:
        with contextlib.suppress(CarillonError):
            self._client._run(self._client._prepare_state(self._target, state, LEAVE_SECONDS, version))

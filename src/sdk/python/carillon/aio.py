"""The asyncio client. It requires aiohttp, which is installed with this package's `asyncio` extra."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import inspect
import math
import time
import uuid
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine, Generator, Iterable
from typing import (
    Any,
    Self,
    TypeVar,
)

import aiohttp

from ._arguments import Names, Users, check_publish_options, check_text, check_timeout
from ._base import MAX_PAGE_MESSAGES, Ban, BaseClient, BatchItem, describe_channels, read_confirmation
from ._batching import Batcher
from ._blocking import Client
from ._failover import Call
from ._json import Dumps, JsonObject, encode
from ._publishing import ForbiddenRetries
from ._queue import Batch, Refusals, copy_item
from ._readers import LEAVE_SECONDS, Event, EventReader, Item, OccupancyReader, Reader, RoomReader, read_history
from ._stream_reader import StreamReader
from ._stream_writer import CANCEL_PREFIX, CANCELLATION_SECONDS, StreamWriter
from ._tokens import Tokens
from ._types import (
    CarillonError,
    Change,
    History,
    Message,
    Occupancy,
    OccupancyEvent,
    PartialBatchError,
    Published,
    Purged,
    RefusedError,
    Revoked,
)

__all__ = [
    'AsyncClient',
    'AsyncPresence',
    'AsyncPublishQueue',
    'AsyncStreamWriter',
    'AsyncSubscription',
    'AsyncWatcher',
]

_Result = TypeVar('_Result')

# The maximum number of concurrent calls of publish_batch(), so that a burst of tasks does not open one connection per
# task. Reads and presence requests have a separate limit of the same size, so that they never wait behind publishes.
_MAX_CONCURRENT_REQUESTS = 16
# Subscriptions share one poll up to this many channels and patterns, which is within a node's limits. Further
# subscriptions start another poll.
_MAX_POLL_CHANNELS = 1000
# A subscription with this many unprocessed poll responses stops being polled until the application has processed them.
_MAX_PAGES_AHEAD = 32
# A new subscription restarts the shared long poll after this delay, so that several new subscriptions cause only one
# restart.
_JOIN_SECONDS = 0.05
# The longest delay of a timer. A wait without a deadline sets one timer after another.
_MAX_TIMER_SECONDS = 3600


class AsyncClient(BaseClient):
    """An asyncio client that all tasks can share. Its methods have the arguments, results and errors of Client's.

    - The token function may be async.
    - Subscriptions share one long poll. At high message rates, one subscription with many channels is more efficient.
    - Successive event loops, such as one `asyncio.run` per Celery task, can share a client. If you close a loop
      manually, run `loop.shutdown_asyncgens()` first.
    """

    async def publish(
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
        """Publish a message, like Client.publish().

        Concurrent calls share requests, and are stored in the order of the calls. Each keeps its own result, error and
        timeout. If the task is cancelled, the message may or may not be stored.

        - A call begins when it is awaited or its task starts. Do not change the message before then.
        - A call that is cancelled or raises UnknownOutcomeError may still be stored after later ones. Give it a `key`
          if you plan to retry.
        - Limit a call with `timeout` instead of `asyncio.wait_for`. A cancellation does not tell the client that a node
          hangs, so later calls would try that node again.
        - A call waits for the earlier ones, so a hung node delays all by about `attempt_timeout`. A call that needs
          more `min_replicas` than there are nodes delays the others until its timeout, so give such messages their own
          client.
        - Calls of publish_batch() and ephemeral messages are not part of this order.
        """
        check_publish_options(timeout, min_replicas, ttl, traceparent, ephemeral)
        item = self._encode_item(channel, message, key, ttl, traceparent)
        loop_state = await self._get_loop_state()
        batcher = loop_state.ephemeral_batcher if ephemeral else loop_state.batcher
        return await batcher.publish(item, timeout, min_replicas)

    async def publish_batch(
        self,
        messages: Iterable[BatchItem],
        timeout: float = 30,
        min_replicas: int = 1,
        *,
        ttl: float | None = None,
        traceparent: str | None = None,
        ephemeral: bool = False,
    ) -> list[Published]:
        """Publish up to 1,000 messages, like Client.publish_batch(). The request does not wait for other publishes."""
        return await self._publish_batch(
            messages, timeout, min_replicas, ttl=ttl, traceparent=traceparent, ephemeral=ephemeral
        )

    async def _publish_batch(self, messages: Iterable[BatchItem], *args: Any, **options: Any) -> list[Published]:
        """Publish a batch for the application or for a queue. The arguments are those of _prepare_publish()."""
        call = self._prepare_publish(messages, *args, **options)
        loop_state = await self._get_loop_state()
        if not call:
            return []
        response = await loop_state.run(call, loop_state.publish_slots)
        return call.read_results(response)

    def publish_queue(
        self, timeout: float = 30, min_replicas: int = 1, *, ttl: float | None = None, linger: float = 0
    ) -> AsyncPublishQueue:
        """Return a queue for the running event loop, like Client.publish_queue(). Use it with `async with`."""
        check_publish_options(timeout, min_replicas, ttl)

        def publish_batch(batch: list[BatchItem], retries: ForbiddenRetries) -> Awaitable[object]:
            return self._publish_batch(batch, timeout, min_replicas, ttl=ttl, forbidden_retries=retries)

        return AsyncPublishQueue(publish_batch, self._dumps, linger)

    @contextlib.asynccontextmanager
    async def write_stream(
        self, channel: str, *, merge: float = 0.1, cancellable: bool = True
    ) -> AsyncIterator[AsyncStreamWriter]:
        """Write a resumable stream for the duration of an `async with` block, like Client.write_stream().

        If the stream is cancelled or otherwise stops, whatever the block awaits is cancelled, and the block raises the
        stream's error. As with asyncio.timeout(), a generator must therefore not yield inside the block. Closing the
        client does not end the stream.
        """
        loop_state = await self._get_loop_state()
        interrupter = _Interrupter(loop_state.loop)
        writer = loop_state.stream_client._open_stream(channel, merge, cancellable, interrupter.interrupt_soon)
        is_complete = False
        try:
            writer.write('')  # Raises if the stream is already cancelled.
            yield AsyncStreamWriter(writer)
            is_complete = True
        except asyncio.CancelledError:
            # If only the stream has cancelled the task, the stream's error is raised below instead.
            if not interrupter.is_only_canceller():
                raise
        except Exception:
            # Prefer the stream's error. The block's error may be a mere consequence, such as the ExceptionGroup of a
            # TaskGroup whose task has called write().
            if writer._error:
                raise writer._error  # noqa: B904 - The block's error is the context of this error, but not its cause.
            raise
        finally:
            interrupter.leave_block()
            finished = writer._close(is_complete)
            await asyncio.shield(asyncio.wrap_future(finished))
        if writer._error:
            raise writer._error

    async def read_stream(self, channel: str, start_timeout: float = 30) -> AsyncGenerator[Any, None]:
        """Read a resumable stream with `async for`, like Client.read_stream()."""
        reader = StreamReader(channel, start_timeout)
        async with self.subscribe(channel, 'earliest', on_caught_up=reader.record_caught_up) as subscription:
            while reader.has_more():
                try:
                    event = await subscription.get(reader.time_left())
                    chunks = reader.handle_event(event)
                except TimeoutError:
                    # The writer is silent, or else the subscription's node hangs. Ask for newer messages to find out.
                    recent_start = reader.recent_start()
                    recent = await self._try_history(channel, recent_start) if recent_start else None
                    newer = await self._try_history(channel, subscription.cursor)
                    chunks = reader.check(newer, recent)
                for chunk in chunks:
                    yield chunk

    async def _try_history(self, channel: str, cursor: str) -> History | None:
        """Return a channel's messages after `cursor`, or None if that fails. Tries each server once."""
        try:
            return await self.history(channel, cursor, 0)
        except CarillonError:
            return None

    async def cancel_stream(self, channel: str, timeout: float = 30) -> None:
        """Cancel the stream on `channel`, like Client.cancel_stream()."""
        check_text('channel', channel)
        await self.publish(channel, {'cancel': True}, timeout=timeout)
        await self.publish(CANCEL_PREFIX + channel, {'cancel': True}, timeout=timeout, ttl=CANCELLATION_SECONDS)

    def subscribe(
        self,
        channels: Names = (),
        start: str = 'now',
        timeout: float = 30,
        *,
        patterns: Names = (),
        on_caught_up: Callable[[], object] | None = None,
        on_expired: Callable[[Message], object] | None = None,
    ) -> AsyncSubscription:
        """Subscribe to channels, like Client.subscribe().

        Use the result with `async with` or `await`. Both wait until a node has confirmed the subscription.
        """
        subscription = AsyncSubscription(describe_channels(channels, patterns), start, on_caught_up, on_expired)
        return subscription._bind(self, timeout)

    async def history(
        self, channels: Names = (), start: str = 'earliest', timeout: float = 30, *, patterns: Names = ()
    ) -> History:
        """Return the retained messages of the given channels, like Client.history()."""
        target = describe_channels(channels, patterns)
        loop_state = await self._get_loop_state()
        page = await loop_state.run(self._prepare_poll(target, start, timeout))
        pages = [page]
        while page.get('more'):
            page = await loop_state.run(self._prepare_poll(target, page['cursor'], timeout))
            pages.append(page)
        return read_history(pages)

    def presence(self, room: str, member: str | None = None, info: object = None, timeout: float = 30) -> AsyncPresence:
        """Watch or join a presence room, like Client.presence().

        Use the result with `async with` or `await`. Both wait for the first member list.
        """
        presence = AsyncPresence(self._describe_room(room, member, info))
        return presence._bind(self, timeout)

    async def occupancy(self, channels: Names = (), users: Users = (), timeout: float = 30) -> Occupancy:
        """Return the number of subscribers of each channel and the status of each user, like Client.occupancy()."""
        call, read_response = self._prepare_occupancy(channels, users, timeout)
        loop_state = await self._get_loop_state()
        return read_response(await loop_state.run(call))

    def watch_channels(self, pattern: str, timeout: float = 30) -> AsyncWatcher:
        """Watch the channels of a pattern, like Client.watch_channels(). Use the result with `async with`."""
        return AsyncWatcher('channels', pattern)._bind(self, timeout)

    def watch_users(self, timeout: float = 30) -> AsyncWatcher:
        """Watch the users of the tenant, like Client.watch_users(). Use the result with `async with`."""
        return AsyncWatcher('users')._bind(self, timeout)

    async def revoke(
        self,
        users: Users,
        timeout: float = 30,
        *,
        channels: Names | None = None,
        patterns: Names | None = None,
        ban: Ban = None,
    ) -> Revoked:
        """Remove users from channels, or revoke all their tokens, like Client.revoke()."""
        loop_state = await self._get_loop_state()
        response = await loop_state.run(self._prepare_revoke(users, channels, patterns, ban, timeout))
        return read_confirmation(Revoked, response)

    async def lift_ban(self, user: str | int, timeout: float = 30) -> Revoked:
        """Lift a user's ban, like Client.lift_ban()."""
        return await self.revoke(user, timeout, ban='lift')

    async def purge(self, channels: Names = (), *, patterns: Names = (), timeout: float = 30) -> Purged:
        """Remove the retained messages and last values of channels and patterns, like Client.purge()."""
        loop_state = await self._get_loop_state()
        response = await loop_state.run(self._prepare_purge(channels, patterns, timeout))
        return read_confirmation(Purged, response)

    async def close(self) -> None:
        """Close the client's subscriptions and connections in the running event loop, and leave its presence rooms.

        Unfinished calls raise UnreachableError, or UnknownOutcomeError for a publish that was already sent. The client
        remains usable: a later call opens new connections.
        """
        if loop_state := self._resources.get(asyncio.get_running_loop()):
            for reader in list(loop_state.readers):
                reader.close()
            await loop_state.lifetime.aclose()

    async def __aenter__(self) -> Self:
        """Return the client, which is closed at the end of the `async with` block."""
        return self

    async def __aexit__(self, *error: object) -> None:
        """Close the client."""
        await self.close()

    async def _get_loop_state(self) -> _LoopState:
        """Return the connections and subscriptions of the running event loop, creating them on first use.

        This lets an application create the client at import time, before a loop exists or the process forks. The method
        never suspends its task. Otherwise a concurrent publish could overtake the caller, or create a second state.
        """
        loop = asyncio.get_running_loop()
        if loop not in self._resources:
            created = _LoopState(self)
            self._resources[loop] = created
            created.spawn(self._clean_up_closed_loops())
            # Start the generator, so that the loop closes it at shutdown.
            await created.lifetime.asend(None)
        loop_state: _LoopState = self._resources[loop]
        return loop_state

    async def _clean_up_closed_loops(self) -> None:
        """Release the connections of event loops that were closed without a proper shutdown."""
        for loop in list(self._resources):
            if not loop.is_closed():
                continue
            # Another thread may be running this cleanup too, and may have removed the entry.
            abandoned = self._resources.pop(loop, None)
            if abandoned:
                await abandoned.lifetime.aclose()


class AsyncPublishQueue:
    """Publishes messages in order, from a background task. It has the methods and errors of `carillon.PublishQueue`."""

    def __init__(
        self,
        publish_batch: Callable[[list[BatchItem], ForbiddenRetries], Awaitable[object]],
        dumps: Dumps,
        linger: float,
    ) -> None:
        """Create a queue in the running event loop. Applications call AsyncClient.publish_queue() instead."""
        self._publish_batch = publish_batch
        self._dumps = dumps
        self._batch = Batch(linger)
        self._refusals = Refusals()
        self._forbidden_retries = ForbiddenRetries(self._batch.has_messages)
        # Set while a call waits for the queue. The batch is then sent without lingering.
        self._is_awaited = asyncio.Event()
        # The lock is fair, so calls that wait for a full queue keep their order.
        self._lock = asyncio.Lock()
        # The task ends when the queue is empty. A task that has failed is never replaced, and so keeps the first error.
        self._sender = asyncio.create_task(self._send())

    async def publish(self, channel: Names, message: object, key: str | None = None) -> None:
        """Queue a copy of a message. Waits only while the queue is full, and raises the error that has stopped it."""
        item = copy_item(channel, message, key, self._dumps)
        async with self._lock:
            # If the sending task has ended, _drain() does not wait, but raises the task's error if there is one.
            if self._sender.done() or not self._batch.has_room_for(item):
                await self._drain()
            self._batch.add(item)
            if self._sender.done():
                self._sender = asyncio.create_task(self._send())

    async def flush(self) -> None:
        """Wait until all queued messages are sent. Raises the first error."""
        async with self._lock:
            await self._drain()
            self._refusals.raise_first()

    async def _drain(self) -> None:
        """Wait until the sending task has emptied the queue. Cancelling the caller does not cancel that task."""
        self._is_awaited.set()
        try:
            await asyncio.shield(self._sender)
        finally:
            self._is_awaited.clear()

    async def _send(self) -> None:
        """Publish one batch after another, until the queue is empty or a request fails."""
        while True:
            if linger_seconds := self._batch.linger_left():
                with contextlib.suppress(asyncio.TimeoutError):
                    await asyncio.wait_for(self._is_awaited.wait(), linger_seconds)
            items = self._batch.drain()
            if not items:
                return
            await asyncio.create_task(self._publish_valid(items), context=self._batch.context)

    async def _publish_valid(self, items: list[BatchItem]) -> None:
        """Publish messages in order, except those that are refused."""
        batches = [items]
        while batches:
            batch = batches.pop(0)
            if self._refusals.refuse_known(batch):
                continue
            try:
                await self._publish_batch(batch, self._forbidden_retries)
            except (RefusedError, PartialBatchError) as error:
                batches = self._refusals.split_refused(batch, error) + batches

    async def __aenter__(self) -> AsyncPublishQueue:
        """Return the queue, which is flushed at the end of the `async with` block."""
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        """Flush the queue, unless that would delay a cancellation or a KeyboardInterrupt."""
        if error is None or isinstance(error, Exception):
            await self.flush()


class AsyncStreamWriter:
    """The writing end of a resumable stream. See `carillon.StreamWriter`."""

    def __init__(self, writer: StreamWriter) -> None:
        """Wrap a blocking writer. Applications call AsyncClient.write_stream() instead."""
        self._writer = writer

    async def write(self, chunk: object) -> None:
        """Append a string, or a copy of a dict. Waits only while 7,000 characters are unsent."""
        while has_room := self._writer._append(chunk):
            await asyncio.shield(asyncio.wrap_future(has_room))


class _Interrupter:
    """Cancels the current task when its stream stops, but only while the task is inside the write_stream() block."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        task = asyncio.current_task()
        if not task:
            raise RuntimeError('write_stream() must be used in a task')
        self._task = task
        self._is_inside_block = True
        self._has_cancelled = False

    def interrupt_soon(self) -> None:
        """Make the event loop cancel the task. Any thread may call this."""
        with contextlib.suppress(RuntimeError):  # The loop has been closed.
            self._loop.call_soon_threadsafe(self._interrupt)

    def _interrupt(self) -> None:
        # This runs while the task is suspended, so the CancelledError is raised inside the block and not after it.
        if self._is_inside_block:
            self._has_cancelled = self._task.cancel()

    def is_only_canceller(self) -> bool:
        """Return whether this object has cancelled the task, and the application has not cancelled the task too."""
        return self._has_cancelled and self._task.cancelling() <= 1

    def leave_block(self) -> None:
        """Prevent a later cancellation, and remove an earlier one from the task's count of cancellations."""
        self._is_inside_block = False
        if self._has_cancelled:
            self._task.uncancel()


class _StreamClient(Client):
    """The blocking client through which an AsyncClient writes its streams.

    Its threads keep sending heartbeats while the application blocks the event loop.
    """

    def __init__(self, client: AsyncClient, tokens: Tokens) -> None:
        # BaseClient.__init__() would create new state. This client instead shares the options, the health of the
        # servers, the retry budget and the producer ids with `client`. Only its connections are its own.
        self._servers = client._servers
        self._tokens = tokens
        self._path = client._path
        self._poll_timeout = client._poll_timeout
        self._ssl_context = client._ssl_context
        self._dumps = client._dumps
        self._producers = client._producers
        self._resources = {}


class _Iterator(Reader[Item]):
    """Base class of the asyncio iterators, which normally get their messages from a shared poll (`_Multiplexer`).

    An iterator sends a poll of its own only when it is opened, and after an error in the shared poll. If its event loop
    ends, the iterator is detached but keeps its cursor, and the next get() opens it again in the loop of that call.
    """

    def _bind(self, client: AsyncClient, timeout: float) -> Self:
        """Attach this iterator to a client. `timeout` limits the first poll, which opens the iterator."""
        check_timeout(timeout)
        self._client = client
        self._timeout = timeout
        self._loop_state: _LoopState | None = None
        self._is_open = False
        # What supplies this reader's next response: a `_Multiplexer`, a task that polls for this reader alone,
        # or None.
        self._source: _Multiplexer | asyncio.Task[None] | None = None
        self._error: Exception | None = None
        return self

    async def get(self, timeout: float | None = None) -> Item | None:
        """Return the next item, or None after close().

        Raises TimeoutError if no item arrives within `timeout` seconds. No item is lost on a timeout or a cancellation.
        If the subscription was not opened by `await` or `async with`, this call opens it first, which may take as long
        as the `timeout` of subscribe() or presence().
        """
        await self._open()
        deadline = math.inf if timeout is None else asyncio.get_running_loop().time() + timeout
        item = self._dequeue()
        while item is None and not self._closed:
            await self._wait(deadline)
            item = self._dequeue()
        return item

    def close(self) -> Awaitable[None]:
        """End the iteration immediately. For a room member, also leave the room in the background.

        Call this method in the event loop's thread; awaiting the result is optional. AsyncClient.close() waits until
        the room has been left.
        """
        self._closed = True
        self._detach()
        return _Done()

    async def _open(self) -> None:
        """Wait until the response to the first poll has arrived, or until the iterator is closed."""
        try:
            while not self._is_open and not self._closed:
                await self._wait(math.inf)
        except BaseException:
            # A node may already have added the member to its room. Leave now, because `async with` does not call
            # close() if entering the block fails.
            self._detach()
            raise

    async def _wait(self, deadline: float) -> None:
        """Make sure that a poll is running for this reader, and wait for its result or the loop time `deadline`."""
        loop = asyncio.get_running_loop()
        if not self._loop_state:
            self._loop_state = await self._client._get_loop_state()
            self._arrived = asyncio.Event()
            self._loop_state.readers.add(self)
        if self._loop_state.loop is not loop:
            raise RuntimeError('this subscription belongs to another event loop: read it there, or subscribe again')

        # Report the failure of the previous poll once. The next call polls again.
        if error := self._error:
            self._error = None
            raise error
        if not self._source:
            self._loop_state.join(self)

        if loop.time() >= deadline:
            raise TimeoutError('nothing has arrived within the timeout')
        self._arrived.clear()
        delay = min(deadline - loop.time(), self._wake_at - time.monotonic(), _MAX_TIMER_SECONDS)
        timer = loop.call_later(delay, self._arrived.set)
        try:
            await self._arrived.wait()
        finally:
            timer.cancel()

    def _detach(self) -> None:
        """Stop polling for this reader. If the reader has joined a presence room, leave the room."""
        loop_state = self._loop_state
        source = self._source
        self._loop_state = None
        self._source = None
        self._is_open = False
        if not loop_state or loop_state.loop.is_closed():
            return

        self._arrived.set()
        loop_state.readers.discard(self)
        if isinstance(source, _Multiplexer):
            source.remove(self)
        elif source:
            source.cancel()

        if 'member' in self._target:
            loop_state.leaving[self._target['presence_session']] = self._target
            loop_state.spawn(loop_state.leave(self._target))
            # Leaving ends a presence session for good, so joining again needs a new presence session id.
            self._target = {**self._target, 'presence_session': uuid.uuid4().hex}

    def _deliver(self, page: JsonObject) -> None:
        """Store a poll response, and wake get()."""
        self._receive(page)
        self._is_open = True
        self._arrived.set()

    def _on_poll_ended(self, source: object) -> None:
        """Record that the poll `source` has ended or was cancelled, and wake get() so that it starts a new poll."""
        if self._source is source:
            self._source = None
            self._arrived.set()

    def _poll_alone(self, loop_state: _LoopState) -> None:
        """Start a poll for this reader alone, so that its retries and token renewal do not delay other readers."""
        self._source = loop_state.spawn(self._poll_once(loop_state))
        self._source.add_done_callback(self._on_poll_ended)

    async def _poll_once(self, loop_state: _LoopState) -> None:
        """Get one poll response for this reader, and then join a shared poll. An error is stored for get()."""
        timeout = math.inf if self._is_open else self._timeout
        is_caught_up = self._is_open and not self._is_behind
        wait = self._client._poll_timeout if is_caught_up else 0
        try:
            call = self._client._prepare_poll(self._target, self._position, timeout, wait)
            page = await loop_state.run(call)
            self._deliver(page)
            # A watcher polls only when the application asks for an event.
            if not isinstance(self, AsyncWatcher):
                loop_state.join(self)
        except Exception as error:
            self._error = error

    async def __anext__(self) -> Item:
        item = await self.get()
        if item is None:
            raise StopAsyncIteration
        return item

    def __aiter__(self) -> Self:
        return self

    def __await__(self) -> Generator[Any, None, Self]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Self:
        await self._open()
        return self

    async def __aexit__(self, *error: object) -> None:
        self.close()


class AsyncSubscription(EventReader, _Iterator[Event]):
    """An asynchronous iterator of Message and Gap events.

    The iteration ends only when close() is called, and raises RefusedError if the client loses access.
    """


class AsyncWatcher(OccupancyReader, _Iterator[OccupancyEvent]):
    """An asynchronous iterator of the present occupancy and then of its changes. See `carillon.Watcher`."""


class AsyncPresence(RoomReader, _Iterator[Change]):
    """An asynchronous iterator of the changes to a room's member list.

    This client stays in the room until close() is called, even if the application does not iterate.
    """

    async def update(self, state: object, timeout: float = 30) -> None:
        """Replace this member's state, which everyone watching the room can see.

        `state` is a dict whose JSON has at most 512 bytes. Raises the same errors as publish().
        """
        call = self._client._prepare_state(self._target, state, timeout)
        loop_state = await self._client._get_loop_state()
        response = await loop_state.run(call)
        version = response['versions'][0]
        self._state = (version, self._client._to_plain(state))

    def _resend_state(self, state: object, version: int) -> None:
        if loop_state := self._loop_state:
            call = self._client._prepare_state(self._target, state, LEAVE_SECONDS, version)
            loop_state.spawn(loop_state.run(call))


class _Done:
    """An awaitable that is already finished. Unlike a coroutine, it causes no warning if nobody awaits it."""

    def __await__(self) -> Generator[Any, None, None]:
        yield from ()


class _Body:
    """A request body that tells the call when the connection is open, which is when aiohttp first reads the body.

    This class is not an asynchronous generator, because an event loop that shuts down closes all such generators while
    the last requests to leave rooms are still being sent.
    """

    def __init__(self, call: Call) -> None:
        self._call = call
        self._unread: bytes | None = call.body

    def __aiter__(self) -> _Body:
        return self

    async def __anext__(self) -> bytes:
        body = self._unread
        if body is None:
            raise StopAsyncIteration
        self._call.on_connected()
        self._unread = None
        return body


class _LoopState:
    """Owns everything that one client has started in one event loop: connections, tasks, readers and pending leaves."""

    def __init__(self, client: AsyncClient) -> None:
        self.client = client
        self.loop = asyncio.get_running_loop()
        self.http = _create_session(client)
        self._token_lock = asyncio.Lock()
        self.publish_slots = asyncio.Semaphore(_MAX_CONCURRENT_REQUESTS)
        self._other_slots = asyncio.Semaphore(_MAX_CONCURRENT_REQUESTS)
        self.lifetime = self._release_on_close()
        self.is_closed = False
        # Ephemeral messages have their own order, so that ordinary messages never wait for them.
        self.batcher = Batcher(client, self, ephemeral=False)
        self.ephemeral_batcher = Batcher(client, self, ephemeral=True)

        # The presence rooms that this client still has to leave, by presence session id.
        self.leaving: dict[str, JsonObject] = {}
        self.readers: set[_Iterator[Any]] = set()
        self.multiplexers: list[_Multiplexer] = []
        self.tasks: set[asyncio.Task[Any]] = set()

        # The application's token function may be a coroutine function, so it runs in this loop even for other threads.
        stream_tokens = client._tokens
        if client._tokens.can_renew:
            stream_tokens = Tokens(self._fetch_token_from_thread, same_user_as=client._tokens)
        self.stream_client = _StreamClient(client, stream_tokens)

    async def _fetch_token(self) -> object:
        """Call the application's token function, which may be synchronous or asynchronous."""
        token = self.client._tokens.fetch()
        if inspect.isawaitable(token):
            return await token
        return token

    def _fetch_token_from_thread(self) -> object:
        """Run the application's token function in the event loop, and block the calling thread until it returns."""
        future = asyncio.run_coroutine_threadsafe(self._fetch_token(), self.loop)
        return future.result(self.client._servers.attempt_timeout)

    async def _release_on_close(self) -> AsyncGenerator[None, None]:
        """Release everything that this object owns when this generator is closed.

        asyncio has no hook for the end of a loop, but asyncio.run() closes all asynchronous generators and waits for
        them.
        """
        try:
            yield
        finally:
            await self._close()

    async def _close(self) -> None:
        """Detach all readers, cancel all tasks, leave all presence rooms, and finally close the connections."""
        self.is_closed = True
        self.client._resources.pop(self.loop, None)
        async with self.http:
            for reader in list(self.readers):
                reader._detach()
            if self.loop.is_closed():
                return
            for task in self.tasks:
                task.cancel()
            leaves = [self.leave(room) for room in self.leaving.values()]
            await asyncio.gather(*self.tasks, *leaves, return_exceptions=True)

    async def leave(self, room: JsonObject) -> None:
        """Leave a presence room. If this task is cancelled, _close() repeats the request."""
        with contextlib.suppress(CarillonError):
            call = self.client._prepare_leave(room, LEAVE_SECONDS)
            # Unlike run(), _retry() also works while the client closes.
            await self._retry(call, self._other_slots)
        del self.leaving[room['presence_session']]

    async def run(self, call: Call, slots: asyncio.Semaphore | None = None) -> JsonObject:
        """Return the response to a call, or raise if the client closes. `slots` limits the concurrent requests."""
        call.is_closed = lambda: self.is_closed
        if slots is None:
            # Give a long poll its own semaphore, because it would hold a slot of the shared semaphore for too long.
            slots = asyncio.Semaphore() if call.wait else self._other_slots
        return await self._retry(call, slots)

    async def _retry(self, call: Call, slots: asyncio.Semaphore) -> JsonObject:
        """Attempt a call until it succeeds, and return the response. Raises the call's error if it gives up."""
        while (pause := call.plan()) is not None:
            attempt = self.spawn(self._attempt(call, pause, slots))
            try:
                response = await self._wait_for_attempt(call, attempt)
                if response is not None:
                    return response
            except Exception as error:
                call.fail(error)
            finally:
                attempt.cancel()
        raise call.error()

    async def _wait_for_attempt(self, call: Call, attempt: asyncio.Task[JsonObject | None]) -> JsonObject | None:
        """Return the result of an attempt. Raises TimeoutError if the attempt runs out of time or is cancelled."""
        # Wait in a loop instead of using wait_for(): the attempt's deadline moves while it runs, and before Python
        # 3.12 wait_for() can swallow a cancellation.
        while not attempt.done() and call.time_left():
            timeout = min(call.time_left(), self.client._servers.attempt_timeout)
            await asyncio.wait([attempt], timeout=timeout)
        if not attempt.done() or attempt.cancelled():
            raise TimeoutError('the attempt was cancelled')
        return attempt.result()

    async def _attempt(self, call: Call, pause: float, slots: asyncio.Semaphore) -> JsonObject | None:
        """Wait for `pause` seconds and a free slot, and send the request once. Return None if the attempt fails."""
        if pause:
            await asyncio.sleep(pause)
        must_queue = slots.locked()
        async with slots:
            if self.client._tokens.is_due():
                await self._renew_token(call.token_context)
            if must_queue and not call.wait and call.drop_if_late():
                return None
            if not call.prepare_attempt():
                return None
            response, body = await self._post(call)
        return call.finish(response.status, response.headers, body)

    async def _renew_token(self, context: contextvars.Context | None) -> None:
        """Call the token function if a new token is needed. Other tasks wait for the result of that one call."""
        tokens = self.client._tokens
        async with self._token_lock:
            try:
                if tokens.is_due():
                    fetching = self.spawn(self._fetch_token(), context) if context is not None else self._fetch_token()
                    tokens.store(await fetching)
            except Exception as error:
                tokens.fall_back(error)

    async def _post(self, call: Call) -> tuple[aiohttp.ClientResponse, bytes]:
        """Send the request to the server that the call chooses, and return the response with its whole body."""
        headers = call.start()
        request = self.http.post(
            call.url + call.path,
            data=_Body(call),
            headers=headers,
            allow_redirects=False,
            proxy=self.client._servers.proxies[call.url],
            timeout=aiohttp.ClientTimeout(connect=call.connect_timeout),
        )
        chunks = []
        async with request as response:
            async for chunk in response.content.iter_any():
                call.on_received(len(chunk))
                chunks.append(chunk)
        return response, b''.join(chunks)

    def join(self, reader: _Iterator[Any]) -> None:
        """Start polling for a reader.

        An open subscription or room joins a shared poll. An occupancy watcher, or a reader that is not open yet, polls
        alone.
        """
        if not reader._is_open or isinstance(reader, AsyncWatcher):
            reader._poll_alone(self)
            return
        size = len(reader._target['channels']) + len(reader._target.get('patterns', ()))
        multiplexer = self._find_multiplexer(size)
        reader._source = multiplexer
        multiplexer.add(reader, size)

    def _find_multiplexer(self, size: int) -> _Multiplexer:
        """Return the first shared poll with capacity for `size` more channels and patterns, or start a new one."""
        for multiplexer in self.multiplexers:
            if sum(multiplexer.sizes.values()) + size <= _MAX_POLL_CHANNELS:
                return multiplexer
        return _Multiplexer(self)

    def spawn(
        self, work: Coroutine[Any, Any, _Result], context: contextvars.Context | None = None
    ) -> asyncio.Task[_Result]:
        """Start a task that is cancelled when the client or its loop closes. An unretrieved exception is not logged."""
        # Bypass the loop's task factory. An eager task would run before its creator has recorded what it needs.
        task = asyncio.Task(work, loop=self.loop, context=context)
        self.tasks.add(task)
        task.add_done_callback(self._forget_task)
        return task

    def _forget_task(self, task: asyncio.Task[Any]) -> None:
        """Release a finished task, and keep asyncio from logging "Task exception was never retrieved" for it."""
        self.tasks.discard(task)
        if not task.cancelled():
            task.exception()


def _create_session(client: AsyncClient) -> aiohttp.ClientSession:
    """Create the connection pool of a client. It has no size limit, because semaphores limit the requests."""
    # Keep DNS results for longer than one round of attempts at all servers. Before version 3.10, aiohttp moves on to a
    # host's next address only at the next attempt, and only if the host is still in its DNS cache.
    round_seconds = math.ceil(client._servers.attempt_timeout * len(client._servers.urls))
    options: dict[str, Any] = {'limit': 0, 'ttl_dns_cache': round_seconds + 10}
    if client._ssl_context:
        options['ssl'] = client._ssl_context
    return aiohttp.ClientSession(connector=aiohttp.TCPConnector(**options))


class _Multiplexer:
    """Serves many subscriptions (readers) with one shared long poll.

    Each reader is polled from its own cursor, so a poll can be aborted at any time without losing messages. Adding a
    reader aborts the waiting poll. The poll after that returns immediately and is never aborted, so that a steady
    supply of new readers cannot starve the existing ones.
    """

    def __init__(self, loop_state: _LoopState) -> None:
        self._loop_state = loop_state
        # The readers in the order in which they are polled, each with its number of channels and patterns.
        self.sizes: dict[_Iterator[Any], int] = {}
        self._poll: asyncio.Task[JsonObject] | None = None
        # True if the running poll lets the node wait for messages.
        self._is_long_poll = False
        # True if the running poll is out of date, because a reader has been added or a member has left its room.
        self._has_changed = False

        loop_state.multiplexers.append(self)
        task = loop_state.spawn(self._run())
        task.add_done_callback(self._end)

    def add(self, reader: _Iterator[Any], size: int) -> None:
        """Include a reader, which has `size` channels and patterns, from the next poll on."""
        self.sizes[reader] = size
        self._replace_poll(_JOIN_SECONDS)

    def remove(self, reader: _Iterator[Any]) -> None:
        """Stop polling for a reader. The multiplexer ends with its last reader."""
        del self.sizes[reader]
        if self._poll and not self.sizes:
            self._poll.cancel()
        elif 'member' in reader._target:
            # Restart the poll, because it keeps this member in its room for as long as it is open.
            self._replace_poll(0)

    def _replace_poll(self, delay: float) -> None:
        """Abort a running long poll after `delay` seconds, so that the next poll has the current readers."""
        if self._poll and self._is_long_poll and not self._has_changed:
            self._loop_state.loop.call_later(delay, self._poll.cancel)
        self._has_changed = True

    async def _run(self) -> None:
        """Send one poll after another, for as long as there are readers."""
        while readers := list(self.sizes):
            is_any_behind = any(reader._is_behind for reader in readers)
            self._is_long_poll = not self._has_changed and not is_any_behind
            self._has_changed = False

            call = self._prepare_poll(readers)
            # With a semaphore of its own, the shared poll waits for no other request.
            self._poll = self._loop_state.spawn(self._loop_state.run(call, asyncio.Semaphore()))
            await asyncio.wait([self._poll])
            if self._poll.cancelled():
                continue
            error = self._poll.exception()
            if isinstance(error, RefusedError) and len(readers) == 1:
                self._refuse(readers[0], error)
            else:
                self._distribute(readers, self._poll.result())

    def _refuse(self, reader: _Iterator[Any], error: RefusedError) -> None:
        """Pass a refusal to the only reader of the refused poll."""
        if reader._source is self:
            del self.sizes[reader]
            reader._error = error
            reader._on_poll_ended(self)

    def _prepare_poll(self, readers: list[_Iterator[Any]]) -> Call:
        """Return the call that polls for all `readers`. The response identifies each reader by its index."""
        client = self._loop_state.client
        wait = client._poll_timeout if self._is_long_poll else 0
        subscriptions = []
        for index, reader in enumerate(readers):
            subscriptions.append({**reader._target, 'subscription': index, 'from': reader._position})
        body = encode({'subscriptions': subscriptions, 'timeout': wait, 'limit': MAX_PAGE_MESSAGES, 'compact': 1})
        return client._prepare_call('/poll', body, ['frames'], math.inf, wait=wait)

    def _end(self, task: asyncio.Task[None]) -> None:
        """Release the remaining readers when the polling task has failed or was cancelled.

        Unlike a `finally` block, this callback also runs if the task is cancelled before it starts.
        """
        self._loop_state.multiplexers.remove(self)
        for reader in self.sizes:
            if task.cancelled():
                # The loop may be shutting down, so start nothing until the application asks.
                reader._on_poll_ended(self)
            else:
                # Let each reader poll alone, so that only the readers at fault receive an error.
                reader._poll_alone(self._loop_state)

    def _distribute(self, readers: list[_Iterator[Any]], response: JsonObject) -> None:
        """Pass each reader its part of a shared poll's response.

        A reader's frames are consecutive, and end with either a heartbeat that carries its new cursor, or an error.
        """
        if response.get('moved'):
            # The node has too many subscribers, and asks this client to move to another node.
            self._loop_state.client._servers.rotate()

        page: JsonObject = {'messages': []}
        for frame in response['frames']:
            reader = readers[frame['subscription']]
            if reader._source is not self:
                continue  # The reader has left this multiplexer while the poll was running.
            if frame['type'] == 'message':
                page['messages'].append(frame)
            elif frame['type'] == 'gap':
                page.update(gap=True, reason=frame['reason'])
            elif frame['type'] == 'error':
                del self.sizes[reader]
                reader._poll_alone(self._loop_state)
            elif frame['type'] == 'heartbeat':
                self._deliver(reader, {**page, **frame})
                page = {'messages': []}

    def _deliver(self, reader: _Iterator[Any], page: JsonObject) -> None:
        """Pass a reader its page, and stop polling for the reader if the application has fallen too far behind."""
        reader._deliver(page)
        size = self.sizes.pop(reader)
        if reader._pages_ahead >= _MAX_PAGES_AHEAD:
            reader._source = None
        else:
            # Put the reader at the end of the polling order, because a full response leaves out the last readers.
            self.sizes[reader] = size

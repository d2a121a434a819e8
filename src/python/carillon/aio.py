"""The asyncio client. It requires aiohttp, which is installed with this package's `asyncio` extra."""
from __future__ import annotations

import asyncio
import contextlib
import inspect
import math
import uuid
from typing import Any, AsyncGenerator, AsyncIterator, Awaitable, Callable, Generator, Iterable, TypeVar

import aiohttp

from ._base import PAGE_MESSAGES, Ban, BaseClient, BatchItem, Names, Users, describe_channels
from ._blocking import Client
from ._failover import Call
from ._json import Dumps, JsonObject, encode
from ._queue import Batch, copy_item
from ._readers import LEAVE_SECONDS, Event, EventReader, Item, OccupancyReader, Reader, RoomReader, read_history
from ._stream_reader import StreamReader
from ._stream_writer import CANCEL_PREFIX, CANCELLATION_SECONDS, StreamWriter
from ._tokens import Tokens
from ._types import CarillonError, Change, History, Occupancy, OccupancyEvent, Published, Purged, Revoked

__all__ = ['AsyncClient', 'AsyncPresence', 'AsyncPublishQueue', 'AsyncStreamWriter', 'AsyncSubscription', 'AsyncWatcher']

_Self = TypeVar('_Self', bound='_Iterator[Any]')

# The maximum number of concurrent publishes, so that a burst of tasks does not open one connection per task. Reads and
# presence requests have a separate limit of the same size, so that they never wait behind publishes.
_CONCURRENT_REQUESTS = 16
# Subscriptions share one poll up to this many channels and patterns, which is within a node's limits. Further subscriptions
# start another poll.
_FEED_CHANNELS = 1000
# A subscription with this many unprocessed poll responses stops being polled until the application has processed them.
_PAGES_AHEAD = 32
# A new subscription restarts the shared long poll after this delay, so that several new subscriptions cause only one
# restart.
_JOIN_SECONDS = 0.05


class AsyncClient(BaseClient):
    """An asyncio client that all tasks can share. Its methods have the same arguments, results and errors as Client's."""

    async def publish(self, channel: Names, message: object, key: str | None = None, timeout: float = 30,
                      min_replicas: int = 1, *, ttl: float | None = None, traceparent: str | None = None) -> Published:
        """Publish a message, like Client.publish(). If the task is cancelled, the message may or may not be stored."""
        batch = [(channel, message, key)]
        return (await self.publish_batch(batch, timeout, min_replicas, ttl=ttl, traceparent=traceparent))[0]

    async def publish_batch(self, messages: Iterable[BatchItem], timeout: float = 30, min_replicas: int = 1, *,
                            ttl: float | None = None, traceparent: str | None = None) -> list[Published]:
        call = self._prepare_publish(messages, timeout, min_replicas, ttl, traceparent)
        loop_state = await self._get_loop_state()
        return call.read_results(await loop_state.run(call, loop_state.publish_turns)) if call else []

    def publish_queue(self, timeout: float = 30, min_replicas: int = 1, *, ttl: float | None = None,
                      linger: float = 0) -> AsyncPublishQueue:
        """Return a queue for the running event loop, like Client.publish_queue(). Use it with `async with`."""
        return AsyncPublishQueue(lambda batch: self.publish_batch(batch, timeout, min_replicas, ttl=ttl), self._dumps, linger)

    @contextlib.asynccontextmanager
    async def write_stream(self, channel: str, *, merge: float = 0.1,
                           cancellable: bool = True) -> AsyncIterator[AsyncStreamWriter]:
        """Write a resumable stream for the duration of an `async with` block, like Client.write_stream().

        If the stream is cancelled or a publish fails, whatever the block awaits is cancelled, and the block raises the
        stream's error. As with asyncio.timeout(), a generator must therefore not yield inside the block. Closing the client
        does not end the stream.
        """
        loop_state = await self._get_loop_state()
        task: Any = asyncio.current_task()
        is_inside, is_interrupted, is_complete = True, False, False

        def interrupt() -> None:
            # This runs while the task is suspended, so the CancelledError is raised inside the block and not after it.
            nonlocal is_interrupted
            is_interrupted = is_inside and task.cancel()

        def on_stop() -> None:
            with contextlib.suppress(RuntimeError):  # The loop has been closed.
                loop_state.loop.call_soon_threadsafe(interrupt)

        writer = loop_state.blocking._open_stream(channel, merge, cancellable, on_stop)
        try:
            writer.write('')  # Raises if the stream is already cancelled.
            yield AsyncStreamWriter(writer)
            is_complete = True
        except asyncio.CancelledError:
            # From Python 3.11 on, a task counts its cancellations, which shows whether the application has cancelled it too.
            if not is_interrupted or getattr(task, 'cancelling', lambda: 1)() > 1:
                raise
        finally:
            is_inside = False
            if is_interrupted and hasattr(task, 'uncancel'):
                task.uncancel()
            await asyncio.shield(asyncio.wrap_future(writer._close(is_complete)))
        if writer._error:
            raise writer._error

    async def read_stream(self, channel: str, start_timeout: float = 30) -> AsyncIterator[Any]:
        """Read a resumable stream with `async for`, like Client.read_stream()."""
        reader = StreamReader(channel, start_timeout)
        async with self.subscribe(channel, 'earliest') as subscription:
            while reader.has_more():
                try:
                    chunks = reader.take(await subscription.get(reader.time_left()))
                except TimeoutError:
                    try:
                        chunks = reader.check(await self.history(channel, subscription.cursor, 0))
                    except CarillonError:
                        chunks = reader.check(None)
                for chunk in chunks:
                    yield chunk

    async def cancel_stream(self, channel: str, timeout: float = 30) -> None:
        await self.publish(channel, {'cancel': True}, timeout=timeout)
        await self.publish(CANCEL_PREFIX + channel, {'cancel': True}, timeout=timeout, ttl=CANCELLATION_SECONDS)

    def subscribe(self, channels: Names = (), start: str = 'now', timeout: float = 30, *, patterns: Names = (),
                  on_caught_up: Callable[[], object] | None = None) -> AsyncSubscription:
        """Subscribe to channels, like Client.subscribe().

        Use the result with `async with` or `await`. Both wait until a node has confirmed the subscription.
        """
        return AsyncSubscription(describe_channels(channels, patterns), start, on_caught_up)._bind(self, timeout)

    async def history(self, channels: Names = (), start: str = 'earliest', timeout: float = 30, *,
                      patterns: Names = ()) -> History:
        interest, loop_state = describe_channels(channels, patterns), await self._get_loop_state()
        pages = [await loop_state.run(self._prepare_poll(interest, start, timeout))]
        while pages[-1].get('more'):
            pages.append(await loop_state.run(self._prepare_poll(interest, pages[-1]['cursor'], timeout)))
        return read_history(pages)

    def presence(self, room: str, member: str | None = None, info: object = None, timeout: float = 30) -> AsyncPresence:
        """Watch or join a presence room, like Client.presence().

        Use the result with `async with` or `await`. Both wait for the first member list.
        """
        return AsyncPresence(self._describe_room(room, member, info))._bind(self, timeout)

    async def occupancy(self, channels: Names = (), users: Users = (), timeout: float = 30) -> Occupancy:
        call, read = self._prepare_occupancy(channels, users, timeout)
        return read(await (await self._get_loop_state()).run(call))

    def watch_channels(self, pattern: str, timeout: float = 30) -> AsyncWatcher:
        return AsyncWatcher('channels', pattern)._bind(self, timeout)

    def watch_users(self, timeout: float = 30) -> AsyncWatcher:
        return AsyncWatcher('users')._bind(self, timeout)

    async def revoke(self, user: str | int, timeout: float = 30, *, ban: Ban = None) -> Revoked:
        loop_state = await self._get_loop_state()
        response = await loop_state.run(self._prepare_revoke(user, ban, timeout))
        return Revoked(response['answered'], response['missing'], response.get('saved', []), response.get('unsaved', []))

    async def lift_ban(self, user: str | int, timeout: float = 30) -> Revoked:
        return await self.revoke(user, timeout, ban='lift')

    async def purge(self, channels: Names = (), *, patterns: Names = (), timeout: float = 30) -> Purged:
        loop_state = await self._get_loop_state()
        response = await loop_state.run(self._prepare_purge(channels, patterns, timeout))
        return Purged(response['answered'], response['missing'], response.get('saved', []), response.get('unsaved', []))

    async def close(self) -> None:
        """Close the client's subscriptions and connections in the running event loop, and leave its presence rooms.

        Unfinished calls raise UnreachableError, or UnknownOutcomeError for a publish that was already sent. The client
        remains usable: a later call opens new connections.
        """
        if loop_state := self._resources.get(asyncio.get_running_loop()):
            for reader in list(loop_state.readers):
                reader.close()
            await loop_state.lifetime.aclose()

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.close()

    async def _get_loop_state(self) -> _LoopState:
        """Return the connections and subscriptions of the running event loop, creating them on first use.

        This lets an application create the client at import time, before a loop exists or the process forks.
        """
        loop = asyncio.get_running_loop()
        if loop not in self._resources:
            # Clean up after event loops that were closed without a proper shutdown. Other threads may be running this
            # cleanup concurrently.
            for each in list(self._resources):
                if each.is_closed() and (abandoned := self._resources.pop(each, None)):
                    await abandoned.lifetime.aclose()
            self._resources[loop] = _LoopState(self)
            await self._resources[loop].lifetime.asend(None)
        loop_state: _LoopState = self._resources[loop]
        return loop_state


class AsyncPublishQueue:
    """Publishes messages in order, from a background task. Its methods and errors are those of `carillon.PublishQueue`."""

    def __init__(self, publish_batch: Callable[[list[BatchItem]], Awaitable[object]], dumps: Dumps, linger: float) -> None:
        self._publish_batch, self._dumps, self._batch = publish_batch, dumps, Batch(linger)
        # Set while a call waits for the queue. Lingering could then not fill the batch any further.
        self._is_awaited = asyncio.Event()
        # The lock is fair, so calls that wait for a full queue keep their order.
        self._turn = asyncio.Lock()
        # The task ends when the queue is empty. A task that has failed is never replaced, and so keeps the first error.
        self._sender = asyncio.create_task(self._send())

    async def publish(self, channel: Names, message: object, key: str | None = None) -> None:
        item = copy_item(channel, message, key, self._dumps)
        async with self._turn:
            if self._sender.done() or not self._batch.fits(item):
                await self._drain()
            self._batch.add(item)
            if self._sender.done():
                self._sender = asyncio.create_task(self._send())

    async def flush(self) -> None:
        async with self._turn:
            await self._drain()

    async def _drain(self) -> None:
        self._is_awaited.set()
        try:
            await asyncio.shield(self._sender)
        finally:
            self._is_awaited.clear()

    async def _send(self) -> None:
        while True:
            if seconds := self._batch.linger_left():
                with contextlib.suppress(asyncio.TimeoutError):
                    await asyncio.wait_for(self._is_awaited.wait(), seconds)
            if not (items := self._batch.take()):
                return
            await self._batch.context.run(lambda: asyncio.ensure_future(self._publish_batch(items)))

    async def __aenter__(self) -> AsyncPublishQueue:
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if error is None or isinstance(error, Exception):  # Do not delay a cancellation.
            await self.flush()


class AsyncStreamWriter:
    """The writing end of a resumable stream. See `carillon.StreamWriter`."""

    def __init__(self, writer: StreamWriter) -> None:
        self._writer = writer

    async def write(self, chunk: object) -> None:
        while room := self._writer._offer(chunk):
            await asyncio.shield(asyncio.wrap_future(room))


class _Iterator(Reader[Item]):
    """Base class of the asyncio iterators, which normally get their messages from a poll that they share (`_Feed`).

    An iterator sends a poll of its own only when it is opened, and after an error in the shared poll. If its event loop ends,
    the iterator is detached but keeps its cursor, and the next get() opens it again in the loop of that call.
    """

    def _bind(self: _Self, client: AsyncClient, timeout: float) -> _Self:
        self._client, self._timeout = client, timeout
        self._loop_state: _LoopState | None = None
        self._is_open = False
        # What supplies this reader's next response: a shared poll (`_Feed`), a task that polls for this reader alone, or
        # None.
        self._source: _Feed | asyncio.Task[None] | None = None
        self._error: Exception | None = None
        return self

    async def get(self, timeout: float | None = None) -> Item | None:
        """Return the next item, or None after close().

        Raises TimeoutError if no item arrives within `timeout` seconds. No item is lost on a timeout or a cancellation. If
        the subscription was not opened by `await` or `async with`, this call opens it first, which may take as long as the
        `timeout` of subscribe() or presence().
        """
        await self._open()
        end = math.inf if timeout is None else asyncio.get_running_loop().time() + timeout
        while (item := self._take()) is None and not self._closed:
            await self._wait(end)
        return item

    def close(self) -> Awaitable[None]:
        """End the iteration immediately. For a room member, also leave the room in the background.

        Call this method in the event loop's thread; awaiting the result is optional. AsyncClient.close() waits until the
        room has been left.
        """
        self._closed = True
        self._detach()
        return _Done()

    async def _open(self) -> None:
        try:
            while not self._is_open and not self._closed:
                await self._wait(math.inf)
        except BaseException:  # A node may have received the join, and `async with` will not call close().
            self._detach()
            raise

    async def _wait(self, end: float) -> None:
        """Make sure that a poll is running for this reader, and wait for its result, at most until the loop time `end`."""
        loop = asyncio.get_running_loop()
        if not self._loop_state:
            self._loop_state, self._arrived = await self._client._get_loop_state(), asyncio.Event()
            self._loop_state.readers.add(self)
        if self._loop_state.loop is not loop:
            raise RuntimeError('this subscription belongs to another event loop: read it there, or subscribe again')
        if self._error:
            error, self._error = self._error, None
            raise error
        if not self._source:
            self._loop_state.join(self)
        if loop.time() >= end:
            raise TimeoutError('nothing has arrived within the timeout')
        self._arrived.clear()
        timer = loop.call_later(min(end - loop.time(), 3600), self._arrived.set)
        try:
            await self._arrived.wait()
        finally:
            timer.cancel()

    def _detach(self) -> None:
        """Stop polling for this reader. If the reader has joined a presence room, leave the room."""
        loop_state, source = self._loop_state, self._source
        self._loop_state, self._source, self._is_open = None, None, False
        if not loop_state or loop_state.loop.is_closed():
            return
        self._arrived.set()
        loop_state.readers.discard(self)
        if isinstance(source, _Feed):
            source.remove(self)
        elif source:
            source.cancel()
        if 'member' in self._interest:
            loop_state.leaving[self._interest['presence_session']] = self._interest
            loop_state.spawn(loop_state.leave(self._interest))
            # Leaving ends a presence session for good, so joining again needs a new presence session id.
            self._interest = {**self._interest, 'presence_session': uuid.uuid4().hex}

    def _deliver(self, page: JsonObject) -> None:
        self._receive(page)
        self._is_open = True
        self._arrived.set()

    def _lose_source(self, source: object) -> None:
        """Record that the poll `source` has ended or was cancelled, and wake get() so that it starts a new poll."""
        if self._source is source:
            self._source = None
            self._arrived.set()

    def _poll_alone(self, loop_state: _LoopState) -> None:
        """Start a poll for this reader alone, so that its retries and token renewal do not delay other subscriptions."""
        async def poll() -> None:
            timeout = math.inf if self._is_open else self._timeout
            wait = self._client._poll_timeout if self._is_open and not self._is_behind else 0
            try:
                self._deliver(await loop_state.run(self._client._prepare_poll(self._interest, self._position, timeout, wait)))
                if not isinstance(self, AsyncWatcher):  # A watcher polls only when the application asks for an event.
                    loop_state.join(self)
            except Exception as error:
                self._error = error

        self._source = loop_state.spawn(poll())
        self._source.add_done_callback(self._lose_source)

    async def __anext__(self) -> Item:
        if (item := await self.get()) is None:
            raise StopAsyncIteration
        return item

    def __aiter__(self: _Self) -> _Self:
        return self

    def __await__(self: _Self) -> Generator[Any, None, _Self]:
        return self.__aenter__().__await__()

    async def __aenter__(self: _Self) -> _Self:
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
        call = self._client._prepare_presence(self._interest, b'state', state, timeout, None)
        response = await (await self._client._get_loop_state()).run(call)
        self._state = response['versions'][0], self._client._to_plain(state)

    def _send_quietly(self, field: bytes, value: object, version: int | None = None) -> None:
        if loop_state := self._loop_state:
            loop_state.spawn(loop_state.run(self._client._prepare_presence(self._interest, field, value, LEAVE_SECONDS, version)))


class _Done:
    """An awaitable that is already finished. Unlike a coroutine, it causes no warning if nobody awaits it."""

    def __await__(self) -> Generator[Any, None, None]:
        yield from ()


class _Body:
    """A request body that tells the call when the connection is open, which is when aiohttp first reads the body.

    This class is not an asynchronous generator, because an event loop that shuts down closes all such generators while the
    last requests to leave rooms are still being sent.
    """

    def __init__(self, call: Call) -> None:
        self._call, self._pieces = call, [call.body]

    def __aiter__(self) -> _Body:
        return self

    async def __anext__(self) -> bytes:
        if not self._pieces:
            raise StopAsyncIteration
        self._call.sending()
        return self._pieces.pop()


class _LoopState:
    """Owns everything that one client has started in one event loop: connections, tasks, readers and unconfirmed leaves."""

    def __init__(self, client: AsyncClient) -> None:
        # Keep DNS results for longer than one round of attempts at all servers. Before version 3.10, aiohttp moves on to a
        # host's next address only at the next attempt, and only if the host is still in its DNS cache.
        cache_seconds = 10 + math.ceil(client._servers.attempt_timeout * len(client._servers.urls))
        tls: dict[str, Any] = {'ssl': client._ssl_context} if client._ssl_context else {}
        self.http = aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0, ttl_dns_cache=cache_seconds, **tls))
        self.client, self.loop, self._token_lock = client, asyncio.get_running_loop(), asyncio.Lock()
        self.publish_turns, self._turns = asyncio.Semaphore(_CONCURRENT_REQUESTS), asyncio.Semaphore(_CONCURRENT_REQUESTS)
        self.lifetime, self._is_closed = self._live(), False
        # The presence rooms that this client still has to leave, by presence session id.
        self.leaving: dict[str, JsonObject] = {}
        self.readers: set[_Iterator[Any]] = set()
        self.feeds: list[_Feed] = []
        self.tasks: set[asyncio.Task[Any]] = set()
        # Streams are written by the threads of a blocking client with the same options, so that their heartbeats continue
        # while the application blocks the loop. The token function still runs in the loop.
        self.blocking = Client.__new__(Client)
        vars(self.blocking).update(vars(client), _resources={})
        if client._tokens.can_renew:
            self.blocking._tokens = Tokens(lambda: asyncio.run_coroutine_threadsafe(self._fetch_token(), self.loop)
                                           .result(client._servers.attempt_timeout))

    async def _fetch_token(self) -> object:
        token = self.client._tokens.fetch()
        return await token if inspect.isawaitable(token) else token

    async def _live(self) -> AsyncGenerator[None, None]:
        """Release everything that this object owns when this generator is closed.

        asyncio has no hook for the end of a loop, but asyncio.run() closes all asynchronous generators and waits for them.
        """
        try:
            yield
        finally:
            self._is_closed = True
            self.client._resources.pop(self.loop, None)
            async with self.http:
                for reader in list(self.readers):
                    reader._detach()
                if not self.loop.is_closed():
                    for task in self.tasks:
                        task.cancel()
                    await asyncio.gather(*self.tasks, *map(self.leave, self.leaving.values()), return_exceptions=True)

    async def leave(self, room: JsonObject) -> None:
        """Leave a presence room. If this task is cancelled, the request is repeated when the client or its loop closes."""
        with contextlib.suppress(CarillonError):
            call = self.client._prepare_presence(room, b'leave', True, LEAVE_SECONDS, None)
            call.read_results(await self._retry(call, self._turns))
        del self.leaving[room['presence_session']]

    async def run(self, call: Call, turns: asyncio.Semaphore | None = None) -> JsonObject:
        """Return the response to a call, or raise if the client closes. Each attempt first acquires `turns`."""
        call.is_closed = lambda: self._is_closed
        # Give a long poll its own semaphore, because it would hold a slot of the shared semaphore for too long.
        return await self._retry(call, turns or (asyncio.Semaphore() if call.wait else self._turns))

    async def _retry(self, call: Call, turns: asyncio.Semaphore) -> JsonObject:
        while (pause := call.plan()) is not None:
            attempt: asyncio.Task[JsonObject | None] = self.spawn(self._attempt(call, pause, turns))
            try:
                # Wait in a loop instead of using wait_for(): the attempt's deadline moves while it runs, and before Python
                # 3.12 wait_for() can swallow a cancellation.
                while not attempt.done() and call.time_left():
                    await asyncio.wait([attempt], timeout=min(call.time_left(), self.client._servers.attempt_timeout))
                if not attempt.done() or attempt.cancelled():
                    raise TimeoutError('the attempt was cancelled')
                if (response := attempt.result()) is not None:
                    return response
            except Exception as error:
                call.fail(error)
            finally:
                attempt.cancel()
        raise call.error()

    async def _attempt(self, call: Call, pause: float, turns: asyncio.Semaphore) -> JsonObject | None:
        await asyncio.sleep(pause)
        tokens, is_queued = self.client._tokens, turns.locked()
        async with turns:
            async with self._token_lock:
                try:
                    if tokens.is_due():
                        tokens.store(await self._fetch_token())
                except Exception as error:
                    tokens.fall_back(error)
            if is_queued and not call.wait and call.drop_if_late():
                return None
            headers, pieces = call.start(), []
            async with self.http.post(call.url + call.path, data=_Body(call), headers=headers, allow_redirects=False,
                                      proxy=self.client._servers.proxies[call.url],
                                      timeout=aiohttp.ClientTimeout(connect=call.connect_timeout)) as response:
                async for piece in response.content.iter_any():
                    call.received(len(piece))
                    pieces.append(piece)
        return call.finish(response.status, response.headers, b''.join(pieces))

    def join(self, reader: _Iterator[Any]) -> None:
        """Start polling for a reader.

        An open reader joins the first shared poll that has capacity for its channels, or starts a new shared poll.
        """
        if not reader._is_open or isinstance(reader, AsyncWatcher):
            reader._poll_alone(self)
            return
        size = len(reader._interest['channels']) + len(reader._interest.get('patterns', ()))
        feed = next((each for each in self.feeds if sum(each.sizes.values()) + size <= _FEED_CHANNELS), None)
        reader._source = feed = feed or _Feed(self)
        feed.add(reader, size)

    def spawn(self, work: Any) -> asyncio.Task[Any]:
        """Start a task that is cancelled when the client or its loop closes. An unretrieved exception is not logged."""
        task = self.loop.create_task(work)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)
        task.add_done_callback(lambda done: done.cancelled() or done.exception())
        return task


class _Feed:
    """Serves many subscriptions (readers) with one shared long poll.

    Each reader is polled from its own cursor, so a poll can be aborted at any time without losing messages. Adding a reader
    aborts the waiting poll. The poll after that returns immediately and is never aborted, so that a steady stream of new
    readers cannot starve the existing ones.
    """

    def __init__(self, loop_state: _LoopState) -> None:
        self._loop_state = loop_state
        # The readers in the order in which they are polled, each with its number of channels and patterns.
        self.sizes: dict[_Iterator[Any], int] = {}
        self._poll: asyncio.Task[JsonObject] | None = None
        self._has_changed = self._is_waiting = False
        loop_state.feeds.append(self)
        loop_state.spawn(self._run()).add_done_callback(self._end)

    def add(self, reader: _Iterator[Any], size: int) -> None:
        self.sizes[reader] = size
        self._replace_poll(_JOIN_SECONDS)

    def remove(self, reader: _Iterator[Any]) -> None:
        del self.sizes[reader]
        if self._poll and not self.sizes:
            self._poll.cancel()
        elif 'member' in reader._interest:  # Restart the poll: while it is open, it keeps this member in its room.
            self._replace_poll(0)

    def _replace_poll(self, delay: float) -> None:
        if self._poll and self._is_waiting and not self._has_changed:
            self._loop_state.loop.call_later(delay, self._poll.cancel)
        self._has_changed = True

    async def _run(self) -> None:
        client = self._loop_state.client
        while readers := list(self.sizes):
            self._is_waiting = not self._has_changed and not any(each._is_behind for each in readers)
            self._has_changed, wait = False, client._poll_timeout if self._is_waiting else 0
            wanted = [{**each._interest, 'subscription': i, 'from': each._position} for i, each in enumerate(readers)]
            body = encode({'subscriptions': wanted, 'timeout': wait, 'limit': PAGE_MESSAGES, 'compact': 1})
            call = client._call('/poll', body, ['frames'], math.inf, wait=wait)
            # With a semaphore of its own, the shared poll waits for no other request.
            self._poll = self._loop_state.spawn(self._loop_state.run(call, asyncio.Semaphore()))
            await asyncio.wait([self._poll])
            if not self._poll.cancelled():
                self._distribute(readers, self._poll.result())

    def _end(self, task: asyncio.Task[None]) -> None:
        """Release the remaining readers. Unlike `finally`, this callback also runs if the task is cancelled before it
        starts.
        """
        self._loop_state.feeds.remove(self)
        for reader in self.sizes:
            if task.cancelled():  # The loop may be shutting down, so start nothing until the application asks.
                reader._lose_source(self)
            else:  # Let each reader poll alone, so that only the readers at fault receive an error.
                reader._poll_alone(self._loop_state)

    def _distribute(self, readers: list[_Iterator[Any]], response: JsonObject) -> None:
        """Pass each reader its part of a shared poll's response.

        A reader's frames are consecutive, and end with either a heartbeat that carries its new cursor, or an error.
        """
        if response.get('moved'):  # The node has too many subscribers, and asks this client to move to another node.
            self._loop_state.client._servers.rotate()
        page: JsonObject = {'messages': []}
        for frame in response['frames']:
            reader = readers[frame['subscription']]
            if reader._source is not self:
                continue
            if frame['type'] == 'message':
                page['messages'].append(frame)
            elif frame['type'] == 'gap':
                page.update(gap=True, reason=frame['reason'])
            elif frame['type'] == 'error':
                del self.sizes[reader]
                reader._poll_alone(self._loop_state)
            elif frame['type'] == 'heartbeat':
                reader._deliver({**page, **frame})
                page = {'messages': []}
                # Move this reader to the end of the polling order, because a full response leaves out the last readers.
                self.sizes[reader] = self.sizes.pop(reader)
                if reader._pages_ahead >= _PAGES_AHEAD:
                    del self.sizes[reader]
                    reader._source = None

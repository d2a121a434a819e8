"""The client for asyncio. It needs aiohttp, which the extra `carillon[asyncio]` installs."""
from __future__ import annotations

import asyncio
import inspect
import math
from typing import Any, AsyncIterator, Awaitable, Callable, Generator, Iterable, TypeVar

import aiohttp

from ._base import PAGE_MESSAGES, BaseClient, BatchItem, Names, describe_channels
from ._failover import Call
from ._json import JsonObject, encode
from ._readers import LEAVE_SECONDS, Event, EventReader, Item, Reader, RoomReader, read_history
from ._types import Change, History, Published

__all__ = ['AsyncClient', 'AsyncPresence', 'AsyncSubscription']

_Self = TypeVar('_Self', bound='_Iterator[Any]')

# The maximum number of concurrent publishes and reads, so that a burst of tasks does not open a connection for each.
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
                      min_copies: int = 1, *, ttl: float | None = None, traceparent: str | None = None) -> Published:
        """Publish a message, like Client.publish(). If the task is cancelled, the message may or may not be stored."""
        batch = [(channel, message, key)]
        return (await self.publish_batch(batch, timeout, min_copies, ttl=ttl, traceparent=traceparent))[0]

    async def publish_batch(self, messages: Iterable[BatchItem], timeout: float = 30, min_copies: int = 1, *,
                            ttl: float | None = None, traceparent: str | None = None) -> list[Published]:
        call, read_results = self._prepare_publish(messages, timeout, min_copies, ttl, traceparent)
        return read_results(await self._run(call)) if call else []

    def subscribe(self, channels: Names = (), start: str = 'now', timeout: float = 30, *, patterns: Names = (),
                  on_caught_up: Callable[[], object] | None = None) -> AsyncSubscription:
        """Subscribe to channels. Use the result with `async with` or `await`, which wait until a node has confirmed."""
        return AsyncSubscription(describe_channels(channels, patterns), start, on_caught_up)._bind(self, timeout)

    async def history(self, channels: Names = (), start: str = 'earliest', timeout: float = 30, *,
                      patterns: Names = ()) -> History:
        interest = describe_channels(channels, patterns)
        pages = [await self._run(self._prepare_poll(interest, start, timeout))]
        while pages[-1].get('more'):
            pages.append(await self._run(self._prepare_poll(interest, pages[-1]['cursor'], timeout)))
        return read_history(pages)

    def presence(self, room: str, member: str | None = None, info: object = None, timeout: float = 30) -> AsyncPresence:
        """Watch or join a room. Use the result with `async with` or `await`, which wait for the first member list."""
        return AsyncPresence(self._describe_room(room, member, info))._bind(self, timeout)

    async def close(self) -> None:
        """End all subscriptions, and close the connections. A later call opens new ones."""
        if session := self._resources.get(asyncio.get_running_loop()):
            for reader in list(session.readers):
                reader.close()
            await asyncio.gather(*session.tasks, return_exceptions=True)
            self._resources.pop(asyncio.get_running_loop(), None)
            await session.http.close()

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.close()

    def _get_session(self) -> _Session:
        """Return the connections and subscriptions of the running event loop, creating them on first use.

        This lets an application create the client at import time, before a loop exists or the process forks.
        """
        loop = asyncio.get_running_loop()
        if loop not in self._resources:
            self._resources = {each: session for each, session in self._resources.items() if not each.is_closed()}
            self._resources[loop] = _Session(self)
        session: _Session = self._resources[loop]
        return session

    async def _run(self, call: Call) -> JsonObject:
        while (pause := call.plan()) is not None:
            await asyncio.sleep(pause)
            attempt = asyncio.ensure_future(self._attempt(call, self._get_session()))
            try:
                # Wait in a loop instead of using wait_for(): the attempt's deadline moves while it runs, and before Python
                # 3.12 wait_for() can swallow a cancellation.
                while not attempt.done():
                    if not call.time_left():
                        raise TimeoutError
                    await asyncio.wait([attempt], timeout=min(call.time_left(), self._servers.attempt_timeout))
                if (response := attempt.result()) is not None:
                    return response
            except Exception as error:
                call.fail(error)
            finally:
                attempt.cancel()
        raise call.error()

    async def _attempt(self, call: Call, session: _Session) -> JsonObject | None:
        async def send_body() -> AsyncIterator[bytes]:
            call.sending()  # aiohttp asks for the body when the connection is open.
            yield call.body

        # Limit the number of concurrent requests. A long poll would hold a slot for too long, so it bypasses the limit by
        # taking a new semaphore.
        async with asyncio.Semaphore() if call.wait else session.turns:
            async with session.token_lock:
                try:
                    if self._tokens.is_due():
                        token = self._tokens.fetch()
                        self._tokens.store(await token if inspect.isawaitable(token) else token)
                except Exception as error:
                    self._tokens.fall_back(error)
            headers, pieces = call.start(), []
            async with session.http.post(call.url + call.path, data=send_body(), headers=headers, allow_redirects=False,
                                         proxy=self._servers.proxies[call.url],
                                         timeout=aiohttp.ClientTimeout(connect=call.connect_timeout)) as response:
                async for piece in response.content.iter_any():
                    call.received(len(piece))
                    pieces.append(piece)
        return call.finish(response.status, response.headers, b''.join(pieces))


class _Iterator(Reader[Item]):
    """Base class of the asyncio iterators, which normally get their messages from a poll that they share (`_Feed`).

    An iterator sends a poll of its own only when it is opened, and after an error in the shared poll.
    """

    def _bind(self: _Self, client: AsyncClient, timeout: float) -> _Self:
        self._client, self._timeout = client, timeout
        self._arrived: asyncio.Event | None = None
        # What supplies this reader's next response: a shared poll (`_Feed`), a task that polls for this reader alone, or
        # None.
        self._source: _Feed | asyncio.Task[None] | None = None
        self._error: Exception | None = None
        return self

    async def get(self, timeout: float | None = None) -> Item | None:
        """Return the next item, or None after close(). Neither TimeoutError nor a cancellation loses an item.

        `timeout` is in seconds. If the subscription was not opened by `await` or `async with`, this call opens it first,
        which may take as long as the `timeout` of subscribe() or presence().
        """
        arrived, loop = await self._open(), asyncio.get_running_loop()
        end = math.inf if timeout is None else loop.time() + timeout
        while (item := self._take()) is None and not self._closed:
            if self._error:
                error, self._error = self._error, None
                raise error
            if not self._source:
                self._session.join(self)
            if loop.time() >= end:
                raise TimeoutError('nothing has arrived within the timeout')
            arrived.clear()
            timer = loop.call_later(min(end - loop.time(), 3600), arrived.set)
            try:
                await arrived.wait()
            finally:
                timer.cancel()
        return item

    def close(self) -> Awaitable[None]:
        """End the iteration immediately. Call this in the thread of the event loop; awaiting the result is optional."""
        self._closed, source, self._source = True, self._source, None
        if self._arrived:
            self._arrived.set()
            self._session.readers.discard(self)
        if isinstance(source, _Feed):
            source.remove(self)
        elif source:
            source.cancel()
        return _Done()

    async def _open(self) -> asyncio.Event:
        if not self._arrived:
            page = await self._client._run(self._client._prepare_poll(self._interest, self._position, self._timeout))
        if not self._arrived:  # Another task may have opened this reader meanwhile.
            self._arrived, self._session = asyncio.Event(), self._client._get_session()
            self._receive(page)
            self._session.join(self)
        return self._arrived

    def _deliver(self, page: JsonObject | None) -> None:
        if page:
            self._receive(page)
        if self._arrived:
            self._arrived.set()

    async def _poll_alone(self) -> None:
        """Poll for this reader alone after an error, so that its retries and token renewal do not delay other subscriptions.
        """
        page, wait = None, 0 if self._is_behind else self._client._poll_wait
        try:
            page = await self._client._run(self._client._prepare_poll(self._interest, self._position, math.inf, wait))
        except Exception as error:
            self._error = error
        self._source = None
        self._deliver(page)
        if page:
            self._session.join(self)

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
    """An asynchronous iterator of Message and Gap.

    It ends only when close() is called, and raises RefusedError if the client loses access.
    """


class AsyncPresence(RoomReader, _Iterator[Change]):
    """An asynchronous iterator of Change. This client stays in the room until close(), even if nobody iterates."""

    async def update(self, state: object, timeout: float = 30) -> None:
        """Set this member's state, which others in the room see: a dict of at most 512 bytes as JSON.

        Raises like publish().
        """
        self._state = await self._send(b'state', state, timeout), self._client._to_plain(state)

    def close(self) -> Awaitable[None]:
        """End the iteration, and leave the room in the background. AsyncClient.close() waits until the leave is done."""
        if 'member' in self._interest and self._arrived and not self._closed:
            self._send_quietly(b'leave', True)
        return super().close()

    async def _send(self, field: bytes, value: object, timeout: float, version: int | None = None) -> int:
        call, read_results = self._client._prepare_presence(self._interest, field, value, timeout, version)
        return int(read_results(await self._client._run(call))[0].message_id)

    def _send_quietly(self, field: bytes, value: object, version: int | None = None) -> None:
        task = self._session.spawn(self._send(field, value, LEAVE_SECONDS, version))
        task.add_done_callback(lambda done: done.cancelled() or done.exception())


class _Done:
    """An awaitable that is already finished. Unlike a coroutine, it causes no warning if nobody awaits it."""

    def __await__(self) -> Generator[Any, None, None]:
        yield from ()


class _Session:
    """The connections, locks and subscriptions of one client in one event loop."""

    def __init__(self, client: AsyncClient) -> None:
        # Keep DNS results for longer than one round of attempts at all servers. Before version 3.10, aiohttp moves on to a
        # host's next address only at the next attempt, and only if the host is still in its DNS cache.
        cache_seconds = 10 + math.ceil(client._servers.attempt_timeout * len(client._servers.urls))
        tls: dict[str, Any] = {'ssl': client._ssl_context} if client._ssl_context else {}
        self.http = aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0, ttl_dns_cache=cache_seconds, **tls))
        self.client, self.turns, self.token_lock = client, asyncio.Semaphore(_CONCURRENT_REQUESTS), asyncio.Lock()
        self.readers: set[_Iterator[Any]] = set()
        self.feeds: list[_Feed] = []
        self.tasks: set[asyncio.Task[Any]] = set()

    def join(self, reader: _Iterator[Any]) -> None:
        """Add a subscription's reader to the first shared poll (`_Feed`) that has room for its channels, or to a new one."""
        if reader._closed:
            return
        size = len(reader._interest['channels']) + len(reader._interest.get('patterns', ()))
        feed = next((each for each in self.feeds if sum(each.sizes.values()) + size <= _FEED_CHANNELS), None)
        reader._source = feed = feed or _Feed(self)
        self.readers.add(reader)
        feed.add(reader, size)

    def spawn(self, work: Any) -> asyncio.Task[Any]:
        task = asyncio.create_task(work)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)
        return task


class _Feed:
    """Serves many subscriptions (readers) with one shared long poll.

    Each reader is polled from its own cursor, so a poll can be aborted at any time without losing messages. Adding a reader
    aborts the waiting poll. The poll after that returns immediately and is never aborted, so that a steady stream of new
    readers cannot starve the existing ones.
    """

    def __init__(self, session: _Session) -> None:
        self._session = session
        # The readers in the order in which they are polled, each with its number of channels and patterns.
        self.sizes: dict[_Iterator[Any], int] = {}
        self._poll: asyncio.Task[JsonObject] | None = None
        self._has_changed = self._is_waiting = False
        session.feeds.append(self)
        session.spawn(self._run())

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
            asyncio.get_running_loop().call_later(delay, self._poll.cancel)
        self._has_changed = True

    async def _run(self) -> None:
        client = self._session.client
        try:
            while readers := list(self.sizes):
                self._is_waiting = not self._has_changed and not any(each._is_behind for each in readers)
                self._has_changed, wait = False, client._poll_wait if self._is_waiting else 0
                wanted = [{**each._interest, 'subscription': i, 'from': each._position} for i, each in enumerate(readers)]
                body = encode({'subscriptions': wanted, 'timeout': wait, 'limit': PAGE_MESSAGES})
                self._poll = self._session.spawn(client._run(client._call('/poll', body, ['frames'], math.inf, wait=wait)))
                await asyncio.wait([self._poll])
                if not self._poll.cancelled():
                    self._distribute(readers, self._poll.result())
        except Exception:  # Let each reader poll alone, so that only the readers at fault receive the error.
            for reader in self.sizes:
                reader._source = self._session.spawn(reader._poll_alone())
        finally:
            self._session.feeds.remove(self)

    def _distribute(self, readers: list[_Iterator[Any]], response: JsonObject) -> None:
        """Pass each reader its part of a shared poll's response.

        A reader's frames are consecutive, and end with either a heartbeat that carries its new cursor, or an error.
        """
        if response.get('moved'):  # The node has too many subscribers, and asks this client to move to another node.
            self._session.client._servers.rotate()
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
                reader._source = self._session.spawn(reader._poll_alone())
            elif frame['type'] == 'heartbeat':
                reader._deliver({**page, **frame})
                page = {'messages': []}
                # Move this reader to the end of the polling order, because a full response leaves out the last readers.
                self.sizes[reader] = self.sizes.pop(reader)
                if reader._pages_ahead >= _PAGES_AHEAD:
                    del self.sizes[reader]
                    reader._source = None

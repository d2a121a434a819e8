"""Gives the scripts the client that the variable CLIENT names. The asyncio client gets a blocking interface."""
import asyncio
import contextlib
import inspect
import logging
import os
import queue
import threading
from concurrent import futures

import carillon
from carillon.aio import AsyncClient, AsyncPresence, AsyncPublishQueue, AsyncSubscription, AsyncWatcher

IS_ASYNC = os.environ['CLIENT'] == 'asyncio'

# unittest starts each loop in debug mode, whose warnings about slow steps would break up the lines of the results.
logging.getLogger('asyncio').setLevel(logging.ERROR)

# The scripts do not close their clients, and aiohttp would complain about each one that is collected.
clients = []
loop = asyncio.new_event_loop()
if IS_ASYNC:
    threading.Thread(target=loop.run_forever, daemon=True).start()


def only(client):
    """Removes a test unless it is meant for this client. The runner would count a skipped test as failed."""
    return lambda test: test if os.environ['CLIENT'] == client else None


class Blocking:
    """Runs each method of an object in the event loop, and waits for its result."""

    def __init__(self, inner):
        self.inner = inner

    def __getattr__(self, name):
        member = getattr(self.inner, name)

        async def call(*args, **options):
            result = member(*args, **options)
            result = await result if inspect.isawaitable(result) else result
            has_methods = isinstance(result, (AsyncSubscription, AsyncPresence, AsyncPublishQueue, AsyncWatcher))
            return Blocking(result) if has_methods else result

        def wait(*args, **options):
            return asyncio.run_coroutine_threadsafe(call(*args, **options), loop).result()

        return wait if callable(member) else member

    def read_stream(self, *args, **options):
        async def read():
            try:
                async for chunk in self.inner.read_stream(*args, **options):
                    chunks.put(chunk)
            finally:
                chunks.put(None)

        chunks = queue.SimpleQueue()
        reading = asyncio.run_coroutine_threadsafe(read(), loop)
        yield from iter(chunks.get, None)
        reading.result()

    @contextlib.contextmanager
    def write_stream(self, *args, on_stop=lambda: None, **options):
        """One task runs the whole block, as in an application. `on_stop` is called if the client interrupts that task."""
        async def write():
            async with self.inner.write_stream(*args, **options) as stream:
                opened.set_result(stream)
                try:
                    if error := await asyncio.shield(asyncio.wrap_future(ended)):
                        raise error
                except asyncio.CancelledError:
                    on_stop()
                    raise

        opened, ended = futures.Future(), futures.Future()
        writing = asyncio.run_coroutine_threadsafe(write(), loop)
        futures.wait([opened, writing], return_when=futures.FIRST_COMPLETED)
        try:
            yield Blocking(opened.result() if opened.done() else writing.result())
            ended.set_result(None)
        except Exception as error:
            ended.set_result(error)
        writing.result()

    def __next__(self):
        if (item := self.get()) is None:
            raise StopIteration
        return item

    def __iter__(self):
        return self

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self.close()


def Client(*args, **options):
    clients.append(Blocking(AsyncClient(*args, **options)) if IS_ASYNC else carillon.Client(*args, **options))
    return clients[-1]

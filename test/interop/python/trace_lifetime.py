"""No span stays active after its work. The channel `orders` has three traced messages."""
import asyncio
import gc
import logging
import os
import threading
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import carillon.opentelemetry
from carillon.aio import AsyncClient
from opentelemetry import trace
from opentelemetry.context import Context
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

exporter, provider = InMemorySpanExporter(), TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(exporter))
trace.set_tracer_provider(provider)
span = trace.get_tracer('test').start_as_current_span
SERVERS = os.environ['SERVERS']
bus = carillon.Client(SERVERS)


def active():
    return getattr(trace.get_current_span(), 'name', None)


def ended():
    return [each.name for each in exporter.get_finished_spans()]


class Lifetime(unittest.TestCase):
    def setUp(self):
        exporter.clear()
        self.log = mock.Mock(level=logging.WARNING)
        logging.root.addHandler(self.log)

    def tearDown(self):
        logging.root.removeHandler(self.log)
        self.log.handle.assert_not_called()

    def test_a_generator_does_not_activate_a_span_in_its_reader(self):
        def relay():
            for event in bus.subscribe('orders', 'earliest'):
                yield event

        with span('request'):
            for events in relay(), (each for each in bus.subscribe('orders', 'earliest')):
                next(events)
                self.assertEqual(active(), 'request')
                events.close()
        self.assertEqual(ended().count('process orders'), 2)

    def test_an_async_generator_does_not_activate_a_span_in_its_reader(self):
        async def relay(client):
            async for event in client.subscribe('orders', 'earliest'):
                yield event

        async def main():
            async with AsyncClient(SERVERS) as client:
                with span('request'):
                    async for _ in relay(client):
                        break
                    self.assertEqual(active(), 'request')

        asyncio.run(main())
        gc.collect()
        self.assertIn('process orders', ended())

    def test_a_thread_that_fetches_an_event_keeps_no_span(self):
        events = iter(bus.subscribe('orders', 'earliest'))
        with ThreadPoolExecutor(1) as pool:
            pool.submit(next, events).result()
            self.assertIsNone(pool.submit(active).result())

    def test_an_iterator_that_is_dropped_later_does_not_revive_its_outer_span(self):
        with span('first'):
            events = iter(bus.subscribe('orders', 'earliest'))
            next(events)
        with span('second'):
            del events
            self.assertEqual(active(), 'second')

    def test_background_polls_do_not_inherit_the_span_of_a_subscriber(self):
        seen, start = [], carillon._failover.Call.start

        async def main():
            async with AsyncClient(SERVERS) as client:
                with span('request'):
                    subscription = await client.subscribe('quiet')
                await client.publish('quiet', {})
                await subscription.get()

        with mock.patch.object(carillon._failover.Call, 'start', lambda call: seen.append(active()) or start(call)):
            asyncio.run(main())
        self.assertEqual(set(seen), {None})

    def test_concurrent_publishes_keep_their_own_traces_and_their_request_has_none(self):
        async def publish(client, name):
            with span(name) as request:
                await client.publish(channel, {})
                return f'{request.context.trace_id:032x}'

        async def main():
            async with AsyncClient(SERVERS) as client:
                return await asyncio.gather(publish(client, 'ann'), publish(client, 'bob'), client.publish(channel, {}))

        channel, seen, start = uuid.uuid4().hex, [], carillon._failover.Call.start
        with mock.patch.object(carillon._failover.Call, 'start', lambda call: seen.append(active()) or start(call)):
            ann, bob, _ = asyncio.run(main())
        traces = [each.traceparent and each.traceparent[3:35] for each in bus.history(channel).messages]
        self.assertEqual((traces, seen), ([ann, bob, None], [None]))

    def test_a_stream_does_not_join_the_trace_of_another(self):
        first, second = uuid.uuid4().hex, uuid.uuid4().hex
        with span('ann'), bus.write_stream(first), span('bob', context=Context()), bus.write_stream(second) as stream:
            stream.write('a')
        self.assertEqual({each.traceparent for each in bus.history([first, second]).messages}, {None})
        self.assertEqual(ended(), ['bob', 'ann'])

    def assert_parents_of_batches(self):
        names = {each.context.span_id: each.name for each in exporter.get_finished_spans()}
        sent = [names[each.parent.span_id] for each in exporter.get_finished_spans() if each.name == 'send queued']
        self.assertEqual(sent, ['first', 'second'])

    def test_a_queue_sends_each_batch_in_the_trace_of_its_first_message(self):
        sending, queued = threading.Event(), threading.Event()

        def token():
            sending.set()
            queued.wait()
            return 'unused'

        with carillon.Client(SERVERS, token=token).publish_queue() as queue:
            with span('first'):
                queue.publish('queued', {})
            sending.wait()
            with span('second'):
                queue.publish('queued', {})
            queued.set()
        self.assert_parents_of_batches()

    def test_an_async_queue_sends_each_batch_in_the_trace_of_its_first_message(self):
        async def main():
            async with AsyncClient(SERVERS) as client, client.publish_queue() as queue:
                for name in 'first', 'second':
                    with span(name):
                        await queue.publish('queued', {})
                    await asyncio.sleep(0)  # Lets the queue take the batch.

        asyncio.run(main())
        self.assert_parents_of_batches()


unittest.main()

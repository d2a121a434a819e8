"""Resumable streams with real nodes that keep five messages of the channels `short:*`."""
import asyncio
import contextlib
import itertools
import json
import logging
import os
import sys
import threading
import time
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import carillon
from carillon import _stream_reader, _stream_writer
from carillon._json import Encoded
from carillon.aio import AsyncClient
from either import Client, only

SERVERS = os.environ['SERVERS'].split(',')
logging.getLogger('carillon').addHandler(logging.NullHandler())


def sign(**claims):
    return carillon.sign_token({'publish': ['*'], 'subscribe': ['*'], 'patterns': True, **claims}, os.environ['SECRET'])


def name(prefix='response'):
    return f'{prefix}:{uuid.uuid4().hex}'


bus, other = Client(SERVERS, token=sign), carillon.Client(SERVERS, token=sign())


def read(channel, **options):
    """Returns a stream's text, with objects as JSON, and how it has ended."""
    text = ''
    try:
        for chunk in bus.read_stream(channel, **options):
            text += chunk if isinstance(chunk, str) else json.dumps(chunk)
    except carillon.StreamError as error:
        return text, error.code
    return text, 'done'


def publish(*messages, prefix='response'):
    channel = name(prefix)
    other.publish_batch([(channel, each) for each in messages])
    return channel


def part(seq, *chunks, writer='a', **fields):
    return {'writer': writer, 'seq': seq, 'chunks': chunks, **fields}


@contextlib.contextmanager
def requests(before=lambda batch: None):
    """Records the batches that writers publish. `before` can delay or refuse each one."""
    batches, original = [], carillon.Client._publish_batch

    def publish_batch(client, batch, *args, **options):
        if threading.current_thread().name == 'carillon-streams':
            batches.append([(channel, json.loads(message)) for channel, message in batch])
            before(batches[-1])
        return original(client, batch, *args, **options)

    with mock.patch.object(carillon.Client, '_publish_batch', publish_batch):
        yield batches


@contextlib.contextmanager
def held_request(then=lambda batch: None):
    """Keeps a request in flight until the event is set, so that everything written meanwhile must share the next ones."""
    started, released = threading.Event(), threading.Event()
    with requests(lambda batch: (started.set(), released.wait(), then(batch))) as batches:
        with bus.write_stream(name()) as stream:
            stream.write('first')
            started.wait()
            try:
                yield batches, released
            finally:
                released.set()


def without_ticks():
    """Stops the writers' clock, so that they send only what must not wait for the next tick."""
    return mock.patch.object(_stream_writer, 'time', mock.Mock(monotonic=lambda: 0))


class Writing(unittest.TestCase):
    def test_text_and_objects_arrive_in_order_and_in_bounded_messages(self):
        channel, long, source = name(), 'é😀"\n\ud800x' * 9000, {'url': 'u'}
        with bus.write_stream(channel) as stream:
            for chunk in 'a', '', source, long:
                stream.write(chunk)
            source['url'] = 'changed'
            for invalid in None, b'bytes', ['list']:
                self.assertRaises(TypeError, stream.write, invalid)
        self.assertEqual(read(channel), ('a{"url": "u"}' + long, 'done'))
        messages = [each.message.get('chunks', []) for each in other.history(channel).messages]
        sizes = [len(_stream_writer._encode_element(chunks)) - len('[]') for chunks in messages]
        self.assertIn(_stream_writer.MAX_MESSAGE_SIZE - max(sizes), range(100))
        self.assertRaisesRegex(RuntimeError, 'has ended', stream.write, 'late')

    def test_large_and_deeply_nested_objects_arrive(self):
        channel = name()
        deep = json.loads('{"a":' * 70 + '1' + '}' * 70)
        chunks = ['before', {'image': 'é😀"\ud800' * 300_000}, deep, 'after']
        with bus.write_stream(channel) as stream:
            for chunk in chunks:
                stream.write(chunk)
        self.assertTrue(list(bus.read_stream(channel)) == chunks)

    def test_a_stream_that_grows_too_large_fails_with_that_cause(self):
        channel = name()
        with self.assertRaises(carillon.StreamError) as caught, bus.write_stream(channel) as stream:
            stream.write('a')
            stream.write('x' * _stream_reader.MAX_STREAM_SIZE)
        self.assertEqual([caught.exception.code, read(channel)[1]], ['stream_too_large'] * 2)

    def test_a_writer_fails_on_a_used_channel_even_if_the_first_stream_is_gone(self):
        used = publish(part(0, 'a', end='aborted'))
        evicted = publish(*[{}] * 6, prefix='short')
        for channel in used, evicted:
            with self.assertRaises(carillon.StreamError) as caught, bus.write_stream(channel) as stream:
                stream.write('b')
            self.assertEqual(caught.exception.code, 'stream_channel_used')

    def test_a_writer_goes_on_if_it_may_not_look_up_its_channel_or_has_lost_its_own_start(self):
        with Client(SERVERS, token=sign(subscribe=[])).write_stream(name(), cancellable=False) as stream:
            stream.write('a')
        frames = [{'type': 'gap', 'reason': 'evicted'}, {'type': 'message', 'message': part(1)}]
        self.assertIsNone(_stream_reader.find_obstacle('a', frames))

    def test_the_first_chunk_is_sent_immediately_and_later_ones_are_merged(self):
        channel = name()
        with without_ticks(), bus.write_stream(channel) as stream:
            stream.write('a')
            self.assertEqual(next(other.read_stream(channel)), 'a')
            for each in 'bcd':
                stream.write(each)
        self.assertEqual(list(other.read_stream(channel)), ['a', 'bcd'])

    def test_merged_chunks_are_sent_while_the_stream_is_open(self):
        channel = name()
        with bus.write_stream(channel) as stream:
            chunks = other.read_stream(channel)
            for each in 'ab':
                stream.write(each)
                self.assertEqual(next(chunks), each)

    def test_a_write_waits_while_a_full_message_is_unsent(self):
        channel, full = name(), 'x' * _stream_writer.MAX_MESSAGE_SIZE
        with ThreadPoolExecutor() as pool, held_request() as (_, released), bus.write_stream(channel) as stream:
            stream.write(full)
            writing = pool.submit(lambda: (stream.write('y'), released.is_set())[1])
            other.history(channel)  # Gives the write time to return too early.
            released.set()
            self.assertTrue(writing.result())
        self.assertEqual(read(channel), (full + 'y', 'done'))

    def test_requests_are_shared_and_bounded(self):
        with held_request() as (batches, released), contextlib.ExitStack() as stack:
            for _ in range(90):
                stack.enter_context(bus.write_stream(name())).write('x' * 6000)
            released.set()
        self.assertEqual(sum(len(message.get('chunks', [''])[0]) == 6000 for _, message in batches[1]), 87)

    def test_an_exception_aborts_the_stream(self):
        channel = name()
        with self.assertRaisesRegex(KeyError, 'secret'), bus.write_stream(channel) as stream:
            stream.write('a')
            stream.write('b')
            raise KeyError('secret')
        self.assertEqual(read(channel), ('ab', 'stream_aborted'))
        self.assertNotIn('secret', repr(other.history(channel)))

    def test_a_refusal_fails_only_its_own_stream(self):
        def refuse_like_a_proxy(batch):
            if any(message.get('chunks') == ['refused'] for _, message in batch):
                raise carillon.RefusedError('too large', 'refused', 413)

        def write(channel, chunk):
            try:
                with bus.write_stream(channel) as stream:
                    stream.write(chunk)
                    written.wait()
            except carillon.RefusedError as error:
                return error.code

        channels = [name(), 'x' * 5000, name(), name(), name()]
        chunks = ['a', 'b', Encoded(b'{"number":NaN}'), 'refused', 'e']
        written = threading.Barrier(6)
        with held_request(refuse_like_a_proxy) as (_, released), ThreadPoolExecutor(5) as pool:
            codes = pool.map(write, channels, chunks)
            written.wait()
            released.set()
        self.assertEqual(list(codes), [None, 'bad_channel', 'bad_json', 'refused', None])
        self.assertEqual([read(channels[i]) for i in (0, 2, 3, 4)],
                         [('a', 'done'), ('', 'stream_aborted'), ('', 'stream_aborted'), ('e', 'done')])

    def test_an_unreachable_cluster_fails_the_stream_without_a_second_wait(self):
        with requests(mock.Mock(side_effect=carillon.UnreachableError('down'))) as batches:
            with self.assertRaises(carillon.UnreachableError), bus.write_stream(name()) as stream:
                stream.write('a')
        self.assertEqual(len(batches), 1)

    def test_a_missing_permission_fails_even_a_short_stream(self):
        for claims in {'patterns': False}, {'subscribe': ['response:*']}:
            limited, channel = Client(SERVERS, token=sign(**claims)), name()
            with self.assertRaisesRegex(carillon.RefusedError, r'subscribing to cancel:\*, or pass cancellable=False'):
                with limited.write_stream(channel):
                    pass
            self.assertEqual(read(channel), ('', 'stream_aborted'))
            with limited.write_stream(name(), cancellable=False) as stream:
                stream.write('a')

    def test_invalid_arguments_are_refused(self):
        for kind, channel, merge in (TypeError, ['a'], 0.1), (ValueError, 'a', 0), (ValueError, 'a', 100):
            with self.assertRaisesRegex(kind, 'must be'), bus.write_stream(channel, merge=merge):
                pass
        self.assertRaisesRegex(ValueError, 'start_timeout', read, 'a', start_timeout=0)

    def test_the_threads_end_with_the_last_stream(self):
        with bus.write_stream(name()):
            threads = [each for each in threading.enumerate() if each.name == 'carillon-streams']
        for each in threads:
            each.join()

    @only('blocking')
    def test_a_forked_child_writes_with_its_own_threads(self):
        channel = name()
        with bus.write_stream(name()):
            if not (child := os.fork()):
                with bus.write_stream(channel) as stream:
                    stream.write('child')
                os._exit(0)
            os.waitpid(child, 0)
        self.assertEqual(read(channel), ('child', 'done'))

    @only('asyncio' if sys.version_info < (3, 12) else 'none')  # It takes seconds, so one Python is enough.
    def test_one_client_writes_5000_streams_at_once(self):
        async def main():
            async def write(i):
                async with client.write_stream(f'{prefix}:{i}') as stream:
                    await stream.write(f'{i}')
                    opened.append(i)
                    if len(opened) == 5000:
                        all_open.set()
                    await all_open.wait()

            opened, all_open = [], asyncio.Event()
            async with AsyncClient(SERVERS, token=sign()) as client:
                await asyncio.gather(*map(write, range(5000)))

        prefix = name()
        with requests() as batches:
            asyncio.run(main())
        self.assertLessEqual(max(map(len, batches)), _stream_writer.MAX_BATCH_MESSAGES)
        messages = other.history(patterns=f'{prefix}:*').messages
        self.assertEqual(sum(each.message.get('end') == 'done' for each in messages), 5000)
        self.assertEqual(read(f'{prefix}:4999'), ('4999', 'done'))

    @only('asyncio')
    def test_heartbeats_continue_while_the_event_loop_is_blocked(self):
        async def token():
            return sign()

        async def main():
            async with AsyncClient(SERVERS, token=token) as client, client.write_stream(channel) as stream:
                await asyncio.get_running_loop().run_in_executor(None, events.get)  # The token function needs the loop.
                self.assertEqual([each.message['seq'] for each in itertools.islice(events, 3)], [1, 2, 3])
                await stream.write('a')

        channel = name()
        with mock.patch.object(_stream_writer, 'HEARTBEAT_SECONDS', 0.01), other.subscribe(channel) as events:
            asyncio.run(main())
        self.assertEqual(read(channel), ('a', 'done'))


class Cancelling(unittest.TestCase):
    def test_a_silent_writer_and_its_readers_are_told_and_other_streams_go_on(self):
        channel, stopped = name(), threading.Event()
        with bus.write_stream(name()):
            with self.assertRaises(carillon.StreamError) as caught, bus.write_stream(channel, on_stop=stopped.set) as stream:
                stream.write('a')
                next(other.read_stream(channel))
                Client(SERVERS, token=sign()).cancel_stream(channel)
                stopped.wait()
                self.assertRaises(carillon.StreamError, stream.write, 'b')
                raise ConnectionError('the connection to the model was closed')
        self.assertEqual(caught.exception.code, 'stream_cancelled')
        self.assertEqual(read(channel), ('a', 'stream_cancelled'))

    def test_a_cancellation_may_precede_its_stream(self):
        first, second = name(), name()
        bus.cancel_stream(first)
        bus.cancel_stream(second)
        with bus.write_stream(name()):
            stopped = threading.Event()
            with self.assertRaises(carillon.StreamError), bus.write_stream(second, on_stop=stopped.set):
                stopped.wait()
            with self.assertRaises(carillon.StreamError), bus.write_stream(first):
                self.fail('the block must not run')

    def test_only_the_latest_cancellations_are_remembered(self):
        first, second = name(), name()
        with mock.patch.object(_stream_writer, 'MAX_EARLY_CANCELLATIONS', 1), bus.write_stream(name(), merge=0.09):
            for channel in first, second:
                stopped = threading.Event()
                with self.assertRaises(carillon.StreamError), bus.write_stream(channel, merge=0.09, on_stop=stopped.set):
                    other.publish(f'cancel:{channel}', {'cancel': True})
                    stopped.wait()
            # The first attempt has used the channel, which only the writer's lookup would notice.
            with mock.patch.object(_stream_writer, 'find_obstacle', lambda *_: None), bus.write_stream(first, merge=0.09):
                pass

    def test_a_stream_that_has_ended_is_not_affected(self):
        channel = publish(part(0, 'a', end='done'))
        bus.cancel_stream(channel)
        self.assertEqual(read(channel), ('a', 'done'))

    @only('asyncio')
    def test_a_task_is_cancelled_only_by_its_application(self):
        async def main():
            async with AsyncClient(SERVERS, token=sign()) as client:
                with self.assertRaises(carillon.StreamError):
                    async with client.write_stream(cancelled):
                        await client.cancel_stream(cancelled)
                        await asyncio.Event().wait()
                self.assertEqual(getattr(asyncio.current_task(), 'cancelling', int)(), 0)
                async with client.write_stream(aborted):
                    asyncio.current_task().cancel()
                    await asyncio.Event().wait()

        cancelled, aborted = name(), name()
        self.assertRaises(asyncio.CancelledError, asyncio.run, main())
        self.assertEqual(read(aborted), ('', 'stream_aborted'))

    @only('asyncio')
    def test_a_stop_inside_a_task_group_raises_the_error_of_the_stream(self):
        async def write(stream):
            other.cancel_stream(channel)
            # Keep the loop blocked, so that this write fails before the block is interrupted.
            while not stream._writer._error:
                time.sleep(0.01)
            await stream.write('a')

        async def main():
            async with AsyncClient(SERVERS, token=sign()) as client:
                with self.assertRaises(carillon.StreamError):
                    async with client.write_stream(channel) as stream, asyncio.TaskGroup() as group:
                        group.create_task(write(stream))
                await client.history(channel)

        channel = name()
        asyncio.run(main())


class Reading(unittest.TestCase):
    def test_repeats_other_writers_and_other_messages_are_ignored(self):
        channel = publish({'seq': 0}, part(0, 'a'), part(0, 'x', writer='b'), part(1, 'y', writer='b', end='done'),
                          part(0, 'a'), part(True, 'z'), {'writer': 'a', 'seq': 1}, part(2, 'b', end='done'), part(3, 'c'))
        self.assertEqual(read(channel), ('ab', 'done'))

    def test_a_missing_message_is_an_error(self):
        self.assertEqual(read(publish(part(0, 'a'), part(2, 'c', end='done'))), ('a', 'stream_incomplete'))
        self.assertEqual(read(publish(part(1, 'b', end='done'))), ('', 'stream_incomplete'))

    def test_a_second_writer_is_not_followed_after_the_first_was_evicted(self):
        second = [part(seq, 'b', writer='b') for seq in range(4)]
        channel = publish(part(0, 'a'), *second, part(4, writer='b', end='done'), prefix='short')
        self.assertEqual(read(channel), ('', 'stream_incomplete'))

    def test_silence_is_an_error(self):
        self.assertEqual(read(name(), start_timeout=0.1), ('', 'stream_not_found'))
        with mock.patch.object(_stream_reader, 'SILENCE_SECONDS', 0.1):
            self.assertEqual(read(publish(part(0, 'a'))), ('a', 'stream_abandoned'))

    def test_a_subscription_that_hangs_does_not_make_the_writer_dead(self):
        channel = publish(part(0, 'a'), part(1, 'b', end='done'))
        with mock.patch.object(carillon._readers.EventReader, '_dequeue', lambda self: None):
            self.assertEqual(read(channel, start_timeout=0.1), ('ab', 'done'))

    def test_only_consecutive_confirmations_of_silence_count(self):
        reader, nothing = _stream_reader.StreamReader('a', 30), carillon.History([], '', None)
        reader.handle_event(carillon.Message('a', part(0), '', False))
        reader.handle_event(carillon.Gap('data_lost'))
        for newer in [nothing] * 3 + [None] * 9 + [nothing] * 3:
            reader.check(newer)
        self.assertTrue(reader.has_more())
        reader.check(nothing)
        self.assertRaisesRegex(carillon.StreamError, 'lacks a message', reader.has_more)

    def test_a_writer_that_died_long_ago_is_reported_at_the_first_check(self):
        channel = publish(part(0, 'a'))
        with mock.patch.multiple(_stream_reader, SILENCE_SECONDS=1, SILENCE_CHECKS=1, QUIET_SECONDS=0.01):
            time.sleep(1.1)
            check = _stream_reader.StreamReader.check
            with mock.patch.object(_stream_reader.StreamReader, 'check', autospec=True, side_effect=check) as checks:
                self.assertEqual(read(channel), ('a', 'stream_abandoned'))
        self.assertEqual(checks.call_count, 1)

    def test_a_live_message_needs_no_request_for_its_age(self):
        reader = _stream_reader.StreamReader('a', 30)
        reader.record_caught_up()
        reader.handle_event(carillon.Message('a', part(0), '', False))
        self.assertIsNone(reader.recent_start())

    def test_no_object_is_assembled_beyond_the_size_of_a_stream(self):
        channel = publish(part(0, ['more', '{"a":']), part(1, ['last', '1}'], end='done'))
        with mock.patch.object(_stream_reader, 'MAX_STREAM_SIZE', 6):
            self.assertEqual(read(channel), ('', 'stream_too_large'))

    def test_a_reader_waits_through_an_outage(self):
        def fail(*args):
            if next(checks) == 3 * _stream_reader.SILENCE_CHECKS:
                other.publish(channel, part(1, 'b', end='done'))
            raise carillon.UnreachableError('offline')

        channel, checks = publish(part(0, 'a')), itertools.count()
        with mock.patch.object(_stream_reader, 'SILENCE_SECONDS', 0.02):
            with mock.patch.object(carillon.Client, 'history', fail), mock.patch.object(AsyncClient, 'history', fail):
                self.assertEqual(read(channel), ('ab', 'done'))

    @only('asyncio')
    def test_closing_the_client_is_not_the_end_of_a_stream(self):
        client = Client(SERVERS, token=sign())
        chunks = client.read_stream(publish(part(0, 'a')))
        next(chunks)
        client.close()
        self.assertRaisesRegex(carillon.UnreachableError, 'closed', next, chunks)


if __name__ == '__main__':
    unittest.main()

"""The concurrent publishes of the asyncio client, with scripted servers and with real nodes."""
import asyncio
import contextvars
import json
import os
import socket
import threading
import unittest
import uuid
from unittest import mock

import carillon
from carillon import _batching
from carillon.aio import AsyncClient
from fakes import STORED, Server, connect, cut, error

FOREVER = 3600


def channels_of(server):
    """Returns the channels of each request, joined into one text."""
    return [''.join(each['channel'] for each in request['messages']) for request in server.requests]


def refusal(status, code, *indexes, **fields):
    errors = [{'index': index, 'code': code, 'message': f'not {index}', 'status': status} for index in indexes]
    return status, json.dumps({'error': {'code': code, 'message': 'the text', 'errors': errors}, **fields})


async def outcomes(*calls):
    return await asyncio.gather(*calls, return_exceptions=True)


async def kinds(*calls):
    return [type(each).__name__ for each in await outcomes(*calls)]


class Held:
    """A response that a server gives only when it is released."""

    def __init__(self, response=STORED):
        self.response, self.has_arrived, self.released = response, threading.Event(), threading.Event()

    def __call__(self, handler):
        self.has_arrived.set()
        self.released.wait()
        handler.respond(self.response)

    async def arrival(self):
        await asyncio.to_thread(self.has_arrived.wait, 120)


class WithFakes(unittest.IsolatedAsyncioTestCase):
    def connect(self, *responses, **options):
        """Returns a function that starts a publish to each channel of a text."""
        asyncio.get_running_loop().set_debug(False)
        self.server = Server(*responses)
        self.bus = connect(self.server, **{'attempt_timeout': FOREVER, **options}).inner
        self.addAsyncCleanup(self.bus.close)

        def start(channels, message={}, timeout=FOREVER, **options):
            return [asyncio.create_task(self.bus.publish(each, message, timeout=timeout, **options)) for each in channels]

        return start

    def expire(self, channel):
        """Lets the timeout of a publish pass, which a test could not place exactly by waiting."""
        batcher = self.bus._resources[asyncio.get_running_loop()].batcher
        publish, = (each for each in (*batcher._batch, *batcher._waiting) if json.loads(each.item.json)['channel'] == channel)
        batcher._on_timeout(publish)

    async def test_a_single_publish_is_sent_alone_and_those_that_arrive_meanwhile_share_the_next_request(self):
        start = self.connect(held := Held(), STORED)
        calls = start('a')
        await held.arrival()
        calls += start('b', ttl=5) + start('c', key='k', timeout=60) + start('d', traceparent='trace')
        await asyncio.sleep(0)
        held.released.set()
        await asyncio.gather(*calls)
        self.assertEqual(channels_of(self.server), ['a', 'bcd'])
        self.assertEqual(self.server.requests[1]['messages'], [
            {'channel': 'b', 'message': {}, 'ttl': 5},
            {'channel': 'c', 'message': {}, 'key': 'k'},
            {'channel': 'd', 'message': {}, 'traceparent': 'trace'},
        ])

    async def test_other_options_end_a_request_and_keep_the_order(self):
        start = self.connect(STORED)
        await asyncio.gather(*start('ab'), *start('c', min_replicas=2), *start('d'), *start('ef', timeout=0))
        self.assertEqual(channels_of(self.server), ['ab', 'c', 'd', 'ef'])
        self.assertEqual([each['min_replicas'] for each in self.server.requests], [1, 2, 1, 1])

    async def test_a_request_is_limited_in_messages_channels_and_bytes(self):
        start, most = self.connect(STORED), _batching.MAX_SHARED_MESSAGES
        await asyncio.gather(*start('a' * (most + 1)))
        await asyncio.gather(*start([['a'] * (most // 2)] * 3))
        await asyncio.gather(*start('abc', {'text': 'x' * (_batching.MAX_SHARED_BYTES // 2 - 100)}))
        await asyncio.gather(*start('ab', {'text': 'x' * _batching.MAX_SHARED_BYTES}))
        self.assertEqual([len(each['messages']) for each in self.server.requests], [most, 1, 2, 1, 2, 1, 1, 1])

    async def test_an_ordinary_message_does_not_wait_for_an_ephemeral_one(self):
        start = self.connect(held := Held(), STORED)
        ephemeral = start('ab', ephemeral=True)
        await held.arrival()
        await asyncio.gather(*start('c'))
        held.released.set()
        await asyncio.gather(*ephemeral)
        self.assertEqual([each.get('ephemeral') for each in self.server.requests], [True, None])

    async def test_a_publish_that_times_out_or_is_cancelled_while_it_waits_is_never_sent(self):
        start = self.connect(held := Held(), STORED)
        first = start('a')
        await held.arrival()
        hasty, cancelled, patient = *start('b', timeout=0.01), *start('cd')
        self.assertEqual(await kinds(hasty), ['UnreachableError'])
        cancelled.cancel()
        held.released.set()
        self.assertEqual(await kinds(*first, cancelled, patient), ['Published', 'CancelledError', 'Published'])
        self.assertEqual(channels_of(self.server), ['a', 'd'])

    async def test_a_timeout_of_zero_does_not_wait_through_the_retries_of_others(self):
        start = self.connect(error(503, 'not_ready'), attempt_timeout=0.2)
        first, = start('a')
        self.assertEqual(await kinds(*start('b', timeout=0)), ['UnreachableError'])
        self.assertFalse(first.done())
        first.cancel()

    async def test_a_caller_that_leaves_a_sent_request_gets_its_key_and_does_not_disturb_the_others(self):
        start = self.connect(held := Held(), STORED)
        cancelled, hasty, patient = *start('a'), *start('b', timeout=60), *start('c')
        await held.arrival()
        cancelled.cancel()
        self.expire('b')
        failure, = await outcomes(hasty)
        held.released.set()
        await asyncio.gather(patient, *start('d'))
        shared, later = self.server.requests
        self.assertEqual((type(failure), failure.keys), (carillon.UnknownOutcomeError, [f'carillon:{shared["producer"]}:1']))
        self.assertNotEqual(later['producer'], shared['producer'], 'the cluster must not forget that key')

    async def test_a_retry_leaves_out_the_callers_that_were_told_that_nothing_is_stored(self):
        def token():
            return 'key' if not self.server.requests else renewing.set() or asyncio.to_thread(lambda: may_go_on.wait() and 'key')

        renewing, may_go_on = asyncio.Event(), threading.Event()
        start = self.connect(error(401, 'unauthorized'), STORED, token=token)
        cancelled, hasty, patient = *start('a'), *start('b', timeout=60), *start('c')
        await renewing.wait()
        cancelled.cancel()
        self.expire('b')
        may_go_on.set()
        self.assertEqual(await kinds(hasty, patient), ['UnreachableError', 'Published'])
        self.assertEqual(channels_of(self.server), ['abc', 'c'])

    async def test_the_token_function_sees_the_context_variables_of_a_caller(self):
        async def read_later():
            await asyncio.sleep(0)
            return key.get()

        key = contextvars.ContextVar('key', default='none')
        key.set('secret')
        for token in key.get, read_later:
            start = self.connect(STORED, token=token)
            await asyncio.gather(*start('ab'))
            self.assertEqual(self.server.handlers[0].headers['Authorization'], 'Bearer secret')

    async def test_an_attempt_that_is_still_connecting_does_not_send_a_message_that_has_timed_out(self):
        def resolve_late(host, *args, **options):
            connecting.set()
            may_go_on.wait()
            return resolve('127.0.0.1', *args, **options)

        start, connecting, may_go_on, resolve = self.connect(STORED), threading.Event(), threading.Event(), socket.getaddrinfo
        self.bus = AsyncClient(f'http://bus.test:{self.server.server_port}', attempt_timeout=FOREVER)
        self.addAsyncCleanup(self.bus.close)
        with mock.patch('socket.getaddrinfo', resolve_late):
            calls = start('a', timeout=60) + start('b')
            await asyncio.to_thread(connecting.wait)
            self.expire('a')
            may_go_on.set()
            self.assertEqual(await kinds(*calls), ['UnreachableError', 'Published'])
        self.assertEqual(channels_of(self.server), ['b'])

    async def test_a_request_without_callers_does_not_delay_later_publishes(self):
        start = self.connect(held := Held(), STORED)
        calls = start('ab')
        await held.arrival()
        for each in calls:
            each.cancel()
        await asyncio.gather(*start('c'))
        self.assertEqual(channels_of(self.server), ['ab', 'c'])

    async def test_a_publish_that_gets_its_turn_just_before_its_deadline_is_not_sent(self):
        # A client that is behind needs half of a timeout. Otherwise a moment is enough.
        for count, left, expected in (1, 0.2, 'UnreachableError'), (1, 1700, 'Published'), (1001, 1700, 'UnreachableError'):
            start = self.connect(held := Held(), STORED)
            with mock.patch('carillon._batching.time', mock.Mock(monotonic=lambda: now)):
                now, first = 0, start('a')
                await held.arrival()
                calls = start('b') + start('c' * count, timeout=2 * FOREVER)
                await asyncio.sleep(0)
                now = FOREVER - left
                held.released.set()
                self.assertEqual(await kinds(*calls, *first), [expected] + ['Published'] * (count + 1))

    async def test_a_refusal_that_names_no_message_is_narrowed_down(self):
        def respond(handler):
            handler.respond((413, '') if 'c' in channels_of(self.server)[-1] else STORED)

        start = self.connect(respond)
        self.assertEqual(await kinds(*start('abcd')), ['Published', 'Published', 'RefusedError', 'Published'])
        self.assertEqual(channels_of(self.server), ['abcd', 'ab', 'cd', 'c', 'd'])

    async def test_the_rest_of_a_refused_request_keeps_its_numbers_if_it_may_be_stored(self):
        duplicates = 200, '{"message_ids":["1","2"],"replicas":1,"duplicates":[0,1]}'
        start = self.connect(cut, refusal(400, 'bad_channel', 0), duplicates)
        failure, plain, keyed = await outcomes(*start('ab'), *start('c', key='k'))
        first, _, rest = self.server.requests
        self.assertEqual((type(failure), failure.key), (carillon.UnknownOutcomeError, f'carillon:{first["producer"]}:0'))
        self.assertEqual([each['key'] for each in rest['messages']], [f'carillon:{first["producer"]}:1', 'k'])
        self.assertEqual((plain.duplicate, keyed.duplicate), (False, True))

    async def test_a_message_that_may_be_stored_is_never_reported_as_refused(self):
        start = self.connect(cut, refusal(400, 'bad_channel', 0), error(404, 'not_found'))
        self.assertEqual(await kinds(*start('abc')), ['UnknownOutcomeError'] * 3)

    async def test_a_request_that_is_stored_in_part_fails_only_its_refused_messages(self):
        start = self.connect(refusal(409, 'key_conflict', 1, outcome='partial', message_ids=['1', '2', '3'], replicas=1))
        first, failure, last = await outcomes(*start('abc'))
        self.assertEqual((first.id, type(failure), failure.code, last.id), ('1', carillon.RefusedError, 'key_conflict', '3'))

    async def test_each_caller_of_a_failed_request_gets_an_error_with_its_own_key(self):
        start = self.connect(cut)
        failures = await outcomes(*start('a', timeout=0), *start('b', timeout=0, key='k'))
        self.assertEqual([(type(each), each.keys) for each in failures], [
            (carillon.UnknownOutcomeError, [f'carillon:{self.server.requests[0]["producer"]}:0']),
            (carillon.UnknownOutcomeError, ['k']),
        ])

    async def test_closing_the_client_tells_each_caller_whether_its_message_may_be_stored(self):
        start = self.connect(held := Held())
        calls = start('ab')
        await held.arrival()
        calls += start('c')
        await asyncio.sleep(0)
        await self.bus.close()
        self.assertEqual(await kinds(*calls), ['UnknownOutcomeError', 'UnknownOutcomeError', 'UnreachableError'])

    async def test_publishes_go_on_after_the_tasks_of_the_client_were_cancelled(self):
        start = self.connect(held := Held(), STORED)
        calls = start('ab')
        await held.arrival()
        for task in asyncio.all_tasks() - {*calls, asyncio.current_task()}:
            task.cancel()
        await asyncio.gather(*calls)
        first, second = self.server.requests
        self.assertEqual([each['key'] for each in second['messages']], [f'carillon:{first["producer"]}:{n}' for n in (0, 1)])


class WithLoops(unittest.TestCase):
    def test_the_first_publishes_after_a_loop_that_was_not_shut_down_keep_their_order(self):
        async def publish():
            await asyncio.gather(*(bus.publish(each, {}, timeout=FOREVER) for each in 'abc'))

        server = Server(STORED)
        bus = AsyncClient(server.url, attempt_timeout=FOREVER)
        loop = asyncio.new_event_loop()
        loop.run_until_complete(publish())
        abandoned = bus._resources[loop]
        loop.close()
        asyncio.run(publish())
        self.assertEqual(channels_of(server), ['abc', 'abc'])
        self.assertTrue(abandoned.http.closed)


class WithNodes(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.channel, self.tokens = uuid.uuid4().hex, 0

        def token():
            self.tokens += 1
            return carillon.sign_token({'publish': [self.channel], 'subscribe': ['*']}, os.environ['SECRET'])

        self.bus = AsyncClient(os.environ['SERVERS'], token=token, attempt_timeout=60)
        self.addAsyncCleanup(self.bus.close)

    async def test_each_caller_gets_the_id_of_its_message_and_the_order_holds_across_nodes(self):
        calls = []
        for n in range(600):
            calls.append(asyncio.create_task(self.bus.publish(self.channel, {'n': n}, min_replicas=1 + n // 70 % 2)))
            await asyncio.sleep(0)
        ids = [each.id for each in await asyncio.gather(*calls)]
        history = await self.bus.history(self.channel)
        self.assertEqual([(each.id, each.message['n']) for each in history.messages], list(zip(ids, range(600))))

    async def test_a_refused_message_fails_alone_with_its_own_error(self):
        await self.bus.publish(self.channel, {'n': 0}, 'used')
        bad = {
            'bad_channel': ('', {}),
            'forbidden': ('other', {}),
            'bad_request': (self.channel, {'message_id': 17}),
            'bad_json': (self.channel, {'deep': json.loads('[' * 70 + ']' * 70)}),
            'key_conflict': (self.channel, {}, 'used'),
            'bad_key': (self.channel, {}, ''),
            'too_large': (self.channel, {'text': 'x' * 1_100_000}),
        }
        calls = []
        for n, arguments in enumerate(bad.values(), 1):
            calls += [self.bus.publish(*arguments), self.bus.publish(self.channel, {'n': n})]
        results = await outcomes(*calls)
        self.assertEqual([(type(each), each.code) for each in results[::2]], [(carillon.RefusedError, code) for code in bad])
        self.assertEqual(results[-2].max_bytes, 2**20)
        history = await self.bus.history(self.channel)
        self.assertEqual([each.message['n'] for each in history.messages], [*range(len(bad) + 1)])

    async def test_two_callers_with_one_key_store_one_message(self):
        first, same, other = await outcomes(*(self.bus.publish(self.channel, {'n': n}, 'key') for n in (1, 1, 2)))
        self.assertEqual((first.duplicate, same.duplicate, same.id, other.code), (False, True, first.id, 'key_conflict'))

    async def test_forbidden_messages_are_not_all_retried_while_others_wait(self):
        with mock.patch('carillon._publishing.NO_RETRY_FACTOR', 1e9):
            for _ in range(5):
                self.assertEqual(await kinds(self.bus.publish('other', {}), self.bus.publish(self.channel, {})), ['RefusedError', 'Published'])
        self.assertEqual(self.tokens, 2)

    async def test_ephemeral_messages_share_requests_too(self):
        results = await asyncio.gather(*(self.bus.publish(self.channel, {}, ephemeral=True) for _ in range(20)))
        self.assertEqual(results, [carillon.Published('', 0, False)] * 20)


unittest.main()

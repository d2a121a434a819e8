"""The module with three real nodes that keep five messages of a channel."""
import asyncio
import base64
import contextlib
import datetime
import functools
import gc
import json
import logging
import os
import pickle
import random
import signal
import threading
import time
import unittest
import urllib.request
import uuid
import warnings
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from unittest import mock

import carillon
from carillon._json import expand_frames
from carillon._readers import MAX_PAGES_BEFORE_EPHEMERAL, EventReader, read_messages
from carillon.aio import AsyncClient
from either import Client, only

SERVERS = os.environ['SERVERS'].split(',')
PIDS = [int(pid) for pid in os.environ['PIDS'].split(',')]
logging.getLogger('carillon').addHandler(logging.NullHandler())


def sign(channels=('*',), expires_in=3600, **claims):
    return carillon.sign_token({'publish': channels, 'subscribe': channels, **claims}, os.environ['SECRET'], expires_in)


def numbers(subscription, count):
    return [event.message['n'] for event in islice(subscription, count)]


client = Client(SERVERS, token=sign())


class Binary(unittest.TestCase):
    def test_bytes_arrive_unchanged_beside_json(self):
        channel = uuid.uuid4().hex
        payloads = [b'', bytes(range(256)), os.urandom(2**20), b'{"n":1}']
        client.publish(channel, payloads[0])
        client.publish_batch([(channel, memoryview(payloads[1])), (channel, payloads[2])])
        queue, changing = client.publish_queue(), bytearray(payloads[3])
        queue.publish(channel, changing)
        changing.clear()
        queue.publish(channel, {'base64': 'AA=='})
        queue.flush()
        *binary, json_message = [event.message for event in client.history(channel).messages]
        self.assertEqual(binary, payloads)
        self.assertEqual(json_message['base64'], 'AA==')


class Ephemeral(unittest.TestCase):
    def test_a_waiting_subscriber_gets_them_in_order_and_keeps_its_cursor(self):
        channel = uuid.uuid4().hex
        stored = client.publish(channel, {'n': 0})
        done = threading.Event()
        sender = carillon.Client(SERVERS, token=sign())

        def keep_sending():
            n = 0
            while not done.wait(0.005):
                n += 1
                sender.publish(channel, {'n': n}, ttl=5, ephemeral=True)

        with client.subscribe(channel, stored.id) as subscription, ThreadPoolExecutor() as pool:
            pool.submit(keep_sending)
            try:
                events = list(islice(subscription, 20))
            finally:
                done.set()
        received = [event.message['n'] for event in events]
        self.assertEqual(received, sorted(set(received)))
        self.assertTrue(all(event.ephemeral and 'message_id' not in event.message for event in events))
        self.assertEqual(client.history(channel, events[-1].id).messages, [])

    def test_a_new_subscriber_gets_the_newest_and_is_told_when_it_expires(self):
        channel, events = uuid.uuid4().hex, []
        for n in range(3):
            client.publish(channel, {'n': n}, ttl=3, ephemeral=True)

        def on_expired(message):
            raise LookupError(message)

        with client.subscribe(channel, 'last', on_expired=on_expired) as subscription:
            with self.assertRaises(LookupError) as expired:
                while True:
                    events.append(subscription.get(30))
        self.assertEqual(events[-1].message, {'n': 2})
        self.assertIs(expired.exception.args[0], events[-1])
        self.assertNotIn('~', subscription.cursor)

    def test_they_are_not_stored_and_leave_the_numbers_of_other_messages_alone(self):
        channel = uuid.uuid4().hex
        for n in range(4):
            client.publish(channel, {'n': n}, ephemeral=n % 2 == 1)
        self.assertEqual([event.message['n'] for event in client.history(channel).messages], [0, 2])
        with self.assertRaises(carillon.RefusedError):
            client.publish(channel, {}, key='k', ephemeral=True)

    def test_a_repeated_or_overtaken_message_is_dropped_and_so_is_one_for_a_slow_application(self):
        reader = EventReader({}, 'c0', None)
        for sequence in (2, 2, 1, *range(3, 100)):
            frame = {'channel': 'a', 'message': {'n': sequence}, 'ephemeral': True, 'producer': 'p', 'sequence': sequence}
            reader._receive({'messages': [frame], 'cursor': 'c0'})
        received = [event.message['n'] for event in iter(reader._dequeue, None)]
        self.assertEqual(received, list(range(2, 2 + MAX_PAGES_BEFORE_EPHEMERAL)))


class Purge(unittest.TestCase):
    def test_a_purge_removes_the_messages_of_channels_and_patterns(self):
        backend = Client(SERVERS, token=sign(purge=True))
        for channel, selection in ('purge', {'channels': 'purge'}), ('purge:1', {'patterns': 'purge:*'}):
            client.publish(channel, {})
            purged = backend.purge(**selection)
            self.assertEqual(len(purged.answered + purged.missing), 3)
            history = client.history(channel)
            self.assertEqual((history.messages, history.gap.reason), ([], 'purged'))


class Revoke(unittest.TestCase):
    def test_a_banned_user_is_refused_until_the_ban_is_lifted(self):
        admin = Client(SERVERS, token=sign(revoke=True))
        revoked = admin.revoke(666, ban=datetime.datetime.now() + datetime.timedelta(hours=1))
        self.assertEqual(len(revoked.answered + revoked.missing), 3)
        user = Client(SERVERS, token=lambda: sign(sub=666))
        self.assertRaisesRegex(carillon.RefusedError, 'banned', user.publish, 'revoke', {})
        admin.lift_ban(666)
        user.publish('revoke', {})

    def test_a_removed_user_keeps_other_channels_and_waits_out_the_removal_after_a_new_grant(self):
        admin = Client(SERVERS, token=sign(revoke=True))
        fixed = Client(SERVERS, token=sign(sub='removed'))
        revoked = admin.revoke(['removed', 667], channels='doc:7', patterns=['team:*'])
        self.assertEqual(len(revoked.answered + revoked.missing), 3)
        for channel in 'doc:7:typing', 'team:1':
            self.assertRaisesRegex(carillon.RefusedError, 'revoked', fixed.publish, channel, {})
        fixed.publish('doc:8', {})
        Client(SERVERS, token=lambda: sign(sub='removed')).publish('doc:7', {})
        self.assertRaisesRegex(carillon.RefusedError, 'at least one', admin.revoke, 'removed', channels=[])

    def test_a_ban_is_reported_although_the_token_has_expired_and_the_application_issues_no_other(self):
        Client(SERVERS, token=sign(revoke=True)).revoke('offline', ban='forever')
        user = Client(SERVERS, token=[sign(sub='offline', iat=int(time.time()) - 3600, exp=int(time.time()) - 3000)].pop)
        for _ in range(2):
            self.assertRaisesRegex(carillon.RefusedError, 'banned', user.publish, 'revoke', {})

    def test_every_call_tells_a_banned_user_so(self):
        def flush(bus):
            queue = bus.publish_queue()
            queue.publish('ban', {})
            queue.flush()

        def expect_ban(name, call, *args):
            with self.assertRaisesRegex(carillon.RefusedError, 'the user is banned', msg=name) as caught:
                call(*args)
            self.assertEqual((caught.exception.code, caught.exception.status), ('unauthorized', 401), name)
            self.assertTrue(caught.exception.banned, name)

        lasting = {
            'subscribe': lambda bus: bus.subscribe('ban'),
            'subscribe to a pattern': lambda bus: bus.subscribe(patterns='ban:*'),
            'subscribe to last values': lambda bus: bus.subscribe('ban', 'last'),
            'watch_channels': lambda bus: bus.watch_channels('ban:*'),
            'watch_users': lambda bus: bus.watch_users(),
            'watch a room': lambda bus: bus.presence('ban'),
            'join a room': lambda bus: bus.presence('ban', user),
        }
        single = {
            'publish': lambda bus: bus.publish('ban', {}),
            'publish_batch': lambda bus: bus.publish_batch([('ban', {}), ('ban', {})]),
            'publish_queue': flush,
            'history': lambda bus: bus.history('ban'),
            'update a member': lambda bus: running['join a room'].update({}),
            'occupancy': lambda bus: bus.occupancy('ban:1'),
            'revoke': lambda bus: bus.revoke('ann'),
            'lift_ban': lambda bus: bus.lift_ban(user),
        }
        admin = Client(SERVERS, token=sign(revoke=True))
        for user in 'fixed-token', 'token-function':
            token = functools.partial(sign, sub=user, patterns=True, occupancy=True, revoke=True)
            bus = Client(SERVERS, token=token() if user == 'fixed-token' else token)
            running = {name: start(bus) for name, start in lasting.items()}
            admin.revoke(user, ban='forever')
            for name, reader in running.items():
                expect_ban(f'{name}, already running', list, reader)
            for name, call in {**lasting, **single}.items():
                expect_ban(name, call, bus)
        admin.publish('ban', {'n': 1})
        admin.lift_ban(user)
        self.assertEqual(numbers(running['subscribe'], 1), [1], 'a subscription can be read again, and has missed nothing')
        for reader in running.values():
            reader.close()


class Publish(unittest.TestCase):
    def test_a_key_is_stored_once(self):
        first = client.publish('keys', {'text': 'é\ud800'}, key='k', min_replicas=3)
        self.assertEqual((first.replicas, first.duplicate), (3, False))
        again, other = client.publish_batch([('keys', {'text': 'é\ud800'}, 'k'), ('keys', {})])
        self.assertEqual((again.id, again.duplicate, other.duplicate), (first.id, True, False))
        content = {'message_id': first.id, 'text': 'é\ud800'}
        event = next(client.subscribe('keys', 'earliest'))
        self.assertEqual(event, carillon.Message('keys', content, first.id, False))

    def test_a_batch_with_one_key_twice_stores_nothing(self):
        with self.assertRaises(carillon.RefusedError) as caught:
            client.publish_batch([('twice', {}), ('twice', {'n': 1}, 'twice'), ('twice', {'n': 2}, 'twice')])
        self.assertEqual([(each['index'], each['code']) for each in caught.exception.errors], [(2, 'key_conflict')])
        client.publish('end', {})
        self.assertEqual(client.history('twice').messages, [])

    def test_the_loser_of_a_race_for_a_key_learns_what_is_stored(self):
        def race(channel, n):
            try:
                client.publish_batch([(channel, {'n': n}), (channel, {'n': n}, channel)])
            except carillon.CarillonError as error:
                return type(error)(*json.loads(json.dumps(error.args)))  # As Celery passes it to another process.

        with ThreadPoolExecutor(2) as pool:
            for channel in (f'race:{n}' for n in range(1000)):
                error, = filter(None, pool.map(race, [channel] * 2, range(2)))
                client.publish('end', {})
                ids = [each.id for each in client.history(channel).messages]
                if not isinstance(error, carillon.RefusedError):
                    break
                self.assertEqual(len(ids), 2)
        self.assertIsInstance(error, carillon.PartialBatchError)
        self.assertEqual([each['index'] for each in error.errors], [1])
        self.assertEqual(len(ids), 3)
        self.assertIn(error.ids[0], ids)
        self.assertIsNone(error.ids[1])

    def test_a_refusal_has_the_code_and_text_of_the_node(self):
        client.publish('refused', {'n': 1}, key='used')
        narrow = Client(SERVERS, token=sign(['other']))
        forged = Client(SERVERS, token=carillon.sign_token({}, 'another secret'))
        for call, code, status, text in [
            (lambda: client.publish('', {}), 'bad_channel', 400, 'channel'),
            (lambda: client.publish('refused', {'message_id': 'm'}), 'bad_request', 400, 'rename'),
            (lambda: client.publish('refused', {'n': 2}, key='used'), 'key_conflict', 409, 'key'),
            (lambda: client.publish('refused', {'text': 'x' * 20_000_000}), 'too_large', 413, 'bytes'),
            (lambda: client.subscribe('refused', 'latest'), 'bad_cursor', 400, 'cursor'),
            (lambda: narrow.subscribe('refused'), 'forbidden', 403, 'refused'),
            (lambda: forged.publish('refused', {}), 'unauthorized', 401, 'signature'),
        ]:
            with self.assertRaisesRegex(carillon.RefusedError, f'refused: .*{text}') as caught:
                call()
            # Celery's JSON results keep only the class of an error and its `args`.
            from_json = carillon.RefusedError(*json.loads(json.dumps(caught.exception.args)))
            for error in pickle.loads(pickle.dumps(caught.exception)), from_json:
                self.assertEqual((error.code, error.status, error.key, str(error)),
                                 (code, status, caught.exception.key, str(caught.exception)))

    def test_the_program_gives_its_encoder_and_a_traceparent(self):
        message = {'id': uuid.UUID(int=1), 'day': datetime.date(2026, 1, 2)}
        trace = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01'
        as_text = functools.partial(json.dumps, default=str, indent=2)
        subscription = client.subscribe('encoded')
        for dumps in as_text, lambda value: as_text(value).encode():
            Client(SERVERS, token=sign(), dumps=dumps).publish('encoded', message, traceparent=trace)
            event = next(subscription)
            self.assertEqual((event.message['id'], event.message['day'], event.traceparent),
                             (str(message['id']), '2026-01-02', trace))

    def test_too_few_replicas_means_not_stored(self):
        with self.assertRaises(carillon.UnreachableError) as caught:
            client.publish('few', {}, min_replicas=4, timeout=0)
        self.assertEqual(caught.exception.code, 'too_few_replicas')

    def test_an_unknown_outcome_is_settled_with_its_key(self):
        subscription = client.subscribe('unknown')
        os.kill(PIDS[0], signal.SIGSTOP)
        try:
            with self.assertRaises(carillon.UnknownOutcomeError) as caught:
                for _ in range(10):  # After a stall, the timeout can pass before anything is sent.
                    with contextlib.suppress(carillon.UnreachableError):
                        Client(SERVERS[0], token=sign()).publish('unknown', {'n': 1}, timeout=0.5)
        finally:
            os.kill(PIDS[0], signal.SIGCONT)
        client.publish('unknown', {'n': 1}, key=caught.exception.key)
        client.publish('unknown', {'n': 2})
        self.assertEqual(numbers(subscription, 2), [1, 2])

    def test_threads_share_one_token(self):
        tokens = []
        shared = Client(SERVERS, token=lambda: tokens.append(sign()) or tokens[-1])
        with ThreadPoolExecutor(8) as pool:
            ids = set(pool.map(lambda n: shared.publish('threads', {'n': n}).id, range(80)))
        self.assertEqual((len(ids), len(tokens)), (80, 1))

    @only('blocking')
    def test_a_fork_does_not_wait_for_a_thread_of_its_parent(self):
        parent, entered, release = os.getpid(), threading.Event(), threading.Event()

        def token():
            if os.getpid() == parent:
                entered.set()
                release.wait()
            return sign()

        shared = Client(SERVERS, token=token)
        with ThreadPoolExecutor() as pool:
            pool.submit(shared.publish, 'fork', {})
            entered.wait()
            child = os.fork()
            if child == 0:
                try:
                    os._exit(shared.publish('fork', {}).duplicate)
                finally:
                    os._exit(1)
            release.set()
        self.assertEqual(os.waitpid(child, 0)[1], 0)


class CompactFrames(unittest.TestCase):
    def read_plain(self, selection, cursor):
        """Returns the messages of a poll that does not ask for compact frames."""
        body = json.dumps({**selection, 'cursor': cursor, 'timeout': 0}).encode()
        headers = {'Authorization': f'Bearer {sign(patterns=True)}', 'Content-Type': 'application/json'}
        request = urllib.request.Request(f'{SERVERS[0]}/main/bus/poll', body, headers)
        with urllib.request.urlopen(request) as response:
            return read_messages(json.load(response))

    def test_random_messages_equal_those_of_plain_frames(self):
        def count_and_expand(frames):
            compact.extend(name for frame in frames for name in frame if name[0].isdigit())
            expand_frames(frames)

        chance, compact = random.Random(1), []
        publishers = [client, Client(SERVERS, token=sign(sub='ann', sender=True))]
        targets = ['compact:a'] * 4 + ['compact:"é 1', ['compact:a', 'compact:b']]
        contents = [{}, {'n': 1}, {'0 .a': {'é': '0 . '}}, {'message': [1e30]}]
        selections = [{'patterns': ['compact:*']}, {'channels': ['compact:a', 'compact:b']}, {'channels': ['compact:a']}]
        reader = Client(SERVERS, token=sign(patterns=True))
        subscriptions = [reader.subscribe(**selection) for selection in selections]
        cursor = client.publish('end', {}).id
        with mock.patch('carillon._failover.expand_frames', count_and_expand):
            for _ in range(30):
                batch = [(chance.choice(targets), chance.choice(contents)) for _ in range(chance.randint(1, 4))]
                traceparent = chance.choice([None, None, f'00-{"a" * 32}-{"b" * 16}-01'])
                published = chance.choice(publishers).publish_batch(batch, traceparent=traceparent)
                for selection, subscription in zip(selections, subscriptions):
                    expected = self.read_plain(selection, cursor)
                    # The text also shows the order of a message's properties.
                    self.assertEqual(repr([subscription.get(60) for _ in expected]), repr(expected))
                cursor = published[-1].id
            self.assertGreater(len(compact), 10)
            compact.clear()
            client.publish_batch([('compact:a', {'n': n}) for n in range(8)])
            history = client.history('compact:a', cursor)
        self.assertEqual((history.gap.reason, history.messages), ('evicted', self.read_plain(selections[2], cursor)))
        self.assertTrue(compact)
        for subscription in subscriptions:
            subscription.close()


class Queues(unittest.TestCase):
    def test_messages_are_copied_and_keep_their_order_across_nodes(self):
        queue, message, channels = client.publish_queue(), {}, [f'queued:{n}' for n in range(300)]
        queue.flush()
        self.assertRaises(TypeError, queue.publish, 'queued:0', 'no object')
        for n, channel in enumerate(channels):
            message['n'] = n
            queue.publish(channel, message)
        queue.flush()
        self.assertEqual(numbers(client.history(channels).messages, 301), list(range(300)))

    def test_a_bad_message_fails_alone(self):
        queue, channels = client.publish_queue(), [f'mixed:{n}' for n in range(300)]
        deep = json.loads('[' * 70 + ']' * 70)
        for n, channel in enumerate(channels):
            queue.publish(channel, {'n': n if n % 50 else deep})
        self.assertRaisesRegex(carillon.RefusedError, 'nested deeper', queue.flush)
        queue.flush()
        self.assertEqual(numbers(client.history(channels).messages, 301), [n for n in range(300) if n % 50])

    def test_messages_with_many_channels_do_not_exceed_the_limit_of_a_batch(self):
        queue, channels = client.publish_queue(), [f'fanned:{n}' for n in range(400)]
        for n in range(10):
            queue.publish(channels, {'n': n})
        queue.flush()
        self.assertEqual(numbers(client.history(channels[-1], 'last').messages, 2), [9])

    @only('asyncio')
    def test_concurrent_calls_keep_their_order_and_a_cancelled_flush_loses_nothing(self):
        async def main():
            async with AsyncClient(SERVERS, token=sign()) as bus, bus.publish_queue() as queue:
                await asyncio.gather(*(queue.publish(channel, {'n': n}) for n, channel in enumerate(channels)))
                flushing = asyncio.create_task(queue.flush())
                await asyncio.sleep(0)
                flushing.cancel()

        channels = [f'gathered:{n}' for n in range(300)]
        asyncio.run(main())
        self.assertEqual(numbers(client.history(channels).messages, 301), list(range(300)))


@only('blocking')
class Snapshots(unittest.TestCase):
    @mock.patch('carillon._base.identify_process', lambda: 'the same in each copy')
    @mock.patch('carillon._publishing._PAUSE_SECONDS', 3600)
    def publish_from_copies(self, channel, values):
        """Returns what is stored after one copy of this process for each value has published it."""
        client.publish('before the snapshot', {})
        for n in values:
            if (child := os.fork()) == 0:
                try:
                    client.publish(channel, {'n': n})
                finally:
                    os._exit(0)
            os.waitpid(child, 0)
        return [each.message['n'] for each in client.history(channel).messages]

    def test_each_copy_of_a_process_stores_its_message(self):
        self.assertEqual(self.publish_from_copies('replicas', [1, 1, 2, 3]), [1, 1, 2, 3])

    @mock.patch('time.process_time', lambda: 0)
    def test_a_copy_that_no_clock_reveals_recovers_from_the_conflict(self):
        self.assertEqual(self.publish_from_copies('hidden copies', [1, 2, 3]), [1, 2, 3])


class Subscribe(unittest.TestCase):
    def test_now_is_fixed_when_subscribe_returns(self):
        client.publish('now', {'n': 1})
        subscription = client.subscribe('now')
        cursor = subscription.cursor
        client.publish('now', {'n': 2})
        self.assertEqual(numbers(subscription, 1), [2])
        self.assertEqual(numbers(client.subscribe('now', cursor), 1), [2])

    def test_evicted_messages_are_a_gap(self):
        subscription = client.subscribe('gap')
        cursor = subscription.cursor
        client.publish_batch(('gap', {'n': n}) for n in range(12))
        self.assertEqual(next(subscription), carillon.Gap('evicted'))
        self.assertEqual(subscription.cursor, cursor)
        self.assertEqual(numbers(subscription, 5), [7, 8, 9, 10, 11])

    def test_the_cursor_stays_before_an_event_whose_handler_failed(self):
        client.publish_batch(('failed', {'n': n}) for n in range(4))
        with self.assertRaises(ZeroDivisionError), client.subscribe('failed', 'earliest') as subscription:
            for event in subscription:
                1 / (event.message['n'] - 2)
        self.assertEqual(numbers(client.subscribe('failed', subscription.cursor), 2), [2, 3])

    def test_time_limits_that_pass_lose_and_repeat_nothing(self):
        subscription = client.subscribe('limits')
        for timeout in 0, 0.05, 0.05:
            self.assertRaises(TimeoutError, subscription.get, timeout)
        client.publish_batch(('limits', {'n': n}) for n in range(3))
        self.assertEqual([subscription.get(30).message['n'], *numbers(subscription, 2)], [0, 1, 2])
        self.assertRaises(TimeoutError, subscription.get, 0.3)
        subscription.close()
        self.assertIsNone(subscription.get(30))

    @only('blocking')
    def test_a_second_thread_gets_an_error_and_no_copy_of_the_messages(self):
        async def main():
            def take():
                return asyncio.get_running_loop().run_in_executor(None, next, subscription, None)

            with client.subscribe('two threads') as subscription:
                with self.assertRaises(asyncio.TimeoutError):
                    await asyncio.wait_for(take(), 0.5)
                with self.assertRaisesRegex(RuntimeError, 'get.timeout'):
                    await asyncio.wait_for(take(), 10)

        asyncio.run(main())

    def test_a_subscription_raises_when_its_fixed_token_expires(self):
        subscription = Client(SERVERS, token=sign(expires_in=3)).subscribe('quiet')
        for _ in range(2):
            self.assertRaisesRegex(carillon.RefusedError, 'expired', next, subscription)


class Patterns(unittest.TestCase):
    wide = Client(SERVERS, token=sign(patterns=True))

    def test_a_pattern_gives_several_pages_then_one_mark_then_new_channels(self):
        for first in (0, 600):
            client.publish_batch((f'wide.{n}', {'n': n}) for n in range(first, first + 600))
        seen = []

        def on_caught_up():
            seen.append('caught up')
            carillon.Client(SERVERS, token=sign()).publish('wide.new', {'n': 1200})

        for event in islice(self.wide.subscribe(patterns='wide.*', start='earliest', on_caught_up=on_caught_up), 1201):
            seen.append(event.message['n'])
        self.assertEqual(seen, [*range(1200), 'caught up', 1200])
        self.assertEqual([each.message['n'] for each in self.wide.history(patterns=['wide.*']).messages], [*range(1201)])
        self.assertRaisesRegex(carillon.RefusedError, 'patterns', client.subscribe, patterns='wide.*')

    def test_history_has_its_gap_and_its_cursor(self):
        client.publish_batch(('history', {'n': n}) for n in range(7))
        history = client.history('history')
        self.assertEqual(([each.message['n'] for each in history.messages], history.gap),
                         ([2, 3, 4, 5, 6], carillon.Gap('evicted')))
        client.publish('history', {'n': 7})
        self.assertEqual(numbers(client.subscribe('history', history.cursor), 1), [7])
        self.assertEqual(numbers(client.subscribe('history', 'last:2'), 2), [6, 7])

    def test_a_message_on_several_channels_comes_once_and_a_signal_expires(self):
        client.publish('shared.a', {}, ttl=0.01)
        published = client.publish(['shared.c', 'shared.b', 'shared.a'], {}, ttl=200)
        time.sleep(0.05)
        history = client.history(['shared.a', 'shared.b'])
        self.assertEqual([(each.id, each.channels) for each in history.messages],
                         [(published.id, ('shared.a', 'shared.b'))])
        self.assertIsNone(history.gap)


class Presence(unittest.TestCase):
    def test_a_member_is_present_while_its_loop_runs(self):
        watcher = client.presence('room')
        self.assertEqual((next(watcher), watcher.count), (carillon.Change([], []), 0))
        ann = Client(SERVERS[1], token=sign(sub='ann', info={'name': 'Ann'}))
        with ThreadPoolExecutor() as pool, ann.presence('room', 'ann') as member:
            changes = pool.submit(list, member)
            self.assertEqual((next(watcher), watcher.members), (carillon.Change(['ann'], []), {'ann': {'name': 'Ann'}}))
            self.assertEqual(client.presence('room').count, 1)
            time.sleep(0.5)
        self.assertEqual((next(watcher), watcher.members), (carillon.Change([], ['ann']), {}))
        self.assertEqual([each for change in changes.result() for each in change.joined], ['ann'])
        self.assertRaises(carillon.RefusedError, ann.presence, 'room', 'bo')

    def test_a_state_is_shown_and_close_leaves_although_the_last_poll_holds_for_a_minute(self):
        watcher = client.presence('desk')
        next(watcher)
        self.assertRaisesRegex(ValueError, 'only a member', watcher.update, {})
        member = Client(SERVERS, token=sign(sub='bo')).presence('desk', 'bo')
        self.assertEqual(next(watcher), carillon.Change(['bo'], []))
        member.update({'status': 'müde'})
        self.assertEqual((next(watcher), watcher.states), (carillon.Change([], [], ['bo']), {'bo': {'status': 'müde'}}))
        self.assertRaisesRegex(carillon.RefusedError, '512 bytes', member.update, {'status': 'x' * 512})
        member.close()
        self.assertEqual((watcher.get(40), watcher.states), (carillon.Change([], ['bo']), {}))

    def test_a_room_is_read_afresh_and_a_state_that_the_cluster_has_lost_is_set_again(self):
        member = Client(SERVERS, token=sign(sub='cy')).presence('restored', 'cy')
        # This is what the member knows after a restart of all nodes.
        reader = getattr(member, 'inner', member)
        reader._state, reader._reread_at = (1, {'status': 'back'}), 0
        while not member.states:
            member.get(40)
        self.assertEqual(member.states, {'cy': {'status': 'back'}})
        member.close()

    def test_only_a_token_with_the_claim_names_its_sender(self):
        for sender in True, False:
            Client(SERVERS, token=sign(sub='zoë', sender=sender)).publish('senders', {})
        self.assertEqual([each.sender for each in islice(client.subscribe('senders', 'earliest'), 2)], ['zoë', None])


class Tokens(unittest.TestCase):
    def test_a_token_has_iat_and_exp(self):
        claims = json.loads(base64.urlsafe_b64decode(sign(expires_in=60).split('.')[1] + '=='))
        self.assertEqual(claims['exp'] - claims['iat'], 60)
        self.assertRaises(ValueError, carillon.sign_token, {}, b' \n')

    def test_a_byte_order_mark_is_no_part_of_a_secret_or_a_token(self):
        for secret in '\ufeff' + os.environ['SECRET'].strip(), b'\xef\xbb\xbf' + os.environ['SECRET'].encode():
            Client(SERVERS, token='\ufeff' + carillon.sign_token({'publish': ['*']}, secret)).publish('mark', {})

    def test_a_forbidden_channel_does_not_cost_a_good_token_while_its_issuer_is_down(self):
        tokens = [sign(['allowed'])]
        narrow = Client(SERVERS, token=tokens.pop)
        self.assertRaises(carillon.RefusedError, narrow.subscribe, 'other')
        narrow.publish('allowed', {})

    def test_a_refused_token_is_fetched_once_again(self):
        tokens = [sign(exp=int(time.time()) - 5), sign()]
        Client(SERVERS, token=lambda: tokens.pop(0)).publish('tokens', {})
        tokens = [sign(exp=int(time.time()) - 5)] * 3
        with self.assertRaisesRegex(carillon.RefusedError, 'expired'):
            Client(SERVERS, token=lambda: tokens.pop(0)).publish('tokens', {})
        self.assertEqual(len(tokens), 1)


@only('asyncio')
class Asyncio(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.permissions = ['*']

        async def token():
            return sign(self.permissions, expires_in=3)

        self.bus = AsyncClient(SERVERS, token=token)
        self.addAsyncCleanup(self.bus.close)

    async def test_many_subscriptions_share_few_connections_and_leave_room_for_publishes(self):
        before = len(os.listdir('/proc/self/fd')), threading.active_count()
        subscriptions = await asyncio.gather(*(self.bus.subscribe(f'many.{n}') for n in range(1100)))
        waiting = asyncio.gather(*(each.get() for each in subscriptions))
        await asyncio.gather(*(self.bus.publish(f'many.{n}', {'n': n}) for n in range(1100)))
        self.assertEqual([event.message['n'] for event in await waiting], [*range(1100)])
        self.assertLessEqual(len(os.listdir('/proc/self/fd')), before[0] + 3 * (16 + 2))
        self.assertLessEqual(threading.active_count(), before[1])

    @only('asyncio' if hasattr(asyncio, 'eager_task_factory') else 'none')
    async def test_subscriptions_share_a_poll_with_eager_tasks_too(self):
        loop = asyncio.get_running_loop()
        loop.set_task_factory(asyncio.eager_task_factory)
        subscriptions = [await self.bus.subscribe('eager') for _ in range(20)]
        await self.bus.publish('eager', {})
        await asyncio.gather(*(each.get() for each in subscriptions))
        self.assertEqual([len(each.sizes) for each in self.bus._resources[loop].multiplexers], [20])

    async def test_cancelled_waits_lose_and_repeat_nothing(self):
        async with self.bus.subscribe('cancelled') as subscription:
            for n in range(40):
                waiting = asyncio.ensure_future(subscription.__anext__())
                publishing = asyncio.ensure_future(self.bus.publish('cancelled', {'n': n}))
                await asyncio.sleep(n / 5000)
                event = await (subscription.get() if waiting.cancel() else waiting)
                self.assertEqual(event.message['n'], n)
                await publishing

    async def test_a_cancelled_publish_does_not_turn_the_next_one_into_a_duplicate(self):
        for n in range(20):
            cancelled = asyncio.ensure_future(self.bus.publish('abandoned', {}))
            await asyncio.sleep(n / 5000)
            cancelled.cancel()
            await self.bus.publish(f'kept.{n}', {'n': n})
        history = await self.bus.history([f'kept.{n}' for n in range(20)])
        self.assertEqual([each.message['n'] for each in history.messages], [*range(20)])

    async def test_a_subscription_that_loses_its_permission_ends_alone(self):
        kept, revoked = await self.bus.subscribe('kept'), await self.bus.subscribe('revoked')
        self.permissions = ['kept']
        with self.assertRaisesRegex(carillon.RefusedError, 'revoked'):
            await revoked.get()
        await self.bus.publish('kept', {'n': 1})
        self.assertEqual((await kept.get()).message['n'], 1)

    async def test_a_subscription_that_nobody_reads_stops_growing_and_reports_its_gap(self):
        idle, busy = await self.bus.subscribe('unread'), await self.bus.subscribe('unread')
        for n in range(60):
            await self.bus.publish('unread', {'n': n})
            self.assertEqual((await busy.get()).message['n'], n)
        events = [await idle.get() for _ in range(32 + 1 + 5)]
        self.assertEqual([each.message['n'] if isinstance(each, carillon.Message) else 'gap' for each in events],
                         [*range(32), 'gap', *range(55, 60)])

    async def test_large_messages_reach_every_subscription(self):
        subscriptions = [await self.bus.subscribe('large') for _ in range(6)]
        await self.bus.publish('large', {'text': 'x' * 600_000})
        for each in subscriptions:
            self.assertEqual(len((await each.get()).message['text']), 600_000)

    async def test_closing_the_client_ends_its_loops_and_its_tasks(self):
        async def read():
            return [event async for event in subscription]

        before, subscription = asyncio.all_tasks(), await self.bus.subscribe('quiet')
        reading = asyncio.ensure_future(read())
        await asyncio.sleep(0.1)
        await self.bus.close()
        self.assertEqual((await reading, asyncio.all_tasks() - before), ([], set()))

    async def test_the_close_of_a_subscription_or_a_room_may_be_awaited(self):
        for reader in await self.bus.subscribe('quiet'), await self.bus.presence('quiet'):
            await reader.close()
            self.assertIsNone(await reader.get())

    async def test_a_token_function_that_hangs_cannot_outlast_the_time_limit(self):
        async with AsyncClient(SERVERS, token=asyncio.Event().wait) as bus:
            with self.assertRaisesRegex(carillon.UnreachableError, 'token'):
                await bus.publish('a', {}, timeout=0.3)

    async def test_close_ends_a_subscription_at_any_moment_of_its_opening(self):
        async def read():
            return [event async for event in self.bus.subscribe('quiet')]

        before = asyncio.all_tasks()
        for turns in range(1, 40):
            reading = asyncio.ensure_future(read())
            for _ in range(turns):
                await asyncio.sleep(0)
            await self.bus.close()
            self.assertEqual(await asyncio.wait_for(reading, 30), [])
        self.assertEqual(asyncio.all_tasks() - before, set())

    async def test_close_fails_unfinished_publishes_and_tells_which_may_be_stored(self):
        calls = [asyncio.ensure_future(self.bus.publish(f'closed.{n}', {})) for n in range(200)]
        calls += [asyncio.ensure_future(self.bus.publish(f'closed.{n}', {}, min_replicas=n % 2 + 1)) for n in range(200, 400)]
        await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
        await self.bus.close()
        results = await asyncio.gather(*calls, return_exceptions=True)
        self.assertEqual(self.bus._resources, {})
        self.assertEqual(str(results[-1]), 'no node accepted the request: the client was closed')
        unsent = [f'closed.{n}' for n, each in enumerate(results) if isinstance(each, carillon.UnreachableError)]
        self.assertEqual((await self.bus.history(unsent)).messages, [])

    async def test_a_subscription_goes_on_after_the_tasks_of_the_client_were_cancelled(self):
        for n in range(30):
            subscription = self.bus.subscribe(f'swept.{n}', 'earliest')
            before = asyncio.all_tasks()
            waiting = asyncio.ensure_future(subscription.get(30))
            await asyncio.sleep(n / 3000)
            for task in asyncio.all_tasks() - before - {waiting}:
                task.cancel()
            await self.bus.publish(f'swept.{n}', {'n': n})
            self.assertEqual((await waiting).message['n'], n)
            await self.bus.close()

    async def test_a_subscription_that_failed_to_open_can_be_opened_again(self):
        subscription, self.permissions = self.bus.subscribe('second try'), []
        with self.assertRaises(carillon.RefusedError):
            await subscription
        self.permissions = ['*']
        await subscription
        await self.bus.publish('second try', {'n': 1})
        self.assertEqual((await subscription.get(30)).message['n'], 1)


@only('asyncio')
class Loops(unittest.TestCase):
    def setUp(self):
        self.bus = AsyncClient(SERVERS, token=sign(sub='ann'))

    def wait_for_count(self, room, count):
        """Fails before the minute after which a member that has sent no leave expires."""
        with carillon.Client(SERVERS, token=sign()).presence(room) as watcher:
            while watcher.count != count:
                watcher.get(30)

    def test_a_subscription_goes_on_in_the_next_loop(self):
        subscription = asyncio.run(self.bus.subscribe('loops').__aenter__())
        for n in range(3):
            client.publish('loops', {'n': n})
            self.assertEqual(asyncio.run(subscription.get(30)).message['n'], n)
        subscription.close()

    def test_a_subscription_of_a_loop_that_has_not_ended_raises_in_another(self):
        loop = asyncio.new_event_loop()
        subscription = loop.run_until_complete(self.bus.subscribe('quiet'))
        self.assertRaisesRegex(RuntimeError, 'another event loop', asyncio.run, subscription.get(30))
        loop.run_until_complete(self.bus.close())

    def test_short_loops_leave_nothing_open(self):
        gc.collect()
        with warnings.catch_warnings(record=True) as caught, ThreadPoolExecutor(4) as pool:
            warnings.simplefilter('always', ResourceWarning)
            list(pool.map(lambda _: asyncio.run(self.bus.publish('short', {})), range(40)))
            asyncio.run(self.bus.presence('short', 'ann').get())
            gc.collect()
        self.assertEqual([str(each.message) for each in caught], [])
        self.assertEqual(self.bus._resources, {})

    def test_the_next_call_cleans_up_after_a_loop_that_was_closed_without_a_shutdown(self):
        loop = asyncio.new_event_loop()
        loop.run_until_complete(self.bus.publish('short', {}))
        loop_state = self.bus._resources[loop]
        loop.close()
        asyncio.run(self.bus.publish('short', {}))
        self.assertTrue(loop_state.http.closed)

    # Without a shared poll, no node sees a connection close, so only a leave can remove the member in time.
    without_polls = mock.patch('carillon.aio._Multiplexer._run', lambda multiplexer: asyncio.Event().wait())

    @without_polls
    def test_a_member_leaves_with_its_loop_and_joins_again_in_the_next(self):
        async def visit(closes):
            await room
            self.wait_for_count('visited', 1)
            if closes:
                room.close()

        room = self.bus.presence('visited', 'ann')
        for closes in False, True:
            asyncio.run(visit(closes))
            self.wait_for_count('visited', 0)

    @without_polls
    def test_a_join_that_is_cancelled_after_the_node_has_received_it_leaves(self):
        async def main():
            def cancel(page):
                self.wait_for_count('cancelled', 1)
                joining.cancel()

            room = self.bus.presence('cancelled', 'ann')
            room._receive, joining = cancel, asyncio.ensure_future(room)
            await asyncio.wait([joining])
            await asyncio.get_running_loop().run_in_executor(None, self.wait_for_count, 'cancelled', 0)

        asyncio.run(main())


unittest.main()

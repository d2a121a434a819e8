"""The module with three real nodes that keep five messages of a channel."""
import base64
import json
import logging
import os
import pickle
import signal
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from itertools import islice

import carillon

SERVERS = os.environ['SERVERS'].split(',')
PIDS = [int(pid) for pid in os.environ['PIDS'].split(',')]
logging.getLogger('carillon').addHandler(logging.NullHandler())


def sign(channels=('*',), expires_in=3600, **claims):
    return carillon.sign_token({'publish': channels, 'subscribe': channels, **claims}, os.environ['SECRET'], expires_in)


def numbers(subscription, count):
    return [event.message['n'] for event in islice(subscription, count)]


client = carillon.Client(SERVERS, token=sign())


class Publish(unittest.TestCase):
    def test_a_key_is_stored_once(self):
        first = client.publish('keys', {'text': 'é\ud800'}, key='k', min_copies=3)
        self.assertEqual((first.copies, first.duplicate), (3, False))
        again, other = client.publish_batch([('keys', {'text': 'é\ud800'}, 'k'), ('keys', {})])
        self.assertEqual((again.message_id, again.duplicate, other.duplicate), (first.message_id, True, False))
        content = {'message_id': first.message_id, 'text': 'é\ud800'}
        event = next(client.subscribe('keys', 'earliest'))
        self.assertEqual(event, carillon.Message('keys', content, first.message_id, False))

    def test_a_refusal_has_the_code_and_text_of_the_node(self):
        client.publish('refused', {'n': 1}, key='used')
        narrow = carillon.Client(SERVERS, token=sign(['other']))
        forged = carillon.Client(SERVERS, token=carillon.sign_token({}, 'another secret'))
        for call, code, status, text in [
            (lambda: client.publish('', {}), 'bad_channel', 400, 'channel'),
            (lambda: client.publish('refused', {'n': 2}, key='used'), 'key_conflict', 409, 'key'),
            (lambda: client.publish('refused', {'text': 'x' * 20_000_000}), 'too_large', 413, 'bytes'),
            (lambda: client.subscribe('refused', 'latest'), 'bad_cursor', 400, 'cursor'),
            (lambda: narrow.subscribe('refused'), 'forbidden', 403, 'refused'),
            (lambda: forged.publish('refused', {}), 'unauthorized', 401, 'signature'),
        ]:
            with self.assertRaisesRegex(carillon.RefusedError, f'refused: .*{text}') as caught:
                call()
            error = pickle.loads(pickle.dumps(caught.exception))
            self.assertEqual((error.code, error.status), (code, status))

    def test_too_few_copies_means_not_stored(self):
        with self.assertRaises(carillon.UnreachableError) as caught:
            client.publish('few', {}, min_copies=4, timeout=0)
        self.assertEqual(caught.exception.code, 'too_few_copies')

    def test_an_unknown_outcome_is_settled_with_its_key(self):
        subscription = client.subscribe('unknown')
        os.kill(PIDS[0], signal.SIGSTOP)
        try:
            with self.assertRaises(carillon.UnknownOutcomeError) as caught:
                carillon.Client(SERVERS[0], token=sign()).publish('unknown', {'n': 1}, timeout=0.5)
        finally:
            os.kill(PIDS[0], signal.SIGCONT)
        client.publish('unknown', {'n': 1}, key=caught.exception.key)
        client.publish('unknown', {'n': 2})
        self.assertEqual(numbers(subscription, 2), [1, 2])

    def test_threads_share_one_token(self):
        tokens = []
        shared = carillon.Client(SERVERS, token=lambda: tokens.append(sign()) or tokens[-1])
        with ThreadPoolExecutor(8) as pool:
            ids = set(pool.map(lambda n: shared.publish('threads', {'n': n}).message_id, range(80)))
        self.assertEqual((len(ids), len(tokens)), (80, 1))

    def test_a_fork_does_not_wait_for_a_thread_of_its_parent(self):
        parent, entered, release = os.getpid(), threading.Event(), threading.Event()

        def token():
            if os.getpid() == parent:
                entered.set()
                release.wait()
            return sign()

        shared = carillon.Client(SERVERS, token=token)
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

    def test_a_subscription_raises_when_its_fixed_token_expires(self):
        subscription = carillon.Client(SERVERS, token=sign(expires_in=3)).subscribe('quiet')
        for _ in range(2):
            self.assertRaisesRegex(carillon.RefusedError, 'expired', next, subscription)


class Patterns(unittest.TestCase):
    wide = carillon.Client(SERVERS, token=sign(patterns=True))

    def test_a_pattern_gives_several_pages_then_one_mark_then_new_channels(self):
        for first in (0, 600):
            client.publish_batch((f'wide.{n}', {'n': n}) for n in range(first, first + 600))
        seen = []

        def on_caught_up():
            seen.append('caught up')
            client.publish('wide.new', {'n': 1200})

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
                         [(published.message_id, ('shared.a', 'shared.b'))])
        self.assertIsNone(history.gap)


class Presence(unittest.TestCase):
    def test_a_member_is_present_while_its_loop_runs(self):
        watcher = client.presence('room')
        self.assertEqual((next(watcher), watcher.count), (carillon.Change([], []), 0))
        ann = carillon.Client(SERVERS[1], token=sign(sub='ann', info={'name': 'Ann'}))
        with ThreadPoolExecutor() as pool, ann.presence('room', 'ann') as member:
            changes = pool.submit(list, member)
            self.assertEqual((next(watcher), watcher.members), (carillon.Change(['ann'], []), {'ann': {'name': 'Ann'}}))
            self.assertEqual(client.presence('room').count, 1)
            time.sleep(0.5)
        self.assertEqual((next(watcher), watcher.members), (carillon.Change([], ['ann']), {}))
        self.assertEqual([each for change in changes.result() for each in change.joined], ['ann'])
        self.assertRaises(carillon.RefusedError, ann.presence, 'room', 'bo')


class Tokens(unittest.TestCase):
    def test_a_token_has_iat_and_exp(self):
        claims = json.loads(base64.urlsafe_b64decode(sign(expires_in=60).split('.')[1] + '=='))
        self.assertEqual(claims['exp'] - claims['iat'], 60)
        self.assertRaises(ValueError, carillon.sign_token, {}, b' \n')

    def test_a_refused_token_is_fetched_once_again(self):
        tokens = [sign(expires_in=-5), sign()]
        carillon.Client(SERVERS, token=lambda: tokens.pop(0)).publish('tokens', {})
        tokens = [sign(expires_in=-5)] * 3
        with self.assertRaisesRegex(carillon.RefusedError, 'expired'):
            carillon.Client(SERVERS, token=lambda: tokens.pop(0)).publish('tokens', {})
        self.assertEqual(len(tokens), 1)


unittest.main()

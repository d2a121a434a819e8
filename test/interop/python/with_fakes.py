"""The module with servers that respond as a healthy node never does."""
import asyncio
import base64
import contextlib
import datetime
import json
import math
import os
import signal
import socket
import subprocess
import sys
import threading
import time
import unittest
import uuid
from collections import UserString
from unittest import mock

import carillon
from either import IS_ASYNC, Client, only
from fakes import EMPTY, STORED, Server, attempts, connect, create_tls, cut, drip, error, hang


class Failover(unittest.TestCase):
    def test_publishes_take_turns_and_a_read_follows_the_last_one(self):
        servers = [Server(STORED, STORED, EMPTY) for _ in range(3)]
        client = connect(*servers)
        for _ in range(6):
            client.publish('a', {})
        client.history('a')
        self.assertEqual(attempts(*servers), [2, 2, 3])

    def test_the_retries_of_a_revocation_share_a_key(self):
        server = Server(cut, (200, '{"answered":["a"],"missing":[]}'))
        client = connect(server)
        client.lift_ban('ann')
        client.lift_ban('ann')
        first, retry, second = (request['key'] for request in server.requests)
        self.assertEqual(first, retry)
        self.assertNotEqual(first, second)

    def test_new_clients_begin_at_different_servers(self):
        servers = Server(STORED), Server(STORED)
        for _ in range(40):
            Client([server.url for server in servers]).publish('a', {})
        self.assertNotIn(0, attempts(*servers))

    def test_responses_that_are_not_from_a_node_lead_to_the_next_server(self):
        others = [Server(response) for response in [
            (502, 'Bad Gateway'), (200, '<h1>Log in</h1>'), (200, '{}'), (200, '[]'), (302, ''), (413, ''),
            (403, '{"error":"blocked"}'), error(404, 'NoRoute'), cut]]
        node = Server(STORED)
        client = connect(*others, node)
        client.publish('a', {})
        self.assertEqual([server.requests for server in others], [node.requests] * len(others))
        client.publish('a', {})
        self.assertEqual(attempts(*others, node), [1] * len(others) + [2])

    def test_a_server_that_hangs_or_drips_costs_one_attempt(self):
        servers = Server(hang), Server(drip), Server(STORED, STORED, EMPTY)
        client = connect(*servers, attempt_timeout=2.5)
        client.publish('a', {})
        client.publish('a', {})
        client.history('a')
        self.assertEqual(attempts(*servers), [1, 1, 3])

    def test_the_time_limit_ends_an_attempt_and_the_next_call_goes_elsewhere(self):
        slow, node = Server(drip), Server(STORED)
        client = connect(slow, node, attempt_timeout=3600)
        with self.assertRaises(carillon.UnknownOutcomeError) as caught:
            client.publish('a', {}, timeout=0.5)
        self.assertEqual(caught.exception.key, f"carillon:{slow.requests[0]['producer']}:0")
        client.publish('a', {})
        self.assertEqual(attempts(slow, node), [1, 1])

    def test_a_refusal_takes_one_attempt(self):
        servers = Server(error(400, 'bad_channel')), Server(STORED)
        self.assertRaisesRegex(carillon.RefusedError, 'the text', connect(*servers).publish, 'a', {})
        self.assertEqual(attempts(*servers), [1, 0])

    def test_a_body_that_every_proxy_rejects_is_refused(self):
        self.assertRaises(carillon.RefusedError, connect(Server((413, '')), Server((413, ''))).publish, 'a', {})

    def test_a_publish_that_may_be_stored_is_never_refused_or_unreachable(self):
        for first in cut, (502, ''), (503, ''), error(503, 'outcome_unknown'), error(500, 'internal'):
            for second in error(401, 'unauthorized'), error(503, 'not_ready'):
                client = connect(Server(first), Server(second))
                self.assertRaises(carillon.UnknownOutcomeError, client.publish, 'a', {}, timeout=0)

    def test_servers_that_are_down_or_not_ready_are_unreachable(self):
        with socket.socket() as unused:
            unused.bind(('127.0.0.1', 0))
            down = f'http://127.0.0.1:{unused.getsockname()[1]}'
            client = Client([down, Server(error(503, 'draining')).url])
            self.assertRaisesRegex(carillon.UnreachableError, '(?=.*Errno 111|.*Connect call)(?=.*the text)',
                                   client.publish, 'a', {}, timeout=0)

    def test_retry_after_holds_for_one_node_and_a_rate_limit_for_all(self):
        busy, node = Server(error(503, 'overloaded', ('Retry-After', '60'))), Server(cut, cut, STORED)
        connect(busy, node).publish('a', {})
        self.assertEqual(attempts(busy, node), [1, 3])
        limited, node = Server(error(429, 'too_many_requests', ('Retry-After', '60'))), Server(STORED)
        self.assertRaises(carillon.UnreachableError, connect(limited, node).publish, 'a', {})
        self.assertEqual(attempts(limited, node), [1, 0])

    def test_a_full_quota_is_final_and_names_its_message(self):
        errors = [{'index': 1, 'code': 'quota_exceeded', 'message': 'full', 'status': 429}]
        node = Server((429, json.dumps({'error': {'code': 'quota_exceeded', 'message': 'full', 'errors': errors}})), STORED)
        client = connect(node)
        with self.assertRaises(carillon.RefusedError) as caught:
            client.publish_batch([('a', {}), ('sensor:1', {})])
        self.assertEqual((caught.exception.code, caught.exception.errors), ('quota_exceeded', errors))
        client.publish('a', {})
        self.assertEqual(attempts(node), [2])

    def test_tls_checks_the_certificate(self):
        tls, trusting = create_tls()
        node = Server(STORED, tls=tls)
        self.assertRaisesRegex(carillon.UnreachableError, 'certificate', connect(node).publish, 'a', {}, timeout=0)
        connect(node, ssl_context=trusting).publish('a', {'text': 'x' * 900_000})
        misnamed = Client(node.url.replace('127.0.0.1', 'localhost'), ssl_context=trusting)
        self.assertRaisesRegex(carillon.UnreachableError, 'certificate', misnamed.publish, 'a', {}, timeout=0)


class Overload(unittest.TestCase):
    """Most of these cases drive calls by hand, with a clock that is stopped unless the case moves it."""

    def prepare(self, servers=1):
        self.now = 1000
        clock = mock.patch('carillon._failover.time', mock.Mock(monotonic=lambda: self.now, time=time.time))
        clock.start()
        self.addCleanup(clock.stop)
        self.client = carillon.Client([f'http://node{n}' for n in range(servers)])

    def publish(self, timeout=30):
        return self.client._prepare_publish([('a', {})], timeout, 1, None, None)

    def send(self, call):
        call.plan()
        call.start()
        call.on_connected()
        return call

    def answer(self, call, response=error(503, 'overloaded')):
        """Returns the pause before the next attempt, or None if there is none."""
        self.send(call).finish(response[0], {'Retry-After': '1'}, response[1].encode())
        return call.plan()

    def count_retries(self, calls):
        return sum(self.answer(self.publish()) is not None for _ in range(calls))

    def test_retry_after_is_a_minimum_with_jitter_except_in_a_restart(self):
        self.prepare()
        for status, code, longest in (503, 'overloaded', 2.1), (429, 'overloaded', 2.1), (503, 'draining', 1.1):
            pauses = [self.answer(self.publish(), error(status, code)) for _ in range(40)]
            self.assertTrue(1 <= min(pauses) and longest - 0.5 < max(pauses) <= longest, pauses)

    @mock.patch('random.uniform', lambda low, high: (low + high) / 2)
    def test_all_calls_share_a_retry_budget_which_time_and_successes_refill(self):
        self.prepare()
        self.assertEqual(self.count_retries(200), 103)
        self.now += 10
        self.assertEqual(self.count_retries(200), 10)
        for _ in range(105):
            self.answer(self.publish(), STORED)
        self.assertEqual(self.count_retries(200), 10)
        self.assertIsNotNone(self.answer(self.publish(), error(503, 'draining')))
        self.assertIsNone(self.answer(call := self.publish()))
        self.assertIsInstance(call.error(), carillon.UnreachableError)

    def test_a_subscription_waits_for_the_budget(self):
        self.prepare()
        pauses = [self.answer(self.client._prepare_poll({}, 'c', float('inf'))) for _ in range(200)]
        self.assertNotIn(None, pauses)
        self.assertGreater(pauses[-1], 50)

    def test_timeouts_need_the_budget_unless_another_server_is_healthy(self):
        for servers, seconds, expected in (1, 6, range(80, 130)), (2, 6, [200]), (1, 0, [200]):
            self.prepare(servers)
            with mock.patch.object(self.client._servers, 'rotate'):
                calls = [self.send(self.publish()) for _ in range(200)]
            self.now += seconds
            for call in calls:
                call.fail(OSError())
            self.assertIn(sum(call.plan() is not None for call in calls), expected)

    def test_a_shed_publish_is_not_repeated_just_before_its_deadline_unless_it_may_be_stored(self):
        self.prepare()
        shed, doubtful = self.publish(), self.publish()
        self.answer(doubtful, (502, ''))
        self.now += 26
        self.assertIsNone(self.answer(shed))
        self.assertFalse(doubtful.drop_if_late())
        self.assertIsNotNone(self.answer(doubtful))

    def test_a_timeout_of_zero_tries_each_overloaded_server_once(self):
        servers = [Server(error(503, 'overloaded')) for _ in range(3)]
        self.assertRaises(carillon.UnreachableError, connect(*servers).publish, 'a', {}, timeout=0)
        self.assertEqual(attempts(*servers), [1, 1, 1])

    @only('asyncio')
    def test_a_batch_that_gets_its_turn_just_before_its_deadline_is_not_sent(self):
        self.prepare()

        def slowly(handler):
            all_sent.wait()
            handler.wfile.write(f'HTTP/1.0 200 OK\r\n\r\n{STORED[1]}'.encode())

        def pass_time():
            self.now += 1900

        async def main():
            async with connect(node, attempt_timeout=3000).inner as bus:
                calls = [bus.publish_batch([('a', {})], timeout) for timeout in [3600] * 1000 + [7200]]
                return await asyncio.gather(*calls, return_exceptions=True)

        all_sent, node = threading.Barrier(16, pass_time), Server(*[slowly] * 16, STORED)
        kinds = [type(each) for each in asyncio.run(main())]
        self.assertEqual(kinds, [list] * 16 + [carillon.UnreachableError] * 984 + [list])
        self.assertEqual(attempts(node), [17])


class Denials(unittest.TestCase):
    invalid = error(401, 'unauthorized')

    def test_a_node_that_alone_denies_access_is_avoided(self):
        for denial in self.invalid, error(403, 'forbidden'), error(421, 'wrong_host'):
            servers = Server(denial), Server(STORED)
            client = connect(*servers)
            for _ in range(4):
                client.publish('a', {})
            self.assertEqual(attempts(*servers), [1, 4])

    def test_a_token_that_is_wrong_everywhere_takes_few_requests(self):
        for denial, expected in (self.invalid, [4]), (self.invalid, [1, 1, 1]), (self.invalid, [1, 1, 1, 1, 0]), \
                                (error(403, 'forbidden'), [1, 1, 0]), (error(421, 'wrong_host'), [2]):
            servers = [Server(denial) for _ in expected]
            self.assertRaises(carillon.RefusedError, connect(*servers).publish, 'a', {})
            self.assertEqual(attempts(*servers), expected)

    def test_a_client_that_was_served_insists_once_unless_its_token_has_expired(self):
        for token, denials in ('key', 12), (carillon.sign_token({'exp': 1}, 'secret'), 4):
            proxy = Server(STORED, self.invalid)
            client = connect(proxy, token=token)
            client.publish('a', {})
            for expected in 1 + denials, 1 + denials + 4:
                self.assertRaises(carillon.RefusedError, client.publish, 'a', {})
                self.assertEqual(attempts(proxy), [expected])

    def test_a_denial_is_reported_if_no_other_node_can_be_asked(self):
        for timeout in 0, 30:
            client = connect(Server(self.invalid), Server(error(503, 'not_ready')))
            self.assertRaises(carillon.RefusedError, client.publish, 'a', {}, timeout=timeout)

    def test_a_denied_client_leaves_the_connection_that_a_tcp_balancer_has_chosen(self):
        def respond(handler):
            status, body = self.invalid if handler is balancer.handlers[0] else STORED
            handler.close_connection = handler.headers['Connection'] == 'close'
            head = f'Connection: {handler.headers.get("Connection", "keep-alive")}\r\nContent-Length: {len(body)}'
            handler.wfile.write(f'HTTP/1.1 {status} X\r\n{head}\r\n\r\n{body}'.encode())

        balancer = Server(respond)
        self.assertEqual(connect(balancer).publish('a', {}).id, '1')


class Links(unittest.TestCase):
    def test_a_large_message_is_uploaded_over_a_slow_link_in_one_attempt(self):
        node = Server(STORED, read_pause=0.025)
        connect(node, attempt_timeout=1).publish('a', {'text': 'x' * 400_000})
        self.assertEqual(attempts(node), [1])

    def test_a_large_message_is_downloaded_over_a_slow_link_despite_short_time_limits(self):
        message = {'channel': 'a', 'message': {'message_id': 'd', 'text': 'x' * 400_000}}
        frames = [{'type': 'message', 'subscription': 0, **message}, {'type': 'heartbeat', 'subscription': 0, 'cursor': 'd'}]
        page = json.dumps({'frames': frames} if IS_ASYNC else {'messages': [message], 'cursor': 'd'}).encode()

        def slowly(handler):
            handler.wfile.write(b'HTTP/1.0 200 OK\r\n\r\n')
            for start in range(0, len(page), 4000):
                handler.wfile.write(page[start:start + 4000])
                time.sleep(0.04)

        event = None
        with connect(Server(EMPTY, slowly, hang), attempt_timeout=2.5, poll_timeout=0.1).subscribe('a') as subscription:
            for _ in range(200):
                with contextlib.suppress(TimeoutError):
                    event = event or subscription.get(0.1)
        self.assertEqual(event.id, 'd')

    def test_the_next_address_of_a_name_is_tried_if_one_is_silent(self):
        node, resolve = Server(STORED), socket.getaddrinfo
        # A listener whose queue is full drops further attempts to connect.
        with socket.create_server(('127.0.0.2', node.server_port), backlog=0) as silent, \
                socket.create_connection(silent.getsockname()):
            for addresses, options, timeout in (['127.0.0.2', '127.0.0.1'], {'attempt_timeout': 0.5}, 20), \
                                               (['127.0.0.2', '127.0.0.1'], {}, 4.5), (['127.0.0.2'], {}, 1):
                def fake(host, *args, **more):
                    return [each for address in addresses for each in resolve(address, *args, **more)]

                with mock.patch('socket.getaddrinfo', fake):
                    client = Client(f'http://bus.test:{node.server_port}', **options)
                    if len(addresses) == 1:
                        self.assertRaises(carillon.UnreachableError, client.publish, 'a', {}, timeout=timeout)
                    else:
                        client.publish('a', {}, timeout=timeout)

    def test_a_handshake_that_hangs_has_sent_nothing(self):
        with socket.create_server(('127.0.0.1', 0)) as mute:
            client = Client(f'https://127.0.0.1:{mute.getsockname()[1]}')
            self.assertRaises(carillon.UnreachableError, client.publish, 'a', {}, timeout=0.5)

    def test_publishes_share_a_connection(self):
        def keep_alive(handler):
            handler.close_connection = False
            handler.wfile.write(f'HTTP/1.1 200 OK\r\nContent-Length: {len(STORED[1])}\r\n\r\n{STORED[1]}'.encode())

        node = Server(keep_alive)
        client = connect(node)
        for _ in range(50):
            client.publish('a', {})
        self.assertEqual(len(set(node.handlers)), 1)
        client.close()
        client.publish('a', {})
        self.assertEqual(len(set(node.handlers)), 2)

    def test_a_permanent_redirect_is_a_refusal_that_names_the_new_url(self):
        client = connect(Server((308, '', ('Location', 'https://bus.test/main/bus/publish'))))
        self.assertRaisesRegex(carillon.RefusedError, 'https://bus.test', client.publish, 'a', {})
        client = connect(Server((302, '', ('Location', '/login'))))
        self.assertRaisesRegex(carillon.UnreachableError, '/login', client.publish, 'a', {}, timeout=0)

    def test_the_environment_names_a_proxy_and_its_exceptions(self):
        tls, trusting = create_tls()
        proxy, node, secure = Server(STORED), Server(STORED), Server(STORED, tls=tls)
        address = proxy.url.replace('//', '//ann:p%40ss@')
        with mock.patch.dict(os.environ, HTTP_PROXY=address, HTTPS_PROXY=address):
            connect(node).publish('a', {})
            connect(secure, ssl_context=trusting).publish('a', {})
            with mock.patch.dict(os.environ, NO_PROXY='127.0.0.1'):
                connect(node).publish('a', {})
        self.assertEqual([(each.path, each.headers['Proxy-Authorization']) for each in proxy.handlers],
                         [(path, 'Basic YW5uOnBAc3M=') for path in (f'{node.url}/main/bus/publish', secure.url[8:])])
        self.assertEqual(attempts(node, secure), [1, 1])

    def test_no_proxy_knows_networks_and_an_error_names_the_proxy(self):
        proxy, node = Server((403, '')), Server(STORED)
        for networks in '127.0.0.0/8', '.svc, fd00::/8, 127.0.0.9/24':
            with mock.patch.dict(os.environ, HTTP_PROXY=proxy.url, NO_PROXY=networks):
                connect(node).publish('a', {}, timeout=0)
        with mock.patch.dict(os.environ, HTTP_PROXY=proxy.url, NO_PROXY='10.0.0.0/8,fd00::/8'):
            self.assertRaisesRegex(carillon.UnreachableError, 'NO_PROXY', connect(node).publish, 'a', {}, timeout=0)
            self.assertEqual(Client('http://[fd00::1]:7400')._servers.proxies, {'http://[fd00::1]:7400': None})


class InterimResponses(unittest.TestCase):
    def test_early_hints_are_not_taken_for_the_response(self):
        def after_hints(status, body):
            def respond(handler):
                handler.close_connection = False
                handler.wfile.write(b'HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n' * 2)
                time.sleep(0.05)
                handler.wfile.write(f'HTTP/1.1 {status} X\r\nContent-Length: {len(body)}\r\n\r\n{body}'.encode())
            return respond

        server = Server(after_hints(*STORED), after_hints(*error(400, 'bad_channel')))
        client = connect(server)
        self.assertEqual(client.publish('a', {}).id, '1')
        self.assertRaises(carillon.RefusedError, client.publish, 'b', {})
        self.assertEqual(attempts(server), [2])


class Queues(unittest.TestCase):
    def hold_first_request(self, status, body):
        """Returns a queue whose first message gets its response only after `self.release` is set."""
        def respond(handler):
            arrived.set()
            self.release.wait(60)
            handler.wfile.write(f'HTTP/1.0 {status} X\r\n\r\n{body}'.encode())

        arrived, self.release, self.server = threading.Event(), threading.Event(), Server(respond, STORED)
        queue = connect(self.server, attempt_timeout=60).publish_queue(60, 2, ttl=7)
        queue.publish('a', {})
        arrived.wait(60)
        return queue

    def test_a_full_queue_makes_its_caller_wait(self):
        for count, size in (100, 1), (2, 100_000), (1, 300_000):
            queue, message = self.hold_first_request(*STORED), {'text': 'x' * size}
            for _ in range(count):
                queue.publish('a', message)
            threading.Timer(0.1, self.release.set).start()
            queue.publish('a', message, 'last')
            self.assertTrue(self.release.is_set())
            queue.flush()
            self.assertEqual([len(each['messages']) for each in self.server.requests], [1, count, 1])
        last = self.server.requests[-1]
        self.assertEqual((last['min_replicas'], last['messages'][0]['ttl'], last['messages'][0]['key']), (2, 7, 'last'))

    @mock.patch('time.time', return_value=600.0)
    def test_a_queue_lingers_except_for_an_isolated_message_a_full_batch_and_flush(self, _):
        def count_when(requests):
            while len(server.requests) < requests:
                time.sleep(0.01)
            return [len(each['messages']) for each in server.requests]

        server = Server(STORED)
        queue = connect(server, attempt_timeout=60).publish_queue(linger=60)
        queue.publish('a', {})
        self.assertEqual(count_when(1), [1])
        for _ in range(102):
            queue.publish('a', {})
            time.sleep(0.001)
        self.assertEqual(count_when(2), [1, 100])
        queue.flush()
        self.assertEqual(count_when(3), [1, 100, 2])

    def test_a_batch_is_split_if_its_refusal_names_no_message(self):
        refusal = error(413, 'too_large')
        server = Server(STORED, refusal, refusal, STORED)
        queue = connect(server, attempt_timeout=60).publish_queue(linger=60)
        with mock.patch('time.time', return_value=600.0):
            queue.publish('a', {})
            queue.flush()
            for channel in 'bcd':
                queue.publish(channel, {})
            self.assertRaises(carillon.RefusedError, queue.flush)
        sent = [''.join(message['channel'] for message in each['messages']) for each in server.requests]
        self.assertEqual(sent, ['a', 'bcd', 'b', 'cd'])

    def test_after_a_message_had_too_many_bytes_the_queue_applies_that_limit_for_a_while(self):
        def sized(size):
            return {'a': 'x' * (size - len('{"a":""}'))}

        def refusal(max_bytes):
            return 413, json.dumps({'error': {'code': 'too_large', 'message': '1 bytes', 'max_bytes': max_bytes}})

        limit = 300_000
        server = Server(refusal(limit), STORED, STORED)
        queue = connect(server, attempt_timeout=60).publish_queue()
        for channel, size in ('a', 400_000), ('b', 300_001), ('c', 300_000):
            queue.publish(channel, sized(size))
        self.assertRaises(carillon.RefusedError, queue.flush)
        queue.publish('d', sized(300_001))
        self.assertRaises(carillon.RefusedError, queue.flush)
        with mock.patch('time.monotonic', return_value=time.monotonic() + 10):
            queue.publish('e', sized(400_000))
            queue.flush()
        self.assertEqual([each['messages'][0]['channel'] for each in server.requests], ['a', 'c', 'e'])

        for size, other in (400_000, refusal(None)), (300_000, refusal(limit)), (100, refusal(50)):
            server = Server(other, STORED)
            queue = connect(server, attempt_timeout=60).publish_queue()
            queue.publish('a', sized(size))
            queue.publish('b', sized(400_000))
            self.assertRaises(carillon.RefusedError, queue.flush)
            self.assertEqual(len(server.requests), 2)

    def test_a_lingering_batch_leaves_at_the_next_multiple_on_the_wall_clock(self):
        batch = carillon._queue.Batch(20)
        with mock.patch('time.time', return_value=105.0), mock.patch('time.monotonic', return_value=7.0):
            for left in 0, 15:
                batch.add(('a', '{}', None))
                self.assertEqual(batch.linger_left(), left)
                batch.drain()
        self.assertRaises(ValueError, carillon._queue.Batch, 61)

    def test_nothing_is_sent_after_the_first_error_that_no_message_has_caused(self):
        queue = self.hold_first_request(*error(404, 'not_found'))
        for _ in range(100):
            queue.publish('a', {})
        threading.Timer(0.1, self.release.set).start()
        for _ in range(2):
            self.assertRaises(carillon.RefusedError, queue.publish, 'a', {})
            self.assertRaises(carillon.RefusedError, queue.flush)
        self.assertEqual(attempts(self.server), [1])

    def test_forbidden_messages_delay_the_others_only_now_and_then(self):
        def respond(handler):
            channels = [each['channel'] for each in handler.body['messages']]
            errors = [{'index': i, 'code': 'forbidden', 'message': 'no', 'status': 403} for i, each in enumerate(channels) if each == 'bad']
            status, body = (403, {'error': {**errors[0], 'errors': errors}}) if errors else (200, {'message_ids': channels, 'replicas': 1})
            handler.wfile.write(f'HTTP/1.0 {status} X\r\n\r\n{json.dumps(body)}'.encode())

        def token():
            clock.now += 1
            return 'key'

        def count_tokens_for(*channels):
            before = clock.now
            queue.publish('good', {})  # Makes the following messages linger, and so share a batch.
            queue.flush()
            for channel in channels:
                queue.publish(channel, {})
            self.assertRaises(carillon.RefusedError, queue.flush)
            return clock.now - before

        clock = mock.Mock(now=0, monotonic=lambda: clock.now, time=time.time, process_time=time.process_time)
        queue = connect(Server(respond), token=token, attempt_timeout=60).publish_queue(linger=60)
        with mock.patch('carillon._publishing.time', clock), mock.patch('time.time', return_value=600.0):
            self.assertEqual([count_tokens_for('bad'), count_tokens_for('bad')], [2, 1], 'nobody has waited')
            self.assertEqual([count_tokens_for('bad', 'good') for _ in range(3)], [1, 0, 0])
            clock.now += carillon._publishing.NO_RETRY_FACTOR
            self.assertEqual(count_tokens_for('bad', 'good'), 1)

    @only('blocking')
    def test_a_program_that_exits_sends_its_lingering_batch_immediately(self):
        node = Server(STORED)
        # With this clock, the batch would linger forever.
        program = f'''
import carillon, time, unittest.mock
carillon._queue.time = unittest.mock.Mock(time=lambda: 0, monotonic=lambda: 0)
carillon._queue._MAX_LINGER_SECONDS = 3600
queue = carillon.Client('{node.url}', attempt_timeout=60).publish_queue(linger=3600)
queue.publish('a', {{}})
queue.flush()
queue.publish('b', {{}})'''
        subprocess.run([sys.executable, '-B', '-c', program], check=True, timeout=120)
        self.assertEqual(attempts(node), [2])

    @only('blocking')
    def test_an_interrupt_does_not_wait_for_the_queue(self):
        with self.assertRaises(KeyboardInterrupt), self.hold_first_request(*error(400, 'bad_channel')):
            raise KeyboardInterrupt
        self.release.set()


class Producers(unittest.TestCase):
    def test_a_producer_is_not_reused_after_a_pause_as_in_a_snapshot(self):
        node = Server(STORED)
        client = connect(node)
        for now in 100, 100.9, 101.8, 103, 50:
            with mock.patch('time.time', return_value=now):
                client.publish('a', {})
        self.assertEqual([each['sequence'] for each in node.requests], [0, 1, 2, 0, 0])

    @mock.patch('carillon._publishing._PAUSE_SECONDS', 3600)
    def test_a_conflict_is_tried_once_with_new_numbers_unless_the_message_may_be_stored(self):
        conflict = error(409, 'key_conflict')
        for first, kind, sequences in (conflict, carillon.RefusedError, [0, 1, 0]), \
                                      (cut, carillon.UnknownOutcomeError, [0, 1, 1]):
            node = Server(STORED, first, conflict)
            client = connect(node)
            client.publish('a', {})
            self.assertRaises(kind, client.publish, 'a', {})
            self.assertEqual([each['sequence'] for each in node.requests], sequences)


@only('blocking')
class Signals(unittest.TestCase):
    def test_the_exception_of_a_signal_handler_reaches_the_program(self):
        def named(number, frame):
            raise own

        def starred(*args):
            raise own

        with socket.create_server(('127.0.0.1', 0)) as mute:
            address, trusting = f'127.0.0.1:{mute.getsockname()[1]}', create_tls()[1]
            for handler, kind in (named, TimeoutError), (starred, OSError):
                signal.signal(signal.SIGALRM, handler)
                for call in [connect(Server(EMPTY, hang, error(400, 'bad_cursor')), poll_timeout=1).subscribe('a').get,
                             lambda: Client(f'http://{address}').publish('a', {'text': 'x' * 10_000_000}, timeout=5),
                             lambda: Client(f'https://{address}', ssl_context=trusting).history('a', timeout=5),
                             lambda: Client(f'http://{address}', token=lambda: time.sleep(5)).history('a', timeout=5)]:
                    own = kind('the limit of the program')
                    with self.assertRaises(kind) as caught:
                        signal.setitimer(signal.ITIMER_REAL, 0.3)
                        call()
                    self.assertIs(caught.exception, own)

    def test_a_call_that_handles_such_an_exception_still_retries(self):
        signal.signal(signal.SIGALRM, lambda *_: 1 / 0)
        try:
            signal.raise_signal(signal.SIGALRM)
        except ZeroDivisionError:
            published = connect(Server(cut, STORED)).publish('a', {})
        self.assertEqual(published.id, '1')


class Arguments(unittest.TestCase):
    def test_values_that_are_not_a_json_object_are_not_sent(self):
        node = Server(STORED)
        for message in '{}', [1], None, {'a': b'x'}, {'a': {1}}, {'a': float('nan')}, {'a': float('inf')}:
            self.assertRaisesRegex((TypeError, ValueError), 'JSON', connect(node).publish, 'a', message)
        self.assertEqual(connect(node).publish_batch([]), [])
        self.assertEqual(node.requests, [])

    def test_an_option_of_the_wrong_type_raises_in_the_constructor(self):
        for name, values in {
            'servers': [None, b'http://a', [7400], UserString('http://a')],
            'tenant': [None, 7, b'main'],
            'token': [UserString('hunter2'), b'hunter2', 7],
            'attempt_timeout': [None, '5', True],
            'poll_timeout': [None, datetime.timedelta(seconds=5)],
            'ssl_context': ['ca.pem', False],
            'dumps': [None, json],
        }.items():
            for value in values:
                self.assertRaisesRegex(TypeError, f'^(?!.*hunter2).*{name} must be', Client, **{'servers': 'http://a', name: value})
        for options in {'token': 'Bearer key'}, {'attempt_timeout': 0}, {'poll_timeout': math.nan}:
            self.assertRaises(ValueError, Client, 'http://a', **options)

    def test_an_argument_of_the_wrong_type_raises_and_sends_nothing(self):
        def enter(block):
            with block:
                pass

        node = Server(error(400, 'bad_request'))
        bus = connect(node)
        queue = bus.publish_queue()
        # Like a lazy string of Django, a UserString is no str, and yields its characters.
        lazy = UserString('user:42')
        names = [lazy, b'user:42', None, 42, {'a': 1}, ['a', lazy], [['a']], uuid.uuid4()]
        texts = [lazy, b'a', 42, ['a']]
        timeouts = [None, '5', True, datetime.timedelta(seconds=5)]
        for values, calls in [
            (names, [
                lambda x: bus.publish(x, {}), lambda x: bus.publish_batch([(x, {})]), lambda x: queue.publish(x, {}),
                bus.subscribe, bus.history, bus.purge, bus.occupancy, bus.cancel_stream, bus.presence, bus.watch_channels,
                lambda x: bus.subscribe(patterns=x), lambda x: bus.purge(patterns=x), lambda x: list(bus.read_stream(x)),
                lambda x: enter(bus.write_stream(x)),
            ]),
            (texts, [
                lambda x: bus.publish('a', {}, x), lambda x: queue.publish('a', {}, x), bus.cancel_stream,
                lambda x: bus.publish('a', {}, traceparent=x), lambda x: bus.subscribe('a', x), lambda x: bus.history('a', x),
                lambda x: bus.presence('a', x), lambda x: bus.revoke('ann', ban=x), lambda x: bus.subscribe('a', on_caught_up=x),
            ]),
            (timeouts, [
                lambda x: bus.publish('a', {}, timeout=x), lambda x: bus.publish_batch([], x), bus.publish_queue,
                lambda x: bus.subscribe('a', timeout=x), lambda x: bus.history('a', timeout=x), bus.watch_users,
                lambda x: bus.revoke('ann', x), lambda x: bus.publish('a', {}, min_replicas=x),
                lambda x: list(bus.read_stream('a', x)), lambda x: enter(bus.write_stream('a', merge=x)),
            ]),
            (timeouts[1:], [lambda x: bus.publish('a', {}, ttl=x), lambda x: bus.publish_queue(ttl=x)]),
            ([lazy, b'ann', None, True, 1.5, [None]], [bus.revoke, bus.lift_ban, lambda x: bus.occupancy(users=x)]),
            ([lazy, b'a', {'a': 1}], [lambda x: bus.revoke('ann', channels=x), lambda x: bus.revoke('ann', patterns=x)]),
            (['false', None], [lambda x: bus.publish('a', {}, ephemeral=x), lambda x: enter(bus.write_stream('a', cancellable=x))]),
            (['ab', ('a',), ('a', {}, 'key', 5), {'channel': 'a', 'message': {}}], [lambda x: bus.publish_batch([x])]),
        ]:
            for index, call in enumerate(calls):
                for value in values:
                    with self.assertRaisesRegex(TypeError, 'must be', msg=f'call {index} of {values} with {value!r}'):
                        call(value)
        self.assertRaisesRegex(TypeError, 'dumps must', connect(node, dumps=dict).publish, 'a', {})
        self.assertRaises(ValueError, bus.publish, 'a', {}, timeout=-1)
        queue.flush()
        self.assertEqual(node.requests, [])

    def test_any_collection_names_channels_and_a_timeout_may_be_infinite(self):
        node = Server(STORED)
        with connect(node) as bus:
            for channels in ('a',), {'a'}, {'a': 1}.keys(), iter(['a']):
                bus.publish(channels, {}, timeout=math.inf)
        self.assertEqual([each['messages'][0]['channels'] for each in node.requests], [['a']] * 4)

    @only('blocking')
    def test_a_package_in_the_place_of_urllib3_is_named(self):
        with mock.patch('urllib3.connection.HTTPConnection', object):
            self.assertRaisesRegex(RuntimeError, 'urllib3-future', Client, 'http://a')

    def test_the_encoder_also_writes_the_info_of_a_member(self):
        node = Server(EMPTY, hang)
        connect(node, dumps=lambda value: json.dumps(value, default=list)).presence('a', 'ann', {'tags': {1}}).close()
        self.assertEqual(node.requests[0]['info'], {'tags': [1]})

    def test_servers_are_urls(self):
        for servers in [], '', 'localhost:7400', ['http://a:port']:
            self.assertRaises(ValueError, Client, servers)

    def test_a_password_in_a_url_is_refused_and_not_repeated(self):
        for url in 'http://ann:hunter2@a:7400', 'http://ann:hunter2/x@a', 'http://ann:hunter2,x@a':
            self.assertRaisesRegex(ValueError, '^(?!.*hunter2).*password', Client, url)


class Tokens(unittest.TestCase):
    def test_a_token_is_kept_until_shortly_before_it_expires(self):
        token = mock.Mock(return_value='a.' + base64.urlsafe_b64encode(b'{"exp":3600}').decode() + '.c')
        client = connect(Server(STORED), token=token)
        for now, calls in (0, 1), (3500, 1), (3590, 2):
            with mock.patch('time.time', return_value=now):
                client.publish('a', {})
            self.assertEqual(token.call_count, calls)

    def test_a_client_uses_no_token_of_another_user_and_waits_for_its_own(self):
        ann, bob = (carillon.sign_token({'sub': sub}, 'secret') for sub in ('ann', 'bob'))
        node = Server(STORED, error(403, 'forbidden'), STORED)
        token = mock.Mock(return_value=ann)
        client = connect(node, token=token)
        client.publish('a', {})

        token.return_value = bob
        with self.assertLogs('carillon') as logs:
            self.assertRaises(carillon.CarillonError, client.publish, 'a', {}, timeout=1)
            self.assertRaisesRegex(carillon.UnreachableError, '"bob".*"ann"', client.publish, 'a', {}, timeout=0.5)
        self.assertRegex('\n'.join(logs.output), '"bob".*"ann"')
        self.assertEqual(attempts(node), [2])

        token.side_effect = [bob, ann]
        client.publish('a', {})
        self.assertEqual({handler.headers['Authorization'] for handler in node.handlers}, {f'Bearer {ann}'})

    def test_a_token_without_a_user_is_used(self):
        tokens = [carillon.sign_token(claims, 'secret') for claims in ({'sub': 7}, {'sub': '7'}, {})]
        node = Server(*[error(403, 'forbidden'), STORED] * 3)
        client = connect(node, token=mock.Mock(side_effect=[*tokens, 'a.W10.c']))
        for _ in tokens:
            client.publish('a', {})
        self.assertEqual(node.handlers[-1].headers['Authorization'], 'Bearer a.W10.c')

    @only('asyncio')
    def test_a_stream_uses_no_token_of_another_user(self):
        ann, bob = (carillon.sign_token({'sub': sub}, 'secret') for sub in ('ann', 'bob'))
        no_frames = 200, '{"frames":[]}'
        node = Server(lambda handler: handler.respond(no_frames if handler.path.endswith('/poll') else STORED))
        client = connect(node, token=mock.Mock(side_effect=[ann, bob, ann]))
        client.publish('a', {})
        with client.write_stream('s', cancellable=False) as stream:
            stream.write('text')
        self.assertEqual({handler.headers['Authorization'] for handler in node.handlers}, {f'Bearer {ann}'})

    def test_a_failing_function_is_retried_within_the_time_limit(self):
        node = Server(STORED)
        connect(node, token=mock.Mock(side_effect=[OSError(), '', 'a\r\nHeader: 1', 'key'])).publish('a', {})
        client = connect(node, token=mock.Mock(side_effect=OSError('no backend')))
        with self.assertRaisesRegex(carillon.UnreachableError, 'no backend') as caught:
            client.publish('a', {}, timeout=0.5)
        self.assertIsInstance(caught.exception.__cause__, OSError)
        self.assertEqual(attempts(node), [1])

    def test_a_function_that_returns_the_wrong_type_is_not_retried(self):
        for token in None, b'key', UserString('key'):
            function = mock.Mock(return_value=token)
            client = connect(Server(STORED), token=function)
            self.assertRaisesRegex(TypeError, 'must return a str', client.publish, 'a', {})
            self.assertRaisesRegex(TypeError, 'must return a str', client.subscribe, 'a')
            self.assertEqual(function.call_count, 2)

    def test_the_wrong_type_does_not_hide_that_a_publish_may_be_stored(self):
        client = connect(Server(cut, error(401, 'unauthorized')), token=mock.Mock(side_effect=['key', None]))
        self.assertRaises(carillon.UnknownOutcomeError, client.publish, 'a', {})

    @only('blocking')
    def test_an_async_function_needs_the_asyncio_client(self):
        client = connect(Server(STORED), token=lambda: asyncio.sleep(0, 'key'))
        self.assertRaisesRegex(TypeError, 'AsyncClient', client.publish, 'a', {})


class Subscriptions(unittest.TestCase):
    def test_close_ends_a_poll_or_a_pause(self):
        for response in hang, error(503, 'overloaded', ('Retry-After', '3600')):
            subscription = connect(Server(EMPTY, response), poll_timeout=3600).subscribe('a')
            threading.Timer(0.2, subscription.close).start()
            self.assertEqual((list(subscription), subscription.cursor), ([], 'c'))

    @only('blocking')
    def test_retries_are_logged_and_keep_the_cursor(self):
        page = '{"messages":[{"channel":"a","message":{"message_id":"d","n":%s}}],"cursor":"d"}' % ('9' * 5000)
        node = Server(EMPTY, (502, ''), (200, page[:50]), (200, page))
        with self.assertLogs('carillon') as logs:
            self.assertEqual(next(connect(node).subscribe('a')).id, 'd')
        self.assertEqual(len(logs.output), 2)
        self.assertEqual([request['cursor'] for request in node.requests], ['now', 'c', 'c', 'c'])

    @only('asyncio')
    def test_a_node_that_drains_hands_the_shared_poll_to_the_next_server(self):
        def frames(*each):
            return 200, json.dumps({'frames': [{'subscription': 0, **frame} for frame in each]})

        message = {'type': 'message', 'channel': 'a', 'message': {'message_id': 'd'}}
        node = Server(frames(message, {'type': 'heartbeat', 'cursor': 'd'}), hang)
        draining = Server(EMPTY, frames({'type': 'error', 'error': {'code': 'draining'}}))
        with connect(node, draining).subscribe('a') as subscription:
            self.assertEqual(next(subscription).id, 'd')
        self.assertEqual(node.requests[0]['subscriptions'], [{'channels': ['a'], 'subscription': 0, 'from': 'c'}])

    @only('asyncio')
    def test_polls_wait_neither_behind_publishes_nor_behind_reads(self):
        frames = [{'type': 'message', 'channel': 'a', 'message': {'message_id': 'd'}}, {'type': 'heartbeat', 'cursor': 'd'}]
        shared = json.dumps({'frames': [{'subscription': 0, **frame} for frame in frames]})

        def respond(handler):
            if 'subscriptions' not in handler.body and handler.body.get('cursor') != 'now':
                return hang(handler)
            handler.wfile.write(f'HTTP/1.0 200 OK\r\n\r\n{EMPTY[1] if "cursor" in handler.body else shared}'.encode())

        async def main():
            bus = connect(Server(respond), attempt_timeout=3600).inner
            calls = [bus.publish_batch([('a', {})], 3600) for _ in range(20)] + [bus.subscribe('a').get(30)]
            tasks = [asyncio.ensure_future(each) for each in calls]
            await asyncio.sleep(0)
            tasks += [asyncio.ensure_future(bus.history('a', timeout=3600)) for _ in range(20)]
            return await tasks[20]

        self.assertEqual(asyncio.run(main()).id, 'd')

    @only('asyncio')
    def test_closing_the_client_does_not_repeat_a_leave_that_has_succeeded(self):
        def is_leave(request):
            return any(item.get('leave') for item in request.get('messages', []))

        def respond(handler):
            if 'subscriptions' in handler.body:
                return hang(handler)
            # A node responds to a leave with versions instead of message ids.
            body = '{"versions":[1],"replicas":1}' if is_leave(handler.body) else EMPTY[1]
            handler.wfile.write(f'HTTP/1.0 200 OK\r\n\r\n{body}'.encode())

        async def main():
            bus = connect(node).inner
            room = await bus.presence('a', 'ann')
            room.close()
            # Let the leave finish first, because the client rightly repeats a leave that close() has interrupted.
            await asyncio.wait(bus._resources[asyncio.get_running_loop()].tasks, timeout=30)
            await bus.close()

        node = Server(respond)
        asyncio.run(main())
        leaves = [request for request in node.requests if is_leave(request)]
        self.assertEqual(len(leaves), 1)

    @only('blocking')
    def test_presence_compares_lists_and_starts_again_after_a_gap(self):
        def page(count, *ids):
            room = {'count': count, **({'members': [{'id': each} for each in ids]} if ids else {})}
            return 200, json.dumps({'messages': [{'channel': 'presence:a', 'message': room}], 'cursor': 'c'})

        gap = 200, '{"messages":[],"cursor":"c","gap":true,"reason":"evicted"}'
        node = Server(page(1, 'ann'), page(1, 'ann'), page(500), page(1, 'bo'), gap, EMPTY)
        room = connect(node).presence('a')
        changes = [(change.joined, change.left, room.count) for _, change in zip(range(4), room)]
        self.assertEqual(changes, [(['ann'], [], 1), ([], [], 500), (['bo'], ['ann'], 1), ([], ['bo'], 0)])
        self.assertEqual([request['cursor'] for request in node.requests], ['last', 'c', 'c', 'c', 'c', 'last'])


unittest.main()

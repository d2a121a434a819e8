"""The client of Carillon: publish, subscribe, follow presence and sign tokens.

All times are in seconds. See docs/python.md.
"""
from __future__ import annotations

import base64
import collections
import contextlib
import hmac
import http.client
import io
import json
import logging
import math
import os
import random
import re
import socket
import ssl
import threading
import time
import uuid
from dataclasses import dataclass
from typing import Any, Callable, Iterable, Mapping, Sequence, TypeVar, cast
from urllib.parse import SplitResult, quote, urlsplit

logger = logging.getLogger(__name__)
_Self = TypeVar('_Self')

# Error codes that every node would repeat, and codes with which one node says that it has stored nothing.
_REFUSALS = ('bad_request', 'bad_json', 'bad_channel', 'bad_cursor', 'bad_key', 'unauthorized', 'forbidden',
             'not_found', 'key_conflict', 'too_large', 'headers_too_large', 'wrong_host')
_UNAVAILABLE = ('not_ready', 'draining', 'overloaded', 'too_few_copies', 'auth_unavailable')
# A server that has failed is tried last for this long, because a frozen one costs a whole attempt each time.
_AVOID_SECONDS = 60


# Counts the forks that led to this process, because it may have got the process id of an ancestor that has ended.
_forks: list[None] = []
if hasattr(os, 'register_at_fork'):
    os.register_at_fork(after_in_child=lambda: _forks.append(None))


class CarillonError(Exception):
    """Programs can rely on `code`. `status` is the HTTP status of a final refusal, and `keys` are those of a publish."""

    def __init__(self, text: str, code: str = '', status: int = 0, keys: Sequence[str] = ()) -> None:
        super().__init__(text)
        self.code, self.status, self.keys, self.key = code, status, keys, keys[0] if keys else None


class RefusedError(CarillonError):
    """The request is invalid or forbidden, and nothing was stored. The code and the text come from the node."""


class UnreachableError(CarillonError):
    """No node took the request in time, and nothing was stored. `code` is `unreachable` or `too_few_copies`."""


class UnknownOutcomeError(CarillonError):
    """The message may be stored. It is safe to publish it again with `key`, or a batch with `keys`."""


@dataclass(frozen=True)
class Published:
    """`copies` nodes hold the message. `duplicate` says that the key you gave was used before."""
    message_id: str
    copies: int
    duplicate: bool


@dataclass(frozen=True)
class Message:
    """`id` is also the cursor after this message. A `late` message comes from the other side of a network split.

    `channels` is empty unless the subscription includes several channels of this message. `channel` is the first.
    """
    channel: str
    message: dict[str, Any]
    id: str
    late: bool
    channels: tuple[str, ...] = ()


@dataclass(frozen=True)
class Gap:
    """Messages are missing here. `reason` is `evicted`, `unknown_origin` or `other_log`."""
    reason: str


@dataclass(frozen=True)
class History:
    """A subscription from `cursor` gets exactly the later messages. With a `gap`, some before that are missing."""
    messages: list[Message]
    cursor: str
    gap: Gap | None


@dataclass(frozen=True)
class Change:
    """The ids of the members that have joined and left since the previous change."""
    joined: list[str]
    left: list[str]


def sign_token(claims: Mapping[str, Any], secret: str | bytes, expires_in: float = 3600) -> str:
    """Return a JSON Web Token (HS256) with `iat` and `exp`. `secret` is the text of the nodes' secret file."""
    key = (secret if isinstance(secret, str) else secret.decode()).strip().split('\n')[0].strip()
    if not key:
        raise ValueError('the secret is empty')
    now = int(time.time())
    parts = [{'alg': 'HS256', 'typ': 'JWT'}, {**claims, 'iat': now, 'exp': now + expires_in}]
    signed = b'.'.join(base64.urlsafe_b64encode(_dump(part)).rstrip(b'=') for part in parts)
    return (signed + b'.' + base64.urlsafe_b64encode(hmac.digest(key.encode(), signed, 'sha256')).rstrip(b'=')).decode()


def _dump(value: object) -> bytes:
    text = json.dumps(value, allow_nan=False, ensure_ascii=False, separators=(',', ':'))
    return text.encode(errors='backslashreplace')  # UTF-8 has no lone surrogates, but JSON has escapes for them.


def _load(data: bytes) -> dict[str, Any]:
    """Return the JSON object in `data`, or an empty one."""
    with contextlib.suppress(ValueError):
        # int() refuses longer numbers, so one such message would block a subscription.
        value = json.loads(data, parse_int=lambda digits: int(digits) if len(digits) <= 4300 else float(digits))
        return value if isinstance(value, dict) else {}
    return {}


def _expiry(token: str) -> float:
    """Return the claim `exp`, or infinity for a token without one, such as an API key."""
    try:
        return float(_load(base64.urlsafe_b64decode(token.split('.')[1] + '=='))['exp'])
    except (LookupError, TypeError, ValueError):
        return math.inf


def _interest(channels: str | Iterable[str], patterns: str | Iterable[str] = ()) -> dict[str, Any]:
    """Return the members of a poll that say what it reads."""
    lists = [[each] if isinstance(each, str) else list(each) for each in (channels, patterns)]
    return {'channels': lists[0], 'patterns': lists[1]} if lists[1] else {'channels': lists[0]}


def _messages(page: dict[str, Any]) -> list[Message]:
    return [Message(each['channel'], each['message'], each['message']['message_id'], each.get('late', False),
                    tuple(each.get('channels', ()))) for each in page['messages']]


@dataclass
class _Reply:
    """The result of one attempt. `status` is 0 without a response. `in_doubt` means that it may have had an effect."""
    why: str
    in_doubt: bool = False
    status: int = 0
    code: str = ''
    retry_after: int = 0


def _step(end: float, closed: Callable[[], bool]) -> float:
    """Return how long to wait next, or 0 at the end. Waits take short steps, so that they notice a close()."""
    return 0 if closed() else max(0, min(0.2, end - time.monotonic()))


class _Stream(io.RawIOBase):
    """A socket with one time limit for a whole exchange. A socket's own timeout starts again with every byte."""

    def __init__(self, sock: socket.socket, end: float, closed: Callable[[], bool]) -> None:
        self._sock, self._end, self._closed = sock, end, closed

    def _transfer(self, operation: Callable[[Any], int], buffer: Any) -> int:
        while step := _step(self._end, self._closed):
            self._sock.settimeout(step)
            with contextlib.suppress(socket.timeout):
                return operation(buffer)
        raise TimeoutError('no response in time')

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        return self._transfer(self._sock.recv_into, buffer)

    def makefile(self, mode: str) -> io.BufferedReader:
        return io.BufferedReader(self)

    def exchange(self, request: bytes) -> tuple[http.client.HTTPResponse, bytes]:
        rest = memoryview(request)
        with contextlib.suppress(OSError):  # A server may refuse a large body before it has read all of it.
            while rest:
                rest = rest[self._transfer(self._sock.send, rest):]
        response = http.client.HTTPResponse(cast(socket.socket, self))
        response.begin()
        return response, response.read()


class Client:
    """A client for all threads of a process. It also works after a fork.

    `servers` are URLs of nodes or proxies, over which the client spreads its requests. `token` is a token, an API key, or a
    function that returns one. A server has `attempt_timeout` to respond, and a poll waits `poll_wait` for a message.
    """

    def __init__(self, servers: str | Iterable[str], database: str = 'main',
                 token: str | Callable[[], str] | None = None, *, attempt_timeout: float = 5, poll_wait: float = 10,
                 ssl_context: ssl.SSLContext | None = None) -> None:
        self._servers = [urlsplit(url.strip()) for url in (servers.split(',') if isinstance(servers, str) else servers)]
        if not self._servers or not all(url.scheme in ('http', 'https') and url.hostname and url.port != 0
                                        for url in self._servers):
            raise ValueError('servers must be URLs like http://127.0.0.1:7400')
        if any(url.scheme == 'https' for url in self._servers):
            self._tls = ssl_context or ssl.create_default_context()
        random.shuffle(self._servers)
        self._avoid_until = dict.fromkeys(self._servers, -math.inf)
        self._database, self._attempt_timeout, self._poll_wait = database, attempt_timeout, poll_wait
        self._token_source, self._token, self._refresh_at = token, '', 0.0
        # One lock for each process: after a fork, nobody would release a lock that another thread held.
        self._token_locks: dict[int, threading.Lock] = {}
        # The ids and next numbers of idle producers, for each process: after a fork, two would use the same numbers.
        self._producers: dict[tuple[int, int], list[tuple[str, int]]] = {}

    def publish(self, channel: str | Iterable[str], message: dict[str, Any], key: str | None = None,
                timeout: float = 30, min_copies: int = 1, *, ttl: float | None = None) -> Published:
        """Publish a message to at least `min_copies` nodes. It is delivered once, also with the same `key` again.

        A message on several channels reaches each subscription once. Nobody receives it after `ttl`.
        Raises RefusedError, UnreachableError or UnknownOutcomeError, or TypeError or ValueError if it is not JSON.
        """
        return self.publish_batch([(channel, message, key)], timeout, min_copies, ttl=ttl)[0]

    def publish_batch(self, messages: Iterable[tuple[str | Iterable[str], dict[str, Any]]
                                               | tuple[str | Iterable[str], dict[str, Any], str | None]],
                      timeout: float = 30, min_copies: int = 1, *, ttl: float | None = None) -> list[Published]:
        """Publish up to 1,000 `(channel, message)` or `(channel, message, key)`, all or none. Raises like publish()."""
        given: list[tuple[Any, ...]] = [(*each, None)[:3] for each in messages]
        items, keys = [], []
        idle = self._producers.setdefault((os.getpid(), len(_forks)), [])
        try:
            producer, sequence = idle.pop()
        except IndexError:
            producer, sequence = uuid.uuid4().hex, 0
        number = sequence
        for channel, message, key in given:
            if not isinstance(message, dict):
                raise TypeError(f'a message must be a dict (a JSON object), not {type(message).__name__}')
            item: dict[str, Any] = {'channel': channel} if isinstance(channel, str) else {'channels': list(channel)}
            optional = {name: value for name, value in (('key', key), ('ttl', ttl)) if value is not None}
            items.append({**item, 'message': message, **optional})
            keys.append(f'carillon:{producer}:{number}' if key is None else key)
            number += key is None
        if not items:
            return []
        request = {'messages': items, 'min_copies': min_copies, 'producer': producer, 'sequence': sequence}
        body = self.request('/publish', request, ['message_ids', 'copies'], timeout, keys=keys)
        # After an error, the producer is not used again. So the cluster remembers its last messages for a later retry.
        idle.append((producer, number))
        # Without a key of the program, a duplicate is only our own retry.
        duplicates = {i for i in body.get('duplicates', ()) if given[i][2] is not None}
        return [Published(each, body['copies'], i in duplicates) for i, each in enumerate(body['message_ids'])]

    def subscribe(self, channels: str | Iterable[str] = (), start: str = 'now', timeout: float = 30, *,
                  patterns: str | Iterable[str] = (), on_caught_up: Callable[[], object] | None = None) -> Subscription:
        """Subscribe from `now`, `earliest`, `last`, `last:N` or a cursor. Returns when a node has confirmed that.

        In `patterns`, `*` matches any characters. The loop calls `on_caught_up` once, after the events from the past.
        Raises RefusedError, or UnreachableError after `timeout`. Later polls have no time limit.
        """
        return Subscription(self, _interest(channels, patterns), start, timeout, on_caught_up)

    def history(self, channels: str | Iterable[str] = (), start: str = 'earliest', timeout: float = 30, *,
                patterns: str | Iterable[str] = ()) -> History:
        """Return the kept messages up to now. Raises like subscribe(), and `timeout` applies to each page."""
        interest, gap = _interest(channels, patterns), None
        messages: list[Message] = []
        while True:
            page = self._poll(interest, start, timeout)
            gap = gap or (Gap(page['reason']) if page.get('gap') else None)
            messages += _messages(page)
            start = page['cursor']
            if not page.get('more'):
                return History(messages, start, gap)

    def presence(self, room: str, member: str | None = None, info: dict[str, Any] | None = None,
                 timeout: float = 30) -> Presence:
        """Watch who is in a room, and be there as `member`. Returns with the first list. Raises like subscribe()."""
        given = {'channels': [f'presence:{room}'], 'member': member, 'info': info}
        return Presence(self, {name: value for name, value in given.items() if value is not None}, timeout)

    def _poll(self, interest: dict[str, Any], cursor: str, timeout: float, wait: float = 0,
              closed: Callable[[], bool] = lambda: False) -> dict[str, Any]:
        return self.request('/poll', {**interest, 'cursor': cursor, 'timeout': wait}, ['messages', 'cursor'], timeout,
                            wait=wait, closed=closed)

    def _order_servers(self) -> list[SplitResult]:
        """Return the servers in the order in which to try them. Those that have failed lately come last."""
        now = time.monotonic()
        self._servers = sorted(self._servers, key=lambda url: max(now, self._avoid_until[url]))
        return self._servers

    def request(self, path: str, body: object, expect: Sequence[str], timeout: float, *, wait: float = 0,
                keys: Sequence[str] = (), closed: Callable[[], bool] = lambda: False) -> dict[str, Any]:
        """POST `body` to `/{database}/bus{path}` until a server responds with the members in `expect`.

        A `timeout` of 0 tries each server once. A node may hold the request for `wait`. A publish names its `keys`.
        """
        data, end = _dump(body), time.monotonic() + (timeout or math.inf)
        failures: dict[SplitResult, _Reply] = {}
        # Publishes and waiting polls take turns. A read stays at the last server, which surely shows the last publish.
        if keys or wait:
            first, *others = self._servers
            self._servers = [*others, first]
        retry_at = dict.fromkeys(self._servers, -math.inf)
        # A retry at the last moment would only make a known outcome unknown.
        last_retry = end - 0.25 if timeout else -math.inf
        in_doubt, was_denied, is_refused, backoff = False, False, False, 0.1
        while _step(end, closed) and min(retry_at.values()) <= last_retry:
            url = min(self._order_servers(), key=retry_at.__getitem__)
            while step := _step(retry_at[url], closed):
                time.sleep(step)
            try:
                token = self._get_token(end, closed)
            except Exception as error:
                reply: _Reply | dict[str, Any] = _Reply(f'there is no token: {error!r}', code='no_token')
            else:
                sent_at, limit = time.time(), min(end, time.monotonic() + self._attempt_timeout + wait)
                reply = self._attempt(url, path, data, token, expect, limit, closed)
            if isinstance(reply, dict):
                self._avoid_until[url] = -math.inf
                return reply
            failures[url], in_doubt = reply, in_doubt or reply.in_doubt
            if reply.code in ('unauthorized', 'forbidden') and callable(self._token_source) and not was_denied:
                # A token that expired on its way says nothing about the next one.
                was_denied = not sent_at < _expiry(token) <= time.time()
                if self._token == token:
                    self._refresh_at = 0
                continue
            # A proxy can refuse a request itself, too. That is final if every server does so.
            rejections = sum(failure.status in (400, 413, 431) for failure in failures.values())
            if (is_refused := reply.code in _REFUSALS or rejections == len(retry_at)) or closed():
                break
            logger.warning('an attempt at %s failed: %s', url.geturl(), reply.why)
            resume_at = time.monotonic() + reply.retry_after + backoff * random.uniform(0.5, 1)
            backoff = min(backoff * 1.5, 3)
            if reply.code in ('too_many_requests', 'no_token'):  # Another server would not help.
                retry_at = {each: max(at, resume_at) for each, at in retry_at.items()}
            else:
                retry_at[url] = resume_at
                self._avoid_until[url] = time.monotonic() + _AVOID_SECONDS
        why = '; '.join(f'{each.geturl()}: {failure.why}' for each, failure in failures.items())
        status = failures[url].status if is_refused else 0
        if in_doubt and keys:
            raise UnknownOutcomeError(f'the outcome is unknown: {why}', 'outcome_unknown', status, keys)
        if is_refused:
            code = failures[url].code or 'refused'
            raise RefusedError(f'{url.geturl()} refused: {failures[url].why}', code, status, keys)
        code = 'too_few_copies' if any(each.code == 'too_few_copies' for each in failures.values()) else 'unreachable'
        raise UnreachableError(f'no node took the request: {why}', code, keys=keys)

    def _get_token(self, end: float, closed: Callable[[], bool]) -> str:
        lock = self._token_locks.setdefault(os.getpid(), threading.Lock())
        while not lock.acquire(timeout=_step(end, closed)):
            if not _step(end, closed):
                raise TimeoutError('another thread is still waiting for the token function')
        try:
            if self._token_source and time.time() >= self._refresh_at:
                token = self._token_source() if callable(self._token_source) else self._token_source
                if not isinstance(token, str) or not re.fullmatch(r'\s*[!-~]+\s*', token):
                    raise ValueError('a token must be a str of ASCII characters without spaces')
                self._token, lifetime = token.strip(), _expiry(token) - time.time()
                # If it has expired by our clock, that clock may be wrong. The node decides.
                self._refresh_at = _expiry(token) - min(30, lifetime / 4) if lifetime > 0 else math.inf
            return self._token
        finally:
            lock.release()

    def _attempt(self, url: SplitResult, path: str, data: bytes, token: str, expect: Sequence[str], end: float,
                 closed: Callable[[], bool]) -> _Reply | dict[str, Any]:
        """Send the request on a new connection. So a server that is down has surely not received it."""
        head = (f'POST {url.path.rstrip("/")}/{quote(self._database, safe="")}/bus{path} HTTP/1.1\r\n'
                f'Host: {url.netloc}\r\nConnection: close\r\nContent-Type: application/json\r\n'
                f'Content-Length: {len(data)}\r\n' + (f'Authorization: Bearer {token}\r\n\r\n' if token else '\r\n'))
        sock = None
        try:
            with (sock := self._connect(url, min(end, time.monotonic() + self._attempt_timeout), closed)):
                response, text = _Stream(sock, end, closed).exchange(head.encode() + data)
        except (OSError, http.client.HTTPException) as error:
            return _Reply(str(error) or repr(error), in_doubt=sock is not None)
        status, body = response.status, _load(text)
        if status == 200 and all(name in body for name in expect):
            return body
        details = body['error'] if isinstance(body.get('error'), dict) else {}
        code, delay = str(details.get('code', '')), response.getheader('Retry-After', '')
        in_doubt = body.get('outcome') == 'unknown' or not (400 <= status < 500 or code in _UNAVAILABLE)
        why = f'{details.get("message", "the response is not from a node")} (status {status})'
        return _Reply(why, in_doubt, status, code, int(delay) if re.fullmatch('[0-9]{1,4}', delay) else 0)

    def _connect(self, url: SplitResult, end: float, closed: Callable[[], bool]) -> socket.socket:
        if not _step(end, closed):
            raise TimeoutError('there was no time left to connect')
        address = url.hostname, url.port or (443 if url.scheme == 'https' else 80)
        sock = socket.create_connection(address, max(0.001, end - time.monotonic()))
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.settimeout(max(0.001, end - time.monotonic()))
        return self._tls.wrap_socket(sock, server_hostname=url.hostname) if url.scheme == 'https' else sock


class _Closable:
    """An iterator that ends when it is closed, also by a `with` block."""

    _closed = False

    def close(self) -> None:
        """End the iteration. Any thread or signal handler may call this."""
        self._closed = True

    def __iter__(self: _Self) -> _Self:
        return self

    def __enter__(self: _Self) -> _Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()


class Subscription(_Closable):
    """An iterator of Message and Gap for one thread. Only close() ends it. It raises RefusedError if access ends.

    `cursor` is the position after the last processed event. An event is processed when you ask for the next one.
    """

    def __init__(self, client: Client, interest: dict[str, Any], start: str, timeout: float,
                 on_caught_up: Callable[[], object] | None) -> None:
        self.cursor = start
        self._client, self._interest, self._on_caught_up = client, interest, on_caught_up
        # Events that were received, and between them the cursors that they lead to.
        self._queue: collections.deque[Message | Gap | str] = collections.deque()
        self._poll(timeout, 0)
        if start == 'now' or len(self._queue) == 1:  # No event lies before the cursor of this response.
            self.cursor = cast(str, self._queue.pop())
            self._queue.clear()

    def _poll(self, timeout: float, wait: float) -> None:
        page = self._client._poll(self._interest, self.cursor, timeout, wait, lambda: self._closed)
        entries: list[Message | Gap | str] = [Gap(page['reason'])] if page.get('gap') else []
        for message in _messages(page):
            entries += [message, message.id]
        self._queue.extend([*entries, page['cursor']])
        self._is_behind = page.get('more', False)

    def __next__(self) -> Message | Gap:
        while True:
            while self._queue and isinstance(self._queue[0], str):
                self.cursor = self._queue[0]
                self._queue.popleft()
            if self._closed:
                self._queue.clear()
                raise StopIteration
            if self._queue:
                return cast('Message | Gap', self._queue.popleft())
            if self._on_caught_up and not self._is_behind:
                on_caught_up, self._on_caught_up = self._on_caught_up, None
                on_caught_up()
                continue
            with contextlib.suppress(UnreachableError):  # Without a time limit, only close() causes it.
                self._poll(math.inf, 0 if self._is_behind else self._client._poll_wait)


class Presence(_Closable):
    """An iterator of Change for one thread, from the first list on. It ends and raises like a Subscription.

    `members` maps the id of each member to its info or None. It is empty if `count` is above `--presence-members`.
    A member is present while the loop runs, and leaves if one change takes longer than 40 seconds to process.
    """

    def __init__(self, client: Client, interest: dict[str, Any], timeout: float) -> None:
        self.count = 0
        self.members: dict[str, dict[str, Any] | None] = {}
        self._client, self._interest, self._cursor = client, interest, 'last'
        self._known = self.members  # The members of the last list that named them.
        self._change: Change | None = self._poll(timeout) or Change([], [])

    def _poll(self, timeout: float) -> Change | None:
        is_fresh = self._cursor == 'last'
        page = self._client._poll(self._interest, self._cursor, timeout, 0 if is_fresh else self._client._poll_wait,
                                  lambda: self._closed)
        if page.get('gap') and not is_fresh:  # The missing list may have been the last one of a room that is empty now.
            self._cursor = 'last'
            return None
        self._cursor = page['cursor']
        if page['messages']:
            return self._compare(page['messages'][-1]['message'])
        return self._compare({'count': 0, 'members': []}) if is_fresh else None

    def _compare(self, room: dict[str, Any]) -> Change | None:
        members = {each['id']: each.get('info') for each in room.get('members', ())}
        if (room['count'], members) == (self.count, self.members):
            return None
        self.count, self.members, before = room['count'], members, self._known
        if 'members' in room:
            self._known = members
        return Change([each for each in self._known if each not in before],
                      [each for each in before if each not in self._known])

    def __next__(self) -> Change:
        while not self._closed:
            change, self._change = self._change, None
            if change:
                return change
            with contextlib.suppress(UnreachableError):  # Without a time limit, only close() causes it.
                self._change = self._poll(math.inf)
        raise StopIteration

"""What both clients have in common: their options, and the requests that their methods stand for."""
from __future__ import annotations

import os
import ssl
import uuid
from typing import Any, Awaitable, Callable, Iterable, Optional, Sequence, Tuple, Union
from urllib.parse import quote

from ._failover import Call, Servers
from ._json import Dumps, JsonObject, decode, default_dumps, encode, omit_none
from ._tokens import Tokens
from ._types import Published

Names = Union[str, Iterable[str]]
BatchItem = Union[Tuple[Names, Any], Tuple[Names, Any, Optional[str]]]

# The most messages that the response to a poll has for one subscription.
PAGE_MESSAGES = 500


class BaseClient:
    def __init__(self, servers: Names, database: str = 'main',
                 token: str | Callable[[], str | Awaitable[str]] | None = None, *, attempt_timeout: float = 5,
                 poll_wait: float = 10, ssl_context: ssl.SSLContext | None = None, dumps: Dumps = default_dumps) -> None:
        """`servers` are URLs of nodes or proxies. `token` is a token, an API key, or a function that returns one.

        A server may be silent for `attempt_timeout`, and a poll waits `poll_wait` for a message. `dumps` turns a message
        into JSON, as str or bytes. Raises ValueError for an invalid URL. The first call opens the first connection.
        """
        self._servers, self._tokens = Servers(servers, attempt_timeout), Tokens(token)
        self._path = f'/{quote(database, safe="")}/bus'
        self._poll_wait, self._ssl_context, self._dumps = poll_wait, ssl_context, dumps
        # The ids and next numbers of idle producers, for each process: after a fork, two would use the same numbers.
        self._producers: dict[object, list[tuple[str, int]]] = {}
        # The connections and locks, which each kind of client creates at their first use.
        self._resources: dict[Any, Any] = {}

    def _call(self, path: str, body: bytes, expect: Sequence[str], timeout: float, **terms: Any) -> Call:
        return Call(self._servers, self._tokens, self._path + path, body, expect, timeout, **terms)

    def _prepare_publish(self, messages: Iterable[BatchItem], timeout: float, min_copies: int, ttl: float | None,
                         traceparent: str | None, field: bytes = b'message',
                         **member: object) -> tuple[Call | None, Callable[[JsonObject], list[Published]]]:
        """Return the call that publishes `messages`, if there are any, and the function that reads its response.

        The state or the leave of a `member` goes into another `field`. Nodes number those apart from messages.
        """
        given: list[tuple[Any, ...]] = [(*each, None)[:3] for each in messages]
        idle = self._producers.setdefault((identify_process(), bool(member)), [])
        try:
            producer, sequence = idle.pop()
        except IndexError:
            producer, sequence = uuid.uuid4().hex, 0
        items, keys, number = [], [], sequence
        for channel, message, key in given:
            target: JsonObject = {'channel': channel} if isinstance(channel, str) else {'channels': list(channel)}
            # The program's encoder sees only the message, so it cannot change the rest of the request.
            head = encode(omit_none(**target, key=key, ttl=ttl, **member))
            items.append(b'%s,"%s":%s}' % (head[:-1], field, b'true' if field == b'leave' else encode(message, self._dumps)))
            keys.append(f'carillon:{producer}:{number}' if key is None else key)
            number += key is None

        def read_results(response: JsonObject) -> list[Published]:
            # A producer is reused only after a success. So the cluster remembers a failed call for a later retry.
            idle.append((producer, number))
            # Without a key of the program, a duplicate is only our own retry.
            duplicates = {i for i in response.get('duplicates', ()) if given[i][2] is not None}
            return [Published(each, response['copies'], i in duplicates) for i, each in enumerate(response['message_ids'])]

        head = encode(omit_none(min_copies=min_copies, producer=producer, sequence=sequence, traceparent=traceparent))
        body = b'%s,"messages":[%s]}' % (head[:-1], b','.join(items))
        self._servers.rotate()
        return self._call('/publish', body, ['message_ids', 'copies'], timeout, keys=keys) if items else None, read_results

    def _prepare_poll(self, interest: JsonObject, cursor: str, timeout: float, wait: float = 0, **terms: Any) -> Call:
        # Waiting polls take turns like publishes. A read stays at the last server, which surely shows the last publish.
        if wait:
            self._servers.rotate()
        body = encode({**interest, 'cursor': cursor, 'timeout': wait, 'limit': PAGE_MESSAGES})
        return self._call('/poll', body, ['messages', 'cursor'], timeout, wait=wait, **terms)

    def _prepare_presence(self, room: JsonObject, field: bytes, value: object, timeout: float, version: int | None) -> Any:
        if 'member' not in room:
            raise ValueError('only a member has a state: pass `member` to presence()')
        return self._prepare_publish([(room['channels'][0], value)], timeout, 1, None, None, field,
                                     member=room['member'], session=room['session'], state_version=version)

    def _to_plain(self, value: object) -> object:
        """Return a copy of `value` as the program's JSON encoder writes it."""
        return decode(encode(value, self._dumps))

    def _describe_room(self, room: str, member: str | None, info: object) -> JsonObject:
        plain_info = None if info is None else self._to_plain(info)
        return omit_none(channels=[f'presence:{room}'], member=member, session=member and uuid.uuid4().hex, info=plain_info)


def describe_channels(channels: Names, patterns: Names) -> JsonObject:
    """Return the members of a poll that say what it reads. The other files call such members an interest."""
    lists = [[each] if isinstance(each, str) else list(each) for each in (channels, patterns)]
    return omit_none(channels=lists[0], patterns=lists[1] or None)


def identify_process() -> object:
    """Return a value that changes at a fork. The process id is not enough: it may be that of an ancestor that ended."""
    return os.getpid(), len(_forks)


_forks: list[None] = []
if hasattr(os, 'register_at_fork'):
    os.register_at_fork(after_in_child=lambda: _forks.append(None))

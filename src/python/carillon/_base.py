"""The code that the blocking client and the asyncio client share: their options, and the building of requests."""
from __future__ import annotations

import os
import ssl
import uuid
from datetime import datetime
from typing import Any, Awaitable, Callable, Iterable, Optional, Sequence, Tuple, Union
from urllib.parse import quote

from ._failover import Call, Servers
from ._json import Dumps, JsonObject, decode, default_dumps, encode, omit_none
from ._publishing import Producer, PublishCall
from ._tokens import Tokens
from ._types import Occupancy

Names = Union[str, Iterable[str]]
Users = Union[str, int, Iterable[Union[str, int]]]
Ban = Union[datetime, str, None]
BatchItem = Union[Tuple[Names, Any], Tuple[Names, Any, Optional[str]]]

# The maximum number of messages per subscription in the response to one poll.
PAGE_MESSAGES = 500
# How long a node may wait for the other nodes to confirm a revocation or purge before it responds.
CONFIRMATION_SECONDS = 8
# How long a poll of a watcher waits for a change. A hung node goes unnoticed for at least as long.
WATCH_SECONDS = 5


class BaseClient:
    def __init__(self, servers: Names, tenant: str = 'main',
                 token: str | Callable[[], str | Awaitable[str]] | None = None, *, attempt_timeout: float = 5,
                 poll_timeout: float = 10, ssl_context: ssl.SSLContext | None = None, dumps: Dumps = default_dumps) -> None:
        """Create a client. No connection is opened until the first call.

        `servers` are the URLs of nodes or proxies. `token` is an access token, an API key, or a function that returns
        either. The client fails over to another server if a server does not respond within `attempt_timeout` seconds. A
        long poll waits up to `poll_timeout` seconds for a message. `dumps` serializes a message to JSON, as str or bytes.
        Raises ValueError for an invalid URL.
        """
        self._servers, self._tokens = Servers(servers, attempt_timeout), Tokens(token)
        self._path = f'/{quote(tenant, safe="")}/bus'
        self._poll_timeout, self._ssl_context, self._dumps = poll_timeout, ssl_context, dumps
        # The idle producer ids, each with its next sequence number. They are stored per process, because a parent and its
        # child would otherwise send the same sequence numbers after a fork.
        self._producers: dict[object, list[Producer]] = {}
        # The connection pools and locks, which the blocking client and the asyncio client create on first use.
        self._resources: dict[Any, Any] = {}

    def _call(self, path: str, body: bytes, expect: Sequence[str], timeout: float, **terms: Any) -> Call:
        return Call(self._servers, self._tokens, self._path + path, body, expect, timeout, **terms)

    def _prepare_publish(self, messages: Iterable[BatchItem], timeout: float, min_replicas: int, ttl: float | None,
                         traceparent: str | None, field: bytes = b'message', **member: object) -> PublishCall | None:
        """Return the call that publishes `messages`, or None if there are no messages.

        For a presence request, `field` is `state` or `leave`, and `member` identifies the room member. Presence requests
        use separate producer ids, because nodes track their sequence numbers separately from those of messages.
        """
        given: list[tuple[Any, ...]] = [(*each, None)[:3] for each in messages]
        items = []
        for channel, message, key in given:
            target: JsonObject = {'channel': channel} if isinstance(channel, str) else {'channels': list(channel)}
            # Encode the envelope separately from the message, so that the application's custom encoder cannot alter it.
            head = encode(omit_none(**target, key=key, ttl=ttl, **member))
            value = b'true' if field == b'leave' else encode(message, self._dumps)
            items.append((b'%s,"%s":%s}' % (head[:-1], field, value), key))
        if not items:
            return None
        self._servers.rotate()
        idle = self._producers.setdefault((identify_process(), bool(member)), [])
        return PublishCall(items, omit_none(min_replicas=min_replicas, traceparent=traceparent), idle,
                           self._servers, self._tokens, self._path + '/publish', b'',
                           ['versions' if member else 'message_ids', 'replicas'], timeout)

    def _prepare_poll(self, interest: JsonObject, cursor: str, timeout: float, wait: float = 0, **terms: Any) -> Call:
        if 'kind' in interest:
            body = encode({**interest, 'cursor': cursor, 'timeout': WATCH_SECONDS})
            return self._call('/occupancy/watch', body, ['buckets', 'cursor'], timeout, wait=WATCH_SECONDS, **terms)
        # Rotate to the next server only for a long poll. An immediate read stays at the server that was used last, which is
        # certain to have this client's latest publish.
        if wait:
            self._servers.rotate()
        body = encode({**interest, 'cursor': cursor, 'timeout': wait, 'limit': PAGE_MESSAGES, 'compact': 1})
        return self._call('/poll', body, ['messages', 'cursor'], timeout, wait=wait, **terms)

    def _prepare_presence(self, room: JsonObject, field: bytes, value: object, timeout: float, version: int | None) -> Any:
        if 'member' not in room:
            raise ValueError('only a member has a state: pass `member` to presence()')
        return self._prepare_publish([(room['channels'][0], value)], timeout, 1, None, None, field,
                                     member=room['member'], presence_session=room['presence_session'], state_version=version)

    def _prepare_revoke(self, user: str | int, ban: Ban, timeout: float) -> Call:
        until = ban.astimezone().isoformat() if isinstance(ban, datetime) else ban
        # With an idempotency key, a retry cannot undo a later call.
        body = encode(omit_none(user=user, ban=until, key=uuid.uuid4().hex))
        return self._call('/revoke', body, ['answered', 'missing'], timeout, wait=CONFIRMATION_SECONDS)

    def _prepare_purge(self, channels: Names, patterns: Names, timeout: float) -> Call:
        body = encode({**describe_channels(channels, patterns), 'key': uuid.uuid4().hex})
        return self._call('/purge', body, ['answered', 'missing'], timeout, wait=CONFIRMATION_SECONDS)

    def _prepare_occupancy(self, channels: Names, users: Users,
                           timeout: float) -> tuple[Call, Callable[[JsonObject], Occupancy]]:
        """Return the call, and the function that reads its response."""
        ids: list[str | int] = [users] if isinstance(users, (str, int)) else list(users)
        call = self._call('/occupancy', encode({**describe_channels(channels, ()), 'users': ids}), ['users'], timeout)
        return call, lambda response: Occupancy(response['channels'], {each: response['users'][str(each)] for each in ids})

    def _to_plain(self, value: object) -> object:
        """Return a copy of `value` in plain JSON types, by encoding it with the application's encoder and parsing it."""
        return decode(encode(value, self._dumps))

    def _describe_room(self, room: str, member: str | None, info: object) -> JsonObject:
        plain_info = None if info is None else self._to_plain(info)
        return omit_none(channels=[f'presence:{room}'], member=member,
                         presence_session=member and uuid.uuid4().hex, info=plain_info)


def describe_channels(channels: Names, patterns: Names) -> JsonObject:
    """Return the JSON fields of a poll that select channels and patterns. Other modules call this dict an `interest`."""
    lists = [[each] if isinstance(each, str) else list(each) for each in (channels, patterns)]
    return omit_none(channels=lists[0], patterns=lists[1] or None)


def identify_process() -> object:
    """Return a value that changes at every fork. The process id is not enough, because an exited ancestor's id may be
    reused.
    """
    return os.getpid(), len(_forks)


_forks: list[None] = []
if hasattr(os, 'register_at_fork'):
    os.register_at_fork(after_in_child=lambda: _forks.append(None))

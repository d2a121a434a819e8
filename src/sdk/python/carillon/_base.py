"""The code that the blocking client and the asyncio client share: their options, and the building of requests."""

from __future__ import annotations

import os
import ssl
import uuid
from collections.abc import Awaitable, Callable, Iterable, Sequence
from datetime import datetime
from typing import Any, TypeVar
from urllib.parse import quote

from ._arguments import (
    Names,
    Users,
    check_duration,
    check_optional_text,
    check_publish_options,
    check_text,
    list_names,
    list_users,
    refuse_type,
)
from ._failover import Call, Servers
from ._json import Dumps, JsonObject, append_field, append_message, decode, default_dumps, encode, omit_none
from ._publishing import ForbiddenRetries, Producer, PublishCall, PublishItem
from ._tokens import Tokens
from ._types import Occupancy, Revoked

Ban = datetime | str | None
BatchItem = tuple[Names, Any] | tuple[Names, Any, str | None]

_Confirmation = TypeVar('_Confirmation', bound=Revoked)

# The maximum number of messages per subscription in the response to one poll.
MAX_PAGE_MESSAGES = 500
# How long a node may wait for the other nodes to confirm a revocation or purge before it responds.
CONFIRMATION_SECONDS = 8
# How long the poll of an occupancy watcher waits for a change. A hung node goes unnoticed for at least as long.
WATCH_SECONDS = 5


class BaseClient:
    """Holds a client's options, and prepares the `Call` for each kind of request. Subclasses perform the I/O."""

    def __init__(
        self,
        servers: Names,
        tenant: str = 'main',
        token: str | Callable[[], str | Awaitable[str]] | None = None,
        *,
        attempt_timeout: float = 5,
        poll_timeout: float = 10,
        ssl_context: ssl.SSLContext | None = None,
        dumps: Dumps = default_dumps,
    ) -> None:
        """Create a client. No connection is opened until the first call.

        `servers` are the URLs of nodes or proxies. `token` is an access token, an API key, or a function that returns
        either. The client fails over to another server if a server does not respond within `attempt_timeout` seconds. A
        long poll waits up to `poll_timeout` seconds for a message. `dumps` serializes a message to JSON, as str or
        bytes. Raises TypeError or ValueError for an invalid argument, as all methods do.

        - Servers are used round-robin, and one that fails moves to the end of the list for a minute. Failed attempts
          are logged as warnings to the logger `carillon`.
        - The token function is called again shortly before its token expires, and when a node refuses the token. Give
          its network requests their own timeout. The client stays the user of its first token. After a token of another
          user, it logs a warning, and calls wait for its own user until their timeout.
        - `ssl_context` is for a private CA or a client certificate. From 3.13 on, Python refuses a CA certificate
          without the extension `keyUsage`.
        - `dumps`, such as `orjson.dumps`, must return one valid JSON object. The client does not parse the result, so
          never pass untrusted text through it unchanged.
        - Arguments are not converted. Pass `secret.get_secret_value()` for pydantic's `SecretStr`, and `str(name)` for
          a lazy string of Django.
        - The client reads `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY` now. It follows no redirects, which could leak the
          token.
        """
        check_text('tenant', tenant)
        check_duration('poll_timeout', poll_timeout)
        # After gevent's monkey-patching, an earlier context is no instance of ssl.SSLContext.
        if ssl_context is not None and not hasattr(ssl_context, 'wrap_socket'):
            refuse_type('ssl_context', ssl_context, 'an ssl.SSLContext')
        if not callable(dumps):
            refuse_type('dumps', dumps, 'a function')
        self._check_libraries()

        self._servers = Servers(servers, attempt_timeout)
        self._tokens = Tokens(token)
        self._path = f'/{quote(tenant, safe="")}/bus'
        self._poll_timeout = poll_timeout
        self._ssl_context = ssl_context
        self._dumps = dumps
        # The idle producer ids, each with its next sequence number. They are stored per process, because a parent and
        # its child would otherwise send the same sequence numbers after a fork.
        self._producers: dict[object, list[Producer]] = {}
        # The connection pools and locks, which the blocking client and the asyncio client create on first use.
        self._resources: dict[Any, Any] = {}

    def _check_libraries(self) -> None:
        """Raise RuntimeError if the installed HTTP library cannot serve this client."""

    def _prepare_call(self, path: str, body: bytes, expect: Sequence[str], timeout: float, wait: float = 0) -> Call:
        """Return a call that posts `body` to a path of the client's tenant. See `Call` for the other arguments."""
        return Call(self._servers, self._tokens, self._path + path, body, expect, timeout, wait)

    def _prepare_publish(
        self,
        messages: Iterable[BatchItem],
        timeout: float,
        min_replicas: int,
        ttl: float | None = None,
        traceparent: str | None = None,
        *,
        ephemeral: bool = False,
        forbidden_retries: ForbiddenRetries | None = None,
    ) -> PublishCall | None:
        """Return the call that publishes `messages`, or None if there are no messages."""
        check_publish_options(timeout, min_replicas, ttl, traceparent, ephemeral)
        items = [self._encode_item(*_unpack_item(item), ttl) for item in messages]
        if not items:
            return None

        fields = omit_none(min_replicas=min_replicas, traceparent=traceparent, ephemeral=ephemeral or None)
        call = self._prepare_batch(items, fields, timeout, is_presence=False)
        call.forbidden_retries = forbidden_retries
        return call

    def _encode_item(
        self, channels: Names, message: object, key: str | None, ttl: float | None, traceparent: str | None = None
    ) -> PublishItem:
        """Serialize one message of a request. Raises TypeError or ValueError if it is invalid."""
        check_optional_text('key', key)
        fields = omit_none(key=key, ttl=ttl, traceparent=traceparent)
        names = list_names('channel', channels)
        if isinstance(channels, str):
            fields['channel'] = channels
        else:
            fields['channels'] = names
        # Encode the envelope separately from the message, so that the application's custom encoder cannot alter it.
        item_json = append_message(encode(fields), message, self._dumps)
        return PublishItem(item_json, key, len(names))

    def _prepare_state(
        self, room: JsonObject, state: object, timeout: float, version: int | None = None
    ) -> PublishCall:
        """Return the call that sets the state of this client's member in a presence room."""
        envelope = _encode_member(room, version)
        return self._prepare_presence(append_field(envelope, b'state', encode(state, self._dumps)), timeout)

    def _prepare_leave(self, room: JsonObject, timeout: float) -> PublishCall:
        """Return the call that removes this client's member from a presence room."""
        envelope = _encode_member(room, None)
        return self._prepare_presence(append_field(envelope, b'leave', b'true'), timeout)

    def _prepare_presence(self, item_json: bytes, timeout: float) -> PublishCall:
        """Return the call that sends a member's state or leave, which nodes accept as a publish of one item."""
        return self._prepare_batch([PublishItem(item_json, None)], {'min_replicas': 1}, timeout, is_presence=True)

    def _prepare_batch(
        self, items: list[PublishItem], fields: JsonObject, timeout: float, *, is_presence: bool
    ) -> PublishCall:
        """Return the call that publishes serialized items at the next server in turn."""
        self._servers.rotate()
        # Presence requests and ephemeral messages use separate producer ids, because nodes track their sequence numbers
        # separately from those of ordinary messages.
        idle_producers = self._producers.setdefault((identify_process(), is_presence, 'ephemeral' in fields), [])
        result_field = 'versions' if is_presence else 'message_ids'
        return PublishCall(
            self._servers,
            self._tokens,
            self._path + '/publish',
            [result_field, 'replicas'],
            timeout,
            items=items,
            fields=fields,
            idle_producers=idle_producers,
        )

    def _prepare_poll(self, target: JsonObject, cursor: str, timeout: float, wait: float = 0) -> Call:
        """Return the call that reads what follows `cursor`. If there is nothing yet, the node waits `wait` seconds.

        `target` holds the JSON fields that say what to read: channels and patterns, a presence room, or occupancy.
        """
        check_text('start', cursor)
        is_occupancy_watch = 'kind' in target
        if is_occupancy_watch:
            body = encode({**target, 'cursor': cursor, 'timeout': WATCH_SECONDS})
            return self._prepare_call('/occupancy/watch', body, ['buckets', 'cursor'], timeout, wait=WATCH_SECONDS)

        # Rotate to the next server only for a long poll. An immediate read stays at the server that was used last,
        # which is certain to have this client's latest publish.
        if wait:
            self._servers.rotate()
        body = encode({**target, 'cursor': cursor, 'timeout': wait, 'limit': MAX_PAGE_MESSAGES, 'compact': 1})
        return self._prepare_call('/poll', body, ['messages', 'cursor'], timeout, wait=wait)

    def _prepare_revoke(
        self, users: Users, channels: Names | None, patterns: Names | None, ban: Ban, timeout: float
    ) -> Call:
        """Return the call that removes users from channels or revokes their tokens, and sets or lifts a ban."""
        if isinstance(ban, datetime):
            ban = ban.astimezone().isoformat()
        elif ban is not None and not isinstance(ban, str):
            refuse_type('ban', ban, 'a datetime or "forever"')
        fields = omit_none(
            users=list_users(users),
            channels=None if channels is None else list_names('channels', channels),
            patterns=None if patterns is None else list_names('patterns', patterns),
            ban=ban,
        )
        # With an idempotency key, a retry cannot undo a later call.
        body = encode({**fields, 'key': uuid.uuid4().hex})
        return self._prepare_call('/revoke', body, ['answered', 'missing'], timeout, wait=CONFIRMATION_SECONDS)

    def _prepare_purge(self, channels: Names, patterns: Names, timeout: float) -> Call:
        """Return the call that removes the retained messages of channels and patterns."""
        body = encode({**describe_channels(channels, patterns), 'key': uuid.uuid4().hex})
        return self._prepare_call('/purge', body, ['answered', 'missing'], timeout, wait=CONFIRMATION_SECONDS)

    def _prepare_occupancy(
        self, channels: Names, users: Users, timeout: float
    ) -> tuple[Call, Callable[[JsonObject], Occupancy]]:
        """Return the call that queries occupancy, and the function that reads its response."""
        user_ids = list_users(users)
        body = encode({'channels': list_names('channels', channels), 'users': user_ids})

        def read_response(response: JsonObject) -> Occupancy:
            # The keys of a JSON object are strings, but the application looks users up by the ids that it has passed.
            statuses = {user_id: response['users'][str(user_id)] for user_id in user_ids}
            return Occupancy(response['channels'], statuses)

        return self._prepare_call('/occupancy', body, ['users'], timeout), read_response

    def _to_plain(self, value: object) -> object:
        """Return a copy of `value` in plain JSON types, by serializing it with the client's `dumps` and parsing it."""
        return decode(encode(value, self._dumps))

    def _describe_room(self, room: str, member: str | None, info: object) -> JsonObject:
        """Return the JSON fields of a poll that watches a presence room and, if `member` is given, joins the room."""
        check_text('room', room)
        check_optional_text('member', member)
        plain_info = None if info is None else self._to_plain(info)
        session_id = uuid.uuid4().hex if member else member
        return omit_none(channels=['presence:' + room], member=member, presence_session=session_id, info=plain_info)


def describe_channels(channels: Names, patterns: Names) -> JsonObject:
    """Return the JSON fields of a poll that select channels and patterns. Other modules call this a `target`."""
    target = {'channels': list_names('channels', channels)}
    if pattern_list := list_names('patterns', patterns):
        target['patterns'] = pattern_list
    return target


def read_confirmation(result_class: type[_Confirmation], response: JsonObject) -> _Confirmation:
    """Return which nodes have confirmed a revocation or a purge, as a `Revoked` or a `Purged`."""
    return result_class(
        answered=response['answered'],
        missing=response['missing'],
        saved=response.get('saved', []),
        unsaved=response.get('unsaved', []),
    )


def _unpack_item(item: BatchItem) -> tuple[Names, object, str | None]:
    """Return an item of a batch as `(channels, message, key)`, with the key None if the item has only two parts."""
    if not isinstance(item, tuple | list) or len(item) not in (2, 3):
        raise TypeError('each item of a batch must be (channel, message) or (channel, message, key)')
    channels, message, *rest = item
    return channels, message, rest[0] if rest else None


def _encode_member(room: JsonObject, state_version: int | None) -> bytes:
    """Return the JSON object that identifies this client's member of a presence room in a state update or a leave."""
    if 'member' not in room:
        raise ValueError('only a member has a state: pass `member` to presence()')
    fields = omit_none(
        channel=room['channels'][0],
        member=room['member'],
        presence_session=room['presence_session'],
        state_version=state_version,
    )
    return encode(fields)


def identify_process() -> object:
    """Return a value that changes at every fork.

    The process id is not enough, because a process may get the id of an ancestor that has exited.
    """
    return os.getpid(), len(_forks)


# This list has one element for each fork that has led to the current process.
_forks: list[None] = []
if hasattr(os, 'register_at_fork'):
    os.register_at_fork(after_in_child=lambda: _forks.append(None))

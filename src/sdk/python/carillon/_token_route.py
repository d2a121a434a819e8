"""The application's route that issues tokens and grants. It follows `createTokenRoute` of the JavaScript package."""

from __future__ import annotations

import fnmatch
import inspect
import json
import math
import re
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ._arguments import check_duration, check_optional_function
from ._tokens import is_valid_name, read_signing_key, sign_token

# The limits of one request. A node allows as many channels on one connection.
MAX_CHANNELS = 10_000
MAX_BODY_BYTES = 2**21
MAX_NAME_LENGTH = 256

_ROOM_PREFIX = 'presence:'


@dataclass(frozen=True)
class Grant:
    """A user's access to one document.

    A grant for `doc:7` permits subscribing to `doc:7` and to `doc:7:*`, and joining the rooms with those names.
    `publish` lists the document's channels to which the user may publish, such as `doc:7:typing`, or is True for all of
    them. `info`, such as a role, is shown in the document's rooms, together with the user's own `info`.
    """

    channel: str
    publish: bool | Sequence[str] = False
    info: Mapping[str, Any] | None = None


_Permitted = Iterable[str | Grant]


class TokenRoute:
    """Issues a user's token, and a grant for each channel that the user's tab requests and the application permits.

    `authorize(user, channels)` gets the user's id as a str, and the channels that the tab wants now. They come from the
    page, so they are untrusted. It returns names, each of which permits subscribing to exactly that channel or joining
    that room, and `Grant`s for whole documents. The tokens expire after `expires_in` seconds.
    """

    def __init__(
        self,
        secret: str | bytes,
        authorize: Callable[[str, list[str]], _Permitted | Awaitable[_Permitted]] | None = None,
        expires_in: float = 600,
    ) -> None:
        check_optional_function('authorize', authorize)
        check_duration('expires_in', expires_in)
        self._secret = read_signing_key(secret)
        self._authorize = authorize
        self._expires_in = expires_in

    def respond(self, user: str | int | Mapping[str, Any] | None, body: bytes) -> tuple[int, dict[str, Any]]:
        """Return the status and the JSON of the response to a POST request with this body.

        `user` is the id of the signed-in user, or the claims of the user's token with the id as `sub`, or None for a
        visitor. Raises what `authorize` raises, and TypeError for an invalid `user` or result of `authorize`.
        """
        request = _Request(user, body)
        permitted = self._call_authorize(request)
        if inspect.isawaitable(permitted):
            getattr(permitted, 'close', lambda: None)()
            raise TypeError('authorize is an async function: use respond_async')
        return request.respond(permitted, self._secret, self._expires_in)

    async def respond_async(
        self, user: str | int | Mapping[str, Any] | None, body: bytes
    ) -> tuple[int, dict[str, Any]]:
        """Like `respond`, for an `authorize` that may be an async function."""
        request = _Request(user, body)
        permitted = self._call_authorize(request)
        if inspect.isawaitable(permitted):
            permitted = await permitted
        return request.respond(permitted, self._secret, self._expires_in)

    def _call_authorize(self, request: _Request) -> Any:
        if self._authorize is None or request.claims is None or '*' in request.claims['sub'] or not request.channels:
            return []
        return self._authorize(request.claims['sub'], request.channels)


class _Request:
    """One request for tokens. `claims` is None for a visitor, and `channels` is None for a malformed body."""

    def __init__(self, user: str | int | Mapping[str, Any] | None, body: bytes) -> None:
        # A revocation covers the tokens that are dated before it. So the date must precede the call of `authorize`.
        # Otherwise a token could have the permissions from before a removal, and a date after it.
        self._issued_at = math.floor(time.time() * 1000) / 1000
        self.claims = None if user is None else _to_user_claims(user)
        self.channels, self._single = _parse_body(body)

    def respond(self, permitted: _Permitted, secret: str | bytes, expires_in: float) -> tuple[int, dict[str, Any]]:
        """Return the status and the JSON of the response, given the result of `authorize`."""
        if self.claims is None:
            return 401, {'error': 'the user is signed out'}
        if '*' in self.claims['sub']:
            return 403, {'error': 'a user ID must not contain *'}
        if self.channels is None:
            return 400, {'error': f'the body must be {{"channels": […]}} with at most {MAX_CHANNELS} names'}
        if isinstance(permitted, (str, bytes)) or not isinstance(permitted, Iterable):
            raise TypeError('authorize must return a list of channels and grants, which may be empty')
        grants = [_to_grant_claims(grant, self.claims) for grant in permitted]
        times = {'iat': self._issued_at, 'exp': math.floor(self._issued_at) + math.ceil(expires_in)}

        if self._single is None:
            tokens = [sign_token({**claims, **times}, secret) for claims in (self.claims, *grants)]
            return 200, {'token': tokens[0], 'grants': tokens[1:]}
        for claims in (*grants, self.claims):
            if _covers(claims.get('subscribe', ()), self._single):
                return 200, {'token': sign_token({**claims, **times}, secret)}
        return 403, {'error': 'the user may not use this channel'}


def _to_user_claims(user: str | int | Mapping[str, Any]) -> dict[str, Any]:
    """Return the claims of the user's own token. Its messages name their sender, unless the claims say otherwise."""
    claims = user if isinstance(user, Mapping) else {'sub': user}
    sub = claims.get('sub')
    if not isinstance(sub, (str, int)) or isinstance(sub, bool) or sub == '':
        raise TypeError("user must be the user's id as a str or int, claims with that id as sub, or None")
    return {'sender': True, **claims, 'sub': str(sub)}


def _parse_body(body: bytes) -> tuple[list[str] | None, str | None]:
    """Return the names to pass to `authorize`, and the one channel of a request from a Centrifugo SDK.

    No name contains `*`, so the application cannot grant a pattern by returning what it was given. A name that nodes
    would refuse is left out, so that it cannot fail the application's query for all others.
    """
    if not isinstance(body, bytes):
        raise TypeError('body must be the bytes of the request')
    try:
        fields = json.loads(body or b'{}') if len(body) <= MAX_BODY_BYTES else None
    except (ValueError, RecursionError):
        fields = None
    if not isinstance(fields, dict):
        return None, None

    single = fields.get('channel') or None
    names = [single] if single else fields.get('channels', [])
    if not isinstance(names, list) or len(names) > MAX_CHANNELS or not all(isinstance(name, str) for name in names):
        return None, None
    prefixes = dict.fromkeys(name.partition('*')[0] for name in names)
    return [name for name in prefixes if is_valid_name(name, MAX_NAME_LENGTH)], single


def _to_grant_claims(grant: str | Grant, user: Mapping[str, Any]) -> dict[str, Any]:
    """Return the claims of one grant. It repeats only those of the user's claims that a node reads in a grant."""
    own = {name: user[name] for name in ('sub', 'tenants', 'iss', 'aud', 'sender') if name in user}
    own['grant'] = True
    name = grant.channel if isinstance(grant, Grant) else grant
    if not isinstance(name, str) or not name or '*' in name:
        raise TypeError(f'authorize must return names without *, or Grants, but returned {grant!r}')
    if not isinstance(grant, Grant):
        return {**own, 'subscribe': [name], 'publish': [name] if name.startswith(_ROOM_PREFIX) else []}

    channels = [name, f'{name}:*']
    rooms = [_ROOM_PREFIX + channel for channel in channels]
    publish = channels if grant.publish is True else grant.publish or []
    # A channel outside the document would stay permitted after the removal of the document.
    if isinstance(publish, str) or not all(_covers(channels, channel) for channel in publish):
        raise TypeError(f'publish must be True, or a list of channels such as "{name}:typing" that belong to "{name}"')

    info = {'info': {**user.get('info', {}), **grant.info}} if grant.info is not None else {}
    return {**own, 'subscribe': channels + rooms, 'publish': [*publish, *rooms], **info}


def _covers(claim: str | Iterable[str], name: str) -> bool:
    """Return whether a claim such as `subscribe`, which is one pattern or a list of them, covers a channel."""
    patterns = [claim] if isinstance(claim, str) else claim
    return any(fnmatch.fnmatchcase(name, re.sub(r'[\[?]', r'[\g<0>]', pattern)) for pattern in patterns)

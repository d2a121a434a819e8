"""Signs tokens, and decides when a client must call its token function for a new token."""

from __future__ import annotations

import base64
import hmac
import inspect
import logging
import math
import re
import time
from collections.abc import Callable, Mapping
from typing import Any

from ._arguments import check_duration, refuse_type
from ._json import decode, encode

logger = logging.getLogger('carillon')

# The whitespace that nodes strip from a secret. Unlike the default of str.strip(), this includes the byte order mark.
_TYPOGRAPHIC_SPACES = ''.join(chr(code) for code in range(0x2000, 0x200B))
_SPACES = ' \t\n\v\f\r\xa0\u1680\u2028\u2029\u202f\u205f\u3000\ufeff' + _TYPOGRAPHIC_SPACES
# A token is renewed this long before it expires, or after three quarters of its lifetime if that is later.
_RENEWAL_LEAD_SECONDS = 30
# The nodes' limits for the claim `sub`, and for a token with the claim `grant`.
MAX_USER_BYTES = 256
MAX_GRANT_BYTES = 6 * 1024
_RESERVED_USER = re.compile(r'api-key(:|$)|no-sub:')
_VALID_NAME = re.compile(r'[^\x00-\x1f\x7f-\x9f\ud800-\udfff]+')


class TokenTypeError(TypeError):
    """The token function has returned something other than a str. That is a bug, so the call is not retried."""


def sign_token(claims: Mapping[str, Any], secret: str | bytes, expires_in: float = 3600) -> str:
    """Sign `claims` as a JSON Web Token (HS256) that expires after `expires_in` seconds, rounded up.

    The claims `publish`, `subscribe`, `tenants`, `patterns`, `occupancy`, `revoke`, `purge` and `admin` say what the
    token permits. With `grant`, it works only as a subscription token. The claims `iat` and `exp` are added if missing.
    `exp` and `nbf` are whole seconds since 1970. `secret` is the content of the nodes' secret file.

    Raises TypeError or ValueError for an invalid argument, in the same cases as `signToken` of the JavaScript package.
    """
    key = read_signing_key(secret)
    header = _to_base64url(encode({'alg': 'HS256', 'typ': 'JWT'}))
    payload = _to_base64url(encode(_complete_claims(claims, expires_in)))
    signed_part = f'{header}.{payload}'
    signature = _to_base64url(hmac.digest(key.encode(), signed_part.encode(), 'sha256'))
    token = f'{signed_part}.{signature}'
    if claims.get('grant') is True and len(token) > MAX_GRANT_BYTES:
        raise ValueError(f'a grant may have at most {MAX_GRANT_BYTES} bytes: give it fewer channels, or a shorter info')
    return token


def is_valid_name(name: str, max_bytes: int) -> bool:
    """Return whether a name has 1 to `max_bytes` bytes and no control characters, as nodes demand."""
    return bool(_VALID_NAME.fullmatch(name)) and len(name.encode()) <= max_bytes


def _check_user(claims: Mapping[str, Any]) -> None:
    """Raise ValueError if nodes would refuse the token for its `sub`, or for the lack of one."""
    sub = claims.get('sub')
    if claims.get('sender') is True and sub is None:
        raise ValueError('the claim sender needs a claim sub')
    if '*' in str(sub):
        raise ValueError("sub must not contain *, which would match other users' channels: encode it, such as by %2A")
    if not isinstance(sub, str):
        return
    if not is_valid_name(sub, MAX_USER_BYTES):
        raise ValueError(f'sub must have 1 to {MAX_USER_BYTES} bytes without control characters')
    if _RESERVED_USER.match(sub):
        raise ValueError('this sub is reserved for API keys and for tokens without sub')
    for permission in claims.get('subscribe'), claims.get('publish'):
        patterns = permission if isinstance(permission, list | tuple) else [permission]
        if ':' in sub and any(str(pattern).endswith(f'{sub}:*') for pattern in patterns):
            raise ValueError('sub must not contain : if a permission ends in SUB:*: encode it, such as by %3A')


def _complete_claims(claims: Mapping[str, Any], expires_in: float) -> dict[str, Any]:
    """Add the claims `iat` and `exp`. Raises TypeError or ValueError if a time is invalid."""
    if not isinstance(claims, Mapping):
        refuse_type('claims', claims, 'a dict')
    check_duration('expires_in', expires_in)
    now = int(time.time())
    _check_user(claims)
    completed = {'iat': now, 'exp': now + math.ceil(expires_in), **claims}
    if completed['iat'] is None:
        completed['iat'] = now
    if isinstance(completed['iat'], bool) or not isinstance(completed['iat'], int | float):
        refuse_type('the iat claim', completed['iat'], 'a number of seconds')
    for name in ('exp', 'nbf'):
        seconds = completed.get(name, 0)
        if isinstance(seconds, float) and seconds.is_integer():
            completed[name] = int(seconds)
        elif isinstance(seconds, bool) or not isinstance(seconds, int):
            refuse_type(f'the {name} claim', seconds, 'an integer number of seconds')
    return completed


def read_signing_key(secret: str | bytes) -> str:
    """Return the first line of a secret file. During a rotation, further lines hold secrets that no longer sign."""
    if not isinstance(secret, str | bytes):
        refuse_type('the secret', secret, 'a str or bytes')
    text = secret if isinstance(secret, str) else secret.decode()
    lines = re.split(r'[\r\n]', text.strip(_SPACES))
    key = lines[0].strip(_SPACES)
    if not key:
        raise ValueError('the secret is empty: pass the text of the file of --jwt-secret-file')
    if key.startswith('-----BEGIN'):
        raise ValueError('the secret is a PEM key: sign with a JWT library, such as PyJWT, for RS256 or ES256')
    return key


def _to_base64url(data: bytes) -> str:
    """Encode a part of a JSON Web Token, which has no padding."""
    return base64.urlsafe_b64encode(data).rstrip(b'=').decode()


class Tokens:
    """Holds a client's current token. The first token that names a user binds the client to that user.

    When `is_due()` is true, the client calls `fetch()`, and passes the result to `store()` or the error to
    `fall_back()`.
    """

    def __init__(self, source: str | Callable[[], object] | None, same_user_as: Tokens | None = None) -> None:
        """Take a fixed token, a function or None. Raises TypeError or ValueError for anything else."""
        if source is not None and not isinstance(source, str) and not callable(source):
            refuse_type('token', source, 'a str, a function that returns one, or None')
        self._source = source
        self.can_renew = callable(source)
        self.current = ''
        # The user's id, under the key `sub`. Threads share this dict, whose `setdefault` is atomic.
        self._identity: dict[str, str] = same_user_as._identity if same_user_as else {}
        self._renew_at = 0.0
        # True if there is a current token, and no node has refused it as invalid.
        self._is_usable = False
        # True once a node has accepted this client's token. Reset when the nodes refuse the token as invalid and no
        # retry is left.
        self.was_accepted = False
        if source and not self.can_renew:
            self.store(source)

    def is_due(self) -> bool:
        """Return whether the client must fetch a token before its next request. A fixed token is never due."""
        return self.can_renew and time.time() >= self._renew_at

    def fetch(self) -> object:
        """Return the result of the application's token function, which may be awaitable."""
        assert callable(self._source)
        return self._source()

    def store(self, token: object) -> None:
        """Make `token` the current token, and schedule its renewal shortly before it expires."""
        if not isinstance(token, str):
            advice = ': only AsyncClient takes an async function' if inspect.isawaitable(token) else ''
            raise TokenTypeError(f'the token function must return a str, not {type(token).__name__}{advice}')
        if not re.fullmatch(r'[!-~]+', token.strip(_SPACES)):
            raise ValueError('a token must be a str of ASCII characters without spaces')
        self._check_user(token)
        valid_until = read_expiry(token)
        self._is_usable = True
        self.current = token.strip(_SPACES)

        lifetime = valid_until - time.time()
        if lifetime > 0:
            self._renew_at = valid_until - min(_RENEWAL_LEAD_SECONDS, lifetime / 4)
        else:
            # The token seems to have expired, but the local clock may be wrong. Keep the token until a node refuses it.
            self._renew_at = math.inf

    def _check_user(self, token: str) -> None:
        """Raise ValueError for a token of another user. The client then sends nothing until its user is back."""
        subject = _read_claims(token).get('sub')
        if subject is None:
            return
        own = self._identity.setdefault('sub', str(subject))
        if own == str(subject):
            return

        self._is_usable = False
        raise ValueError(f'the token is for "{subject}", but the client is for "{own}": use a client for each user')

    def fall_back(self, error: Exception) -> None:
        """Handle a failure of the token function.

        Raises `error` if there is no token, or if a node has refused it. Otherwise the token stays in use, and the
        function is called again in a second. That includes an expired token: the application may be refusing a user who
        was banned while offline, and only a node's response tells that from an outage.
        """
        if not self._is_usable:
            raise error
        logger.warning('the token function failed, so the previous token stays in use: %r', error)
        self._renew_at = time.time() + 1

    def renew(self, token: str, is_invalid: bool) -> None:
        """Schedule the replacement of a token that a node has refused.

        Unless `is_invalid`, the token only lacked a permission, and remains usable if no new token can be fetched.
        """
        if token != self.current:
            return  # Another call has replaced the token already.
        self._renew_at = 0
        if is_invalid:
            self._is_usable = False


def read_expiry(token: str) -> float:
    """Return a token's `exp` claim, or infinity if the token has no expiry, like an API key."""
    try:
        return float(_read_claims(token)['exp'])
    except (LookupError, TypeError, ValueError):
        return math.inf


def _read_claims(token: str) -> Mapping[str, Any]:
    """Return the claims of a JSON Web Token without verifying it. Any other kind of token has no claims."""
    try:
        payload = token.split('.')[1]
        # Python requires the padding that a token omits, and ignores any excess.
        claims = decode(base64.urlsafe_b64decode(payload + '=='))
    except (LookupError, ValueError):
        return {}
    return claims if isinstance(claims, dict) else {}

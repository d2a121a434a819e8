"""Signs tokens, and decides when a client must call its token function for a new token."""
from __future__ import annotations

import base64
import hmac
import logging
import math
import re
import time
from typing import Any, Callable, Mapping

from ._json import decode, encode

logger = logging.getLogger('carillon')

# The whitespace that nodes strip from a secret. Unlike the default of str.strip(), this includes the byte order mark.
_SPACES = ' \t\n\v\f\r\xa0\u1680\u2028\u2029\u202f\u205f\u3000\ufeff' + ''.join(map(chr, range(0x2000, 0x200b)))


def sign_token(claims: Mapping[str, Any], secret: str | bytes, expires_in: float = 3600) -> str:
    """Sign `claims` as a JSON Web Token (HS256) that expires after `expires_in` seconds.

    The claims `publish`, `subscribe`, `tenants`, `patterns`, `revoke`, `purge` and `admin` say what the token permits.
    The claims `iat` and `exp` are added. `secret` is the content of the nodes' secret file.
    """
    text = secret if isinstance(secret, str) else secret.decode(errors='replace')
    key = text.strip(_SPACES).split('\n')[0].strip(_SPACES)
    if not key:
        raise ValueError('the secret is empty')
    now = int(time.time())
    parts = [{'alg': 'HS256', 'typ': 'JWT'}, {**claims, 'iat': now, 'exp': now + expires_in}]
    signed = b'.'.join(base64.urlsafe_b64encode(encode(part)).rstrip(b'=') for part in parts)
    return (signed + b'.' + base64.urlsafe_b64encode(hmac.digest(key.encode(), signed, 'sha256')).rstrip(b'=')).decode()


class Tokens:
    """Holds a client's current token.

    When `is_due()` is true, the client calls `fetch()`, and passes the result to `store()` or the error to `fall_back()`.
    """

    def __init__(self, source: str | Callable[[], object] | None) -> None:
        self.current, self.can_renew = '', callable(source)
        self.fetch = source if callable(source) else lambda: source
        self._renew_at, self._valid_until = 0 if source else math.inf, 0.0
        # True once a node has accepted this client's token. Reset when the nodes refuse the token as invalid and no retry
        # is left.
        self.was_accepted = False

    def is_due(self) -> bool:
        return time.time() >= self._renew_at

    def store(self, token: object) -> None:
        if not isinstance(token, str) or not re.fullmatch('[!-~]+', token.strip(_SPACES)):
            raise ValueError('a token must be a str of ASCII characters without spaces')
        self.current, self._valid_until = token.strip(_SPACES), read_expiry(token)
        lifetime = self._valid_until - time.time()
        # Schedule the renewal shortly before the token expires. If the token seems to have expired already, the local clock
        # may be wrong, so keep the token until a node refuses it.
        self._renew_at = self._valid_until - min(30, lifetime / 4) if lifetime > 0 else math.inf

    def fall_back(self, error: Exception) -> None:
        """Handle a failure of the token function: retry in a second if the current token is still valid, else raise `error`.
        """
        if time.time() >= self._valid_until:
            raise error
        logger.warning('the token function failed, so the previous token stays in use: %r', error)
        self._renew_at = time.time() + 1

    def renew(self, token: str, is_invalid: bool) -> None:
        """Schedule the replacement of a token that a node has refused.

        Unless `is_invalid`, the token only lacked a permission, and remains usable if no new token can be fetched.
        """
        if token == self.current:
            self._renew_at, self._valid_until = 0, 0 if is_invalid else self._valid_until


def read_expiry(token: str) -> float:
    """Return a token's `exp` claim, or infinity if the token has no expiry, like an API key."""
    try:
        return float(decode(base64.urlsafe_b64decode(token.split('.')[1] + '=='))['exp'])
    except (LookupError, TypeError, ValueError):
        return math.inf

"""Signs tokens, and decides when a client must ask its token function for a new one."""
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

# What the nodes remove around a secret. Unlike the default of str.strip(), this includes the byte order mark.
_SPACES = ' \t\n\v\f\r\xa0\u1680\u2028\u2029\u202f\u205f\u3000\ufeff' + ''.join(map(chr, range(0x2000, 0x200b)))


def sign_token(claims: Mapping[str, Any], secret: str | bytes, expires_in: float = 3600) -> str:
    """Return a JSON Web Token (HS256) with `iat` and `exp`. `secret` is the text of the nodes' secret file."""
    text = secret if isinstance(secret, str) else secret.decode(errors='replace')
    key = text.strip(_SPACES).split('\n')[0].strip(_SPACES)
    if not key:
        raise ValueError('the secret is empty')
    now = int(time.time())
    parts = [{'alg': 'HS256', 'typ': 'JWT'}, {**claims, 'iat': now, 'exp': now + expires_in}]
    signed = b'.'.join(base64.urlsafe_b64encode(encode(part)).rstrip(b'=') for part in parts)
    return (signed + b'.' + base64.urlsafe_b64encode(hmac.digest(key.encode(), signed, 'sha256')).rstrip(b'=')).decode()


class Tokens:
    """The current token of a client. While `is_due`, the client calls `fetch`, and then `store` or `fall_back`."""

    def __init__(self, source: str | Callable[[], object] | None) -> None:
        self.current, self.can_renew = '', callable(source)
        self.fetch = source if callable(source) else lambda: source
        self._renew_at, self._valid_until = 0 if source else math.inf, 0.0

    def is_due(self) -> bool:
        return time.time() >= self._renew_at

    def store(self, token: object) -> None:
        if not isinstance(token, str) or not re.fullmatch('[!-~]+', token.strip(_SPACES)):
            raise ValueError('a token must be a str of ASCII characters without spaces')
        self.current, self._valid_until = token.strip(_SPACES), read_expiry(token)
        lifetime = self._valid_until - time.time()
        # If the token has already expired by our clock, that clock may be wrong, so the node decides.
        self._renew_at = self._valid_until - min(30, lifetime / 4) if lifetime > 0 else math.inf

    def fall_back(self, error: Exception) -> None:
        """Keep the current token for another second if it is still valid. Otherwise raise the function's error."""
        if time.time() >= self._valid_until:
            raise error
        logger.warning('the token function failed, so the previous token stays in use: %r', error)
        self._renew_at = time.time() + 1

    def renew(self, token: str, is_invalid: bool) -> None:
        """Ask for a successor of a token that a node has refused. A token that only lacked a right stays valid."""
        if token == self.current:
            self._renew_at, self._valid_until = 0, 0 if is_invalid else self._valid_until


def read_expiry(token: str) -> float:
    """Return the claim `exp`, or infinity for a token without one, such as an API key."""
    try:
        return float(decode(base64.urlsafe_b64decode(token.split('.')[1] + '=='))['exp'])
    except (LookupError, TypeError, ValueError):
        return math.inf

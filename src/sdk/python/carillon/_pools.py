"""Performs the blocking client's HTTP requests with urllib3.

urllib3's timeout restarts with every byte, and another thread cannot interrupt it. So the connection classes here wait
in short steps, and check after each step whether the request has timed out or was cancelled.
"""

from __future__ import annotations

import contextvars
import http.client
import io
import itertools
import socket
import ssl
import sys
import traceback
from collections.abc import Callable
from http import HTTPStatus
from types import FrameType
from typing import Any
from urllib.parse import unquote, urlsplit

import urllib3

from ._failover import Call
from ._json import JsonObject

# The longest single blocking wait, and so the longest time until a waiting thread notices that its subscription was
# closed.
STEP_SECONDS = 0.2
# The maximum number of idle connections that are kept per server. Any further connection is closed after its request.
_MAX_IDLE_CONNECTIONS = 64

# The call that the current thread or greenlet is attempting. urllib3 offers no way to pass it to a connection.
_current_call: contextvars.ContextVar[Call] = contextvars.ContextVar('carillon_call')


def check_urllib3() -> None:
    """Raise RuntimeError if `urllib3` is not built on http.client, whose classes this module extends."""
    if not issubclass(urllib3.connection.HTTPConnection, http.client.HTTPConnection):
        raise RuntimeError(
            'carillon needs urllib3, but another package has taken its place, '
            'probably urllib3-future, which niquests installs. To keep both, run: '
            'pip uninstall -y urllib3 urllib3-future && '
            'URLLIB3_NO_OVERRIDE=1 pip install --no-binary urllib3-future urllib3-future urllib3'
        )


class Pools:
    """The connections of one client in one process."""

    def __init__(self, proxies: dict[str, str | None], tls: ssl.SSLContext | None) -> None:
        self._proxies = proxies
        self._tls = tls
        self._managers: dict[str, urllib3.PoolManager] = {}
        # Convert an SSLContext that was created before gevent's monkey-patching to gevent's subclass. Otherwise that
        # context could no longer wrap any socket.
        if tls and type(tls) in ssl.SSLContext.__bases__:
            tls.__class__ = ssl.SSLContext

    def attempt(self, call: Call) -> JsonObject | None:
        """Send the request once. Return the body of the response, or None if the attempt has failed."""
        headers = call.start()
        reset_token = _current_call.set(call)
        # The application may be calling from an `except` block, whose exception has nothing to do with this request.
        outer_error = sys.exc_info()[1]
        try:
            manager = self._get_manager(call.url)
            response = manager.urlopen(
                'POST',
                call.url + call.path,
                body=call.body,
                headers=headers,
                retries=False,
                redirect=False,
                timeout=call.connect_timeout,
            )
        except (urllib3.exceptions.HTTPError, http.client.HTTPException, OSError) as error:
            # Check the innermost exception first, because urllib3 wraps every OSError in its own exceptions, some of
            # which share the traceback.
            for cause in reversed(_list_causes(error, outer_error)):
                raise_if_from_signal(cause)
            # Drop the server's connection pool: its idle connections are probably dead too, and each would waste an
            # attempt.
            if not call.is_closed():
                self._managers.pop(call.url, None)
            call.fail(error)
            return None
        finally:
            _current_call.reset(reset_token)

        # A node that is not ready closes the connection. Idle connections may lead to that node too, so drop them.
        if response.status == HTTPStatus.SERVICE_UNAVAILABLE and response.headers.get('Connection') == 'close':
            self._managers.pop(call.url, None)
        return call.finish(response.status, response.headers, response.data)

    def _get_manager(self, url: str) -> urllib3.PoolManager:
        """Return the connection pool of a server, creating the pool on first use."""
        if manager := self._managers.get(url):
            return manager
        # If two threads get here together, setdefault() gives both the same pool.
        return self._managers.setdefault(url, self._create_manager(url))

    def _create_manager(self, url: str) -> urllib3.PoolManager:
        """Create the connection pool of a server, with its TLS settings, its proxy and this module's connections."""
        options: dict[str, Any] = {'maxsize': _MAX_IDLE_CONNECTIONS}
        if url.lower().startswith('https:'):
            if not self._tls:
                self._tls = ssl.create_default_context()
            options['ssl_context'] = _ContextForHost(self._tls, urlsplit(url).hostname)
            # None is urllib3's default, and False turns its own check of the host name off.
            options['assert_hostname'] = None if self._tls.check_hostname else False

        manager: urllib3.PoolManager
        if proxy := self._proxies[url]:
            quoted_login = urllib3.util.parse_url(proxy).auth
            login = unquote(quoted_login) if quoted_login else None
            proxy_headers = urllib3.make_headers(proxy_basic_auth=login)
            manager = urllib3.ProxyManager(proxy, proxy_headers=proxy_headers, **options)
        else:
            manager = urllib3.PoolManager(**options)

        pool = manager.connection_from_url(url)
        pool.ConnectionCls = _TlsConnection if pool.scheme == 'https' else _Connection
        return manager


def _list_causes(error: BaseException, outer_error: BaseException | None) -> list[BaseException]:
    """Return `error` and the chain of exceptions that have led to it, from the outside in. Stop at `outer_error`."""
    chain = [error]
    cause = error.__context__
    while cause and cause is not outer_error:
        chain.append(cause)
        cause = cause.__context__
    return chain


class _ContextForHost:
    """Wraps an SSLContext so that it always gets the server's host name.

    urllib3 1.26 omits the host name if it is an IP address, but the context needs it to verify the certificate.
    """

    def __init__(self, context: ssl.SSLContext, host: str | None) -> None:
        self._context = context
        self._host = host

    def __getattr__(self, name: str) -> Any:
        return getattr(self._context, name)

    def wrap_socket(self, sock: socket.socket, server_hostname: str | None = None) -> ssl.SSLSocket:
        return self._context.wrap_socket(sock, server_hostname=server_hostname or self._host)


class _Response(http.client.HTTPResponse):
    """A response that is read within the current call's time limit."""

    def __init__(self, sock: socket.socket, *args: Any, **kwargs: Any) -> None:
        super().__init__(sock, *args, **kwargs)
        # Before the request is sent, this can only be a proxy's response to CONNECT, which is read as usual.
        if _current_call.get().is_sent:
            self.fp = io.BufferedReader(_Input(sock, self.fp))

    def begin(self) -> None:
        """Skip interim responses such as 103 Early Hints. http.client takes all but 100 for the final response."""
        super().begin()
        while self.status < HTTPStatus.OK:
            self.headers = None  # type: ignore[assignment]  # begin() reads a response only if `headers` is None.
            super().begin()


class _Connection(urllib3.connection.HTTPConnection):
    """A connection that sends a request within the current call's time limit."""

    response_class = _Response

    def request(self, *args: Any, **kwargs: Any) -> None:
        """Connect before the call counts as sent, so that a failure to connect never leaves the outcome unknown."""
        if self.sock is None:
            self.connect()
        _current_call.get().on_connected()
        super().request(*args, **kwargs)

    def send(self, data: Any) -> None:
        """Write a part of the request to the socket."""
        # Before the request is sent, this can only be the CONNECT request to a proxy, which is written as usual.
        if not _current_call.get().is_sent:
            super().send(data)
            return

        rest = memoryview(data)
        try:
            while rest:
                sent_size = _transfer(self.sock, self.sock.send, rest)
                rest = rest[sent_size:]
        except OSError as error:
            # Go on to read the response, because a server may refuse a large body before it has read all of it.
            raise_if_from_signal(error)


class _TlsConnection(_Connection, urllib3.connection.HTTPSConnection):
    """A `_Connection` for HTTPS."""


class _Input(io.RawIOBase):
    """Reads a response from a socket within the request's time limit.

    `file` is the socket's original reader. It is kept only because it holds the socket open until it is closed.
    """

    def __init__(self, sock: socket.socket, file: io.BufferedReader) -> None:
        self._sock = sock
        self._file = file

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        size = _transfer(self._sock, self._sock.recv_into, buffer)
        _current_call.get().on_received(size)
        return size

    def close(self) -> None:
        self._file.close()
        super().close()


def _transfer(sock: socket.socket, operation: Callable[[Any], int], buffer: Any) -> int:
    """Call the socket's send or receive `operation`, and return the number of bytes.

    Waits in short steps, and raises socket.timeout when the current call has timed out or was closed.
    """
    while seconds := _current_call.get().time_left():
        sock.settimeout(min(seconds, STEP_SECONDS))
        try:
            return operation(buffer)
        except TimeoutError as error:
            raise_if_from_signal(error)
    raise TimeoutError


def raise_if_from_signal(error: BaseException) -> None:
    """Raise `error` again if it comes from a signal handler, such as the application's handler for signal.alarm().

    The error's type does not show its source, because a socket raises TimeoutError, too. But Python passes the
    interrupted frame to a signal handler. So a handler is a function in the traceback that has its caller's frame among
    its arguments, by name or in `*args`.
    """
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    for caller, callee in itertools.pairwise(frames):
        if _has_argument(callee, caller):
            raise error from None


def _has_argument(frame: FrameType, argument: object) -> bool:
    """Return whether a local variable of `frame` is `argument`, or is a tuple such as `*args` that contains it."""
    for value in frame.f_locals.values():
        if value is argument:
            return True
        if type(value) is tuple and any(element is argument for element in value):
            return True
    return False

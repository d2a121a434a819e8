"""Performs the blocking client's HTTP requests with urllib3.

urllib3's timeout restarts with every byte, and another thread cannot interrupt it. So the connection classes here wait in
short steps, and check after each step whether the request has timed out or was cancelled.
"""
# urllib3 has type hints only from version 2 on.
# mypy: disable-error-code="import, misc, assignment", no-warn-unused-ignores
from __future__ import annotations

import contextvars
import http.client
import io
import socket
import ssl
import sys
import traceback
from typing import Any, Callable
from urllib.parse import unquote, urlsplit

import urllib3

from ._failover import Call
from ._json import JsonObject

# The longest single blocking wait, and so the longest time until a waiting thread notices that its subscription was closed.
STEP_SECONDS = 0.2
# The maximum number of idle connections that are kept per server. Any further connection is closed after its request.
_IDLE_CONNECTIONS = 64

_current_call: contextvars.ContextVar[Call] = contextvars.ContextVar('carillon_call')


class Pools:
    """The connections of one client in one process."""

    def __init__(self, proxies: dict[str, str | None], tls: ssl.SSLContext | None) -> None:
        self._proxies, self._tls = proxies, tls
        self._managers: dict[str, urllib3.PoolManager] = {}
        # Convert an SSLContext that was created before gevent's monkey-patching to gevent's subclass. Otherwise that context
        # could no longer wrap any socket.
        if tls and type(tls) in ssl.SSLContext.__bases__:
            tls.__class__ = ssl.SSLContext

    def attempt(self, call: Call) -> JsonObject | None:
        """Return the body of the response, or None if the attempt has failed."""
        headers, previous = call.start(), _current_call.set(call)
        already_handled = sys.exc_info()[1]
        try:
            manager = self._managers.get(call.url) or self._managers.setdefault(call.url, self._open(call.url))
            response = manager.urlopen('POST', call.url + call.path, body=call.body, headers=headers, retries=False,
                                       redirect=False, timeout=call.connect_timeout)
        except (urllib3.exceptions.HTTPError, http.client.HTTPException, OSError) as error:
            # Check the innermost exception first, because urllib3 wraps every OSError in its own exceptions, some of which
            # share the traceback.
            chain: list[BaseException] = [error]
            while (cause := chain[-1].__context__) and cause is not already_handled:
                chain.append(cause)
            for cause in reversed(chain):
                raise_if_from_signal(cause)
            # Drop the server's connection pool: its idle connections are probably dead too, and each would waste an attempt.
            if not call.is_closed():
                self._managers.pop(call.url, None)
            call.fail(error)
            return None
        finally:
            _current_call.reset(previous)
        # A node that is not ready closes the connection. Idle connections may lead to that node too, so drop them.
        if response.status == 503 and response.headers.get('Connection') == 'close':
            self._managers.pop(call.url, None)
        return call.finish(response.status, response.headers, response.data)

    def _open(self, url: str) -> urllib3.PoolManager:
        options: dict[str, Any] = {'maxsize': _IDLE_CONNECTIONS}
        if url.lower().startswith('https:'):
            self._tls = self._tls or ssl.create_default_context()
            options['ssl_context'] = _ContextForHost(self._tls, urlsplit(url).hostname)
            options['assert_hostname'] = None if self._tls.check_hostname else False
        if proxy := self._proxies[url]:
            login = unquote(urllib3.util.parse_url(proxy).auth or '') or None
            options['proxy_headers'] = urllib3.make_headers(proxy_basic_auth=login)
        manager = urllib3.ProxyManager(proxy, **options) if proxy else urllib3.PoolManager(**options)
        pool = manager.connection_from_url(url)
        pool.ConnectionCls = _TlsConnection if pool.scheme == 'https' else _Connection
        return manager


class _ContextForHost:
    """Wraps an SSLContext so that it always gets the server's host name.

    urllib3 1.26 omits the host name if it is an IP address, but the context needs it to verify the certificate.
    """

    def __init__(self, context: ssl.SSLContext, host: str | None) -> None:
        self._context, self._host = context, host

    def __getattr__(self, name: str) -> Any:
        return getattr(self._context, name)

    def wrap_socket(self, sock: socket.socket, server_hostname: str | None = None) -> ssl.SSLSocket:
        return self._context.wrap_socket(sock, server_hostname=server_hostname or self._host)


class _Response(http.client.HTTPResponse):
    def __init__(self, sock: socket.socket, *args: Any, **kwargs: Any) -> None:
        super().__init__(sock, *args, **kwargs)
        if _current_call.get().is_sent:  # Otherwise this is a proxy's response to CONNECT, which is left alone.
            self.fp = io.BufferedReader(_Input(sock, self.fp))

    def begin(self) -> None:
        """Skip interim responses such as 103 Early Hints. http.client takes all but 100 for the final response."""
        super().begin()
        while self.status < 200:
            self.headers = None
            super().begin()


class _Connection(urllib3.connection.HTTPConnection):
    response_class = _Response

    def request(self, *args: Any, **kwargs: Any) -> None:
        if self.sock is None:
            self.connect()
        _current_call.get().sending()
        super().request(*args, **kwargs)

    def send(self, data: Any) -> None:
        if not _current_call.get().is_sent:
            super().send(data)
            return
        rest = memoryview(data)
        try:
            while rest:
                rest = rest[_transfer(self.sock, self.sock.send, rest):]
        except OSError as error:  # A server may refuse a large body before it has read all of it.
            raise_if_from_signal(error)


class _TlsConnection(_Connection, urllib3.connection.HTTPSConnection):
    pass


class _Input(io.RawIOBase):
    """Reads a response from a socket within the request's time limit.

    `file` is the socket's original reader. It is kept only because it holds the socket open until it is closed.
    """

    def __init__(self, sock: socket.socket, file: io.BufferedReader) -> None:
        self._sock, self._file = sock, file

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        size = _transfer(self._sock, self._sock.recv_into, buffer)
        _current_call.get().received(size)
        return size

    def close(self) -> None:
        self._file.close()
        super().close()


def _transfer(sock: socket.socket, operation: Callable[[Any], int], buffer: Any) -> int:
    while seconds := _current_call.get().time_left():
        sock.settimeout(min(seconds, STEP_SECONDS))
        try:
            return operation(buffer)
        except socket.timeout as error:
            raise_if_from_signal(error)
    raise socket.timeout


def raise_if_from_signal(error: BaseException) -> None:
    """Raise `error` again if a signal handler of the application has raised it, as for a time limit with signal.alarm().

    The error's type does not show its source, because a socket raises TimeoutError, too. But Python passes the interrupted
    frame to a signal handler. So a handler is a function in the traceback that has its caller's frame among its
    arguments, by name or in `*args`.
    """
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    for caller, frame in zip(frames, frames[1:]):
        for value in frame.f_locals.values():
            if value is caller or type(value) is tuple and any(each is caller for each in value):
                raise error from None

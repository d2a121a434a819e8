"""Decides where and when a request is attempted, how long an attempt may take, and which failure is final.

Nothing here waits or touches the network, so the blocking client and the asyncio client share these decisions.
"""

from __future__ import annotations

import contextlib
import contextvars
import ipaddress
import logging
import math
import random
import re
import time
import urllib.request
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from urllib.parse import SplitResult, urlsplit

from ._arguments import Names, check_duration, check_timeout, list_names
from ._json import JsonObject, decode, expand_frames
from ._tokens import Tokens, TokenTypeError, read_expiry
from ._types import CarillonError, RefusedError, UnknownOutcomeError, UnreachableError

logger = logging.getLogger('carillon')

# The 4xx statuses that describe a temporary condition. A node's other 4xx statuses are final, because every other node
# would refuse the request in the same way.
_TEMPORARY_STATUSES = (408, 425, 429)
# The statuses that depend on a node's auth configuration, which can differ between nodes during a rolling update. Each
# maps to the number of denials after which a call fails. Behind a proxy, the client can reach another node only by
# retrying.
_DENIALS = {401: 4, 403: 2, 421: 2}
# If a node refuses a token as invalid although nodes have been serving this client, that node is probably
# misconfigured. The call therefore tolerates more denials, and pauses before it retries a server, which gives a proxy's
# health check time to take the node out of rotation.
_SERVED_DENIALS = 12
_DENIAL_PAUSE_SECONDS = 0.1
# Error codes of a node that is starting or stopping.
_RESTARTING = ('not_ready', 'draining')
# HTTP statuses with which a proxy rejects or permanently redirects a request. The call fails if every server returns
# such a status. A proxy may return 403 or 404 while the node behind it is briefly unavailable.
_REJECTIONS = (301, 308, 400, 401, 409, 411, 413, 414, 415, 417, 422, 431)
# A server that has failed is tried last for this long, because trying a hung server wastes a whole timeout each time.
_AVOID_SECONDS = 60
# No retry starts this close to a call's deadline. If the deadline interrupted the retry, the client would not know
# whether the request was executed.
LAST_RETRY_SECONDS = 0.25
# The exponential backoff between the attempts of one call.
_FIRST_BACKOFF_SECONDS = 0.1
_BACKOFF_FACTOR = 1.5
_MAX_BACKOFF_SECONDS = 3
# The longest random delay that is added to a response's Retry-After.
_MAX_JITTER_SECONDS = 10
# The retry budget of a client, as in gRPC and Finagle: a token bucket for the retries that follow overload or a
# timeout. The bucket is large enough for all threads that a hung node may block. It holds up to `_BUDGET_BURST`
# retries. It gains one retry every `_BUDGET_SECONDS_PER_RETRY`, and `_BUDGET_PER_SUCCESS` retries for each success.
_BUDGET_BURST = 100
_BUDGET_SECONDS_PER_RETRY = 1
_BUDGET_PER_SUCCESS = 0.1
# A publish fails if it would wait longer than this for the retry budget, so that publishes do not pile up under
# overload.
_BUDGET_WAIT_SECONDS = 2
# The slowest transfer rates, in bytes per second, that are not mistaken for a dead server. A download's timeout is
# extended as bytes arrive. An upload's progress is hidden by socket buffers, so its extra time is granted in advance.
_SLOWEST_UPLOAD = 10_000
_SLOWEST_DOWNLOAD = 500


class Call:
    """One request with all its attempts. This class only decides; the client performs the I/O.

    While `plan()` returns a delay, the client sleeps that long, gets a token, calls `start()`, connects, and then calls
    `on_connected()`, `on_received()` for each chunk of the response, and `finish()`. If a step raises or `time_left()`
    reaches 0, the client calls `fail()`. When `plan()` returns None, the client raises `error()`.
    """

    def __init__(
        self,
        servers: Servers,
        tokens: Tokens,
        path: str,
        body: bytes,
        expect: Sequence[str],
        timeout: float,
        wait: float = 0,
    ) -> None:
        """Start the call's `timeout`. With a timeout of 0, each server is tried once.

        `expect` names the JSON fields that a successful response must have. `wait` is how long a node may delay its
        response, as in a long poll.
        """
        check_timeout(timeout)
        self._servers = servers
        self._tokens = tokens
        self.path = path
        self.body = body
        self.wait = wait
        self._expect = expect
        # The owner of the call may replace this function. The call ends as soon as the function returns true.
        self.is_closed: Callable[[], bool] = lambda: False
        # The asyncio client calls this function just before each attempt, and skips the attempt if it returns false.
        self.prepare_attempt: Callable[[], bool] = lambda: True
        # If set, the asyncio client runs the token function in this context instead of that of the call's task.
        self.token_context: contextvars.Context | None = None
        # The idempotency keys, which only a publish has.
        self.keys: list[str] = []

        self._deadline = time.monotonic() + (timeout or math.inf)
        self._attempt_deadline = self._deadline
        self._last_retry_at = self._deadline - LAST_RETRY_SECONDS if timeout else -math.inf
        # Under overload, responses are slow, so no attempt should start after this time. An attempt then needs a full
        # `attempt_timeout`, or half of the call's timeout if that is shorter.
        self._late_at = self._deadline - min(servers.attempt_timeout, timeout / 2)

        # The earliest time of the next attempt at each server.
        self._retry_at = dict.fromkeys(servers.urls, -math.inf)
        # The time at which the client's retry budget allows the next attempt.
        self._budget_at = -math.inf
        self._backoff = _FIRST_BACKOFF_SECONDS

        # The latest failure at each server.
        self._failures: dict[str, Failure] = {}
        # The server's URL for each denial of access.
        self._denied_by: list[str] = []
        # The latest refusal of any kind, and the URL of the server that sent it.
        self._refusal: Failure | None = None
        self.refused_by = ''
        # True if a node may have executed the request, although no attempt has succeeded.
        self.in_doubt = False
        self._has_renewed_token = False
        self._is_failure_final = False
        # The error of the token function, if the latest attempt has failed for lack of a token.
        self._token_error: Exception | None = None

        # The server of the current attempt, once it is chosen, and whether that server may have received the request.
        self.url = ''
        self.is_sent = False

    def time_left(self) -> float:
        """Return the seconds until the current attempt times out or, between attempts, until the whole call does."""
        if self.is_closed():
            return 0
        deadline = min(self._attempt_deadline, self._deadline)
        return max(0, deadline - time.monotonic())

    def plan(self) -> float | None:
        """Return the seconds to wait before the next attempt, or None if no further attempt will be made."""
        # Forget the previous attempt.
        self._attempt_deadline = self._deadline
        self.is_sent = False
        self.url = ''

        first_server_at = min(self._retry_at.values())
        retry_at = max(first_server_at, self._budget_at)
        if self._is_failure_final or not self.time_left() or retry_at > self._last_retry_at:
            return None
        return max(0, retry_at - time.monotonic())

    def drop_if_late(self) -> bool:
        """Fail the call if it was queued for so long that it may time out in flight. Return whether it has failed."""
        # Under overload, the oldest calls are always about to time out, so sending them would only produce unknown
        # outcomes. A call that may already be stored is sent anyway, because its outcome is already unknown.
        self._is_failure_final = not self.in_doubt and time.monotonic() > self._late_at
        return self._is_failure_final

    def start(self) -> dict[str, str]:
        """Choose the server, which becomes `url`, and return the headers of the request."""
        # Take the server whose backoff ends first. Among equals, such as untried servers, the ranking decides.
        self.url = min(self._servers.rank(), key=lambda url: self._retry_at[url])
        self._token = self._tokens.current
        self._token_error = None
        self._started_at = time.time()

        # Allow at most half of the remaining time for connecting, so that a host name's second address can still be
        # tried.
        connect_seconds = min(self._servers.attempt_timeout, self.time_left() / 2)
        self.connect_timeout = max(0.001, connect_seconds)

        headers = {'Content-Type': 'application/json', 'Content-Length': str(len(self.body))}
        if self._denied_by:
            # Behind a TCP balancer, only a new connection can reach another node.
            headers['Connection'] = 'close'
        if self._token:
            headers['Authorization'] = f'Bearer {self._token}'
        return headers

    def on_connected(self) -> None:
        """Note that the connection is open. From here on, a failure leaves the outcome of a publish unknown."""
        if not self.time_left():
            raise TimeoutError
        # Grant extra time for the upload, but at most half of the remaining time, so that another server can still be
        # tried if this server hangs.
        upload_seconds = min(len(self.body) / _SLOWEST_UPLOAD, self.time_left() / 2)
        self.is_sent = True
        self._attempt_deadline = time.monotonic() + self._servers.attempt_timeout + self.wait + upload_seconds

    def abort_attempt(self) -> None:
        """Make the current attempt time out. If it is still connecting, it will send nothing."""
        if self.url:
            self._attempt_deadline = -math.inf

    def on_received(self, size: int) -> None:
        """Extend the attempt's timeout, because `size` more bytes of the response have arrived."""
        extended = self._attempt_deadline + size / _SLOWEST_DOWNLOAD
        # Cap the extension, so that a server that hangs after a fast start is noticed within `attempt_timeout`.
        latest = time.monotonic() + self._servers.attempt_timeout
        self._attempt_deadline = max(self._attempt_deadline, min(extended, latest))

    def finish(self, status: int, headers: Mapping[str, str], data: bytes) -> JsonObject | None:
        """Return the body of a node's successful response. Any other response counts as a failed attempt."""
        body = decode(data)
        # Treat a "not ready" or "draining" frame as a 503. In a poll for several subscriptions, a node reports these
        # errors in the frames rather than in the HTTP status.
        for frame in body.get('frames', ()):
            if frame.get('error', {}).get('code') in _RESTARTING:
                status = HTTPStatus.SERVICE_UNAVAILABLE.value
                body = frame

        if status != HTTPStatus.OK or not self._is_complete(body):
            self._record_error_response(status, headers, body)
            return None
        self._record_success()
        expand_frames(body.get('frames') or body.get('messages') or [])
        return body

    def _is_complete(self, body: JsonObject) -> bool:
        """Return whether a body is a node's response to this request. A proxy may send status 200 with its own page."""
        return all(name in body for name in self._expect)

    def _record_success(self) -> None:
        """Update what all calls of the client share: the health of the servers, the retry budget and the token."""
        # This success proves that the request was valid, so the servers that denied access are misconfigured.
        for url in set(self._denied_by):
            logger.warning('a node at %s has denied access that another node grants: run `carillon doctor`', url)
            self._servers.avoid(url)
        self._servers.avoid_until[self.url] = -math.inf
        self._servers.budget_at -= _BUDGET_PER_SUCCESS * _BUDGET_SECONDS_PER_RETRY
        self._tokens.was_accepted = True

    def _record_error_response(self, status: int, headers: Mapping[str, str], body: JsonObject) -> None:
        """Record an attempt that got an error from a node, or any response from something else, such as a proxy."""
        failure = _read_failure(status, headers, body)
        # A proxy may send even a 503 after the node has received the request.
        is_node_unavailable = failure.is_from_node and status == HTTPStatus.SERVICE_UNAVAILABLE
        was_not_executed = 300 <= status < 500 or is_node_unavailable
        if body.get('outcome') == 'unknown' or failure.code == 'outcome_unknown' or not was_not_executed:
            self.in_doubt = True
        self._record_failure(failure, _read_retry_after(headers))
        if failure.code == 'overloaded':
            self._reserve_retry()

    def fail(self, error: Exception) -> None:
        """Record an attempt that got no response, or that did not start because no token was available."""
        if self.is_sent:
            self.in_doubt = True
        if self.is_closed():
            return
        has_started = bool(self.url)
        if has_started:
            self._record_no_response(error)
        else:
            self._record_no_token(error)

    def _record_no_token(self, error: Exception) -> None:
        """Record an attempt that failed before it had chosen a server."""
        # Failures are recorded by server, so attribute this one to the first server.
        self.url = self._servers.urls[0]
        if self.time_left():
            reason = f'there is no token: {error!r}'
            self._token_error = error
            self._is_failure_final = isinstance(error, TokenTypeError)
        else:
            reason = 'the timeout expired while waiting for other calls or for the token'
        self._record_failure(Failure(reason, code='no_token'))

    def _record_no_response(self, error: Exception) -> None:
        """Record an attempt whose connection has failed or timed out."""
        reason = _describe_without_credentials(error) if self.time_left() else 'no response in time'
        self._record_failure(Failure(reason))
        # Use the retry budget only if all servers have failed recently. Failing over from a hung server to a healthy
        # server is free, however many calls the hung server has blocked.
        has_timed_out = not self.time_left()
        if has_timed_out and self._servers.are_all_avoided():
            self._reserve_retry()

    def _reserve_retry(self) -> None:
        """Delay the next attempt until the retry budget allows it. Fail a publish that cannot wait that long."""
        now = time.monotonic()
        available_at = self._servers.budget_at
        is_publish = bool(self.keys)
        if is_publish:
            # A late retry could time out in flight, and so turn a certain failure into an unknown outcome.
            if not self.in_doubt:
                self._last_retry_at = min(self._last_retry_at, self._late_at)
            self._is_failure_final = available_at > now + _BUDGET_WAIT_SECONDS
        self._budget_at = available_at if available_at > now else -math.inf

        will_retry = self.plan() is not None
        if will_retry:
            self._servers.spend_retry(now)

    def _record_failure(self, failure: Failure, retry_after: int = 0) -> None:
        """Record a failed attempt, and decide what follows: renew the token, give up, or back off."""
        self._failures[self.url] = failure
        if self._servers.proxies[self.url] and not failure.code:
            failure.reason += ', through the proxy in HTTP_PROXY or HTTPS_PROXY (NO_PROXY can exempt this server)'

        may_renew_token = self._tokens.can_renew and not self._has_renewed_token
        is_about_token = failure.status == HTTPStatus.UNAUTHORIZED or failure.code == 'forbidden'
        if failure.banned:
            # A ban is final, because the application may never issue another token to this user. The next call fetches
            # a new token, and falls back to this token if that fails.
            self._tokens.renew(self._token, is_invalid=False)
            self._record_refusal(failure)
        elif is_about_token and may_renew_token:
            self._renew_token(failure)
        elif failure.revoked_seconds and self._tokens.can_renew:
            self._outwait_revocation(failure)
        elif failure.is_from_node and failure.status in _DENIALS:
            self._record_denial(failure)
        elif failure.is_refusal and (failure.is_from_node or self._is_rejected_everywhere()):
            self._record_refusal(failure)
        else:
            logger.warning('an attempt at %s failed: %s', self.url, failure.reason)
            self._back_off(failure, retry_after)

    def _record_refusal(self, failure: Failure) -> None:
        """End the call with a refusal."""
        self._is_failure_final = True
        self._refusal = failure
        self.refused_by = self.url

    def _renew_token(self, failure: Failure) -> None:
        """Make the next attempt use a new token, because a node has refused the current token."""
        # Retry with a new token only once. A token that expired during the request does not use up that one retry.
        expired_in_flight = self._started_at < read_expiry(self._token) <= time.time()
        self._has_renewed_token = not expired_in_flight
        self._tokens.renew(self._token, is_invalid=failure.status == HTTPStatus.UNAUTHORIZED)

    def _outwait_revocation(self, failure: Failure) -> None:
        """Wait for another token, because the new one is still within the second that a revocation covers."""
        self._renew_token(failure)
        resume_at = time.monotonic() + failure.revoked_seconds
        for url, retry_at in self._retry_at.items():
            self._retry_at[url] = max(retry_at, resume_at)

    def _is_rejected_everywhere(self) -> bool:
        """Return whether the latest response of every server was a refusal that does not come from a node."""
        rejections = [each for each in self._failures.values() if each.is_refusal and not each.is_from_node]
        return len(rejections) == len(self._retry_at)

    def _back_off(self, failure: Failure, retry_after: int) -> None:
        """Delay the next attempt at the server that has failed, or at all servers if another would not help."""
        # Add jitter to spread out the retries of a busy node's clients. Add no jitter if the node is starting or
        # stopping, so that clients recover quickly from a restart.
        jitter = 0.0
        if failure.code not in _RESTARTING:
            jitter = random.uniform(0, min(retry_after, _MAX_JITTER_SECONDS))
        backoff = self._backoff * random.uniform(0.5, 1)
        resume_at = time.monotonic() + retry_after + jitter + backoff
        self._backoff = min(self._backoff * _BACKOFF_FACTOR, _MAX_BACKOFF_SECONDS)

        affects_all_servers = failure.code in ('too_many_requests', 'no_token')
        if affects_all_servers:
            for url, retry_at in self._retry_at.items():
                self._retry_at[url] = max(retry_at, resume_at)
        else:
            self._retry_at[self.url] = resume_at
            self._servers.avoid(self.url)

    def _record_denial(self, failure: Failure) -> None:
        """Record a denial of access, and decide whether to retry at another node.

        The denial is final if the limit on denials is reached, or if two servers have denied access and no healthy
        server is left to try.
        """
        now = time.monotonic()
        self._denied_by.append(self.url)
        self._refusal = failure
        self.refused_by = self.url

        is_invalid = failure.status == HTTPStatus.UNAUTHORIZED
        token_should_work = self._tokens.was_accepted and time.time() < read_expiry(self._token)
        is_node_suspect = is_invalid and token_should_work
        if is_node_suspect:
            max_denials = _SERVED_DENIALS
            self._retry_at[self.url] = now + _DENIAL_PAUSE_SECONDS
        else:
            max_denials = _DENIALS[failure.status]
            self._retry_at[self.url] = now

        denying_servers = set(self._denied_by)
        healthy_servers = {url for url, until in self._servers.avoid_until.items() if until < now}
        all_agree = len(denying_servers) > 1 and healthy_servers.issubset(denying_servers)
        self._is_failure_final = all_agree or len(self._denied_by) >= max_denials
        if self._is_failure_final and is_invalid:
            self._tokens.was_accepted = False

    def error(self) -> Exception:
        """Return the error of a call that has failed. Its class tells whether the request may have been executed."""
        may_be_stored = self.in_doubt and bool(self.keys)
        if isinstance(self._token_error, TokenTypeError) and not may_be_stored:
            return self._token_error

        error: CarillonError
        refusal = self._refusal
        if may_be_stored:
            text = f'the outcome is unknown: {self.describe_failures()}'
            status, errors = (refusal.status, refusal.errors) if refusal else (0, ())
            error = UnknownOutcomeError(text, 'outcome_unknown', status, self.keys, errors)
        elif refusal:
            text = f'{self.refused_by} refused: {refusal.reason}'
            code = refusal.code or 'refused'
            details: JsonObject = {'banned': refusal.banned, 'max_bytes': refusal.max_bytes}
            error = RefusedError(text, code, refusal.status, self.keys, refusal.errors, **details)
        else:
            text = f'no node accepted the request: {self.describe_failures()}'
            error = UnreachableError(text, self.read_unreachable_code(), keys=self.keys)
        # A network error does not become the cause, because its text may hold the password of a proxy.
        if self._token_error:
            error.__cause__ = self._token_error
        return error

    def read_unreachable_code(self) -> str:
        """Return the `code` of this call's UnreachableError."""
        lacks_replicas = any(failure.code == 'too_few_replicas' for failure in self._failures.values())
        return 'too_few_replicas' if lacks_replicas else 'unreachable'

    def describe_failures(self) -> str:
        """Return why no attempt has succeeded, for the text of an error."""
        if self.is_closed():
            return 'the client was closed'
        if not self._failures and self.is_sent:
            return 'no response in time'
        if not self._failures:
            return 'too little time was left after waiting for other calls or for the token'
        return '; '.join(f'{url}: {failure.reason}' for url, failure in self._failures.items())


@dataclass
class Failure:
    """Why one attempt failed. `status` is the HTTP status, or 0 if there was no response."""

    reason: str
    status: int = 0
    code: str = ''
    is_from_node: bool = False
    # True if the server calls the request invalid or forbidden, so that sending it there again cannot help.
    is_refusal: bool = False
    errors: Sequence[JsonObject] = ()
    banned: bool = False
    max_bytes: int | None = None
    # If a revocation covers the token, how much later a token must be issued to be accepted.
    revoked_seconds: float = 0


def _read_failure(status: int, headers: Mapping[str, str], body: JsonObject) -> Failure:
    """Describe an unsuccessful response. `parseErrorReply` of the JavaScript client follows the same rules."""
    details = body.get('error')
    if status < HTTPStatus.BAD_REQUEST or not isinstance(details, dict) or not _has_node_code(details):
        return _read_proxy_failure(status, headers)

    code = details['code']
    listed = details.get('errors')
    errors = [each for each in listed if _has_node_code(each)] if isinstance(listed, list) else []
    # A revocation may concern any message of a batch, whatever the first error is.
    delays = [each['retry_after'] for each in (body, *errors) if isinstance(each.get('retry_after'), int | float)]
    is_invalid = status < HTTPStatus.INTERNAL_SERVER_ERROR and status not in _TEMPORARY_STATUSES
    return Failure(
        reason=f'{details.get("message", code)} (status {status})',
        status=status,
        code=code,
        is_from_node=True,
        is_refusal=is_invalid or code == 'quota_exceeded',
        errors=errors,
        banned=details.get('banned') is True,
        max_bytes=details.get('max_bytes'),
        revoked_seconds=max(delays, default=0) if code in ('unauthorized', 'forbidden') else 0,
    )


def _has_node_code(error: object) -> bool:
    """Return whether an error is a node's. Cloud gateways use the same shape, with numeric or capitalized codes."""
    code = error.get('code') if isinstance(error, dict) else None
    return isinstance(code, str) and bool(re.fullmatch(r'[a-z_]+', code))


def _read_proxy_failure(status: int, headers: Mapping[str, str]) -> Failure:
    """Describe a response that does not come from a node's client port."""
    is_peer_port = status == HTTPStatus.UPGRADE_REQUIRED and headers.get('Upgrade') == 'websocket'
    if is_peer_port:
        reason = 'this is the port for other nodes; use the client port, by default 7400'
    elif 300 <= status < 400:
        # Report a redirect instead of following it, which could leak the token to another host.
        reason = f'the server redirects to {headers.get("Location")}: correct its URL in `servers`'
    else:
        reason = 'the response is not from a node'
    code = 'too_many_requests' if status == HTTPStatus.TOO_MANY_REQUESTS else ''
    return Failure(f'{reason} (status {status})', status, code, is_refusal=is_peer_port or status in _REJECTIONS)


def _read_retry_after(headers: Mapping[str, str]) -> int:
    """Return the seconds in the Retry-After header, or 0 if the header is missing, a date, or implausibly large."""
    value = headers.get('Retry-After', '')
    if re.fullmatch(r'[0-9]{1,4}', value):
        return int(value)
    return 0


def _describe_without_credentials(error: Exception) -> str:
    """Return the text of an error, without the user name and password of any proxy URL that the text quotes."""
    text = str(error) or repr(error)
    return re.sub(r'//[^/\s]*@', '//', text)


class Servers:
    """The URLs of a client, in the order in which its calls try them, and the proxy through which each is reached."""

    def __init__(self, urls: Names, attempt_timeout: float) -> None:
        """Take an iterable of URLs, or one string of URLs with commas. Raises ValueError for an invalid URL."""
        check_duration('attempt_timeout', attempt_timeout)
        listed = urls.split(',') if isinstance(urls, str) else list_names('servers', urls)
        self.urls = [url.strip().rstrip('/') for url in listed]
        _check_urls(self.urls)
        self.proxies = {url: _find_proxy(urlsplit(url)) for url in self.urls}
        self.attempt_timeout = attempt_timeout
        # For each server, the time until which it is tried last because it has failed.
        self.avoid_until = dict.fromkeys(self.urls, -math.inf)
        # The time at which the retry budget's next retry becomes available. For each second that this time is in the
        # past, one more retry is available. Threads share the value without a lock, because a forked child could
        # inherit a held lock, whereas a lost update miscounts only one request.
        self.budget_at = -math.inf
        random.shuffle(self.urls)

    def rank(self) -> list[str]:
        """Return the server URLs in order of preference, with the recently failed servers last."""
        now = time.monotonic()
        # All healthy servers get the same sort key, and so keep their order.
        self.urls = sorted(self.urls, key=lambda url: max(now, self.avoid_until[url]))
        return self.urls

    def rotate(self) -> None:
        """Move the first server to the end, so that successive calls are spread over all servers."""
        first, *others = self.urls
        self.urls = [*others, first]

    def avoid(self, url: str) -> None:
        """Make all calls try this server last for a while."""
        self.avoid_until[url] = time.monotonic() + _AVOID_SECONDS

    def are_all_avoided(self) -> bool:
        """Return whether every server has failed recently."""
        return min(self.avoid_until.values()) > time.monotonic()

    def spend_retry(self, now: float) -> None:
        """Take one retry from the retry budget, by postponing `budget_at` by the time that a retry takes to refill."""
        # However long the client has been idle, the budget holds no more than `_BUDGET_BURST` retries.
        full_refill_seconds = _BUDGET_BURST * _BUDGET_SECONDS_PER_RETRY
        budget_at = max(self.budget_at, now - full_refill_seconds)
        # Randomize the refill time, so that clients that have exhausted their retry budgets together do not retry in
        # waves.
        self.budget_at = budget_at + random.uniform(0.5, 1.5) * _BUDGET_SECONDS_PER_RETRY


def _check_urls(urls: list[str]) -> None:
    """Raise ValueError unless there is at least one URL, and all are HTTP or HTTPS URLs without credentials."""
    if any('@' in url for url in urls):
        raise ValueError('the URL of a server must not contain a user name or a password: pass `token` instead')
    parsed_urls = [urlsplit(url) for url in urls]
    if not parsed_urls or not all(_is_http_url(url) for url in parsed_urls):
        raise ValueError('servers must be URLs like http://127.0.0.1:7400')


def _is_http_url(url: SplitResult) -> bool:
    return url.scheme in ('http', 'https') and bool(url.hostname) and url.port != 0


def _find_proxy(url: SplitResult) -> str | None:
    """Return the proxy that HTTP_PROXY or HTTPS_PROXY names, unless NO_PROXY exempts the host or its network."""
    settings = urllib.request.getproxies()
    proxy = settings.get(url.scheme)
    if not proxy or urllib.request.proxy_bypass(url.netloc):
        return None

    # urllib has compared host names with NO_PROXY, but does not understand networks such as 10.0.0.0/8.
    for entry in settings.get('no', '').split(','):
        with contextlib.suppress(ValueError):  # The host or the entry is a name instead of an address.
            address = ipaddress.ip_address(url.hostname or '')
            network = ipaddress.ip_network(entry.strip(), strict=False)
            if address in network:
                return None

    if '://' not in proxy:
        return f'http://{proxy}'
    return proxy

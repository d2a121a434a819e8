"""A bus class for trytond that uses a cluster of Carillon nodes.

Put this file, the package `carillon` and urllib3 on PYTHONPATH, and add to
trytond.conf:

    [bus]
    class = carillon_bus.CarillonBus
    carillon_servers = http://127.0.0.1:7400,http://127.0.0.1:7401
    carillon_token_file = /etc/tryton/carillon-token

The messages that a transaction publishes are buffered until the transaction
commits, and are discarded if it rolls back. One background thread per process
then publishes the messages in order, through any node. A transaction never
waits for the bus or fails because of it: messages that cannot be published
within two minutes, or soon after the process begins to exit or receives
SIGTERM, are dropped, and an error is logged.

The order is preserved within a process, but not across processes. The class
honors HTTP_PROXY, HTTPS_PROXY and NO_PROXY. Under uWSGI, it needs
--enable-threads. With Debian's trytond, install python3-urllib3, and add
src/sdk/python to PYTHONPATH.
"""

from __future__ import annotations

import collections
import functools
import json
import logging
import os
import signal
import threading
import time
import uuid
from collections.abc import Iterable
from types import FrameType
from typing import Any, NamedTuple

from trytond import config as config_module
from trytond.protocols.jsonrpc import JSONEncoder
from trytond.transaction import Transaction

import carillon

logger = logging.getLogger(__name__)

# Newer versions of trytond have the settings in the module itself, and deprecate the object.
config = config_module if hasattr(config_module, 'get') else config_module.config

# The maximum number of messages and characters in one request. The nodes'
# default limits are higher.
MAX_BATCH_MESSAGES = 500
MAX_BATCH_SIZE = 4 * 1024 * 1024
# The maximum total size, in characters, of the messages that are queued while
# no node is reachable.
MAX_QUEUED_SIZE = 64 * 1024 * 1024
# How many seconds a publish is retried. Nodes forget idempotency keys after
# five minutes, so a later retry could create a duplicate.
PUBLISH_TIMEOUT_SECONDS = 120
# The delay in seconds before a retry, after the nodes have refused the token.
RETRY_DELAY_SECONDS = 2
# How many seconds an exiting process waits for its queued messages. Process
# managers commonly kill it after 30 seconds, and then nothing would be logged.
EXIT_TIMEOUT_SECONDS = 20
# How often, in seconds, the sender checks whether the process is exiting while
# it has messages.
EXIT_CHECK_SECONDS = 0.1
# How many seconds to wait for the response to a long poll. This is longer than
# the nodes hold a poll open.
POLL_TIMEOUT_SECONDS = 325
# The HTTP statuses with which a node refuses an invalid, conflicting or oversized message. A retry cannot help.
INVALID_MESSAGE_STATUSES = {400, 409, 413}


def _read_token() -> str:
    """Read the token file anew for each renewal, so that the token can be rotated without a restart."""
    with open(config.get('bus', 'carillon_token_file')) as file:
        return file.readline()


@functools.lru_cache(maxsize=128)
def _get_client(database: str) -> carillon.Client:
    """Return the client for a database, whose name is the tenant."""
    servers = config.get('bus', 'carillon_servers', default='')
    urls = servers.replace(',', ' ').split() or ['http://127.0.0.1:7400']
    token_file = config.get('bus', 'carillon_token_file', default='')
    token = _read_token if token_file else None
    return carillon.Client(urls, database, token)


class Message(NamedTuple):
    """A message that waits to be published. `size` is the number of characters in its channel and its JSON."""

    database: str
    channel: str
    content: dict[str, Any]
    size: int


def _to_item(message: Message) -> tuple[str, dict[str, Any], str]:
    """Return a message's channel, content and idempotency key. Nodes refuse a message_id, so it becomes that key."""
    content = dict(message.content)
    key = content.pop('message_id')
    return message.channel, content, key


class _Sender:
    """Publishes messages in a background thread, in the order of arrival.

    Each message's id is its idempotency key. A publish with an unknown outcome
    can therefore be retried, at another node if necessary, and the message is
    still delivered once.
    """

    def __init__(self) -> None:
        self._condition = threading.Condition()
        self._waiting: collections.deque[Message] = collections.deque()
        self._waiting_size = 0
        self._publishing_count = 0
        self._thread: threading.Thread | None = None
        self._is_guarded = False

    def send(self, messages: list[Message]) -> None:
        """Queue messages without blocking. A message that does not fit into the queue is dropped."""
        with self._condition:
            for message in messages:
                if self._waiting_size + message.size > MAX_QUEUED_SIZE:
                    logger.error('bus: too many messages are waiting to be published, so one is dropped')
                    continue
                self._waiting.append(message)
                self._waiting_size += message.size
            if not self._thread:
                self._thread = threading.Thread(target=self._run, daemon=True)
                self._thread.start()
            if not self._is_guarded:
                threading.Thread(target=self._guard_exit, daemon=False).start()
                self._is_guarded = True
            self._condition.notify_all()

    def flush(self, timeout: float) -> bool:
        """Wait until all queued messages are sent. Return false if the timeout expires first."""
        with self._condition:
            return self._condition.wait_for(lambda: not self._waiting and not self._publishing_count, timeout)

    def flush_before_exit(self) -> None:
        """Wait for the queued messages for up to EXIT_TIMEOUT_SECONDS, and log how many are left."""
        with self._condition:
            if not self.flush(EXIT_TIMEOUT_SECONDS):
                count = len(self._waiting) + self._publishing_count
                logger.error('bus: %s messages may be lost: the process exits, and no node has confirmed them', count)

    def _guard_exit(self) -> None:
        """Delay the exit of the process while messages are unsent, and log those that it leaves behind.

        Python waits for this thread, because it is not a daemon. An `atexit` handler would not do: the children of
        trytond's cron and worker run none.
        """
        with self._condition:
            while threading.main_thread().is_alive() and not self.flush(EXIT_CHECK_SECONDS):
                pass
            self.flush_before_exit()
            self._is_guarded = False

    def _run(self) -> None:
        """Publish one batch after another, for as long as the process lives."""
        while True:
            with self._condition:
                self._condition.wait_for(lambda: self._waiting)
                batch = self._dequeue_batch()
                self._publishing_count = len(batch)
            try:
                self._deliver(batch)
            except Exception:
                logger.exception('bus: messages are lost')
            with self._condition:
                self._publishing_count = 0
                self._condition.notify_all()

    def _dequeue_batch(self) -> list[Message]:
        """Remove the oldest messages that fit into one request. A request serves only one database."""
        batch: list[Message] = []
        size = 0
        while self._waiting and len(batch) < MAX_BATCH_MESSAGES:
            message = self._waiting[0]
            # The first message is always taken, however large it is.
            if batch:
                is_other_database = message.database != batch[0].database
                if is_other_database or size + message.size > MAX_BATCH_SIZE:
                    break
            batch.append(self._waiting.popleft())
            size += message.size
        self._waiting_size -= size
        return batch

    def _deliver(self, batch: list[Message]) -> None:
        """Publish a batch, and retry for up to PUBLISH_TIMEOUT_SECONDS. Log the messages that are lost or refused."""
        client = _get_client(batch[0].database)
        items = [_to_item(message) for message in batch]
        deadline = time.monotonic() + PUBLISH_TIMEOUT_SECONDS
        while True:
            try:
                timeout = max(deadline - time.monotonic(), 0.1)
                client.publish_batch(items, timeout)
                return
            except carillon.CarillonError as exception:
                error = exception

            # Check the status rather than the error's class: an error with an unknown outcome also has a status if the
            # last attempt was refused.
            if error.status in INVALID_MESSAGE_STATUSES:
                self._handle_refusal(batch, error)
                return
            if time.monotonic() + RETRY_DELAY_SECONDS > deadline:
                logger.error('bus: %s messages are lost: %s', len(batch), error)
                return
            # Retry, because the token may be in the middle of a rotation.
            logger.warning('bus: trying again: %s', error)
            time.sleep(RETRY_DELAY_SECONDS)

    def _handle_refusal(self, batch: list[Message], error: carillon.CarillonError) -> None:
        """Publish a refused batch again without its invalid messages, or one at a time if the error names none."""
        if len(batch) == 1:
            logger.error('bus: a message is refused: %s', error)
            return
        # A message that is only forbidden stays, because the token may be in the middle of a rotation.
        invalid = {each['index']: each for each in error.errors if each['status'] in INVALID_MESSAGE_STATUSES}
        if not invalid:
            for message in batch:
                self._deliver([message])
            return

        for refusal in invalid.values():
            logger.error('bus: a message is refused: %s (status %s)', refusal['message'], refusal['status'])
        rest = [message for index, message in enumerate(batch) if index not in invalid]
        if rest:
            self._deliver(rest)


class _Outbox:  # noqa: PLW1641 - Mutable objects that all compare equal must not be hashable.
    """Buffers a transaction's messages until it commits or rolls back.

    This is a data manager in trytond's two-phase commit, which prescribes the names of the methods.
    """

    def __init__(self) -> None:
        self.messages: list[Message] = []

    def __eq__(self, other: object) -> bool:
        """Treat all outboxes as equal, so that Transaction.join() returns the outbox that has already joined."""
        return isinstance(other, _Outbox)

    def tpc_begin(self, transaction: Transaction) -> None:
        pass

    def commit(self, transaction: Transaction) -> None:
        pass

    def tpc_vote(self, transaction: Transaction) -> None:
        pass

    def tpc_finish(self, transaction: Transaction) -> None:
        """Hand the messages to the background thread, because the transaction has committed."""
        messages = self.messages
        self.messages = []
        if messages:
            _sender.send(messages)

    def tpc_abort(self, transaction: Transaction) -> None:
        """Discard the messages, because the transaction has rolled back."""
        self.messages = []


_sender = _Sender()


def _replace_sender() -> None:
    """Create a new sender after a fork.

    The child does not inherit the sender's thread, and the parent publishes the messages that were queued.
    """
    global _sender  # noqa: PLW0603 - There is one sender for each process.
    _sender = _Sender()


os.register_at_fork(after_in_child=_replace_sender)


def _on_sigterm(number: int, _frame: FrameType | None) -> None:
    """Send the queued messages, and then let the signal end the process. A second signal ends it immediately."""
    signal.signal(number, signal.SIG_DFL)
    _sender.flush_before_exit()
    signal.raise_signal(number)


def _watch_sigterm() -> None:
    """Keep SIGTERM from killing the process before its messages are sent.

    A server with a handler of its own, such as gunicorn, exits normally, and `_guard_exit` then delays the exit. Python
    lets only the main thread set a handler.
    """
    is_main_thread = threading.current_thread() is threading.main_thread()
    if is_main_thread and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
        signal.signal(signal.SIGTERM, _on_sigterm)


_watch_sigterm()


def flush(timeout: float = EXIT_TIMEOUT_SECONDS) -> bool:
    """Wait until this process's queued messages are sent. Return false if the timeout expires first."""
    return _sender.flush(timeout)


class CarillonBus:
    """The class that trytond calls to publish to its bus, and to serve the long polls of its clients."""

    @classmethod
    def publish(cls, channel: str, message: dict[str, Any]) -> None:
        """Give the message an id, and publish the message when the current transaction commits."""
        transaction = Transaction()
        message['message_id'] = str(uuid.uuid4())
        # Check the message now, because NaN is not valid JSON. In the background thread, one such message would make
        # its whole batch fail.
        try:
            text = json.dumps(message, cls=JSONEncoder, allow_nan=False)
        except ValueError as exception:
            logger.error('bus: a message is refused: %s', exception)
            return

        outbox = transaction.join(_Outbox())
        plain_content = json.loads(text)
        size = len(channel) + len(text)
        outbox.messages.append(Message(transaction.database.name, channel, plain_content, size))

    @classmethod
    def subscribe(cls, database: str, channels: Iterable[str], last_message: str | None = None) -> dict[str, Any]:
        """Forward a client's long poll to a node, and return the node's response."""
        body = {'channels': sorted(channels), 'last_message': last_message}
        try:
            return _get_client(database).request('', body, ['channel', 'message'], timeout=0, wait=POLL_TIMEOUT_SECONDS)
        except carillon.CarillonError as exception:
            from werkzeug.exceptions import ServiceUnavailable  # noqa: PLC0415 - Publishing must work without werkzeug.

            # Respond with 503, after which Tryton's clients retry. After a 501, they would stop polling.
            logger.warning('bus: %s', exception)
            raise ServiceUnavailable('The bus is unavailable') from exception

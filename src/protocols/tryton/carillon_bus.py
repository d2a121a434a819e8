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
within two minutes are dropped, and an error is logged.
"""
import atexit
import collections
import functools
import json
import logging
import os
import threading
import time
import uuid

import carillon
from trytond.config import config
from trytond.protocols.jsonrpc import JSONEncoder
from trytond.transaction import Transaction

logger = logging.getLogger(__name__)

# The maximum number of messages and characters in one request. The nodes'
# default limits are higher.
BATCH_COUNT = 500
BATCH_SIZE = 4 * 1024 * 1024
# The maximum total size, in characters, of the messages that are queued while
# no node is reachable.
WAITING_SIZE = 64 * 1024 * 1024
# How many seconds a publish is retried. Nodes forget idempotency keys after
# five minutes, so a later retry could create a duplicate.
GIVE_UP = 120
# The delay in seconds before a retry, after the nodes have refused the token.
PAUSE = 2
# How many seconds an exiting process waits for its queued messages.
FAREWELL = 5
# How many seconds to wait for the response to a long poll. This is longer than
# the nodes hold a poll open.
POLL = 325


def _read_token():
    with open(config.get('bus', 'carillon_token_file')) as file:
        return file.readline()


@functools.lru_cache(maxsize=128)
def _client(database):
    servers = config.get('bus', 'carillon_servers', default='')
    has_token = config.get('bus', 'carillon_token_file', default='')
    return carillon.Client(
        servers.replace(',', ' ').split() or 'http://127.0.0.1:7400',
        database, _read_token if has_token else None)


Message = collections.namedtuple('Message', 'database channel content size')


class _Sender:
    """Publishes messages in a background thread, in the order of arrival.

    Each message's id is its idempotency key. A publish with an unknown outcome
    can therefore be retried, at another node if necessary, and the message is
    still delivered once.
    """

    def __init__(self):
        self._condition = threading.Condition()
        self._waiting = collections.deque()
        self._size = 0
        self._busy = False
        self._thread = None

    def send(self, messages):
        with self._condition:
            for message in messages:
                if self._size + message.size > WAITING_SIZE:
                    logger.error("bus: too many messages are waiting to be published, so one is dropped")
                    continue
                self._waiting.append(message)
                self._size += message.size
            if not self._thread:
                self._thread = threading.Thread(target=self._run, daemon=True)
                self._thread.start()
            self._condition.notify_all()

    def flush(self, timeout):
        "Wait until all queued messages are sent, or until the timeout"
        with self._condition:
            return self._condition.wait_for(
                lambda: not self._waiting and not self._busy, timeout)

    def _run(self):
        while True:
            with self._condition:
                self._condition.wait_for(lambda: self._waiting)
                batch = self._take()
                self._busy = True
            try:
                self._deliver(batch)
            except Exception:
                logger.error("bus: messages are lost", exc_info=True)
            with self._condition:
                self._busy = False
                self._condition.notify_all()

    def _take(self):
        batch = []
        size = 0
        while self._waiting and len(batch) < BATCH_COUNT:
            message = self._waiting[0]
            if batch and (message.database != batch[0].database
                    or size + message.size > BATCH_SIZE):
                break
            batch.append(self._waiting.popleft())
            size += message.size
        self._size -= size
        return batch

    def _deliver(self, batch):
        client = _client(batch[0].database)
        items = [
            (m.channel, m.content, m.content['message_id']) for m in batch]
        end = time.monotonic() + GIVE_UP
        while True:
            try:
                client.publish_batch(items, max(end - time.monotonic(), 0.1))
                return
            except carillon.CarillonError as exception:
                error = exception
            # Check the status rather than the error's class: an error with an
            # unknown outcome also has a status if the last attempt was
            # refused.
            if error.status in {400, 409, 413}:
                break
            if time.monotonic() + PAUSE > end:
                logger.error(
                    "bus: %s messages are lost: %s", len(batch), error)
                return
            # Retry, because the token may be in the middle of a rotation.
            logger.warning("bus: trying again: %s", error)
            time.sleep(PAUSE)
        if len(batch) == 1:
            logger.error("bus: a message is refused: %s", error)
            return
        # One invalid message gets the whole batch refused, so publish the
        # messages one at a time.
        for message in batch:
            self._deliver([message])


class _Outbox:
    "Buffers a transaction's messages until it commits or rolls back."

    def __init__(self):
        self.messages = []

    def __eq__(self, other):
        return isinstance(other, _Outbox)

    __hash__ = None

    def tpc_begin(self, transaction):
        pass

    def commit(self, transaction):
        pass

    def tpc_vote(self, transaction):
        pass

    def tpc_finish(self, transaction):
        messages, self.messages = self.messages, []
        if messages:
            _sender.send(messages)

    def tpc_abort(self, transaction):
        self.messages = []


_sender = _Sender()


def _renew():
    # Create a new sender after a fork. The child does not inherit the sender's
    # thread, and the parent publishes the messages that were queued.
    global _sender
    _sender = _Sender()


os.register_at_fork(after_in_child=_renew)


@atexit.register
def flush(timeout=FAREWELL):
    "Wait until this process's queued messages are sent, or until the timeout"
    return _sender.flush(timeout)


class CarillonBus:

    @classmethod
    def publish(cls, channel, message):
        transaction = Transaction()
        message['message_id'] = str(uuid.uuid4())
        # Check the message now, because NaN is not valid JSON. In the
        # background thread, one such message would make its whole batch fail.
        try:
            text = json.dumps(message, cls=JSONEncoder, allow_nan=False)
        except ValueError as exception:
            logger.error("bus: a message is refused: %s", exception)
            return
        outbox = transaction.join(_Outbox())
        outbox.messages.append(Message(
                transaction.database.name, channel, json.loads(text),
                len(channel) + len(text)))

    @classmethod
    def subscribe(cls, database, channels, last_message=None):
        body = {'channels': sorted(channels), 'last_message': last_message}
        try:
            return _client(database).request(
                '', body, ['channel', 'message'], timeout=0, wait=POLL)
        except carillon.CarillonError as exception:
            # Respond with 503, after which Tryton's clients retry. After a
            # 501, they would stop polling.
            from werkzeug.exceptions import ServiceUnavailable
            logger.warning("bus: %s", exception)
            raise ServiceUnavailable("The bus is unavailable")

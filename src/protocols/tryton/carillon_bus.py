"""trytond's bus on a cluster of Carillon nodes.

In trytond.conf, with this file, the package `carillon` and urllib3 on
PYTHONPATH:

    [bus]
    class = carillon_bus.CarillonBus
    carillon_servers = http://127.0.0.1:7400,http://127.0.0.1:7401
    carillon_token_file = /etc/tryton/carillon-token

What a transaction publishes is kept until it is committed, and then handed
to one thread of the process, which publishes it in that order to any of the
servers. A rollback drops it. No transaction ever waits for the bus or fails
because of it: what can not be delivered within a while is logged and dropped.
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

# Of one request; the servers take more by default.
BATCH_COUNT = 500
BATCH_SIZE = 4 * 1024 * 1024
# Characters of messages that wait while no server can be reached.
WAITING_SIZE = 64 * 1024 * 1024
# The servers forget keys after five minutes: a later try could come twice.
GIVE_UP = 120
# Between tries with a token that the servers refuse.
PAUSE = 2
# How long the end of a process waits for what it has not delivered yet.
FAREWELL = 5
# Longer than the servers let a client wait.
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
    """Publishes in the background, in the order in which it was told.

    Messages have their id as key, so a try whose outcome is not known is
    repeated, at another server if need be, and the message comes once.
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
        "Wait until all is delivered, or the time is up"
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
            # An unknown outcome has a status if a refusal ended the attempts.
            if error.status in {400, 409, 413}:
                break
            if time.monotonic() + PAUSE > end:
                logger.error(
                    "bus: %s messages are lost: %s", len(batch), error)
                return
            # The token may be in the middle of a rotation.
            logger.warning("bus: trying again: %s", error)
            time.sleep(PAUSE)
        if len(batch) == 1:
            logger.error("bus: a message is refused: %s", error)
            return
        # One of them is at fault, and all or none are taken.
        for message in batch:
            self._deliver([message])


class _Outbox:
    "What one transaction publishes, until its end is known."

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
    # A fork has no threads, and what waits is delivered by its parent.
    global _sender
    _sender = _Sender()


os.register_at_fork(after_in_child=_renew)


@atexit.register
def flush(timeout=FAREWELL):
    "Wait for what this process has not delivered yet"
    return _sender.flush(timeout)


class CarillonBus:

    @classmethod
    def publish(cls, channel, message):
        transaction = Transaction()
        message['message_id'] = str(uuid.uuid4())
        # NaN is not JSON. In the background it would cost its whole batch.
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
            # 503 has the clients come back; 501 would end them.
            from werkzeug.exceptions import ServiceUnavailable
            logger.warning("bus: %s", exception)
            raise ServiceUnavailable("The bus is unavailable")

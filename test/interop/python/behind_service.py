"""Publishes each number of its input to its own channel, and prints the numbers that its subscription receives."""
import logging
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

from either import Client

logging.disable(logging.WARNING)
channel = os.environ['CLIENT']
backend, user = Client(os.environ['SERVERS']), Client(os.environ['SERVERS'])
# A burst leaves idle connections in the pool.
list(ThreadPoolExecutor(10).map(lambda _: backend.publish('burst', {}), range(30)))


def publish():
    for line in sys.stdin:
        backend.publish(channel, {'n': int(line)})


with user.subscribe(channel) as subscription:
    threading.Thread(target=publish, daemon=True).start()
    print(0, flush=True)
    for event in subscription:
        print(event.message['n'], flush=True)

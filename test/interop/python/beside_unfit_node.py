"""Publishes each number of its input with an API key, and prints the numbers that a user's subscription receives."""
import logging
import os
import sys
import threading

from either import Client

# Failed attempts are expected. Only an exception may reach standard error.
logging.disable(logging.WARNING)
backend = Client(os.environ['SERVERS'], token=os.environ['API_KEY'])
user = Client(os.environ['SERVERS'], token=os.environ['TOKEN'])


def publish():
    for line in sys.stdin:
        backend.publish('news', {'n': int(line)})


with user.subscribe(['news']) as subscription:
    threading.Thread(target=publish, daemon=True).start()
    print(0, flush=True)
    for event in subscription:
        print(event.message['n'], flush=True)

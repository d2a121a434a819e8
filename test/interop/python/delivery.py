"""Publishes or subscribes with short tokens from an unreliable function. It talks in lines of JSON."""
import itertools
import json
import os
import sys
import threading

import carillon
from either import Client

calls = itertools.count(1)


def token():
    if next(calls) % 3 == 0:
        raise ConnectionError('the token endpoint is down')
    return carillon.sign_token({'sub': 'test', 'publish': ['*'], 'subscribe': ['*']}, os.environ['SECRET'], 2)


def say(value):
    print(json.dumps(value), flush=True)


def publish():
    """Publishes the numbers of each line, alternating between two channels."""
    for line in sys.stdin:
        for n in json.loads(line):
            say(client.publish('ab'[n % 2], {'n': n}).id)


def subscribe(start, count='0'):
    """Prints events until the input ends or `count` is reached, and then the cursor."""
    with client.subscribe(['a', 'b'], start) as subscription:
        threading.Thread(target=lambda: (os.read(0, 1), subscription.close()), daemon=True).start()
        say('subscribed')
        for i, event in enumerate(subscription, 1):
            say(event.id if isinstance(event, carillon.Message) else vars(event))
            if i == int(count):
                subscription.close()
    say({'cursor': subscription.cursor})


client = Client(os.environ['SERVERS'], token=token, poll_timeout=1)
{'publish': publish, 'subscribe': subscribe}[sys.argv[1]](*sys.argv[2:])

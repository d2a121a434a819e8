"""Publishes each line of base64 on the channel `bytes` with Carillon's client, and prints what arrives there."""

import base64
import sys
import threading

import carillon

client = carillon.Client(sys.argv[1:])
subscription = client.subscribe('bytes', 'earliest')


def print_messages():
    for event in subscription:
        print(base64.b64encode(event.message).decode(), flush=True)


threading.Thread(target=print_messages, daemon=True).start()
for line in sys.stdin:
    client.publish('bytes', base64.b64decode(line))

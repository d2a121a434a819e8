"""Writes, reads or cancels one resumable stream. It talks in lines of JSON, and prints last how the stream has ended."""
import json
import os
import sys

import carillon
from either import Client


def say(value):
    print(json.dumps(value), flush=True)


def write(channel):
    with client.write_stream(channel, on_stop=lambda: say('stopped')) as stream:
        for line in sys.stdin:
            stream.write(json.loads(line))


def read(channel):
    for chunk in client.read_stream(channel):
        say(chunk)


client = Client(os.environ['SERVERS'], token=os.environ['TOKEN'])
try:
    {'write': write, 'read': read, 'cancel': client.cancel_stream}[sys.argv[1]](sys.argv[2])
    say({'end': 'done'})
except carillon.StreamError as error:
    say({'end': error.code})

"""Writes many streams with large chunks together, and prints how many of them arrive unchanged."""

import contextlib
import json
import os

import carillon

CHUNKS = ['x' * 9000 + '語' * 3000, {'text': '"語😀' * 1000}]
CHANNELS = [str(n).ljust(240, '-') for n in range(30)]

client = carillon.Client(os.environ['SERVERS'])
with contextlib.ExitStack() as stack:
    streams = [stack.enter_context(client.write_stream(channel)) for channel in CHANNELS]
    for chunk in CHUNKS:
        for stream in streams:
            stream.write(chunk)


def read(channel):
    *texts, last = client.read_stream(channel)
    return [''.join(texts), last]


print(json.dumps(sum(read(channel) == CHUNKS for channel in CHANNELS)), flush=True)

"""Runs the stream reader on each case of a JSON file, and prints the text and the outcome of each as a line of JSON."""

import json
import sys

import carillon
from carillon._stream_reader import SILENCE_CHECKS, StreamReader


def to_event(entry):
    if 'gap' in entry:
        return carillon.Gap(entry['gap'])
    return carillon.Message('channel', entry['message'], id='', late=False)


def read(events):
    reader = StreamReader('channel', start_timeout=30)
    text = ''
    for entry in events:
        for chunk in reader.handle_event(to_event(entry)):
            text += chunk if isinstance(chunk, str) else json.dumps(chunk, separators=(',', ':'))

    # After the events, a node confirms that nothing more has arrived. The first check after a replay does not count.
    for _ in range(1 + SILENCE_CHECKS):
        reader.check(carillon.History(messages=[], cursor='', gap=None))

    message = ''
    try:
        outcome = 'still waiting' if reader.has_more() else 'done'
    except carillon.StreamError as error:
        outcome = error.code
        message = str(error)
    return {'text': text, 'outcome': outcome, 'message': message}


with open(sys.argv[1]) as file:
    for case in json.load(file):
        print(json.dumps(read(case['events'])))

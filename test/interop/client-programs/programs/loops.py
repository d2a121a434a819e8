"""What the programs in Python have in common here. Each has a small file of its own beside this one."""
import json
import sys
import time

action, bus, channel = sys.argv[1:4]
events_url = f'{bus}/events?channel={channel}&from=earliest'
socket_url = f'{bus.replace("http", "ws")}/socket'
json_type = {'Content-Type': 'application/json'}


def say(text):
    print(text, flush=True)


def again(ask):
    while True:
        try:
            return ask()
        except Exception:
            time.sleep(0.2)


def run(post, lines):
    """`post` returns the text of a 200, else raises; `lines` yields those of an event stream."""
    if action == 'publish':
        for body in sys.stdin:
            again(lambda: post(f'{bus}/publish', body.strip()))
            say('ok')
    elif action == 'poll':
        cursor = 'earliest'
        while True:
            body = json.dumps({'channels': [channel], 'cursor': cursor, 'timeout': 20})
            text = again(lambda: post(f'{bus}/poll', body))
            cursor = json.loads(text)['cursor']
            say(text)
    else:
        last = ['']
        while True:
            again(lambda: read(lines, last))
            time.sleep(0.2)


def read(lines, last):
    for line in lines(events_url, {'Last-Event-ID': last[0]} if last[0] else {}):
        if line.startswith('id: '):
            last[0] = line[4:].strip()
        elif line.startswith('data: '):
            say(line[6:].strip())


def frame(text, state):
    """Keeps the position; returns what to subscribe with."""
    told = json.loads(text)
    if told['type'] == 'message':
        state['from'] = told['message']['message_id']
        say(text)


def subscription(state):
    return json.dumps({'type': 'subscribe', 'subscription': 1, 'channels': [channel], 'from': state['from']})

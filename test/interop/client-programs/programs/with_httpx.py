import httpx
from loops import json_type, run

# The default of 5 seconds is shorter than a poll.
client = httpx.Client(timeout=60)


def post(url, body):
    reply = client.post(url, content=body, headers=json_type)
    reply.raise_for_status()
    return reply.text


def lines(url, headers):
    with client.stream('GET', url, headers=headers) as reply:
        reply.raise_for_status()
        yield from reply.iter_lines()


run(post, lines)

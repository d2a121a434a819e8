import requests
from loops import json_type, run


def post(url, body):
    reply = requests.post(url, body, headers=json_type, timeout=60)
    reply.raise_for_status()
    return reply.text


def lines(url, headers):
    with requests.get(url, headers=headers, stream=True, timeout=60) as reply:
        reply.raise_for_status()
        # In pieces of 512 bytes, its default, the last events would wait for the next ones.
        yield from reply.iter_lines(chunk_size=1, decode_unicode=True)


run(post, lines)

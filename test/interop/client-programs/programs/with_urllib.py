from urllib.request import Request, urlopen

from loops import json_type, run


def post(url, body):
    with urlopen(Request(url, body.encode(), json_type), timeout=60) as reply:
        return reply.read().decode()


def lines(url, headers):
    with urlopen(Request(url, headers=headers), timeout=60) as reply:
        for line in reply:
            yield line.decode()


run(post, lines)

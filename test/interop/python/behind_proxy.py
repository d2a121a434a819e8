"""Publishes numbers in both ways that merge messages, and prints what a subscriber receives. It uses one proxy."""

import asyncio
import json
import os

import carillon
from carillon.aio import AsyncClient

URL = os.environ['SERVERS']
COUNT = int(os.environ['COUNT'])
BURST = 50
MESSAGES = [{'n': n, 'text': 'x' * 200} for n in range(COUNT)]


def publish_in_queue():
    with carillon.Client(URL).publish_queue() as queue:
        for message in MESSAGES:
            queue.publish('queue', message)


async def publish_together(client):
    for start in range(0, COUNT, BURST):
        await asyncio.gather(*(client.publish('together', each) for each in MESSAGES[start : start + BURST]))


async def receive(subscription):
    received = {'javascript': [], 'queue': [], 'together': []}
    async for event in subscription:
        received[event.channel].append(event.message['n'])
        if all(numbers[-1:] == [COUNT - 1] for numbers in received.values()):
            break
    return received


async def main():
    async with AsyncClient(URL) as client, client.subscribe(['javascript', 'queue', 'together']) as subscription:
        print(json.dumps('subscribed'), flush=True)
        work = receive(subscription), publish_together(client), asyncio.to_thread(publish_in_queue)
        received, _, _ = await asyncio.gather(*work)
    print(json.dumps(received), flush=True)


asyncio.run(main())

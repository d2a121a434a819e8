"""Does what receiver.js does, with the package websockets."""

import asyncio
import json
import sys

import websockets


async def receive(report, url):
    subscriptions = {7: {'channels': ['a']}, 10 ** (len(report) % 4): {'channels': ['b']}}
    received = []

    async def subscribe(socket, number):
        await socket.send(json.dumps({'type': 'subscribe', 'subscription': number, **subscriptions[number]}))

    async def send_back(socket, index):
        message = {'payload': received[index]}
        await socket.send(json.dumps({'type': 'publish', 'id': index, 'channel': report, 'message': message}))

    async def handle(socket, frame):
        if frame['type'] == 'published' and frame['id'] + 1 < len(received):
            await send_back(socket, frame['id'] + 1)
        payload = frame.get('message', {})
        cursor = payload.pop('message_id', frame.get('cursor'))
        if cursor:
            subscriptions[frame['subscription']]['from'] = cursor
        if frame['type'] != 'message':
            return

        received.append(payload)
        if 'join' in payload:
            subscriptions[42] = {'channels': ['late']}
            await subscribe(socket, 42)
        if 'end' in payload and sum('end' in each for each in received) == 3:
            await send_back(socket, 0)

    while True:
        try:
            async with websockets.connect(url, subprotocols=['carillon.v1']) as socket:
                for number in subscriptions:
                    await subscribe(socket, number)
                async for text in socket:
                    await handle(socket, json.loads(text))
        except (OSError, websockets.WebSocketException):
            await asyncio.sleep(0.1)


async def main():
    await asyncio.gather(*(receive(*target) for target in json.loads(sys.argv[1]).items()))


asyncio.run(main())

import asyncio

import websockets
from loops import frame, socket_url, subscription


async def follow():
    state = {'from': 'earliest'}
    while True:
        try:
            async with websockets.connect(socket_url, subprotocols=['carillon.v1']) as socket:
                await socket.send(subscription(state))
                async for text in socket:
                    frame(text, state)
        except (OSError, websockets.WebSocketException):
            pass
        await asyncio.sleep(0.2)


asyncio.run(follow())

import asyncio

import aiohttp
from loops import action, frame, json_type, run, socket_url, subscription


async def ask(url, body):
    async with aiohttp.ClientSession(raise_for_status=True) as session:
        async with session.post(url, data=body, headers=json_type) as reply:
            return await reply.text()


async def follow():
    state = {'from': 'earliest'}
    while True:
        try:
            async with aiohttp.ClientSession() as session:
                async with session.ws_connect(socket_url, protocols=['carillon.v1']) as socket:
                    await socket.send_str(subscription(state))
                    async for message in socket:
                        frame(message.data, state)
        except aiohttp.ClientError:
            pass
        await asyncio.sleep(0.2)


if action == 'socket':
    asyncio.run(follow())
else:
    run(lambda url, body: asyncio.run(ask(url, body)), None)

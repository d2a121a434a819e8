"""Sends each kind of request with the client that the argument names. Prints where the library is."""

import asyncio
import inspect
import os
import sys

import carillon
from carillon.aio import AsyncClient

name = sys.argv[1]
TRACEPARENT = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01'


async def done(result):
    return await result if inspect.isawaitable(result) else result


async def main():
    kind = AsyncClient if name == 'asyncio' else carillon.Client
    client = kind([os.environ['SERVER']], token=os.environ['TOKEN'])
    channel = f'{name}:a'

    subscription = await done(client.subscribe(channel, 'earliest', patterns=f'{name}:p*'))
    await done(client.publish(channel, {'n': 1}, 'k', ttl=60, traceparent=TRACEPARENT))
    await done(client.publish_batch([([channel, f'{name}:b'], {'n': 2}), (f'{name}:p', {'n': 3}, 'l')], ttl=60))
    for n in (1, 2, 3):
        event = await done(subscription.get())
        assert event.message['n'] == n
    await done(subscription.close())
    await done(client.publish(channel, {'n': 4}, ephemeral=True))
    history = await done(client.history(channel, 'last'))
    assert history.messages[0].message['n'] == 2

    room = await done(client.presence(name, name))
    await done(room.update({'is_busy': True}))
    await done(room.close())

    for opening in (client.watch_users(), client.watch_channels(f'{name}:*')):
        watcher = await done(opening)
        await done(watcher.close())
    await done(client.occupancy([channel], ['nobody']))

    await done(client.purge(channel, patterns=f'{name}:p*'))
    await done(client.revoke([f'{name}-eve'], channels='a', patterns='b*'))
    await done(client.revoke(f'{name}-eve', ban='forever'))
    await done(client.lift_ban(f'{name}-eve'))
    await done(client.close())


asyncio.run(main())
print(carillon.__file__)

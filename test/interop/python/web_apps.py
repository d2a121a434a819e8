"""Web applications that create their client at import, as programs do. /events streams ids, and /NUMBER publishes."""
import os
import ssl

import carillon
from carillon.aio import AsyncClient


def token():
    return carillon.sign_token({'sub': 'web', 'publish': ['*'], 'subscribe': ['*']}, os.environ['SECRET'], 3)


def describe(event):
    return f'{event.id if isinstance(event, carillon.Message) else event}\n'.encode()


SERVERS = os.environ['SERVERS']
# One client relies on SSL_CERT_FILE. The other has a context from before gevent's patches.
publisher = carillon.Client(SERVERS, token=token)
subscriber = carillon.Client(SERVERS, token=token, ssl_context=ssl.create_default_context())
bus = AsyncClient(SERVERS, token=token)
# With --preload, the workers inherit these connections and this producer.
for _ in range(3):
    publisher.publish('started', {})
subscriber.history('started')


def wsgi(environ, start_response):
    start_response('200 OK', [])
    if environ['PATH_INFO'] != '/events':
        yield publisher.publish('web', {'n': environ['PATH_INFO']}).id.encode()
        return
    with subscriber.subscribe('web') as subscription:
        yield b'subscribed\n'
        while True:
            try:
                yield describe(subscription.get(timeout=0.3))
            except TimeoutError:
                yield b'\n'


async def asgi(scope, receive, send):
    await send({'type': 'http.response.start', 'status': 200})
    if scope['path'] != '/events':
        published = await bus.publish('web', {'n': scope['path']})
        await send({'type': 'http.response.body', 'body': published.id.encode()})
        return
    async with bus.subscribe('web') as subscription:
        await send({'type': 'http.response.body', 'body': b'subscribed\n', 'more_body': True})
        async for event in subscription:
            await send({'type': 'http.response.body', 'body': describe(event), 'more_body': True})

"""Streams LLM responses from FastAPI, with a route for a stop button.

Each response is written in a task of its own, so that closing the tab does not end it. At a graceful stop, the lifespan
waits for those tasks. Do not use BackgroundTasks: granian and gunicorn's ASGI worker do not wait for them. Both routes
build the channel's name from the signed-in user, so nobody can stop another user's response.
"""

import asyncio
import logging
import os
from contextlib import aclosing, asynccontextmanager
from uuid import UUID, uuid4

from bus import SERVERS
from fastapi import Body, Depends, FastAPI
from myapp import current_user_id, generate  # Your authentication and your model.
from pydantic_core import to_json

from carillon import StreamError
from carillon.aio import AsyncClient

logger = logging.getLogger(__name__)

# to_json also accepts pydantic models, dataclasses, dates and UUIDs.
bus = AsyncClient(SERVERS, token=os.environ.get('CARILLON_API_KEY'), dumps=to_json)
running: set[asyncio.Task] = set()


@asynccontextmanager
async def lifespan(app: FastAPI):
    async with bus:
        yield
        await asyncio.gather(*running)


app = FastAPI(lifespan=lifespan)


async def respond(channel: str, prompt: str):
    try:
        # generate() must raise if the model's answer is incomplete.
        async with bus.write_stream(channel) as stream, aclosing(generate(prompt)) as texts:
            async for text in texts:
                await stream.write(text)
    except Exception as error:
        has_pressed_stop = isinstance(error, StreamError) and error.code == 'stream_cancelled'
        if not has_pressed_stop:
            logger.exception('the response on %s has failed', channel)


@app.post('/responses')
async def start(prompt: str = Body(embed=True), user: int = Depends(current_user_id)):
    response_id = uuid4()
    channel = f'response:{user}:{response_id}'
    task = asyncio.create_task(respond(channel, prompt))
    running.add(task)
    task.add_done_callback(running.discard)
    return {'id': response_id, 'channel': channel}  # The browser calls readStream(bus, channel).


@app.post('/responses/{response_id}/stop')
async def stop(response_id: UUID, user: int = Depends(current_user_id)):
    await bus.cancel_stream(f'response:{user}:{response_id}')

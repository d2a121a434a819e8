"""The token route in FastAPI. `authorize` runs on the event loop, so it runs its blocking query in a thread."""

import asyncio
import os
import re

from fastapi import Depends, FastAPI, Request
from fastapi.responses import JSONResponse
from members import find_memberships
from permissions import current_user_id

import carillon


async def authorize(user, channels):
    ids = re.findall(r'\bdoc:([\w-]+)', ' '.join(channels))
    memberships = await asyncio.to_thread(find_memberships, user, ids)
    grants = [carillon.Grant(f'doc:{doc}', [f'doc:{doc}:typing'], {'role': role}) for doc, role in memberships]
    return [f'user:{user}', *grants]


app = FastAPI()
route = carillon.TokenRoute(os.environ['CARILLON_JWT_SECRET'], authorize)


@app.post('/api/token')
async def token(request: Request, user: int | None = Depends(current_user_id)):
    status, body = await route.respond_async(user, await request.body())
    return JSONResponse(body, status)

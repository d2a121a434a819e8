"""A model's server for the chat route. It asks for an approval, and runs the tool in the next turn.

`generate` and `refund_order` are your own async functions. `generate` calls your model, and yields `('text', delta)` or
`('refund', order)`. A stop aborts the request, and FastAPI then cancels `run_turn`. If the response ends without
`finish`, the answer is saved as `failed`.
"""

import json
import os
import secrets
import uuid

from agent import generate, refund_order
from fastapi import FastAPI, Header, HTTPException
from fastapi.responses import StreamingResponse

app = FastAPI()


async def run_turn(user, messages):
    yield {'type': 'start'}
    last = messages[-1]

    # If the user has decided on a call, the last message is the assistant's, and has that decision.
    for call in last['parts']:
        if call.get('state') != 'approval-responded':
            continue
        if call['approval']['approved']:
            output = await refund_order(user, call['input']['order'])
            yield {'type': 'tool-output-available', 'toolCallId': call['toolCallId'], 'output': output}
        else:
            yield {'type': 'tool-output-denied', 'toolCallId': call['toolCallId']}

    yield {'type': 'start-step'}
    yield {'type': 'text-start', 'id': 'text'}
    async for kind, value in generate(messages):
        if kind == 'text':
            yield {'type': 'text-delta', 'id': 'text', 'delta': value}
        elif kind == 'refund':
            call = {'toolCallId': str(uuid.uuid4())}
            yield {'type': 'tool-input-available', **call, 'toolName': 'refund', 'input': {'order': value}}
            yield {'type': 'tool-approval-request', **call, 'approvalId': str(uuid.uuid4())}
    yield {'type': 'text-end', 'id': 'text'}
    yield {'type': 'finish'}


@app.post('/respond')
async def respond(body: dict, authorization: str = Header('')):
    # This server trusts the approvals in its request, so only the route may call it.
    if not secrets.compare_digest(authorization.encode(), f'Bearer {os.environ["AGENT_SECRET"]}'.encode()):
        raise HTTPException(401)
    events = (f'data: {json.dumps(chunk)}\n\n' async for chunk in run_turn(body['user'], body['messages']))
    return StreamingResponse(events, media_type='text/event-stream')

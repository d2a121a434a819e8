"""The `generate` of fastapi_app.py for OpenAI. It raises unless the model has finished its answer.

When the user presses Stop, the task is cancelled, which ends the provider's request.

With pydantic-ai, set `openai_chat_streaming_requires_finish_reason` in the model's profile. Otherwise it reports half
an answer as complete.
"""

from openai import AsyncOpenAI

client = AsyncOpenAI()


async def generate(prompt: str):
    is_complete = False
    messages = [{'role': 'user', 'content': prompt}]
    async with await client.chat.completions.create(model='gpt-5', messages=messages, stream=True) as events:
        async for event in events:
            for choice in event.choices:
                yield choice.delta.content or ''
                if choice.finish_reason == 'stop':
                    is_complete = True
    if not is_complete:
        raise RuntimeError("the model's response has ended early")

"""The `generate` of fastapi_app.py for Anthropic. It raises unless the model has finished its answer.

When the user presses Stop, the task is cancelled, which ends the provider's request.
"""

from anthropic import AsyncAnthropic

client = AsyncAnthropic()


async def generate(prompt: str):
    is_complete = False
    messages = [{'role': 'user', 'content': prompt}]
    async with await client.messages.create(
        model='claude-sonnet-4-5', max_tokens=4096, messages=messages, stream=True
    ) as events:
        async for event in events:
            if event.type == 'content_block_delta' and event.delta.type == 'text_delta':
                yield event.delta.text
            if event.type == 'message_delta':
                is_complete = event.delta.stop_reason == 'end_turn'
    if not is_complete:
        raise RuntimeError("the model's response has ended early")

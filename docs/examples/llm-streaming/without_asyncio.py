"""Streams an LLM response with the blocking client.

A thread that waits for the model notices a stop only at the next token, even if another thread closes the SDK's stream.
So `on_stop` shuts down the connection. The same `interrupt` works with Anthropic's SDK.
"""

import socket
from contextlib import ExitStack, suppress

from bus import bus
from openai import OpenAI

client = OpenAI()


def interrupt(response):
    if not response.is_closed:  # Otherwise another request may be using the connection.
        with suppress(OSError):
            response.extensions['network_stream'].get_extra_info('socket').shutdown(socket.SHUT_RDWR)


def respond(channel: str, prompt: str):
    on_stop = ExitStack()
    messages = [{'role': 'user', 'content': prompt}]
    with bus.write_stream(channel, on_stop=on_stop.close) as stream:
        with client.chat.completions.create(model='gpt-5', messages=messages, stream=True) as events:
            on_stop.callback(interrupt, events.response)
            stream.write('')  # Raises if the stream was stopped while the request was being sent.
            is_complete = False
            for event in events:
                for choice in event.choices:
                    stream.write(choice.delta.content or '')
                    if choice.finish_reason == 'stop':
                        is_complete = True
        if not is_complete:
            raise RuntimeError("the model's response has ended early")

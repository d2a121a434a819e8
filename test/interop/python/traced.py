"""Replies to each order with the real OpenTelemetry SDK, and prints the exported spans."""
import asyncio
import contextlib
import json
import os

import carillon.opentelemetry
from carillon.aio import AsyncClient
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

exporter, provider = InMemorySpanExporter(), TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(exporter))
trace.set_tracer_provider(provider)


def reply():
    bus = carillon.Client(os.environ['SERVERS'])
    for event in bus.subscribe('orders', 'earliest'):
        bus.publish('replies', {})
        if event.message.get('last'):
            with contextlib.suppress(carillon.RefusedError):
                bus.publish_batch(each for each in [('', {}), ('a', {})])
            break
    bus.publish('replies', {})


async def reply_async():
    async with AsyncClient(os.environ['SERVERS']) as bus:
        async for event in bus.subscribe('orders', 'earliest'):
            await bus.publish('replies', {})
            if event.message.get('last'):
                with contextlib.suppress(carillon.RefusedError):
                    await bus.publish_batch(each for each in [('', {}), ('a', {})])
                break
        await bus.publish('replies', {})


reply() if os.environ['CLIENT'] == 'blocking' else asyncio.run(reply_async())
print(json.dumps([json.loads(span.to_json()) for span in exporter.get_finished_spans()]))

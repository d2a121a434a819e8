"""Importing this module makes both clients create spans, following OpenTelemetry's semantic conventions for messaging.

It wraps their public methods, so a program that does not import it does not need the package opentelemetry-api.
"""
# mypy: disable-error-code="import", no-warn-unused-ignores
from __future__ import annotations

import contextlib
import functools
import importlib.util
import inspect
from typing import Any, Iterator

from opentelemetry import trace
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from . import CarillonError, Client, Message, Subscription

_tracer, _propagator = trace.get_tracer('carillon'), TraceContextTextMapPropagator()


def _start_span(operation: str, channel: object, **options: Any) -> Any:
    attributes = {'messaging.system': 'carillon', 'messaging.operation.name': operation, 'messaging.operation.type': operation}
    name = operation
    if isinstance(channel, str):
        name, attributes['messaging.destination.name'] = f'{operation} {channel}', channel
    return _tracer.start_as_current_span(name, attributes=attributes, **options)


@contextlib.contextmanager
def _sending(batch: list[Any], options: dict[str, Any]) -> Iterator[None]:
    """Run a publish in a producer span if a span is active, and add its trace context to `options`."""
    if not batch or options.get('traceparent') or not trace.get_current_span().get_span_context().is_valid:
        yield
        return
    channel = batch[0][0] if all(each[0] == batch[0][0] for each in batch) else None
    with _start_span('send', channel, kind=trace.SpanKind.PRODUCER) as span:
        if len(batch) > 1:
            span.set_attribute('messaging.batch.message_count', len(batch))
        # Only sampled spans are propagated, because a message with a trace context is replicated less efficiently.
        if (own := span.get_span_context()).trace_flags.sampled:
            options['traceparent'] = f'00-{own.trace_id:032x}-{own.span_id:016x}-01'
        try:
            yield
        except Exception as error:
            span.set_attribute('error.type', error.code if isinstance(error, CarillonError) else type(error).__name__)
            raise


class _Loop:
    """The iterator of one `for` loop, whose body runs in the consumer span of the current message.

    It is not a generator, because an abandoned asynchronous generator is closed later and in another task. The span would
    then stay active after `break`.
    """

    def __init__(self, subscription: Any) -> None:
        self._subscription, self._span = subscription, contextlib.ExitStack()

    def _begin(self, event: object) -> object:
        if isinstance(event, Message) and event.traceparent:
            parent = _propagator.extract({'traceparent': event.traceparent})
            links = [trace.Link(trace.get_current_span(parent).get_span_context())]
            span = _start_span('process', event.channel, kind=trace.SpanKind.CONSUMER, context=parent, links=links)
            self._span.enter_context(span).set_attribute('messaging.message.id', event.id)
        return event

    def __next__(self) -> object:
        self._span.close()
        return self._begin(next(self._subscription))

    async def __anext__(self) -> object:
        self._span.close()
        return self._begin(await self._subscription.__anext__())

    def __iter__(self) -> _Loop:
        return self

    __aiter__ = __iter__

    def __del__(self) -> None:
        self._span.close()


def _instrument(client: Any, subscription: Any) -> None:
    original = client.publish_batch

    def publish(self: object, messages: Any, *args: Any, **options: Any) -> Any:
        with _sending(batch := list(messages), options):
            return original(self, batch, *args, **options)

    async def publish_async(self: object, messages: Any, *args: Any, **options: Any) -> Any:
        with _sending(batch := list(messages), options):
            return await original(self, batch, *args, **options)

    is_async = inspect.iscoroutinefunction(original)
    client.publish_batch = functools.wraps(original)(publish_async if is_async else publish)
    setattr(subscription, '__aiter__' if is_async else '__iter__', lambda self: _Loop(self))


_instrument(Client, Subscription)
if importlib.util.find_spec('aiohttp'):
    from .aio import AsyncClient, AsyncSubscription
    _instrument(AsyncClient, AsyncSubscription)

"""Importing this module makes both clients create spans, following OpenTelemetry's semantic conventions for messaging.

It wraps their public methods, so a program that does not import it does not need the package opentelemetry-api.
"""
# mypy: disable-error-code="import", no-warn-unused-ignores
from __future__ import annotations

import contextlib
import functools
import importlib.util
import inspect
import sys
from typing import Any, Iterator

from opentelemetry import context, trace
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from . import CarillonError, Client, Message, Subscription

_tracer, _propagator = trace.get_tracer('carillon'), TraceContextTextMapPropagator()


def _start_span(operation: str, channel: object, **options: Any) -> Any:
    attributes = {'messaging.system': 'carillon', 'messaging.operation.name': operation, 'messaging.operation.type': operation}
    name = operation
    if isinstance(channel, str):
        name, attributes['messaging.destination.name'] = f'{operation} {channel}', channel
    return _tracer.start_span(name, attributes=attributes, **options)


@contextlib.contextmanager
def _sending(batch: list[Any], options: dict[str, Any]) -> Iterator[None]:
    """Run a publish in a producer span if a span is active, and add its trace context to `options`."""
    if not batch or options.get('traceparent') or not trace.get_current_span().get_span_context().is_valid:
        yield
        return
    channel = batch[0][0] if all(each[0] == batch[0][0] for each in batch) else None
    with trace.use_span(_start_span('send', channel, kind=trace.SpanKind.PRODUCER), end_on_exit=True) as span:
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

    def __init__(self, subscription: Any, owner: Any) -> None:
        """`owner` is the code object of the function that contains the loop."""
        self._subscription, self._owner, self._span = subscription, owner, trace.INVALID_SPAN
        # `_key` marks the contexts that this loop has activated.
        self._outer, self._key = context.get_current(), context.create_key('carillon')

    def _begin(self, event: object) -> object:
        if isinstance(event, Message) and event.traceparent:
            parent = _propagator.extract({'traceparent': event.traceparent})
            links = [trace.Link(trace.get_current_span(parent).get_span_context())]
            self._span = _start_span('process', event.channel, kind=trace.SpanKind.CONSUMER, context=parent, links=links)
            self._span.set_attribute('messaging.message.id', event.id)
            # Activate the span only if it can be deactivated in time. A generator shares the context of its reader, which
            # may never resume it. And a function that is handed the iterator may run in another thread or task.
            is_generator = self._owner.co_flags & (inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR)
            if sys._getframe(2).f_code is self._owner and not is_generator:
                context.attach(context.set_value(self._key, True, trace.set_span_in_context(self._span, self._outer)))
        return event

    def _end(self) -> None:
        # detach() would restore an ended span if the iterator outlives its outer span, and it fails in another task.
        if context.get_value(self._key):
            context.attach(self._outer)
        self._span.end()
        self._span = trace.INVALID_SPAN

    def __next__(self) -> object:
        self._end()
        return self._begin(next(self._subscription))

    async def __anext__(self) -> object:
        self._end()
        return self._begin(await self._subscription.__anext__())

    def __iter__(self) -> _Loop:
        return self

    __aiter__, __del__ = __iter__, _end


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
    setattr(subscription, '__aiter__' if is_async else '__iter__', lambda self: _Loop(self, sys._getframe(1).f_code))


_instrument(Client, Subscription)
if importlib.util.find_spec('aiohttp'):
    from .aio import AsyncClient, AsyncSubscription, _LoopState
    _instrument(AsyncClient, AsyncSubscription)
    # join() starts the tasks that poll. They outlive the span of its caller, and serve other subscriptions too.
    setattr(_LoopState, 'join', trace.use_span(trace.INVALID_SPAN)(_LoopState.join))

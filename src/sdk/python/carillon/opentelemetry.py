"""Makes both clients create spans when it is imported, following OpenTelemetry's semantic conventions for messaging.

This module wraps the clients' methods, so a program that does not import it does not need opentelemetry-api.

- A publish queue creates one span for each batch, in the trace of the batch's first message. So do not share a queue
  between requests.
- Concurrent publishes of the asyncio client each have their own span. The messages of a resumable stream have no trace.
- Inside a generator, or if you pass a subscription's iterator to another function, the consumer spans are recorded but
  not made active.
- An exception in the loop's body ends the consumer span, but does not mark it as failed.
"""

from __future__ import annotations

import contextlib
import functools
import importlib.util
import inspect
import sys
from collections.abc import Iterable, Iterator
from types import CodeType
from typing import Any

from opentelemetry import context, trace
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from ._base import BatchItem
from ._blocking import Client, Subscription
from ._types import CarillonError, Message

_tracer = trace.get_tracer('carillon')
_propagator = TraceContextTextMapPropagator()


def _start_span(operation: str, channel: object, **options: Any) -> trace.Span:
    """Start a span for `operation`. The span names `channel` only if that is a single channel."""
    name = operation
    attributes = {
        'messaging.system': 'carillon',
        'messaging.operation.name': operation,
        'messaging.operation.type': operation,
    }
    if isinstance(channel, str):
        name = f'{operation} {channel}'
        attributes['messaging.destination.name'] = channel
    return _tracer.start_span(name, attributes=attributes, **options)


@contextlib.contextmanager
def _trace_publish(batch: list[BatchItem], options: dict[str, Any]) -> Iterator[None]:
    """Run a publish in a producer span if a span is active, and add the producer span's trace context to `options`."""
    has_active_span = trace.get_current_span().get_span_context().is_valid
    if not batch or options.get('traceparent') or not has_active_span:
        yield
        return

    span = _start_span('send', _find_common_channel(batch), kind=trace.SpanKind.PRODUCER)
    with trace.use_span(span, end_on_exit=True):
        if len(batch) > 1:
            span.set_attribute('messaging.batch.message_count', len(batch))
        # Only sampled spans are propagated, because a message with a trace context is replicated less efficiently.
        span_context = span.get_span_context()
        if span_context.trace_flags.sampled:
            options['traceparent'] = f'00-{span_context.trace_id:032x}-{span_context.span_id:016x}-01'
        try:
            yield
        except Exception as error:
            error_type = error.code if isinstance(error, CarillonError) else type(error).__name__
            span.set_attribute('error.type', error_type)
            raise


def _find_common_channel(batch: list[BatchItem]) -> object:
    """Return the channel to which all messages of a batch are published, or None if their channels differ."""
    channels = [item[0] for item in batch]
    if all(channel == channels[0] for channel in channels):
        return channels[0]
    return None


class _Loop:
    """The iterator of one `for` loop, whose body runs in the consumer span of the current message.

    It is not a generator, because an abandoned asynchronous generator is closed later and in another task. The span
    would then stay active after `break`.
    """

    def __init__(self, subscription: Any, owner: CodeType) -> None:
        """`owner` is the code object of the function that contains the loop."""
        self._subscription = subscription
        self._owner = owner
        self._span: trace.Span = trace.INVALID_SPAN
        self._outer_context = context.get_current()
        # This key marks the contexts that this loop has activated.
        self._key = context.create_key('carillon')

    def _begin_span(self, event: object) -> None:
        """Start the consumer span of a message that has a trace context, and activate the span if that is safe."""
        if not isinstance(event, Message) or not event.traceparent:
            return
        parent = _propagator.extract({'traceparent': event.traceparent})
        producer_span = trace.get_current_span(parent)
        links = [trace.Link(producer_span.get_span_context())]
        self._span = _start_span('process', event.channel, kind=trace.SpanKind.CONSUMER, context=parent, links=links)
        self._span.set_attribute('messaging.message.id', event.id)

        # Activate the span only if it can be deactivated in time. A generator shares the context of its reader, which
        # may never resume it. And a function that is handed the iterator may run in another thread or task.
        is_generator = self._owner.co_flags & (inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR)
        caller = sys._getframe(2).f_code  # Frame 1 is __next__() or __anext__().
        if caller is self._owner and not is_generator:
            span_context = trace.set_span_in_context(self._span, self._outer_context)
            context.attach(context.set_value(self._key, True, span_context))

    def _end_span(self) -> None:
        """End the span of the previous message, and restore the context from before the loop."""
        # detach() would restore an ended span if the iterator outlives its outer span, and it fails in another task.
        if context.get_value(self._key):
            context.attach(self._outer_context)
        self._span.end()
        self._span = trace.INVALID_SPAN

    def __next__(self) -> object:
        self._end_span()
        event = next(self._subscription)
        self._begin_span(event)
        return event

    async def __anext__(self) -> object:
        self._end_span()
        event = await self._subscription.__anext__()
        self._begin_span(event)
        return event

    def __iter__(self) -> _Loop:
        return self

    def __aiter__(self) -> _Loop:
        return self

    def __del__(self) -> None:
        """End the last span. Python releases the iterator when the loop is left, also by `break` or an exception."""
        self._end_span()


def _start_loop(subscription: object) -> _Loop:
    """Return the iterator for a loop in the calling function. This replaces a subscription's __iter__ or __aiter__."""
    return _Loop(subscription, owner=sys._getframe(1).f_code)


def _instrument_blocking(client_class: Any, subscription_class: Any) -> None:
    """Add spans to the blocking client. Every publish goes through _publish_batch()."""
    original = client_class._publish_batch

    @functools.wraps(original)
    def publish_batch(self: object, messages: Iterable[BatchItem], *args: Any, **options: Any) -> object:
        batch = list(messages)
        with _trace_publish(batch, options):
            return original(self, batch, *args, **options)

    client_class._publish_batch = publish_batch
    subscription_class.__iter__ = _start_loop


def _instrument_asyncio(client_class: Any, subscription_class: Any, loop_state_class: Any) -> None:
    """Add spans to the asyncio client."""
    original = client_class._publish_batch

    @functools.wraps(original)
    async def publish_batch(self: object, messages: Iterable[BatchItem], *args: Any, **options: Any) -> object:
        batch = list(messages)
        with _trace_publish(batch, options):
            return await original(self, batch, *args, **options)

    original_publish = client_class.publish

    @functools.wraps(original_publish)
    async def publish(self: object, channel: Any, message: object, *args: Any, **options: Any) -> object:
        with _trace_publish([(channel, message)], options):
            return await original_publish(self, channel, message, *args, **options)

    client_class._publish_batch = publish_batch
    client_class.publish = publish
    subscription_class.__aiter__ = _start_loop

    # join() starts the tasks that poll. Those tasks must not inherit the caller's span, because they outlive that span
    # and serve other subscriptions too.
    without_active_span = trace.use_span(trace.INVALID_SPAN)
    loop_state_class.join = without_active_span(loop_state_class.join)


_instrument_blocking(Client, Subscription)
if importlib.util.find_spec('aiohttp'):
    from .aio import AsyncClient, AsyncSubscription, _LoopState

    _instrument_asyncio(AsyncClient, AsyncSubscription, _LoopState)

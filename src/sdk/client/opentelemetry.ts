// The entry point `carillon/opentelemetry`. Importing it makes all clients and embedded nodes of the process create
// spans, following OpenTelemetry's semantic conventions for messaging. It wraps the public methods of `Client`, so a
// program that does not import it pays nothing, and does not need `@opentelemetry/api`.
import { context, ROOT_CONTEXT, type Span, SpanKind, SpanStatusCode, TraceFlags, trace } from '@opentelemetry/api'
import { getErrorMessage } from '../../shared/error-message.js'
import { Client } from './client.js'
import { CarillonError } from './core/errors.js'
import type { BusEvent } from './core/event.js'
import type { PublishOptions } from './core/outbox.js'

/**
 * Starts a producer span (`send`) or a consumer span (`process`) as a child of `parent`. The span is named after its
 * channel, unless the message is published to several channels.
 */
const startSpan = (operation: 'send' | 'process', channel: unknown, parent: Span): Span => {
  const destination = typeof channel === 'string' ? channel : undefined
  const attributes = {
    'messaging.system': 'carillon',
    'messaging.operation.name': operation,
    'messaging.operation.type': operation,
    'messaging.destination.name': destination,
  }
  const name = destination ? `${operation} ${destination}` : operation
  const kind = operation === 'send' ? SpanKind.PRODUCER : SpanKind.CONSUMER
  const links = operation === 'send' ? [] : [{ context: parent.spanContext() }]
  const parentContext = trace.setSpan(context.active(), parent)
  return trace.getTracer('carillon').startSpan(name, { kind, attributes, links }, parentContext)
}

/**
 * Starts the consumer span of a message. The span is a child of the publisher's span, and also has a link to that span.
 * Returns undefined if the event has no trace context.
 */
const startProcessing = (event: BusEvent): Span | undefined => {
  if (event.type !== 'message' || !event.traceparent) return undefined
  const [, traceId = '', spanId = '', flags = ''] = event.traceparent.split('-')
  const producer = trace.wrapSpanContext({ traceId, spanId, traceFlags: Number.parseInt(flags, 16), isRemote: true })
  return startSpan('process', event.channel, producer).setAttribute('messaging.message.id', event.id)
}

/** Runs `work` with `span` as the active span, records a failure, and ends the span. */
const runIn = async <T>(span: Span, work: () => T): Promise<Awaited<T>> => {
  try {
    return await context.with(trace.setSpan(context.active(), span), work)
  } catch (error) {
    const errorType = error instanceof CarillonError ? error.code : Object(error).name
    span.setAttribute('error.type', errorType ?? '_OTHER')
    span.setStatus({ code: SpanStatusCode.ERROR, message: getErrorMessage(error) })
    throw error
  } finally {
    span.end()
  }
}

for (const method of ['publish', 'publishText'] as const) {
  const publish = Client.prototype[method]
  Client.prototype[method] = function (this: Client, channel: unknown, message: unknown, options: PublishOptions = {}) {
    const send = (publishOptions: PublishOptions) => Reflect.apply(publish, this, [channel, message, publishOptions])
    const parent = trace.getActiveSpan()
    if (!parent) return send(options)
    // Leave invalid options for `publish` to refuse, and keep a trace context that the application has set.
    if (typeof options !== 'object' || options.traceparent) return send(options)

    const span = startSpan('send', channel, parent)
    const { traceId, spanId, traceFlags } = span.spanContext()
    // Only sampled spans are propagated, because a message with its own trace context is replicated less efficiently.
    const traceparent = traceFlags & TraceFlags.SAMPLED ? `00-${traceId}-${spanId}-01` : undefined
    return runIn(span, async () => {
      const published = await send({ ...options, traceparent })
      span.setAttribute('messaging.message.id', published.id)
      return published
    })
  }
}

const { subscribe } = Client.prototype
Client.prototype.subscribe = function (this: Client, channels: unknown, handler?: unknown, options?: unknown) {
  if (typeof handler !== 'function') return Reflect.apply(subscribe, this, [channels, handler])
  const traced = (event: BusEvent): unknown => {
    const span = startProcessing(event)
    return span ? runIn(span, () => handler(event)) : handler(event)
  }
  return Reflect.apply(subscribe, this, [channels, traced, options])
}

// Connections, timers and handlers outlive the span in which they were started, so they must not inherit that span.
Client.detach = (work) => context.with(ROOT_CONTEXT, work)

// A model and a payment service as one HTTP server. It responds only when a test tells it to, so no test races a timer.
import type { ServerResponse } from 'node:http'
import { json } from 'node:stream/consumers'
import type { Test } from 'tap'
import { serve } from '../../support/serve.js'
import { until } from '../../support/until.js'
import type { ModelEvent } from './provider.js'

/** One request of a backend, which stays open until the test finishes it. */
export class Call {
  /** True if the backend has closed the request before its end. */
  isAborted = false

  constructor(
    readonly body: unknown,
    private readonly response: ServerResponse,
  ) {
    response.flushHeaders()
    response.once('close', () => {
      this.isAborted = !response.writableEnded
    })
  }

  send(...event: ModelEvent): void {
    this.response.write(`${JSON.stringify(event)}\n`)
  }

  finish(text?: string): void {
    if (text !== undefined) this.send('text', text)
    this.response.end()
  }

  /** Ends the response with a call of the tool `refund`. */
  requestRefund(order: string): void {
    this.send('refund', order)
    this.finish()
  }
}

/** The requests to one path, in their order. */
class Calls {
  readonly all: Call[] = []
  #taken = 0

  /** Waits for the first request that no earlier call of `next` has returned. */
  next(): Promise<Call> {
    const index = this.#taken++
    return until(`request ${index + 1} of the backend`, () => this.all[index])
  }
}

/** Starts the server. A backend posts its prompts to `/model`, and its refunds to `/refund`. */
export const startModel = async (t: Test) => {
  const calls = new Calls()
  const refunds = new Calls()
  const { server, host } = await serve(t, async (request, response) => {
    const { all } = request.url === '/refund' ? refunds : calls
    all.push(new Call(await json(request), response))
  })
  // The server must not close an idle connection just as a backend reuses it.
  server.keepAliveTimeout = 0
  return { url: `http://${host}`, calls, refunds }
}

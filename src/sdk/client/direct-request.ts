// Single HTTP requests to a node, for the commands that inspect a cluster. Unlike the client library, these functions
// do not retry.

import { parseJson } from '../../shared/parse-json.js'
import { RefusedError, UnreachableError } from './core/errors.js'
import { type Failure, parseErrorReply } from './core/failure.js'
import { createReply } from './io.js'
import { describeNetworkError } from './node-errors.js'

export interface NodeRequest {
  /** The HTTP method. Default: POST if the request has a body, and GET otherwise. */
  readonly method?: string
  readonly path: string
  readonly body?: string
  readonly token?: string | undefined
  readonly timeoutMs: number
  readonly signal?: AbortSignal
  /**
   * Checks that the JSON of a 2xx response has the expected shape, because a proxy or another program may have
   * responded instead of a node.
   */
  readonly isValidResponse?: (json: unknown) => boolean
}

export interface NodeResponse {
  readonly server: string
  readonly text: string
}

/** Thrown when a request to one node got no response, or got a response from something else, such as a proxy. */
export class AttemptError extends UnreachableError {
  constructor(
    server: string,
    readonly failure: Failure,
  ) {
    super(`${server}: ${failure.reason}`)
  }
}

export const createAuthHeaders = (token: string | undefined): { readonly authorization?: string } =>
  token === undefined ? {} : { authorization: `Bearer ${token}` }

/**
 * Sends one request to one node, without failover, for tools that need that particular node's response. Throws
 * RefusedError or AttemptError.
 */
export const requestNode = async (server: string, request: NodeRequest): Promise<NodeResponse> => {
  const { path, body, token, timeoutMs, isValidResponse, method = body === undefined ? 'GET' : 'POST' } = request
  const timeout = new AbortController()
  const timer = setTimeout(() => timeout.abort(new Error(`no response within ${timeoutMs / 1000} s`)), timeoutMs)
  const signal = request.signal ? AbortSignal.any([timeout.signal, request.signal]) : timeout.signal
  const headers = { ...createAuthHeaders(token), ...(body !== undefined && { 'content-type': 'application/json' }) }
  const init = { method, headers, body: body ?? null, signal }

  let failure: Failure
  try {
    const response = await fetch(server + path, init)
    const reply = createReply(response, await response.text())
    const isSuccess = reply.status < 300 && isValidResponse?.(parseJson(reply.text)) !== false
    if (isSuccess) return { server, text: reply.text }
    failure = parseErrorReply(path, reply)
  } catch (error) {
    failure = describeNetworkError(server, error)
  } finally {
    clearTimeout(timer)
  }

  const { isRefusal, code = 'refused', reason, status = 0, banned } = failure
  if (isRefusal) throw new RefusedError(code, reason, status, server, banned)
  throw new AttemptError(server, failure)
}

/** Sends the request to each server in turn until a node responds. Throws RefusedError or UnreachableError. */
export const requestAnyNode = async (servers: readonly string[], request: NodeRequest): Promise<NodeResponse> => {
  const reasons: string[] = []
  for (const server of servers) {
    try {
      return await requestNode(server.replace(/\/+$/, ''), request)
    } catch (error) {
      if (!(error instanceof AttemptError)) throw error
      reasons.push(error.reason)
    }
  }
  throw new UnreachableError(reasons.join('; '))
}

import { RefusedError } from '../client/errors.js'
import { Http } from '../client/http.js'
import { nodePorts } from '../client/node-ports.js'
import type { Status } from '../core/protocol.js'
import { messageOf } from '../runtime/error-message.js'
import { attemptMs, type Target, UnavailableError } from './context.js'

const never = new AbortController().signal

/** Returns the name of the node, or its host if the status is not accessible. */
const nameOf = async (http: Http, url: string): Promise<string> => {
  try {
    const { text } = await http.send(url, { method: 'GET', path: '/cluster' }, attemptMs, never)
    // A token of a client shows only where the nodes are.
    const { name }: Partial<Status> = JSON.parse(text)
    return name ?? new URL(url).host
  } catch (error) {
    if (error instanceof RefusedError) return new URL(url).host
    throw error
  }
}

/**
 * Finds the names of the nodes and checks that publishing and subscribing are allowed.
 * Throws `UnavailableError`, or the `RefusedError` of the first node that does not allow it.
 */
export const probe = (urls: readonly string[], database: string, token?: string): Promise<readonly Target[]> => {
  const http = new Http(nodePorts, token)
  const path = `/${encodeURIComponent(database)}/bus`
  const channel = `verify-${nodePorts.makeKey().slice(0, 12)}`
  const ask = (url: string, route: string, body: object): Promise<unknown> =>
    http.send(url, { method: 'POST', path: `${path}/${route}`, body: JSON.stringify(body) }, 4 * attemptMs, never)
  const target = async (url: string): Promise<Target> => {
    try {
      await ask(url, 'poll', { channels: [channel], cursor: 'now', timeout: 0 })
      await ask(url, 'publish', { channel, message: { n: 'probe' } })
      return { url, name: await nameOf(http, url) }
    } catch (error) {
      if (error instanceof RefusedError) throw error
      throw new UnavailableError(messageOf(error), { cause: error })
    }
  }
  return Promise.all(urls.map(target))
}

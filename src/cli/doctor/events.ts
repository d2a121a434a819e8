import { authorization } from '../client.js'
import { check, type Finding, ok, wrong } from './finding.js'

export interface EventsTarget {
  readonly url: string
  readonly database: string
  readonly timeoutMs: number
}

/** A node sends the first event at once, so a later one was held back on the way. */
const bufferedMs = 3000

/** True for the port of `--admin-listen`, which has no streams. Proxies answer with a page of their own. */
const isAdminPort = async (response: Response): Promise<boolean> =>
  response.status === 404 && /"code":"not_found"/.test(await response.text())

/** Opens an event stream. Finds proxies that hold responses back until they are complete. */
export const lookAtEvents = async ({ url, database, timeoutMs }: EventsTarget): Promise<readonly Finding[]> => {
  const headers = { Accept: 'text/event-stream', ...authorization() }
  const signal = AbortSignal.timeout(Math.min(timeoutMs, bufferedMs))
  try {
    const path = `/${encodeURIComponent(database)}/bus/events?channel=carillon-doctor`
    const response = await fetch(url + path, { headers, signal })
    if (response.status === 401 || response.status === 403)
      return [
        check(`Event streams are refused (${response.status}). Set CARILLON_TOKEN to a token that may subscribe.`),
      ]
    if (await isAdminPort(response)) return []
    if (!response.ok) return [wrong(`${url} refuses event streams with status ${response.status}.`)]
    const first = await response.body?.getReader().read()
    if (/^event: ?end$/m.test(new TextDecoder().decode(first?.value)))
      return [wrong(`${url} ends event streams at once. Its /readyz says why.`)]
    return [ok(`Events arrive at once through ${url}.`)]
  } catch (error) {
    const { name, message, cause } = error as Error
    if (name !== 'TimeoutError')
      return [wrong(`No event stream opens through ${url}: ${cause instanceof Error ? cause.message : message}.`)]
    return [wrong(`Events do not arrive through ${url}. A proxy there holds them back: see docs/proxies.md.`)]
  }
}

// Serves widgets.jsx, in front of nodes whose connections a test can cut. Tokens expire after three seconds.
import type { Browser } from 'playwright-core'
import type { Test } from 'tap'
import { signToken } from '../../../src/index.js'
import { connect } from '../../../src/sdk/client/index.js'
import { apiKey, jwtSecret } from '../../support/kinds-of-nodes.js'
import { serve } from '../../support/serve.js'
import { TcpProxy } from '../../support/tcp-proxy.js'
import { startNodes, type TestOptions } from '../../support/test-nodes.js'
import { unhurried } from '../../support/unhurried.js'
import { until } from '../../support/until.js'
import { View } from '../browser/view.js'

export interface Widget {
  readonly id: string
  readonly kind: 'list' | 'handler' | 'room' | 'live'
  target: readonly string[]
  options?: { readonly from?: string; readonly limit?: number; readonly latestBy?: string; readonly jitterMs?: number }
  readonly wait?: number | string | undefined
  isHidden?: boolean
  isSuspended?: boolean
}

/** What a widget has received. */
export interface WidgetRecord {
  /** For each channel of the target, the numbers of its messages since it was added. */
  readonly stays: Readonly<Record<string, { readonly id: number; readonly events: readonly (number | 'gap')[] }>>
  /** The place of each message among those of all channels. */
  readonly order: readonly number[]
  readonly isLoading: boolean
  readonly hasGap?: boolean
  readonly error?: string
  readonly data?: unknown
}

export type Records = Readonly<Record<string, WidgetRecord>>

export const openWidgets = async (
  t: Test,
  { browser, script }: { readonly browser: Browser; readonly script: string },
  { expiresIn = 3, nodeCount = 2, ...options }: TestOptions & { expiresIn?: number; nodeCount?: number } = {},
) => {
  const nodes = await startNodes(t, nodeCount, {
    auth: 'jwt',
    jwtSecret,
    jwtLeeway: 0,
    apiKey,
    corsOrigin: ['*'],
    ...options,
  })
  const proxies = await Promise.all(nodes.map(() => TcpProxy.open(t)))
  for (const [i, proxy] of proxies.entries()) proxy.lay(Number(new URL(nodes[i]?.url ?? '').port))
  const bus = connect({ ...unhurried, servers: nodes.map(({ url }) => url), token: apiKey })
  t.teardown(() => bus.close())

  const api = { tokens: 0, loads: 0, data: 'first' }
  const { host } = await serve(t, async ({ url }, response) => {
    if (url === '/app.js') return response.end(script)
    if (url === '/api/data') {
      api.loads++
      return response.end(JSON.stringify(api.data))
    }
    if (url !== '/api/token') return response.end('<!doctype html><main></main><script src="/app.js"></script>')
    api.tokens++
    return response.end(await signToken({ sub: 'ann', publish: ['*'], subscribe: ['*'] }, jwtSecret, { expiresIn }))
  })

  const view = await View.open(browser, `http://${host}/`)
  t.teardown(() => view.close())
  const { page } = view
  const show = (changes: { readonly widgets?: readonly Widget[]; readonly [prop: string]: unknown }) =>
    page.evaluate(`show(${JSON.stringify(changes)})`)
  const servers = proxies.map(({ port }) => `http://127.0.0.1:${port}`)
  const provider = { servers, discover: false, user: 'ann' }

  const counts: Record<string, number> = {}
  let order = 0
  /** Publishes the channel's next number. The client keeps the order of the calls. */
  const post = (channel: string, fields: object = {}): Promise<unknown> => {
    const number = (counts[channel] ?? 0) + 1
    counts[channel] = number
    return bus.publish(channel, { number, order: ++order, ...fields })
  }

  const read = async (): Promise<Records> => JSON.parse(await page.evaluate<string>('JSON.stringify(records)'))
  /** Waits until each of these widgets is mounted, and its record meets the condition. */
  const untilAll = async (widgets: readonly Widget[], isMet: (record: WidgetRecord, widget: Widget) => boolean) => {
    let late: unknown
    return await until('all widgets', async () => {
      const records = await read()
      const widget = widgets.find((each) => !records[each.id] || !isMet(records[each.id] as WidgetRecord, each))
      late = widget && [widget, records[widget.id]]
      return !widget && records
    }).catch((cause) => {
      throw new Error(`${isMet} does not hold for ${JSON.stringify(late)}`, { cause })
    })
  }

  return {
    page,
    bus,
    api,
    counts,
    post,
    read,
    untilAll,
    show: (changes: Parameters<typeof show>[0]) => show({ ...provider, ...changes }),
    /** Cuts the page's connections, after which it fails over. */
    cut: () => proxies.map((proxy) => proxy.cut()),
    /** The errors of the provider, the widgets and React. Cut connections are not among them. */
    listProblems: async () => [
      ...view.errors.filter((error) => !/WebSocket|ERR_|Failed to load/.test(`${error}`)),
      ...(await page.evaluate<string[]>('reports')),
    ],
  }
}

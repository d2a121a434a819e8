import { ChannelPanel } from './channel-panel.js'
import { ChannelTable } from './channels.js'
import { Chart, type Line } from './chart.js'
import { ClusterGraph } from './cluster-graph.js'
import { browserPorts, el, elementById, Keyed, setMessage, setText } from './dom.js'
import { duration, jetstreamState, perSecond, type Sentence, sentence, short } from './format.js'
import { History } from './history.js'
import { Colours, type Model, modelOf, type NodeModel } from './model.js'
import { NodeTable } from './nodes.js'
import { Poller, type Source } from './poller.js'
import { TokenBox } from './token.js'

/** The charts show the time since the page was opened, up to three minutes. */
const span = { leastMs: 5000, mostMs: 180_000 }
/** With more nodes than this, colours repeat too often for a legend. */
const legendMax = 16
const channelsMs = 2000
/** Time limit for the list of channels. */
const listMs = 15_000

/** Base URL of the node that served this page. A proxy may add a path. */
const home = (location.origin + location.pathname).replace(/\/+$/, '')

const history = new History(span.mostMs)
const colours = new Colours()
const seen = new Map<string, number>()

const token = new TokenBox(() => {
  poller.wake()
  void channels.refresh()
  void panel.reconnect()
})
const poller = new Poller(
  browserPorts(() => token.value),
  home,
  () => changed(),
)
const panel = new ChannelPanel(poller, token)

const channels = new ChannelTable({
  ask: async (path) => {
    const answer = await poller.request(poller.listening.url + path, listMs).catch(() => undefined)
    // Keep the current list. The next request goes to another node.
    if (!answer || answer.status >= 500) return undefined
    const body = await answer.json()
    if (!answer.ok) throw new Error(`${answer.status} ${body.error.code}: ${body.error.message}`)
    return body
  },
  choose: (database, channel) => panel.choose(database, channel),
})

const rate = { scale: 'linear', write: perSecond, tick: short, emptyText: 'no data yet' } as const
const time = { scale: 'logarithmic', write: duration, tick: duration, combine: 'greatest' } as const
const charts = [
  new Chart({ ...rate, title: 'Published per second', measures: ['published'], combine: 'sum' }),
  new Chart({ ...rate, title: 'Delivered per second', measures: ['delivered'], combine: 'sum' }),
  new Chart({ ...time, title: 'Publish p99', measures: ['publish99', 'publish50'], emptyText: 'no publishes' }),
  new Chart({ ...time, title: 'Delivery p99', measures: ['delivery99', 'delivery50'], emptyText: 'no deliveries' }),
]
elementById('charts').append(...charts.map(({ root }) => root))

const picture = new ClusterGraph(elementById<SVGSVGElement>('picture'))
const table = new NodeTable(elementById('node-rows'))
const legend = new Keyed(elementById('legend'), (_: NodeModel) => el('li'))
const choice = elementById<HTMLSelectElement>('seen-from')
const options = new Keyed(choice, ({ url }: Source) => el('option', { value: url }))
choice.addEventListener('change', () => poller.listenTo(choice.value))

const headlineFor = ({ nodes }: Model): Sentence => {
  const { report, refused, silence } = poller.listening
  const refusal = report?.status.ready === false ? report.status.refusals?.[0] : undefined
  if (refused) return { text: 'This node needs a token to show its state.', tone: 'warn' }
  if (poller.isDisconnected) {
    const isLost = report !== undefined || silence !== undefined
    return isLost ? { text: 'No node responds. Retrying…', tone: 'bad' } : { text: 'Connecting…', tone: '' }
  }
  if (!refusal) return sentence(nodes.map(({ label, standing }) => ({ name: label, standing })))
  const { address, reason } = refusal
  return { text: `This node is not ready. It cannot connect to the node at ${address}: ${reason}.`, tone: 'bad' }
}

const headline = (model: Model): void => {
  const { nodes } = model
  const { report, refused } = poller.listening
  const { text, tone } = headlineFor(model)
  setMessage(elementById('sentence'), text, tone)
  document.body.classList.toggle('lost', poller.isDisconnected)
  document.body.classList.toggle('refused', refused !== undefined)
  document.body.classList.toggle('partial', report?.isPartial === true)
  document.title = poller.isDisconnected
    ? 'Carillon'
    : `${nodes.filter(({ standing }) => standing === 'ready').length}/${nodes.length} Carillon`
}

const whereFrom = (): void => {
  const { report, url } = poller.listening
  const answering = poller.sources.filter((source) => source.report || source === poller.listening)
  options.show(
    answering,
    (source) => source.url,
    (option, source) => setText(option, poller.nameOf(source.url)),
  )
  if (choice.value !== url) choice.value = url
  const { log } = report?.status ?? {}
  const isAway = log?.kind === 'jetstream' && log.state === 'away'
  setMessage(elementById('jetstream'), report ? jetstreamState(report.status) : '', isAway ? 'bad' : '')
  elementById('partial').hidden = report?.isPartial !== true
}

const lines = ({ nodes }: Model): readonly Line[] =>
  nodes.map(({ name, label, colour }) => ({ name: label, colour, points: history.points(name) }))

const render = (): void => {
  const nowMs = performance.now()
  const model = modelOf(poller, history, colours, nowMs)
  headline(model)
  whereFrom()
  picture.draw(model)
  table.show(model.nodes)
  const listed = model.nodes.length > legendMax ? [] : model.nodes
  legend.show(
    listed,
    ({ name }) => name,
    (item, { label, colour }) => {
      if (item.textContent === label) return
      item.replaceChildren(el('i', { class: `dot c${colour % 8}` }), el('bdi', {}, label))
    },
  )
  const drawn = lines(model)
  const firstMs = Math.min(nowMs, ...drawn.map(({ points }) => points[0]?.atMs ?? nowMs))
  const spanMs = Math.min(span.mostMs, Math.max(span.leastMs, nowMs - firstMs))
  setText(elementById('span'), `last ${Math.round(spanMs / 1000)} seconds`)
  for (const chart of charts) chart.draw(drawn, nowMs, spanMs)
}

/** Stores new reports and redraws with the next animation frame. */
let isDue = false
let listening = home
const changed = (): void => {
  if (poller.listening.url !== listening) {
    listening = poller.listening.url
    void channels.refresh()
  }
  const names = new Set(
    [...(poller.listening.report?.status.members ?? []), ...poller.observers].map(({ name }) => name),
  )
  for (const { url, report } of poller.sources) {
    if (!report || report.isPartial || seen.get(url) === report.atMs) continue
    seen.set(url, report.atMs)
    history.add(report.status.name, report.status, report.atMs)
  }
  if (names.size > 0) history.keep(names)
  const { refused } = poller.listening
  const advice = token.value === '' ? '' : '. Try another token.'
  if (refused) token.ask(`${refused.status} ${refused.code}: ${refused.message}${advice}`)
  if (isDue || document.hidden) return
  isDue = true
  requestAnimationFrame(() => {
    isDue = false
    render()
  })
}

const refreshChannels = (): void => {
  if (!document.hidden && !channels.isRefreshing) void channels.refresh()
  setTimeout(refreshChannels, channelsMs)
}

document.addEventListener('visibilitychange', () => {
  if (!document.hidden) poller.wake()
})
new ResizeObserver(() => changed()).observe(elementById('picture'))
refreshChannels()

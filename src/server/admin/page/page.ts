// The entry point of the status page: connects the poller to the tables, the charts and the picture of the cluster.
import { ChannelTable } from './channels.js'
import { chooseAxisMax, type Dot, drawPaths } from './chart.js'
import { showGraph } from './cluster-graph.js'
import { browserPorts, el, elementById, setMessage, setText, svg } from './dom.js'
import { describeCluster, describeJetStream, duration, type Sentence, short } from './format.js'
import { createModel, type Model, sumTotals, type Totals } from './model.js'
import { showNodes } from './nodes.js'
import { Poller } from './poller.js'
import { Tail } from './tail.js'
import { TokenBox } from './token.js'
import { enableUserSearch } from './users.js'

/** The time span of the charts. It grows in steps of `stepSeconds` while the page is open, up to `maxSeconds`. */
const span = { stepSeconds: 20, maxSeconds: 180 }
const sampleMs = 1000
const channelsMs = 2000

/** Base URL of the node that served this page. A proxy may add a path. */
const home = (location.origin + location.pathname).replace(/\/+$/, '')

const token = new TokenBox(() => {
  poller.wake()
  tail.stop()
  void channels.refresh()
})
const poller = new Poller(
  browserPorts(() => token.value),
  home,
  () => onChange(),
)
const tail = new Tail(poller, token)
const channels = new ChannelTable(poller, (followed) => tail.follow(followed))

/**
 * Returns the sentence at the top of the page: a problem with access or the connection if there is one, or else the
 * state of the cluster.
 */
const chooseHeadline = ({ nodes }: Model): Sentence => {
  const { report, refused, silence } = poller.primarySource
  if (refused) return { text: 'Enter a token to see the status of this node.', tone: 'warn' }
  if (poller.isDisconnected) {
    const isLost = report !== undefined || silence !== undefined
    return isLost ? { text: 'No node is reachable. Retrying…', tone: 'bad' } : { text: 'Connecting…', tone: '' }
  }
  const { unready, warnings: [warning] = [], skew } = report?.status ?? {}
  if (unready) return { text: `This node is not ready: ${unready}.`, tone: 'bad' }
  const state = describeCluster(nodes.map((node) => ({ ...node, name: node.label })))
  const remark = skew ?? (warning && `Warning: ${warning}.`)
  return remark && state.tone === 'good' ? { text: `${state.text} ${remark}`, tone: 'warn' } : state
}

/** Shows the headline, and updates the page's title and the classes that depend on the connection. */
const showHeadline = (model: Model): void => {
  const { nodes } = model
  const { report, refused } = poller.primarySource
  const { text, tone } = chooseHeadline(model)
  setMessage(elementById('sentence'), text, tone)
  document.body.classList.toggle('lost', poller.isDisconnected)
  document.body.classList.toggle('refused', refused !== undefined)
  document.body.classList.toggle('partial', report?.isPartial === true)
  document.title = poller.isDisconnected
    ? 'Carillon'
    : `${nodes.filter(({ phase }) => phase === 'ready').length}/${nodes.length} Carillon`
}

/** Shows which node the page gets the cluster's state from, and which nodes are missing from the totals. */
const showSources = ({ nodes }: Model): void => {
  const { report } = poller.primarySource
  if (!report) return
  const { name, log } = report.status
  const isAway = log.kind === 'jetstream' && log.state === 'away'
  setText(elementById('seen-from'), `as seen by ${name}`)
  setMessage(elementById('jetstream'), describeJetStream(report.status), isAway ? 'bad' : '')
  const ready = nodes.filter(({ phase }) => phase === 'ready')
  const reached = ready.filter(({ own }) => own).length
  const coverage = `Rates and latency cover ${reached} of ${ready.length} nodes. The others have not reported.`
  const isIncomplete = reached > 0 && ready.some(({ isHidden }) => isHidden)
  setText(elementById('coverage'), isIncomplete ? coverage : '')
}

const render = (): void => {
  const model = createModel(poller)
  showHeadline(model)
  showSources(model)
  showGraph(model)
  showNodes(model.nodes)
}

/** The pending animation frame, so that several changes cause only one redraw. */
let frame = 0
/** Called after each poll. Asks for a token if the node has refused access, and schedules a redraw. */
const onChange = (): void => {
  const { refused } = poller.primarySource
  if (refused) {
    // A visitor who has not entered a token yet has done nothing wrong, and gets no error.
    const lacksToken = refused.status === 401 && token.value === ''
    token.prompt(lacksToken ? '' : `Access denied: ${refused.message}`)
  }
  cancelAnimationFrame(frame)
  frame = requestAnimationFrame(render)
}

const charts = [
  { key: 'subscribers', title: 'Subscribers', format: short },
  { key: 'published', title: 'Published per second', format: short },
  { key: 'delivered', title: 'Delivered per second', format: short },
  { key: 'delivery99', title: 'Delivery latency, p99', format: duration },
] as const

const drawAxis = (name: string, labels: readonly string[]): Element =>
  el('div', { class: name, 'aria-hidden': 'true' }, ...labels.map((label) => el('span', {}, label)))

/** Draws a card with the latest value in large type, and below it a line chart of the last `seconds`. */
const drawChart = ({ title, format }: (typeof charts)[number], dots: readonly Dot[], seconds: number): Element => {
  const top = chooseAxisMax(dots.reduce((max, dot) => Math.max(max, dot.value ?? 0), 0))
  const { line, area } = drawPaths(dots, top)
  const drawing = svg(
    'svg',
    { viewBox: '0 0 100 100', preserveAspectRatio: 'none', 'aria-hidden': 'true' },
    svg('path', { class: 'grid', d: 'M0 0H100M0 50H100M0 100H100' }),
    svg('path', { class: 'area', d: area }),
    svg('path', { class: 'line', d: line }),
  )
  const caption = el('figcaption', { class: 'hint' }, title, el('strong', {}, format(dots.at(-1)?.value)))
  const scale = drawAxis('scale', [format(top), format(top / 2), '0'])
  const times = drawAxis('times', [`−${seconds} s`, `−${seconds / 2} s`, 'now'])
  return el('figure', { class: 'card chart' }, caption, scale, drawing, times)
}

let samples: readonly (Totals & { readonly at: number })[] = []

/** Appends the current cluster-wide metrics to the status page's charts. */
const sample = (): void => {
  const now = performance.now() / 1000
  const totals = sumTotals(poller.isDisconnected ? [] : createModel(poller).nodes)
  samples = [...samples.filter(({ at }) => now - at <= span.maxSeconds), { ...totals, at: now }]
  const seconds = Math.min(span.maxSeconds, Math.ceil(now / span.stepSeconds) * span.stepSeconds)
  const dotsOf = (key: keyof Totals) => samples.map((each) => ({ x: 1 - (now - each.at) / seconds, value: each[key] }))
  const figures = charts.map((chart) => drawChart(chart, dotsOf(chart.key), seconds))
  elementById('charts').replaceChildren(...figures)
}

/**
 * Refreshes the table of channels in a loop. The interval grows after two consecutive slow responses, so that a large
 * cluster does not spend all its time on this query. A single slow response may only mean that the browser froze the
 * tab.
 */
const refreshChannels = async (previousMs = 0): Promise<void> => {
  const startMs = performance.now()
  if (!document.hidden) await channels.refresh()
  const elapsedMs = performance.now() - startMs
  setTimeout(() => refreshChannels(elapsedMs), Math.max(channelsMs, 2 * Math.min(elapsedMs, previousMs)))
}

document.addEventListener('visibilitychange', () => {
  if (!document.hidden) poller.wake()
})
new ResizeObserver(() => requestAnimationFrame(render)).observe(elementById('picture'))
enableUserSearch(poller)
sample()
setInterval(sample, sampleMs)
void refreshChannels()

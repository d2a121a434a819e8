import type { ChannelList, ListedChannel } from '../../core/protocol.js'
import { el, elementById, Keyed, setCells, setMessage, setText } from './dom.js'
import { duration, perSecond, visible, whole } from './format.js'

type Order = 'name' | 'depth' | 'rate' | 'subscribers' | 'quiet'

interface ChannelTableDependencies {
  /** Sends a request to the current node. Resolves to undefined without a response. Throws the reason of a refusal. */
  readonly ask: (path: string) => Promise<unknown>
  readonly choose: (database: string, channel: string) => void
}

const sorters: { readonly [O in Order]: (a: ListedChannel, b: ListedChannel) => number } = {
  name: (a, b) => a.channel.localeCompare(b.channel, 'en', { numeric: true }),
  depth: (a, b) => b.depth - a.depth,
  rate: (a, b) => b.rate - a.rate,
  subscribers: (a, b) => b.subscribers - a.subscribers,
  quiet: (a, b) => (a.quietMs ?? Number.POSITIVE_INFINITY) - (b.quietMs ?? Number.POSITIVE_INFINITY),
}

/** The table of channels. The node lists the first matches, and this class sorts them. */
export class ChannelTable {
  readonly #dependencies: ChannelTableDependencies
  readonly #rows = new Keyed(elementById('channel-rows'), (channel: ListedChannel) => this.#makeRow(channel))
  readonly #filter = elementById<HTMLInputElement>('filter')
  readonly #buttons = [...document.querySelectorAll<HTMLButtonElement>('#channel-table th button')]
  #order: Order = 'depth'
  #isReversed = false
  #list: ChannelList | undefined
  #requested = 0
  #answered = 0

  constructor(dependencies: ChannelTableDependencies) {
    this.#dependencies = dependencies
    this.#filter.addEventListener('input', () => void this.refresh())
    for (const button of this.#buttons) button.addEventListener('click', () => this.#sort(button.value as Order))
    this.#markColumn()
  }

  /** True while a request is in progress. */
  get isRefreshing(): boolean {
    return this.#answered < this.#requested
  }

  async refresh(): Promise<void> {
    const match = encodeURIComponent(this.#filter.value)
    const asked = ++this.#requested
    const path = `/channels?match=${match}`
    const answer = await this.#dependencies.ask(path).catch((error: Error) => error)
    // Ignore this response if a later request was sent.
    if (asked !== this.#requested) return
    this.#answered = asked
    if (answer instanceof Error) this.#fail(answer.message)
    else if (answer) this.#show(answer as ChannelList)
    else if (!this.#list) setText(elementById('channel-news'), 'no response')
  }

  #sort(order: Order): void {
    this.#isReversed = order === this.#order && !this.#isReversed
    this.#order = order
    this.#markColumn()
    if (this.#list) this.#show(this.#list)
  }

  #markColumn(): void {
    for (const button of this.#buttons) {
      const isDown = (button.value === 'name' || button.value === 'quiet') === this.#isReversed
      const direction = isDown ? 'descending' : 'ascending'
      if (button.value === this.#order) button.closest('th')?.setAttribute('aria-sort', direction)
      else button.closest('th')?.removeAttribute('aria-sort')
    }
  }

  #fail(why: string): void {
    this.#showRows([])
    this.#list = undefined
    setMessage(elementById('channel-news'), why, 'bad')
  }

  #show(list: ChannelList): void {
    this.#list = list
    const { total, truncated, channels } = list
    const sorted = [...channels].sort(sorters[this.#order])
    if (this.#isReversed) sorted.reverse()
    this.#showRows(sorted)
    const count = truncated ? `the first ${whole(channels.length)}` : whole(channels.length)
    const all = `${whole(total)} ${total === 1 ? 'channel' : 'channels'}`
    const unfiltered = truncated ? `${count} of ${all}` : `${count} ${channels.length === 1 ? 'channel' : 'channels'}`
    setMessage(elementById('channel-news'), this.#filter.value === '' ? unfiltered : `${count} matches in ${all}`)
  }

  #showRows(channels: readonly ListedChannel[]): void {
    const keyOf = ({ database, channel }: ListedChannel): string => JSON.stringify([database, channel])
    this.#rows.show(channels, keyOf, (row, { depth, rate, subscribers, quietMs }) =>
      setCells(row, [whole(depth), perSecond(rate), whole(subscribers), duration(quietMs)]),
    )
  }

  #makeRow({ database, channel }: ListedChannel): HTMLTableRowElement {
    const attributes = { type: 'button', class: 'link', title: 'Follow this channel' }
    const button = el('button', attributes, el('bdi', {}, visible(channel)))
    if (database !== 'main') button.append(el('small', {}, ' in ', el('bdi', {}, visible(database))))
    button.addEventListener('click', () => this.#dependencies.choose(database, channel))
    const numbers = ['number', 'number', 'number', 'number wide'].map((name) => el('td', { class: name }))
    return el('tr', {}, el('th', { scope: 'row' }, button), ...numbers)
  }
}

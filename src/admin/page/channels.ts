// The table of channels on the status page.
import type { ChannelList, ListedChannel } from '../../core/status.js'
import { el, elementById, Keyed, setCells, setMessage } from './dom.js'
import { duration, formatCount, perSecond, visible, whole } from './format.js'
import { byText } from './model.js'
import type { Poller } from './poller.js'
import type { Followed } from './tail.js'

/** The timeout of a request for the list of channels, in milliseconds. */
const listMs = 15_000

/**
 * The status page's table of channels. Its text field filters the table, and also names a channel or pattern to follow.
 */
export class ChannelTable {
  readonly #rows = new Keyed(elementById('channel-rows'), (channel: ListedChannel) => this.#makeRow(channel))
  readonly #field = elementById<HTMLInputElement>('channel')
  readonly #news = elementById('channel-news')
  #requests = 0

  constructor(
    private readonly poller: Poller,
    private readonly follow: (followed: Followed) => void,
  ) {
    this.#field.addEventListener('input', () => void this.refresh())
    elementById('follow-form').addEventListener('submit', (event) => {
      event.preventDefault()
      const name = this.#field.value
      follow({ database: elementById<HTMLInputElement>('database').value, name, isPattern: name.includes('*') })
    })
  }

  async refresh(): Promise<void> {
    // For a pattern, send only its first literal part as the filter, because the node filters by substring and does not
    // understand `*`.
    const [match = ''] = this.#field.value.split('*').filter(Boolean)
    const request = ++this.#requests
    const url = `${this.poller.listening.url}/channels?match=${encodeURIComponent(match)}`
    const response = await this.poller.request(url, listMs).catch(() => undefined)
    const body = await response?.json().catch(() => undefined)
    // If the node did not answer, keep showing the old list. The next refresh asks another node.
    if (request !== this.#requests || !response || !body || response.status >= 500) return
    this.#showRows(body.channels ?? [])
    if (response.ok) this.#showCount(body)
    else setMessage(this.#news, `${response.status} ${body.error.code}: ${body.error.message}`, 'bad')
  }

  #showCount({ total, truncated, channels }: ChannelList): void {
    const count = `${truncated ? 'the first ' : ''}${formatCount(channels.length, 'channel')}`
    setMessage(this.#news, total === 0 ? 'A channel appears with its first message.' : count)
  }

  #showRows(channels: readonly ListedChannel[]): void {
    elementById('channel-table').hidden = channels.length === 0
    this.#rows.show(
      [...channels].sort((a, b) => byText(a.channel, b.channel)),
      ({ database, channel }) => JSON.stringify([database, channel]),
      (row, { depth, rate, quietMs }) => setCells(row, [whole(depth), perSecond(rate), duration(quietMs)]),
    )
  }

  #makeRow({ database, channel }: ListedChannel): HTMLTableRowElement {
    const button = el('button', { type: 'button', title: 'Follow this channel' }, el('bdi', {}, visible(channel)))
    if (database !== 'main') button.append(el('span', { class: 'hint' }, ' in ', el('bdi', {}, visible(database))))
    button.addEventListener('click', () => this.follow({ database, name: channel, isPattern: false }))
    return el('tr', {}, el('th', { scope: 'row' }, button), el('td'), el('td'), el('td'))
  }
}

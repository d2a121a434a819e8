// The status page's rankings of the top channels, users and tenants.
import type { Top, TopRow } from '../../../shared/inspection.js'
import { drawTable, el, elementById, setMessage, showChildren } from './dom.js'
import { escapeInvisible } from './format.js'
import { type Poller, unreachable } from './poller.js'
import { describeMissing, figuresOf, figureTitles, topTable } from './tables.js'
import type { Followed } from './tail.js'

/** The debounce delay of the table's filter. It is needed because each query is sent to all nodes. */
const typingMs = 300

/** How many characters at the end of a long name stay visible. Generated names differ there, not at their start. */
const endLength = 8

/** Draws a name for one line. If the line is too short, the style sheet replaces the name's middle with an ellipsis. */
const drawName = (name: string): Element => {
  const characters = [...name]
  const end = characters.length > 3 * endLength ? characters.splice(-endLength) : []
  return el('bdi', { class: 'channel' }, el('span', {}, characters.join('')), end.join(''))
}

/** The status page's table of channels. A click on a name shows the channel's live messages. */
export class ChannelTable {
  readonly #field = elementById<HTMLInputElement>('filter')
  readonly #notice = elementById('channel-news')
  readonly #sort = elementById<HTMLSelectElement>('sort')
  #requests = 0
  #typing: ReturnType<typeof setTimeout> | undefined

  constructor(
    private readonly poller: Poller,
    private readonly follow: (followed: Followed) => void,
  ) {
    this.#field.addEventListener('input', () => {
      clearTimeout(this.#typing)
      this.#typing = setTimeout(() => void this.refresh(), typingMs)
    })
    this.#sort.addEventListener('change', () => void this.refresh())
  }

  /**
   * Queries `/top` with the current filter and order, and redraws the tables. A response is ignored if a newer request
   * has been sent since.
   */
  async refresh(): Promise<void> {
    const channel = this.#field.value || '*'
    this.#requests++
    const request = this.#requests
    const top = await this.poller.inspect<Top>('/top', { channel, sort: this.#sort.value })
    if (request !== this.#requests) return
    // Behind a proxy, some requests may go to a node that hangs.
    if (top === unreachable) return setMessage(this.#notice, 'No response. These lists may be out of date.', 'bad')

    const isFailure = typeof top === 'string'
    const { channels = [] } = isFailure ? {} : top
    const problem = isFailure ? top : describeMissing(top)
    const hint = channel === '*' ? 'No active channels yet.' : 'No matching channels. Use * as a wildcard.'
    setMessage(this.#notice, problem || (channels.length > 0 ? '' : hint), problem === '' ? '' : 'bad')
    elementById('channel-table').hidden = channels.length === 0
    const rows = channels.map((row) => this.#drawRow(row))
    showChildren(elementById('channel-rows'), rows)

    const scope = channel === '*' ? '' : ` on ${escapeInvisible(channel)}`
    const draw = (kind: 'users' | 'tenants') => (isFailure ? '' : drawTable(`Top ${kind}${scope}`, topTable(top, kind)))
    elementById('top-tables').replaceChildren(draw('users'), draw('tenants'))
  }

  /** Draws the row of one channel. Its name is a button that shows the channel's live messages. */
  #drawRow(row: TopRow): Element {
    const { tenant, name: channel } = row
    const name = escapeInvisible(channel)
    const button = el('button', { type: 'button', title: `Show the live messages of ${name}` }, drawName(name))
    if (tenant !== 'main') button.append(el('span', { class: 'hint' }, ' in ', el('bdi', {}, escapeInvisible(tenant))))
    button.addEventListener('click', () => this.follow({ tenant, name: channel, isPattern: false }))
    const cells = figuresOf(row).map((text, i) => el('td', { 'data-title': figureTitles[i] }, text))
    return el('tr', { 'data-key': JSON.stringify([tenant, channel]) }, el('th', { scope: 'row' }, button), ...cells)
  }
}

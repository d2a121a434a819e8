import { type Client, connect, RefusedError } from '../../client/browser.js'
import type { Event, Subscription } from '../../client/public.js'
import { el, elementById, setMessage, setText } from './dom.js'
import { bytes, type Tone, visible, whole } from './format.js'
import type { Poller } from './poller.js'
import type { TokenBox } from './token.js'

/** Maximum lines, and maximum characters of a line. */
const linesMax = 200
const lettersMax = 2000
/** Interval between updates of the list. */
const showMs = 150

const two = (number: number): string => String(number).padStart(2, '0')

const timeOf = (date: Date): string => [date.getHours(), date.getMinutes(), date.getSeconds()].map(two).join(':')

interface Line {
  readonly text: string
  readonly isNote: boolean
  readonly atMs: number
}

const cut = (text: string): string =>
  text.length <= lettersMax ? text : `${text.slice(0, lettersMax)} … (${bytes(text.length)} in total)`

/** Removes the message id, which is long and of no use here. */
const contentOf = (text: string, id: string): string =>
  text
    .replace(`"message_id":"${id}"`, '')
    .replace(/^\{\s*,/, '{')
    .replace(/,\s*\}$/, '}')

const lineOf = (event: Event, withChannel: boolean): Omit<Line, 'atMs'> => {
  if (event.type === 'gap') return { text: `Messages are missing here (${event.reason}).`, isNote: true }
  const names = withChannel ? `${(event.channels ?? [event.channel]).join(', ')}  ` : ''
  const text = visible(cut(`${names}${contentOf(event.text ?? '', event.id)}`))
  return { text: event.late ? `${text} (late)` : text, isNote: false }
}

/** Shows the latest messages of a channel, newest first. */
class Tail {
  readonly #list: HTMLElement
  readonly #count: HTMLElement
  #waiting: Line[] = []
  #timer: ReturnType<typeof setTimeout> | undefined
  #all = 0

  constructor(list: HTMLElement, count: HTMLElement) {
    this.#list = list
    this.#count = count
  }

  clear(): void {
    this.#waiting = []
    this.#all = 0
    this.#list.replaceChildren()
    setText(this.#count, '')
  }

  add(event: Event, withChannel: boolean): void {
    this.#all++
    this.#waiting.push({ ...lineOf(event, withChannel), atMs: Date.now() })
    if (this.#waiting.length > linesMax) this.#waiting.shift()
    this.#timer ??= setTimeout(() => this.#show(), showMs)
  }

  #show(): void {
    this.#timer = undefined
    const items = this.#waiting.map(({ text, isNote, atMs }) =>
      el(
        'li',
        isNote ? { class: 'warn' } : {},
        el('time', {}, timeOf(new Date(atMs))),
        el('bdi', { dir: 'ltr' }, text),
      ),
    )
    this.#waiting = []
    // Keep the scroll position if the user has scrolled.
    const { scrollTop, scrollHeight } = this.#list
    this.#list.prepend(...items.reverse())
    while (this.#list.children.length > linesMax) this.#list.lastElementChild?.remove()
    if (scrollTop > 0) this.#list.scrollTop = scrollTop + this.#list.scrollHeight - scrollHeight
    setText(this.#count, `${whole(this.#all)} so far${this.#all > linesMax ? `, the last ${linesMax} shown` : ''}`)
  }
}

const publishMs = 8000

const input = (id: string): HTMLInputElement => elementById<HTMLInputElement>(id)

/** Converts the input to a message. Text other than a JSON object becomes `{"text": …}`. Throws SyntaxError. */
const messageOf = (text: string): string => {
  if (!text.trimStart().startsWith('{')) return JSON.stringify({ text })
  JSON.parse(text)
  return text
}

/** Follows a channel or a pattern, and publishes to a channel. The client library switches nodes after a failure. */
export class ChannelPanel {
  readonly #poller: Poller
  readonly #token: TokenBox
  readonly #tail = new Tail(elementById('tail'), elementById('tail-count'))
  #client: Client | undefined
  #clientKey = ''
  #subscription: Subscription | undefined

  constructor(poller: Poller, token: TokenBox) {
    this.#poller = poller
    this.#token = token
    elementById('follow-form').addEventListener('submit', (event) => {
      event.preventDefault()
      if (this.#subscription) void this.stop()
      else this.follow()
    })
    elementById('publish-form').addEventListener('submit', (event) => {
      event.preventDefault()
      void this.#publish()
    })
    input('message').addEventListener('keydown', (event) => {
      if (event.key !== 'Enter' || !(event.ctrlKey || event.metaKey)) return
      event.preventDefault()
      void this.#publish()
    })
    for (const id of ['channel', 'match', 'database']) input(id).addEventListener('change', () => void this.stop())
  }

  choose(database: string, channel: string): void {
    input('database').value = database
    input('channel').value = channel
    input('match').value = 'name'
    input('from').value = 'earliest'
    void this.stop().then(() => this.follow())
    input('channel').focus()
  }

  follow(): void {
    const channel = input('channel').value
    if (channel === '') return
    const isPattern = input('match').value === 'pattern'
    this.#tail.clear()
    this.#showState('connecting', '')
    try {
      const handler = (event: Event): void => this.#tail.add(event, isPattern)
      const wanted = isPattern ? { patterns: channel } : { channels: channel }
      const subscription: Subscription = this.#connect().subscribe(wanted, handler, {
        from: input('from').value,
        text: true,
        onError: (error) => this.#ended(subscription, error),
        onStatus: (status) => {
          if (this.#subscription !== subscription) return
          if (status.type === 'connected') this.#showState(`Connected to ${this.#poller.nameOf(status.server)}`, 'good')
          else if (status.type === 'waiting') this.#showState(`${status.why}; trying another node`, 'warn')
        },
      })
      this.#subscription = subscription
      setText(elementById('follow'), 'Stop')
    } catch (error) {
      this.#showState(this.#messageFor(error), 'bad')
    }
  }

  async stop(): Promise<void> {
    const subscription = this.#subscription
    this.#subscription = undefined
    setText(elementById('follow'), 'Follow')
    if (!subscription) return
    this.#showState('', '')
    await subscription.close()
  }

  /** Reconnects with the current token. */
  async reconnect(): Promise<void> {
    const isFollowing = this.#subscription !== undefined
    await this.stop()
    await this.#client?.close()
    this.#client = undefined
    if (isFollowing) this.follow()
  }

  #ended(subscription: Subscription, error: unknown): void {
    if (this.#subscription !== subscription) return
    this.#subscription = undefined
    setText(elementById('follow'), 'Follow')
    this.#showState(`Stopped: ${this.#messageFor(error)}`, 'bad')
    this.#askForToken(error)
  }

  async #publish(): Promise<void> {
    const result = elementById('result')
    const channel = input('channel').value
    const button = elementById<HTMLButtonElement>('publish')
    if (channel === '' || (input('match').value === 'pattern' && channel.includes('*'))) {
      setMessage(result, channel === '' ? 'Enter a channel first.' : 'Enter a channel, not a pattern.', 'bad')
      input('channel').focus()
      return
    }
    button.disabled = true
    const startMs = performance.now()
    try {
      const { message_id: id, copies } = await this.#connect().publishText(channel, messageOf(input('message').value))
      const ms = Math.round(performance.now() - startMs)
      const holders = `${copies} ${copies === 1 ? 'node holds' : 'nodes hold'}`
      setMessage(result, `Published in ${ms} ms; ${holders} it. `, 'good')
      result.append(el('code', {}, id))
    } catch (error) {
      const why = error instanceof SyntaxError ? `invalid JSON: ${error.message}` : this.#messageFor(error)
      setMessage(result, `Not published: ${why}`, 'bad')
      this.#askForToken(error)
    } finally {
      button.disabled = false
    }
  }

  #askForToken(error: unknown): void {
    if (error instanceof RefusedError && (error.status === 401 || error.status === 403))
      this.#token.ask(this.#messageFor(error))
  }

  #showState(text: string, tone: Tone): void {
    setMessage(elementById('follow-news'), text, tone)
  }

  #messageFor(error: unknown): string {
    // The port of --admin-listen has no bus.
    if (error instanceof RefusedError && error.code === 'not_found') {
      const { report, url } = this.#poller.listening
      const bus = report?.status.members.find(({ self }) => self)?.url ?? url
      return `this address only shows the status; open the page at ${bus} for this.`
    }
    if (error instanceof RefusedError) return `${error.status} ${error.code}: ${error.message}`
    return error instanceof Error ? error.message : String(error)
  }

  /** Returns the client for the current database and token. */
  #connect(): Client {
    const database = input('database').value || 'main'
    const token = this.#token.value
    const key = JSON.stringify([database, token])
    if (this.#client && key === this.#clientKey) return this.#client
    void this.#client?.close()
    this.#client = connect({
      servers: this.#poller.responding,
      database,
      publishMs,
      checkMs: 5000,
      ...(token !== '' && { token }),
    })
    this.#clientKey = key
    return this.#client
  }
}

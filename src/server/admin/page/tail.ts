// The part of the status page that shows the messages of a channel as they arrive.
import { type Client, connect, RefusedError } from '../../../sdk/client/browser.js'
import type { BusEvent, SubscriptionStatus } from '../../../sdk/client/public.js'
import { el, elementById, setMessage } from './dom.js'
import { bytes, escapeInvisible } from './format.js'
import type { Poller } from './poller.js'
import type { TokenBox } from './token.js'

/** The maximum number of messages that the list shows. */
const maxLines = 200
/** The maximum number of characters that are shown of each message. */
const maxLetters = 2000
/** The interval at which the status page redraws its list of live messages. */
const showMs = 150

export interface Followed {
  readonly tenant: string
  readonly name: string
  readonly isPattern: boolean
}

const truncate = (text: string): string =>
  text.length <= maxLetters ? text : `${text.slice(0, maxLetters)} … (${bytes(text.length)} in total)`

/**
 * Removes the message id from a message's JSON before it is displayed, because the id is long and of no use to the
 * reader.
 */
const formatContent = (text: string, id: string): string =>
  text
    .replace(`"message_id":"${id}"`, '')
    .replace(/^\{\s*,/, '{')
    .replace(/,\s*\}$/, '}')

/** Shows the size of a binary message, and as much of it in hexadecimal as fits into a line. */
const formatBytes = (message: Uint8Array): string => {
  const shown = message.subarray(0, maxLetters / 4)
  const hex = Array.from(shown, (byte) => byte.toString(16).padStart(2, '0')).join(' ')
  return `binary, ${bytes(message.length)}: ${hex}${shown.length < message.length ? ' …' : ''}`
}

/** An event with the time of its arrival, which is undefined for a replayed one. Messages have no time of their own. */
interface Line {
  readonly event: BusEvent
  readonly arrived: Date | undefined
}

/** Draws one message or gap of the live list. `withChannel` adds the channel's name, which a pattern needs. */
const renderLine = ({ event, arrived }: Line, withChannel: boolean): HTMLElement => {
  if (event.type === 'gap') return el('li', { class: 'warn' }, `Gap: messages were missed (${event.reason}).`)
  const names = withChannel ? `${(event.channels ?? [event.channel]).join(', ')}  ` : ''
  const { message } = event
  const content = message instanceof Uint8Array ? formatBytes(message) : formatContent(event.text ?? '', event.id)
  const text = escapeInvisible(truncate(`${names}${content}`))
  const time = el('time', {}, arrived?.toLocaleTimeString('en-GB') ?? 'earlier')
  return el('li', {}, time, el('bdi', { dir: 'ltr' }, text))
}

/** Follows a channel or a pattern, and shows its messages, newest first. The client library does the failover. */
export class Tail {
  readonly #name = elementById<HTMLInputElement>('channel')
  readonly #tenant = elementById<HTMLInputElement>('tenant')
  readonly #stop = elementById('stop')
  readonly #list = elementById('tail')
  readonly #notice = elementById('follow-news')
  #client: Client | undefined
  #waiting: Line[] = []
  #isLive = false

  constructor(
    private readonly poller: Poller,
    private readonly token: TokenBox,
  ) {
    this.#stop.addEventListener('click', () => this.stop())
    elementById('follow-form').addEventListener('submit', (event) => {
      event.preventDefault()
      this.follow({ tenant: this.#tenant.value, name: this.#name.value, isPattern: this.#name.value.includes('*') })
    })
  }

  /**
   * Subscribes to a channel or a pattern. The list begins with the channel's recent messages or, for a pattern, with
   * the newest message of each channel.
   */
  follow({ tenant, name, isPattern }: Followed): void {
    this.stop()
    this.#name.value = escapeInvisible(name)
    this.#tenant.value = tenant
    this.#list.hidden = false
    this.#stop.hidden = false
    this.#list.scrollIntoView({ block: 'nearest' })
    setMessage(this.#notice, 'Connecting…')
    const token = this.token.value
    try {
      this.#client = connect({ servers: this.poller.responding, tenant, pingIntervalMs: 5000, ...(token && { token }) })
      this.#client.subscribe(isPattern ? { patterns: name } : name, (event) => this.#add(event, isPattern), {
        from: isPattern ? 'last' : 'last:20',
        text: true,
        onCaughtUp: () => {
          this.#isLive = true
        },
        onError: (error) => this.#fail(error),
        onStatus: (status) => this.#showStatus(status),
      })
    } catch (error) {
      this.#fail(error)
    }
  }

  /** Unsubscribes, and clears and hides the list of messages. */
  stop(): void {
    void this.#client?.close()
    this.#client = undefined
    this.#waiting = []
    this.#isLive = false
    this.#list.replaceChildren()
    this.#list.hidden = true
    this.#stop.hidden = true
    setMessage(this.#notice, '')
  }

  /** Queues an event for the next redraw, which happens at most every `showMs`. */
  #add(event: BusEvent, withChannel: boolean): void {
    if (this.#waiting.length === 0) setTimeout(() => this.#show(withChannel), showMs)
    this.#waiting.push({ event, arrived: this.#isLive ? new Date() : undefined })
    if (this.#waiting.length > maxLines) this.#waiting.shift()
  }

  /** Puts the queued events at the top of the list, and drops the oldest lines beyond `maxLines`. */
  #show(withChannel: boolean): void {
    const lines = this.#waiting.splice(0).map((line) => renderLine(line, withChannel))
    this.#list.prepend(...lines.reverse())
    while (this.#list.children.length > maxLines) this.#list.lastElementChild?.remove()
  }

  #showStatus(status: SubscriptionStatus): void {
    if (status.type === 'connected')
      setMessage(this.#notice, `Connected to ${this.poller.nameOf(status.server)}`, 'good')
    else if (status.type === 'waiting') setMessage(this.#notice, `${status.reason}; trying another node`, 'warn')
  }

  /** Shows why the subscription has ended, and asks for a token if access was refused. */
  #fail(error: unknown): void {
    const why = this.#describeError(error)
    setMessage(this.#notice, `Stopped: ${why}`, 'bad')
    const needsToken = error instanceof RefusedError && (error.status === 401 || error.status === 403)
    if (needsToken) this.token.prompt(why)
  }

  /** Returns the text that the page shows for an error of the subscription. */
  #describeError(error: unknown): string {
    if (!(error instanceof RefusedError)) return error instanceof Error ? error.message : String(error)
    if (error.code !== 'not_found') return `${error.status} ${error.code}: ${error.message}`
    // The page was opened on the admin port (`--admin-listen`), which serves no messages, so point the user to the
    // client port.
    const { report, url } = this.poller.primarySource
    const bus = report?.status.members.find(({ self }) => self)?.url ?? url
    return `the admin port does not serve messages. Open this page at ${bus} instead.`
  }
}

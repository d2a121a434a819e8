import { type Client, connect } from '../../client/browser.js'
import type { Event, Status } from '../../client/public.js'
import { el, setMessage, setText } from './dom.js'
import { duration, type Tone } from './format.js'

export interface PersonOptions {
  readonly name: string
  readonly colour: number
  /** Node to start with. After a failure, the client continues at another one. */
  readonly server: string
  readonly database: string
  readonly channel: string
  readonly token: string
  readonly nameOf: (server: string) => string
  /** Stops a node. Only a trial cluster on this machine offers it. */
  readonly stopNode: ((name: string) => Promise<void>) | undefined
  /** Called after each change of `sent` or `received`. */
  readonly changed: () => void
}

const linesMax = 200

/** One side of the chat, with a client of its own. */
export class Person {
  readonly root: HTMLElement
  /** Ids of the messages that this person published and received. */
  readonly sent: string[] = []
  readonly received: string[] = []
  readonly #options: PersonOptions
  readonly #client: Client
  readonly #state = el('p', { role: 'status' }, 'Connecting…')
  readonly #stop = el('button', { type: 'button', class: 'stop', hidden: true })
  readonly #messages: HTMLElement
  #lostAtMs: number | undefined
  #server: string | undefined

  constructor(options: PersonOptions) {
    const { name, colour, server, database, channel, token } = options
    this.#options = options
    this.#messages = el('ol', { class: 'messages', tabindex: 0, 'aria-label': `Messages that ${name} sees` })
    const text = el('input', { 'aria-label': `Message from ${name}`, placeholder: `Write as ${name}`, maxlength: 2000 })
    text.autocomplete = 'off'
    const form = el('form', { class: 'writing' }, text, el('button', { class: 'main' }, 'Send'))
    form.addEventListener('submit', (event) => {
      event.preventDefault()
      if (text.value.trim() !== '') void this.say(text.value.trim())
      text.value = ''
    })
    this.#stop.addEventListener('click', () => void this.#stopNode())
    const avatar = el('span', { class: `avatar c${colour}`, 'aria-hidden': 'true' }, name.charAt(0))
    const head = el('div', { class: 'person-head' }, avatar, el('div', {}, el('h3', {}, name), this.#state), this.#stop)
    this.root = el('section', { class: 'card person', 'aria-label': name }, head, this.#messages, form)
    // Short checks find a node that hangs after a few seconds.
    this.#client = connect({
      ...{ servers: [server], database, transport: 'sse', lookMs: 3000 },
      ...(token === '' ? {} : { token }),
    })
    const onStatus = (status: Status): void => this.#showStatus(status)
    const { done } = this.#client.subscribe(channel, (event) => this.#receive(event), { from: 'earliest', onStatus })
    done.catch((error) => this.#showState(`Refused: ${error.message}`, 'bad'))
  }

  /** Publishes a message. The client repeats it at other nodes until one has acknowledged it. */
  async say(text: string): Promise<void> {
    const { name, channel, changed } = this.#options
    try {
      const { message_id: id } = await this.#client.publish(channel, { name, text })
      this.sent.push(id)
      changed()
    } catch (error) {
      this.#note(`Not sent: ${error instanceof Error ? error.message : error}`)
    }
  }

  #receive(event: Event): void {
    if (event.type === 'gap') {
      this.#note(`Messages are missing here: ${event.reason}`)
      return
    }
    const { name, text } = event.message as { readonly name?: unknown; readonly text?: unknown }
    const isOwn = name === this.#options.name
    const words = String(text ?? JSON.stringify(event.message))
    this.#add(el('li', isOwn ? { class: 'own' } : {}, ...(isOwn ? [] : [el('small', {}, String(name ?? ''))]), words))
    this.received.push(event.id)
    this.#options.changed()
  }

  #showStatus(status: Status): void {
    const name = this.#options.nameOf(status.server)
    if (status.type === 'waiting') {
      this.#lostAtMs ??= performance.now()
      this.#showState(`${name} does not respond. Trying another node…`, 'warn')
      return
    }
    const left = this.#server
    this.#server = status.server
    if (left === undefined || left === status.server) this.#showState(`Connected to ${name}`, 'good')
    else this.#showMove(this.#options.nameOf(left), name)
    this.#lostAtMs = undefined
    this.#stop.hidden = this.#options.stopNode === undefined
    this.#stop.disabled = false
    setText(this.#stop, `Stop ${name}`)
  }

  #showMove(from: string, to: string): void {
    const ms = this.#lostAtMs === undefined ? 0 : performance.now() - this.#lostAtMs
    this.#showState(`Continued at ${to}${ms > 0 ? ` after ${duration(ms)}` : ''}`, 'good')
    this.#note(`${from} → ${to}`)
  }

  async #stopNode(): Promise<void> {
    if (this.#server === undefined) return
    this.#stop.disabled = true
    try {
      await this.#options.stopNode?.(this.#options.nameOf(this.#server))
    } catch (error) {
      this.#note(error instanceof Error ? error.message : String(error))
      this.#stop.disabled = false
    }
  }

  #note(text: string): void {
    this.#add(el('li', { class: 'note' }, text))
  }

  #add(item: HTMLElement): void {
    this.#messages.append(item)
    while (this.#messages.children.length > linesMax) this.#messages.firstElementChild?.remove()
    this.#messages.scrollTop = this.#messages.scrollHeight
  }

  #showState(text: string, tone: Tone): void {
    setMessage(this.#state, text, tone)
  }
}

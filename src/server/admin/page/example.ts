// The script of the example page at `/example`: a chat between Ann and Ben, who use the client library at different
// nodes. In a trial cluster, buttons stop nodes, and the page shows that no message is lost or duplicated.
// example-response.ts adds a streamed response.
import { type Client, connect } from '../../../sdk/client/browser.js'
import type { BusEvent, Presence, SubscriptionStatus } from '../../../sdk/client/public.js'
import { browserPorts, el, elementById, setMessage, setText, showChildren } from './dom.js'
import { ResponseDemo } from './example-response.js'
import { home, isTrial, StopButtons } from './example-trial.js'
import { describeTally, duration, phases } from './format.js'
import { createModel, type NodeModel } from './model.js'
import { Poller, unreachable } from './poller.js'
import { readStoredToken } from './token.js'

const query = new URLSearchParams(location.search)
const tenant = query.get('tenant') ?? 'main'
/** The default is a name that an application on the same cluster is unlikely to use. */
const channel = query.get('channel') ?? 'demo'
const token = readStoredToken()

const maxLines = 200
/** A message that is not stored within this time is shown as a draft. */
const showDraftMs = 500
/** The chat follows new messages while it is scrolled to within this many pixels of its end. */
const endPixels = 8

/**
 * How long a person is shown as typing after one signal. While the person types, the signal is repeated after half of
 * this time.
 */
const typingMs = 4000

/**
 * The line under one person's chat that shows who is online and who is typing. The line stays empty if the cluster
 * denies access to the presence and typing channels.
 */
class PresenceLine {
  readonly root = el('p', { class: 'company hint' })
  /** For each person who is typing, the timer that ends the indication. */
  readonly #typing = new Map<string, ReturnType<typeof setTimeout>>()
  readonly #room: Presence
  #signalledMs = Number.NEGATIVE_INFINITY

  constructor(
    private readonly client: Client,
    private readonly name: string,
  ) {
    const onError = (): void => {}
    this.#room = client.presence(channel, { member: name, onChange: () => this.#show(), onError })
    client.subscribe(`typing:${channel}`, ({ message }) => message && this.#startedTyping(String(message['name'])), {
      onError,
    })
  }

  /** Tells the other chat users that this person is typing. */
  signal(): void {
    const { client, name } = this
    if (performance.now() < this.#signalledMs + typingMs / 2) return
    this.#signalledMs = performance.now()
    client.publish(`typing:${channel}`, { name }, { ttlMs: typingMs, timeoutMs: typingMs }).catch(() => {})
  }

  /**
   * Stops showing that a person is typing, because the person's message has arrived or the typing signal has expired.
   */
  stoppedTyping(name: string): void {
    if (name === this.name) this.#signalledMs = Number.NEGATIVE_INFINITY
    clearTimeout(this.#typing.get(name))
    if (this.#typing.delete(name)) this.#show()
  }

  /** Shows that another person is typing, until the signal expires. */
  #startedTyping(name: string): void {
    if (name === this.name) return
    clearTimeout(this.#typing.get(name))
    this.#typing.set(
      name,
      setTimeout(() => this.stoppedTyping(name), typingMs),
    )
    this.#show()
  }

  /** Redraws the line with the people who are online and those who are typing. */
  #show(): void {
    const { members, count } = this.#room
    const online = count === 0 ? [] : [`Online: ${members.map(({ id }) => id).join(', ') || count}`]
    const typing = [...this.#typing.keys()].map((name) => `${name} is typing…`)
    setText(this.root, [...online, ...typing].join(' · '))
  }
}

/** One of the two users in the example chat. Each has its own instance of the client library. */
class Person {
  readonly root: HTMLElement
  /** Ids of the messages that this person published and received. */
  readonly sent: string[] = []
  readonly received: string[] = []
  readonly #name: string
  readonly #client: Client
  readonly #state = el('p', { class: 'hint', role: 'status' }, 'Connecting…')
  readonly #stop = stopButtons.create((problem) => this.#addNotice(problem))
  readonly #messages: HTMLElement
  readonly #presenceLine: PresenceLine
  #lostAtMs: number | undefined
  #server: string | undefined

  /**
   * Creates one side of the chat, which first connects to the node `server`. If that node fails, the client fails over
   * to another.
   */
  constructor(name: string, server: string) {
    this.#name = name
    this.#messages = el('ol', { class: 'messages', tabindex: 0, 'aria-label': `Messages that ${name} sees` })
    const text = el('input', { 'aria-label': `Message from ${name}`, placeholder: `Type as ${name}`, maxlength: 2000 })
    text.autocomplete = 'off'
    text.className = 'grow'
    const form = el('form', { class: 'writing' }, text, el('button', { class: 'main' }, 'Send'))
    form.addEventListener('submit', (event) => {
      event.preventDefault()
      if (text.value.trim() !== '') void this.say(text.value.trim())
      text.value = ''
    })

    const avatar = el('span', { class: 'avatar', 'aria-hidden': 'true' }, name.charAt(0))
    const title = el('div', { class: 'grow' }, el('h3', {}, name), this.#state)
    const head = el('div', { class: 'person-head' }, avatar, title, this.#stop.root)

    this.#client = connect({ servers: [server], tenant, ...(token && { token }) })
    this.#presenceLine = new PresenceLine(this.#client, name)
    text.addEventListener('input', () => this.#presenceLine.signal())
    const parts = [head, this.#stop.obstacle, this.#messages, this.#presenceLine.root, form]
    this.root = el('section', { class: 'card person', 'aria-label': name }, ...parts)

    const onStatus = (status: SubscriptionStatus): void => this.#showStatus(status)
    const { done } = this.#client.subscribe(channel, (event) => this.#receive(event), {
      from: `last:${maxLines}`,
      onStatus,
    })
    done.catch((error) => setMessage(this.#state, `Refused: ${error.message}`, 'bad'))
  }

  /** Publishes a chat message. The client retries at other nodes until one of them acknowledges the message. */
  async say(text: string): Promise<void> {
    // The text stays on the screen until it is stored, so that an outage does not take it away from the user.
    const draft = el('li', { class: 'own unsent' }, el('small', {}, 'Sending…'), text)
    const timer = setTimeout(() => this.#add(draft), showDraftMs)
    try {
      const { id } = await this.#client.publish(channel, { name: this.#name, text })
      draft.remove()
      this.sent.push(id)
      showTally()
    } catch (error) {
      draft.firstElementChild?.replaceChildren(`Not confirmed: ${error instanceof Error ? error.message : error}`)
      if (!draft.isConnected) this.#add(draft)
    }
    clearTimeout(timer)
  }

  /** Adds a received message, or a note about a gap, to this person's chat. */
  #receive(event: BusEvent): void {
    if (event.type === 'gap') {
      this.#addNotice(`Gap: messages were missed (${event.reason})`)
      return
    }
    const { name, text } = event.message as { readonly name?: unknown; readonly text?: unknown }
    this.#presenceLine.stoppedTyping(String(name))
    const isOwn = name === this.#name
    const words = String(text ?? JSON.stringify(event.message))
    const author = isOwn ? [] : [el('small', {}, String(name ?? ''))]
    this.#add(el('li', isOwn ? { class: 'own' } : {}, ...author, words))
    this.received.push(event.id)
    showTally()
  }

  /** Shows to which node this person is connected, and labels the button that stops that node. */
  #showStatus(status: SubscriptionStatus): void {
    if (status.type === 'ended') return
    const name = poller.nameOf(status.server)
    if (status.type === 'waiting') {
      this.#lostAtMs ??= performance.now()
      setMessage(this.#state, `${name} is not responding. Trying another node…`, 'warn')
      return
    }
    const previousServer = this.#server
    this.#server = status.server
    if (previousServer === undefined || previousServer === status.server)
      setMessage(this.#state, `Connected to ${name}`, 'good')
    else this.#showMove(poller.nameOf(previousServer), name)
    this.#lostAtMs = undefined
    this.#stop.setTarget(name)
  }

  #showMove(from: string, to: string): void {
    const ms = this.#lostAtMs === undefined ? 0 : performance.now() - this.#lostAtMs
    setMessage(this.#state, `Reconnected to ${to}${ms > 0 ? ` in ${duration(ms)}` : ''}`, 'good')
    this.#addNotice(`Switched from ${from} to ${to}`)
  }

  #addNotice(text: string): void {
    this.#add(el('li', { class: 'note' }, text))
  }

  /** Appends a line to the chat, drops the oldest lines beyond `maxLines`, and scrolls on if it was at its end. */
  #add(item: HTMLElement): void {
    const { scrollHeight, scrollTop, clientHeight } = this.#messages
    const wasAtEnd = scrollHeight - scrollTop - clientHeight <= endPixels
    this.#messages.append(item)
    while (this.#messages.children.length > maxLines) this.#messages.firstElementChild?.remove()
    if (wasAtEnd) this.#messages.scrollTop = this.#messages.scrollHeight
  }
}

/**
 * How long the page waits for a second node to join the cluster. After that, both chat users, Ann and Ben, connect to
 * the same node.
 */
const secondNodeMs = 1500
/** How long the page waits for a second node that has joined, but is slow to respond or to become ready. */
const slowNodeMs = 15_000
const writeEveryMs = 500

const people: Person[] = []
const stopButtons = new StopButtons()

const invite = (name: string, server: string): void => {
  const person = new Person(name, server)
  people.push(person)
  elementById('people').append(person.root)
}

const showTally = (): void => {
  const sent = people.flatMap((person) => person.sent)
  const { text, tone } = describeTally({ sent, received: people.map(({ received }) => received) })
  if (text !== '') setMessage(elementById('summary'), text, tone)
}

const drawNode = ({ name, phase }: NodeModel): Element =>
  el('li', { 'data-key': name, class: phases[phase].tone }, el('bdi', {}, name), el('span', {}, phases[phase].is))

const startMs = performance.now()

/**
 * Creates the two chat users once their nodes are known. Ben uses the first other node that is ready, and Ann the node
 * that served the page. In a trial cluster, Ann prefers a third node, because the page's node cannot be stopped.
 */
const addPeople = (): void => {
  const [first, ...others] = poller.sources
  if (people.length > 0 || !first?.report) return
  const [second, third] = others.filter(({ report, silence }) => report?.status.ready && silence === undefined)
  const isPending = others.some(({ refused, silence }) => !refused && silence !== unreachable)
  const waitMs = isPending ? slowNodeMs : secondNodeMs
  if (!second && performance.now() - startMs < waitMs) return
  const isAnyUnknown = others.some(({ report, refused, silence }) => !report && !refused && silence !== unreachable)
  if (isTrial && !third && isAnyUnknown && performance.now() - startMs < slowNodeMs) return

  invite('Ann', isTrial && third ? third.url : home)
  invite('Ben', second?.url ?? home)
  if (isTrial) void new ResponseDemo(second?.url ?? home, poller, stopButtons).resume()
  elementById('apart').hidden = !second
  elementById('together').hidden = Boolean(second)
}

const poller: Poller = new Poller(
  browserPorts(() => token),
  home,
  () => {
    addPeople()
    const { nodes } = createModel(poller)
    showChildren(elementById('nodes'), nodes.map(drawNode))
    stopButtons.update(nodes, poller.nameOf(home))
    if (people.length > 0 || !poller.primarySource.refused) return
    const advice = 'This cluster needs a token. Enter it on the status page in this tab, then come back.'
    setMessage(elementById('summary'), advice, 'warn')
  },
)

const auto = elementById('auto')
let timer: ReturnType<typeof setInterval> | undefined
let written = 0
const writeNext = (): void => {
  const person = people[written % 2]
  written++
  void person?.say(`Message ${written}`)
}
auto.addEventListener('click', () => {
  clearInterval(timer)
  timer = timer === undefined ? setInterval(writeNext, writeEveryMs) : undefined
  auto.setAttribute('aria-pressed', String(timer !== undefined))
})

/** Escapes text so that it can stand in a string literal inside a page's `<script>` element. */
const escapeForScript = (text: string): string =>
  JSON.stringify(text).slice(1, -1).replaceAll("'", "\\'").replaceAll('<', '\\u003c')

const inTenant = tenant === 'main' ? '' : `, tenant: '${escapeForScript(tenant)}'`
const source = `<!doctype html>
<title>Chat</title>
<ol></ol>
<form><input autofocus> <button>Send</button></form>
<script type="module">
  import { connect } from '${home}/carillon.js'

  const bus = connect({ servers: ['${home}']${inTenant} })
  const [list, form, input] = document.querySelectorAll('ol, form, input')

  bus.subscribe('${escapeForScript(channel)}', (event) => {
    if (event.type !== 'message') return
    list.append(Object.assign(document.createElement('li'), { textContent: event.message.text }))
  }, { from: 'earliest' })
  form.onsubmit = (event) => {
    event.preventDefault()
    bus.publish('${escapeForScript(channel)}', { name: 'My page', text: input.value }).catch(alert)
    input.value = ''
  }
</script>
`
setText(elementById('source'), source)
elementById('copy').addEventListener('click', async () => {
  // `navigator.clipboard` exists only on localhost and over HTTPS. Elsewhere, select the text so that the user can copy
  // it.
  const isCopied = await navigator.clipboard?.writeText(source).then(
    () => true,
    () => false,
  )
  if (!isCopied) getSelection()?.selectAllChildren(elementById('source'))
  setText(elementById('copied'), isCopied ? 'Copied.' : 'Selected: press Ctrl+C.')
})

// The example page's streamed response. The trial cluster writes it, so it goes on while the page reloads. The page's
// only state is the id of the response, in the fragment of its URL.
import { type Client, type ConnectionStatus, connect } from '../../../sdk/client/browser.js'
import { readStream } from '../../../sdk/streams/read.js'
import { elementById, onClick, setDisabled, setMessage, setText } from './dom.js'
import { type StopButton, type StopButtons, sendTrialRequest } from './example-trial.js'
import type { Poller } from './poller.js'
import { readStoredToken } from './token.js'

const fragmentPrefix = '#response-'

const toChannel = (id: string): string => `response:demo:${id}`

export class ResponseDemo {
  readonly #text = elementById('response')
  readonly #state = elementById('response-state')
  readonly #requestButton = elementById<HTMLButtonElement>('ask')
  readonly #reload = elementById<HTMLButtonElement>('reload')
  readonly #stop: StopButton
  readonly #client: Client
  /** The name of the node from which the page last read the current response. */
  #node: string | undefined
  /** What the current response has survived. */
  #survived = new Set<string>()

  /** Creates the demo, which first reads from the node `server`. */
  constructor(
    server: string,
    private readonly poller: Poller,
    stopButtons: StopButtons,
  ) {
    const token = readStoredToken()
    this.#client = connect({ servers: [server], ...(token && { token }) })
    this.#client.onStatus((status) => this.#showStatus(status))
    this.#stop = stopButtons.create((problem) => setMessage(this.#state, problem, 'bad'))
    elementById('response-buttons').append(this.#stop.root)
    elementById('response-buttons').parentElement?.after(this.#stop.obstacle)

    setDisabled(this.#requestButton, false)
    onClick(this.#requestButton, () => void this.#request())
    onClick(this.#reload, () => location.reload())
  }

  /** Shows the response that the page was reading before it was reloaded, if there is one. */
  async resume(): Promise<void> {
    if (!location.hash.startsWith(fragmentPrefix)) return
    const id = location.hash.slice(fragmentPrefix.length)
    elementById('assistant').scrollIntoView({ block: 'center' })
    setDisabled(this.#requestButton, true)
    const retained = await this.#client.history(toChannel(id), { from: 'last' }).catch(() => undefined)
    if (retained?.messages.length === 0) {
      this.#showReading(false)
      setMessage(this.#state, 'That response has expired. Ask again.', 'warn')
      return
    }
    this.#survived = new Set(['a reload'])
    await this.#read(id)
  }

  async #request(): Promise<void> {
    const id = Math.random().toString(36).slice(2)
    setDisabled(this.#requestButton, true)
    try {
      await sendTrialRequest('respond', { id })
    } catch (error) {
      setMessage(this.#state, (error as Error).message, 'bad')
      setDisabled(this.#requestButton, false)
      return
    }
    this.#survived = new Set()
    await this.#read(id)
  }

  /** Shows a response from its first word. `readStream` fails if a chunk is missing, and drops a repeated one. */
  async #read(id: string): Promise<void> {
    const text = this.#text
    this.#node = undefined
    setText(text, '')
    this.#showReading(true)
    try {
      const write = (chunk: string): void => {
        // The URL names only a response that has begun, so a reload cannot take a new one for an expired one.
        if (!text.hasChildNodes()) history.replaceState(null, '', `${fragmentPrefix}${id}`)
        text.append(chunk)
      }
      await readStream<string>(this.#client, toChannel(id)).pipeTo(new WritableStream({ write }))
      const survived = this.#survived.size > 0 ? `, after ${[...this.#survived].join(' and ')}` : ''
      setMessage(this.#state, `Complete${survived}. No word is missing or repeated.`, 'good')
    } catch (error) {
      setMessage(this.#state, `Incomplete: ${(error as Error).message}`, 'bad')
    }
    this.#showReading(false)
  }

  #showReading(isReading: boolean): void {
    this.#text.hidden = !isReading && this.#text.textContent === ''
    this.#text.classList.toggle('growing', isReading)
    setDisabled(this.#requestButton, isReading)
    setDisabled(this.#reload, !isReading)
    if (isReading) return
    if (document.activeElement === this.#stop.root) this.#requestButton.focus()
    this.#stop.setTarget(undefined)
  }

  /** Says from which node the page reads, and aims the stop button at that node. */
  #showStatus(status: ConnectionStatus): void {
    const isReading = this.#text.classList.contains('growing')
    if (!isReading || (status.type !== 'connected' && status.type !== 'waiting')) return
    const name = this.poller.nameOf(status.server)
    if (status.type === 'waiting') {
      setMessage(this.#state, `${name} is not responding. Trying another node…`, 'warn')
      return
    }

    if (this.#node !== undefined && this.#node !== name) this.#survived.add('a switch of nodes')
    this.#node = name
    const verb = this.#survived.size > 0 ? 'Resumed' : 'Streaming'
    setMessage(this.#state, `${verb} from ${name}`, 'good')
    this.#stop.setTarget(name)
  }
}

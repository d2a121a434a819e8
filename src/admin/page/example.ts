import type { MemberStatus } from '../../core/protocol.js'
import { browserPorts, el, elementById, Keyed, setMessage, setText, setTone } from './dom.js'
import { Person } from './example-person.js'
import { standingOf, standings } from './format.js'
import { Poller } from './poller.js'
import { tallyOf } from './tally.js'
import { storedToken } from './token.js'

/** How long Ben waits for a second node before he uses the same one as Ann. */
const secondNodeMs = 3000
const writeEveryMs = 500

/** Base URL of the node that served this page. A proxy may add a path. */
const home = new URL('.', location.href).href.replace(/\/+$/, '')
const query = new URLSearchParams(location.search)
const database = query.get('database') ?? 'main'
const channel = query.get('channel') ?? 'chat'
const token = storedToken()

/** The node offers this only in a trial cluster, and only to its own pages. */
const stopNode = async (name: string): Promise<void> => {
  const path = `${home}/example/stop?node=${encodeURIComponent(name)}`
  const response = await fetch(path, { method: 'POST' }).catch(() => undefined)
  if (!response) throw new Error('The node that served this page is starting again. Try again in a moment.')
  if (!response.ok) throw new Error((await response.json()).error.message)
}
const isTrial = document.querySelector('main.trial') !== null

const people: Person[] = []

const invite = (name: string, server: string): void => {
  const person = new Person({
    ...{ name, server, database, channel, token, changed: showTally, colour: people.length },
    nameOf: (url) => poller.nameOf(url),
    stopNode: isTrial ? stopNode : undefined,
  })
  people.push(person)
  elementById('people').append(person.root)
}

const showTally = (): void => {
  const sent = people.flatMap((person) => person.sent)
  const { text, tone } = tallyOf({ sent, received: people.map(({ received }) => received) })
  if (text !== '') setMessage(elementById('summary'), text, tone)
}

const nodes = new Keyed(elementById('nodes'), ({ name }: MemberStatus) =>
  el('li', {}, el('i', { class: 'dot' }), el('bdi', {}, name), el('span')),
)

const showNodes = (): void => {
  const members = [...(poller.listening.report?.status.members ?? [])]
  members.sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }))
  nodes.show(
    members,
    ({ name }) => name,
    (item, member) => {
      const { is, tone } = standings[standingOf(member, undefined)]
      if (item.lastElementChild) setText(item.lastElementChild, is)
      setTone(item, tone)
    },
  )
}

const startMs = performance.now()

/** Ann uses the node that served the page, and Ben another one as soon as one responds. */
const seatPeople = (): void => {
  const [first, ...others] = poller.sources
  if (people.length === 0 && first?.report) invite('Ann', home)
  if (people.length !== 1) return
  const second = others.find(({ report }) => report?.status.ready)
  if (second) invite('Ben', second.url)
  else if (performance.now() - startMs > secondNodeMs) invite('Ben', home)
}

const poller: Poller = new Poller(
  browserPorts(() => token),
  home,
  () => {
    seatPeople()
    showNodes()
    if (people.length > 0 || !poller.listening.refused) return
    const advice = 'This cluster needs a token. Enter it on the status page in this tab, then come back.'
    setMessage(elementById('summary'), advice, 'warn')
  },
)

const auto = elementById('auto')
let timer: ReturnType<typeof setInterval> | undefined
let written = 0
auto.addEventListener('click', () => {
  clearInterval(timer)
  timer =
    timer === undefined
      ? setInterval(() => void people[written++ % 2]?.say(`Message ${written}`), writeEveryMs)
      : undefined
  auto.setAttribute('aria-pressed', String(timer !== undefined))
})

/** Escapes text for a string in the script of a page. */
const escaped = (text: string): string =>
  JSON.stringify(text).slice(1, -1).replaceAll("'", "\\'").replaceAll('<', '\\u003c')

const inDatabase = database === 'main' ? '' : `, database: '${escaped(database)}'`
const source = `<!doctype html>
<title>Chat</title>
<ol></ol>
<form><input autofocus> <button>Send</button></form>
<script type="module">
  import { connect } from '${home}/carillon.js'

  const bus = connect({ servers: ['${home}']${inDatabase} })
  const [list, form, input] = document.querySelectorAll('ol, form, input')

  bus.subscribe('${escaped(channel)}', (event) => {
    if (event.type !== 'message') return
    list.append(Object.assign(document.createElement('li'), { textContent: event.message.text }))
  }, { from: 'earliest' })
  form.onsubmit = (event) => {
    event.preventDefault()
    bus.publish('${escaped(channel)}', { name: 'My page', text: input.value })
    input.value = ''
  }
</script>
`
setText(elementById('source'), source)
elementById('copy').addEventListener('click', async () => {
  // Browsers allow the clipboard only to pages of this machine or over HTTPS.
  const isCopied = await navigator.clipboard?.writeText(source).then(
    () => true,
    () => false,
  )
  if (!isCopied) getSelection()?.selectAllChildren(elementById('source'))
  setText(elementById('copied'), isCopied ? 'Copied.' : 'Selected: press Ctrl+C.')
})

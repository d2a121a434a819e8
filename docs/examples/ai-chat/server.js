// The chat route as a Node.js server of its own, beside a backend in another language. It asks that backend who is
// signed in, and finishes its responses before it exits. Your `chat.js` exports the route's other options.
import { once } from 'node:events'
import { createServer } from 'node:http'
import { pipeline } from 'node:stream/promises'
import { createChatRoute } from 'carillon/ai-sdk'
import { connect } from 'carillon/client'
import { load, respond, save } from './chat.js'

const turns = new Set()
const route = createChatRoute({
  bus: connect({ servers: [`${process.env.CARILLON_SERVER}`], token: process.env.CARILLON_API_KEY, discover: false }),
  async user({ headers }) {
    // Your backend responds with { "id": … }, or with status 401.
    const session = await fetch(`${process.env.BACKEND_URL}/api/me`, {
      headers: { cookie: headers.get('cookie') ?? '' },
    })
    if (session.status === 401) return undefined
    if (!session.ok) throw new Error(`the session check has status ${session.status}`)
    return (await session.json()).id
  },
  load,
  save,
  respond,
  waitUntil(saved) {
    turns.add(saved)
    void saved.then(() => turns.delete(saved))
  },
})

const server = createServer(async (incoming, outgoing) => {
  const { method, url } = incoming
  if (method !== 'GET' && method !== 'POST' && method !== 'DELETE') return void outgoing.writeHead(405).end()
  try {
    const headers = { cookie: incoming.headers.cookie ?? '', 'content-type': incoming.headers['content-type'] ?? '' }
    const init = /** @type {any} */ ({ method, headers, body: method === 'POST' ? incoming : null, duplex: 'half' })
    const response = await route[method](new Request(`http://localhost${url}`, init))
    outgoing.writeHead(response.status, Object.fromEntries(response.headers))
    await pipeline(/** @type {any} */ (response.body ?? []), outgoing)
  } catch (error) {
    console.error(error)
    if (!outgoing.headersSent) outgoing.writeHead(500).end()
  }
}).listen(Number(process.env.PORT ?? 3001), '127.0.0.1', () => console.log(server.address()))

await once(process, 'SIGTERM')
await once(server.close(), 'close')
await Promise.all(turns)
process.exit()

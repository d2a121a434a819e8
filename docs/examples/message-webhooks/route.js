// A webhook route that publishes the valid messages of `inbox:NAME` to `room:NAME`. It needs `standardwebhooks`.
// In Next.js, save it as `app/webhook/route.js`.
import { hash } from 'node:crypto'
import { connect } from 'carillon/client'
import { Webhook } from 'standardwebhooks'

const bus = connect({ servers: ['http://127.0.0.1:7400'], token: process.env.CARILLON_API_KEY })

/** @param {Request} request */
export async function POST(request) {
  const body = await request.text()
  new Webhook(process.env.WEBHOOK_SECRET ?? '').verify(body, Object.fromEntries(request.headers))
  for (const { type, tenant, channel, id, sender, message } of JSON.parse(body).events) {
    if (type !== 'message' || tenant !== 'main') continue
    const isValid = typeof message?.text === 'string' && message.text.length <= 500
    if (!isValid) continue
    const room = channel.replace('inbox:', 'room:')
    await bus.publish(room, { from: sender, text: message.text }, { key: hash('sha256', id) })
  }
  return new Response(null, { status: 204 })
}

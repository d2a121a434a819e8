import { request } from 'undici'
import { http } from './loops.js'

http(async (url, body) => {
  const reply = await request(url, { method: 'POST', headers: { 'content-type': 'application/json' }, body })
  return { status: reply.statusCode, text: await reply.body.text() }
})

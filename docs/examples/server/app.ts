import express from 'express'
import type { Post } from '../messages.js'
import { bus, servers, tokenFor } from './bus.js'
import { login } from './login.js'
import { publishMetrics } from './metrics.js'
import { trackUsers } from './online.js'

export const app = express().use(login, express.json())

app.get('/api/session', (_request, response) => response.json({ user: response.locals.user, servers }))

app.get('/api/token', async (_request, response) => response.type('text').send(await tokenFor(response.locals.user)))

app.post('/api/chat', async (request, response) => {
  const text = request.body?.text
  if (typeof text !== 'string' || !text.trim() || text.length > 500) return response.sendStatus(400)
  const post: Post = { author: response.locals.user, text, sentAt: Date.now() }
  const mentioned = new Set(text.toLowerCase().match(/(?<=@)\w{1,20}/g))
  await bus.publish(['chat', ...[...mentioned].slice(0, 10).map((id) => `user:${id}`)], post)
  response.sendStatus(204)
})

publishMetrics()

trackUsers(async (id) => {
  const post: Post = { author: { id: 'shop', name: 'Shop' }, text: `${id} went offline.`, sentAt: Date.now() }
  await bus.publish('chat', post)
})

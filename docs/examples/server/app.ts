import { RefusedError } from 'carillon/client'
import express from 'express'
import type { Post } from '../messages.js'
import { bus, servers, tokenFor } from './bus.js'
import { login } from './login.js'
import { publishMetrics } from './metrics.js'

export const app = express().use(login, express.json())

app.get('/api/session', (_request, response) => response.json({ user: response.locals.user, servers }))

app.post('/api/token', async (_request, response) => response.type('text').send(await tokenFor(response.locals.user)))

app.post('/api/chat', async (request, response) => {
  const { author, text, key } = request.body ?? {}
  if (author !== response.locals.user.id) return response.sendStatus(401)
  if (typeof key !== 'string' || key.length > 64) return response.sendStatus(400)
  if (typeof text !== 'string' || !text.trim() || text.length > 500) return response.sendStatus(400)
  const post: Post = { author: response.locals.user, text, sentAt: Date.now() }
  const mentioned = new Set(text.toLowerCase().match(/(?<=(?<![\p{L}\d_])@)\w{1,20}/gu))
  const channels = ['chat', ...[...mentioned].map((id) => `user:${id}`)]
  await bus.publish(channels, post, { key: `${post.author.id}:${key}` }).catch((error) => {
    // A conflict means that an earlier attempt was stored, with another `sentAt`.
    if (!(error instanceof RefusedError && error.code === 'key_conflict')) throw error
  })
  response.sendStatus(204)
})

publishMetrics()

bus.watchUsers(async ({ type, user }) => {
  if (type === 'online') return
  const post: Post = { author: { id: 'shop', name: 'Shop' }, text: `${user} went offline.`, sentAt: Date.now() }
  await bus.publish('chat', post)
})

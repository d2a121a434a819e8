import { randomUUID } from 'node:crypto'
import express, { type Request } from 'express'
import type { User } from '../messages.js'
import { bus } from './bus.js'

const sessions = new Map<string, User>()
const sessionOf = (request: Request) => /(?:^|; )session=([\w-]+)/.exec(request.headers.cookie ?? '')?.[1] ?? ''

/** Replace this with your own login: it asks for no password. */
export const login = express.Router()

login.post('/login', express.urlencoded(), (request, response) => {
  const name = String(request.body?.name ?? '')
  // The name becomes part of a token, where a * would grant the channels of other users.
  if (!/^\w{1,20}$/.test(name)) return response.sendStatus(400)
  const session = randomUUID()
  sessions.set(session, { id: name.toLowerCase(), name })
  response.cookie('session', session, { httpOnly: true, sameSite: 'lax' }).redirect('/')
})

async function revokeTokens(userId: string) {
  const { missing, unsaved = [] } = await bus.revoke(userId)
  const unconfirmed = [...missing, ...unsaved]
  if (unconfirmed.length > 0) throw new Error(`the logout of ${userId} was not confirmed by ${unconfirmed}`)
}

login.post('/logout', (request, response) => {
  const user = sessions.get(sessionOf(request))
  sessions.delete(sessionOf(request))
  // The user's tabs must then get new tokens. Those of this browser get none, and show the login form.
  if (user) revokeTokens(user.id).catch(console.error)
  response.clearCookie('session').redirect('/')
})

login.use('/api', (request, response, next) => {
  response.locals.user = sessions.get(sessionOf(request))
  response.set('Cache-Control', 'no-store')
  if (response.locals.user) next()
  else response.sendStatus(401)
})

// An Express route that gives each signed-in user a token for fixed channels.
import { readFileSync } from 'node:fs'
import { signToken } from 'carillon'
import express from 'express'

const secret = readFileSync('jwt-secret', 'utf8')
export const tokens = express.Router()

tokens.post('/api/token', async (_request, response) => {
  const { user } = response.locals // Set by your login middleware.
  if (!user) return void response.sendStatus(401)
  const claims = { sub: user.id, subscribe: [`user:${user.id}`, 'news'] }
  const token = await signToken(claims, secret, { expiresIn: 600 })
  response.set('Cache-Control', 'no-store').type('text').send(token)
})

// The token route in Express, which has its own kind of request, so only the body is passed on. The route is created
// inside the handler, where `user` can see your session.
import { createTokenRoute } from 'carillon/token'
import express from 'express'
import { authorize } from '@/permissions'

export const tokens = express.Router().post('/api/token', express.json({ limit: '2mb' }), async (req, res) => {
  const user = () => res.locals.user?.id // Set by your login middleware.
  const route = createTokenRoute({ secret: process.env.CARILLON_JWT_SECRET ?? '', user, authorize })
  const response = await route(new Request('http://localhost', { method: 'POST', body: JSON.stringify(req.body) }))
  res.status(response.status).json(await response.json())
})

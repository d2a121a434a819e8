// A custom server for Next.js with an embedded node. Run it in place of `next start`.
import { createServer } from 'node:http'
import { createNode } from 'carillon'
import next from 'next'

const app = next({ dev: process.env.NODE_ENV !== 'production' })
await app.prepare()
const { CARILLON_JWT_SECRET: jwtSecret, CARILLON_API_KEY: apiKey } = process.env
const node = await createNode({ auth: 'jwt', jwtSecret, apiKey, trackUsers: true })
const server = createServer(app.getRequestHandler())
node.attach(server)
server.listen(3000, '127.0.0.1')

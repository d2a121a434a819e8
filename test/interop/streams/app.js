// Serves the guide's page and route. `/model` controls the mock model.
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { model } from './model.js'
import { DELETE, GET, POST } from './route.js'

const script = readFileSync(new URL('page.js', import.meta.url))

const serve = (request) => {
  const { pathname, searchParams } = new URL(request.url)
  if (pathname === '/api/chat') return { GET, POST, DELETE }[request.method](request)
  if (pathname === '/page.js') return new Response(script)
  if (pathname === '/model')
    return Response.json(Object.assign(model, { allowed: Number(searchParams.get('allowed')) }))
  return new Response('<main></main><script src="/page.js"></script>', { headers: { 'content-type': 'text/html' } })
}

const server = createServer(async (incoming, outgoing) => {
  const { method, url, headers } = incoming
  const body = method === 'POST' ? incoming : null
  const response = await serve(new Request(`http://app${url}`, { method, headers, body, duplex: 'half' }))
  outgoing.writeHead(response.status, Object.fromEntries(response.headers)).end(await response.text())
})
server.listen(0, '127.0.0.1', () => console.log(`http://127.0.0.1:${server.address().port}`))

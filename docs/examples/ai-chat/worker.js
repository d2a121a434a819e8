// The chat route on Cloudflare Workers. Your `chat.js` exports the route's other options.
//
// A Worker cannot share connections between requests, so each request creates its own client and route. Its `waitUntil`
// lasts only 30 seconds after the response has ended, so `keepOpen` keeps the response open until the answer is saved.
import { createChatRoute } from 'carillon/ai-sdk'
import { connect } from 'carillon/client'
import { load, respond, save, user } from './chat.js'

// biome-ignore lint/style/noDefaultExport: a Worker is the default export
export default {
  /** @type {(request: Request, env: Record<string, string>, ctx: { waitUntil(promise: Promise<unknown>): void }) => Promise<Response>} */
  async fetch(request, env, ctx) {
    const bus = connect({ servers: [`${env.CARILLON_SERVER}`], token: env.CARILLON_API_KEY, discover: false })
    const route = createChatRoute({
      bus,
      user,
      load,
      save,
      respond,
      keepOpen: true,
      waitUntil: (saved) => ctx.waitUntil(saved),
    })
    const { method } = request
    if (method === 'GET' || method === 'POST' || method === 'DELETE') return await route[method](request)
    return new Response(null, { status: 405 })
  },
}

// A tRPC subscription whose event IDs are cursors, so that its client resumes at any of your servers. `bus` is a client
// or an embedded node. Load your data on `start` and on `gap`.
import { initTRPC, tracked } from '@trpc/server'
import type { Bus } from 'carillon'

type Order = { id: number }
type Update = { type: 'start' } | { type: 'gap' } | { type: 'order'; order: Order }

const t = initTRPC.context<{ bus: Bus }>().create()

export const router = t.router({
  orders: t.procedure
    // With Zod: z.object({ lastEventId: z.string().nullish() }).optional()
    .input((input): { lastEventId?: string } => ({ lastEventId: Object(input).lastEventId }))
    .subscription(async function* ({ ctx, input, signal }) {
      const events = ctx.bus.subscribe<Order>('orders', { from: input.lastEventId ?? 'now', signal })
      await events.ready
      // Send a cursor first, so that the client can resume before its first message.
      if (!input.lastEventId) yield tracked<Update>(events.cursor, { type: 'start' })
      for await (const { id, message } of events)
        yield tracked<Update>(id ?? events.cursor, message ? { type: 'order', order: message } : { type: 'gap' })
    }),
})

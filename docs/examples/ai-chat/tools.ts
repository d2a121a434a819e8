// A tool that runs only after the user has approved it.
import { tool } from 'ai'
import { z } from 'zod'
import { refundOrder } from '@/payments'

export const tools = {
  refund: tool({
    description: 'Refund an order',
    inputSchema: z.object({ order: z.string() }),
    execute: ({ order }) =>
      refundOrder(order).catch((error) => {
        console.error(error)
        throw new Error('The refund has failed.') // The user and the model read this text.
      }),
  }),
}

export const toolApproval = { refund: 'user-approval' } as const

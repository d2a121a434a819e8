// The token route for documents. Every member may subscribe, and only editors may publish a caret.
// Never grant `publish: true` here: a member could then publish updates that the backend has not stored.
import { createTokenRoute } from 'carillon/token'
import { findMemberships } from '@/members'
import { currentUser } from '@/session'

export const POST = createTokenRoute({
  secret: process.env.CARILLON_JWT_SECRET ?? '',
  user: async (request) => (await currentUser(request))?.id,
  authorize: async ({ user, channels }) => {
    const ids = channels.flatMap((channel) => /\bdoc:([\w-]+)/.exec(channel)?.[1] ?? [])
    const memberships = await findMemberships(user, ids)
    const grants = memberships.map(({ id, role }) => {
      const carets = role === 'editor' ? [`doc:${id}:carets`] : []
      return { channel: `doc:${id}`, publish: [`doc:${id}:typing`, ...carets], info: { role } }
    })
    return [`user:${user}`, ...grants]
  },
})

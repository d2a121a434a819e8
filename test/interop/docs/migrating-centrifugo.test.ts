// The tokens that docs/guides/mobile.md prints open no private channel of another user, on any front end.
import { test } from 'tap'
import { signToken } from '../../../src/index.js'
import { PlainClient } from '../../support/centrifugo.js'
import { startNode } from '../../support/test-nodes.js'
import { read } from './markdown.js'

const jwtSecret = 'k'.repeat(32)

/** The claims of each new token in the guide's diffs. All are for user 42. */
const printed = [...read('docs/guides/mobile.md').matchAll(/^\+(\{"sub".*)$/gm)].map(([, text = '']) => {
  const { iat: _, exp: __, ...claims } = JSON.parse(text)
  return claims
})

const foreign = ['chat:dialog#41,43', 'chat:#43', 'user:43', 'user:42#43', '$chat:secret', 'chat:$secret', 'chat:staff']

test("the guide's tokens grant their own channels, and no private channel of others", async (t) => {
  const { url } = await startNode(t, { auth: 'jwt', jwtSecret })
  const tokens = await Promise.all(printed.map((claims) => signToken(claims, jwtSecret)))
  t.equal(tokens.length, 2)
  for (const [i, token] of tokens.entries()) {
    const client = await PlainClient.connect(t, url, tokens[0])
    const poll = async (selection: object): Promise<number> => {
      const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
      const body = JSON.stringify({ ...selection, timeout: 0 })
      const response = await fetch(`${url}/main/bus/poll`, { method: 'POST', headers, body })
      await response.text()
      return response.status
    }

    for (const channel of printed[i].subscribe) {
      t.match(await client.call({ subscribe: { channel, token } }), { subscribe: Object }, channel)
      t.equal(await poll({ channels: [channel] }), 200)
    }
    for (const channel of foreign) {
      t.match(await client.call({ subscribe: { channel } }), { error: { code: 103 } }, channel)
      t.match(await client.call({ subscribe: { channel, token } }), { error: { code: 103 } })
      t.match(await client.call({ history: { channel, limit: 1, reverse: true } }), { error: { code: 103 } })
      t.equal(await poll({ channels: [channel] }), 403)
    }
    t.equal(await poll({ patterns: ['chat:*'] }), 403)
  }
})

// Checks what the application's tokens permit.
import { connect } from 'carillon/client'
import { expect, onTestFinished, test } from 'vitest'
import { announceShipment, createToken } from './orders.js'
import { startNode } from './start-node.js'

const jwtSecret = 'a secret that is used only in the tests'

test("a user receives their own messages, and cannot read another user's", async () => {
  const node = await startNode({ listen: '127.0.0.1:0', auth: 'jwt', jwtSecret })
  const browser = connect({ servers: [node.url], token: await createToken('42', jwtSecret) })
  onTestFinished(() => browser.close())

  const received: unknown[] = []
  await browser.subscribe('user:42', ({ message }) => received.push(message)).ready
  await announceShipment(node, '42', 17)
  await expect.poll(() => received).toMatchObject([{ order: 17 }])

  await expect(browser.history('user:43')).rejects.toMatchObject({ code: 'forbidden' })
})

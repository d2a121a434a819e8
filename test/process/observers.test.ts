import { test } from 'tap'
import { freePort, host } from '../support/free-port.js'
import { ProcessCluster, TestProcess } from '../support/node-processes.js'
import { carillon } from '../support/paths.js'
import { ask, hangUp, type Reply } from '../support/request.js'
import { until } from '../support/until.js'

const program = carillon
const memberCount = 3
const countBefore = 20
const countAfter = 20

const observerOf = async (name: string, sources: readonly TestProcess[]): Promise<TestProcess> => {
  const [port, peerPort] = await Promise.all([freePort(), freePort()])
  const observe = sources.map((source) => `${host}:${source.peerPort}`).join(',')
  const args = ['--listen', `${host}:${port}`, '--peer-listen', `${host}:${peerPort}`, '--observe', observe]
  return new TestProcess({
    name,
    port,
    peerPort,
    args: [...args, '--name', name],
    env: { CARILLON_SECRET: 'a secret that only the tests know' },
    program,
  })
}

const publish = (node: TestProcess, n: number): Promise<Reply> =>
  ask(node.url, 'POST', '/main/bus/publish', { channel: 'a', message: { n }, key: `key ${n}` })

/**
 * An observer never passes a publish to a second member. It reports the outcome as unknown, and the key allows a retry.
 */
const publishSurely = async (node: TestProcess, n: number): Promise<Reply> => {
  const reply = await publish(node, n)
  return reply.text.includes('"outcome":"unknown"') ? publishSurely(node, n) : reply
}

interface Batch {
  readonly messages: readonly { readonly message: { readonly n: number; readonly message_id: string } }[]
}

const keptAt = async (node: TestProcess): Promise<readonly string[]> => {
  const request = { channels: ['a'], cursor: 'earliest', limit: 1000, timeout: 0 }
  const batch: Batch = JSON.parse((await ask(node.url, 'POST', '/main/bus/poll', request)).text)
  return batch.messages.map(({ message }) => `${message.n} ${message.message_id}`)
}

test('observers serve clients, and go on when the member that they follow is killed', async (t) => {
  const cluster = await ProcessCluster.launch(memberCount, [], Array<string>(memberCount).fill(program))
  const near = await observerOf('near', cluster.nodes)
  const far = await observerOf('far', [near])
  t.teardown(async () => {
    hangUp()
    await Promise.all([cluster.stop(), near.kill(), far.kill()])
  })
  for (const observer of [near, far]) observer.start()
  for (const observer of [near, far])
    await until(
      `${observer.name} is ready`,
      async () => (await ask(observer.url, 'GET', '/readyz').catch(() => undefined))?.status === 200,
    )

  const first = await publish(far, 0)
  t.match({ ...first, text: JSON.parse(first.text) }, { status: 200, text: { replicas: memberCount } })
  t.equal((await keptAt(far)).length, 1, 'its publisher can read it there')
  for (let n = 1; n < countBefore; n++)
    t.equal((await publish([near, far, ...cluster.nodes][n % 5] ?? near, n)).status, 200)

  const followed = (await near.status())?.observer?.source
  const source = cluster.nodes.find(({ name }) => name === followed)
  t.ok(source, `it follows ${followed}`)
  const publishing = Array.from({ length: countAfter }, (_, i) => publishSurely(i % 2 ? near : far, countBefore + i))
  await source?.kill()
  for (const { status, text } of await Promise.all(publishing)) t.equal(status, 200, text)

  const others = cluster.nodes.filter((node) => node !== source)
  const areTwo = async (): Promise<boolean> => (await Promise.all(others.map((node) => node.joined(2)))).every(Boolean)
  await until('the members go on', areTwo)
  const next = (await near.status())?.observer?.source
  t.not(next, followed, 'it follows another member')
  const [expected = []] = await Promise.all(others.map(keptAt))
  t.equal(expected.length, countBefore + countAfter, 'every message came once')
  for (const node of [near, far])
    t.strictSame(
      await until('all of it', async () => {
        const kept = await keptAt(node)
        return kept.length >= expected.length && kept
      }),
      expected,
      `${node.name} has the same order, with the same ids`,
    )
  t.equal((await others[0]?.status())?.members.length, memberCount, 'observers are no members')
  const newSource = others.find(({ name }) => name === next)
  const known = await until('the new source knows both', async () => {
    const observers = (await newSource?.status())?.observers ?? []
    return observers.length === 2 && observers.every(({ ready }) => ready) && observers
  })
  t.strictSame(
    known.map(({ name, url, ready }) => [name, url, ready]),
    [near, far].map(({ name, url }) => [name, url, true]),
  )
})

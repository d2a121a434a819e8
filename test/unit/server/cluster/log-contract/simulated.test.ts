// Runs the contract of the log on both backends, in virtual time.
import { test } from 'tap'
import { ScriptedJetStreamCluster } from '../../../../scenarios/support/jetstream-cluster.js'
import { ScriptedNetwork } from '../../../../support/scripted-network.js'
import { checkLog } from './contract.js'
import { ofAnotherMesh, ofAStream } from './live.js'
import { fromOf, pageOf, publishedOf, refused, toNewMessages } from './simulated.js'
import { retentionCount, type World } from './world.js'

const names = ['a', 'b', 'c']

/** Actions without a delay would leave no time for waiting requests. */
const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve))

/** The mesh in virtual time, which passes while a request waits. */
const mesh = (): World => {
  const net = new ScriptedNetwork()
  const nodes = net.start(names, { retentionCount })
  const findNode = (node: number) => nodes[node] ?? net.add('none')
  const agreed = () => nodes.every((node) => node.engine.ready && node.view === names.join(''))
  const restart = async (node: number): Promise<void> => {
    await turn()
    const name = names[node] ?? ''
    net.kill(findNode(node))
    nodes[node] = net.add(name, { founder: false, retentionCount })
    for (const other of nodes) net.link(findNode(node), other)
    net.until(agreed)
  }
  return {
    nodes: names.length,
    keepsHistory: false,
    publish: async (node, tenant, requests, minReplicas = 1) => {
      await turn()
      const simulated = findNode(node)
      const publisher = simulated.publish(toNewMessages(tenant, requests), { minReplicas })
      net.until(() => simulated.outcomes.has(publisher))
      return publishedOf(simulated, publisher)
    },
    poll: async (node, tenant, channels, from, limit = 1000) => {
      await turn()
      const simulated = findNode(node)
      const subscriber = simulated.poll(fromOf(from), channels, { tenant, limit })
      net.pass(1)
      const delivery = simulated.deliveries.get(subscriber)
      return delivery ? pageOf(delivery) : refused(simulated.refusals.get(subscriber))
    },
    restart,
    lose: () => restart(0),
    foreign: { cursor: ofAStream(), reason: 'log_replaced' },
  }
}

/** Nodes on a simulated JetStream log. Only the core is real. */
const streams = (): World => {
  const site = new ScriptedJetStreamCluster()
  const jetStreamNodes = names.map((name) => site.start(name, { retentionCount }))
  const jetStreamNodeOf = (node: number) => jetStreamNodes[node] ?? site.start('none')
  return {
    nodes: names.length,
    keepsHistory: true,
    publish: async (node, tenant, requests, minReplicas = 1) => {
      await turn()
      const jetStreamNode = jetStreamNodeOf(node)
      const publisher = jetStreamNode.publish(toNewMessages(tenant, requests), { minReplicas })
      for (let i = 0; i < 200 && !jetStreamNode.outcomes.has(publisher); i++) site.pass(100)
      return publishedOf(jetStreamNode, publisher)
    },
    poll: async (node, tenant, channels, from, limit = 1000) => {
      await turn()
      const jetStreamNode = jetStreamNodeOf(node)
      const subscriber = jetStreamNode.poll(fromOf(from), channels, { tenant, limit })
      for (
        let i = 0;
        i < 50 && !jetStreamNode.deliveries.has(subscriber) && !jetStreamNode.refusals.has(subscriber);
        i++
      )
        site.pass(100)
      const delivery = jetStreamNode.deliveries.get(subscriber)
      return delivery ? pageOf(delivery) : refused(jetStreamNode.refusals.get(subscriber)?.code)
    },
    restart: async (node) => {
      await turn()
      site.nodes.splice(site.nodes.indexOf(jetStreamNodeOf(node)), 1)
      jetStreamNodes[node] = site.start(names[node] ?? '', { retentionCount })
      site.pass(200)
    },
    lose: async () => {
      await turn()
      for (const jetStreamNode of jetStreamNodes) jetStreamNode.cut()
      site.pass(1000)
      for (const jetStreamNode of jetStreamNodes) jetStreamNode.heal()
      site.pass(1000)
    },
    forget: async (tenant) => {
      await turn()
      site.log.stream(tenant).purge(Number.POSITIVE_INFINITY)
    },
    foreign: { cursor: ofAnotherMesh(), reason: 'log_replaced' },
  }
}

test('a simulated mesh meets the contract of the log', (t) => checkLog(t, mesh()))

test('a simulated JetStream meets the contract of the log', (t) => checkLog(t, streams()))

// `carillon remove`: makes a cluster forget nodes that have crashed and will not return.
import type { Command } from 'commander'
import type { Status } from '../../core/status.js'
import { requestAnyNode } from '../../sdk/client/direct-request.js'
import { awaitOutcome, readUserToken, requestCluster } from './client.js'
import { addServerFlags, createCommand, type ServerFlags } from './flags.js'
import { CommandError, print } from './terminal.js'

const fetchStatus = async (servers: readonly string[], timeoutMs: number): Promise<Status> =>
  JSON.parse((await awaitOutcome(requestCluster(servers, timeoutMs))).text)

/**
 * Refuses to remove a node that still responds at its URL. The cluster itself cannot distinguish a partitioned node
 * from a crashed one.
 */
const refuseIfRunning = async ({ id, name, url, state }: Status['members'][number]): Promise<void> => {
  const ownStatus = state === 'alive' || url === '' ? undefined : await fetchStatus([url], 1000).catch(() => undefined)
  if (ownStatus?.id === id)
    throw new CommandError(1, `${name} is running, but partitioned from the cluster: fix the network, or stop the node`)
}

/** Runs `carillon remove`: checks that no named node is merely partitioned, and then removes each from the cluster. */
const remove = async (names: readonly string[], { server, timeout }: ServerFlags): Promise<void> => {
  const { members } = await fetchStatus(server, timeout * 1000)
  await Promise.all(members.filter(({ name }) => names.includes(name)).map(refuseIfRunning))
  for (const name of names) {
    const path = `/cluster/members?name=${encodeURIComponent(name)}`
    const question = { method: 'DELETE', path, token: readUserToken(), timeoutMs: timeout * 1000 }
    await awaitOutcome(requestAnyNode(server, question))
    await print(`${name} was removed. It will rejoin the cluster if it is started again.`)
  }
  if (members.every(({ name, self, state }) => self || state === 'left' || names.includes(name)))
    await print('The remaining node serves again once a second node has joined it.')
}

export const command = (): Command =>
  addServerFlags(createCommand('remove', ['carillon remove node-3', 'carillon remove c --server http://10.0.0.1:7400']))
    .description('Remove a dead node from the cluster. Requires the admin permission.')
    .argument('<name...>', 'node name, as shown by carillon status')
    .action(remove)

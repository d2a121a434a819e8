// Starts Carillon's nodes, and uses them as docs/guides/mobile.md says.
import { ProcessCluster } from '../../support/node-processes.js'
import { askAnew, expectStatus, type Reply } from '../../support/request.js'
import type { Teardown } from '../../support/test-nodes.js'
import { type Cluster, nodeCount, type Position, signJwt, type TokenContent, tokenSecret } from './cluster.js'

const openChannels = ['chat:*', 'presence:*', 'short:*', 'long:*']

export class CarillonCluster implements Cluster {
  readonly path = '/main/connection/websocket'
  readonly ports: readonly number[]
  readonly #backendToken = signJwt({ sub: 'backend', publish: '*', subscribe: '*', revoke: true }, 3600)

  private constructor(private readonly processes: ProcessCluster) {
    this.ports = processes.nodes.map(({ port }) => port)
  }

  static async start(t: Teardown, retentionSeconds: number): Promise<CarillonCluster> {
    const retention = ['--retention-seconds', `${retentionSeconds}`, '--channel-retention', 'short:*=2,long:*=100:1h']
    const flags = ['--auth', 'jwt', '--quorum', '2', ...retention]
    const processes = await ProcessCluster.launch(nodeCount, flags, [], { CARILLON_JWT_SECRET: tokenSecret })
    t.teardown(() => processes.stop())
    return new CarillonCluster(processes)
  }

  createToken({ user, lifetimeSeconds, channel, info, carillonClaims }: TokenContent): string {
    const channels = channel ? [channel] : openChannels
    const claims = { sub: user, info, subscribe: channels, publish: channels, sender: true }
    return signJwt({ ...claims, ...carillonClaims }, lifetimeSeconds)
  }

  async publish(channel: string, message: object, key?: string): Promise<Position | number> {
    const { status, text } = await this.#call('/publish', { channel, message, key })
    return status === 200 ? { offset: 0, epoch: JSON.parse(text).message_id } : status
  }

  async readPosition(channel: string): Promise<Position> {
    const { text } = await expectStatus(this.#call('/poll', { channels: [channel], timeout: 0 }))
    return { offset: 0, epoch: JSON.parse(text).cursor }
  }

  async disconnect(user: string): Promise<void> {
    await expectStatus(this.#call('/revoke', { user }))
  }

  async remove(user: string, channel: string): Promise<void> {
    await expectStatus(this.#call('/revoke', { user, channels: [channel] }))
  }

  async kill(node: number): Promise<void> {
    await this.processes.nodes[node]?.kill()
  }

  #call(path: string, body: object): Promise<Reply> {
    return askAnew(this.ports.at(-1) ?? 0, `/main/bus${path}`, body, this.#backendToken)
  }
}

// The stories. Each runs against both servers, and what its apps see must be equal, except for its `difference`.
// The stories of a group share their clusters and run together, so each has its own channels.
import { setTimeout as sleep } from 'node:timers/promises'
import { maxQuietFloors } from '../../../src/core/log/quiet-floors.js'
import type { Sdk } from './driver.js'
import { readExamplePermissions } from './guide.js'
import type { Stage } from './stage.js'

export interface Story {
  readonly title: string
  /** An SDK whose pinned release lacks the feature. */
  readonly except?: Sdk
  /** The lines whose number or place depends on time, or that only some SDKs add to a difference. */
  readonly ignore?: RegExp
  readonly difference?: Difference
  run(stage: Stage): Promise<void>
}

export interface Difference {
  /** The topic of the row under "Differences from Centrifugo" in docs/guides/mobile.md. */
  readonly row: string
  /** The lines that only Centrifugo's transcript has, and those that only Carillon's has. */
  readonly centrifugo: readonly string[]
  readonly carillon: readonly string[]
}

const messages: readonly Story[] = [
  {
    title: 'an app subscribes, receives, unsubscribes and disconnects',
    async run(stage) {
      const ann = await stage.connect('ann')
      await ann.subscribe('chat:basic')
      await stage.deliver(ann, 'chat:basic', 1)
      await stage.deliver(ann, 'chat:basic', 2)
      await ann.unsubscribe('chat:basic')
      await ann.flush()
      await stage.publish('chat:basic', { n: 3 })
      await ann.flush()
      ann.send({ type: 'disconnect' })
      await ann.waitFor('disconnected')
    },
  },
  {
    title: 'a client publishes to a subscriber at another node',
    difference: {
      row: 'Publisher info',
      centrifugo: ['ann chat:publish publication data={text=grüezi} info={client connInfo={name=Bob} user=bob}'],
      carillon: ['ann chat:publish publication data={text=grüezi} info={user=bob}'],
    },
    async run(stage) {
      const ann = await stage.connect('ann')
      const bob = await stage.connect('bob', { node: 1, connInfo: { name: 'Bob' } })
      await ann.subscribe('chat:publish')
      await bob.call({ type: 'publish', channel: 'chat:publish', data: { text: 'grüezi' } })
      await ann.waitFor('publication')
    },
  },
  {
    title: 'history has the newest messages',
    async run(stage) {
      const ann = await stage.connect('ann')
      await ann.subscribe('chat:history')
      for (const n of [1, 2, 3]) await stage.deliver(ann, 'chat:history', n)
      await ann.call({ type: 'history', channel: 'chat:history', limit: 2, reverse: true })
    },
  },
  {
    title: 'history begins with the oldest message',
    difference: {
      row: 'History',
      centrifugo: ['ann chat:oldest reply publications=[{n=1} {n=2}]'],
      carillon: ['ann chat:oldest reply code=108'],
    },
    async run(stage) {
      const ann = await stage.connect('ann')
      for (const n of [1, 2, 3]) await stage.publish('chat:oldest', { n })
      await ann.call({ type: 'history', channel: 'chat:oldest', limit: 2, reverse: false })
    },
  },
  {
    title: 'a payload has its own message_id',
    difference: {
      row: '`message_id`',
      centrifugo: ['backend chat:own-id published', 'backend chat:own-id published', 'ann chat:own-id reply'],
      carillon: [
        'backend chat:own-id refused 400',
        'backend chat:own-id refused 400',
        'ann chat:own-id reply code=107',
      ],
    },
    async run(stage) {
      const ann = await stage.connect('ann')
      await stage.tryPublish('chat:own-id', { message_id: 7 })
      await stage.tryPublish('chat:own-id', { message_id: 'seven' })
      await ann.call({ type: 'publish', channel: 'chat:own-id', data: { message_id: 'eight' } })
    },
  },
  {
    title: 'an app compares the offsets of its messages',
    difference: {
      row: 'Offsets',
      centrifugo: ['offsets are consecutive'],
      carillon: ['offsets are opaque'],
    },
    async run(stage) {
      const ann = await stage.connect('ann')
      await ann.subscribe('chat:offsets')
      for (const n of [1, 2, 3]) await stage.deliver(ann, 'chat:offsets', n)
      const offsets = ann.events.flatMap(({ offset }) => offset ?? [])
      stage.record(`offsets are ${offsets.join() === '1,2,3' ? 'consecutive' : 'opaque'}`)
    },
  },
  {
    title: 'a publish is repeated with its idempotency key',
    async run(stage) {
      const ann = await stage.connect('ann')
      await ann.subscribe('chat:repeat')
      await stage.tryPublish('chat:repeat', { n: 1 }, 'repeated')
      await stage.tryPublish('chat:repeat', { n: 1 }, 'repeated')
      await stage.deliver(ann, 'chat:repeat', 2)
    },
  },
  {
    title: 'one idempotency key is used for two channels',
    difference: {
      row: 'Idempotency keys',
      centrifugo: ['backend chat:key-2 published'],
      carillon: ['backend chat:key-2 refused 409'],
    },
    async run(stage) {
      await stage.tryPublish('chat:key-1', { n: 1 }, 'shared')
      await stage.tryPublish('chat:key-2', { n: 1 }, 'shared')
    },
  },
]

const recovery: readonly Story[] = [
  {
    title: 'an app recovers at another node what it has missed in each channel',
    async run(stage) {
      const channels = ['chat:missed-1', 'chat:missed-2']
      const ann = await stage.connect('ann')
      for (const channel of channels) await ann.subscribe(channel)
      await stage.deliver(ann, 'chat:missed-1', 1)
      await ann.goOffline()
      for (const channel of channels) for (const n of [2, 3]) await stage.publish(channel, { n })
      ann.goOnline(1)
      for (const channel of channels) await ann.waitFor(`${channel} subscribed recovered`)
      for (const channel of channels) await stage.deliver(ann, channel, 4)
    },
  },
  {
    title: 'a recovery fails if a missed message is no longer retained, and the next one succeeds',
    async run(stage) {
      const ann = await stage.connect('ann')
      await ann.subscribe('short:lost')
      await stage.deliver(ann, 'short:lost', 1)
      await ann.goOffline()
      for (const n of [2, 3, 4, 5]) await stage.publish('short:lost', { n })
      ann.goOnline(1)
      await ann.waitFor('subscribed wasRecovering')
      await ann.goOffline()
      await stage.publish('short:lost', { n: 6 })
      ann.goOnline(2)
      await ann.waitFor('subscribed recovered')
      await stage.deliver(ann, 'short:lost', 7)
    },
  },
  {
    title: 'an app unsubscribes in the handler of a recovered message, and subscribes again later',
    async run(stage) {
      const ann = await stage.connect('ann')
      await ann.subscribe('chat:job')
      await ann.goOffline()
      await stage.publish('chat:job', { isLast: true })
      ann.goOnline(0)
      await ann.waitFor('unsubscribed')
      // The second round trip follows whatever the SDK has sent in response to the node.
      await ann.flush()
      await ann.flush()
      await ann.subscribe('chat:job')
      await stage.deliver(ann, 'chat:job', 1)
    },
  },
  {
    title: 'getState runs at the start, and again after a loss',
    except: 'java',
    async run(stage) {
      const ann = await stage.connect('ann')
      await stage.publish('short:state', { n: 1 })
      await ann.subscribe('short:state', { getState: true })
      await stage.deliver(ann, 'short:state', 2)
      await ann.goOffline()
      for (const n of [3, 4, 5, 6]) await stage.publish('short:state', { n })
      ann.goOnline(1)
      await ann.waitFor('short:state subscribed')
      await stage.deliver(ann, 'short:state', 7)
    },
  },
]

const presence: readonly Story[] = [
  {
    title: 'a member sees another one join and leave',
    async run(stage) {
      const channel = 'presence:room'
      const ann = await stage.connect('ann', { connInfo: { name: 'Ann' } })
      await ann.subscribe(channel, { joinLeave: true })
      await ann.waitFor('join')
      const bob = await stage.connect('bob', { node: 1, connInfo: { name: 'Bob' } })
      await bob.subscribe(channel)
      await ann.waitFor('join')
      await ann.call({ type: 'presence', channel })
      await ann.call({ type: 'presenceStats', channel })
      await bob.unsubscribe(channel)
      await ann.waitFor('leave')
      await ann.call({ type: 'presence', channel })
    },
  },
  {
    title: 'a message is published to a presence channel',
    difference: {
      row: 'Presence channels',
      centrifugo: ['ann presence:talk reply', 'backend presence:talk published'],
      carillon: ['ann presence:talk reply code=107', 'backend presence:talk refused 400'],
    },
    async run(stage) {
      const ann = await stage.connect('ann')
      await stage.tryPublish('presence:talk', { n: 1 })
      await ann.call({ type: 'publish', channel: 'presence:talk', data: { n: 2 } })
    },
  },
  {
    title: 'an app reads the presence of a channel with messages',
    difference: {
      row: 'Presence channels',
      centrifugo: ['ann chat:who reply numClients=1 numUsers=1'],
      carillon: ['ann chat:who reply code=108'],
    },
    async run(stage) {
      const ann = await stage.connect('ann')
      await ann.subscribe('chat:who')
      await ann.call({ type: 'presenceStats', channel: 'chat:who' })
    },
  },
  {
    title: 'an app reads presence without a subscription',
    async run(stage) {
      const ann = await stage.connect('ann')
      await ann.subscribe('presence:outside', { joinLeave: true })
      await ann.waitFor('join')
      const bob = await stage.connect('bob')
      await bob.call({ type: 'presence', channel: 'presence:outside' })
      await bob.call({ type: 'presenceStats', channel: 'presence:outside' })
    },
  },
  {
    title: 'a member disconnects, and then another one joins',
    difference: {
      row: 'Leave after a disconnect',
      centrifugo: ['ann presence:exit leave info={client user=bob}'],
      carillon: ['ann presence:exit leave info={client user=bob}'],
    },
    async run(stage) {
      const channel = 'presence:exit'
      const ann = await stage.connect('ann')
      await ann.subscribe(channel, { joinLeave: true })
      await ann.waitFor('join')
      const bob = await stage.connect('bob')
      await bob.subscribe(channel)
      await ann.waitFor('join')
      bob.send({ type: 'disconnect' })
      await bob.waitFor('disconnected')
      const cy = await stage.connect('cy')
      await cy.subscribe(channel)
      await ann.waitFor('join')
      await ann.waitFor('leave')
    },
  },
  {
    title: 'a user joins with two devices',
    difference: {
      row: 'Several devices',
      centrifugo: ['bob presence:devices reply numClients=3 numUsers=2'],
      carillon: ['bob presence:devices reply numClients=2 numUsers=2'],
    },
    ignore: / join /,
    async run(stage) {
      const channel = 'presence:devices'
      const phone = await stage.connect('phone', { user: 'ann' })
      await phone.subscribe(channel)
      const tablet = await stage.connect('tablet', { user: 'ann' })
      await tablet.subscribe(channel)
      // Both devices are listed by the time that a later member is.
      const bob = await stage.connect('bob')
      await bob.subscribe(channel, { joinLeave: true })
      await bob.waitFor('user=bob')
      await bob.call({ type: 'presenceStats', channel })
    },
  },
  {
    title: 'a subscription token has info',
    difference: {
      row: '`chanInfo`',
      centrifugo: ['ann presence:roles join info={chanInfo={role=host} client connInfo={name=Ann} user=ann}'],
      carillon: ['ann presence:roles join info={client connInfo={role=host} user=ann}'],
    },
    async run(stage) {
      const ann = await stage.connect('ann', { connInfo: { name: 'Ann' }, chanInfo: { role: 'host' } })
      await ann.subscribe('presence:roles', { joinLeave: true, getToken: true })
      await ann.waitFor('join')
    },
  },
]

/** Long enough for a busy machine to use the token before it expires. */
const shortTokenSeconds = 8

const access: readonly Story[] = [
  {
    title: 'a channel is refused without permission',
    async run(stage) {
      const ann = await stage.connect('ann')
      ann.send({ type: 'subscribe', channel: 'private:refused' })
      await ann.waitFor('unsubscribed code=103')
      await ann.call({ type: 'publish', channel: 'private:refused', data: { n: 1 } })
      await ann.call({ type: 'history', channel: 'private:refused', limit: 1, reverse: true })
    },
  },
  {
    title: 'a user-limited channel stays private with the tokens of the migration guide',
    async run(stage) {
      const channel = 'chat:dialog#41,42'
      const member = await stage.connect('member', { user: '42' })
      await member.subscribe(channel, { getToken: true })
      const stranger = await stage.connect('stranger', { user: '43', carillonClaims: readExamplePermissions() })
      stranger.send({ type: 'subscribe', channel })
      await stranger.waitFor('unsubscribed code=103')
      await stage.deliver(member, channel, 1)
    },
  },
  {
    title: 'a stranger with a wildcard in the token subscribes to a user-limited channel',
    difference: {
      row: 'User-limited channels',
      centrifugo: ['stranger chat:pair#41,42 unsubscribed code=103'],
      carillon: ['stranger chat:pair#41,42 subscribed'],
    },
    ignore: / error code=103$/,
    async run(stage) {
      const stranger = await stage.connect('stranger', { user: '43' })
      stranger.send({ type: 'subscribe', channel: 'chat:pair#41,42' })
      await stranger.waitFor(/ (un)?subscribed/)
    },
  },
  {
    title: 'a client publishes where it has a subscription token',
    difference: {
      row: 'Publisher info',
      centrifugo: ['ann private:publish publication data={n=1} info={client user=ann}'],
      carillon: ['ann private:publish publication data={n=1} info={user=ann}'],
    },
    async run(stage) {
      const ann = await stage.connect('ann')
      await ann.subscribe('private:publish', { getToken: true })
      await ann.call({ type: 'publish', channel: 'private:publish', data: { n: 1 } })
      await stage.deliver(ann, 'private:publish', 2)
    },
  },
  {
    title: 'a client publishes where its subscription token does not mention publishing',
    difference: {
      row: 'Publishing as a subscriber',
      centrifugo: ['ann private:reader reply', 'ann private:reader publication data={n=1} info={client user=ann}'],
      carillon: ['ann private:reader reply code=103'],
    },
    async run(stage) {
      const ann = await stage.connect('ann', { carillonClaims: { publish: undefined } })
      await ann.subscribe('private:reader', { getToken: true })
      await ann.call({ type: 'publish', channel: 'private:reader', data: { n: 1 } })
      await stage.deliver(ann, 'private:reader', 2)
    },
  },
  {
    title: 'an anonymous user has the token that the migration guide describes',
    async run(stage) {
      const guest = await stage.connect('guest', { user: '', carillonClaims: { sub: undefined, sender: undefined } })
      await guest.subscribe('private:guest', { getToken: true })
      await stage.deliver(guest, 'private:guest', 1)
    },
  },
  {
    title: 'an anonymous token has an empty user',
    difference: {
      row: 'Anonymous users',
      centrifugo: ['guest connected'],
      carillon: ['guest error code=109', 'guest getToken', 'guest disconnected code=1'],
    },
    async run(stage) {
      const guest = await stage.start('guest', { user: '', isSignedOutLater: true })
      await guest.waitFor(/^(dis)?connected/)
    },
  },
  {
    title: 'a connection token grants no channel',
    async run(stage) {
      const ann = await stage.start('ann', { carillonClaims: { subscribe: undefined, publish: undefined } })
      await ann.waitFor(/^(dis)?connected/)
    },
  },
  {
    title: 'connection tokens are refreshed without an event',
    async run(stage) {
      const ann = await stage.connect('ann', { connectionTokenSeconds: [shortTokenSeconds, shortTokenSeconds] })
      await ann.subscribe('chat:refresh')
      for (const n of [1, 2, 3]) {
        await ann.waitFor('getToken')
        await stage.deliver(ann, 'chat:refresh', n)
      }
    },
  },
  {
    title: 'an expired connection token is replaced',
    async run(stage) {
      const ann = await stage.connect('ann', { connectionTokenSeconds: [-60] })
      await ann.flush()
    },
  },
  {
    title: 'an expired subscription token is replaced',
    async run(stage) {
      const ann = await stage.connect('ann', { subscriptionTokenSeconds: [-60] })
      ann.send({ type: 'subscribe', channel: 'private:expired', getToken: true })
      // centrifuge-java 0.4.1 gives up instead, with either server.
      await ann.waitFor(/ (un)?subscribed/)
      await ann.flush()
    },
  },
  {
    title: 'an app stops when its token expires, if its user is signed out',
    async run(stage) {
      const ann = await stage.connect('ann', { connectionTokenSeconds: [shortTokenSeconds], isSignedOutLater: true })
      await ann.waitFor('disconnected')
    },
  },
  {
    title: 'the backend disconnects a user who is signed out',
    difference: {
      row: '`disconnect`',
      centrifugo: ['dora disconnected code=3503'],
      carillon: ['dora connecting code=3005', 'dora error code=109', 'dora getToken', 'dora disconnected code=1'],
    },
    async run(stage) {
      const dora = await stage.connect('dora', { isSignedOutLater: true })
      await stage.cluster.disconnect('dora')
      await dora.waitFor('disconnected')
    },
  },
  {
    title: 'the backend disconnects a user',
    difference: {
      row: '`disconnect`',
      centrifugo: ['emil disconnected code=3503'],
      carillon: ['emil connecting code=3005', 'emil error code=109', 'emil getToken', 'emil connected'],
    },
    async run(stage) {
      const emil = await stage.connect('emil')
      await stage.cluster.disconnect('emil')
      await emil.waitFor(/^(dis)?connected/)
    },
  },
]

const shortRetentionSeconds = 2

/** Lets eight retention periods pass, in which other channels of the namespace come and go. */
const passRetentionPeriods = async (stage: Stage, prefix: string): Promise<void> => {
  for (let n = 0; n < 8 * 4; n++) {
    await stage.publish(`${prefix}-other-${n}`, { n })
    await sleep((shortRetentionSeconds * 1000) / 4)
  }
}

const quietChannels: readonly Story[] = [
  {
    title: 'an idle subscription fetches one token for each that expires, and has no event',
    async run(stage) {
      const ann = await stage.connect('ann', { subscriptionTokenSeconds: [shortTokenSeconds, shortTokenSeconds] })
      await ann.subscribe('private:idle', { getToken: true })
      await passRetentionPeriods(stage, 'private:idle')
      for (let i = 0; i < 3; i++) await ann.waitFor('private:idle getToken')
      await stage.deliver(ann, 'private:idle', 1)
    },
  },
  {
    title: 'an app reconnects at another node, and has missed nothing',
    async run(stage) {
      const ann = await stage.connect('ann')
      await ann.subscribe('chat:quiet')
      await stage.deliver(ann, 'chat:quiet', 1)
      await passRetentionPeriods(stage, 'chat:quiet')
      await ann.goOffline()
      ann.goOnline(1)
      await ann.waitFor('chat:quiet subscribed')
      await stage.deliver(ann, 'chat:quiet', 2)
    },
  },
  {
    title: 'an app reconnects at another node, and has missed nothing on a channel with a longer retention',
    async run(stage) {
      const ann = await stage.connect('ann')
      await ann.subscribe('long:quiet')
      await passRetentionPeriods(stage, 'long:quiet')
      await ann.goOffline()
      ann.goOnline(1)
      await ann.waitFor('subscribed recovered')
      await stage.deliver(ann, 'long:quiet', 1)
    },
  },
  {
    title: 'an app reconnects at another node, and has missed a message that has expired',
    async run(stage) {
      const ann = await stage.connect('ann')
      await ann.subscribe('chat:expired')
      await ann.goOffline()
      await stage.publish('chat:expired', { n: 1 })
      await passRetentionPeriods(stage, 'chat:expired')
      ann.goOnline(1)
      await ann.waitFor('subscribed wasRecovering')
      await stage.deliver(ann, 'chat:expired', 2)
    },
  },
  {
    title: 'getState returns the current position',
    except: 'java',
    async run(stage) {
      await stage.publish('chat:current', { n: 1 })
      await passRetentionPeriods(stage, 'chat:current')
      const ann = await stage.connect('ann')
      await ann.subscribe('chat:current', { getState: true })
      await stage.deliver(ann, 'chat:current', 2)
    },
  },
  {
    title: 'getState returns the saved position of the newest message',
    except: 'java',
    async run(stage) {
      const position = await stage.publish('chat:saved', { n: 1 })
      await passRetentionPeriods(stage, 'chat:saved')
      const ann = await stage.connect('ann', { position })
      await ann.subscribe('chat:saved', { getState: true })
      await stage.deliver(ann, 'chat:saved', 2)
    },
  },
]

/** Uses more channels than a node remembers, and lets their messages expire. */
const useManyChannels = async (stage: Stage, prefix: string): Promise<void> => {
  for (let from = 0; from <= maxQuietFloors; from += 16)
    await Promise.all(Array.from({ length: 16 }, (_, i) => stage.publish(`${prefix}-many-${from + i}`, {})))
  await passRetentionPeriods(stage, prefix)
}

const manyChannels: readonly Story[] = [
  {
    title: 'an app reconnects at another node, and has missed nothing',
    difference: {
      row: 'Quiet channels',
      centrifugo: ['ann chat:quiet subscribed recovered wasRecovering'],
      carillon: ['ann chat:quiet subscribed wasRecovering'],
    },
    async run(stage) {
      const ann = await stage.connect('ann')
      await ann.subscribe('chat:quiet')
      await stage.deliver(ann, 'chat:quiet', 1)
      await useManyChannels(stage, 'chat:quiet')
      await ann.goOffline()
      ann.goOnline(1)
      await ann.waitFor('chat:quiet subscribed')
      await stage.deliver(ann, 'chat:quiet', 2)
    },
  },
  {
    title: 'getState returns the saved position of the newest message',
    difference: {
      row: '`getState`',
      centrifugo: ['ann chat:saved subscribed recovered wasRecovering'],
      carillon: ['ann chat:saved getState', 'ann chat:saved subscribed wasRecovering'],
    },
    except: 'java',
    async run(stage) {
      const position = await stage.publish('chat:saved', { n: 1 })
      await useManyChannels(stage, 'chat:saved')
      const ann = await stage.connect('ann', { position })
      await ann.subscribe('chat:saved', { getState: true })
      await stage.deliver(ann, 'chat:saved', 2)
    },
  },
]

const failover: readonly Story[] = [
  {
    title: 'an app receives each message once and in order, while its node is killed',
    ignore: / subscribing code=1$| subscribed recovered /,
    async run(stage) {
      const ann = await stage.connect('ann')
      await ann.subscribe('chat:failover')
      await stage.deliver(ann, 'chat:failover', 0)
      ann.goOnline(1)
      const publishAll = async (): Promise<void> => {
        for (let n = 1; n <= 200; n++) await stage.publish('chat:failover', { n })
      }
      const kill = async (): Promise<void> => {
        await ann.waitFor('{n=20}')
        await stage.cluster.kill(0)
      }
      await Promise.all([publishAll(), kill()])
      await ann.waitFor('subscribed recovered')
      await stage.deliver(ann, 'chat:failover', 201)
    },
  },
]

export const groups = [
  { title: 'a healthy cluster', retentionSeconds: 300, stories: [...messages, ...recovery, ...presence, ...access] },
  { title: 'after several retention periods', retentionSeconds: shortRetentionSeconds, stories: quietChannels },
  { title: 'after thousands of other channels', retentionSeconds: shortRetentionSeconds, stories: manyChannels },
  { title: 'a cluster that loses a node', retentionSeconds: 300, stories: failover },
]

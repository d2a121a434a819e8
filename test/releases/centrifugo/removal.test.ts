// What the SDKs for JavaScript and Java see when their user is removed from a channel, and is granted it again.
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { revocationLimits } from '../../../src/core/channels/revocations.js'
import { CarillonCluster } from './carillon-cluster.js'
import { Driver } from './driver.js'
import { Stage } from './stage.js'

for (const sdk of ['javascript', 'java'] as const)
  test(`${sdk}: a removal ends the subscriptions to one channel, and the backend may grant it again`, async (t) => {
    const cluster = await CarillonCluster.start(t, 300)
    const stage = new Stage(t, new Driver(t, sdk), cluster)
    const [ann, bob] = [await stage.connect('ann'), await stage.connect('bob')]
    await ann.subscribe('private:doc', { getToken: true })
    await ann.subscribe('private:other', { getToken: true })
    await bob.subscribe('presence:private:doc', { joinLeave: true })
    await bob.waitFor(/join.*user=bob/)
    await ann.subscribe('presence:private:doc')
    // A join takes effect after its reply. A member that is removed before then causes no event.
    await bob.waitFor(/join.*user=ann/)
    await stage.deliver(ann, 'private:doc', 1)

    await cluster.remove('ann', 'private:doc')
    await stage.deliver(ann, 'private:other', 3)
    await ann.waitFor('presence:private:doc unsubscribed code=2000')
    await bob.waitFor(/leave.*user=ann/)
    await ann.call({ type: 'presence', channel: 'presence:private:doc' })
    const lines = (): string[] => stage.transcript.filter((line) => line.startsWith('ann '))
    t.equal(lines().filter((line) => line.includes('reply code=103')).length, 1)

    // The SDK presents its old token, and then asks the backend, which grants the channel again.
    // centrifuge-java 0.4.1 drops an expired token, but leaves the next attempt to the app.
    if (sdk === 'java') {
      await ann.waitFor('private:doc unsubscribed code=109')
      await sleep(revocationLimits.maxRetryMs)
      ann.send({ type: 'subscribe', channel: 'private:doc', getToken: true })
    }
    await ann.waitFor(/^private:doc subscribed/)
    await stage.deliver(ann, 'private:doc', 5)
    t.ok(lines().filter((line) => line === 'ann private:doc getToken').length >= 2)
    if (sdk === 'javascript') t.notOk(lines().some((line) => line.startsWith('ann private:doc unsubscribed')))
    t.strictSame(
      lines().filter((line) => /^ann (connect|disconnect)ed/.test(line)),
      ['ann connected'],
    )
  })

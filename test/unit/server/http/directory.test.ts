// Which clients receive the list of nodes, and when.
import { type Test, test } from 'tap'
import type { Status } from '../../../../src/core/status.js'
import { Directory, describeClusterIdentity, maxEarlyLists } from '../../../../src/server/http/directory.js'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import type { HttpRequest } from '../../../../src/server/http/request.js'
import { stopClock } from '../../../support/clock.js'
import { FakeNode } from '../../../support/fake-node.js'

const membersAt = (...urls: readonly string[]) =>
  urls.map((url) => ({ url, subscribers: 7 })) as unknown as Status['members']

const createDirectory = (t: Test) => {
  const node = Object.assign(new FakeNode(), { members: membersAt('http://127.0.0.1:7400', '') })
  const directory = new Directory(() => node.status(), httpDefaults)
  const frames: string[] = []
  const watch = (query: string, more = {}) =>
    directory.watch({ query, headers: {}, context: {}, ...more } as HttpRequest, (type, text) =>
      frames.push(text.includes('subscribers') ? 'loads' : type),
    )
  return { node, frames, watch, clock: stopClock(t) }
}

test('a client gets the list if it has reached the node itself, and else pings if it has another server', (t) => {
  const { frames, watch } = createDirectory(t)
  const [proxied, guarded] = [{ headers: { via: 'proxy' } }, { context: { authenticator: {} } }]
  const cases = [
    ['known=2', {}, []],
    ['ping=1', {}, ['nodes', 'loads']],
    ['ping=1&known=1', proxied, []],
    ['ping=1&known=2', proxied, ['ping']],
    ['ping=1', guarded, []],
    ['ping=1&server=http://proxy', guarded, []],
    ['ping=1&server=http://localhost:7400/', guarded, ['nodes', 'loads']],
  ] as const
  for (const [query, more, expected] of cases) {
    watch(query, more)?.sendLoads()
    t.strictSame(frames.splice(0), expected, query)
  }
  t.end()
})

test('an unchanged list is replaced by a ping, which is due one check before its interval ends', (t) => {
  const { frames, watch, clock } = createDirectory(t)
  const watcher = watch('ping=10000')
  for (const ms of [8999, 9000]) {
    t.equal(watcher?.check(clock.ms + ms), ms === 9000)
    watcher?.sendIfDue(clock.ms + ms)
  }
  t.strictSame(frames, ['nodes', 'ping'])
  t.end()
})

test('a changed list reaches a limited number of clients in each check', (t) => {
  const { node, frames, watch, clock } = createDirectory(t)
  const watchers = Array.from({ length: maxEarlyLists + 1 }, () => watch('ping=10000'))
  node.members = membersAt('http://new')
  const counts = [0, 1000, 2000].map((ms) => {
    frames.length = 0
    for (const watcher of watchers) if (watcher?.check(clock.ms + ms)) watcher.sendIfDue(clock.ms + ms)
    return frames.length
  })
  t.strictSame(counts, [0, maxEarlyLists, 1])
  t.end()
})

test('frequent checks share the number of early lists', (t) => {
  const { node, watch, clock } = createDirectory(t)
  const watchers = Array.from({ length: maxEarlyLists }, () => watch('ping=10000'))
  node.members = membersAt('http://new')
  const counts = [900, 1000].map((ms) => watchers.filter((watcher) => watcher?.check(clock.ms + ms)).length)
  t.strictSame(counts, [0, maxEarlyLists / 10])
  t.end()
})

test('only the single member of a mesh is alone', (t) => {
  const single = { ...new FakeNode().status(), members: membersAt('a') }
  t.hasStrict(describeClusterIdentity(single), { alone: true })
  for (const more of [{ members: membersAt('a', 'b') }, { log: { kind: 'jetstream' } }, { observer: {} }])
    t.hasStrict(describeClusterIdentity({ ...single, ...more } as Status), { alone: false })
  t.end()
})

// When a node tells systemd that it has started. test/platforms/systemd.test.ts runs the unit.
import { test } from 'tap'
import type { NodeStatus } from '../../../../src/server/node/node.js'
import { checksUntilAlone, createStartCheck } from '../../../../src/server/node/systemd.js'

const createNode = (...members: object[]) => ({
  ready: false,
  members,
  role: {},
  status() {
    return { members: this.members, log: { kind: 'mesh' }, ...this.role } as unknown as NodeStatus
  },
})

/** Returns the number of checks until the start is complete, or undefined if it is not within many checks. */
const countChecks = (hasStarted: () => boolean): number | undefined => {
  for (let count = 1; count <= 3 * checksUntilAlone; count++) if (hasStarted()) return count
  return undefined
}

test('a node that sees a ready member has started only when it is ready itself', (t) => {
  for (const state of ['alive', 'partitioned']) {
    const node = createNode({ state, ready: true })
    const hasStarted = createStartCheck(node)
    t.equal(countChecks(hasStarted), undefined, state)
    node.ready = true
    t.ok(hasStarted())
  }
  t.end()
})

test('a node that finds no cluster has started without a quorum', (t) => {
  const waiting = { state: 'partitioned', ready: false }
  const crashed = { state: 'down', ready: true }
  for (const members of [[], [waiting], [crashed]])
    t.equal(countChecks(createStartCheck(createNode(...members))), checksUntilAlone)
  t.end()
})

test('a member that is briefly not ready does not end the wait', (t) => {
  const member = { state: 'partitioned', ready: false }
  const hasStarted = createStartCheck(createNode(member))
  for (let i = 1; i < checksUntilAlone; i++) hasStarted()
  member.ready = true
  hasStarted()
  member.ready = false
  t.equal(countChecks(hasStarted), checksUntilAlone)
  t.end()
})

test('an observer, or a node on JetStream, has started only when it is ready', (t) => {
  for (const role of [{ observer: {} }, { log: { kind: 'jetstream' } }])
    t.equal(countChecks(createStartCheck({ ...createNode(), ...{ role } })), undefined)
  t.end()
})

// How a client turns the member lists of a room into events, and what it tells the nodes about its own member.
import { test } from 'tap'
import type { Presence } from '../../../../src/sdk/client/index.js'
import { message, openOffline, refusal, stateOf } from './offline.js'

const list = (...members: readonly object[]) => message('c', { count: members.length, members })
const annWith = (status: string, version: number) => ({ id: 'ann', state: { status }, state_version: version })

test('each list is compared with the last one that had names', async (t) => {
  const { bus, send } = openOffline(t)
  const events: unknown[] = []
  const room = bus.presence('room', {
    onJoin: ({ id }) => events.push(`+${id}`),
    onLeave: ({ id }) => events.push(`-${id}`),
    onUpdate: ({ id }) => events.push(`=${id}`),
    onChange: ({ count }) => events.push(count),
  })
  const steps = [
    [list({ id: 'ann' }, { id: 'bo' }), ['+ann', '+bo', 2]],
    [list(annWith('busy', 1), { id: 'bo' }), ['=ann', 2]],
    [list(annWith('busy', 2), { id: 'bo' }), []],
    [message('c', { count: 500 }), [500]],
    [list({ id: 'bo' }), ['-ann', 1]],
    [{ type: 'gap', cursor: 'c', oldest: 'c' }, []],
    [{ type: 'gap', cursor: 'c' }, ['-bo', 0]],
  ] as const
  for (const [frame, expected] of steps) {
    await send(frame)
    t.strictSame(events.splice(0), expected)
  }
  t.equal(await stateOf(room.ready), 'resolved')
})

test('a listener that throws is reported, and none is called after close', async (t) => {
  const { bus, send, errors } = openOffline(t)
  const onJoin = (): never => {
    void room.close()
    throw new Error('typo')
  }
  const room: Presence = bus.presence('room', { onJoin })
  await send(list({ id: 'ann' }, { id: 'bo' }))
  t.strictSame(
    errors.map(({ code }) => code),
    ['handler_failed'],
  )
})

test('a member sends its latest state again if a list shows an older one', async (t) => {
  const { bus, send, published } = openOffline(t)
  const room = bus.presence('room', { member: 'ann' })
  const findRepeats = async (...members: readonly object[]) => {
    published.length = 0
    await send(list(...members))
    return published.map(({ state, state_version }) => `${state.status} ${state_version}`)
  }
  t.strictSame(await findRepeats({ id: 'ann' }), [])
  await room.update({ status: 'here' })
  t.strictSame(await findRepeats(), [])
  t.strictSame(await findRepeats({ id: 'ann' }), ['here 1'])
  t.strictSame(await findRepeats(annWith('away', 9)), [], 'another tab has set a later state')
  t.strictSame(await findRepeats(annWith('away', 8)), [])
  await room.update({ status: 'overtaken' })
  t.strictSame(await findRepeats(annWith('here', 1)), ['away 8'])
})

test('a member leaves when its last Presence is closed, and returns with a new presence session', async (t) => {
  const { bus, sent, published, send } = openOffline(t)
  const enter = () => bus.presence('room', { member: 'ann', info: { seat: 1 } })
  const [first, second] = [enter(), enter()]
  await first.close()
  t.strictSame(published, [])
  await t.rejects(first.update({}), { name: 'ClosedError' })
  await second.close()
  const { presence_session: presenceSession, info } = sent[0]
  t.strictSame(info, { seat: 1 })
  t.strictSame(published, [{ channel: 'presence:room', member: 'ann', presence_session: presenceSession, leave: true }])
  enter()
  await send()
  t.not(sent.at(-1).presence_session, presenceSession)
})

test('no leave is sent after a refusal, or with grace', async (t) => {
  const { bus, published, send } = openOffline(t)
  const refused = bus.presence('room', { member: 'ann' })
  await send(refusal)
  await bus.presence('other', { member: 'ann' }).close({ grace: true })
  await t.rejects(refused.done, { code: 'bad_channel' })
  t.strictSame(published, [])
})

test('invalid arguments are explained', async (t) => {
  const { bus } = openOffline(t)
  t.throws(() => bus.presence(7 as never), /room must be a name/)
  t.throws(() => bus.presence('room', { onupdate() {} } as never), /has no option onupdate/)
  t.throws(() => bus.presence('room', { member: 17 as never }), /member must be a string/)
  t.throws(() => bus.presence('room', { info: {} }), /info needs a member/)
  for (const info of [[], null, 'text'] as never[])
    t.throws(() => bus.presence('room', { member: 'ann', info }), /info must be an object/)
  await t.rejects(bus.presence('room').update({}), /update needs the option member/)
  await t.rejects(bus.presence('room', { member: 'ann' }).update('busy' as never), /state must be an object/)
})

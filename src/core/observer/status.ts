import type { MemberStatus } from '../protocol.js'
import type { LogState } from '../replicated-log.js'
import type { ObserverLog } from './observer-log.js'

export const statusOf = (observer: ObserverLog, nowMs: number): LogState => {
  const { self: id, options, store, forwards, viewMembers, source, log, serves: ready, refusals } = observer
  const { name, address, url } = options
  const subscribers = observer.waiting
  const plain = { state: 'alive', lag: 0, heardMs: 0, unheard: [] } as const
  const own: MemberStatus = { id, name, address, url, self: true, ready, inView: false, subscribers, ...plain }
  const behindMs = Math.round(observer.behindMs(nowMs))
  const state = behindMs > options.suspectMs ? 'suspect' : 'alive'
  const others = viewMembers.map((member): MemberStatus => {
    return { ...member, self: false, ready: true, inView: true, ...plain, state, heardMs: behindMs }
  })
  return {
    state: observer.draining ? 'draining' : ready ? 'ready' : 'joining',
    view: { id: '', members: viewMembers.map((member) => member.name) },
    members: [own, ...others].sort((a, b) => (a.name < b.name ? -1 : 1)),
    observer: {
      source: viewMembers.find((member) => member.id === source.id)?.name ?? source.id ?? '',
      isCaughtUp: source.isComplete,
      ...(Number.isFinite(behindMs) && { behindMs }),
    },
    observers: observer.observers,
    ...(refusals.length > 0 && { refusals }),
    log: { kind: 'mesh' },
    counters: {},
    gauges: {
      subscribers: store.subscribers.waiting,
      publishing: forwards.waiting,
      unacknowledged_bytes: forwards.bytes,
      staged_bytes: log.stagedBytes,
      observers: observer.otherObservers.length,
    },
  }
}

// The name and meaning of each of the simulator's checks, and the error that a failed check throws.

/**
 * The checks, each named for what has gone wrong if it fails. A failure prints the name, and a mutant names the check
 * that must catch it. The quoted guarantees are those of docs/reference/guarantees.md.
 */
export const meanings = {
  // "An acknowledged message is replicated", and "a message is replicated before it is delivered".
  lost: 'a node lacks an acknowledged or delivered message, although a replica has survived',
  'wrong replicas': 'a publish was acknowledged with fewer or more replicas than it must have',
  diverged: 'after the faults have ended, two nodes retain different messages',
  'partial batch': 'only a part of a batch is stored',
  phantom: 'a message was delivered although it was refused or never published',

  // "A subscriber receives each message once, or a gap".
  duplicated: 'a subscriber received a message twice',
  'behind cursor': 'a subscriber received a message that its cursor had already passed',
  'unreported gap': 'a subscriber missed a message, and no gap was reported',
  'unreported eviction': 'a node that is short of memory evicted a message, and no gap was reported',
  'unreported restart': 'an acknowledged message was lost with a majority, and no gap was reported',
  'never delivered': 'by the end of the run, a subscriber got neither a surviving message nor a gap for it',
  'false gap': 'a gap was reported although no message was missing',
  'horizon ahead': 'a node reported a loss up to a time that no clock has reached',
  'bad cursor': 'a cursor or a message id is malformed, has moved back, or does not cover its message',
  'id mismatch': 'one message has different ids at different nodes, or for different subscribers',

  // "All subscribers see the same order".
  'out of order': 'a subscriber received messages out of the total order',
  causality: 'a subscriber received a message, but not an earlier one on which it may depend',
  'publisher order': 'the messages of one publisher are not in the order in which it published them',
  quorum: 'a minority installed a view, or the history changed although a majority had its memory',

  // "A retried publish is stored once".
  'stored twice': 'a subscriber received two messages with the same dedup key',
  'wrong deduplication': 'a publish was wrongly treated as new, as a duplicate or as a conflict',

  // "Any ready node can serve any client".
  'stale read': 'a ready node lacks a message that was acknowledged long ago',
  'stale weak node': 'a slow node is ready, although it lacks old messages of the healthy members',
  'unreadable write': 'an observer acknowledged a message before it could deliver that message',
  'refused publish': 'a node of a healthy cluster refused a publish',
  'slow publish': 'a publish at a healthy member waited too long for a slow member',
  'frozen too long': 'a healthy member spent too much time in view changes for a slow node',

  // Views and liveness.
  stuck: 'the cluster or a subscriber did not recover after the faults had ended',
  'late response': 'a node responded after the deadline of the request',
  'bad response': 'a response does not match its request, or a request got two responses',
  'wrong view': 'a node installed a view whose members differ from its proposal',
  'needless exclusion': 'a view excludes a running node that all members can reach',
  'second cluster': 'a node founded a cluster, although another node had refused its connection',

  // Features. The file of the same topic in `clients/` has the details.
  'unfair eviction': 'the messages of a light publisher were evicted for those of a heavy one',
  'pattern mismatch': 'a subscription by pattern differs from one to the matching channels by name',
  'multi-channel message': 'a message on several channels was delivered twice, or named the wrong channels',
  'expired message': 'a message was delivered after its TTL',
  'last value': 'a last value was lost, outdated, delivered twice, or missed without a gap',
  'state file': 'a saved value was not restored, or an outdated one was',
  'long-lived channel': 'a channel with a long age lost or repeated a message, or reported a false gap',
  'wrong member list': 'a room does not list a member that is present, or an outdated list was delivered',
  'false leave': 'a member left a room although it had an open connection',
  'stale member': 'a room lists a member long after it has left',
  'wrong member state': "a member's state was lost, is outdated, or has outlived its membership",
  'wrong occupancy': 'a node has a wrong count of the connections of a user',
  'false recovery': 'a Centrifugo client got `recovered: true` despite a gap, or with too many messages',
  'failed recovery': 'a Centrifugo client got `recovered: false` without a reason',

  // The invariants that the core checks itself. `invariantRules` has their numbers.
  'commit beyond log': 'a node committed a record that it does not have',
  'bad view start': 'a view begins before what a node has committed, or after what it has received',
  'log order': "an origin's records are out of order, or a record has two positions",
  'commit order': 'a node committed a record after a later one',
  'unfrozen view change': 'a node accepts publishes during a view change',
  'early eviction': 'a node evicted a record before committing it',
  'corrupt ring': 'a ring buffer is unsorted or has a foreign record, or the totals of the store are wrong',
  'stale promise': 'a node is in a later view than the one that it has promised',
  'dedup accounting': 'the dedup records do not match their accounts and quotas',
  'usage accounting': 'a principal is charged for more or less than it uses',
  'id beyond view': 'a node has copied an id that covers a record which its view lacks',
  'other invariant': 'the core reported a broken invariant that has no name here',

  // Ephemeral messages.
  'ephemeral order': "a subscriber received an ephemeral message twice, or after a later one of the message's sender",
  'ephemeral misdelivered': 'an ephemeral message came from a node that is not ready, or on a wrong channel',
  'ephemeral repeated': 'polls kept getting the same remembered messages, so their client would never wait',
  'ephemeral lost': "in a healthy cluster, a subscriber did not receive a sender's last ephemeral message in time",

  // The core's side of its interface, and the simulator itself.
  exception: 'the core threw an exception',
  'direct push': 'the fast path and the general path built different deliveries',
  'bad frame': 'a node sent a frame that its peers cannot decode',
  'protocol error': 'a node closed a link because of a frame from a correct peer',
  'unknown address': 'a node dialled an address that no host has',
  nondeterministic: 'two runs of the same seed differ',
  simulator: 'the simulator itself has a bug',
}

export type Rule = keyof typeof meanings

/** A failed check. It ends the run. */
export class Violation extends Error {
  override readonly name = 'Violation'

  constructor(
    readonly rule: Rule,
    detail: string,
    options?: ErrorOptions,
  ) {
    super(`${rule}: ${detail}`, options)
  }
}

/** The check for each invariant of src/core/mesh/README.md that the core can report. */
const invariantRules: Readonly<Record<string, Rule>> = {
  I1: 'commit beyond log',
  I2: 'bad view start',
  I3: 'log order',
  I4: 'commit order',
  I6: 'unfrozen view change',
  I7: 'early eviction',
  I9: 'corrupt ring',
  I10: 'stale promise',
  I11: 'dedup accounting',
  I12: 'usage accounting',
  I13: 'id beyond view',
}

/** Returns the violation for a broken invariant, which the core reports as `I4: what is wrong`. */
export const createInvariantViolation = (hostName: string, report: string): Violation => {
  const [number = ''] = report.split(':')
  return new Violation(invariantRules[number] ?? 'other invariant', `${hostName} reports ${report}`)
}

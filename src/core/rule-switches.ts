/**
 * Rules that the simulator can switch off, one at a time, to show that each is needed. A node always runs with
 * `allRules`. Without a rule, the mutant does what its comment says after "else". See ARCHITECTURE.md.
 */
export const allRules = Object.freeze({
  /** R2: a record is committed once all members have confirmed it, else as soon as it is the first one held here. */
  possession: true,
  /** R3: a report of a member counts only once this node holds the member's own log up to it. */
  rowsNeedLog: true,
  /** R4: a node accepts nothing between its STATE message and the new view. */
  freeze: true,
  /** R6: the target of a view is the most that any member holds, else what the proposer holds. */
  targetOfAll: true,
  /** R6: fetched records stay out of the log until the whole target is here. */
  staging: true,
  /** R6: a joining node drops what it has copied if no member of the new view has committed it. */
  dropOrphans: true,
  /** R2: a node that joins keeps its copies once it has confirmed all messages of a view. */
  keepTarget: true,
  /** Publishes during a view change wait for the new view, and then get their position. */
  queueWhileFrozen: true,
  /** R1: Lamport time never runs behind the clock. */
  wallFloor: true,
  /** R1: a new node takes over the cluster's clock, else each node uses its own wall clock. */
  sharedClock: true,
  /** R7: cursors name every origin, else only the latest time. */
  vectorCursor: true,
  /** R7: cursors keep the numbers of origins that this node does not know. */
  keepUnknownOrigins: true,
  /** Only agreed views exclude members, else each node also ignores its own suspects. */
  agreedViews: true,
  /** A publish succeeds once all members hold the message, else at once. */
  ackAll: true,
  /** Each channel remembers what it evicted of each origin. */
  floors: true,
  /** R9: a member that returns to the view is not excluded again for its former silence. */
  cleanReturn: true,
  /** R9: a node that joins takes no member away from the others, even if its clock makes it look the oldest. */
  joinWhole: true,
  /** R9: a view change waits the suspicion time for a silent member, else only as long as for a new node. */
  waitForMembers: true,
  /** A node founds a cluster only if no other node answers, not even to refuse it. */
  oneCluster: true,
  /** A node that has always been alone stops serving when others start and refuse it. */
  refusedLater: true,
  /** R9: messages go through a neighbour before a silent link makes its peer suspect. */
  earlyDetour: true,
  /** R8: all members forget an origin together, and do not deliver its old messages again if it returns. */
  forgetTogether: true,
  /** R8: no origin is forgotten while a node outside of the view may still know it. */
  forgetWhole: true,
  /** R8: an origin is forgotten only when later messages already reveal the gap to cursors that do not name it. */
  forgetLast: true,
  /** R8: there are never more dead origins than cursors have room for. */
  boundedPast: true,
  /** R7: an unknown origin is a gap only for cursors that share no origin with this node. */
  commonHistory: true,
  /** R8: a cursor that names a later record has read a dead origin, even if it does not name it. */
  oldIsRead: true,
  /** R7: a waiting subscriber that was ahead of its node has not missed what the node had yet to fetch. */
  aheadIsRead: true,
  /** A key is free after the retention time, even if no other key was used since. */
  keysExpire: true,
  /** A record says up to where its node knew the keys, and all nodes decide by that, else each by its own options. */
  keysAgreed: true,
  /** A batch is delivered once all members hold all of it. Incomplete batches of dead nodes are dropped. */
  wholeBatches: true,
  /** An observer shows copied records only when all of them have arrived. */
  wholeAnswers: true,
  /** An observer answers a publish when it shows the message itself. */
  showBeforeAck: true,
  /** An observer names its publishes, so that sending one again does not make it a duplicate. */
  namedForwards: true,
  /** An observer leaves a source through which it hears no member. */
  leaveSilentSource: true,
  /** An origin is forgotten only after a later message, because observers forget it later than members. */
  forgetAfterMessage: true,
  /** An observer that drops an origin reports a gap to older cursors. */
  gapAfterDrop: true,
  /** An observer gives waiting subscribers their cursor before it drops an origin. */
  cursorBeforeDrop: true,
})

export type Rules = { readonly [rule in keyof typeof allRules]: boolean }

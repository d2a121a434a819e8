import tap, { test } from 'tap'
import type { Rules } from '../../src/core/rule-switches.js'
import { killInBatch } from '../core/batch-scenarios.js'
import * as keyScenarios from '../core/key-scenarios.js'
import * as scenarios from '../core/scenarios.js'
import { runAll, tasksFor } from './jobs.js'

// For the file as a whole: the runner's own limit is shorter.
tap.setTimeout(600_000)

/** Rules that need a story of their own: without the rule it must end badly. */
const told = {
  cleanReturn: scenarios.memberReturns,
  joinWhole: scenarios.oldestNodeJoins,
  waitForMembers: scenarios.outageMeetsViewChange,
  refusedLater: scenarios.firstNodeIsRefused,
  keepTarget: scenarios.memberDiesAtInstall,
  earlyDetour: scenarios.cutCable,
  forgetTogether: scenarios.silentNodeReturns,
  forgetWhole: scenarios.splitOutlastsMessages,
  forgetLast: scenarios.otherSideForgets,
  boundedPast: scenarios.diesOften,
  commonHistory: scenarios.subscriberHops,
  oldIsRead: scenarios.machineSleeps,
  aheadIsRead: scenarios.subscriberWaitsAhead,
  gapAfterDrop: scenarios.observerOutlivesMembers,
  keysExpire: keyScenarios.useKeyAgain,
  keysAgreed: keyScenarios.useKeyAgain,
  sharedClock: scenarios.wrongClock,
  wholeBatches: killInBatch,
} satisfies { readonly [rule in keyof Rules]?: scenarios.Scenario }

/** A rule for a rare case names the seed that has it. */
type Budget = readonly [profile: string, seeds: number, firstSeed?: number]

/** Without any other rule the checkers must find something in a few seeds of the profile that provokes it. */
const budgets = {
  possession: ['crashes', 20],
  rowsNeedLog: ['messages', 60],
  freeze: ['crashes', 60],
  targetOfAll: ['crashes', 40],
  staging: ['batches', 60],
  queueWhileFrozen: ['crashes', 60],
  dropOrphans: ['batches', 60],
  wallFloor: ['blackout', 60],
  vectorCursor: ['crashes', 20],
  keepUnknownOrigins: ['crashes', 20],
  agreedViews: ['messages', 200],
  ackAll: ['crashes', 10],
  floors: ['tiny', 40],
  wholeAnswers: ['observers', 40],
  showBeforeAck: ['observers', 10],
  namedForwards: ['observers', 40],
  leaveSilentSource: ['observers', 80],
  forgetAfterMessage: ['observers', 1, 11044],
  cursorBeforeDrop: ['observers', 1, 15743],
  oneCluster: ['names', 40],
} satisfies { readonly [rule in Exclude<keyof Rules, keyof typeof told>]: Budget }

test('every rule with a story is needed', { timeout: 600_000 }, (t) => {
  for (const [rule, scenario] of Object.entries(told)) {
    const wrong = scenario({ [rule]: false })
    t.ok(wrong, `without ${rule}: ${wrong ?? 'nothing'}`)
  }
  t.end()
})

test('every other rule is needed', { timeout: 600_000 }, async (t) => {
  for (const rule of Object.keys(budgets) as (keyof typeof budgets)[]) {
    const [profile, seeds, firstSeed = 1]: Budget = budgets[rule]
    const tasks = tasksFor(profile, firstSeed, seeds, { rules: { [rule]: false } })
    let runs = 0
    let found: string | undefined
    await runAll(
      tasks,
      ({ verdict }) => {
        runs++
        found ??= verdict.rule
        return found === undefined ? undefined : 'enough'
      },
      2,
    )
    t.ok(found, `without ${rule}: ${found ?? 'nothing'} after ${runs} of ${seeds} seeds of ${profile}`)
  }
})

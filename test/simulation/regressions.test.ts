import tap, { test } from 'tap'
import type { Scenario } from './scenario.js'
import { simulate } from './simulate.js'

// For the file as a whole: the runner's own limit is shorter.
tap.setTimeout(600_000)

interface Regression {
  readonly profile: string
  readonly seed: number
  /** What was wrong, in the rules' words. */
  readonly was: string
  /** Where the seed alone would not bring it back once the prng fall differently. */
  readonly change?: Partial<Scenario>
}

/** Seeds that once failed. They name the run they were found in; a change of the simulator's prng makes other runs of them. */
const regressions: readonly Regression[] = [
  { profile: 'cuts', seed: 51, was: 'copies fetched ahead had no position, and the same key was decided differently' },
  { profile: 'cuts', seed: 1084, was: 'the same, with five nodes' },
  { profile: 'messages', seed: 1072, was: 'the same, with messages out of order' },
  { profile: 'swarm', seed: 47, was: 'a forgotten origin took newer components of a cursor with it' },
  { profile: 'retention', seed: 1037, was: 'the same, with short retention' },
  { profile: 'dense', seed: 5012, was: 'one key taken twice at the same Lamport time, on two sides of a split' },
  {
    profile: 'messages',
    seed: 24,
    was: 'a node that took over the last copies of records did not take over their time',
  },
  { profile: 'retention', seed: 55, was: 'copies of a forgotten origin stayed in a ring for ever' },
  { profile: 'retention', seed: 162, was: 'floors of what had been copied before were not taken over' },
  { profile: 'retention', seed: 5142, was: 'nobody was told a gap for what a forgotten origin had said' },
  { profile: 'swarm', seed: 30451, was: 'a node that copied from one that held floors back was not given them' },
  {
    profile: 'clocks',
    seed: 68,
    was: 'one key decided differently by members of one view; and two views at tug of war',
  },
  {
    profile: 'swarm',
    seed: 200187,
    was: 'a cursor dropped what its reader had been told of, and the other side came back',
  },
  {
    profile: 'retention',
    seed: 200947,
    was: 'a node paused for longer than messages are kept took in what all others had forgotten',
  },
  { profile: 'swarm', seed: 121, was: 'a subscriber was told of a gap although nothing was missing' },
  {
    profile: 'retention',
    seed: 310012,
    was: 'a node forgot what the other side of a split still knew, and a reader lost a message',
  },
  { profile: 'retention', seed: 310017, was: 'the same, and a reader was given a message twice' },
  { profile: 'swarm', seed: 58, was: 'a stream whose socket had drained was given what came before it had read on' },
  { profile: 'tiny', seed: 171, was: 'a stream was told of a gap with the first of several answers only' },
  {
    profile: 'retention',
    seed: 87,
    was: 'a stream was told without end of a gap in what a forgotten origin had said',
  },
  { profile: 'retention', seed: 165, was: 'a long text that all others had evicted would have been held for ever' },
  { profile: 'clocksback', seed: 13, was: 'a restart with the clock set back was never taken in again' },
  {
    profile: 'suspend',
    seed: 1000,
    was: 'peers refused keyed messages if the retention time was no whole millisecond',
  },
  { profile: 'retention', seed: 5050, was: 'a node reported a gap for a dead origin that the others had forgotten' },
  { profile: 'suspend', seed: 1075, was: 'the same, after a suspend' },
  { profile: 'retention', seed: 5052, was: 'a reader was ahead of a new node, and was told of a gap when it joined' },
  { profile: 'suspend', seed: 1089, was: 'the same, after a suspend' },
  { profile: 'swarm', seed: 5050, was: 'forgetting a node that had never published led to a gap' },
  { profile: 'hours', seed: 60, was: 'the clock of a new cluster started before the messages of the old one' },
  {
    profile: 'hours',
    seed: 950144,
    was: 'the first message of a cluster came before its clock was known, hours ahead',
  },
  { profile: 'tiny', seed: 62, was: 'only a joining node was left, with a part of the messages' },
  { profile: 'swarm', seed: 900036, was: 'the same, and other joining nodes copied that part' },
  { profile: 'batches', seed: 950039, was: 'the same, with a part of a batch' },
  { profile: 'batches', seed: 6, was: 'a joining node dropped its copies, and kept what it had staged after them' },
  { profile: 'batches', seed: 1700086, was: 'joining nodes formed views with each other, and began to copy again' },
  { profile: 'suspend', seed: 1700098, was: 'a reader from a node that had forgotten a dead one heard of a false gap' },
  { profile: 'cables', seed: 1800088, was: 'a member was excluded just before another node could reach it' },
  { profile: 'hours', seed: 2000257, was: 'the checker expected no gap after the last ready node had said goodbye' },
  { profile: 'clocksback', seed: 2000282, was: 'the checker expected one order while the last ready node drained' },
  { profile: 'blackout', seed: 2100294, was: 'the checker dated an id after the death of its node' },
  { profile: 'hours', seed: 2200193, was: 'the checker did not count a correction by NTP as a jump' },
  { profile: 'hours', seed: 2200232, was: 'a founder closed the link of a node with copies from a later clock' },
  { profile: 'lives', seed: 2200099, was: 'the checker expected a second gap for a forgotten origin' },
  { profile: 'names', seed: 2200084, was: 'the simulated dialer remembered a refusal from before a link' },
  { profile: 'retention', seed: 2200118, was: 'a joining node dropped a message for which it counted as a copy' },
  {
    profile: 'cables',
    seed: 2200860,
    was: 'the checker expected a whole view although both links of a node timed out',
  },
  { profile: 'keys', seed: 2201122, was: 'a view change excluded a member after one second of silence' },
  { profile: 'observers', seed: 194, was: 'the checker expected a whole batch at an observer after all members died' },
  {
    profile: 'observers',
    seed: 2387,
    was: 'the checker expected a message that was forgotten before its reader began',
  },
  { profile: 'observers', seed: 9821, was: 'a node dropped its copies, and still claimed that its readers had them' },
  { profile: 'observers', seed: 19119, was: 'an observer dropped the origins of dead members without a gap' },
  { profile: 'observers', seed: 10721, was: 'an observer dropped an idle origin in a short split: a false gap' },
  { profile: 'observers', seed: 12784, was: 'the same, while a new member was alone' },
  { profile: 'observers', seed: 15743, was: 'a waiting reader lost the number of an origin that came back' },
  { profile: 'observers', seed: 11044, was: 'an observer still knew a forgotten origin, and reported a false gap' },
  { profile: 'swarm', seed: 3000362, was: 'the checker expected a message that one side of a split had evicted' },
  { profile: 'observers', seed: 12897, was: 'the checker did not know the position of an evicted message' },
  { profile: 'observers', seed: 13134, was: 'the checker expected no late message from members with an earlier clock' },
]

for (const { profile, seed, was, change } of regressions)
  test(`${profile} ${seed}: ${was}`, { timeout: 60_000 }, (t) => {
    const verdict = simulate(change ? { profile, seed, change } : { profile, seed })
    t.equal(verdict.message, undefined)
    t.end()
  })

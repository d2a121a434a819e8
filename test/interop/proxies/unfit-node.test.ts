// The long form, in which the balancer has time to act, is in test/soak.
import tap, { test } from 'tap'
import { faults, serveBesideUnfitNode } from './unfit-node.js'

tap.jobs = 3

for (const proxy of ['haproxy', 'nginx', undefined] as const)
  for (const [name, fault] of Object.entries(faults))
    test(`no message is lost if a third node ${name}, behind ${proxy ?? 'no proxy'}`, (t) =>
      serveBesideUnfitNode(t, { proxy, fault, users: 20, rounds: 16 }))

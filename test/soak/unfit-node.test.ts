// Each trial lasts for several rounds of the balancer.
import { test } from 'tap'
import { faults, serveBesideUnfitNode } from '../interop/proxies/unfit-node.js'

for (const proxy of ['haproxy', 'nginx', 'caddy', 'traefik', undefined] as const)
  for (const [name, fault] of Object.entries(faults))
    test(`a third node that ${name} costs nobody a message behind ${proxy ?? 'no proxy'}`, (t) =>
      serveBesideUnfitNode(t, { proxy, fault, users: 60, rounds: 200 }))

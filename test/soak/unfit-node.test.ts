// A node that would refuse clients joins two that serve them. Each trial lasts for several rounds of the balancer.
import { test } from 'tap'
import { faults, serveBesideUnfitNode } from '../interop/proxies/unfit-node.js'
import { chooseCases } from './form.js'

const proxies = ['haproxy', 'nginx', 'caddy', 'traefik', undefined] as const

for (const proxy of chooseCases(proxies))
  for (const [name, fault] of chooseCases(Object.entries(faults)))
    test(`a third node that ${name} costs nobody a message behind ${proxy ?? 'no proxy'}`, (t) =>
      serveBesideUnfitNode(t, { proxy, fault, users: 60, rounds: 200 }))

import { test } from 'tap'
import { Headroom, Quota } from '../../../src/shared/quota.js'

/** Returns a function that takes up to `count` units of a limit for a user, and returns how many it got. */
const createTaker = (max: number, maxTenantShare: number) => {
  const quota = new Quota<{ tenant: string; principal: string }>(max, { maxTenantShare })
  return (principal: string, count: number, tenant = 'main', canBeTakenBack = true): number => {
    let taken = 0
    for (; taken < count && quota.admits(tenant, 1, principal); taken++) {
      quota.add(tenant, 1, principal)
      if (canBeTakenBack) quota.usageByPrincipal.track(principal, { tenant, principal })
      for (const item of quota.reclaim()) quota.add(item.tenant, -1, item.principal)
    }
    return taken
  }
}

test('two greedy users reach a balance, and stay there', (t) => {
  const take = createTaker(1000, 100)
  t.equal(take('a', 1000), 900)
  t.equal(take('b', 1000), 368)
  t.equal(take('a', 1000), 0)
  t.equal(take('b', 1000), 0)
  t.end()
})

test('a light user is not evicted, even as the largest holder', (t) => {
  const take = createTaker(1000, 100)
  take('largest', 5)
  for (let i = 0; i < 995; i++) take(`user ${i}`, 1)
  t.equal(take('late', 1), 0)
  t.end()
})

test('nothing is admitted at the expense of a user who has nothing that can be reclaimed', (t) => {
  const take = createTaker(1000, 100)
  take('a', 1000, 'main', false)
  t.equal(take('b', 1000), 20)
  t.end()
})

test('a tenant that has used up its share takes nothing from a smaller one', (t) => {
  const take = createTaker(1000, 50)
  take('backend', 100, 'small')
  let taken = 0
  for (let i = 0; i < 1000; i++) taken += take(`user ${i}`, 1, 'large')
  t.equal(taken, 450)
  t.end()
})

test('a user is evicted in favour of a tenant that holds less than that user', (t) => {
  const take = createTaker(1000, 90)
  take('eve', 1000, 'large')
  t.equal(take('bo', 250, 'small'), 250)
  t.end()
})

test('one user cannot fill a queue, and is admitted again when the queue has capacity', (t) => {
  const capacity = new Headroom(1000)
  let used = 0
  while (capacity.tryAcquire('eve', 1, used)) used++
  t.equal(used, 801)
  t.equal(capacity.tryAcquire('bo', 1, used), true)
  t.equal(capacity.tryAcquire('bo', 1, 0), true)
  t.equal(capacity.tryAcquire('eve', 1, used), true)
  while (capacity.tryAcquire(undefined, 1, used)) used++
  t.equal(used, 1000, 'trusted clients may fill it')
  t.end()
})

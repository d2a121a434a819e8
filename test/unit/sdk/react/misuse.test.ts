// What the hooks say about wrong arguments. test/interop/react runs them in a browser.
import { createRequire } from 'node:module'
import { createElement, type ReactElement } from 'react'
import { test } from 'tap'
import { useCarillonChat } from '../../../../src/sdk/ai-sdk/react.js'
import * as hooks from '../../../../src/sdk/react/index.js'
import { openOffline } from '../client/offline.js'

const { renderToString }: { renderToString(element: ReactElement): string } = createRequire(import.meta.url)(
  'react-dom/server',
)

const createComponent = (useHook: () => unknown): ReactElement =>
  createElement(() => {
    useHook()
    return null
  })

const render = (useHook: () => unknown, props: object = { servers: ['http://a'] }): string =>
  renderToString(createElement(hooks.CarillonProvider, { user: 'ann', ...props } as never, createComponent(useHook)))

test('a hook without a provider says that it needs one', (t) => {
  t.throws(() => renderToString(createComponent(hooks.useBus)), /need a <CarillonProvider>/)
  t.throws(() => renderToString(createComponent(() => useCarillonChat({ id: 'a' }))), /needs a CarillonProvider/)
  t.end()
})

test('a wrong option is named', (t) => {
  const cases: readonly (readonly [() => unknown, RegExp])[] = [
    [() => hooks.useSubscription('a', { onMessage() {} } as never), /useSubscription has no option onMessage/],
    [() => hooks.useSubscription('a', { limit: 0 }), /limit must be a number above 0/],
    [() => hooks.useSubscription('a', { maxAgeMs: Number.NaN }), /maxAgeMs must be/],
    [() => hooks.useSubscription('a', { latestBy: 'user' as never }), /latestBy must be/],
    [() => hooks.usePresence('a', { member: 'bo' } as never), /usePresence has no option member/],
    [() => hooks.useLiveData('a', '/api', { from: 'last' } as never), /useLiveData has no option from/],
    [() => hooks.useLiveData('a', '/api', { jitterMs: -1 }), /jitterMs must be/],
    [() => hooks.useSubscription(['a', undefined] as never), /channels must be a name or a list of names/],
    [() => hooks.useThrottledPublish('a', { ttlMs: 0 }), /ttlMs must be a number above 0/],
  ]
  for (const [useHook, error] of cases) t.throws(() => render(useHook), error)
  t.throws(() => render(hooks.useBus, {}), /servers must be a list/)
  t.end()
})

test('a target without any channel or pattern is no subscription', (t) => {
  const empty = [[], { channels: [] }, { channels: undefined, patterns: [] }]
  for (const target of [...empty, ['a'], { channels: [], patterns: 'a*' }]) {
    const isEmpty = empty.some((each) => each === target)
    render(() => t.equal(hooks.useSubscription(target).isLoading, !isEmpty, JSON.stringify(target)))
  }
  t.end()
})

test("the provider passes on the application's own client", (t) => {
  const { bus } = openOffline(t)
  render(() => t.equal(hooks.useBus(), bus), { bus })
  t.end()
})

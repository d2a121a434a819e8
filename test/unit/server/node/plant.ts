// Plants exceptions in methods, to simulate bugs.
import type { Test } from 'tap'

/** Makes a method throw, before or after its own work, whenever `isHit` holds for the arguments or the result. */
export const plant = <Target extends object>(
  t: Test,
  target: Target,
  name: keyof Target,
  isHit: (self: Target, args: readonly unknown[]) => boolean,
  when: 'before' | 'after' = 'before',
): void => {
  const original = target[name] as (...args: unknown[]) => unknown
  const planted = function (this: Target, ...args: unknown[]): unknown {
    const result = when === 'after' ? original.apply(this, args) : undefined
    if (isHit(this, args)) throw new Error('planted')
    return when === 'after' ? result : original.apply(this, args)
  }
  Object.assign(target, { [name]: planted })
  t.teardown(() => Object.assign(target, { [name]: original }))
}

export const once = (): (() => boolean) => {
  let calls = 0
  return () => calls++ === 0
}

// Asserts that one number is below or above another. Unlike `t.ok(a < b)`, a failure prints both numbers.
import type { Test } from 'tap'

export const compare = (
  t: Pick<Test, 'ok' | 'currentAssert'>,
  found: number,
  relation: '<' | '<=' | '>' | '>=',
  bound: number,
  message = `should be ${relation} ${bound}`,
): void => {
  const holds = { '<': found < bound, '<=': found <= bound, '>': found > bound, '>=': found >= bound }[relation]
  // This makes tap report the caller's line.
  t.currentAssert = compare
  t.ok(holds, message, { value: found, relation, bound })
}

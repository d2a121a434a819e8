// The cases of test/unit/sdk/token/sign-cases.json, which both `signToken` functions and Python's `sign_token` run.
import { createHmac } from 'node:crypto'
import type { Test } from 'tap'
import { readText } from './paths.js'

export interface SignCase {
  readonly title: string
  readonly claims: never
  readonly secret?: never
  readonly expiresIn?: never
  /** The expected claims, in their order, or else a part of the expected error. */
  readonly payload?: object
  readonly error?: string
}

export const signCasesFile = 'test/unit/sdk/token/sign-cases.json'

/** `now` is the time in seconds, and `secret` is that of the cases that have none. */
export const signTable: { now: number; secret: string; cases: readonly SignCase[] } = JSON.parse(
  readText(signCasesFile),
)

const encodePart = (part: object): string => Buffer.from(JSON.stringify(part)).toString('base64url')

/** Checks the token that a function has returned for a case, byte for byte, or the text of its error. */
export const checkSignCase = (t: Test, { title, payload, error }: SignCase, result: object): void => {
  if (!payload) {
    t.match(result, { error }, title)
    return
  }
  const text = `${encodePart({ alg: 'HS256', typ: 'JWT' })}.${encodePart(payload)}`
  const signature = createHmac('sha256', signTable.secret).update(text).digest('base64url')
  t.strictSame(result, { token: `${text}.${signature}` }, title)
}

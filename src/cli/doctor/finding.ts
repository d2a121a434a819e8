import type { NodeStatus } from '../../index.js'

/** What `/cluster` tells an admin. */
export interface Report extends NodeStatus {
  readonly version?: string
}

/** `missing` and `wrong` need a correction. `check` is something that the command cannot see by itself. */
export interface Finding {
  readonly state: 'ok' | 'missing' | 'wrong' | 'check'
  readonly text: string
}

export const ok = (text: string): Finding => ({ state: 'ok', text })
export const missing = (text: string): Finding => ({ state: 'missing', text })
export const wrong = (text: string): Finding => ({ state: 'wrong', text })
export const check = (text: string): Finding => ({ state: 'check', text })

// Checks the channels and patterns that the application passes to the client or to a hook.
import { checkOptions } from './options.js'

export const selectionKeys = ['channels', 'patterns']

interface ParsedSelection {
  readonly channels: readonly string[]
  readonly patterns?: readonly string[] | undefined
}

/** Turns a name or a list of names into a list without duplicates. Throws TypeError for any other value. */
export const checkNames = (what: 'channel' | 'pattern', value: unknown): readonly string[] => {
  const all: readonly unknown[] = Array.isArray(value) ? value : [value]
  if (all.every((each) => typeof each === 'string')) return [...new Set(all)]
  const expected = what === 'channel' ? 'name or a list of names' : 'string or a list of strings'
  throw new TypeError(`${what}s must be a ${expected}`)
}

/**
 * Normalizes the first argument of `subscribe` to lists of channels and patterns. Throws TypeError if the argument is
 * invalid.
 */
export const parseSelection = (value: unknown): ParsedSelection => {
  const { channels, patterns } = (value ?? {}) as { readonly channels?: unknown; readonly patterns?: unknown }
  if (channels === undefined && patterns === undefined) return { channels: checkNames('channel', value) }
  checkOptions('a selection', value as object, selectionKeys)
  return {
    channels: checkNames('channel', channels ?? []),
    patterns: patterns === undefined ? undefined : checkNames('pattern', patterns),
  }
}

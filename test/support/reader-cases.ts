// The table of cases that the stream readers of both JavaScript and Python must pass.
import type { StreamMessage } from '../../src/sdk/streams/format.js'
import { readText } from './paths.js'

export interface ReaderCase {
  readonly title: string
  /** What the reader's subscription delivers, after which it stays silent. `gap` is the reason of a gap. */
  readonly events: readonly ({ readonly message: StreamMessage } | { readonly gap: string })[]
  /** The chunks that the reader must yield, joined. Objects appear as their JSON. */
  readonly text: string
  /** `done`, or the code of the error that the reader must report. */
  readonly outcome: string
  /** Words that the error's message must contain. */
  readonly cause?: string
}

export const readerCasesFile = 'test/unit/sdk/streams/reader-cases.json'

export const readerCases: readonly ReaderCase[] = JSON.parse(readText(readerCasesFile))

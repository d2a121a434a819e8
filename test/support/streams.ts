// Reads resumable streams for tests.
import type { Chunk } from '../../src/sdk/streams/index.js'

/** Joins adjacent strings, because a stream does not keep their boundaries. */
export const joinTexts = (chunks: readonly Chunk[]): Chunk[] =>
  chunks.reduce<Chunk[]>((joined, chunk) => {
    const last = joined.at(-1)
    if (typeof chunk === 'string' && typeof last === 'string') joined[joined.length - 1] = last + chunk
    else if (chunk !== '') joined.push(chunk)
    return joined
  }, [])

/** Reads a stream in the background. */
export class Reading {
  readonly chunks: Chunk[] = []
  /** `done`, or the code or name of the error. */
  outcome: string | undefined
  readonly ended: Promise<readonly [string, string]>

  constructor(stream: AsyncIterable<Chunk>) {
    this.ended = this.#read(stream)
  }

  /** Objects appear as their JSON. */
  get text(): string {
    return textOf(this.chunks)
  }

  async #read(stream: AsyncIterable<Chunk>): Promise<readonly [string, string]> {
    try {
      for await (const chunk of stream) this.chunks.push(chunk)
      this.outcome = 'done'
    } catch (error) {
      const { code, name } = error as Error & { code?: unknown }
      this.outcome = typeof code === 'string' ? code : name
    }
    return [this.text, this.outcome]
  }
}

export const textOf = (chunks: readonly Chunk[]): string =>
  chunks.map((chunk) => (typeof chunk === 'string' ? chunk : JSON.stringify(chunk))).join('')

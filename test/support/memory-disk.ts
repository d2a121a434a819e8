// A disk in memory for `StateJournal`. A crash loses any part of what was not synced.
import type { Disk, FileName } from '../../src/server/node/state-journal.js'

const sectorBytes = 512

const written = (file: Buffer, bytes: Uint8Array, at: number): Buffer => {
  const result = Buffer.concat([file], Math.max(file.length, at + bytes.length))
  result.set(bytes, at)
  return result
}

class MemoryFile {
  readonly unsynced: { readonly bytes: Uint8Array; readonly at: number }[] = []

  constructor(public synced: Buffer = Buffer.alloc(0)) {}

  /** `isKept` decides for each sector of each write whether it reaches the disk. */
  settle(isKept: () => boolean): void {
    for (const { bytes, at } of this.unsynced.splice(0))
      for (let from = 0; from < bytes.length;) {
        const end = Math.min(bytes.length, from + sectorBytes - ((at + from) % sectorBytes))
        if (isKept()) this.synced = written(this.synced, bytes.subarray(from, end), at + from)
        from = end
      }
  }
}

export class MemoryDisk implements Disk<void> {
  /** The bytes that were passed to `write`. */
  bytesWritten = 0
  readonly #files: { [name in FileName]?: MemoryFile | undefined } = {}

  constructor(content?: Buffer) {
    this.#files.current = content && new MemoryFile(content)
  }

  /** The state file, as far as it is durable. */
  get content(): Buffer | undefined {
    return this.#files.current?.synced
  }

  create(): void {
    this.#files.next = new MemoryFile()
  }

  write(file: FileName, bytes: Uint8Array, at: number): void {
    this.bytesWritten += bytes.length
    this.#files[file]?.unsynced.push({ bytes, at })
  }

  sync(file: FileName): void {
    this.#files[file]?.settle(() => true)
  }

  rename(): void {
    this.#files.current = this.#files.next
    this.#files.next = undefined
  }

  crash(isKept: () => boolean): void {
    this.#files.current?.settle(isKept)
  }
}

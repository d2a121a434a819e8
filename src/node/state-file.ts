// The file of `--state-file` on a real disk: locks and reads it at the start, and saves to it once a second.
// `state-journal.ts` defines its content, and `core/mesh/durable-state.ts` decides what is saved and restored.
import { type FileHandle, open, readFile, readlink, realpath, rename, rm } from 'node:fs/promises'
import { dirname, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { SavedState } from '../core/channels/saved-state.js'
import { messageOf } from '../runtime/error-message.js'
import { lockFile } from '../runtime/file-lock.js'
import { BusError } from '../shared/errors.js'
import type { Report } from '../shared/report.js'
import { type Disk, StateJournal } from './state-journal.js'

/**
 * - `intervalMs`: the time between two saves.
 * - `waitMs`: how long a revocation waits for the disk. It is shorter than the time for which other nodes wait for the
 *   reply of this node.
 */
export const saveLimits = { intervalMs: 1000, waitMs: 2500 }

export class StateFile {
  /** Why the last save failed, with the remedy. Undefined if it succeeded. */
  failure: string | undefined
  #journal: StateJournal<Promise<unknown>> | undefined
  #content: Buffer | undefined
  #running: Promise<unknown> = Promise.resolve()
  /** The save that starts when the running one has ended. All callers share it, as in a group commit. */
  #queued: Promise<boolean> | undefined
  #timer: NodeJS.Timeout | undefined
  #unlock: (() => Promise<void>) | undefined

  constructor(
    private path: string,
    private readonly report: (report: Report) => void,
  ) {}

  /** Locks and reads the file, if it exists. Throws BusError. */
  async open(): Promise<void> {
    try {
      // Follow a symbolic link, which would otherwise evade the lock and be replaced by the first rewrite.
      this.path = await followLinks(this.path)
      this.#unlock = await lockFile(this.path)
      this.#content = await readFile(this.path).catch((error) =>
        error.code === 'ENOENT' ? undefined : Promise.reject(error),
      )
    } catch (error) {
      this.#refuse(`cannot be opened (${messageOf(error)}): its folder must exist, and be writable for this user`)
    }
    if (!this.#unlock) this.#refuse('is in use by another node: give each node its own --state-file')
  }

  /** Passes the content of the file to the engine, before its first step, and starts saving. Throws BusError. */
  start(state: SavedState, cluster: string): void {
    const journal = new StateJournal(state, cluster, diskAt(this.path))
    try {
      if (this.#content) journal.load(this.#content)
    } catch (error) {
      this.#refuse(error instanceof BusError ? error.message : `cannot be read: ${messageOf(error)}`)
    }
    this.#content = undefined
    this.#journal = journal
    this.#timer = setInterval(() => this.#save(), saveLimits.intervalMs).unref()
  }

  /** Resolves with true once everything that the node now holds is on disk, or with false if that fails or is slow. */
  flush(waitMs = saveLimits.waitMs): Promise<boolean> {
    return Promise.race([this.#save(), sleep(waitMs, false, { ref: false })])
  }

  /** Releases the file, after a last save if `isIntact`. A node that has hit a bug must not save its state. */
  async close(isIntact: boolean): Promise<void> {
    clearInterval(this.#timer)
    if (isIntact) await this.#save()
    this.#journal = undefined
    await this.#running
    await this.#unlock?.()
  }

  #save(): Promise<boolean> {
    this.#queued ??= this.#running.then(() => {
      this.#queued = undefined
      return this.#write()
    })
    this.#running = this.#queued
    return this.#queued
  }

  async #write(): Promise<boolean> {
    const journal = this.#journal
    if (!journal) return false
    try {
      const operations = journal.save()
      let step = operations.next()
      for (; !step.done; step = operations.next()) await step.value
      if (this.failure) this.report({ event: 'state_saved', detail: { file: this.path } })
      this.failure = undefined
      if (journal.isRewriting) void this.#save()
      return step.value
    } catch (error) {
      journal.reset()
      const reason = `it cannot save ${this.path} (${messageOf(error)}): free some disk space, or repair the disk`
      if (!this.failure) this.report({ event: 'state_not_saved', detail: { reason } })
      this.failure = reason
      await rm(`${this.path}.tmp`, { force: true }).catch(() => {})
      return false
    }
  }

  #refuse(reason: string): never {
    throw new BusError('bad_option', `the state file ${this.path} ${reason}`)
  }
}

/** Like `realpath`, but the file that a link points to need not exist yet. */
const followLinks = (path: string): Promise<string> =>
  realpath(path).catch(async (error) => {
    const target = error.code === 'ENOENT' && (await readlink(path).catch(() => undefined))
    return target ? followLinks(resolve(dirname(path), target)) : resolve(path)
  })

const withFile = async (path: string, flags: string, use?: (handle: FileHandle) => Promise<unknown>): Promise<void> => {
  const handle = await open(path, flags, 0o600)
  await Promise.resolve(use?.(handle)).finally(() => handle.close())
}

const diskAt = (current: string): Disk<Promise<unknown>> => {
  const paths = { current, next: `${current}.tmp` }
  return {
    create: () => rm(paths.next, { force: true }).then(() => withFile(paths.next, 'wx')),
    write: (file, bytes, at) =>
      withFile(paths[file], 'r+', async (handle) => {
        for (let done = 0; done < bytes.length; )
          done += (await handle.write(bytes, done, bytes.length - done, at + done)).bytesWritten
      }),
    sync: (file) => withFile(paths[file], 'r+', (handle) => handle.sync()),
    rename: async () => {
      await rename(paths.next, current)
      // The new name is durable only once its folder is synced, which Windows neither needs nor allows.
      if (process.platform !== 'win32') await withFile(dirname(current), 'r', (handle) => handle.sync())
    },
  }
}

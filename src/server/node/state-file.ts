// The file of `--state-file` on a real disk: locks and reads it at the start, and saves to it once a second.
// `state-journal.ts` defines its content, and `core/mesh/durable-state.ts` decides what is saved and restored.
import { type FileHandle, mkdir, open, readFile, readlink, realpath, rename, rm, stat } from 'node:fs/promises'
import { dirname, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { revocationLimits } from '../../core/channels/revocations.js'
import { coreDefaults } from '../../core/options.js'
import type { SavedState, SaveTime } from '../../core/retention/saved-state.js'
import { getErrorMessage } from '../../shared/error-message.js'
import { NodeError, refuseOption } from '../../shared/errors.js'
import type { Report } from '../../shared/report.js'
import { AlignedInterval } from '../runtime/clock.js'
import { lockFile } from '../runtime/file-lock.js'
import { type Disk, parseFile, StateJournal } from './state-journal.js'

/**
 * - `intervalMs`: the time between two saves.
 * - `waitMs`: how long a revocation waits for the disk. It is shorter than the time for which other nodes wait for the
 *   reply of this node.
 * - `maxFileBytes`: the largest file that Node.js reads. The file is rewritten instead of growing beyond it.
 */
export const saveLimits = { intervalMs: 1000, waitMs: 2500, maxFileBytes: 2 ** 31 - 1 }

/** Says what a file of this age can wrongly bring back. Returns undefined for an ordinary age. */
const describeAge = (ageMs: number): string | undefined => {
  if (ageMs < -coreDefaults.clockToleranceMs)
    return 'the clock has gone back, so expired or deleted last values may return: synchronize it, and check them'
  if (ageMs > revocationLimits.endedBanMs)
    return 'the file is over a year old, so lifted bans may return: check the clock and carillon revoke --list'
  return undefined
}

export class StateFile {
  /** Why the last save failed, with the remedy. Undefined if it succeeded. */
  failure: string | undefined
  #journal: StateJournal<Promise<unknown>> | undefined
  #content: Buffer | undefined
  #running: Promise<unknown> = Promise.resolve()
  /** True once a stopping node has found that its file may still hold purged values. */
  #mustRewrite = false
  /** The result of `describeFile` after the latest save, unless that has failed. */
  #savedAs: string | undefined
  /** The save that starts when the running one has ended. All callers share it, as in a group commit. */
  #queued: Promise<boolean> | undefined
  #timer: AlignedInterval | undefined
  #unlock: (() => Promise<void>) | undefined

  constructor(
    private path: string,
    private readonly report: (report: Report) => void,
    /** True if the node has chosen this path itself. */
    private readonly isDefault = false,
  ) {}

  /**
   * Locks and reads the file, if it exists. Throws NodeError if it cannot be read, or if saving can never work here.
   * Saving may work later on a disk that is full or failing, so the node starts then, even without the lock. It also
   * starts if it cannot write a default file, which nobody has asked for.
   */
  async open(): Promise<void> {
    try {
      if (this.path.endsWith('/')) refuseOption(notAFile)
      const existing = await stat(this.path).catch(() => undefined)
      if (existing && !existing.isFile()) refuseOption(notAFile)

      // Follow a symbolic link, which would otherwise evade the lock and be replaced by the first rewrite.
      this.path = await followLinks(this.path)
      const tolerated = this.isDefault ? systemError : temporary
      await this.#lock().catch(ignore(tolerated))
      const isAbsent = this.isDefault && !existing
      this.#content = await readFile(this.path).catch(ignore(isAbsent ? systemError : /ENOENT/))

      // Check the format before the trial save, so that another program's file is never replaced. An empty file is not
      // checked: it is probably a mount point, and the trial save reports that with a more helpful error.
      if (this.#content?.length) this.#checkAge(parseFile(this.#content).saved)
      if (this.#unlock) await this.#trySaving().catch(ignore(tolerated)).finally(this.#removeNext)
    } catch (error) {
      this.#refuse(explain(error, 'used'))
    }
  }

  #checkAge({ wallMs }: SaveTime): void {
    const reason = describeAge(Date.now() - wallMs)
    const saved = new Date(wallMs).toISOString()
    if (reason) this.report({ event: 'state_file_age', detail: { file: this.path, saved, reason } })
  }

  /** Locks the file, unless this node has the lock already. Throws NodeError if another node has it. */
  async #lock(): Promise<void> {
    if (this.isDefault && !this.#unlock) await mkdir(dirname(this.path), { recursive: true, mode: 0o700 })
    this.#unlock ??=
      (await lockFile(this.path)) ?? refuseOption('is in use by another node: give each node its own --state-file')
  }

  /**
   * Performs the operations of a save, without changing the content of the file. Only a real rename shows whether the
   * file can be replaced. The rename is skipped on Windows, where a virus scanner can make a single rename fail.
   */
  async #trySaving(): Promise<void> {
    const disk = diskAt(this.path)
    await disk.create()
    await disk.write('next', this.#content ?? Buffer.alloc(1), 0)
    await disk.sync('next')
    if (this.#content && process.platform !== 'win32') await disk.rename()
  }

  /** Deletes the temporary file of an incomplete rewrite. Without the lock, that file may belong to another node. */
  readonly #removeNext = async (): Promise<void> => {
    if (this.#unlock) await rm(`${this.path}.tmp`, { force: true }).catch(() => {})
  }

  /** Passes the content of the file to the engine, before its first step, and starts saving. Throws NodeError. */
  start(state: SavedState, cluster: string): void {
    const journal = new StateJournal(state, cluster, diskAt(this.path))
    try {
      if (this.#content) journal.load(this.#content)
    } catch (error) {
      this.#refuse(error instanceof NodeError ? error.message : `cannot be read: ${getErrorMessage(error)}`)
    }
    this.#content = undefined
    this.#journal = journal
    this.#timer = new AlignedInterval(() => this.#save(), saveLimits.intervalMs)
  }

  /** Resolves with true once everything that the node now holds is on disk, or with false if that fails or is slow. */
  flush(waitMs = saveLimits.waitMs): Promise<boolean> {
    return Promise.race([this.#save(), sleep(waitMs, false, { ref: false })])
  }

  /** Releases the file, after a last save if `isIntact`. A node that has hit a bug must not save its state. */
  async close(isIntact: boolean): Promise<void> {
    this.#timer?.stop()
    if (isIntact) await this.#save()
    if (isIntact && this.#journal?.mayContainPurged) await this.#rewrite()
    this.#journal = undefined
    await this.#running
    await this.#unlock?.()
  }

  /** Rewrites the whole file in one save, after the saves that are running or queued. */
  #rewrite(): Promise<boolean> {
    this.#mustRewrite = true
    return this.#save()
  }

  /**
   * Queues a save behind the running one, or joins the save that is already queued. Resolves with whether it succeeded.
   */
  #save(): Promise<boolean> {
    this.#queued ??= this.#running.then(() => {
      this.#queued = undefined
      return this.#write()
    })
    this.#running = this.#queued
    return this.#queued
  }

  /**
   * Performs one save, and resolves with whether it succeeded. A failure is logged once, and makes the next save
   * rewrite the whole file. An unfinished rewrite queues another save.
   */
  async #write(): Promise<boolean> {
    const journal = this.#journal
    if (!journal) return false
    try {
      await this.#lock()
      const wasChanged = await this.#checkForChange()
      if (this.#mustRewrite || wasChanged) journal.reset()
      const operations = journal.save()
      let step = operations.next()
      while (!step.done) {
        await step.value
        step = operations.next()
      }

      if (step.value) this.#savedAs = await describeFile(this.path)
      if (this.failure) this.report({ event: 'state_saved', detail: { file: this.path } })
      this.failure = undefined
      if (journal.isRewriting) void this.#save()
      return step.value
    } catch (error) {
      journal.reset()
      this.#savedAs = undefined
      const reason = `its state file ${this.path} ${explain(error, 'saved')}`
      if (!this.failure) this.report({ event: 'state_not_saved', detail: { reason } })
      this.failure = reason
      await this.#removeNext()
      return false
    }
  }

  /** True if another program has changed, replaced or deleted the file. Appending to it would then damage it. */
  async #checkForChange(): Promise<boolean> {
    if (this.#savedAs === undefined || this.#savedAs === (await describeFile(this.path))) return false
    this.failure = `its state file ${this.path} ${changed}`
    this.report({ event: 'state_not_saved', detail: { reason: this.failure } })
    return true
  }

  #refuse(reason: string): never {
    throw new NodeError('bad_option', `the state file ${this.path} ${reason}`)
  }
}

const changed = 'was changed by another program, and is written anew: stop the node before you restore a backup'

/** Returns a text that differs after any change of a file's content. */
const describeFile = async (path: string): Promise<string> => {
  const stats = await stat(path, { bigint: true }).catch(ignore(/ENOENT/))
  return `${stats?.ino} ${stats?.size} ${stats?.mtimeNs}`
}

const notAFile = 'is a folder or a device: let --state-file name a file in a folder, and mount only the folder'

// The following patterns match the text of `describe`. Node.js has no name for EDQUOT, which is -122 on Linux.
const systemError = / -\d+$/
/** The errors of a disk that is full or failing, or of a lost network volume. */
const temporary = /ENOSPC|EDQUOT|-122|EFBIG|EIO|ESTALE|ENOTCONN|ETIMEDOUT|EHOSTDOWN/
/** The cause and remedy of each error. The first match applies. */
const remedies: readonly (readonly [RegExp, string])[] = [
  // FAT, SMB, and the shared folders of virtual machines, such as vboxsf, 9p and virtiofs.
  [/listen EPERM|EINVAL|ENOTSUP|ENOSYS/, 'its file system lacks Unix sockets for the lock, or fsync: use a local disk'],
  [/rename EBUSY/, 'the file is a mount point, and cannot be replaced: mount its folder instead'],
  [/EROFS/, 'its file system is read-only: mount a writable volume at its folder'],
  [/EACCES|EPERM/, 'this user lacks permission: make it the owner of the folder and its content (chown -R, fsGroup)'],
  [/ENOENT/, 'the file or its folder does not exist: create the folder'],
  [/EISDIR|ENOTDIR|ELOOP|ENAMETOOLONG/, 'the path is invalid, or something is in its way: move that, or correct it'],
  [/ENOSPC|EDQUOT|-122/, 'the disk is full, or the disk quota is used up: free some space, or enlarge the volume'],
  [/EFBIG|EMFILE|ENFILE/, 'the process has reached a resource limit: raise it (ulimit)'],
  [/FILE_TOO_LARGE/, 'a node reads at most 2 GiB: move it away so that the node copies the state from its cluster'],
]

const describe = ({ syscall, code, errno }: NodeJS.ErrnoException): string => `${syscall} ${code} ${errno}`

/** Returns the cause and the remedy of an error, as a text that continues "the state file ...". */
const explain = (error: unknown, verb: 'used' | 'saved'): string => {
  if (error instanceof NodeError) return error.message
  const remedy = remedies.find(([pattern]) => pattern.test(describe(error as Error)))?.[1]
  return `cannot be ${verb} (${getErrorMessage(error)}): ${remedy ?? 'the disk is failing: repair it, or mount it again'}`
}

/** Returns a handler for `catch` that ignores these errors, and throws all others. */
const ignore = (errors: RegExp) => (error: Error) => {
  if (errors.test(describe(error))) return undefined
  return Promise.reject(error)
}

/** Like `realpath`, but the file that a link points to need not exist yet. */
const followLinks = (path: string): Promise<string> =>
  realpath(path).catch(async (error) => {
    const target = error.code === 'ENOENT' && (await readlink(path).catch(() => undefined))
    return target ? followLinks(resolve(dirname(path), target)) : resolve(path)
  })

/** Opens a file, passes its handle to `use`, and closes it. A new file is accessible only to its owner. */
const withFile = async (path: string, flags: string, use?: (handle: FileHandle) => Promise<unknown>): Promise<void> => {
  const handle = await open(path, flags, 0o600)
  await Promise.resolve(use?.(handle)).finally(() => handle.close())
}

/** Returns the operations of the journal on the real state file at this path, and on its temporary file. */
const diskAt = (current: string): Disk<Promise<unknown>> => {
  const paths = { current, next: `${current}.tmp` }
  return {
    create: () => rm(paths.next, { force: true }).then(() => withFile(paths.next, 'wx')),
    write: (file, bytes, at) =>
      withFile(paths[file], 'r+', async (handle) => {
        if (at + bytes.length > saveLimits.maxFileBytes) refuseOption('would exceed 2 GiB: store fewer last values')
        // Another program may also change the file in the middle of a save.
        if (at > 0 && file === 'current' && (await handle.stat()).size !== at) refuseOption(changed)
        let done = 0
        while (done < bytes.length) {
          const { bytesWritten } = await handle.write(bytes, done, bytes.length - done, at + done)
          done += bytesWritten
        }
      }),
    sync: (file) => withFile(paths[file], 'r+', (handle) => handle.sync()),
    rename: async () => {
      await rename(paths.next, current)
      // The new name is durable only once its folder is synced. Windows, SMB and many FUSE file systems cannot sync a
      // folder. Like PostgreSQL, ignore their errors.
      await withFile(dirname(current), 'r', (folder) => folder.sync().catch(ignore(/EPERM|EISDIR|EINVAL|ENOTSUP/)))
    },
  }
}

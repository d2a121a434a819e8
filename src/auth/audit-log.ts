import { appendFile, appendFileSync, closeSync, openSync } from 'node:fs'
import type { Report } from '../core/protocol.js'
import { messageOf } from '../runtime/error-message.js'

/** One decision about a client. */
export interface AuditEntry {
  readonly subject: string | undefined
  /** The address of the client, as far as trusted proxies name it. */
  readonly address: string
  readonly action: 'subscribe' | 'publish' | 'ticket' | 'admin' | 'connected'
  readonly database?: string | undefined
  readonly channels?: readonly string[] | undefined
  readonly allowed: boolean
  readonly reason?: string | undefined
}

/**
 * Appends decisions to a file, one JSON object per line. While the disk is slow or full, up to `bufferBytes` wait.
 * Further lines are dropped, and their number is logged.
 */
export class AuditLog {
  #file: number
  /** Files that are closed as soon as no write is in progress. */
  #oldFiles: number[] = []
  #waiting = ''
  #isWriting = false
  #isClosed = false
  #dropped = 0

  /** Throws an error of the file system if the file cannot be opened. */
  constructor(
    private readonly path: string,
    private readonly bufferBytes: number,
    private readonly report: (report: Report) => void,
  ) {
    this.#file = this.#open()
  }

  add(entry: AuditEntry): void {
    if (this.#isClosed) return
    const line = `${JSON.stringify({ time: new Date().toISOString(), ...entry })}\n`
    if (this.#waiting.length + line.length > this.bufferBytes) this.#dropped++
    else this.#waiting += line
    this.#write()
  }

  /** Opens the file again, because logrotate has renamed it. */
  reopen(): void {
    try {
      const file = this.#open()
      this.#oldFiles.push(this.#file)
      this.#file = file
      this.#write()
    } catch (error) {
      this.#reportFailure(error)
    }
  }

  /** Writes the waiting lines at once, because the process may exit next. */
  close(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    try {
      appendFileSync(this.#file, this.#waiting)
    } catch (error) {
      this.#reportFailure(error)
    }
    this.#waiting = ''
    this.#write()
  }

  #open(): number {
    return openSync(this.path, 'a', 0o600)
  }

  #write(): void {
    if (this.#isWriting) return
    for (const file of this.#oldFiles.splice(0)) closeSync(file)
    if (this.#waiting === '') {
      if (this.#isClosed) closeSync(this.#file)
      return
    }
    const lines = this.#waiting
    this.#waiting = ''
    this.#isWriting = true
    appendFile(this.#file, lines, (error) => {
      this.#isWriting = false
      if (error) this.#reportFailure(error)
      if (this.#dropped > 0) this.report({ event: 'audit_lines_dropped', detail: { count: this.#dropped } })
      this.#dropped = 0
      this.#write()
    })
  }

  #reportFailure(error: unknown): void {
    const why = messageOf(error)
    this.report({ event: 'audit_log_failed', detail: { why } })
  }
}

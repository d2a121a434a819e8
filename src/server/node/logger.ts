// The node's log, built on pino: the text format and the removal of secrets from log lines.
import { writeSync } from 'node:fs'
import { type Logger, pino } from 'pino'
import { type Report, reportLevels } from '../../shared/report.js'
import type { Options } from '../config/options.js'

/** Fields that contain node ids. The log shows node names instead. */
const nodeFields = new Set(['node', 'members', 'silent'])

/** Fields whose values are never logged, at any depth. */
const secretFields = [
  'secret',
  'token',
  'ticket',
  'authorization',
  'cookie',
  'password',
  'jwtSecret',
  'secrets',
  'tokens',
  'apiKey',
]

const secretKey = new RegExp(`"(${secretFields.join('|')})":`)

/** Replaces the values of secret fields in a JSON line. Few lines have one, so the others only pay for a search. */
export const redact = (line: string): string => {
  if (!secretKey.test(line)) return line
  const entry: unknown = JSON.parse(line, (name, value) => (secretFields.includes(name) ? '[Redacted]' : value))
  return `${JSON.stringify(entry)}\n`
}

const levelNames = new Map([
  [20, 'debug'],
  [30, 'info '],
  [40, 'WARN '],
  [50, 'ERROR'],
  [60, 'FATAL'],
])

const hiddenFields = new Set(['level', 'time', 'msg', 'at'])

const field = ([name, value]: [string, unknown]): string => {
  const needsNoQuotes = typeof value === 'string' && !/[\s"=]/.test(value)
  return `${name}=${needsNoQuotes ? value : JSON.stringify(value)}`
}

/** Converts a JSON line of pino to text: `12:34:56.789 info  linked peer=node-2`. */
export const asText = (line: string): string => {
  const entry: { [name: string]: unknown } = JSON.parse(line)
  const time = new Date(Number(entry.time)).toISOString().slice(11, 23)
  // Omit the id of a peer if its name is known.
  const fields = Object.entries(entry)
    .filter(([name]) => !hiddenFields.has(name) && (name !== 'id' || entry.peer === undefined))
    .map(field)
  const message = String(entry.msg).replaceAll('_', ' ')
  const level = levelNames.get(Number(entry.level)) ?? entry.level
  return `${[time, level, message, ...fields].join(' ')}\n`
}

const retryMs = 50
const maxBufferBytes = 2 ** 20

/**
 * Writes log lines to standard error synchronously, so that none are lost in a crash. If standard error is read too
 * slowly, up to `maxBufferBytes` are buffered. Lines are dropped if it is closed or its disk is full.
 */
class LogOutput {
  #waiting: Buffer = Buffer.alloc(0)
  #timer: NodeJS.Timeout | undefined

  /**
   * Writes a line, or appends it to the buffer while earlier output is waiting. If the buffer is full, the line is
   * dropped.
   */
  write(line: string): void {
    const bytes = Buffer.from(line)
    if (this.#waiting.length === 0) this.#waiting = bytes
    else if (this.#waiting.length + bytes.length <= maxBufferBytes)
      this.#waiting = Buffer.concat([this.#waiting, bytes])
    if (!this.#timer) this.#flush()
  }

  /**
   * Writes the buffer to standard error (file descriptor 2). Retries later if that is full, and discards the buffer
   * after any other error.
   */
  #flush(): void {
    this.#timer = undefined
    try {
      while (this.#waiting.length > 0) {
        const written = writeSync(2, this.#waiting)
        this.#waiting = this.#waiting.subarray(written)
      }
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'EAGAIN')
        this.#timer = setTimeout(() => this.#flush(), retryMs).unref()
      else this.#waiting = Buffer.alloc(0)
    }
  }
}

/**
 * Removes JSON Web Tokens, which begin with `eyJ`, from a log line. A client may by mistake send its token in a field
 * that is logged, such as a channel name.
 */
const withoutTokens = (line: string): string => line.replace(/\beyJ[\w-]{10,500}\.[\w.-]+/g, '[token]')

/**
 * A logger such as pino, or `console`. Each method is called with the fields of an event, followed by the event's name.
 */
export type ProgramLogger = {
  readonly [level in 'debug' | 'info' | 'warn' | 'error']: (fields: object, event: string) => unknown
}

type LoggerOptions = Pick<Options, 'logLevel' | 'logFormat'>

/** Passes one of pino's JSON lines on to the logger of the program that embeds the node. */
const forwardLine = (line: string, logger: ProgramLogger): void => {
  const { level, time: _, msg, ...fields } = JSON.parse(line)
  logger[pino.levels.labels[level] as keyof ProgramLogger](fields, msg)
}

/**
 * Creates the node's logger. If the embedding program has its own logger, entries are passed to it asynchronously, so
 * that the program's code never runs in the middle of a call to the engine.
 *
 * @internal
 */
export const createLogger = ({ logLevel, logFormat }: LoggerOptions, programLogger?: ProgramLogger): Logger => {
  const output = new LogOutput()
  const usesText = logFormat === 'text' || (logFormat === 'auto' && process.stderr.isTTY)
  const write = (unredacted: string): void => {
    const line = redact(unredacted)
    if (programLogger) queueMicrotask(() => forwardLine(withoutTokens(line), programLogger))
    else output.write(withoutTokens(usesText ? asText(line) : line))
  }
  return pino({ level: logLevel, base: null }, { write })
}

/** Logs an event. Replaces node ids by the names that `nameOf` returns. @internal */
export const logReport = (logger: Logger, { event, detail = {} }: Report, nameOf: (id: string) => string): void => {
  const level = reportLevels[event]
  if (!logger.isLevelEnabled(level)) return
  const named = (value: unknown): unknown => {
    if (Array.isArray(value)) return value.map(named)
    return typeof value === 'string' ? nameOf(value) : value
  }
  const fields = Object.entries(detail).map(([name, value]) => [name, nodeFields.has(name) ? named(value) : value])
  logger[level](Object.fromEntries(fields), event)
}

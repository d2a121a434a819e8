import { readFile } from 'node:fs/promises'
import { RefusedError } from '../client/index.js'
import { readHistory } from '../verify/checker/history.js'
import { judge, type Verdict } from '../verify/checker/verdict.js'
import { UnavailableError } from '../verify/context.js'
import { probe, type VerifyOptions, verify as verifyNodes } from '../verify/run.js'
import { tokenOfUser } from './client.js'
import { Failure } from './failure.js'
import { ProgressLine } from './progress.js'
import { print, say } from './terminal.js'
import { ownNodes, type Program } from './verify/nodes.js'
import { progressText, summary, verdictLines } from './verify/report.js'

type SharedOptions = 'database' | 'faults' | 'rate' | 'channels' | 'subscribers' | 'publishers' | 'history'

export interface VerifyFlags extends Pick<VerifyOptions, SharedOptions> {
  readonly server?: readonly string[]
  readonly nodes: number
  readonly observers?: number
  /** Duration in seconds. */
  readonly duration: number
  readonly seed?: string
  /** A recorded history to check instead of a run. */
  readonly check?: string
  readonly json: boolean
}

const judgeFile = async (path: string): Promise<Verdict> => {
  try {
    return judge(readHistory(await readFile(path, 'utf8')))
  } catch (error) {
    if (error instanceof Error && 'code' in error)
      throw new Failure(1, `the file ${path} can't be read (${error.code})`)
    if (error instanceof SyntaxError) throw new Failure(2, `${path} is no history: ${error.message}`, { cause: error })
    throw error
  }
}

const nodesFor = async (
  flags: VerifyFlags,
  token: string | undefined,
  program?: Program,
): Promise<VerifyOptions['nodes']> => {
  const { server, nodes, observers = 0, faults, database } = flags
  if (nodes < 2 && faults.includes('cut')) throw new Failure(2, '--faults cut needs at least 2 nodes')
  if (!server) return ownNodes({ members: nodes, observers, areCut: faults.includes('cut') }, program)
  if (faults.length > 0) throw new Failure(2, '--faults cannot be used with --server')
  return { targets: await probe(server, database, token) }
}

/** Converts errors that users can correct to a plain message. */
const inWords = (error: unknown): unknown => {
  if (error instanceof UnavailableError) return new Failure(3, error.message, { cause: error })
  if (error instanceof RefusedError) return new Failure(1, error.message, { cause: error })
  if (error instanceof Error && 'syscall' in error && error.syscall === 'open') return new Failure(1, error.message)
  return error
}

const run = async (flags: VerifyFlags, signal: AbortSignal, program?: Program): Promise<Verdict> => {
  const { seed = String(Math.floor(Math.random() * 1e9)) } = flags
  const token = tokenOfUser()
  const line = new ProgressLine()
  try {
    const nodes = await nodesFor(flags, token, program)
    say(`carillon: verifying, with the seed ${seed}`)
    const onProgress: VerifyOptions['onProgress'] = (progress) => line.tell(progressText(progress))
    const own = { nodes, seed, signal, durationMs: flags.duration * 1000, onProgress }
    return await verifyNodes({ ...flags, ...own, ...(token !== undefined && { token }) })
  } catch (error) {
    throw inWords(error)
  } finally {
    line.end()
  }
}

const aborting = (): AbortController => {
  const abort = new AbortController()
  // The second signal exits without a result.
  for (const signal of ['SIGINT', 'SIGTERM'] as const)
    process.on(signal, () => (abort.signal.aborted ? process.exit(130) : abort.abort()))
  return abort
}

/**
 * Runs load and faults against a cluster and checks the result, or checks a recorded history. Tests pass their own
 * `program`.
 */
export const verify = async (flags: VerifyFlags, program?: Program): Promise<void> => {
  const { check, history, json } = flags
  const { signal } = aborting()
  const verdict = check === undefined ? await run(flags, signal, program) : await judgeFile(check)
  await print(json ? JSON.stringify(verdict) : verdictLines(verdict).join('\n'))
  if (history !== undefined) say(`carillon: the history is in ${history}; check it again with --check`)
  if (!verdict.ok) throw new Failure(signal.aborted ? 130 : 1, `guarantees were broken: ${summary(verdict)}`)
  say(`carillon: no violations found${verdict.complete ? '' : ' before the interruption'}`)
  if (signal.aborted) process.exitCode = 130
}

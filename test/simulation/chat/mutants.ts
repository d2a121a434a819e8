// The rules of the chat route and of its tabs, each with the text replacement that removes it. The simulation must fail
// without any one of them.
import { readdirSync, readFileSync } from 'node:fs'
import { pathToFileURL } from 'node:url'
import { build } from 'esbuild'
import { fromRoot } from '../../support/paths.js'
import type { Subject } from './site.js'

export interface ChatMutant {
  /** Each replaces a text that occurs exactly once in `src/sdk/ai-sdk`. */
  readonly edits: readonly (readonly [from: string, to: string])[]
  /** A seed that fails without the rule. If the simulation changes, the test searches the other seeds. */
  readonly seed: number
}

const without = (text: string, seed: number): ChatMutant => ({ edits: [[text, '']], seed })
const replacing = (from: string, to: string, seed: number): ChatMutant => ({ edits: [[from, to]], seed })

/** Each comment states the rule that the mutant breaks. */
export const chatMutants: Readonly<Record<string, ChatMutant>> = {
  // The route

  /** A change must follow the saved version. */
  staleVersion: without('if (version !== loaded.version) throw staleChat()', 37),
  /** No turn begins while another is running. */
  oneTurn: replacing('if (findRunningTurn(saved)) throw', 'if (false) throw', 1),
  /** A turn whose claim has lost the compare-and-set does not run. */
  fence: without('if (!isSaved) throw staleChat()', 3),
  /** The question and the used approval are saved before `respond` runs. */
  saveFirst: replacing('await producer.claim(loaded)', 'producer.claim(loaded).catch(() => {})', 1),
  /** The next question closes the open tool calls. */
  closeCalls: without('.map((each) => closeOpenCalls(each))', 9),
  /** A turn that is interrupted leaves no call open, so an approved tool is never repeated. */
  closeInterrupted: replacing('call.approval.approved ? unknown :', 'call.approval.approved ? call :', 1),
  /** A claim lasts as long as its heartbeats. */
  heartbeats: without("if (types.has('heartbeat')) return false", 1),
  /** A claim ends when its heartbeats stop. */
  claimEnds: without("if (types.has('began')) return true", 4),
  /** A purge or a restart of all nodes ends no claim. */
  forgottenClaim: replacing('Date.now() - turn.startedMs > lookupLimits.forgottenMs', 'true', 10),
  /** No claim ends while the nodes are unreachable. */
  unreachableNodes: replacing('if (!types) return false', 'if (!types) return true', 10),
  /** An answer goes into the current history, so a paused producer cannot save over later turns. */
  rebase: replacing(
    'return saved.with(index, { ...current, ...closed })',
    'return [...saved.slice(0, index), closed]',
    1,
  ),
  /** A paused producer still saves its answer. */
  lateAnswer: without(' || hasSameContent(current, toLost(start))', 1),
  /** An answer does not bring a deleted message back. */
  deletion: replacing('if (!current) return undefined', 'if (!current) return [...saved, answer]', 2),
  /** An answer does not replace a redacted message. */
  redaction: replacing('if (!isUnchanged) {', 'if (false) {', 21),
  /** A stopped or failed response is saved, too. */
  saveInterrupted: replacing(
    'await this.#save(answer.message)',
    'if (answer.isComplete) await this.#save(answer.message)',
    1,
  ),
  /** A response that ends early is not saved as complete. */
  earlyEnd: without(' && !hasEndedEarly', 2),
  /** `waitUntil` waits for the save. */
  waitUntil: replacing('this.#waitUntil(ended)', 'this.#waitUntil(Promise.resolve())', 1),
  /** Tabs are told of a turn as soon as it is accepted. */
  announceTurn: without("void this.#notify({ type: 'changed' })", 1),

  // The tabs

  /** A tab loads the chat when its notices stop, in case a backend has died. */
  quietReload: replacing('quietMs: claimLimits.ttlMs + 1000', 'quietMs: 1e9', 5),
  /** A tab loads the chat whenever it has connected. */
  reloadOnConnect: replacing("if (status.type !== 'connected') return", 'return', 4),
  /** A failed load is repeated. */
  retryLoad: without('this.#loadFailed(error as Error)', 14),
  /** A load from before the tab's own turn is discarded. */
  discardOldLoad: replacing('if (generation === this.#generation) this.#take', 'this.#take', 8),
  /** A tab shows the turns of other tabs as they happen. */
  watch: replacing('this.#watch(shouldWatch ? running : undefined)', 'this.#watch(undefined)', 1),
  /** The saved message replaces the replayed one. */
  savedWins: replacing('this.#watched?.close()\n    this.#watched = undefined', 'if (!running) return', 1),
  /** The SDK's request ends only after the save. */
  endAfterSave: replacing('const error = await this.#outcome', 'const error = undefined', 1),
  /** A message that was not saved goes back to the user. */
  unsent: without('this.onUnsent(message)', 1),
  /** A question waits for the stop before it. */
  queue: replacing('const result = this.#queue.then(operation)', 'const result = operation()', 1),
  /** Only the tab that has begun a turn sends automatically. */
  automatic: {
    edits: [
      ['last?.id !== this.#ownMessageId || ', ''],
      [
        'else if (this.#showsStreaming) chat',
        'else if (this.#showsStreaming && !error) void chat.sendMessage()\nelse if (this.#showsStreaming) chat',
      ],
    ],
    seed: 1,
  },
  /** Only the tab that has begun a turn runs browser tools. */
  browserTools: replacing(
    'grew: () => this.#renderMessages()',
    `grew: () => {
      const call = this.#watched.message.parts.find(({ state }) => state === 'input-available')
      if (call) this.chat.onToolCall({ toolCall: { ...call, toolName: call.type.slice(5) } })
      this.#renderMessages()
    }`,
    1,
  ),
  /** Leaving a page never stops a response. */
  leave: replacing(
    "signal?.addEventListener('abort', () => own.release())",
    "signal?.addEventListener('abort', () => void this.route.stop(start.turn.id).catch(() => {}))",
    4,
  ),
}

const readSources = (): Map<string, string> => {
  const names = readdirSync(fromRoot('src/sdk/ai-sdk'), { recursive: true, encoding: 'utf8' })
  const paths = names.filter((name) => name.endsWith('.ts')).map((name) => fromRoot('src/sdk/ai-sdk', name))
  return new Map(paths.map((path) => [path, readFileSync(path, 'utf8')]))
}

/** Returns the sources of `src/sdk/ai-sdk` by path, with a mutant's edits. */
export const mutateChat = (name: string): ReadonlyMap<string, string> => {
  const mutant = chatMutants[name]
  if (!mutant) throw new RangeError(`there is no mutant ${name}`)
  const sources = readSources()
  for (const [from, to] of mutant.edits) {
    let count = 0
    for (const [path, text] of sources) {
      const parts = text.split(from)
      count += parts.length - 1
      sources.set(path, parts.join(to))
    }
    if (count !== 1) throw new Error(`the mutant ${name} replaces a text that occurs ${count} times: ${from}`)
  }
  return sources
}

/** Returns the chat's code: as it is, or as this mutant changes it. */
export const loadChat = async (mutant?: string): Promise<Subject> => {
  if (mutant === undefined) return await import('./subject.js')
  const sources = mutateChat(mutant)
  const outfile = fromRoot('dist/mutants', `chat-${mutant}.js`)
  const load = ({ path }: { path: string }) => {
    const contents = sources.get(path)
    return contents === undefined ? undefined : { contents, loader: 'ts' as const }
  }
  await build({
    entryPoints: [fromRoot('test/simulation/chat/subject.ts')],
    outfile,
    bundle: true,
    packages: 'external',
    format: 'esm',
    logLevel: 'error',
    plugins: [{ name: 'mutant', setup: ({ onLoad }) => onLoad({ filter: /ai-sdk/ }, load) }],
  })
  return await import(pathToFileURL(outfile).href)
}

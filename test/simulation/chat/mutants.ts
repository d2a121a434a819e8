// The rules of the chat route and of its tabs, each with the text replacement that removes it. The simulation must fail
// without any one of them.
import { readFileSync } from 'node:fs'
import { pathToFileURL } from 'node:url'
import { build } from 'esbuild'
import { fromRoot } from '../../support/paths.js'
import type { Subject } from './site.js'

export interface ChatMutant {
  /** The path below `src/sdk/ai-sdk/`. */
  readonly file: string
  /** Each replaces a text that occurs exactly once in `file`. */
  readonly edits: readonly (readonly [from: string, to: string])[]
  /** A seed that fails without the rule. If the simulation changes, the test searches the other seeds. */
  readonly seed: number
}

/** Each comment states the rule that the mutant breaks. */
export const chatMutants: Readonly<Record<string, ChatMutant>> = {
  // The route

  /** A change must follow the saved version. */
  staleVersion: {
    file: 'route/route.ts',
    edits: [['if (version !== loaded.version) throw createStaleRefusal()', '']],
    seed: 37,
  },
  /** No turn begins while another is running. */
  oneTurn: { file: 'route/history.ts', edits: [['if (findRunningTurn(saved)) throw', 'if (false) throw']], seed: 1 },
  /** A turn whose claim has lost the compare-and-set does not run. */
  fence: { file: 'route/producer.ts', edits: [['if (!isSaved) throw createStaleRefusal()', '']], seed: 3 },
  /** The question and the used approval are saved before `respond` runs. */
  saveFirst: {
    file: 'route/route.ts',
    edits: [['await producer.claim(loaded)', 'producer.claim(loaded).catch(() => {})']],
    seed: 1,
  },
  /** The next question closes the open tool calls. */
  closeCalls: {
    file: 'route/history.ts',
    edits: [['saved.map((each) => closeOpenCalls(each))', '[...saved]']],
    seed: 9,
  },
  /** A turn that is interrupted leaves no call open, so an approved tool is never repeated. */
  closeInterrupted: {
    file: 'route/history.ts',
    edits: [['call.approval.approved ? unknown :', 'call.approval.approved ? call :']],
    seed: 1,
  },
  /** A claim lasts as long as its heartbeats. */
  heartbeats: { file: 'route/notices.ts', edits: [["if (types.has('heartbeat')) return false", '']], seed: 1 },
  /** A claim ends when its heartbeats stop. */
  claimEnds: { file: 'route/notices.ts', edits: [["if (types.has('began')) return true", '']], seed: 4 },
  /** A purge or a restart of all nodes ends no claim. */
  forgottenClaim: {
    file: 'route/notices.ts',
    edits: [['Date.now() - turn.startedMs > lookupLimits.forgottenMs', 'true']],
    seed: 10,
  },
  /** No claim ends while the nodes are unreachable. */
  unreachableNodes: {
    file: 'route/notices.ts',
    edits: [['if (!types) return false', 'if (!types) return true']],
    seed: 10,
  },
  /** An answer goes into the current history, so a paused producer cannot save over later turns. */
  rebase: {
    file: 'route/history.ts',
    edits: [['return putAnswer(saved, index, { ...current, ...closed })', 'return [...saved.slice(0, index), closed]']],
    seed: 1,
  },
  /** A paused producer still saves its answer. */
  lateAnswer: { file: 'route/history.ts', edits: [[' || hasSameContent(current, toLost(start))', '']], seed: 1 },
  /** An answer does not bring a deleted message back. */
  deletion: {
    file: 'route/history.ts',
    edits: [['if (!current) return undefined', 'if (!current) return [...saved, answer]']],
    seed: 2,
  },
  /** An answer does not replace a redacted message. */
  redaction: { file: 'route/history.ts', edits: [['if (!isUnchanged) {', 'if (false) {']], seed: 21 },
  /** An edit or a regeneration without output deletes nothing. */
  emptyTurn: { file: 'route/history.ts', edits: [['hasOutput(answer) || isCompleteData', 'true']], seed: 1 },
  /** A stopped or failed response is saved, too. */
  saveInterrupted: {
    file: 'route/producer.ts',
    edits: [['await this.#save(answer.message)', 'if (answer.isComplete) await this.#save(answer.message)']],
    seed: 1,
  },
  /** A response that ends early is not saved as complete. */
  earlyEnd: { file: 'route/answer.ts', edits: [[' && !hasEndedEarly', '']], seed: 2 },
  /** `waitUntil` waits for the save. */
  waitUntil: {
    file: 'route/route.ts',
    edits: [['this.#waitUntil(ended)', 'this.#waitUntil(Promise.resolve())']],
    seed: 1,
  },
  /** Tabs are told of a turn as soon as it is accepted. */
  announceTurn: { file: 'route/producer.ts', edits: [["void this.#notify({ type: 'changed' })", '']], seed: 1 },

  // The tabs

  /** A tab loads the chat when its notices stop, in case a backend has died. */
  quietReload: { file: 'tab/saved-copy.ts', edits: [['quietMs: claimLimits.ttlMs + 1000', 'quietMs: 1e9']], seed: 5 },
  /** A tab loads the chat whenever it has connected. */
  reloadOnConnect: {
    file: 'tab/saved-copy.ts',
    edits: [["if (status.type !== 'connected') return", 'return']],
    seed: 4,
  },
  /** A failed load is repeated. */
  retryLoad: { file: 'tab/saved-copy.ts', edits: [['this.#onLoadFailed(error as Error)', '']], seed: 14 },
  /** A load from before the tab's own turn is discarded. */
  discardOldLoad: {
    file: 'tab/saved-copy.ts',
    edits: [['if (generation === this.#generation) this.#onLoaded', 'this.#onLoaded']],
    seed: 8,
  },
  /** A tab shows the turns of other tabs as they happen. */
  watch: {
    file: 'tab/tab.ts',
    edits: [['this.#watch(shouldWatch ? running : undefined)', 'this.#watch(undefined)']],
    seed: 1,
  },
  /** The saved message replaces the replayed one. */
  savedWins: {
    file: 'tab/tab.ts',
    edits: [['this.#watched?.close()\n    this.#watched = undefined', 'if (!running) return']],
    seed: 1,
  },
  /** The SDK's request ends only after the save. */
  endAfterSave: {
    file: 'tab/own-turn.ts',
    edits: [['(await this.#outcome) ?? ', '']],
    seed: 1,
  },
  /** A message that was not saved goes back to the user. */
  unsent: { file: 'tab/tab.ts', edits: [['this.listener.onUnsent(entered)', '']], seed: 1 },
  /** The model gets the history that the tab shows. */
  shownHistory: {
    file: 'tab/changes.ts',
    edits: [['if (!messages.slice(0, -1).every(isSaved)) return undefined', '']],
    seed: 1,
  },
  /** A question waits for the stop before it. */
  queue: {
    file: 'tab/tab.ts',
    edits: [['const result = this.#queue.then(operation)', 'const result = operation()']],
    seed: 1,
  },
  /** Only the tab that has begun a turn sends automatically. */
  automatic: {
    file: 'tab/tab.ts',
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
  browserTools: {
    file: 'tab/tab.ts',
    edits: [
      [
        'onUpdate: () => this.#renderMessages()',
        `onUpdate: () => {
      const call = this.#watched.message.parts.find(({ state }) => state === 'input-available')
      if (call) this.chat.onToolCall({ toolCall: { ...call, toolName: call.type.slice(5) } })
      this.#renderMessages()
    }`,
      ],
    ],
    seed: 1,
  },
  /** Leaving a page never stops a response. */
  leave: {
    file: 'tab/tab.ts',
    edits: [
      [
        "signal?.addEventListener('abort', () => own.release())",
        "signal?.addEventListener('abort', () => void this.route.stop(start.turn.id).catch(() => {}))",
      ],
    ],
    seed: 4,
  },
}

/** Returns the path of the file that a mutant changes, and the text of that file with the mutant's edits. */
export const mutateChat = (name: string): { readonly path: string; readonly text: string } => {
  const mutant = chatMutants[name]
  if (!mutant) throw new RangeError(`there is no mutant ${name}`)
  const path = fromRoot('src/sdk/ai-sdk', mutant.file)
  let text = readFileSync(path, 'utf8')
  for (const [from, to] of mutant.edits) {
    const parts = text.split(from)
    const count = parts.length - 1
    if (count !== 1)
      throw new Error(`the mutant ${name} replaces a text that occurs ${count} times in ${mutant.file}: ${from}`)
    text = parts.join(to)
  }
  return { path, text }
}

/** Returns the chat's code: as it is, or as this mutant changes it. */
export const loadChat = async (mutant?: string): Promise<Subject> => {
  if (mutant === undefined) return await import('./subject.js')
  const mutated = mutateChat(mutant)
  const outfile = fromRoot('dist/mutants', `chat-${mutant}.js`)
  const load = ({ path }: { path: string }) =>
    path === mutated.path ? { contents: mutated.text, loader: 'ts' as const } : undefined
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

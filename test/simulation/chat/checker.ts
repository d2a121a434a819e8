// The promises of a chat, checked against the simulation's own record of what users, backends and the application did.
import type { UIMessage } from 'ai'
import { getTurn, isToolPart, turnStatusOf } from '../../../src/sdk/ai-sdk/messages.js'
import type { Clock, Process } from '../clock.js'

export const textOf = (message: UIMessage | undefined): string =>
  message?.parts.map((part) => (part.type === 'text' ? part.text : '')).join('') ?? ''

/** Returns the unique words of the model and of the users in a text. */
export const wordsIn = (text: string): string[] => text.match(/\b[wq]\d+;/g) ?? []

const wordsOfQuestions = (messages: readonly UIMessage[]): string[] =>
  messages.filter(({ role }) => role === 'user').flatMap((message) => wordsIn(textOf(message)))

/** A turn, from the save of its claim until its `waitUntil` has ended. */
export interface TurnRecord {
  readonly id: string
  readonly messageId: string
  readonly backend: Process
  readonly beganMs: number
  /** The words that the route has read from `respond`. */
  readonly words: string[]
  /** True once the route has called `respond`, and once the route has read the model's normal end. */
  hasResponded: boolean
  hasFinished: boolean
  /**
   * True once the producer has a reason to be silent: it was paused, the nodes were down, or its database has failed.
   */
  mayBeLost: boolean
  /** True if the application has changed the turn's message, which wins over the answer. */
  isOverridden: boolean
  hasEnded: boolean
}

export class Checker {
  /** The first broken promise, as its rule and the details. */
  violation: string | undefined
  readonly turns = new Map<string, TurnRecord>()
  /** The words that a user has seen and chosen to drop, by an edit or a regeneration. */
  readonly dropped = new Set<string>()
  /** The ids and words that the application has deleted or redacted. */
  readonly erased = new Set<string>()
  readonly everSaved = new Set<string>()
  /** The ids of the messages that were ever saved as complete. */
  readonly everComplete = new Set<string>()
  readonly approved = new Set<string>()
  /** The times at which a user has pressed a stop button. */
  readonly stopsMs: number[] = []
  onTurn = (_record: TurnRecord): void => {}
  /** Is called once, with the process that saves next. */
  onNextSave: ((backend: Process) => void) | undefined
  /** For each question that no model has got yet, the questions that its tab has shown. */
  readonly #shown = new Map<string, string[]>()
  readonly #usedApprovals = new Set<string>()
  readonly #refunds = new Set<string>()
  readonly #browserCalls = new Set<string>()

  constructor(private readonly clock: Clock) {}

  expect(holds: unknown, rule: string, details: unknown): void {
    if (!holds) this.violation ??= `${rule}: ${JSON.stringify(details)} at ${Math.round(this.clock.ms)} ms`
  }

  /** Notes what a tab shows when it sends a new question. */
  asked(messages: readonly UIMessage[]): void {
    const [word] = wordsOfQuestions(messages.slice(-1))
    // A tab that has not loaded the chat yet shows only the question.
    if (word && messages.length > 1) this.#shown.set(word, wordsOfQuestions(messages))
    if (word && this.everSaved.has(word)) this.#shown.delete(word)
  }

  prompted(messages: readonly UIMessage[]): void {
    const [word = ''] = wordsOfQuestions(messages.slice(-1))
    const prompt = wordsOfQuestions(messages)
    const shown = this.#shown.get(word) ?? prompt
    this.#shown.delete(word)
    const join = (words: string[]): string => words.filter((each) => !this.erased.has(each)).join()
    this.expect(join(shown) === join(prompt), 'prompt differs', { shown, prompt })
  }

  /** Checks one save of the route. */
  saved(before: readonly UIMessage[], after: readonly UIMessage[], backend: Process): void {
    const words = new Set(after.flatMap((message) => wordsIn(textOf(message))))
    for (const message of before.filter(({ role }) => role === 'user')) {
      for (const word of wordsIn(textOf(message)))
        this.expect(words.has(word) || this.dropped.has(word), 'question lost', word)
    }
    for (const name of [...words, ...after.map(({ id }) => id)]) {
      this.expect(!this.erased.has(name), 'deletion undone', name)
      this.everSaved.add(name)
    }

    const running = after.filter((message) => turnStatusOf(message) === 'running')
    this.expect(running.length <= 1, 'two turns', running)
    for (const message of after) this.#noteMessage(message, backend)
    for (const message of before) this.#checkClaimEnd(message, after)
    this.#checkDeletions(before, after)

    this.onNextSave?.(backend)
    this.onNextSave = undefined
  }

  #noteMessage(message: UIMessage, backend: Process): void {
    for (const part of message.parts.filter(isToolPart)) {
      if (part.state === 'approval-responded') this.#usedApprovals.add(part.toolCallId)
    }
    const turn = getTurn(message)
    if (!turn) this.everComplete.add(message.id)
    if (turn?.status !== 'running' || this.turns.has(turn.id)) return

    const flags = { hasResponded: false, hasFinished: false, mayBeLost: false, isOverridden: false, hasEnded: false }
    const record = { id: turn.id, messageId: message.id, backend, beganMs: this.clock.ms, words: [], ...flags }
    this.turns.set(turn.id, record)
    this.onTurn(record)
  }

  /** Messages are deleted only for an answer with some output. */
  #checkDeletions(before: readonly UIMessage[], after: readonly UIMessage[]): void {
    const claim = before.find((message) => turnStatusOf(message) === 'running')
    const answer = after.find(({ id }) => id === claim?.id)
    const hasOutput = textOf(answer) !== '' || answer?.parts.some(isToolPart)
    const deleted = before.filter((message) => message !== claim && !after.some(({ id }) => id === message.id))
    this.expect(deleted.length === 0 || hasOutput, 'deleted for nothing', deleted)
  }

  /** A claim ends only through its own producer, or because that producer has fallen silent. */
  #checkClaimEnd(message: UIMessage, after: readonly UIMessage[]): void {
    const turn = getTurn(message)
    const record = turn?.status === 'running' ? this.turns.get(turn.id) : undefined
    if (!record) return
    const next = after.find(({ id }) => id === message.id)
    // A regeneration without output leaves no message. An interruption may come between reading a word and adding it.
    const mayLackOutput = record.words.length <= 1 || record.isOverridden || record.backend.isKilled || record.mayBeLost
    const isWithdrawn = turn?.replaces && mayLackOutput && !after.some((each) => turnStatusOf(each) === 'running')
    this.expect(next || isWithdrawn, 'two turns', `${record.id} was removed while it was running`)
    if (next && turnStatusOf(next) === 'lost')
      this.expect(record.backend.isKilled || record.mayBeLost, 'claim taken', `${record.id} is alive`)
  }

  /** Checks what is saved at the moment when a turn's `waitUntil` ends. */
  ended(record: TurnRecord, saved: readonly UIMessage[], hasFailedToSave: boolean): void {
    record.hasEnded = true
    const message = saved.find(({ id }) => id === record.messageId)
    if (!message || hasFailedToSave) return
    const turn = getTurn(message)
    const isOwn = turn?.id === record.id
    this.expect(!isOwn || turn.status !== 'running', 'not saved', record.id)
    if (record.isOverridden) return

    // An interruption may come between reading a word and adding it.
    const expected = record.hasFinished ? record.words : record.words.slice(0, -1)
    const text = textOf(message)
    this.expect(
      expected.every((word) => text.includes(word)),
      'answer lost',
      { expected, text },
    )
    if (!record.hasFinished) this.expect(isOwn, 'half an answer saved as complete', text)
    if (isOwn && turn.status === 'stopped')
      this.expect(
        this.stopsMs.some((ms) => ms > record.beganMs - 60_000),
        'stopped by nobody',
        record.id,
      )
  }

  refunded(toolCallId: string): void {
    this.expect(this.approved.has(toolCallId), 'tool not approved', toolCallId)
    this.expect(this.#usedApprovals.has(toolCallId), 'approval not saved', toolCallId)
    this.expect(!this.#refunds.has(toolCallId), 'tool ran twice', toolCallId)
    this.#refunds.add(toolCallId)
  }

  ranInBrowser(toolCallId: string): void {
    this.expect(!this.#browserCalls.has(toolCallId), 'browser tool ran twice', toolCallId)
    this.#browserCalls.add(toolCallId)
  }
}

// One run of the chat's simulation. Three tabs, the application and faults act at random. Then the faults end, every
// tab must show what is saved, and the chat must work again.

import type { UIMessage } from 'ai'
import { getTurn, hasSameContent, isToolPart, turnStatusOf } from '../../../src/sdk/ai-sdk/messages.js'
import { Prng } from '../../../src/tools/verify/prng.js'
import { logUniform } from '../../support/log-uniform.js'
import { type Intent, intents } from './assistant.js'
import { Backend } from './backend.js'
import { textOf, wordsIn } from './checker.js'
import { Page } from './page.js'
import { Site, type Subject } from './site.js'

/** Long enough for a pause to end, a long answer to follow, a claim to expire, and the tabs to load the result. */
const settleMs = 200_000

/** A producer that is silent for less than this must keep its claim. */
const harmlessMs = 8000

export interface Verdict {
  readonly violation: string | undefined
  /** What has happened, one line for each action. */
  readonly trace: readonly string[]
  /** How many turns were accepted. */
  readonly turns: number
}

export const simulateChat = async (subject: Subject, seed: number): Promise<Verdict> => {
  const prng = new Prng(`chat ${seed}`)
  const site = new Site(subject, prng)
  const restore = site.clock.install(prng.fork('random').next)
  try {
    const run = new Run(site)
    await run.play()
    return { violation: site.checker.violation, trace: run.trace, turns: site.checker.turns.size }
  } finally {
    restore()
  }
}

class Run {
  readonly trace: string[] = []
  readonly #backends: Backend[]
  readonly #pages: Page[]
  #count = 0
  /** Until when a producer that begins now may be silent for long. */
  #troubleUntilMs = 0
  /** The recent faults that have silenced producers. */
  #silences: { readonly atMs: number; readonly ms: number }[] = []

  constructor(private readonly site: Site) {
    this.#backends = [0, 1].map((index) => new Backend(site, `backend ${index}`))
    site.servers = this.#backends
    this.#pages = [0, 1, 2].map((index) => new Page(site, `tab ${index}`, []))
    site.checker.onTurn = (record) => {
      record.mayBeLost = site.clock.ms < this.#troubleUntilMs || site.database.errorRate > 0
    }
  }

  async play(): Promise<void> {
    const { clock, prng, checker, database } = this.site
    const hasFailed = (): boolean => checker.violation !== undefined
    database.errorRate = prng.chance(0.2) ? 0.05 : 0
    this.site.lossRate = prng.chance(0.3) ? 0.05 : 0
    this.site.assistant.overloadRate = prng.chance(0.5) ? 0.2 : 0

    const actions = this.#chooseActions()
    for (let step = 0; step < 70 && !hasFailed(); step++) {
      prng.pick(actions)()
      await clock.pass(logUniform(prng, 100, 15_000), hasFailed)
    }

    database.errorRate = 0
    this.site.lossRate = 0
    this.site.assistant.overloadRate = 0
    this.#log('the faults end')
    await clock.pass(settleMs, hasFailed)
    this.#checkSettled()
    if (!hasFailed()) await this.#checkUsable()
    if (!hasFailed()) await this.#checkLateTab()
  }

  /** Each run leaves out some kinds of fault, so that one kind cannot hide the effects of another. */
  #chooseActions(): readonly (() => void)[] {
    const { prng } = this.site
    const inTab = (action: (page: Page) => void) => (): void => {
      const page = prng.pick(this.#pages)
      page.act(() => action(page))
    }
    const ask = inTab((page) => this.#ask(page, prng.pick([...intents, 'refund', 'refund', 'locate'])))
    const decide = inTab((page) => this.#decide(page))
    const usual = [ask, ask, ask, decide, decide, () => this.#decideInAllTabs()]
    const others = [
      inTab((page) => this.#edit(page)),
      inTab((page) => this.#regenerate(page)),
      inTab((page) => this.#removeAndAsk(page)),
      inTab((page) => void this.#stop(page)),
      inTab((page) => this.#stopAndAsk(page)),
      inTab((page) => this.#leaveAndReturn(page)),
      () => this.#askInTwoTabs(),
      () => this.#reload(),
      () => this.#erase(),
      () => this.#purge(),
      () => this.#kill(prng.below(2)),
      () => this.#killAfterSave(),
      () => this.#pause(),
      () => this.#restartNodes(),
    ]
    return [...usual, ...usual, ...others.filter(() => prng.chance(0.45))]
  }

  #log(text: string): void {
    const { clock } = this.site
    this.trace.push(`${Math.round(clock.ms)} ${clock.current.name}: ${text}`)
  }

  #newQuestion(page: Page, intent: Intent): string {
    this.#count++
    const word = `q${this.#count};`
    page.questions.add(word)
    return `${intent} ${word}`
  }

  #ask(page: Page, intent: Intent): void {
    // Most users wait for the end of a response.
    const isBusy = page.chat.status === 'streaming' || page.chat.status === 'submitted'
    if (isBusy && this.site.prng.chance(0.8)) return
    this.#send(page, intent)
  }

  #send(page: Page, intent: Intent): void {
    const text = this.#newQuestion(page, intent)
    this.#log(`asks ${text}`)
    void page.chat.sendMessage({ text })
  }

  #askInTwoTabs(): void {
    const { prng } = this.site
    for (const page of prng.sample(this.#pages, 2, 2)) page.act(() => this.#ask(page, 'text'), logUniform(prng, 1, 300))
  }

  /** Notes that the user has seen the messages from this index on, and has chosen to drop them. */
  #drop(page: Page, index: number): void {
    const words = page.chat.messages.slice(index).flatMap((message) => wordsIn(textOf(message)))
    for (const word of words) this.site.checker.dropped.add(word)
  }

  #pickQuestion({ chat }: Page): UIMessage | undefined {
    const questions = chat.messages.filter(({ role }) => role === 'user').slice(-2)
    return questions.length > 0 ? this.site.prng.pick(questions) : undefined
  }

  #edit(page: Page): void {
    const question = this.#pickQuestion(page)
    if (!question) return
    this.#drop(page, page.chat.messages.indexOf(question))
    const text = this.#newQuestion(page, this.site.prng.pick(intents))
    this.#log(`edits ${textOf(question)} to ${text}`)
    // The SDK throws if the message is gone by the time it has prepared the new one.
    page.chat.sendMessage({ text, messageId: question.id }).catch(() => page.questions.delete(text.split(' ')[1] ?? ''))
  }

  #regenerate(page: Page): void {
    const question = this.#pickQuestion(page)
    if (!question) return
    this.#drop(page, page.chat.messages.indexOf(question) + 1)
    this.#log(`regenerates after ${textOf(question)}`)
    void page.chat.regenerate({ messageId: question.id })
  }

  /** The page removes a question from its list, alone or with all later messages, as `setMessages` does. */
  #removeAndAsk(page: Page): void {
    const question = this.#pickQuestion(page)
    if (!question) return
    const { messages } = page.chat
    const index = messages.indexOf(question)
    const removesRest = this.site.prng.chance(0.7) || question === messages.at(-1)
    this.#log(`removes ${textOf(question)}${removesRest ? ' and the rest' : ''}`)
    if (removesRest) this.#drop(page, index)
    page.chat.messages = removesRest ? messages.slice(0, index) : messages.toSpliced(index, 1)
    this.#send(page, 'text')
  }

  #decide(page: Page): void {
    const { checker, prng } = this.site
    const calls = page.chat.messages.at(-1)?.parts.filter(isToolPart) ?? []
    for (const call of calls) {
      if (call.state !== 'approval-requested' || prng.chance(0.1)) continue
      const approved = prng.chance(0.8)
      if (approved) checker.approved.add(call.toolCallId)
      page.results.add(call.toolCallId)
      this.#log(`${approved ? 'approves' : 'denies'} ${call.toolCallId}`)
      void page.chat.addToolApprovalResponse({ id: call.approval.id, approved })
    }
  }

  #decideInAllTabs(): void {
    for (const page of this.#pages) page.act(() => this.#decide(page), logUniform(this.site.prng, 1, 1000))
  }

  #stop(page: Page): Promise<void> {
    this.#log('stops')
    page.hasInterrupted = true
    this.site.checker.stopsMs.push(this.site.clock.ms)
    return page.transport.stop()
  }

  #stopAndAsk(page: Page): void {
    const stopped = this.#stop(page)
    if (this.site.prng.chance(0.5)) this.#send(page, 'text')
    else void stopped.then(() => this.#send(page, 'text'))
  }

  /** The component is hidden and shown again with the same chat object. The SDK's hook may stop that object. */
  #leaveAndReturn(page: Page): void {
    this.#log('leaves for a while')
    page.unfollow()
    page.hasInterrupted = true
    if (this.site.prng.chance(0.5)) void page.chat.stop()
    page.act(() => page.follow(), logUniform(this.site.prng, 1, 10_000))
  }

  #reload(): void {
    const { clock, database, prng } = this.site
    const index = prng.below(3)
    const old = this.#pages[index] as Page
    this.#log(`${old.process.name} reloads`)
    old.process.isKilled = true
    const page = new Page(this.site, old.process.name, prng.chance(0.7) ? database.messages : [])
    page.process.pausedUntilMs = clock.ms + logUniform(prng, 10, 3000)
    this.#pages[index] = page
  }

  /** The application deletes the chat or a message, or redacts the text of a message, and tells the tabs. */
  #erase(): void {
    const { checker, clock, database, nodes, prng, subject } = this.site
    const { messages } = database
    if (messages.length === 0) return
    const target = prng.chance(0.6) ? (messages.at(-1) as UIMessage) : prng.pick(messages)
    const how = prng.pick(['deletes the chat', 'deletes', 'redacts', 'redacts'] as const)
    this.#log(`the application ${how} ${textOf(target)}`)

    const affected = how === 'deletes the chat' ? messages : [target]
    for (const message of affected) {
      for (const word of wordsIn(textOf(message))) checker.erased.add(word)
      if (how !== 'redacts') checker.erased.add(message.id)
      for (const record of checker.turns.values()) record.isOverridden ||= record.messageId === message.id
    }
    const parts = target.parts.map((part) => (part.type === 'text' ? { ...part, text: 'redacted' } : part))
    if (how === 'deletes the chat') database.write(undefined)
    else if (how === 'deletes') database.write(messages.filter((message) => message !== target))
    else database.write(messages.map((message) => (message === target ? { ...message, parts } : message)))

    const bus = nodes.connect(clock.world)
    const notify = (): Promise<void> => subject.notifyChatChanged(bus, { user: 'ann', chatId: 'chat' }).catch(notify)
    void notify()
  }

  #purge(): void {
    this.#log('the channels are purged')
    this.site.nodes.purge('response:ann:*')
  }

  #kill(index: number): void {
    this.#log(`backend ${index} is killed`)
    this.#backends[index]?.kill()
    this.#backends[index] = new Backend(this.site, `backend ${index}`)
  }

  /** Kills the backend that saves next, before it can tell anyone. */
  #killAfterSave(): void {
    this.site.checker.onNextSave = (process) => {
      const index = this.#backends.findIndex((backend) => backend.process === process)
      if (index >= 0) this.#kill(index)
    }
  }

  #pause(): void {
    const { checker, clock, prng } = this.site
    const producer = [...checker.turns.values()].findLast(({ hasEnded }) => !hasEnded)?.backend
    const process = producer ?? prng.pick(this.#backends).process
    const ms = prng.pick([2000, 20_000, 45_000, 70_000])
    this.#log(`${process.name} is paused for ${ms} ms`)
    process.pausedUntilMs = Math.max(process.pausedUntilMs, clock.ms + ms)
    this.#noteTrouble(ms)
  }

  #restartNodes(): void {
    const ms = this.site.prng.pick([500, 3000, 6000, 6000, 40_000])
    this.#log(`all nodes stop for ${ms} ms`)
    this.site.nodes.restart(ms)
    if (this.site.prng.chance(0.5)) this.#reload()
    this.#noteTrouble(ms)
  }

  /** Excuses the loss of a claim if producers are silenced for long, also by several short faults in a row. */
  #noteTrouble(ms: number): void {
    const { checker, clock } = this.site
    this.#silences = this.#silences.filter(({ atMs }) => atMs > clock.ms - 30_000)
    this.#silences.push({ atMs: clock.ms, ms })
    const silentMs = this.#silences.reduce((sum, silence) => sum + silence.ms, 0)
    if (silentMs <= harmlessMs) return
    this.#troubleUntilMs = Math.max(this.#troubleUntilMs, clock.ms + ms + 15_000)
    for (const record of checker.turns.values()) record.mayBeLost ||= !record.hasEnded
  }

  #checkSettled(): void {
    const { checker, database } = this.site
    const saved = database.messages
    checker.expect(!saved.some((message) => turnStatusOf(message) === 'running'), 'claim never ends', saved.at(-1))
    for (const record of checker.turns.values()) {
      checker.expect(record.hasEnded || !record.hasResponded || record.backend.isKilled, 'turn never ends', record.id)
    }

    for (const page of this.#pages) {
      const { messages, status } = page.chat
      const { name } = page.process
      checker.expect(status === 'ready' || status === 'error', 'tab is stuck', { name, status })
      for (const word of page.questions) checker.expect(checker.everSaved.has(word), "user's text lost", { name, word })
      checker.expect(messages.length === saved.length, 'tab differs', { name, messages, saved })
      for (const [index, message] of saved.entries()) {
        const shown = messages[index]
        const isSame = shown?.id === message.id && hasSameContent(withoutUnsentResults(shown, message, page), message)
        checker.expect(isSame, 'tab differs', { name, shown, message })
      }
    }
  }

  /** Without faults, a question is answered, other tabs follow it live, and a question after a stop is accepted. */
  async #checkUsable(): Promise<void> {
    const { checker, clock, database, prng } = this.site
    checker.onNextSave = undefined
    const [author, watcher] = prng.shuffled(this.#pages) as [Page, Page]
    const lastText = ({ chat }: Page): string => textOf(chat.messages.at(-1))

    const acceptedBefore = author.accepted
    author.act(() => this.#send(author, 'long'))
    const isWatching = (): boolean => watcher.chat.status === 'streaming' && /^w/.test(lastText(watcher))
    await clock.pass(60_000, () => author.accepted > acceptedBefore && (isWatching() || author.chat.status === 'ready'))
    checker.expect(author.accepted > acceptedBefore, 'chat cannot go on', `${author.chat.error}`)
    checker.expect(isWatching() || this.site.mayEvictStart, 'tab does not follow', watcher.process.name)

    const stopper = isWatching() && prng.chance(0.5) ? watcher : author
    const acceptedAtStop = stopper.accepted
    stopper.act(() => this.#stopAndAsk(stopper))
    await clock.pass(90_000)
    checker.expect(stopper.accepted > acceptedAtStop, 'question after a stop refused', `${stopper.chat.error}`)
    const last = database.messages.at(-1)
    checker.expect(last && !getTurn(last) && textOf(last) !== '', 'chat cannot go on', last)
    this.#checkSettled()
  }

  /** A tab that opens during an outage sees a change that was announced before it could subscribe. */
  async #checkLateTab(): Promise<void> {
    const { clock, nodes } = this.site
    nodes.restart(10_000)
    this.#reload()
    await clock.pass(8000)
    this.#erase()
    await clock.pass(60_000)
    this.#checkSettled()
  }
}

/** A tab may show its own results for a message whose other calls are still open, because it has not sent them yet. */
const withoutUnsentResults = (shown: UIMessage, saved: UIMessage, page: Page): UIMessage => {
  const isOpen = ({ state }: { state: string }): boolean =>
    state === 'approval-requested' || state === 'input-available'
  if (!shown.parts.filter(isToolPart).some(isOpen)) return shown
  const parts = shown.parts.map((part, index) => {
    const savedPart = saved.parts[index]
    const isUnsent = savedPart && isToolPart(savedPart) && isOpen(savedPart) && page.results.has(savedPart.toolCallId)
    return isUnsent ? savedPart : part
  })
  return { ...shown, parts }
}

import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { Agent, request } from 'node:http'
import { type Test, test } from 'tap'
import { ProcessCluster } from '../../support/node-processes.js'
import { fromRoot } from '../../support/paths.js'
import { hangUp } from '../../support/request.js'
import { until } from '../../support/until.js'
import { authorization, login } from './login.js'
import { PythonScript } from './python-script.js'
import { debianRelease, releaseOf } from './release.js'
import { database, Site } from './site.js'

/** With `CARILLON_COMPARE=8.2` it runs that series and also measures its own bus, for docs/reference/performance.md. */
const compared = process.env['CARILLON_COMPARE']
const compares = compared !== undefined
const release = compares ? releaseOf(compared) : debianRelease

const clients = 100
const bursts = 5
const burst = 10
const quietSeconds = 5

/** Polls and records like Tryton's clients. It ends with the first empty answer after the last burst. */
class Client {
  readonly titles: string[] = []
  /** The number of empty answers. */
  empty = 0
  readonly #url: string
  readonly #headers: { readonly [name: string]: string }
  readonly #agent = new Agent({ keepAlive: true, maxSockets: 1 })
  #last: string | null = null

  constructor(url: string, session: string) {
    this.#url = `${url}/${database}/bus`
    this.#headers = { 'Content-Type': 'application/json', Authorization: authorization(session) }
  }

  async run(isOver: () => boolean): Promise<void> {
    for (let failures = 0; ;) {
      const message = await this.#poll().catch(() => undefined)
      if (message === undefined) {
        if (++failures > 20) throw new Error('the bus does not answer')
        continue
      }
      failures = 0
      if (message) {
        this.titles.push(message.title)
        this.#last = message.message_id
        continue
      }
      this.empty++
      if (isOver()) break
    }
    this.#agent.destroy()
  }

  #poll(): Promise<{ title: string; message_id: string } | null> {
    const body = JSON.stringify({ channels: [], last_message: this.#last })
    const headers = { ...this.#headers, 'Content-Length': Buffer.byteLength(body) }
    return new Promise((resolve, reject) => {
      const asked = request(this.#url, { method: 'POST', agent: this.#agent, headers }, (response) => {
        const chunks: Buffer[] = []
        response.on('data', (chunk: Buffer) => chunks.push(chunk))
        response.on('error', reject)
        response.on('end', () => {
          if (response.statusCode !== 200) reject(new Error(String(response.statusCode)))
          else resolve(JSON.parse(Buffer.concat(chunks).toString()).message)
        })
      })
      asked.on('error', reject)
      asked.end(body)
    })
  }
}

interface Result {
  readonly name: string
  readonly threads: string
  readonly shown: number
  readonly lost: number
  readonly twice: number
  readonly disordered: number
}

const threadsOf = (pid: number): number =>
  Number(/^Threads:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1])

/** How many clients saw a message before one that was committed earlier. */
const disorderedOf = (all: readonly Client[], order: ReadonlyMap<string, number>): number =>
  all.filter(({ titles }) =>
    titles.some((title, i) => i > 0 && (order.get(title) ?? 0) < (order.get(titles[i - 1] ?? '') ?? 0)),
  ).length

/** True when each client has seen all of these, or has since got an empty answer. */
const atRest = async (all: readonly Client[], titles: readonly string[], look: () => void): Promise<void> => {
  const before = all.map(({ empty }) => empty)
  const rests = (client: Client, i: number): boolean =>
    client.empty > (before[i] ?? 0) + 1 || titles.every((title) => client.titles.includes(title))
  const allRest = (): boolean => {
    look()
    return all.every(rests)
  }
  await until('all rest', allRest)
}

interface Trial {
  readonly name: string
  readonly url: string
  /** The URL of the login. */
  readonly trytond: { readonly url: string; readonly file: string }
  readonly pids: readonly number[]
}

const measure = async (t: Test, { name, url, trytond, pids }: Trial): Promise<Result> => {
  const session = await login(trytond.url, 'admin', release)
  const user = Number(session.split(':')[1])
  const before = pids.map(threadsOf)
  const most = before.map(() => 0)
  const count = (): void => {
    for (const [i, pid] of pids.entries()) most[i] = Math.max(most[i] ?? 0, threadsOf(pid) - (before[i] ?? 0))
  }
  const all = Array.from({ length: clients }, () => new Client(url, session))
  const notifier = new PythonScript('notifier.py', [trytond.file, database], {}, release.python)
  t.teardown(() => notifier.kill())
  const titles = Array.from({ length: bursts * burst }, (_, n) => `${name} ${n}`)
  let over = false
  const running = all.map((client) => client.run(() => over))
  notifier.tell({ titles: [`${name} hello`], user })
  await until('all are there', () => all.every((client) => client.titles.length > 0))
  for (let i = 0; i < bursts; i++) {
    const some = titles.slice(i * burst, (i + 1) * burst)
    for (const title of some) notifier.tell({ titles: [title], user })
    await notifier.says(1 + (i + 1) * burst)
    await atRest(all, some, count)
  }
  over = true
  await Promise.all(running)
  const order = new Map([`${name} hello`, ...titles].map((title, i) => [title, i]))
  const shown = all.reduce((sum, client) => sum + client.titles.length, 0)
  const distinct = all.reduce((sum, client) => sum + new Set(client.titles).size, 0)
  return {
    name,
    threads: most.join(' + '),
    shown: distinct,
    lost: order.size * clients - distinct,
    twice: shown - distinct,
    disordered: disorderedOf(all, order),
  }
}

const table = (results: readonly Result[]): string => {
  const rows = [
    ['', ...results.map(({ name }) => name)],
    ['---', ...results.map(() => '---')],
    ['notifications lost', ...results.map(({ lost, shown }) => `${lost} of ${lost + shown}`)],
    ['shown twice', ...results.map(({ twice }) => String(twice))],
    [
      'clients that saw another order than that of the commits',
      ...results.map(({ disordered }) => `${disordered} of ${clients}`),
    ],
    [`threads for ${clients} waiting clients`, ...results.map(({ threads }) => threads)],
  ]
  return `${rows.map((row) => `| ${row.join(' | ')} |`).join('\n')}\n`
}

const writeTable = (t: Test, results: readonly Result[]): void => {
  const text = table(results)
  const folder = fromRoot('artifacts')
  mkdirSync(folder, { recursive: true })
  writeFileSync(`${folder}/tryton-comparison.md`, text)
  for (const line of text.trimEnd().split('\n')) t.comment(line)
}

test('100 clients get bursts of notifications once, in the order of the commits', async (t) => {
  const site = await Site.found(t, release)
  const own = await site.trytond('own', { allow_subscribe: true, long_polling_timeout: quietSeconds })
  const ownBus = { name: 'trytond', url: own.url, trytond: own, pids: [own.service.pid] }
  const ownResults = compares ? [await measure(t, ownBus)] : []
  const flags = ['--auth', `trytond=${own.url}`, '--tryton-listen', `${site.databaseUrl}/${database}`]
  const cluster = await ProcessCluster.launch(3, [...flags, '--long-poll-timeout', `${quietSeconds}`])
  t.teardown(async () => {
    hangUp()
    await cluster.stop()
  })
  const url = await site.nginx(cluster.urls, own.url)
  const ours = await measure(t, { name: 'Carillon', url, trytond: own, pids: cluster.nodes.map(({ pid }) => pid) })
  t.match(ours, { lost: 0, twice: 0, disordered: 0 })
  if (compares) writeTable(t, [...ownResults, ours])
})

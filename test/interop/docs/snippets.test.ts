import { spawn } from 'node:child_process'
import { copyFileSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { delimiter, join } from 'node:path'
import { text } from 'node:stream/consumers'
import { type Test, test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { run as runCommand } from '../../support/cli.js'
import { compare } from '../../support/compare.js'
import { ClusterCommand } from '../../support/node-processes.js'
import { carillon as built, fromRoot } from '../../support/paths.js'
import { until, waitLimitMs } from '../../support/until.js'
import { discard, launch, openPage } from '../browser/view.js'
import { requirePackage } from '../debian.js'
import { type CodeBlock, codeBlocks, documents, read, readExample, root } from './markdown.js'

/** Nothing listens there. */
const nowhere = 'http://127.0.0.1:2'

/** Go's standard library, which `test/interop/install.sh` has compiled. */
const goCache = fromRoot('test/interop/docs/installed/go-cache')

interface Program {
  readonly extension: string
  readonly command: readonly string[]
  /** The Debian package that it needs. */
  readonly needs?: string
}

const programs: { readonly [language: string]: Program } = {
  sh: { extension: 'sh', command: ['bash', '-euo', 'pipefail'], needs: 'curl' },
  js: { extension: 'mjs', command: [process.execPath] },
  python: { extension: 'py', command: ['python3'], needs: 'python3' },
  php: { extension: 'php', command: ['php'], needs: 'php-curl' },
  go: { extension: 'go', command: ['go', 'run'] },
  java: { extension: 'java', command: ['java'] },
  ruby: { extension: 'rb', command: ['ruby'], needs: 'ruby' },
}

const clientGuide = 'docs/guides/writing-a-client.md'

type Snippet = Pick<CodeBlock, 'language' | 'code' | 'line'>

/** The example publishers of the guide to writing a client. */
const publishers: readonly Snippet[] = ['publisher.go', 'Publisher.java', 'publisher.php', 'publisher.rb'].map(
  (name) => ({
    language: Object.keys(programs).find((language) => name.endsWith(`.${programs[language]?.extension}`)) ?? '',
    code: readExample(`clients/${name}`),
    line: 1,
  }),
)

/** True if the block is a whole program that no other test runs. */
const isSnippet = ({ language, notRun, testedBy, excerptOf }: CodeBlock): boolean =>
  language in programs && (notRun ?? testedBy ?? excerptOf) === undefined

interface Result {
  readonly code: number | null
  readonly output: string
}

/** Commands as documents write them, for the built program of this checkout. */
const commandsIn = (folder: string): void => {
  const program = `exec "${process.execPath}" "${built}" "$@"`
  writeFileSync(join(folder, 'carillon'), `#!/bin/sh\n${program}\n`, { mode: 0o755 })
}

/** The package, as snippets import it. */
const installIn = (folder: string): void => {
  const target = join(folder, 'node_modules/carillon')
  mkdirSync(target, { recursive: true })
  copyFileSync(join(root, 'package.json'), join(target, 'package.json'))
  symlinkSync(fromRoot('dist'), join(target, 'dist'))
}

/** Documents use the default ports; tests take free ones. */
const withPorts = (code: string, urls: readonly string[]): string =>
  code.replace(/http:\/\/127\.0\.0\.1:740([012])/g, (all, digit) => urls[Number(digit)] ?? all)

/** A reader in a terminal never ends. The test ends it after its first message. */
const withEnd = (code: string): string => code.replace(/^(carillon subscribe \w+)$/gm, '$1 --from earliest --count 1')

/** The recipes use the `bus` that the first block of their document connects. */
const withBus = (document: string, { language, code }: Snippet): string => {
  if (language !== 'js' || !code.includes('bus.') || code.includes('connect(')) return code
  const first = codeBlocks(read(document)).find((each) => each.language === 'js' && each.code.includes('connect('))
  return `${first?.code.replace('await bus.close()\n', '')}${code}await bus.close()\n`
}

/** Runs a block in the folder of its document, where it finds the files of the blocks before it. */
const run = (t: Test, document: string, block: Snippet, urls: readonly string[]): Promise<Result> => {
  const { extension, command } = programs[block.language] as Program
  const file = `line-${block.line}.${extension}`
  const folder = join(t.testdirName, document.replace(/\W+/g, '-'))
  mkdirSync(folder, { recursive: true })
  writeFileSync(join(folder, file), withEnd(withPorts(withBus(document, block), urls)))
  const [program = '', ...before] = command
  const child = spawn(program, [...before, file], {
    cwd: folder,
    env: {
      ...process.env,
      PATH: `${t.testdirName}${delimiter}${process.env.PATH}`,
      // These commands start nodes of their own.
      ...(/carillon (verify|bench)/.test(block.code) ? {} : { CARILLON_SERVER: urls.join(',') }),
      HOME: folder,
      GOCACHE: goCache,
    },
    // A group of its own, so that nothing of a snippet outlives it.
    detached: true,
  })
  let output = ''
  for (const stream of [child.stdout, child.stderr])
    stream.setEncoding('utf8').on('data', (text) => {
      output += text
    })
  const end = (): void => {
    try {
      process.kill(-(child.pid ?? 0), 'SIGKILL')
    } catch {
      // All of its processes have ended.
    }
  }
  const timer = setTimeout(end, waitLimitMs)
  return new Promise((resolve) =>
    child.once('close', (code) => {
      clearTimeout(timer)
      end()
      resolve({ code, output })
    }),
  )
}

test('the code in the documents runs', async (t) => {
  for (const { needs } of Object.values(programs)) if (needs) requirePackage(needs)
  t.testdir({})
  commandsIn(t.testdirName)
  installIn(t.testdirName)
  const cluster = await ClusterCommand.start(t, 3)
  for (const document of documents.filter((path) => path === 'README.md' || path.startsWith('docs/'))) {
    const blocks = codeBlocks(read(document)).filter(isSnippet)
    const readers: Promise<void>[] = []
    for (const block of blocks) {
      const name = `${document}:${block.line}`
      const check = async (): Promise<void> => {
        const { code, output } = await run(t, document, block, cluster.urls)
        t.equal(code, 0, name, { output })
      }
      // A reader waits for the publish in a later block.
      if (/carillon subscribe/.test(block.code)) readers.push(check())
      else await check()
    }
    await Promise.all(readers)
  }

  for (const publisher of publishers) {
    const { code, output } = await run(t, clientGuide, publisher, [nowhere, ...cluster.urls])
    t.equal(code, 0, `the publisher in ${publisher.language} fails over to the next node`, { output })
  }
})

test('no example of a guide hangs while all nodes are down', async (t) => {
  t.testdir({})
  installIn(t.testdirName)
  const isExample = (block: CodeBlock): boolean => block.language === 'js' && isSnippet(block)
  const check = async (document: string, block: CodeBlock): Promise<void> => {
    const { code, output } = await run(t, document, block, [nowhere, nowhere, nowhere])
    const hasReportedOutage = code === 1 && output.includes('UnreachableError')
    t.ok(code === 0 || hasReportedOutage, `${document}:${block.line}`, { code, output })
  }
  // Most of them wait for their timeout of 30 s, so they run together.
  const guides = documents.filter((path) => /^docs\/(guides|migrating)\//.test(path))
  await Promise.all(
    guides.flatMap((document) =>
      codeBlocks(read(document))
        .filter(isExample)
        .map((block) => check(document, block)),
    ),
  )
})

test('the example publishers retry temporary errors with the same key, and stop at permanent ones', async (t) => {
  t.testdir({})
  let statuses: readonly number[] = []
  let requests: { readonly text: string; readonly ms: number }[] = []
  const server = createServer(async (request, response) => {
    requests.push({ text: `${request.headers['idempotency-key']} ${await text(request)}`, ms: performance.now() })
    response.writeHead(statuses[requests.length - 1] ?? 200, { 'Retry-After': '1' }).end('{}')
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  t.teardown(() => server.close())
  const urls = Array(3).fill(`http://127.0.0.1:${(server.address() as AddressInfo).port}`)
  for (const block of publishers) {
    for (statuses of [[503, 429, 200], [400], [403]]) {
      requests = []
      const name = `${block.language}: ${statuses}`
      const { code, output } = await run(t, clientGuide, block, urls)
      t.equal(code === 0, statuses.includes(200), name, { output })
      t.equal(requests.length, statuses.length, `${name}: number of requests`)
      t.equal(new Set(requests.map(({ text }) => text)).size, 1, `${name}: all requests are the same`)
      const elapsedMs = (requests.at(-1)?.ms ?? 0) - (requests[0]?.ms ?? 0)
      compare(t, elapsedMs, '>=', 1000 * (statuses.length - 1), `${name}: respects Retry-After`)
    }
  }

  const givesUp = async (block: Snippet): Promise<void> => {
    const { code, output } = await run(t, clientGuide, block, [nowhere, nowhere, nowhere])
    t.ok(code && output.includes('publish not confirmed'), `${block.language}: all nodes are down`, { output })
  }
  await Promise.all(publishers.map(givesUp))
})

test('the configuration for Tryton is valid', async (t) => {
  const [block] = codeBlocks(read('docs/integrations/tryton.md')).filter(({ language }) => language === 'toml')
  const folder = t.testdir({ 'carillon.toml': block?.code ?? '' })
  t.match(await runCommand(['config', 'check', '--config', join(folder, 'carillon.toml')]), {
    code: 0,
    stderr: /is valid/,
  })
})

test('the pages in the documents update', async (t) => {
  const { urls } = await ClusterCommand.start(t, 1)
  const [node = ''] = urls
  const browser = await launch(t)
  let html = ''
  const server = createServer((_, response) => response.setHeader('Content-Type', 'text/html').end(html))
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  t.teardown(() => server.close())
  const bus = connect({ servers: urls })
  t.teardown(() => bus.close())
  for (const document of ['README.md', 'docs/guides/javascript.md']) {
    const [block] = codeBlocks(read(document)).filter(({ language }) => language === 'html')
    const channel = /subscribe\('(\w+)'/.exec(block?.code ?? '')?.[1] ?? ''
    html = withPorts(block?.code ?? '', [node])
    const page = await openPage(t, browser)
    await page.goto(`http://127.0.0.1:${(server.address() as AddressInfo).port}`)
    const text = `news for ${document}`
    await until(`${document} shows a message`, async () => {
      await bus.publish(channel, { text })
      return (await page.textContent('body'))?.includes(text)
    })
    t.pass(document)
    discard(page)
  }
})

import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Test, test } from 'tap'
import { parseOption } from '../../../../src/server/config/validate.js'
import { createProgram, describeExit } from '../../../../src/tools/cli/program.js'
import { formatTable } from '../../../../src/tools/cli/terminal.js'
import { run } from '../../../support/cli.js'
import { compare } from '../../../support/compare.js'
import { type Asked, FakeServer, type Script } from '../../../support/fake-server.js'
import { wholeProgram } from '../../../support/program.js'

const commands = ['start', 'cluster', 'publish', 'subscribe', 'presence', 'notify', 'status', 'token', 'config']

/** A port without a server, so it refuses immediately. `fetch` never connects to port 1. */
const nowhere = 'http://127.0.0.1:2'

const serve = async (t: Test, script: Script): Promise<FakeServer> => {
  const server = await FakeServer.listen(script)
  t.teardown(() => server.close())
  return server
}

const refusal = (code: string, message: string, more: object = {}): string =>
  JSON.stringify({ error: { code, message }, ...more })

const keyOf = ({ body }: Asked): unknown => JSON.parse(body).messages[0].key

/** Parses arguments without a process, which is faster. */
const inside = async (args: readonly string[]): Promise<{ code: number; out: string; errors: string }> => {
  let [out, errors, code] = ['', '', 0]
  const writeOut = (text: string): void => {
    out += text
  }
  const writeErr = (text: string): void => {
    errors += text
  }
  try {
    await (await createProgram(undefined, { writeOut, writeErr })).parseAsync([...args], { from: 'user' })
  } catch (error) {
    const verdict = describeExit(error)
    errors += verdict.message
    code = verdict.exitCode
  }
  return { code, out, errors }
}

test('help begins with the description, and ends with examples that can be copied', async (t) => {
  for (const name of ['', ...commands]) {
    const { code, out, errors } = await inside(name === '' ? ['--help'] : [name, '--help'])
    t.match(
      out,
      new RegExp(`^Usage: .*\n\n[A-Z][^]*\nOptions:[^]*\n\nExamples:\n  \\$ (CARILLON_\\S+ )?carillon ${name}`),
      name,
    )
    t.strictSame({ code, errors }, { code: 0, errors: '' }, name)
  }
})

test('the main help lists the commands in groups, one line each', (t) => {
  const groups = wholeProgram.helpInformation().trimEnd().split('\n\n').slice(3)
  const titles = groups.map((group) => group.split(' ')[0])
  t.strictSame(titles, ['Server', 'Messaging', 'Monitoring', 'Admin', 'Testing', 'Other'])
  const lines = groups.flatMap((group) => group.split('\n').slice(1))
  t.equal(lines.length, wholeProgram.commands.length + 1, 'and one for help')
  for (const line of lines) t.match(line, /^ {2}[a-z, -]{18}[A-Z].{9,59}$/)
  t.match(groups.at(-1), /^Other commands:\n {2}completion .*\n {2}version .*\n {2}help .*$/)
  t.end()
})

test('help shows defaults, and a size of 0 without a unit', async (t) => {
  const { out } = await inside(['start', '--help'])
  t.match(out.replace(/\s+/g, ' '), /--max-memory <bytes> [^<]* heap limit\. \(default: 0\)/)
})

test('version is a command, too', async (t) => {
  const [command, flag] = await Promise.all([run(['version']), run(['--version'])])
  t.strictSame(command, flag)
})

test('commands have short forms, and times take units', async (t) => {
  t.match(await inside(['-h']), { code: 0, out: /^Usage: carillon / })
  t.match(await inside(['pub', '-h']), { code: 0, out: /carillon publish/ })
  t.match(await inside(['sub', '-h']), { code: 0, out: /carillon subscribe/ })
  for (const [time, seconds] of [
    ['90', 90],
    ['500ms', 0.5],
    ['1.5s', 1.5],
    ['5m', 300],
    ['5min', 300],
    ['2h', 7200],
    ['1 d', 86_400],
  ] as const)
    t.equal(parseOption('retentionSeconds', time), seconds, time)
  for (const time of ['', 'm', '5x', '-1', '1e3']) t.ok(Number.isNaN(parseOption('retentionSeconds', time)), time)
})

test('shells complete commands and options', async (t) => {
  const folder = t.testdir({})
  for (const shell of ['bash', 'zsh', 'fish']) {
    const { code, stdout } = await run(['completion', shell])
    t.equal(code, 0)
    for (const word of [...commands, 'retention-count', 'help']) t.match(stdout, word, `${shell}: ${word}`)
    writeFileSync(join(folder, shell), stdout)
  }
  const ask = 'source ./bash; COMP_WORDS=(carillon publish --min); COMP_CWORD=2; _carillon; printf "%s\\n" "$COMPREPLY"'
  t.equal(execFileSync('bash', ['-c', ask], { cwd: folder, encoding: 'utf8' }), '--min-replicas\n')
})

test('token warns if the token permits nothing', async (t) => {
  const file = join(t.testdir({ secret: 'a secret that is long enough for it\n' }), 'secret')
  t.match(await run(['token', '--secret-file', file]), { code: 0, stderr: /--publish/ })
  for (const flag of ['--admin', '--revoke', '--occupancy'])
    t.match(await run(['token', '--secret-file', file, flag]), { code: 0, stderr: '' }, flag)
})

test('plain text becomes a message', async (t) => {
  const server = await serve(t, () => ({ body: '{"message_ids":["id-1"],"replicas":3}' }))
  await run(['pub', 'a', 'it "rings"'], '', { CARILLON_SERVER: server.url })
  t.match(JSON.parse(server.asked[0]?.body ?? ''), { messages: [{ message: { text: 'it "rings"' } }] })
})

test('the process prints the same text, without colours outside of a terminal', async (t) => {
  const args = [['publish', '--help'], ['--version'], ['publish'], ['start', '--tethered']]
  const [help, version, wrong, loose] = await Promise.all(args.map((each) => run(each)))
  t.match(help, { code: 0, stdout: /\nExamples:\n {2}\$ carillon publish/, stderr: '' })
  t.notMatch(help?.stdout, '\u001b')
  t.match(version, { code: 0, stdout: /^\d+\.\d+\.\d+(-rc\.\d+)?(\+[0-9a-f]{7,}(-dirty)?)?\n$/ })
  t.match(wrong, { code: 2, stdout: '', stderr: /channel/ })
  t.match(loose, { code: 2, stdout: '', stderr: /IPC/ })
})

test('wrong usage ends with status 2 and prints nothing on standard output', async (t) => {
  const table: readonly (readonly [args: readonly string[], words: RegExp])[] = [
    [[], /^Usage: carillon /],
    [['ring'], /ring/],
    [['publish'], /channel/],
    [['publish', 'a', '{"b":1}', 'c'], /2 arguments/],
    [['publish', 'a', '[1]'], /JSON/],
    [['publish', 'a', '{text:', 'hi}'], /quotes/],
    [['publish', 'a', '{'], /JSON/],
    [['publish', 'a', "'{text:hi}'"], /Windows/],
    [['publish', 'a', '--key', 'b'], /--key/],
    [['publish', 'a', '{}', '--ack', 'none'], /local/],
    [['publish', 'a', '{}', '--server', 'http://'], /URL/],
    [['subscribe'], /channel/],
    [['subscribe', 'a', '--count', '1.5'], /--count/],
    [['subscribe', 'a', '--transport', 'carrier'], /sse/],
    [['publish', 'a', '{}', '--ttl', '0'], /--ttl/],
    [['presence', 'a', '--info', '{}'], /--member/],
    [['presence', 'a', '--member', 'ann', '--info', 'Ann'], /JSON object/],
    [['notify', 'a'], /--user/],
    [['notify', 'a', '--user', ''], /--user/],
    [['notify', 'a', '--user', '1', '--priority', '4'], /--priority/],
    [['start', '--retention-count', '0'], /--retention-count/],
    [['start', '--secret', 'a secret that is long enough'], /unknown/],
    [['start', '--listen', '0.0.0.0:0'], /--insecure/],
    [['cluster', '--nodes', '16'], /--nodes/],
    [['cluster', '--port', '7400', '--peer-port', '7402'], /overlap/],
    [['cluster', '--port', '65535'], /65535/],
    [['cluster', '7410'], /arguments/],
    [['cluster', '--listen', '0.0.0.0:7400'], /--listen/],
    [['cluster', '--insecure'], /--insecure/],
    [['cluster', '--tls-cert', 'cert.pem'], /--tls-cert/],
    [['status', '--watch', 'often'], /--watch/],
  ]
  for (const [args, words] of table) {
    const { code, out, errors } = await inside(args)
    t.strictSame({ code, out }, { code: 2, out: '' }, args.join(' '))
    t.match(errors, words)
    if (args.length > 0) t.match(errors, /^carillon: /)
  }
})

test('a command that reaches no server exits with status 3, and names each server', async (t) => {
  const server = ['--server', `${nowhere},127.0.0.1:3`]
  const asking = [
    ['subscribe', 'a'],
    ['presence', 'a'],
  ]
  for (const args of [...asking.map((each) => [...each, '--timeout', '1.5']), ['status']]) {
    const { code, out, errors } = await inside([...args, ...server])
    t.strictSame({ code, out }, { code: 3, out: '' }, args.join(' '))
    t.match(errors, /`carillon cluster`/)
    t.notMatch(errors, 'npm')
    for (const port of [2, 3]) t.match(errors, `http://127.0.0.1:${port}`)
  }
})

test('a message that no server has stored by the deadline ends the command with status 3', async (t) => {
  // The long Retry-After leaves one attempt. A later one could be interrupted by the deadline, with an unknown outcome.
  const { url } = await serve(t, () => ({ status: 503, body: refusal('overloaded', 'busy', { retry_after: 60 }) }))
  const check = async (...args: string[]): Promise<void> =>
    void t.match(await run([...args, '--timeout', '5', '--server', url]), { code: 3, stdout: '', stderr: /busy/ })
  await Promise.all([check('publish', 'a', '{}'), check('notify', 'a', '--user', '1')])
})

test('publish sends the message as it was written, and prints its id', async (t) => {
  const server = await serve(t, () => ({ body: '{"message_ids":["id-1"],"replicas":3}' }))
  const json = '{ "big": 12345678901234567890, "a":1, "a":2, "é":"\\u00e9" }'
  const args = ['publish', 'a:b,c', json, '--tenant', 'x y', '--ack', 'local', '--min-replicas', '2']
  t.match(await run(args, '', { CARILLON_SERVER: `${server.url}/` }), { code: 0, stdout: 'id-1\n', stderr: '' })
  const [asked] = server.asked
  t.match(asked, { method: 'POST', path: '/x%20y/bus/publish', headers: { 'content-type': 'application/json' } })
  t.match(asked?.body, json)
  t.match(JSON.parse(asked?.body ?? ''), {
    messages: [{ channel: 'a:b,c' }],
    producer: String,
    sequence: 0,
    min_replicas: 2,
  })
})

test('publish retries with the same key until it knows the outcome', async (t) => {
  const said = [
    { status: 503, body: refusal('not_ready', 'joining') },
    'cut' as const,
    {
      status: 503,
      body: refusal('outcome_unknown', 'perhaps', { outcome: 'unknown' }),
      headers: { 'retry-after': '0' },
    },
    { body: '{"message_ids":["id-1"],"replicas":1,"duplicates":[0]}' },
  ]
  const server = await serve(t, (_, count) => said[count - 1] ?? {})
  const { code, stdout, stderr } = await run([
    'publish',
    'a',
    '{}',
    '--key',
    'k',
    '--server',
    `${nowhere},${server.url}`,
  ])
  t.match({ code, stdout }, { code: 0, stdout: 'id-1\n' })
  t.match(stderr, /joining/)
  t.strictSame(server.asked.map(keyOf), ['k', 'k', 'k', 'k'])
})

test('publish waits as long as the rate limit demands', async (t) => {
  const atMs: number[] = []
  const server = await serve(t, (_, count) => {
    atMs.push(performance.now())
    const tooFast = { status: 429, body: refusal('too_many_requests', 'too fast'), headers: { 'retry-after': '1' } }
    return count === 1 ? tooFast : { body: '{"message_ids":["id-1"],"replicas":1}' }
  })
  const { code, stdout, stderr } = await run(['publish', 'a', '{}', '--server', server.url])
  t.match({ code, stdout }, { code: 0, stdout: 'id-1\n' })
  t.match(stderr, /too fast/)
  const [first = 0, second = 0] = atMs
  compare(t, second - first, '>', 990, 'not before')
})

test('a publish with unknown outcome reports it with its key', async (t) => {
  const server = await serve(t, () => 'hang')
  const args = ['publish', 'a', '{}', '--key', 'k-17', '--server', server.url, '--timeout', '0.4']
  const { code, stderr } = await run(args)
  t.equal(code, 1)
  t.match(stderr, /unknown.*k-17/)
})

test('too few replicas are reported as a refusal, not as unreachable servers', async (t) => {
  const body = refusal('too_few_replicas', 'the view has 3 of 5 nodes')
  const server = await serve(t, () => ({ status: 503, body }))
  const servers = ['--server', `${nowhere},${server.url}`, '--timeout', '3']
  const { code, errors } = await inside(['publish', 'a', '{}', '--min-replicas', '5', ...servers])
  t.equal(code, 1)
  t.match(errors, /3 of 5/)
  t.notMatch(errors, /reachable/)
})

test('a final refusal is not repeated', async (t) => {
  const server = await serve(t, () => ({ status: 409, body: refusal('key_conflict', 'another body has this key') }))
  const { code, stdout, stderr } = await run(['publish', 'a', '{}', '--key', 'k', '--server', server.url])
  t.match({ code, stdout }, { code: 1, stdout: '' })
  t.match(stderr, 'another body has this key')
  t.notMatch(stderr, 'undefined')
  t.equal(server.asked.length, 1)
  const page = await serve(t, () => ({ status: 403, body: '<h1>Forbidden</h1>' }))
  t.match(await run(['status', '--server', page.url]), { code: 3, stderr: /403/ })
})

test('status waits for a silent node as long as --timeout says', async (t) => {
  const { url } = await serve(t, () => 'hang')
  t.match(await inside(['status', '--server', url, '--timeout', '0.1']), { code: 3, errors: /within 0\.1 s/ })
  t.match(await inside(['status', '--server', url]), { code: 3, errors: /within 2 s/ })
})

test('status explains the response that a client without the admin permission gets', async (t) => {
  const body = JSON.stringify({ ready: true, observers: [], members: [{ url: nowhere, state: 'alive' }] })
  const server = await serve(t, () => ({ body }))
  for (const flags of [[], ['--json']]) {
    const { code, out, errors } = await inside(['status', '--server', server.url, ...flags])
    t.strictSame({ code, out }, { code: 1, out: '' })
    t.match(errors, /set CARILLON_TOKEN/)
  }
  const withKey = await run(['status', '--server', server.url], '', { CARILLON_TOKEN: 'a-key-without-admin' })
  t.match(withKey, { code: 1, stderr: /CARILLON_TOKEN lacks the admin permission/ })
})

test('publish sends lines of standard input in batches and prints the ids in order', async (t) => {
  const server = await serve(t, ({ body, path }) => {
    if (path !== '/main/bus/publish') return {}
    const { messages }: { messages: { message: { n: number } }[] } = JSON.parse(body)
    return { body: JSON.stringify({ message_ids: messages.map((each) => `id-${each.message.n}`), replicas: 1 }) }
  })
  const lines = Array.from({ length: 1201 }, (_, n) => `{"n":${n}}`)
  const ids = lines.map((_, n) => `id-${n}`)
  const args = ['publish', 'a', '--server', server.url]
  const { code, stdout } = await run(args, `${lines.join('\r\n')}\n\n`)
  t.equal(code, 0)
  t.strictSame(stdout.trim().split('\n'), ids)
  const bodies = server.asked.filter(({ path }) => path === '/main/bus/publish').map(({ body }) => JSON.parse(body))
  t.ok(bodies.length <= 5, `${bodies.length} requests`)
  const numbers = bodies.flatMap(({ messages, sequence }) => messages.map((_: unknown, i: number) => sequence + i))
  t.equal(new Set(numbers).size, lines.length)

  const bad = await run(args, '{"n":0}\n{"n":1}\n"n"\n{"n":3}')
  t.match(bad, { code: 1, stdout: 'id-0\nid-1\n', stderr: /line 3/ })
  t.match(await run(args, '{"n":7}'), { code: 0, stdout: 'id-7\n' }, 'the last line needs no end')
  t.match(await run(args, ''), { code: 0, stdout: '' })
})

test('a table is as wide as it needs to be, and has its header in upper case', (t) => {
  const rows = [
    ['node-1', '5', ''],
    ['n', '12', 'x'],
  ]
  t.strictSame(formatTable(['Name', 'n', 'URL'], rows), ['NAME     N  URL', 'node-1   5', 'n       12  x'])
  t.end()
})

import { copyFileSync, cpSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'tap'
import { run as runCommand } from '../../support/cli.js'
import { fromRoot, readText } from '../../support/paths.js'
import { until } from '../../support/until.js'
import { requirePackage } from '../debian.js'
import { blockWith, codeBlocks, read, readExample } from '../docs/markdown.js'
import { pythons, requireVenv, run, source, startSite } from './python.js'

/** File names for the code blocks of the document that are no excerpts, in their order. */
const files = [
  'install.sh',
  'bus.py',
  'publish.py',
  'again.py',
  'keep_alive.py',
  'history.py',
  'presence.py',
  'occupancy.py',
  'signed.py',
  'with_asyncio.py',
]

const otherFiles = {
  'subscribe.py': readExample('python/subscriber.py'),
  'publishing.py': readExample('python/django_publishing.py'),
  'write_and_read.py': blockWith('docs/guides/llm-streaming.md', 'bus.write_stream'),
}

const closing = `from contextlib import aclosing, closing
from carillon import Client
from carillon.aio import AsyncClient

async def read(bus: AsyncClient) -> None:
    async with aclosing(bus.read_stream("a")) as chunks:
        await anext(chunks)

with Client("http://a") as bus, closing(bus.read_stream("a")) as chunks:
    next(chunks)`

const djangoOutage = `import django
from django.conf import settings
from django.db import transaction
from publishing import publish_on_commit
settings.configure(DATABASES={'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': ':memory:'}})
django.setup()
with transaction.atomic():
    publish_on_commit('user:7', {})
print('committed')`

test('the code in docs/guides/python.md runs with the installed module', async (t) => {
  requirePackage('python3-django')
  const { cluster, folder } = await startSite(t)
  const blocks = codeBlocks(read('docs/guides/python.md')).filter(({ excerptOf }) => !excerptOf)
  t.equal(blocks.length, files.length, 'every block has a file')
  for (const [i, { code }] of blocks.entries()) {
    const withPorts = code.replace(/http:\/\/127\.0\.0\.1:740(\d)/g, (all, digit) => cluster.urls[digit] ?? all)
    writeFileSync(join(folder, files[i] ?? ''), withPorts)
  }
  for (const [name, code] of Object.entries(otherFiles)) writeFileSync(join(folder, name), code)
  const permissions = ['--publish', '*', '--subscribe', '*', '--patterns']
  const { stdout: token } = await runCommand(['token', '--secret-file', join(folder, 'jwt-secret'), ...permissions])
  const installed = join(folder, 'installed')
  const options = {
    cwd: folder,
    env: { PATH: dirname(pythons.current()), HOME: folder, PYTHONPATH: installed, CARILLON_API_KEY: token },
  }
  const python = (file: string) => run(requirePackage('python3'), [file], options)

  await t.test('pip installs it without PyPI', async (t) => {
    cpSync(source, join(folder, 'src/sdk/python'), { recursive: true })
    const command = readFileSync(join(folder, 'install.sh'), 'utf8').trim()
    await run('/bin/sh', ['-c', `${command} --no-build-isolation --no-index --no-deps --target installed`], options)
    const version = JSON.parse(readText('package.json')).version.replace('-rc.', 'rc')
    t.strictSame(
      readdirSync(installed).sort(),
      ['carillon', `carillon_client-${version}.dist-info`],
      'with the version of the nodes',
    )
    t.ok(readdirSync(join(installed, 'carillon')).includes('py.typed'))
    const metadata = readFileSync(join(installed, `carillon_client-${version}.dist-info/METADATA`), 'utf8')
    t.match(metadata, /^Requires-Dist: urllib3.*\n(.*\n)*Requires-Dist: aiohttp.*extra == .asyncio/m)
    const imports = 'import carillon, sys; print("aiohttp" in sys.modules)'
    t.match(await run(requirePackage('python3'), ['-c', imports], options), { stdout: 'False' }, 'aiohttp is optional')
  })

  await t.test('the module and a program that uses it pass mypy --strict', async (t) => {
    const programs = ['bus.py', 'publish.py', 'again.py', 'subscribe.py', 'history.py', 'presence.py', 'signed.py']
    programs.push('occupancy.py', 'keep_alive.py', 'with_asyncio.py', 'write_and_read.py')
    const args = ['--strict', '--python-version', '3.11', join(source, 'carillon'), ...programs, 'closing.py']
    writeFileSync(join(folder, 'closing.py'), closing)
    t.match(await run(requireVenv('current', 'mypy'), args, { cwd: folder }), { stdout: /^Success/ })
  })

  await t.test('a subscriber continues after Ctrl-C and after a crash', async (t) => {
    /** Returns the output up to this order. */
    const subscribe = async (order: number, signal: NodeJS.Signals): Promise<string> => {
      const running = python('subscribe.py')
      let output = ''
      running.child.stdout?.on('data', (text) => {
        output += text
      })
      try {
        await until(`order ${order}`, () => output.includes(`${order}\n`))
      } finally {
        running.child.kill(signal)
      }
      if (signal === 'SIGTERM') await running
      else await t.rejects(running, signal === 'SIGINT' ? /KeyboardInterrupt/ : /Command failed/)
      return output
    }
    t.match((await python('publish.py')).stdout, /^\S+ 3\n$/)
    t.equal(await subscribe(18, 'SIGINT'), 'orders 17\norders 18\n')
    await python('again.py')
    // Ctrl-C can arrive just after order 18 was printed, before it counts as processed.
    t.match(await subscribe(19, 'SIGTERM'), /^(orders 18\n)?orders 19\n$/)
    await python('publish.py')
    t.equal(await subscribe(18, 'SIGKILL'), 'orders 17\norders 18\n')
    await python('again.py')
    t.match(await subscribe(19, 'SIGTERM'), /^(orders 18\n)?orders 19\n$/, 'a crash repeats at most one message')
  })

  t.equal((await python('keep_alive.py')).stdout, 'nothing yet\n')
  t.equal((await python('history.py')).stdout, 'sensor:1 21\n')
  t.equal((await python('presence.py')).stdout, '0 {}\n')
  await t.resolves(python('signed.py'), 'a backend signs its own token')
  t.match((await python('with_asyncio.py')).stdout, /^Message\(channel='chat', .*'text': 'hi'.*\n$/, 'asyncio')
  t.equal((await python('write_and_read.py')).stdout, 'Hello, world', 'a resumable stream')

  copyFileSync(fromRoot('test/interop/python/django_site.py'), join(folder, 'django_site.py'))
  const django = await python('django_site.py')
  t.equal(django.stdout, 'before the commit\nafter the commit\n', 'Django')
  t.match(django.stderr, /may be lost/)

  await t.test('while all nodes are down, each program raises, and a Django transaction commits', async (t) => {
    await cluster.stop()
    writeFileSync(join(folder, 'django_outage.py'), djangoOutage)
    const programs = ['publish.py', 'again.py', 'subscribe.py', 'keep_alive.py', 'history.py', 'presence.py']
    programs.push('occupancy.py', 'signed.py', 'with_asyncio.py', 'write_and_read.py')
    await Promise.all([
      ...programs.map((file) => t.rejects(python(file), /UnreachableError/, file)),
      t.resolveMatch(python('django_outage.py'), { stdout: 'committed', stderr: /may be lost/ }),
    ])
  })
})

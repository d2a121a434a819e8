import { join } from 'node:path'
import pg from 'pg'
import { test } from 'tap'
import { cancelStream } from '../../../src/sdk/streams/write.js'
import { apiKey, clientAt, jwtSecret } from '../../support/kinds-of-nodes.js'
import { startNode } from '../../support/test-nodes.js'
import { requirePackage } from '../debian.js'
import { run, source } from '../python/python.js'
import { Site } from '../tryton/site.js'
import { blockWith, read, readExample } from './markdown.js'

const guide = 'docs/guides/deleting-data.md'
const channelsOf = (user: number): string[] => [`user:${user}`, `response:${user}:a`, `cancel:response:${user}:a`]

test("the guide's example deletes the messages of one user, and of no other", async (t) => {
  const { name, url } = await startNode(t, { auth: 'jwt', jwtSecret, stateFile: join(t.testdir({}), 'state') })
  const claims = { publish: '*', subscribe: '*', patterns: true, revoke: true, purge: true }
  const bus = clientAt(t, { name, url, transport: 'ws' }, claims)
  for (const channel of [42, 421].flatMap(channelsOf)) await bus.publish(channel, {})
  const example = blockWith(guide, 'bus.purge').replace(/^import .*/gm, '')
  const erase = new Function('bus', 'cancelStream', 'setTimeout', `return (async () => {${example}})()`)
  await erase(bus, cancelStream, () => {})
  const { messages } = await bus.history({ patterns: '*' })
  t.strictSame(
    messages.map(({ channel }) => channel),
    channelsOf(421),
  )

  for (const method of ['revoke', 'purge'] as const) {
    for (const list of ['missing', 'unsaved']) {
      const { restore } = t.capture(bus, method, async () => ({ answered: [], missing: [], [list]: ['b'] }))
      await t.rejects(
        erase(bus, cancelStream, () => {}),
        /by b$/,
        `it throws if ${method} lists a node in ${list}`,
      )
      restore()
    }
  }
})

/** Erases user 42 while that user's response is being written, and then with results that lack a confirmation. */
const erasing = `import time
from unittest import mock
import carillon
from bus import bus
from erase import erase_user

real_sleep = time.sleep
try:
    with bus.write_stream('response:42:running') as stream:
        stream.write('Hello')
        next(bus.read_stream('response:42:running'))
        def wait_for_last_text(seconds):
            while 'aborted' not in str(bus.history('response:42:running').messages):
                real_sleep(0.05)
        with mock.patch('erase.time') as clock:
            clock.sleep = wait_for_last_text
            erase_user('42')
except carillon.StreamError as error:
    print(error.code)

for method in ('revoke', 'purge'):
    for result in (carillon.Purged([], ['b']), carillon.Purged([], [], unsaved=['b'])):
        with mock.patch.object(bus, method, return_value=result):
            try:
                erase_user('42')
            except RuntimeError as error:
                print(error)`

test("the example in Python does the same, with the guide's permissions", async (t) => {
  const [, permissions] = /`(publish=user.*?)`/.exec(read(guide)) ?? []
  const cwd = t.testdir({
    'api-keys': `${apiKey} ${permissions}\n`,
    'erase.py': readExample('deleting-data/erase.py'),
    'main.py': erasing,
    'bus.py': `import os, carillon\nbus = carillon.Client(os.environ['SERVER'], token='${apiKey}')`,
  })
  const { name, url } = await startNode(t, {
    auth: 'jwt',
    jwtSecret,
    apiKeyFile: join(cwd, 'api-keys'),
    stateFile: join(cwd, 'state'),
  })
  const bus = clientAt(t, { name, url, transport: 'ws' }, { publish: '*', subscribe: '*', patterns: true })
  for (const channel of [42, 421].flatMap(channelsOf)) await bus.publish(channel, {})

  const env = { SERVER: url, PYTHONPATH: source }
  const { stdout } = await run(requirePackage('python3'), ['-B', 'main.py'], { cwd, env })
  t.equal(stdout, `stream_cancelled\n${"Not confirmed by ['b']\nNot saved to disk by ['b']\n".repeat(2)}`)
  const { messages } = await bus.history({ patterns: '*' })
  t.strictSame(
    messages.map(({ channel }) => channel),
    channelsOf(421),
  )
})

test('the statement gives each existing user an id of their own', async (t) => {
  const site = await Site.withPostgres(t)
  const db = new pg.Client(`${site.databaseUrl}/postgres`)
  await db.connect()
  t.teardown(() => db.end())
  await db.query('CREATE TABLE users AS SELECT generate_series(1, 3) AS id')
  await db.query(blockWith(guide, 'ALTER TABLE'))
  t.equal((await db.query('SELECT DISTINCT realtime_id FROM users')).rowCount, 3)
})

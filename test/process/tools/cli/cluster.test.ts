import { existsSync } from 'node:fs'
import { dirname } from 'node:path'
import { test } from 'tap'
import { Cli, patientStatus, run } from '../../../support/cli.js'
import { ClusterCommand } from '../../../support/node-processes.js'
import { until } from '../../../support/until.js'

const three = 'node-1, node-2, node-3'

test('carillon cluster runs three nodes that the other commands can use', async (t) => {
  const cluster = await ClusterCommand.start(t, 3, undefined, ['--cors-origin', 'https://example.org'])
  const [one = '', two = '', last = ''] = cluster.urls

  await t.test('says that it is ready only when each node is', async (t) => {
    for (const { status } of await Promise.all(cluster.urls.map((url) => fetch(`${url}/readyz`)))) t.equal(status, 200)
  })

  await t.test('prints its addresses, the members and the next commands', (t) => {
    for (const word of [three, `${one}/example`, `--server ${cluster.urls.join(',')}`])
      t.match(cluster.cli.stdout, word)
    t.equal(new Set(cluster.urls).size, 3)
    t.end()
  })

  await t.test('allows origins on this machine, and those of --cors-origin', async (t) => {
    for (const origin of ['http://localhost:8000', 'https://example.org']) {
      const { headers } = await fetch(`${one}/cluster`, { headers: { origin } })
      t.equal(headers.get('access-control-allow-origin'), origin)
    }
  })

  await t.test('shows its status once, and continuously', async (t) => {
    const watching = new Cli(['status', '--watch', '0.1', '--server', last])
    t.teardown(() => watching.kill())
    const [table, json] = await Promise.all([
      run([...patientStatus, '--server', two]),
      run([...patientStatus, '--json'], '', { CARILLON_SERVER: one }),
    ])
    t.match(table, { code: 0, stderr: '' })
    t.match(table.stdout, /^node-2 /)
    for (const [i, url] of cluster.urls.entries()) {
      t.match(table.stdout, new RegExp(`^node-${i + 1}( \\*)? +ready .* ${url}$`, 'm'))
    }
    t.match(JSON.parse(json.stdout), {
      name: 'node-1',
      ready: true,
      members: [{ url: one }, { url: two }, { url: last }],
    })
    await watching.shows(/(node-3 at [\s\S]*){3}/)
    watching.process.kill('SIGINT')
    t.equal((await watching.ended).code, 130)
  })

  await t.test('a subscriber of one node gets the messages of another, also after a node has crashed', async (t) => {
    const subscriber = new Cli(['subscribe', 'hello', '--server', two])
    t.teardown(() => subscriber.kill())
    await subscriber.shows(/subscribed/, 'stderr')
    const publish = async (n: number, server: string): Promise<void> => {
      t.match(await run(['publish', 'hello', `{"n":${n}}`, '--server', server]), { code: 0, stdout: /^\S+\n$/ })
      await subscriber.shows(new RegExp(`"n":${n}\\b`))
    }
    await publish(1, one)
    let killed = cluster.pid('node-2')
    process.kill(killed, 'SIGKILL')
    await publish(2, last)
    await subscriber.shows(/reconnected/, 'stderr')
    await cluster.cli.shows(/node-2 .*SIGKILL/, 'stderr')
    // A stall can hide the view of two nodes, which ends with the restart. Each further crash delays the restart more.
    await until('the view of two nodes is printed', async () => {
      await until('it is back', () => cluster.pid('node-2') !== killed)
      if (cluster.cli.stdout.includes('(2 of 3)')) return true
      killed = cluster.pid('node-2')
      process.kill(killed, 'SIGKILL')
      return false
    })
    await cluster.cli.shows(new RegExp(`\\(2 of 3\\)\\n(.*\\n)*ready: ${three}\\n`))
    await publish(3, two)
    subscriber.process.kill('SIGINT')
    const { code, stdout } = await subscriber.ended
    t.equal(code, 130)
    const printed = stdout
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line))
    t.match(
      printed,
      [1, 2, 3].map((n) => ({ channel: 'hello', message: { n, message_id: /./ } })),
    )
    t.equal(printed.length, 3)
  })

  await t.test('sends notifications; a final refusal ends with status 1', async (t) => {
    const [notified, refused, unnamed] = await Promise.all([
      run(['notify', 'Done', '--user', '7', '--server', one]),
      run(['publish', 'a\nb', '{}', '--server', one]),
      run(['subscribe', 'user:7', 'client:7', '--from', 'not a cursor', '--server', one]),
    ])
    t.match(notified, { code: 0, stdout: /^\S+\n$/, stderr: '' })
    t.match(refused, { code: 1, stdout: '', stderr: /refused: / })
    t.match(unnamed, { code: 1, stdout: '', stderr: /refused: / })
    const args = ['subscribe', 'user:7', '--from', 'earliest', '--count', '1', '--quiet', '--server', last]
    const received = await run(args)
    t.match(received, { code: 0, stderr: '' })
    t.match(JSON.parse(received.stdout), { channel: 'user:7', message: { title: 'Done', priority: 1 } })
  })

  await t.test('Ctrl-C ends all of it, with 130', async (t) => {
    cluster.cli.interrupt()
    const { code } = await cluster.ended()
    t.equal(code, 130)
    t.notMatch(cluster.cli.stderr.split('carillon: stopping the nodes')[1], /exited|restarting it/)
  })
})

test('a token for commands, left in the terminal, does not keep a cluster without access control from starting', async (t) => {
  const args = ['cluster', '--nodes', '1', '--port', '0', '--peer-port', '0']
  const cli = new Cli(args, { CARILLON_TOKEN: 'left-from-another-cluster' }, 'detached')
  t.teardown(() => {
    cli.process.kill('SIGTERM')
    return cli.ended
  })
  await cli.shows(/ready: node-1\n/)
})

test('the folder with the secret is deleted even if the command is killed', async (t) => {
  const { cli } = await ClusterCommand.start(t, 2)
  const [, configFile = ''] = await cli.shows(/--config (\S+)/)
  t.ok(existsSync(configFile))
  cli.process.kill('SIGKILL')
  await until('the folder is gone', () => !existsSync(dirname(configFile)))
})

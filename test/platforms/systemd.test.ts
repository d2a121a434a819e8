// Follows the deployment guide on three machines, each with systemd as process 1.
import { symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import tap, { test } from 'tap'
import { blockWith } from '../interop/docs/markdown.js'
import { fromRoot } from '../support/paths.js'
import { createCheckout } from './checkout.js'
import { type Cluster, listTargets, retainAll, underLoad } from './load.js'
import { poll, quote, Terminal } from './platforms.js'

const guide = (text: string): string => blockWith('docs/operations/deployment.md', text)
const terminal = new Terminal(createCheckout())
const hosts = ['10.0.0.1', '10.0.0.2', '10.0.0.3']
const [first = '', second = '', third = ''] = hosts
const configFile = '/etc/carillon/carillon.toml'
const isReady = 'carillon health --server http://127.0.0.1:7490'
const restartAll = guide('systemctl restart')

/** Adapts what the guide shows for the first machine to another one. */
const adapt = (code: string, host: string): string => {
  const name = 'abc'[hosts.indexOf(host)]
  return code
    .replace('name = "a"', `name = "${name}"`)
    .replace('node=a address=10.0.0.1', `node=${name} address=${host}`)
    .replaceAll('listen = "10.0.0.1', `listen = "${host}`)
    .replaceAll(/\ba(-key)?\.pem/g, `${name}$1.pem`)
}

const runEverywhere = async (script: string): Promise<void> => {
  for (const host of hosts) await terminal.runOn(host, adapt(script, host))
}

const copyEverywhere = async (files: string): Promise<void> => {
  for (const host of hosts) await terminal.run(`tar -c ${files} | ssh ${host} tar -x`)
}

const appendConfig = (text: string): string => `echo ${quote(text)} >> ${configFile}`

const waitForAll = async (): Promise<void> => {
  for (const host of hosts) await terminal.retry(`ssh ${host} ${isReady}`)
}

/** Returns the id of the node's process, which is 0 if none is running. */
const readPid = (host: string): Promise<string> =>
  terminal.runOn(host, 'systemctl show --value --property MainPID carillon')

const readPids = (): Promise<string[]> => Promise.all(hosts.map(readPid))

const readCluster = async (): Promise<Cluster> => ({
  targets: listTargets(hosts.map((host) => `https://${host}:7400`)),
  token: await terminal.run("head -n 1 api-keys | cut -d ' ' -f 1"),
  ca: join(terminal.folder, 'ca.pem'),
})

tap.teardown(() => Promise.all(hosts.map((host) => terminal.switchHost(host, 'off'))))

test('the package installs, and the first node of a new cluster starts without a quorum', async (t) => {
  // This stands for the guide's `npm ci`.
  symlinkSync(fromRoot('node_modules'), join(terminal.folder, 'node_modules'))
  await terminal.run('npm pack')
  await terminal.run(guide('test -e api-keys'))
  for (const host of hosts) await terminal.switchHost(host, 'on')
  await copyEverywhere('carillon-*.tgz peer-secret jwt-secret api-keys')

  await runEverywhere(guide('npm install --global'))
  await runEverywhere(guide('useradd'))
  await runEverywhere(appendConfig(guide('peer-listen')))
  for (const [name, value] of Object.entries(retainAll)) await runEverywhere(appendConfig(`${name} = ${value}`))
  await runEverywhere(guide('config check'))

  await terminal.runOn(first, guide('enable --now'))
  t.equal(await terminal.runOn(first, 'systemctl is-active carillon'), 'active')
  await t.rejects(terminal.runOn(first, isReady), 'it is not ready yet')
  for (const host of [second, third]) await terminal.runOn(host, guide('enable --now'))
  await waitForAll()

  t.match(await terminal.retry(`ssh ${first} ${quote(guide('carillon status --server'))}`), /is ready: 3 nodes/)
  t.match(await terminal.runOn(first, guide('export CARILLON_SERVER')), '"order":17')
  t.match(await terminal.retry(`ssh ${first} ${quote(guide('carillon doctor'))}`), 'All 3 nodes are ready')
})

test('TLS is enabled with a full restart, which keeps the bans', async (t) => {
  const asBackend = `export CARILLON_TOKEN=$(head -n 1 api-keys | cut -d ' ' -f 1)`
  await terminal.run(`${asBackend}; carillon revoke eve --ban forever --server http://${first}:7400`)
  await terminal.run(guide('CN=Carillon CA'))
  for (const host of hosts) await terminal.run(adapt(guide('node=a'), host))
  await copyEverywhere('ca.pem ?.pem ?-key.pem')

  await runEverywhere(guide('ca.pem a.pem'))
  await runEverywhere(appendConfig(guide('tls-cert')))
  await runEverywhere(guide('--production'))
  await runEverywhere(guide('systemctl stop'))
  await runEverywhere(guide('systemctl start'))
  await waitForAll()

  await terminal.run(`${asBackend}\n${guide('"order":18')}`)
  terminal.env['NODE_EXTRA_CA_CERTS'] = 'ca.pem'
  terminal.env['CARILLON_TOKEN'] = await terminal.run("tail -n 1 api-keys | cut -d ' ' -f 1")
  t.match(await terminal.run(`carillon revoke --list --server https://${third}:7400`), 'eve')
})

test('an installation over running nodes and a rolling restart lose nothing', async (t) => {
  const before = await readPids()
  await underLoad(t, await readCluster(), async () => {
    await runEverywhere(guide('npm install --global'))
    await terminal.run(restartAll)
    await waitForAll()
  })
  for (const [i, pid] of (await readPids()).entries()) t.not(pid, before[i], `${hosts[i]} has restarted`)
})

test('systemctl restart fails for a node that cannot start', async (t) => {
  for (const [problem, edit] of [
    ['an unknown option', 's/^peer-listen/peer-lisen/'],
    ['an address of another machine', `s/^listen = .*/listen = "${second}:7400"/`],
  ] as const) {
    await terminal.runOn(first, `sed -i.good '${edit}' ${configFile}`)
    await t.rejects(terminal.runOn(first, 'systemctl restart carillon'), problem)
    await terminal.runOn(first, `mv ${configFile}.good ${configFile}; systemctl reset-failed carillon`)
    await terminal.runOn(first, 'systemctl restart carillon')
    await waitForAll()
  }
})

test('a typo in all config files stops no node, and a wrong secret only one', async (t) => {
  await underLoad(t, await readCluster(), async () => {
    const before = await readPids()
    await runEverywhere(`sed -i s/^peer-listen/peer-lisen/ ${configFile}`)
    t.match((await terminal.attempt(restartAll)).output, 'did you mean peer-listen?')
    t.strictSame(await readPids(), before)
    await runEverywhere(`sed -i s/^peer-lisen/peer-listen/ ${configFile}`)

    await runEverywhere('openssl rand -base64 32 > /etc/carillon/secret')
    t.match((await terminal.attempt(restartAll)).output, 'is not ready')
    t.strictSame((await readPids()).slice(1), before.slice(1))
    await runEverywhere('cat peer-secret > /etc/carillon/secret')
    await terminal.runOn(first, 'systemctl restart carillon')
    await waitForAll()
  })
})

test('a leaked cluster secret is replaced without a loss', async (t) => {
  const readFingerprint = async (host: string): Promise<string> =>
    JSON.parse(await terminal.retry(`carillon status --json --server https://${host}:7400`)).secret_fingerprint
  const leaked = await readFingerprint(first)
  await underLoad(t, await readCluster(), async () => {
    await terminal.run(guide('systemctl reload'))
    for (const host of hosts) await poll(`${host} has reloaded`, async () => (await readFingerprint(host)) !== leaked)
    await terminal.retry(`carillon doctor --server https://${first}:7400`)
  })
})

test('a frozen node is restarted, but not one that is only slow', async (t) => {
  const signal = (host: string, name: string) => terminal.runOn(host, `systemctl kill --signal ${name} carillon`)
  // The machines have no CPU controller, so the slow node runs for one second in 21 instead.
  const runSlowly = async (): Promise<void> => {
    await signal(third, 'STOP')
    await sleep(20_000)
    await signal(third, 'CONT')
    await sleep(1000)
  }
  const [reloadedPid, frozenPid, slowPid] = await readPids()

  await underLoad(t, await readCluster(), async () => {
    // A reload by signal also reaches the node's child processes, and must not starve its watchdog.
    await signal(first, 'HUP')
    // The slow node begins, so that its watchdog would fire first.
    await runSlowly()
    await signal(second, 'STOP')
    await poll('the frozen node is restarted', async () => {
      await runSlowly()
      return (await readPid(second)) !== frozenPid
    })
    await waitForAll()
  })
  t.equal(await readPid(third), slowPid, 'the slow node still runs')
  t.equal(await readPid(first), reloadedPid, 'the reloaded node still runs')
})

import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { type Test, test } from 'tap'
import { Cli } from '../../support/cli.js'
import { freePort, host } from '../../support/free-port.js'
import { startProcess } from '../../support/node-processes.js'
import { ask, expectStatus } from '../../support/request.js'
import { secret, startNode, startNodes } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { requirePackage } from '../debian.js'
import { startNats, urlsOf } from '../jetstream/nats.js'
import { argumentsOf, codeBlocks, read } from './markdown.js'

/** Starts a node by the command of a document, on free ports. Passes when the node accepts a message. */
const serves = async (t: Test, document: string, text: string, values: Record<string, string> = {}): Promise<void> => {
  const listen = `${host}:${await freePort()}`
  const args = argumentsOf(document, text, { '--listen': listen, '--peer-listen': `${host}:0`, ...values })
  const cli = new Cli([...args, '--tethered'], {}, 'tethered')
  const accepts = async (): Promise<boolean> => {
    if (cli.process.exitCode !== null) throw new Error(cli.stderr)
    const reply = ask(`http://${listen}`, 'POST', '/main/bus/publish', { channel: 'a', message: {} })
    return (await reply.catch(() => undefined))?.status === 200
  }
  try {
    t.ok(await until('the node accepts a message', accepts))
  } finally {
    cli.process.kill('SIGTERM')
    await cli.ended
  }
}

test('the node for a phone starts', (t) => serves(t, 'docs/getting-started/quickstart.md', '--insecure'))

test('the node with workers starts', (t) => serves(t, 'docs/operations/sizing.md', '--workers auto'))

test('the observer starts', async (t) => {
  const { address } = await startNode(t, { secret })
  const file = join(t.testdir({ secret }), 'secret')
  await serves(t, 'docs/operations/observers.md', '--observe', { '--observe': address, '--secret-file': file })
})

test('the node on JetStream starts', async (t) => {
  const servers = urlsOf(await startNats(t))
  await serves(t, 'docs/integrations/jetstream.md', '--jetstream', { '--jetstream': servers })
})

test('Prometheus accepts its configuration', (t) => {
  const blocks = codeBlocks(read('docs/operations/monitoring.md')).filter(({ language }) => language === 'yaml')
  const cwd = t.testdir({
    'prometheus.yml': blocks.map(({ code }) => code.replaceAll('/etc/prometheus/', '')).join(''),
    'carillon-alerts.yml': read('docs/deploy/helm/files/alerts.yml'),
    'carillon-token': 'a-token',
  })
  const { status, stdout, stderr } = spawnSync(requirePackage('prometheus'), ['check', 'config', 'prometheus.yml'], {
    cwd,
    encoding: 'utf8',
  })
  t.equal(status, 0, stderr)
  t.match(stdout, /\d+ rules found/)
  t.end()
})

test('the capacity alerts fire on the metrics of a full node, and not on those of an empty one', async (t) => {
  const values = { channelRetention: ['v*=newest:1d'], maxChannels: 100 }
  const nodes = await startNodes(t, 2, { maxStreamingConnections: 5, balance: 'off', ...values })
  const scrape = async (instance: string): Promise<readonly object[]> => {
    const { text } = await expectStatus(ask(nodes[0]?.url ?? '', 'GET', '/metrics'))
    return Array.from(text.matchAll(/^(carillon_\w+)(?:\{(.*)\})? ([\d.]+)$/gm), ([, name, labels = '', value]) => ({
      series: `${name}{job="push",instance="${instance}",${labels}}`,
      values: `${value}+0x10`,
    }))
  }
  const empty = await scrape('empty')
  const open = (url: string) => Array.from({ length: 5 }, () => expectStatus(fetch(`${url}/main/bus/events?channel=a`)))
  const streams = await Promise.all(nodes.flatMap(({ url }) => open(url)))
  await until('no node may fail', () => nodes.every(({ monitor }) => monitor.shortfall === 5))
  for (let i = 0; i < 20; i++) {
    const reply = await ask(nodes[0]?.url ?? '', 'POST', '/main/bus/publish', { channel: `v${i}`, message: {} })
    // These values fill the quota.
    if (!reply.text.includes('quota_exceeded')) await expectStatus(reply)
  }
  const input_series = [...empty, ...(await scrape('full'))]
  for (const { body } of streams) await body?.cancel()
  const expr = 'count by (instance) (ALERTS{alertstate="firing", alertname=~".*(NearLimit|Full|NoFailoverCapacity)"})'
  const promql_expr_test = [{ expr, eval_time: '9m', exp_samples: [{ labels: '{instance="full"}', value: 4 }] }]
  const cwd = t.testdir({
    'alerts.yml': read('docs/deploy/helm/files/alerts.yml'),
    'test.yml': JSON.stringify({
      rule_files: ['alerts.yml'],
      tests: [{ interval: '1m', input_series, promql_expr_test }],
    }),
  })
  const { status, stderr } = spawnSync(requirePackage('prometheus'), ['test', 'rules', 'test.yml'], { cwd })
  t.equal(status, 0, `${stderr}`)
})

test('the alerts about outages tell clusters apart, and ignore other programs', (t) => {
  const input_series = Object.entries({
    'up{job="a",instance="1"}': '1 0x9',
    'carillon_ready{job="a",instance="1"}': '1 stale',
    'up{job="b",instance="2"}': '1x10',
    'carillon_ready{job="b",instance="2"}': '1x10',
    'up{job="b",instance="postgres"}': '0x10',
  }).map(([series, values]) => ({ series, values }))
  const expr = 'count by (alertname, job) (ALERTS{alertstate="firing"})'
  const expect = (...all: string[]) => [
    { expr, eval_time: '9m', exp_samples: all.map((labels) => ({ labels, value: 1 })) },
  ]
  const outage = expect('{alertname="CarillonNodeDown",job="a"}', '{alertname="CarillonAllDown",job="a"}')
  const tests = [
    { input_series, promql_expr_test: outage },
    { input_series: input_series.slice(0, 2), promql_expr_test: outage },
    { input_series: input_series.slice(4), promql_expr_test: expect('{alertname="CarillonAllDown"}') },
  ].map((each) => ({ ...each, interval: '1m' }))
  const cwd = t.testdir({
    'alerts.yml': read('docs/deploy/helm/files/alerts.yml'),
    'test.yml': JSON.stringify({ rule_files: ['alerts.yml'], tests }),
  })
  const { status, stderr } = spawnSync(requirePackage('prometheus'), ['test', 'rules', 'test.yml'], { cwd })
  t.equal(status, 0, `${stderr}`)
  t.end()
})

test('promtool accepts the metrics, with and without workers', async (t) => {
  for (const workers of ['0', '1']) {
    const { text: input } = await (await startProcess(t, ['--workers', workers])).answers('/metrics', 200)
    const { status, stderr } = spawnSync(requirePackage('prometheus'), ['check', 'metrics'], { input })
    t.equal(status, 0, `${stderr}`)
  }
})

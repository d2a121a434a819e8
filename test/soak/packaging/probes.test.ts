// What the health checks of the chart and of the image cost, and whether the probes pass during a reconnect storm.
import { readdirSync, readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from 'node:tls'
import { test } from 'tap'
import { findCommands, render, runShell } from '../../interop/kubernetes/chart.js'
import { home, Pod } from '../../interop/kubernetes/pod.js'
import { compare } from '../../support/compare.js'
import { readText } from '../../support/paths.js'

await runShell(home, findCommands('openssl rand'))
const set = render({ replicaCount: 1 })['StatefulSet/carillon']
const [container] = set.spec.template.spec.containers
const probes = ['livenessProbe', 'readinessProbe']

/** Returns the CPU time of all threads of a pod's process, in milliseconds. */
const readCpuMs = ({ cli: { pid } }: Pod): number =>
  readdirSync(`/proc/${pid}/task`).reduce(
    (sum, task) => sum + Number.parseInt(readFileSync(`/proc/${pid}/task/${task}/schedstat`, 'utf8'), 10) / 1e6,
    0,
  )

test('an idle node with probes uses at most 1.5 times the CPU time of one without', async (t) => {
  const [probed, plain] = [new Pod(t, set, 'probed'), new Pod(t, set, 'plain')]
  await Promise.all([probed.whenReady(), plain.whenReady()])
  for (const probe of probes) {
    const timer = setInterval(async () => t.ok(await probed.passes(probe)), container[probe].periodSeconds * 1000)
    t.teardown(() => clearInterval(timer))
  }
  // V8 compiles and collects for a while after the start, which would hide the cost of the probes.
  await sleep(40_000)
  const [seconds, probedBefore, plainBefore] = [61, readCpuMs(probed), readCpuMs(plain)]
  await sleep(seconds * 1000)
  const [probedMs, plainMs] = [readCpuMs(probed) - probedBefore, readCpuMs(plain) - plainBefore]
  t.comment(`${(probedMs / seconds).toFixed(1)} millicores with probes, ${(plainMs / seconds).toFixed(1)} without`)
  compare(t, probedMs / plainMs, '<=', 1.5)
})

test('the health checks of the three nodes of a Compose file together use under 20 millicores', async (t) => {
  const pod = new Pod(t, set, 'container')
  await pod.whenReady()
  const seconds = Number(/^HEALTHCHECK --interval=(\d+)s/m.exec(readText('Dockerfile'))?.[1])
  const checks = 5
  const script = `export CARILLON_LISTEN=${pod.ip}:7401; for _ in $(seq ${checks}); do carillon health; done; cat /proc/$$/stat; true`
  const fields = (await runShell(home, script)).stdout.split(') ')[1]?.split(' ') ?? []
  // The user and system time of the shell's children, in ticks of 10 ms.
  const checkMs = ((Number(fields[13]) + Number(fields[14])) * 10) / checks
  const millicores = (3 * checkMs) / seconds
  t.comment(`${checkMs} ms for each check, ${millicores.toFixed(1)} millicores together`)
  compare(t, millicores, '>', 0)
  compare(t, millicores, '<', 20)
})

test('the probes pass within their timeouts during a reconnect storm', async (t) => {
  const pod = new Pod(t, set, 'stormed')
  await pod.whenReady()
  const storm = new AbortController()
  let count = 0
  const reconnect = (): void => {
    if (storm.signal.aborted) return
    const localAddress = `127.75.0.${1 + (count++ % 250)}`
    const options = { host: pod.ip, port: 7400, localAddress, rejectUnauthorized: false }
    const socket = connect(options, () => socket.write('GET /livez HTTP/1.0\r\n\r\n'))
    socket
      .on('error', () => {})
      .on('close', reconnect)
      .resume()
  }
  t.teardown(() => storm.abort())
  for (let i = 0; i < 2000; i++) reconnect()
  // One shell runs and times all probes, because the storm also delays this process.
  const commands = probes.map((probe) => {
    const flags = `--silent --fail --max-time ${container[probe].timeoutSeconds} --write-out ' %{time_total} s\\n'`
    return `sleep 1; curl ${flags} ${pod.urlOf(probe)}`
  })
  const { stdout } = await runShell(home, `for _ in 1 2 3 4 5; do ${commands.join('; ')}; done`)
  t.equal(stdout.match(/"status"/g)?.length, 10)
  t.comment(stdout)
  t.comment(`${count} connections`)
})

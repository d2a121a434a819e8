// Follows the Kubernetes guide on a real cluster with three workers, and puts the release through routine operations
// and failures under load.
import { spawn } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { parse } from 'yaml'
import { readText } from '../support/paths.js'
import { createCheckout, earlierRelease } from './checkout.js'
import { underLoad } from './load.js'
import { type Outcome, poll, quote, Terminal } from './platforms.js'
import { guide, type Pod, Release } from './release.js'
import { startTraefik } from './traefik.js'

const checkout = createCheckout()
const repository = 'registry.example.org/carillon'
const restart = guide('kubectl rollout restart')
const listUids = (pods: readonly Pod[]): readonly string[] => pods.map(({ uid }) => uid)

/** Asks Kubernetes to evict a pod, as a drain does. */
const evict = (release: Release, name: string): Promise<Outcome> => {
  const eviction = JSON.stringify({ apiVersion: 'policy/v1', kind: 'Eviction', metadata: { name } })
  const path = `/api/v1/namespaces/${release.namespace}/pods/${name}/eviction`
  return release.attempt(`kubectl create --raw ${path} --filename - <<< ${quote(eviction)}`)
}

test('the image builds, and is pushed', async (t) => {
  await t.resolves(new Terminal(checkout).run(guide('docker push')))
})

test(`a release of ${earlierRelease}`, async (t) => {
  const release = new Release(createCheckout(earlierRelease))
  const commit = await release.run('git rev-parse --short=7 HEAD')
  await release.run(`
    docker build --tag ${repository}:earlier --build-arg SOURCE_COMMIT=${commit} .
    docker push ${repository}:earlier`)
  await release.prepare(t)
  // Five members must fit on three workers.
  release.save({ image: { repository, tag: 'earlier' }, oneMemberPerHost: undefined })
  await release.run(guide('helm install'))
  await release.settle()
  const cluster = await release.connect(t)

  await t.test('an upgrade of the chart and the image loses nothing', async (t) => {
    const readImages = () => release.run('kubectl get pods --output jsonpath={..spec.containers[*].image}')
    t.match(await release.run('kubectl exec carillon-0 -- carillon --version'), commit)
    await release.run(`rm -r docs/deploy/helm; cp -r ${quote(checkout)}/docs/deploy/helm docs/deploy`)
    await underLoad(t, cluster, () => release.upgrade({ image: { repository } }))
    t.notMatch(await readImages(), ':earlier')
  })

  await t.test('scaling to five members and back to three loses nothing', (t) =>
    underLoad(t, cluster, async () => {
      for (const replicaCount of [4, 5]) await release.upgrade({ replicaCount })
      // For the next test, the members also move to one host.
      const { host } = await release.readPod('carillon-0')
      await release.upgrade({ replicaCount: 3, nodeSelector: { 'kubernetes.io/hostname': host } })
    }),
  )

  await t.test('helm test names a host that runs the majority', async (t) => {
    const { host } = await release.readPod('carillon-0')
    t.match(await release.run(guide('helm test')), `The host ${host} runs carillon-0, carillon-1, carillon-2`)
  })
})

test('a release by the guide', async (t) => {
  const release = new Release(checkout)
  await release.prepare(t)
  await release.run(guide('helm install'))
  const cluster = await release.connect(t)
  t.beforeEach(() => release.settle())

  await t.test('passes its checks', async (t) => {
    const log = await release.run(guide('helm test'))
    t.match(log, /at carillon-0 has reached carillon-1\..*at carillon-0 has reached carillon-2\./s)
    t.notMatch(log, /its loss would stop the cluster|NODE_EXTRA_CA_CERTS/)
    await release.run('kubectl exec carillon-0 -- carillon config check --production')

    // Another test may need the guide's port.
    const port = 7410
    const command = `exec ${guide('port-forward').replace('7400', `${port}:7400`)}`
    const forward = spawn('bash', ['-c', command], { env: release.env, stdio: 'ignore' })
    t.teardown(() => forward.kill())
    const output = await release.retry(guide('carillon status').replace('7400', `${port}`))
    t.match(output, /is ready: 3 nodes.*All 3 nodes are ready.*SSE works/s)
  })

  await t.test('a restart during a rollout waits for it, so only one member is down at a time', async (t) => {
    const logs: Promise<Outcome>[] = []
    await underLoad(t, cluster, async () => {
      const most = await release.countReplaced(async () => {
        await release.run('kubectl rollout restart statefulset/carillon')
        await release.run('kubectl wait pod/carillon-1 --for jsonpath={.metadata.deletionTimestamp} --timeout 15m')
        // Each of these pods sees all others restart.
        for (const name of ['carillon-0', 'carillon-2']) logs.push(release.attempt(`kubectl logs --follow ${name}`))
        await release.run(restart)
        await release.settle()
      })
      t.equal(most, 1)
    })
    // A peer that stops right after a TLS handshake cannot be told from one that refuses the certificate.
    const warnings = /^(?!.*CERTIFICATE_REFUSED).*peer_rejected.*/gm
    for (const { stdout } of await Promise.all(logs)) t.strictSame(stdout.match(warnings), null)
  })

  await t.test('an invalid value stops one pod, and a rollback repairs it', (t) =>
    underLoad(t, cluster, async () => {
      const healthy = listUids(await release.listPods()).slice(0, 2)
      await release.run('helm upgrade carillon docs/deploy/helm --reuse-values --set config.publish-rate=many')
      await release.retry('kubectl logs carillon-2 | grep "CARILLON_PUBLISH_RATE must be"')
      await release.run(guide('helm rollback'))
      await release.settle()
      t.strictSame(listUids(await release.listPods()).slice(0, 2), healthy)
    }),
  )

  await t.test('a drain evicts one member, which then waits for a host of its own', (t) =>
    underLoad(t, cluster, async () => {
      const { host } = await release.readPod('carillon-1')
      try {
        await release.run(`kubectl drain ${host} --ignore-daemonsets --force`)
        const isScheduled = await release.retry(
          `kubectl get pod carillon-1 --output 'jsonpath={.status.conditions[?(@.type=="PodScheduled")].status}' | grep .`,
        )
        t.equal(isScheduled, 'False', 'it does not move next to another member')
        t.match((await evict(release, 'carillon-0')).output, /disruption budget/, 'a second eviction is refused')
      } finally {
        await release.run(`kubectl uncordon ${host}`)
      }
      await release.settle()
    }),
  )

  await t.test('the last replica is not evicted, although it is not ready', (t) =>
    underLoad(t, cluster, async () => {
      // On hosts that take no new pods, the deleted members stay away.
      try {
        await release.run('kubectl cordon --selector kubernetes.io/os; kubectl delete pod carillon-1 carillon-2')
        await release.run('kubectl wait pod/carillon-0 --for condition=Ready=false --timeout 15m')
        t.match((await evict(release, 'carillon-0')).output, /disruption budget/)
      } finally {
        await release.run('kubectl uncordon --selector kubernetes.io/os')
      }
      await release.settle()
    }),
  )

  await t.test('a frozen pod is restarted, but not those that are short of CPU', async (t) => {
    const [first, frozen, third] = (await release.listPods()) as [Pod, Pod, Pod]
    await underLoad(t, cluster, async () => {
      try {
        // With a twelfth of the CPU time that it needs, a pod responds to a probe after 10 to 20 s. A fixed share would
        // leave a pod on a slow machine too little to respond at all.
        const starve = async (pod: Pod) => release.limitCpu(pod, (await release.measureCpu(pod)) / 12)
        await Promise.all([first, third].map(starve))
        // The slow pods get a head start, so that their liveness probes would fail first.
        await sleep(20_000)
        await release.signal(frozen, 'SIGSTOP')
        await poll('the restart', async () => (await release.readPod(frozen.name)).restarts > frozen.restarts)
      } finally {
        for (const pod of [first, third]) await release.limitCpu(pod, undefined)
      }
      await release.settle()
    })
    for (const { name, restarts } of [first, third]) t.equal((await release.readPod(name)).restarts, restarts, name)
  })

  await t.test('the others serve while a host is without power, and its member returns', (t) =>
    underLoad(t, cluster, async () => {
      const { host, restarts } = await release.readPod('carillon-1')
      await release.switchHost(host, 'off')
      try {
        await release.run(`kubectl wait node/${host} --for condition=Ready=Unknown --timeout 15m`)
        await t.resolves(release.retry('carillon publish orders {}'), 'the Service accepts a message')
      } finally {
        await release.switchHost(host, 'on')
      }
      await poll('the restart', async () => (await release.readPod('carillon-1')).restarts > restarts)
      await release.settle()
    }),
  )

  await t.test('leaked secrets are replaced without a restart or a loss', async (t) => {
    const sign = 'carillon token --secret-file ~/carillon-secrets/carillon/jwt-secret --publish orders'
    const publishWith = (token: string, url: string) =>
      release.attempt(`CARILLON_TOKEN=${token} carillon publish orders {} --server ${url}`)
    const readFingerprint = async (name: string): Promise<string> => {
      const status = `kubectl exec ${name} -- carillon status --json --server http://127.0.0.1:7401`
      return JSON.parse(await release.retry(status)).secret_fingerprint
    }
    const pods = await release.listPods()
    const leakedToken = await release.run(sign)
    const leakedFingerprint = await readFingerprint('carillon-0')

    await underLoad(t, cluster, async () => {
      await release.run(guide('> ~/carillon-secrets/carillon/peer-secret'))
      await release.run('openssl rand -base64 48 > ~/carillon-secrets/carillon/jwt-secret')
      await release.run(guide('kill -HUP'))
      await release.settle()
    })
    t.strictSame(await release.listPods(), pods)
    for (const { name } of pods) t.not(await readFingerprint(name), leakedFingerprint, name)
    for (const { name, url } of cluster.targets) {
      t.match(await publishWith(leakedToken, url), { code: 1 }, `${name} refuses the old token`)
      t.match(await publishWith(await release.run(sign), url), { code: 0 }, `${name} accepts a new token`)
    }
  })

  await t.test('a renewed certificate is installed in the same way', async (t) => {
    const [issue] = /openssl x509 .*/s.exec(guide('mkdir -m 700').replace(/\)\n$/, '')) ?? []
    await release.run(`cd ~/carillon-secrets\n${issue}`)
    await release.run(guide('kill -HUP').replace('secret=carillon', 'secret=carillon-tls'))
    const renewed = await release.run('openssl x509 -noout -serial -in ~/carillon-secrets/carillon-tls/tls.crt')
    for (const { name, url } of cluster.targets) {
      const readSerial = `openssl s_client -connect ${new URL(url).host} | openssl x509 -noout -serial`
      await t.resolves(release.retry(`${readSerial} | grep ${renewed}`), name)
    }
  })

  await t.test('after a stop of all pods, bans and last values are back, and a subscriber gets a gap', async (t) => {
    await release.run(`carillon revoke eve --ban forever; carillon publish sensor:1 '{"celsius":21}'`)
    const id = await release.run('carillon publish orders {}')
    await release.run('carillon publish orders {}')
    await release.run(
      'helm uninstall carillon --wait; kubectl wait pod --all --for delete --selector app.kubernetes.io/component --timeout 15m',
    )
    await release.run(guide('helm install'))
    await release.settle()

    // The Service has a new address.
    release.env['CARILLON_SERVER'] = cluster.targets[1]?.url ?? ''
    const asAdmin = 'CARILLON_TOKEN=$(cat ~/carillon-secrets/carillon/admin-key)'
    t.match(await release.retry(`${asAdmin} carillon revoke --list`), 'eve')
    t.match(await release.run('carillon subscribe sensor:1 --from last --count 1'), '"celsius":21')
    await release.run('carillon publish orders {}')
    t.match((await release.attempt(`carillon subscribe orders --from ${id} --count 1`)).output, /gap/i)
  })

  await t.test('the optional objects are admitted, and an observer serves', async (t) => {
    await release.run(guide('create configmap'))
    const { ingress, config } = parse(guide('className: nginx'))
    release.save({ ingress, config, grafanaDashboard: { enabled: true } })
    await release.run(
      'helm template carillon docs/deploy/helm --values carillon-values.yaml | kubectl apply --dry-run=server --validate=strict --filename -',
    )
    await release.run(
      'kubectl apply --dry-run=server --validate=strict --filename docs/deploy/kubernetes.yaml --namespace default',
    )

    await release.run(
      'helm upgrade carillon docs/deploy/helm --reuse-values --set observers.replicaCount=1 --wait --timeout 15m',
    )
    t.match(await release.run(guide('helm test')), 'All 4 nodes are ready')
  })
})

test("behind Traefik's Ingress, a rollout loses nothing", async (t) => {
  const release = new Release(checkout)
  await release.prepare(t)
  const url = await startTraefik(t, release)
  const { ingress, config } = parse(guide('className: nginx'))
  // This Traefik has no public certificate.
  release.save({
    ingress: { ...ingress, className: 'traefik', host: 'localhost', tlsSecret: '', insecure: true },
    config,
  })
  await release.run(guide('helm install'))
  const cluster = await release.connect(t)

  await t.resolves(release.retry(`carillon publish orders {} --server ${url}`))
  const targets = [...cluster.targets, { name: 'Traefik', url, observes: true }]
  await underLoad(t, { ...cluster, targets }, async () => {
    await release.run(restart)
    await release.settle()
  })
})

test('on JetStream, the messages outlive a rollout and a stop of all pods', async (t) => {
  const release = new Release(checkout)
  await release.prepare(t)
  const natsImage = /image: (nats:.*)/.exec(readText('docs/deploy/compose.jetstream.yaml'))?.[1]
  const image = 'registry.example.org/nats:test'
  await release.run(`docker tag ${natsImage} ${image}; docker push ${image}`)
  const { podSecurityContext, securityContext } = parse(readText('docs/deploy/helm/values.yaml'))
  const volumeMounts = [{ name: 'data', mountPath: '/data' }]
  const container = {
    name: 'nats',
    image,
    args: ['--jetstream', '--store_dir', '/data'],
    securityContext,
    volumeMounts,
  }
  const spec = {
    securityContext: podSecurityContext,
    containers: [container],
    volumes: [{ name: 'data', emptyDir: {} }],
  }
  await release.create({ apiVersion: 'v1', kind: 'Pod', metadata: { name: 'nats', labels: { app: 'nats' } }, spec })
  await release.run('kubectl expose pod nats --port 4222')

  release.save({ jetstream: { servers: 'nats://nats:4222' }, config: { 'jetstream-retention-seconds': 3600 } })
  await release.run(guide('helm install'))
  t.match(await release.run(guide('helm test')), /has reached.*All 3 nodes are ready/s)
  await underLoad(t, await release.connect(t), async () => {
    await release.run(restart)
    await release.run('kubectl delete pods --selector app.kubernetes.io/component=member')
    await release.settle()
  })
})

test('helm test passes for one node without TLS, and says when its key is refused', async (t) => {
  const release = new Release(checkout)
  await release.prepare(t)
  release.save({ replicaCount: 1, tls: { enabled: false } })
  await release.run(guide('helm install'))
  t.match(await release.run(guide('helm test')), /has reached carillon-0.*The node is ready/s)

  await release.run(`kubectl patch secret carillon --patch '{"stringData":{"admin-key":"wrong"}}'`)
  t.match(await release.attempt(guide('helm test')), { code: 1, output: /admin-key must be an API key/ })
})

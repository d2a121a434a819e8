// A Helm release that is installed as the Kubernetes guide says, in a namespace of its own.
import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import type { Test } from 'tap'
import { parse } from 'yaml'
import { blockWith } from '../interop/docs/markdown.js'
import type { Manifest } from '../interop/kubernetes/chart.js'
import { openService } from '../support/service.js'
import { type Cluster, retainAll } from './load.js'
import { poll, quote, Terminal } from './platforms.js'

export const guide = (text: string): string => blockWith('docs/operations/kubernetes.md', text)

const members = '--selector app.kubernetes.io/component=member'

export interface Pod {
  readonly name: string
  readonly uid: string
  readonly host: string
  readonly containerId: string
  readonly restarts: number
  readonly isReady: boolean
  readonly isStopping: boolean
}

const parsePod = ({ metadata, spec, status }: Manifest): Pod => {
  const [container] = status.containerStatuses ?? []
  return {
    name: metadata.name,
    uid: metadata.uid,
    host: spec.nodeName,
    containerId: container?.containerID?.replace(/.*\//, ''),
    restarts: container?.restartCount ?? 0,
    isReady: status.conditions?.some(({ type, status }: Manifest) => type === 'Ready' && status === 'True') ?? false,
    isStopping: metadata.deletionTimestamp !== undefined,
  }
}

export class Release extends Terminal {
  readonly namespace = `test-${randomBytes(4).toString('hex')}`
  /** The content of carillon-values.yaml. `save` writes it. */
  values: Manifest = parse(guide('repository: registry'))

  /** Creates the namespace and the Secrets. They are deleted after the test. */
  async prepare(t: Test): Promise<void> {
    t.teardown(() => this.run(`kubectl delete namespace ${this.namespace} --wait=false`))
    await this.run(`
      kubectl create namespace ${this.namespace}
      kubectl label namespace ${this.namespace} pod-security.kubernetes.io/enforce=restricted
      kubectl config set-context --current --namespace ${this.namespace}`)
    await this.run(guide('mkdir -m 700'))
    await this.run(guide('kubectl create secret generic carillon '))
    this.save({ config: { ...retainAll, 'channel-retention': ['sensor:*=newest:30d'] } })
  }

  /** Changes carillon-values.yaml. `config` is merged, and any other value is replaced. */
  save(changes: Manifest): void {
    this.values = { ...this.values, ...changes, config: { ...this.values.config, ...changes.config } }
    writeFileSync(join(this.folder, 'carillon-values.yaml'), JSON.stringify(this.values))
  }

  /** Changes the values, runs the guide's upgrade, and waits for its end. */
  async upgrade(changes: Manifest): Promise<void> {
    this.save(changes)
    await this.run(guide('helm upgrade'))
    await this.settle()
  }

  /** Returns the members, in the order of their names. */
  async listPods(): Promise<Pod[]> {
    return JSON.parse(await this.run(`kubectl get pods ${members} --output json`)).items.map(parsePod)
  }

  async readPod(name: string): Promise<Pod> {
    return parsePod(JSON.parse(await this.run(`kubectl get pod ${name} --output json`)))
  }

  /** Waits until all members are up to date and ready, and each of them has all others in its view. */
  async settle(): Promise<void> {
    const count = this.values.replicaCount ?? 3
    await this.run('kubectl rollout status statefulset/carillon')
    await poll('all pods are ready', async () => {
      const pods = await this.listPods()
      return pods.length === count && pods.every(({ isReady, isStopping }) => isReady && !isStopping)
    })
    for (let i = 0; i < count; i++) {
      const status = `kubectl exec carillon-${i} -- carillon status --json --server http://127.0.0.1:7401`
      await poll(`carillon-${i} sees all members`, async () => {
        const { code, stdout } = await this.attempt(status)
        // Status 1 means that a crashed member is still listed.
        return (code === 0 || code === 1) && stdout !== '' && JSON.parse(stdout).view.members.length === count
      })
    }
  }

  /** Opens a local port that leads to a Service, and returns its URL. The certificate names 127.0.0.1. */
  async #forward(t: Test, service: string): Promise<string> {
    const host = await this.run(`kubectl get service ${service} --output jsonpath={.spec.clusterIP}`)
    return `https://127.0.0.1:${await openService(t, () => [{ host, port: 7400 }])}`
  }

  /**
   * Returns how clients reach the release: through the chart's Service, and at each of the first three pods, ready or
   * not. From now on, the terminal's `carillon` uses the Service and the backend's key.
   */
  async connect(t: Test): Promise<Cluster> {
    const url = await this.#forward(t, 'carillon')
    // The checker must not count the Service as a member.
    const targets = [{ name: 'the Service', url, observes: true }]
    for (const name of ['carillon-0', 'carillon-1', 'carillon-2']) {
      const selector = { 'statefulset.kubernetes.io/pod-name': name }
      const spec = { selector, publishNotReadyAddresses: true, ports: [{ port: 7400 }] }
      await this.create({ apiVersion: 'v1', kind: 'Service', metadata: { name }, spec })
      targets.push({ name, url: await this.#forward(t, name), observes: false })
    }

    const token = await this.run('cat ~/carillon-secrets/backend-key')
    const ca = join(this.home, 'carillon-secrets/carillon-tls/ca.crt')
    Object.assign(this.env, { CARILLON_SERVER: url, CARILLON_TOKEN: token, NODE_EXTRA_CA_CERTS: ca })
    await this.retry(`carillon health --server ${targets.map(({ url }) => url).join()}`)
    return { targets, token, ca, isOnJetStream: Boolean(this.values.jetstream) }
  }

  async create(object: Manifest): Promise<void> {
    await this.run(`kubectl create --filename - <<< ${quote(JSON.stringify(object))}`)
  }

  /** Sends a signal to all processes of a pod's container. It comes from the host, because process 1 ignores others. */
  async signal({ host, containerId }: Pod, signal: string): Promise<void> {
    await this.runOn(host, `ctr --namespace k8s.io task kill --all --signal ${signal} ${containerId}`)
  }

  /** Returns the fraction of a core that a pod's container uses during the next ten seconds. */
  async measureCpu({ name }: Pod): Promise<number> {
    // Linux counts the user and system time of a process in hundredths of a second.
    const readTicks = `cat /proc/[0-9]*/stat | awk '{ ticks += $14 + $15 } END { print ticks }'`
    const output = await this.run(`kubectl exec ${name} -- sh -c ${quote(`${readTicks}; sleep 10; ${readTicks}`)}`)
    const [before = 0, after = 0] = output.split('\n').map(Number)
    return (after - before) / 1000
  }

  /** Gives a pod's container this fraction of a core, or with undefined as much as it wants. */
  async limitCpu({ host, containerId }: Pod, cores: number | undefined): Promise<void> {
    // The kernel accepts no quota below 1 ms.
    const quota = cores === undefined ? undefined : Math.max(1000, Math.round(cores * 100_000))
    await this.runOn(
      host,
      `for group in $(find /sys/fs/cgroup -type d -name '*${containerId}*' 2> /dev/null || true); do
        if [ -e $group/cpu.max ]; then echo ${quota ?? 'max'} > $group/cpu.max; fi
        if [ -e $group/cpu.cfs_quota_us ]; then echo ${quota ?? -1} > $group/cpu.cfs_quota_us; fi
      done`,
    )
  }

  /**
   * Runs an operation, and returns the highest number of members that were being replaced at the same time. A member is
   * being replaced from the deletion of its pod until its successor is ready.
   */
  async countReplaced(operate: () => Promise<unknown>): Promise<number> {
    const stoppedUids = new Map<string, string>()
    let most = 0
    const path = `/api/v1/namespaces/${this.namespace}/pods?watch=1&labelSelector=app.kubernetes.io/component=member`
    const watch = spawn('kubectl', ['get', '--raw', path], { env: this.env, stdio: ['ignore', 'pipe', 'inherit'] })
    createInterface(watch.stdout).on('line', (line) => {
      const { name, uid, isReady, isStopping } = parsePod(JSON.parse(line).object)
      if (isStopping) stoppedUids.set(name, uid)
      else if (isReady && stoppedUids.get(name) !== uid) stoppedUids.delete(name)
      most = Math.max(most, stoppedUids.size)
    })
    try {
      await operate()
      return most
    } finally {
      watch.kill()
    }
  }
}

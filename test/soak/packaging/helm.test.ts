// Follows the Kubernetes guide against a real API server. There is no controller and no kubelet, so no pod runs.
import { spawn } from 'node:child_process'
import { existsSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'tap'
import { findCommands, guideValues, runShell } from '../../interop/kubernetes/chart.js'
import { freePort, host } from '../../support/free-port.js'
import { fromRoot } from '../../support/paths.js'
import { scratchFolder } from '../../support/scratch-folder.js'
import { until } from '../../support/until.js'

test('the chart installs and upgrades under the Pod Security level restricted', async (t) => {
  const home = scratchFolder()
  const shell = (script: string) => runShell(home, script)
  const start = (name: string, flags: object): void => {
    const program = fromRoot('test/soak/conda/bin', name)
    if (!existsSync(program)) throw new Error(`${name} is not installed: run test/interop/install.sh soak`)
    const args = Object.entries(flags).map(([flag, value]) => `--${flag}=${value}`)
    const child = spawn(program, args, { cwd: home, stdio: 'ignore' })
    t.teardown(() => child.kill('SIGKILL'))
  }
  const [etcd, port] = [`http://${host}:${await freePort()}`, await freePort()]
  await shell('openssl genrsa -out accounts.key 2048; echo "$(openssl rand -hex 16),admin,1,system:masters" > tokens')
  start('etcd', { 'listen-client-urls': etcd, 'advertise-client-urls': etcd, 'listen-peer-urls': `http://${host}:0` })
  start('kube-apiserver', {
    'etcd-servers': etcd,
    'cert-dir': '.',
    'bind-address': host,
    'advertise-address': host,
    'secure-port': port,
    'token-auth-file': 'tokens',
    'service-account-issuer': 'https://kubernetes.default.svc',
    'service-account-key-file': 'accounts.key',
    'service-account-signing-key-file': 'accounts.key',
    'endpoint-reconciler-type': 'none',
  })
  await shell(`
    kubectl config set-cluster test --server https://${host}:${port} --insecure-skip-tls-verify
    kubectl config set-credentials test --token "$(cut -d , -f 1 tokens)"
    kubectl config set-context test --cluster test --user test --namespace push
    kubectl config use-context test`)
  await until('the API server', () => shell('sleep 1; kubectl get --raw /readyz').catch(() => false as const))
  await shell(`
    kubectl create namespace push
    kubectl label namespace push pod-security.kubernetes.io/enforce=restricted
    kubectl create serviceaccount default`)

  symlinkSync(fromRoot('docs'), join(home, 'docs'))
  await shell('kubectl apply --dry-run=server --validate=strict -f docs/deploy/kubernetes.yaml')
  const { image, config, ingress, grafanaDashboard } = guideValues
  const save = (more: object) =>
    writeFileSync(join(home, 'carillon-values.yaml'), JSON.stringify({ image, config, ...more }))
  save({})
  for (const text of ['openssl rand', 'create secret', 'create configmap']) await shell(findCommands(text))
  t.match((await shell(findCommands('helm install'))).stdout, 'STATUS: deployed')
  save({ replicaCount: 5, observers: { replicaCount: 2 }, ingress, grafanaDashboard })
  t.match((await shell(findCommands('helm upgrade'))).stdout, 'REVISION: 2')

  for (const [workload, count] of Object.entries({ 'statefulset/carillon': 5, 'deployment/carillon-observer': 2 })) {
    const { replicas, template } = JSON.parse((await shell(`kubectl get ${workload} --output json`)).stdout).spec
    t.equal(replicas, count)
    template.spec.volumes.push({ name: 'state', persistentVolumeClaim: { claimName: 'state' } })
    const createPod = (spec: object) => {
      writeFileSync(
        join(home, 'pod.json'),
        JSON.stringify({ apiVersion: 'v1', kind: 'Pod', metadata: { name: 'a' }, spec }),
      )
      return shell('kubectl create --dry-run=server -f pod.json')
    }
    await t.resolves(createPod(template.spec), `a pod of ${workload} is admitted`)
    await t.rejects(createPod({ ...template.spec, securityContext: {} }), /violates PodSecurity/)
  }
  save({})
  t.match((await shell(findCommands('helm upgrade'))).stdout, 'REVISION: 3')
})

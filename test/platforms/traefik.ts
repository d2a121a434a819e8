// Runs Traefik as the ingress controller of a release. It runs beside the cluster, and watches its API server.
import { spawn } from 'node:child_process'
import type { Test } from 'tap'
import { freePort, host } from '../support/free-port.js'
import { quote } from './platforms.js'
import type { Release } from './release.js'

/** Traefik reads no custom resource until it can list all of these. */
const plurals = {
  IngressRoute: 'ingressroutes',
  IngressRouteTCP: 'ingressroutetcps',
  IngressRouteUDP: 'ingressrouteudps',
  Middleware: 'middlewares',
  MiddlewareTCP: 'middlewaretcps',
  ServersTransport: 'serverstransports',
  ServersTransportTCP: 'serverstransporttcps',
  TLSOption: 'tlsoptions',
  TLSStore: 'tlsstores',
  TraefikService: 'traefikservices',
}

const defineResource = ([kind, plural]: [string, string]) => {
  const schema = { openAPIV3Schema: { type: 'object', 'x-kubernetes-preserve-unknown-fields': true } }
  return {
    apiVersion: 'apiextensions.k8s.io/v1',
    kind: 'CustomResourceDefinition',
    metadata: { name: `${plural}.traefik.io` },
    spec: {
      group: 'traefik.io',
      scope: 'Namespaced',
      names: { kind, plural },
      versions: [{ name: 'v1alpha1', served: true, storage: true, schema }],
    },
  }
}

/** Installs the CRDs and the class `traefik`, and starts Traefik. Returns its URL, whose host name is `localhost`. */
export const startTraefik = async (t: Test, release: Release): Promise<string> => {
  const ingressClass = {
    apiVersion: 'networking.k8s.io/v1',
    kind: 'IngressClass',
    metadata: { name: 'traefik' },
    spec: { controller: 'traefik.io/ingress-controller' },
  }
  const items = [...Object.entries(plurals).map(defineResource), ingressClass]
  await release.run(
    `kubectl apply --filename - <<< ${quote(JSON.stringify({ apiVersion: 'v1', kind: 'List', items }))}`,
  )
  await release.retry('kubectl get serverstransports')

  const port = await freePort()
  const args = [
    `--entryPoints.web.address=${host}:${port}`,
    `--providers.kubernetesIngress.namespaces=${release.namespace}`,
    `--providers.kubernetesCRD.namespaces=${release.namespace}`,
    '--global.checkNewVersion=false',
  ]
  const traefik = spawn('traefik', args, { env: release.env, stdio: ['ignore', process.stderr, process.stderr] })
  t.teardown(() => traefik.kill('SIGKILL'))
  return `http://localhost:${port}`
}

// Renders the Helm chart, and runs the commands of its guide.
import { execFile, execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { promisify } from 'node:util'
import { parse, parseAllDocuments } from 'yaml'
import { carillon, fromRoot } from '../../support/paths.js'
import { requireConda } from '../debian.js'
import { blockWith, codeBlocks, read } from '../docs/markdown.js'

export const chart = fromRoot('docs/deploy/helm')
const guide = 'docs/operations/kubernetes.md'

/** A Kubernetes object, or a part of one. */
export type Manifest = ReturnType<typeof JSON.parse>

/** The values that the guide shows. */
export const guideValues: Manifest = {}
for (const { language, code } of codeBlocks(read(guide)))
  if (language === 'yaml')
    for (const [key, value] of Object.entries(parse(code)))
      guideValues[key] = typeof value === 'object' ? { ...guideValues[key], ...value } : value

/** Returns the values that docs/deploy has for another platform. */
export const readValues = (platform: 'alb' | 'istio'): Manifest => parse(read(`docs/deploy/values-${platform}.yaml`))

/** Runs Helm with these values, and returns its output. Throws if it fails. */
export const runHelm = (args: readonly string[], values: object = {}): string =>
  execFileSync(requireConda('helm'), [...args, '--values', '-'], {
    input: JSON.stringify({ image: guideValues.image, ...values }),
    encoding: 'utf8',
    stdio: 'pipe',
  })

/** Returns the objects of a release by kind and name, such as `Service/carillon`. */
export const render = (values: object = {}, release = 'carillon'): Record<string, Manifest> => {
  const text = runHelm(['template', release, chart, '--namespace', 'default'], values)
  const objects = parseAllDocuments(text).map((document) => document.toJS())
  return Object.fromEntries(objects.map((each) => [`${each.kind}/${each.metadata.name}`, each]))
}

/** Returns the variables of a workload's container, expanded in order as by the kubelet. */
export const expandVariables = (workload: Manifest, name: string, ip: string): Record<string, string> => {
  const fields: Manifest = {
    'metadata.name': name,
    'metadata.namespace': 'default',
    'spec.nodeName': `host-of-${name}`,
    'status.podIP': ip,
  }
  const env: Record<string, string> = {}
  for (const { name, value, valueFrom } of workload.spec.template.spec.containers[0].env)
    env[name] =
      value?.replace(/\$\((\w+)\)/g, (all: string, other: string) => env[other] ?? all) ??
      fields[valueFrom.fieldRef.fieldPath]
  return env
}

export const findCommands = (text: string): string => blockWith(guide, text)

/** Runs a shell script in a user's home folder, with Carillon and Helm. Rejects if a command fails. */
export const runShell = (home: string, script: string): Promise<{ stdout: string; stderr: string }> => {
  writeFileSync(join(home, 'carillon'), `#!/bin/sh\nexec "${process.execPath}" "${carillon}" "$@"\n`, { mode: 0o755 })
  const env = { HOME: home, PATH: [home, fromRoot('test/interop/conda/bin'), process.env['PATH']].join(delimiter) }
  return promisify(execFile)('bash', ['-euc', script], { cwd: home, env })
}

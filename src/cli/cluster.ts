import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import type { OptionName, Options } from '../config/options.js'
import { LocalCluster } from '../node/local-cluster.js'
import { environmentFor, host, nodePlanFor, type Place, type Ports, placesFor, urlOf } from '../node/node-plans.js'
import { readText } from '../runtime/text-file.js'
import { clusterOptions, localServers, variableOf } from './flags.js'
import { givenOptions } from './option-sources.js'
import { goOnWithoutReader, print, say } from './terminal.js'

export interface ClusterFlags extends Ports {
  readonly config?: string
  readonly [name: string]: unknown
}

/** Origins of web pages that a developer serves from this machine. */
const localPages = ['http://localhost:*', `http://${host}:*`]

const lookEveryMs = 250

/** Returns example commands with the options for this cluster. */
const hints = (places: readonly Place[], { auth, token: key }: Partial<Options>): string => {
  const isDefault = places.every((place, i) => urlOf(place) === localServers[i])
  const server = isDefault ? '' : ` --server ${places.map(urlOf).join(',')}`
  const token =
    auth === undefined || auth === 'none'
      ? ''
      : `\nThey need a token: ${key ? `export CARILLON_TOKEN=${key}` : 'set CARILLON_TOKEN to a key of --token-file'}`
  return [
    `See it work in a browser: ${places[0] ? urlOf(places[0]) : ''}/example`,
    'Or try it in two other terminals, in the same folder:',
    `  npx carillon subscribe hello${server}`,
    `  npx carillon publish hello hi${server}${token}`,
  ].join('\n')
}

/** Prints each new view on which all responding nodes agree, until `signal` aborts. */
const watchViews = async (
  nodes: LocalCluster,
  places: readonly Place[],
  shared: Partial<Options>,
  signal: AbortSignal,
): Promise<void> => {
  let shown = ''
  let hinted = false
  for (; !signal.aborted; await sleep(lookEveryMs)) {
    const views = new Set((await nodes.views()).map((names) => names.join(', ')))
    views.delete('')
    const [view = ''] = views
    if (signal.aborted || views.size !== 1 || view === shown) continue
    const { length } = view.split(', ')
    const complete = length === places.length
    await print(`ready: ${view}${complete ? '' : ` (${length} of ${places.length})`}`)
    if (complete && !hinted) await print(hints(places, shared))
    hinted ||= complete
    shown = view
  }
}

/** Resolves with the exit status after a signal. A second signal kills the nodes at once. */
const askedToEnd = (nodes: LocalCluster): Promise<number> =>
  new Promise((resolve) => {
    let asked = false
    const end = (code: number): void => {
      if (asked) nodes.kill()
      asked = true
      resolve(code)
    }
    process.on('SIGINT', () => end(130))
    process.on('SIGTERM', () => end(0))
    process.on('SIGHUP', () => end(0))
  })

/**
 * With access control, nodes show their state only for a key. Adds one, unless the options contain keys. Without it,
 * CARILLON_TOKEN is for the commands of this terminal, and nodes would refuse to start with it.
 */
const withKey = (options: Partial<Options>): Partial<Options> => {
  const { auth = 'none', token = '', tokenFile = '' } = options
  if (auth === 'none') return { ...options, token: '' }
  if (token !== '' || tokenFile !== '') return options
  return { ...options, token: randomBytes(24).toString('base64url') }
}

/** The commands of this process send this key. */
const useKey = async ({ token = '', tokenFile = '' }: Partial<Options>): Promise<void> => {
  const key = tokenFile === '' ? token : (await readText(tokenFile)).trim().split(/\s/)[0]
  if (key) process.env[variableOf('token')] = key
}

export const cluster = async (flags: ClusterFlags): Promise<void> => {
  goOnWithoutReader()
  const given = givenOptions(flags, process.env)
  const shared = withKey({
    logLevel: 'warn',
    ...Object.fromEntries(Object.entries(given).filter(([name]) => !clusterOptions.includes(name as OptionName))),
    corsOrigin: [...new Set([...localPages, ...(given.corsOrigin ?? [])])],
  })
  const places = await placesFor(flags)
  const env = environmentFor(shared)
  await useKey(shared)
  const plans = places.map((place) => nodePlanFor(place, places, shared, env))
  // The example page of these nodes has buttons that stop them.
  const trial = plans.map((plan) => ({ ...plan, args: [...plan.args, '--trial'] }))
  const nodes = new LocalCluster(trial, places.map(urlOf))
  const ended = askedToEnd(nodes)
  for (const place of places) await print(`${place.name}  ${urlOf(place)}`)
  nodes.start()
  const watching = new AbortController()
  void watchViews(nodes, places, shared, watching.signal)
  try {
    const exitCode = await Promise.race([ended, nodes.failed])
    say('carillon: stopping the nodes')
    process.exitCode = exitCode
  } finally {
    watching.abort()
    await nodes.stop()
  }
}

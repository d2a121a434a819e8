import { setTimeout } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { createNode } from '../src/index.js'
import { sourceFolder, Work } from './work.js'
import { HttpClient } from './workload/http-client.js'

/** Other events of the node add their functions to some rounds. The round with the fewest has the publish only. */
const rounds = 30

/** Functions that ran, by file. */
type Functions = ReadonlyMap<string, readonly string[]>

/** The clients run in the same process. Their functions do not count. */
const clientFolder = `${sourceFolder}workload/`

const countOf = (functions: Functions): number => [...functions.values()].reduce((sum, { length }) => sum + length, 0)

/** Sends a request and returns the body of the response. */
const post = (client: HttpClient, path: string, body: string): Promise<string> =>
  new Promise((resolve) => client.post(`/main/bus/${path}`, body, (_, text) => resolve(text)))

/** Returns the functions of `src/` that run between the arrival of a publish and its delivery to one waiting poll. */
const measurePublish = async (): Promise<Functions> => {
  const node = await createNode({ listen: '127.0.0.1:0', peerListen: '127.0.0.1:0', logLevel: 'silent' })
  while (!node.ready) await setTimeout(20)
  const [subscriber, publisher] = [new HttpClient(node.url), new HttpClient(node.url)]
  const work = new Work()
  await work.start(false)
  let cursor = 'now'
  let fewest: Functions | undefined
  for (let round = 0; round < rounds; round++) {
    const polled = post(subscriber, 'poll', JSON.stringify({ channels: ['news'], cursor }))
    while (node.status().gauges.subscribers === 0) await setTimeout(5)
    await work.take()
    await post(publisher, 'publish', '{"channel":"news","message":{"text":"hello"}}')
    cursor = /"cursor":"([^"]+)"/.exec(await polled)?.[1] ?? cursor
    const functions = new Map<string, string[]>()
    for (const { url, functions: all } of await work.take()) {
      if (url.startsWith(clientFolder)) continue
      const called = all.filter(({ ranges }) => (ranges[0]?.count ?? 0) > 0).map((each) => each.functionName)
      if (called.length > 0) functions.set(url.slice(sourceFolder.length), called)
    }
    if (!fewest || countOf(functions) < countOf(fewest)) fewest = functions
  }
  await work.stop()
  subscriber.close()
  publisher.close()
  await node.close()
  return fewest ?? new Map()
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const functions = await measurePublish()
  for (const [file, names] of functions) console.log(`${file}: ${names.map((name) => name || '(unnamed)').join(', ')}`)
  console.log(`A publish with one waiting poll runs ${countOf(functions)} functions in ${functions.size} files.`)
}

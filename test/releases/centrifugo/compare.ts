// Runs every story with one SDK against Centrifugo and against Carillon, and compares the two transcripts.
import { type Test, test } from 'tap'
import { CarillonCluster } from './carillon-cluster.js'
import { CentrifugoCluster } from './centrifugo-cluster.js'
import type { Cluster } from './cluster.js'
import { Driver, type Sdk } from './driver.js'
import { Stage } from './stage.js'
import { type Difference, groups, type Story } from './stories.js'

export const compareServers = (sdk: Sdk): void => {
  for (const { title, retentionSeconds, stories } of groups)
    test(`${sdk}: ${title}`, async (t) => {
      const driver = new Driver(t, sdk)
      const centrifugo = await CentrifugoCluster.startWithRedis(t, retentionSeconds)
      const carillon = await CarillonCluster.start(t, retentionSeconds)

      const run = async (story: Story, cluster: Cluster): Promise<string[]> => {
        const stage = new Stage(t, driver, cluster)
        await story.run(stage).catch((cause) => {
          throw new Error([`${cluster.constructor.name}: ${cause.message}`, ...stage.transcript].join('\n'), { cause })
        })
        return stage.transcript.filter((line) => !story.ignore?.test(line))
      }

      // The stories mostly wait, so they all run together.
      t.jobs = stories.length
      for (const story of stories.filter(({ except }) => except !== sdk))
        t.test(story.title, async (t) => {
          const [expected, seen] = await Promise.all([run(story, centrifugo), run(story, carillon)])
          if (story.difference) checkDifference(t, story.difference, expected, seen)
          else t.strictSame(seen, expected, 'Carillon behaves as Centrifugo does')
        })
    })
}

/** Checks that the difference still occurs, and that nothing else differs. guide.test.ts checks its row. */
const checkDifference = (
  t: Test,
  difference: Difference,
  expected: readonly string[],
  seen: readonly string[],
): void => {
  const { centrifugo, carillon } = difference
  t.strictNotSame(seen, expected, 'the difference still occurs')
  t.strictSame(removeLines(seen, carillon), removeLines(expected, centrifugo), 'nothing else differs')
}

/** Removes the last occurrence of each line. Throws if one does not occur. */
const removeLines = (transcript: readonly string[], lines: readonly string[]): readonly string[] => {
  const rest = [...transcript]
  for (const line of lines) {
    if (!rest.includes(line)) throw new Error([`"${line}" does not occur in:`, ...transcript].join('\n'))
    rest.splice(rest.lastIndexOf(line), 1)
  }
  return rest
}

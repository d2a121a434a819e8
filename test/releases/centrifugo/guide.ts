// Reads what the migration guide tells its readers.
import { missing } from '../../../src/shared/missing.js'
import { readText } from '../../support/paths.js'

const guide = readText('docs/guides/mobile.md')

/** Returns the first cell of each row under "Differences from Centrifugo". */
export const readDifferenceTopics = (): string[] => {
  const section = guide.split(/^#+ /m).find((each) => each.startsWith('Differences from Centrifugo')) ?? missing()
  const rows = section.split('\n').filter((line) => line.startsWith('|'))
  // The first two rows are the table's head.
  return rows.slice(2).map((row) => row.split('|')[1]?.trim() ?? '')
}

/** Returns the permissions in the guide's first example of a connection token. */
export const readExamplePermissions = (): object => {
  const { subscribe, publish } = JSON.parse(/^\+(\{"sub":.*)$/m.exec(guide)?.[1] ?? missing())
  return { subscribe, publish }
}

// The releases of Tryton that tests can run: Debian's, and those that test/releases/tryton/install.sh installs.
import { existsSync } from 'node:fs'
import { fromRoot } from '../../support/paths.js'

export interface Release {
  readonly series: number
  /** The folder with trytond's programs. */
  readonly bin: string
  /** The Python that has trytond. */
  readonly python: string
  /** The `PYTHONPATH` for the desktop client, which runs on Debian's Python. */
  readonly desktop: string
  /** What follows the name of the database in the path of a call. */
  readonly calls: '' | 'rpc/'
}

export const debianRelease: Release = { series: 6, bin: '/usr/bin', python: '/usr/bin/python3', desktop: '', calls: '' }

/** Returns the release of a series such as `8.2`. Throws if it is not installed. */
export const releaseOf = (name: string): Release => {
  const folder = fromRoot('test/releases/tryton/installed', name)
  if (!existsSync(`${folder}/pins`)) throw new Error(`run test/releases/tryton/install.sh ${name}`)
  const series = Number(name)
  const bin = `${folder}/server/bin`
  return { series, bin, python: `${bin}/python`, desktop: `${folder}/desktop`, calls: series < 8 ? '' : 'rpc/' }
}

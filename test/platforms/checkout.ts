// Creates the checkouts in which the commands of the guides run. They are copies, because those commands create
// secrets.
import { execFileSync } from 'node:child_process'
import { cpSync, existsSync } from 'node:fs'
import { join } from 'node:path'
import { fromRoot, root } from '../support/paths.js'
import { scratchFolder } from '../support/scratch-folder.js'

const git = (cwd: string, ...args: string[]): string => execFileSync('git', args, { cwd, encoding: 'utf8' })

/** The git revision from which the suite upgrades. */
export const earlierRelease = execFileSync(fromRoot('test/platforms/earlier-release.sh'), { encoding: 'utf8' }).trim()

/**
 * Returns a new folder with a git revision. The default is `CARILLON_PLATFORMS_REVISION`, or else the working tree with
 * its uncommitted changes.
 */
export const createCheckout = (revision = process.env['CARILLON_PLATFORMS_REVISION']): string => {
  const folder = join(scratchFolder(), 'carillon')
  git(root, 'clone', '--quiet', '--shared', '--no-checkout', root, folder)
  if (revision) {
    git(folder, 'checkout', '--quiet', '--detach', git(root, 'rev-parse', revision).trim())
    return folder
  }

  const files = git(root, 'ls-files', '-z', '--cached', '--others', '--exclude-standard').split('\0')
  for (const file of files) {
    if (file !== '' && existsSync(fromRoot(file))) cpSync(fromRoot(file), join(folder, file))
  }
  return folder
}

import { execFileSync } from 'node:child_process'
import { test } from 'tap'
import { run } from '../../../support/cli.js'
import { wholeProgram } from '../../../support/program.js'

test('every option in seconds or bytes takes a unit', (t) => {
  for (const command of wholeProgram.commands) {
    for (const option of command.options) {
      const parse = (text: string): unknown => {
        try {
          return option.parseArg?.(text, undefined)
        } catch {
          return 'refused'
        }
      }
      const name = `${command.name()} ${option.long}`
      if (option.flags.endsWith('<seconds>')) t.equal(parse('1m'), parse('60'), name)
      if (option.flags.endsWith('<bytes>')) t.equal(parse('64KiB'), parse('65536'), name)
    }
  }
  t.end()
})

test('the shell completes options after the short name of a command', async (t) => {
  const [bash, fish] = await Promise.all([run(['completion', 'bash']), run(['completion', 'fish'])])
  const complete = (words: string): string => {
    const ask = `COMP_WORDS=(carillon ${words}); COMP_CWORD=2; _carillon; printf %s "$COMPREPLY"`
    return execFileSync('bash', ['-c', `${bash.stdout}${ask}`], { encoding: 'utf8' })
  }
  t.equal(complete('pub --min'), '--min-replicas')
  t.equal(complete('sub --fr'), '--from')
  t.equal(complete('config ch'), 'check')
  t.match(fish.stdout, "'__fish_seen_subcommand_from config' -a check")
  t.match(fish.stdout, "'__fish_seen_subcommand_from publish pub' -l min-replicas")
})

// `carillon outbox-schema`: prints the SQL for the table that `--outbox` relays.
import type { Command } from 'commander'
import { outboxSchema } from '../../server/outbox/schema.js'
import { createCommand } from './flags.js'
import { print } from './terminal.js'

export const command = (): Command =>
  createCommand('outbox-schema', ['carillon outbox-schema > outbox.sql'])
    .description('Print the SQL for the PostgreSQL outbox. It creates or upgrades the table.')
    .action(() => print(outboxSchema))

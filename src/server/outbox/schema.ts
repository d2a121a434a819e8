// The SQL that `carillon outbox-schema` prints. docs/integrations/outbox.md describes the columns.

import { maxUserBytes } from '../../shared/token-limits.js'
import { httpDefaults } from '../http/limits.js'

const isName = (column: string, maxBytes = httpDefaults.maxChannelBytes): string =>
  `octet_length(${column}) BETWEEN 1 AND ${maxBytes} AND ${column} !~ '[[:cntrl:]]'`

/** PostgreSQL's error shows only the name of a constraint, so each name says what is required. */
const constraints = {
  action_is_publish_revoke_or_purge: "action IN ('publish', 'revoke', 'purge')",
  channel_is_a_valid_name: isName('channel'),
  tenant_is_a_valid_name: `${isName('tenant')} AND tenant NOT IN ('.', '..')`,
  user_id_is_a_valid_name: `${isName('user_id', maxUserBytes)} AND user_id !~ '^api-key(:|$)'`,
  only_revoke_may_lack_a_channel: "action = 'revoke' OR channel IS NOT NULL",
  only_revoke_may_name_presence: "action = 'revoke' OR channel NOT LIKE 'presence:%'",
  publish_alone_has_a_message: "(action = 'publish') = (message IS NOT NULL)",
  revoke_alone_has_a_user_id: "(action = 'revoke') = (user_id IS NOT NULL)",
  message_has_no_message_id: "message -> 'message_id' IS NULL",
  pattern_ends_in_its_only_star: "action = 'publish' OR channel NOT LIKE '%*_%'",
  tenant_has_no_star: "tenant NOT LIKE '%*%' OR (action = 'revoke' AND tenant = '*')",
}

// A table that is being upgraded may hold invalid rows. So existing rows are not checked, and any row can be marked.
const formatConstraint = ([name, condition]: [string, string]): string =>
  `  DROP CONSTRAINT IF EXISTS ${name},
  ADD CONSTRAINT ${name}
    CHECK (error IS NOT NULL OR ${condition}) NOT VALID`

export const outboxSchema = `-- Creates Carillon's outbox, or upgrades an existing one. It is safe to run again.
SET client_min_messages = warning;

CREATE TABLE IF NOT EXISTS outbox (
  id      bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  key     uuid NOT NULL DEFAULT gen_random_uuid(),
  channel text,
  message jsonb CHECK (jsonb_typeof(message) = 'object'),
  error   text
);

ALTER TABLE outbox
  ADD COLUMN IF NOT EXISTS action  text NOT NULL DEFAULT 'publish',
  ADD COLUMN IF NOT EXISTS tenant  text NOT NULL DEFAULT 'main',
  ADD COLUMN IF NOT EXISTS user_id text,
  ALTER COLUMN channel DROP NOT NULL,
  ALTER COLUMN message DROP NOT NULL;

ALTER TABLE outbox
${Object.entries(constraints).map(formatConstraint).join(',\n')};

CREATE INDEX IF NOT EXISTS outbox_pending ON outbox (id) WHERE error IS NULL;
CREATE INDEX IF NOT EXISTS outbox_marked ON outbox (id) WHERE error IS NOT NULL;

RESET client_min_messages;`

import type { Test } from 'tap'
import { blockWith } from '../docs/markdown.js'
import { Site } from '../tryton/site.js'

/** Starts nginx before four nodes, as docs/integrations/jetstream.md configures it. Returns its URL. */
export const routeByTenant = (t: Test, nodes: readonly string[]): Promise<string> =>
  Site.bare(t).nginx(nodes, '', blockWith('docs/integrations/jetstream.md', 'upstream carillon'))

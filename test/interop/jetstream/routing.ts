import type { Test } from 'tap'
import { readText } from '../../support/paths.js'
import { Site } from '../tryton/site.js'

/** Starts nginx before four nodes, with the shipped configuration that routes by tenant. Returns its URL. */
export const routeByTenant = (t: Test, nodes: readonly string[]): Promise<string> =>
  Site.bare(t).nginx(nodes, '', readText('docs/deploy/nginx-by-tenant.conf'))

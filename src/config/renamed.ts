// The options that have been renamed. An old name causes an error that gives the new name, because ignoring it could
// silently change access control or durability.

/**
 * The old and new names of the renamed options, as `createNode` spells them. The names of flags, config file keys and
 * environment variables are derived from these.
 */
export const renamedOptions: ReadonlyMap<string, string> = new Map(
  // biome-ignore format: a table
  Object.entries({
    minMembers: 'quorum', goneTimeout: 'deadNodeTimeout', observerLag: 'maxObserverLag', proxies: 'proxyHops',
    database: 'tenant', maxDatabaseShare: 'maxTenantShare', presenceMembers: 'maxPresenceMembers',
    maxStreams: 'maxStreamingConnections', streamHeartbeat: 'heartbeatInterval', authCache: 'authCacheTtl',
    jwksCache: 'jwksCacheTtl', publishMs: 'publishTimeoutMs',
  }),
)

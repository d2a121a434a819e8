// The options that have been renamed. An old name is refused with its new one, because ignoring it could change access
// or durability without notice.

/** The old and new names of the options of `createNode`. Their flags, file keys and variables derive from these. */
export const renamedOptions: ReadonlyMap<string, string> = new Map(
  // biome-ignore format: a table
  Object.entries({
    minMembers: 'quorum', goneTimeout: 'deadNodeTimeout', observerLag: 'maxObserverLag', proxies: 'proxyHops',
    database: 'tenant', maxDatabaseShare: 'maxTenantShare', presenceMembers: 'maxPresenceMembers',
    maxStreams: 'maxStreamingConnections', streamHeartbeat: 'heartbeatInterval', authCache: 'authCacheTtl',
    jwksCache: 'jwksCacheTtl', publishMs: 'publishTimeoutMs',
  }),
)

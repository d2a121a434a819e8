// The interface through which `contract.ts` drives the nodes of any log.
/** A message to publish. */
export interface PublishRequest {
  readonly channel: string
  readonly text: unknown
  readonly key?: string
}

export type Published =
  | { readonly ids: readonly string[]; readonly replicas: number; readonly duplicates: readonly boolean[] }
  | { readonly code: string; readonly unknown: boolean }

export interface Page {
  readonly texts: readonly unknown[]
  readonly ids: readonly string[]
  readonly cursor: string
  /** The reason of a gap, and the first message that is retained. */
  readonly gap?: string | undefined
  readonly oldest?: string | undefined
}

/** The error of a refused poll. */
export interface Refused {
  readonly code: string
}

/** Nodes on any log, with all actions that a scenario needs. Nodes are counted from 0. */
export interface World {
  readonly nodes: number
  /** True if subscribers also get messages that the log retains and the nodes' rings don't. */
  readonly keepsHistory: boolean
  publish(node: number, tenant: string, requests: readonly PublishRequest[], minReplicas?: number): Promise<Published>
  /** A poll that does not wait. */
  poll(node: number, tenant: string, channels: readonly string[], from: string, limit?: number): Promise<Page | Refused>
  /** Restarts a node. Resolves when it serves again. */
  restart(node: number): Promise<void>
  /** Kills and restarts a replica of the tenant's messages. Resolves when the log accepts messages again. */
  lose(tenant: string): Promise<void>
  /** Evicts all messages of the tenant. */
  forget?(tenant: string): Promise<void>
  /** A cursor of a log that these nodes don't know. */
  readonly foreign: { readonly cursor: string; readonly reason: string }
}

/** How many messages each node retains in a channel. */
export const retentionCount = 100

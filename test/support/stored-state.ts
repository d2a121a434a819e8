// The state of a webhook endpoint that follows docs/guides/online-status.md.

export interface WebhookEvent {
  readonly type: string
  readonly version: string
  readonly tenant?: string
  readonly user?: string
  readonly channel?: string
}

/** What an endpoint stores. Each name has the form `main user 42` or `main channel feed:eur`. */
export class StoredState {
  /** The type and the name of each applied event. */
  readonly events: string[] = []
  /** Every name that was removed, by an event of its own or by `synced`. */
  readonly removed: string[] = []
  version = ''
  readonly #isStale = new Map<string, boolean>()

  get names(): string[] {
    return [...this.#isStale.keys()].sort()
  }

  /** Returns the status of the response. */
  apply(events: readonly WebhookEvent[]): number {
    const newest = events.at(-1)?.version ?? ''
    if (newest <= this.version) return newest === this.version ? 204 : 409
    for (const event of events) this.#applyOne(event)
    this.version = newest
    return 204
  }

  #applyOne({ type, tenant, user, channel }: WebhookEvent): void {
    const name = `${tenant} ${user === undefined ? `channel ${channel}` : `user ${user}`}`
    const remove = (each: string) => this.#isStale.delete(each) && this.removed.push(each)
    this.events.push(tenant === undefined ? type : `${type} ${user ?? channel}`)
    if (type === 'reset') for (const each of this.names) this.#isStale.set(each, true)
    if (type === 'synced') for (const each of this.names) if (this.#isStale.get(each)) remove(each)
    if (type === 'online' || type === 'occupied') this.#isStale.set(name, false)
    if (type === 'offline' || type === 'vacated') remove(name)
  }
}

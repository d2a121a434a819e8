// `usePresence`, which keeps the user in a room while a component is mounted, and returns the room's members.
import { ClosedError } from 'carillon/client'
import { useMemo } from 'react'
import { checkOptions } from '../client/core/options.js'
import type { CarillonError, Content, Presence, PresenceOptions, Room } from '../client/public.js'
import { type Shared, useProvided } from './context.js'
import { type HookStatus, Source, useSource } from './source.js'

export interface UsePresenceOptions<Info = Content> extends Pick<PresenceOptions<Info>, 'info'> {
  /** False to watch the room without joining it. A provider without a user always only watches. Default: true. */
  readonly join?: boolean | undefined
}

export interface PresenceResult<Info = Content> extends Room<Info>, HookStatus {
  /** True until the first member list arrives. */
  readonly isLoading: boolean
  /** Why the room is no longer followed, such as a missing permission or a ban. The list is then empty. */
  readonly error: CarillonError | undefined
  /**
   * Replaces the user's `state` in the room, like `Presence.update`. It is the same function until the room changes.
   */
  readonly update: (state: object) => Promise<void>
}

/**
 * Joins a room as the provider's user, and returns its members. With null, it joins nothing. The user leaves when the
 * last component that has joined the room unmounts. Throws TypeError for invalid options.
 *
 * @example
 * ```tsx
 * import { usePresence } from 'carillon/react'
 *
 * export function Online() {
 *   const { members, count } = usePresence('lobby')
 *   return <p>{count} online: {members.map(({ id }) => id).join(', ')}</p>
 * }
 * ```
 */
export const usePresence = <Info extends object = Content>(
  room: string | null | undefined,
  options: UsePresenceOptions<Info> = {},
): PresenceResult<Info> => {
  const provided = useProvided()
  const { bus, user, isSignedOut } = provided
  checkOptions('usePresence', options, ['join', 'info'])
  const { join = true, info } = options
  const membership = join && user !== undefined && !isSignedOut ? { member: user, info } : {}

  const identity = JSON.stringify([room, membership])
  // biome-ignore lint/correctness/useExhaustiveDependencies: `identity` compares the arguments by value
  const source = useMemo(() => new PresenceSource<Info>(provided, room, membership), [bus, identity])
  const state = useSource(source, {})
  return isSignedOut ? { ...state, ...emptyRoom } : state
}

const emptyRoom = { members: [], count: 0 }

class PresenceSource<Info extends object> extends Source<PresenceResult<Info>> {
  #presence: Presence<object> | undefined

  constructor(
    shared: Shared,
    private readonly room: string | null | undefined,
    private readonly membership: Pick<PresenceOptions<Info>, 'member' | 'info'>,
  ) {
    const update = (state: object): Promise<void> => this.#update(state)
    super(shared, { ...emptyRoom, isLoading: Boolean(room), error: undefined, update })
  }

  protected subscribe(signal: AbortSignal): void {
    if (!this.room) return
    if (this.state.members.length === 0) this.set({ isLoading: true })
    signal.addEventListener('abort', () => {
      this.#presence = undefined
    })
    this.#presence = this.shared.rooms.join(this.room, this.membership, {
      signal,
      onChange: (room) => this.set({ ...(room as Room<Info>), isLoading: false, error: undefined }),
      onStatus: (status) => this.onStatus(status, signal),
    })
  }

  protected end(error: CarillonError): void {
    this.set({ ...emptyRoom, isLoading: false, error })
  }

  async #update(state: object): Promise<void> {
    // The effects of a child run before the effect that joins the room, so let all effects finish first.
    await Promise.resolve()
    if (!this.#presence) throw new ClosedError('the component is in no room')
    await this.#presence.update(state)
  }
}

// Moves a hook from one list of channels to a longer one. A subscription has one cursor for all its channels, but the
// channels that stay must resume where they were, while the added ones must start at the hook's `from`. So lookups first
// bring both groups to a common cursor.
import type { Bus, BusEvent, History, Message } from '../client/public.js'
import { createMatcher, type Names, narrowMessage } from './names.js'

/** How far a hook has got: it has received everything on `names` up to `cursor`. */
export interface Position {
  readonly names: Names
  readonly cursor: string
}

export interface Handover {
  /** The position of the channels that stay. */
  readonly position: Position
  readonly added: Names
  readonly from: string
  /** For a hook that holds only the newest message of each sender: the ids of those messages. */
  readonly latestIds?: readonly SenderId[] | undefined
}

export type SenderId = readonly [sender: string | undefined, id: string]

type LookUp = (names: Names, start: string) => Promise<History>

/** Returns a cursor from which all channels continue, and the events that the hook must receive before that. */
export const prepareHandover = async (
  bus: Bus,
  { position, added, from, latestIds }: Handover,
  signal: AbortSignal,
): Promise<{ readonly events: readonly BusEvent[]; readonly cursor: string }> => {
  const lookUp: LookUp = (names, start) =>
    bus.history(names, { from: start, signal, connectTimeoutMs: Number.POSITIVE_INFINITY })

  // The hook's own cursor may be old, and would replay old messages of the added channels.
  const missed = await lookUp(position.names, position.cursor)
  const { cursor } = missed
  if (from === 'now') return { events: listEvents(missed), cursor }

  // The replay ends after `cursor`. Cursors are opaque, so a third lookup shows which messages the subscription repeats.
  const replay = await lookUp(added, from)
  const later = await lookUp(added, cursor)
  const repeated = new Set(later.messages.map(identifyMessage))
  // An added pattern may cover a channel that stays.
  const isStaying = createMatcher(position.names)
  const messages = replay.messages
    .filter((message) => !repeated.has(identifyMessage(message)))
    .flatMap((message) => narrowMessage(message, (channel) => !isStaying(channel)) ?? [])
  if (!latestIds) return { events: [...listEvents({ ...replay, messages }), ...listEvents(missed)], cursor }

  // Each message replaces its sender's previous one, so the newest must come last. A gap empties such a list.
  const held = new Map([...latestIds, ...missed.messages.map(toSenderId)])
  const newer = await selectNewer(messages, held, lookUp)
  const gaps = [replay.gap, missed.gap].flatMap((gap) => gap ?? [])
  return { events: [...gaps, ...missed.messages, ...newer], cursor }
}

export const toSenderId = ({ sender, id }: Message): SenderId => [sender, id]

/** Returns each sender's last replayed message, unless it is older than the one whose id `held` has for that sender. */
const selectNewer = async (
  replayed: readonly Message[],
  held: ReadonlyMap<string | undefined, string>,
  lookUp: LookUp,
): Promise<readonly Message[]> => {
  const isOutdated = async (message: Message): Promise<boolean> => {
    const heldId = held.get(message.sender)
    if (heldId === undefined || heldId === message.id) return false
    // Ids cannot be compared, but each is a cursor, so a lookup shows what follows it.
    const following = await lookUp({ channels: [message.channel], patterns: [] }, heldId)
    return !following.messages.map(identifyMessage).includes(identifyMessage(message))
  }

  const lastBySender = new Map(replayed.map((message) => [message.sender, message]))
  const candidates = [...lastBySender.values()]
  const outdated = await Promise.all(candidates.map(isOutdated))
  return candidates.filter((_, index) => !outdated[index])
}

const listEvents = ({ gap, messages }: History): readonly BusEvent[] => (gap ? [gap, ...messages] : messages)

/** Returns the same text for each read of a message. The id of a last value may have a suffix that differs. */
export const identifyMessage = ({ id, channel }: Message): string => {
  const suffixAt = id.indexOf('..')
  return `${suffixAt < 0 ? id : id.slice(0, suffixAt)} ${channel}`
}

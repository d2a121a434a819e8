// Loads a board with version 5 of TanStack Query, and applies each published change to the cache.
import { replaceEqualDeep, useQuery, useQueryClient } from '@tanstack/react-query'
import { useSubscription } from 'carillon/react'
import { useEffect } from 'react'

export type Card = { id: string; title: string; list: string }
type Board = { version: number; cards: Card[] }
type Change = { version: number; cardId: string; card: Card | null }

export function useBoard(id: string, userId: string) {
  const client = useQueryClient()
  const { messages, gap, isLoading, error, retry } = useSubscription(`board:${id}:changes`)
  const { data: board, error: loadError } = useQuery({
    queryKey: ['board', id, userId], // The next user must not get this user's cached board.
    queryFn: ({ signal }) => fetchBoard(id, userId, signal),
    structuralSharing: (cached, loaded) => keepNewer(cached as Board | undefined, loaded as Board | null),
    refetchInterval: 60_000, // Finds a last change that was never published.
    gcTime: 0, // A closed board gets no changes, and its user may lose access.
    enabled: !error,
  })

  // Apply the changes. Those that arrive during a load wait in `messages`.
  useEffect(() => {
    const cached = client.getQueryData<Board>(['board', id, userId])
    // The cast is unnecessary if you declare your channels' types.
    const changes = messages.map(({ message }) => message as unknown as Change)
    const changed = cached && applyChanges(cached, changes)
    if (changed !== cached) client.setQueryData(['board', id, userId], changed)
  }, [client, id, userId, messages, board])

  // Load again once the subscription is active, and after each gap. An earlier request could miss a change.
  useEffect(() => {
    if (isLoading) return
    const queryKey = ['board', id]
    // While a query has no data, `invalidateQueries` alone would reuse the request that is in flight.
    const reload = () => client.cancelQueries({ queryKey }).then(() => client.invalidateQueries({ queryKey }))
    const timer = setTimeout(reload, gap ? 3000 * Math.random() : 0) // After an outage, all tabs have a gap together.
    return () => clearTimeout(timer)
  }, [client, id, isLoading, gap])

  // If a version is missing, wait a moment for it, and then load the board.
  const version = board?.version
  const isBehind = version !== undefined && messages.some(({ message }) => message.version > version)
  useEffect(() => {
    if (!isBehind) return
    const reload = () => client.invalidateQueries({ queryKey: ['board', id] }, { cancelRefetch: false })
    const timer = setInterval(reload, 1000 + 2000 * Math.random())
    return () => clearInterval(timer)
  }, [client, id, isBehind, version])

  // Drop the board if the subscription has ended, as it does when the user loses access.
  useEffect(() => {
    if (error) void client.resetQueries({ queryKey: ['board', id] })
  }, [client, id, error])

  const refusal = board === null ? new Error('You have no access to this board.') : undefined
  return { board, error: error ?? refusal ?? loadError, retry }
}

/** Returns null if the user is refused. After an exception, the cache would keep the board. */
async function fetchBoard(id: string, userId: string, signal: AbortSignal): Promise<Board | null> {
  const response = await fetch(`/api/boards/${id}?user_id=${encodeURIComponent(userId)}`, { signal, cache: 'no-store' })
  if (response.status === 401 || response.status === 403) return null
  if (!response.ok) throw new Error(`the board failed to load, with status ${response.status}`)
  return response.json()
}

/** A slow response must not undo the changes that have overtaken it. */
function keepNewer(cached: Board | undefined, loaded: Board | null) {
  return cached && loaded && cached.version > loaded.version ? cached : replaceEqualDeep(cached, loaded)
}

/** Applies the changes that follow the board's version, up to the first one that is missing. */
function applyChanges(cached: Board, changes: Change[]) {
  let board = cached
  for (const { version, cardId, card } of [...changes].sort((a, b) => a.version - b.version)) {
    if (version !== board.version + 1) continue
    const others = board.cards.filter(({ id }) => id !== cardId)
    board = { version, cards: card ? [...others, card] : others }
  }
  return board
}

// Shows a board, and moves its cards. Render it below a `QueryClientProvider` and a `CarillonProvider`.
'use client'
import { useMutation, useQueryClient } from '@tanstack/react-query'
import { type Card, useBoard } from './use-board.js'

export function LiveBoard({ id, userId }: { id: string; userId: string }) {
  const client = useQueryClient()
  const { board, error } = useBoard(id, userId)
  const save = useMutation({
    async mutationFn(card: Card) {
      const headers = { 'Content-Type': 'application/json' }
      const url = `/api/boards/${id}/cards/${card.id}?user_id=${encodeURIComponent(userId)}`
      const response = await fetch(url, { method: 'PUT', headers, body: JSON.stringify(card) })
      if (!response.ok) throw new Error(`the card was not saved, with status ${response.status}`)
    },
    // The user sees their own change even while the nodes are down.
    onSettled: () => client.invalidateQueries({ queryKey: ['board', id] }),
  })

  const cards = [...(board?.cards ?? [])].sort((a, b) => a.title.localeCompare(b.title))
  return (
    <>
      <p role="alert">{(error ?? save.error)?.message}</p>
      <ul>
        {cards.map((card) => (
          <li key={card.id}>
            {card.title}: {card.list}{' '}
            <button type="button" onClick={() => save.mutate({ ...card, list: 'done' })}>
              Finish
            </button>
          </li>
        ))}
      </ul>
    </>
  )
}

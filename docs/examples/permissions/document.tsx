// Shows a document with its members and who is typing. It follows a removal, and a later grant.
'use client'
import { RefusedError } from 'carillon/client'
import { useLiveData, usePresence, useSubscription, useThrottledPublish } from 'carillon/react'

export function Document({ userId, id }: { userId: string; id: string }) {
  const { data, error, isWaiting, retry } = useLiveData<{ title: string }>(`doc:${id}`, `/api/docs/${id}`)
  useSubscription(`user:${userId}`, retry) // Your backend announces a new grant here.
  if (error instanceof RefusedError) return <p>No access.</p>
  const notice = isWaiting && <p role="status">Reconnecting…</p>
  if (!data) return notice || <p>Loading…</p>
  return (
    <article>
      {notice}
      <h1>{data.title}</h1>
      <Members id={id} />
    </article>
  )
}

function Members({ id }: { id: string }) {
  const { members } = usePresence<{ role: string }>(`doc:${id}`)
  const { messages } = useSubscription(`doc:${id}:typing`, { latestBy: 'sender', maxAgeMs: 3000 })
  const type = useThrottledPublish(`doc:${id}:typing`)
  return (
    <>
      <ul>
        {members.map((member) => (
          <li key={member.id}>
            {member.id} ({member.info?.role})
          </li>
        ))}
      </ul>
      <textarea onInput={() => type({})} />
      <p>Typing: {messages.map(({ sender }) => sender).join(', ')}</p>
    </>
  )
}

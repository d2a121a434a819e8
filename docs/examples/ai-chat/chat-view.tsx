// A chat with tool approvals and a stop button. Render it below `CarillonProvider`.
'use client'
import { isToolUIPart, lastAssistantMessageIsCompleteWithApprovalResponses, type UIMessage } from 'ai'
import { turnStatusOf } from 'carillon/ai-sdk'
import { useCarillonChat } from 'carillon/ai-sdk/react'
import { useState } from 'react'

const textOf = ({ parts }: UIMessage) => parts.map((part) => (part.type === 'text' ? part.text : '')).join('')

export function Chat({ id }: { id: string }) {
  const [draft, setDraft] = useState('')
  const { messages, sendMessage, addToolApprovalResponse, stop, status, error, isLoading } = useCarillonChat({
    id,
    sendAutomaticallyWhen: lastAssistantMessageIsCompleteWithApprovalResponses,
    onUnsent: (message) => setDraft((later) => textOf(message) + later),
  })
  const isBusy = status === 'submitted' || status === 'streaming'

  function send() {
    void sendMessage({ text: draft })
    setDraft('')
  }

  return (
    <>
      {isLoading && messages.length === 0 && <p>Loading…</p>}
      {messages.map((message) => (
        <article key={message.id} className={message.role}>
          <p>{textOf(message)}</p>
          {message.parts.filter(isToolUIPart).map((call) => (
            <div key={call.toolCallId}>
              <code>
                {call.type} {JSON.stringify(call.input)}: {call.errorText ?? call.state}
              </code>
              {call.state === 'approval-requested' &&
                [true, false].map((approved) => (
                  <button
                    type="button"
                    key={`${approved}`}
                    disabled={isBusy}
                    onClick={() => addToolApprovalResponse({ id: call.approval.id, approved })}
                  >
                    {approved ? 'Approve' : 'Deny'}
                  </button>
                ))}
            </div>
          ))}
          {['stopped', 'failed', 'lost'].includes(turnStatusOf(message)) && <em>This answer is incomplete.</em>}
        </article>
      ))}
      {error && <p role="alert">{error.message}</p>}
      <form
        onSubmit={(event) => {
          event.preventDefault()
          send()
        }}
      >
        <input value={draft} onChange={(event) => setDraft(event.target.value)} required />
        {isBusy && (
          <button type="button" onClick={stop}>
            Stop
          </button>
        )}
        <button type="submit" disabled={isBusy}>
          Send
        </button>
      </form>
    </>
  )
}

// A shared editor with CodeMirror. It needs `@codemirror/commands`, `@codemirror/state`, `@codemirror/view`,
// `y-codemirror.next` and `y-protocols`. Render it below `CarillonProvider`.
'use client'
import { defaultKeymap } from '@codemirror/commands'
import { EditorState } from '@codemirror/state'
import { EditorView, keymap } from '@codemirror/view'
import { useBus } from 'carillon/react'
import { useEffect, useRef, useState } from 'react'
import { yCollab, yUndoManagerKeymap } from 'y-codemirror.next'
import { Awareness } from 'y-protocols/awareness'
import * as Y from 'yjs'
import { shareCarets } from './share-carets.js'
import { type Access, type Status, syncDocument } from './sync-document.js'

const labels = {
  loading: 'Loading…',
  unavailable: 'Cannot load. Retrying…',
  saved: 'Saved',
  saving: 'Saving…',
  failing: 'Cannot sync. Retrying…',
  signedOut: 'Sign in again to continue.',
  denied: 'No access.',
}

export function Editor({ id, userId, canEdit }: Access) {
  const bus = useBus()
  const parent = useRef<HTMLDivElement>(null)
  const [status, setStatus] = useState<Status>('loading')

  useEffect(() => {
    const doc = new Y.Doc()
    const awareness = new Awareness(doc)
    const keys = keymap.of([...yUndoManagerKeymap, ...defaultKeymap])
    const extensions = [keys, EditorState.readOnly.of(!canEdit), yCollab(doc.getText('content'), awareness)]
    const view = new EditorView({ parent: parent.current ?? undefined, extensions })
    const close = () => {
      view.destroy()
      doc.destroy()
    }
    setStatus('loading')
    shareCarets(bus, awareness, { id, userId, canEdit })
    void syncDocument(bus, doc, { id, userId, canEdit }, (next) => {
      setStatus(next)
      if (next === 'denied') close()
    })
    return close
  }, [bus, id, userId, canEdit])

  return (
    <>
      <p role="status">{labels[status]}</p>
      <div ref={parent} hidden={!['saved', 'saving', 'failing'].includes(status)} />
    </>
  )
}

#!/usr/bin/env bash
# y-codemirror.next 0.3.6 compares the widgets of remote carets only by their color, and not by their name. Users
# without a color all get the same one. CodeMirror then keeps a caret's element, and with it another user's name.
# Here Ann leaves, and Bob puts his caret where hers was. Seen:
#   same color: the caret of bob is labelled ann
#   different colors: the caret of bob is labelled bob
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --prefix . y-codemirror.next@0.3.6 \
  yjs@13.6.33 y-protocols@1.0.7 @codemirror/view@6.45.0 @codemirror/state@6.7.6 jsdom@26.1.0

cat >test.mjs <<'JS'
import { JSDOM } from 'jsdom'

const { window } = new JSDOM('<main></main>', { pretendToBeVisual: true })
const { document, MutationObserver, Window } = window
Object.assign(globalThis, { window, document, MutationObserver, Window })
const { EditorView } = await import('@codemirror/view')
const { yCollab } = await import('y-codemirror.next')
const { Awareness, applyAwarenessUpdate, encodeAwarenessUpdate } = await import('y-protocols/awareness')
const Y = await import('yjs')

for (const [title, colorOfBob] of [['same color', '#ff0000'], ['different colors', '#0000ff']]) {
  const doc = new Y.Doc()
  const text = doc.getText()
  text.insert(0, 'some text')
  const awareness = new Awareness(doc)
  const view = new EditorView({ doc: text.toString(), parent: document.body, extensions: yCollab(text, awareness) })

  const position = Y.relativePositionToJSON(Y.createRelativePositionFromTypeIndex(text, 4))
  const cursor = { anchor: position, head: position }
  const [ann, bob] = [new Awareness(new Y.Doc()), new Awareness(new Y.Doc())]
  const send = (from) => applyAwarenessUpdate(awareness, encodeAwarenessUpdate(from, [from.clientID]), 'remote')
  ann.setLocalState({ cursor, user: { name: 'ann', color: '#ff0000' } })
  send(ann)
  bob.setLocalState({ cursor, user: { name: 'bob', color: colorOfBob } })
  send(bob)
  ann.setLocalState(null)
  send(ann)

  const labels = [...view.dom.querySelectorAll('.cm-ySelectionInfo')].map(({ textContent }) => textContent)
  console.log(`${title}: the caret of bob is labelled ${labels}`)
}
process.exit()
JS
output=$(timeout 120 node test.mjs)
echo "y-codemirror.next 0.3.6"
echo "$output"
[ "$output" = "same color: the caret of bob is labelled ann
different colors: the caret of bob is labelled bob" ] || { echo 'this has changed'; exit 1; }

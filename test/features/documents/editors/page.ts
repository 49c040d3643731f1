// A page with CodeMirror and TipTap, each of which edits a separate document through its unmodified
// Yjs binding.

import { EditorView } from '@codemirror/view'
import { Editor } from '@tiptap/core'
import Collaboration from '@tiptap/extension-collaboration'
import Caret from '@tiptap/extension-collaboration-caret'
import StarterKit from '@tiptap/starter-kit'
import { yCollab } from 'y-codemirror.next'
import { getAwareness, openDocument } from '../../../../client/features/documents/index.ts'
import { connect } from '../../../support/clients/connect.ts'

/** Returns a function that reports what the two editors show. */
export async function open(edge: string, name: string) {
  // With peer exchange, a device that has been cut off would fail over to another device's proxy,
  // which that device recommends as its edge.
  const waypost = await connect(edge, { identity: 'me', features: [] })
  const code = await openDocument(waypost.room('code', { password: 'correct horse' })).ready
  const notes = await openDocument(waypost.room('notes', { password: 'correct horse' })).ready

  // y-codemirror.next tells cursors apart by their colours.
  const user = { name, color: `#${code.doc.clientID.toString(16).padStart(6, '0').slice(-6)}` }
  const text = code.doc.getText()
  const awareness = getAwareness(code)
  awareness.setLocalStateField('user', user)

  const codeMirror = new EditorView({
    parent: document.body,
    doc: text.toString(),
    extensions: [yCollab(text, awareness)],
  })

  const tipTap = new Editor({
    element: document.body.appendChild(document.createElement('div')),
    extensions: [
      StarterKit.configure({ undoRedo: false }),
      Collaboration.configure({ document: notes.doc }),
      Caret.configure({ provider: { awareness: getAwareness(notes) }, user }),
    ],
  })

  const namesOf = (selector: string) =>
    [...document.querySelectorAll(selector)].map(({ textContent }) => textContent).sort()
  return () => ({
    code: codeMirror.state.doc.toString(),
    html: tipTap.getHTML(),
    cursors: [namesOf('.cm-ySelectionInfo'), namesOf('.collaboration-carets__label')],
    saved: [code.saved, notes.saved],
  })
}

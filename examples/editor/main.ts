// A shared rich-text editor. It keeps working offline, and the edge stores the text without being
// able to read it.
import { Editor } from '@tiptap/core'
import Collaboration from '@tiptap/extension-collaboration'
import Caret from '@tiptap/extension-collaboration-caret'
import StarterKit from '@tiptap/starter-kit'
import { createClient } from 'waypost'
import { getAwareness, openDocument } from 'waypost/documents'
import {
  $,
  copyLink,
  guestName,
  lookOf,
  secretInUrl,
  showPeopleIn,
  showStatus,
} from '../shared/ui.ts'

const SAVED = { memory: 'Saving…', device: 'Saved on this device', edge: 'Saved' }
const password = secretInUrl() // Browsers never send the part after the # to a server.
$('#invite').onclick = copyLink

// The identity lets this browser store the text. An app with logins passes `auth` instead.
const waypost = createClient({ edge: '/edge', identity: 'guest' })
const name = guestName()
const room = waypost.room('notes', { password, presence: { name } })

// The editor can bind to the document at once. The text then arrives from this device or the edge.
const notes = openDocument(room)

const editor = new Editor({
  element: $('#editor'),
  editorProps: { attributes: { role: 'textbox', 'aria-label': 'Notes', 'aria-multiline': 'true' } },
  extensions: [
    StarterKit.configure({ undoRedo: false }), // Collaboration has its own undo.
    Collaboration.configure({ document: notes.doc }),
    Caret.configure({ provider: { awareness: getAwareness(notes) }, user: lookOf(name) }),
  ],
})

const FORMATS = {
  bold: () => editor.chain().focus().toggleBold().run(),
  italic: () => editor.chain().focus().toggleItalic().run(),
  heading: () => editor.chain().focus().toggleHeading({ level: 2 }).run(),
  bulletList: () => editor.chain().focus().toggleBulletList().run(),
}
for (const [format, toggle] of Object.entries(FORMATS)) {
  const button = $(`[name=${format}]`)
  button.onclick = toggle
  editor.on('transaction', () => button.setAttribute('aria-pressed', `${editor.isActive(format)}`))
}
$<HTMLFieldSetElement>('fieldset').disabled = false

function render() {
  showStatus(room.state, notes.error ?? room.error)
  const isOpening = notes.state === 'loading' && notes.saved === 'edge'
  $('#saved').textContent = isOpening ? 'Opening…' : SAVED[notes.saved]
}
room.on('state', render)
notes.on('state', render)
notes.on('status', render)
showPeopleIn(room)

// The browser asks before it closes a page that has the only copy of an edit.
addEventListener('beforeunload', (event) => {
  if (notes.saved === 'memory') {
    event.preventDefault()
  }
})

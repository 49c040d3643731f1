// A shared rich-text editor. It keeps working offline, and the edge stores the text without being
// able to read it.
import { Editor } from '@tiptap/core'
import Collaboration from '@tiptap/extension-collaboration'
import Caret from '@tiptap/extension-collaboration-caret'
import StarterKit from '@tiptap/starter-kit'
import { connect } from 'waypost'
import { getAwareness, openDocument } from 'waypost/documents'
import {
  $,
  copyLink,
  fail,
  guestName,
  lookOf,
  secretInUrl,
  showPeople,
  showStatus,
} from '../shared/ui.ts'

const SAVED = { memory: 'Saving…', device: 'Saved on this device', edge: 'Saved' }
const password = secretInUrl() // Browsers never send the part after the # to a server.
$('#invite').onclick = copyLink

// Everyone who uses this browser shares this identity. With logins, pass
// `{ name: user.id, secret }` instead.
const connecting = connect('/edge', { identity: 'guest' })

// After a reload, this resolves with the stored text while the client is still starting.
const name = guestName()
const notes = await openDocument(connecting, 'notes', { password, presence: { name } }).catch(fail)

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
  showStatus(notes.state, notes.error)
  showPeople([name, ...notes.peers.map((peer) => peer.presence.name)])
  $('#saved').textContent = SAVED[notes.saved]
}
notes.on('state', render)
notes.on('status', render)
notes.on('join', render)
notes.on('leave', render)
render()

// The browser asks before it closes a page that has the only copy of an edit.
addEventListener('beforeunload', (event) => {
  if (notes.saved === 'memory') {
    event.preventDefault()
  }
})

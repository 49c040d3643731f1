// A shared text editor. It works offline, and the edge cannot read the text.
import { Editor } from '@tiptap/core'
import Collaboration from '@tiptap/extension-collaboration'
import Caret from '@tiptap/extension-collaboration-caret'
import StarterKit from '@tiptap/starter-kit'
import { connect } from 'waypost'
import { openDocument } from 'waypost/documents'

const SAVED = { memory: 'Saving …', device: 'Saved on this device', edge: 'Saved' }
const COLORS = ['#c2255c', '#6741d9', '#1971c2', '#087f5b', '#c2410c']
const guest = Math.floor(Math.random() * 1000)

// The password stands after the # of the link. Browsers send that part to no server.
localStorage.password ??= crypto.randomUUID()
history.replaceState(null, '', location.hash || `#${localStorage.password}`)
window.onhashchange = () => location.reload()

// Everyone who uses this browser shares this identity. With logins, pass `{ name: user.id, secret }` instead.
const waypost = await connect('/edge', { identity: 'guest' })
const notes = await openDocument(waypost, 'notes', { password: location.hash })

const editor = new Editor({
  element: document.querySelector('main'),
  editorProps: { attributes: { role: 'textbox', 'aria-label': 'Notes' } },
  extensions: [
    StarterKit.configure({ undoRedo: false }), // Collaboration has its own undo.
    Collaboration.configure({ document: notes.doc }),
    Caret.configure({ provider: notes, user: { name: `Guest ${guest}`, color: COLORS[guest % 5] } }),
  ],
})

for (const button of document.querySelectorAll('button'))
  button.onclick = () => editor.chain().focus()[button.name]({ level: 2 }).run()

function showStatus() {
  const problem = notes.error ? `. Syncing has a problem (${notes.error.code}).` : ''
  document.querySelector('output').value = SAVED[notes.saved] + problem
}
notes.on('status', showStatus)
showStatus()

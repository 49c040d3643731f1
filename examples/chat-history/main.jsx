// A chat that keeps its last 1,000 messages for people who come late. The edge cannot read them.
// Everybody who has the link can write under any name, and delete the history.
import { createRoot } from 'react-dom/client'
import { connect } from 'waypost'
import { useContent, useDocument } from 'waypost/react'

const MESSAGES_MAX = 1000
// Everyone who uses this browser shares this identity. With logins, pass `{ name: user.id, secret }` instead.
const waypost = connect('/edge', { identity: 'guest' })
localStorage.name ??= `Guest ${Math.floor(Math.random() * 1000)}`

// The password stands after the # of the link. Browsers send that part to no server.
localStorage.password ??= crypto.randomUUID()
history.replaceState(null, '', location.hash || `#${localStorage.password}`)
window.onhashchange = () => location.reload()

function Chat() {
  const [chat, { error }] = useDocument(waypost, 'chat', { password: location.hash })
  const list = chat?.doc.getArray('messages')
  const messages = useContent(chat, () => list.toArray()) ?? []
  const send = (form) => {
    list.push([{ id: crypto.randomUUID(), from: localStorage.name, text: form.get('text') }])
    if (list.length > MESSAGES_MAX) list.delete(0, list.length - MESSAGES_MAX)
  }
  return (
    <main>
      <h1>Chat</h1>
      <p>{error?.message ?? "Everybody who has this page's link can read the last 1,000 messages."}</p>
      <div role="log">
        <ul>
          {messages.map(({ id, from, text }) => (
            <li key={id} className={from === localStorage.name ? 'own' : undefined}>
              <b>{from}</b> {text}
            </li>
          ))}
        </ul>
      </div>
      <form action={send}>
        <input name="text" aria-label="Message" autoComplete="off" required />
        <button type="submit" disabled={!list}>
          Send
        </button>
      </form>
    </main>
  )
}

createRoot(document.body).render(<Chat />)

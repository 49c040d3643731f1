// A chat. Everybody who opens this page is in the same room.
import { useState } from 'react'
import { createRoot } from 'react-dom/client'
import { connect } from 'waypost'
import { useListener, usePeers, useRoom } from 'waypost/react'

const name = `Guest ${Math.floor(Math.random() * 1000)}`
const waypost = connect('/edge')

function Chat() {
  const [room, { error }] = useRoom(waypost, 'lobby', { presence: { name } })
  const chat = room?.channel('chat')
  const others = usePeers(room, (peer) => peer.presence.name)
  const [messages, setMessages] = useState([])
  const add = (text) => setMessages((messages) => [...messages, { id: messages.length, text }])
  useListener(chat, 'message', (text, { from }) => add(`${from.presence.name}: ${text}`))
  const send = (form) => {
    chat.send(form.get('text'))
    add(`${name}: ${form.get('text')}`)
  }
  if (room === undefined) return <p>{error?.message ?? 'Joining the room …'}</p>
  return (
    <>
      <h1>Chat</h1>
      <p>
        Here: <span id="people">{[`${name} (you)`, ...others].join(', ')}</span>
      </p>
      <ul id="messages">
        {messages.map(({ id, text }) => (
          <li key={id}>{text}</li>
        ))}
      </ul>
      <form action={send}>
        <input name="text" aria-label="Message" autoComplete="off" required />
        <button type="submit">Send</button>
      </form>
    </>
  )
}

createRoot(document.body).render(<Chat />)

// A chat in React, with typing indicators. Everyone who opens this page is in the same room.
import { StrictMode, useState } from 'react'
import { createRoot } from 'react-dom/client'
import { connect } from 'waypost'
import { useListener, usePeers, usePresence, useRoom } from 'waypost/react'
import { Avatar, Header } from '../shared/header.tsx'
import { $, guestName, lookOf } from '../shared/ui.ts'

// Declared once, these types flow through the room, its messages and the hooks.
declare module 'waypost' {
  interface Presence {
    name: string
    isTyping: boolean
  }

  interface Channels {
    chat: string
  }
}

interface Message {
  id: string
  name: string
  text: string
  isOwn?: boolean
}

// `npx waypost deploy` writes sw.js, with which the page starts without a network.
if (import.meta.env.PROD) {
  navigator.serviceWorker?.register('/sw.js')
}

const waypost = connect('/edge')
const presence = { name: guestName(), isTyping: false }

function Chat() {
  const [room, status] = useRoom(waypost, 'lobby', { presence })
  const [, updatePresence] = usePresence(room)
  const others = usePeers(room, (peer) => peer.presence)
  const typist = others.find(({ isTyping }) => isTyping)

  const [messages, setMessages] = useState<Message[]>([])
  const add = (message: Message) => setMessages((messages) => [...messages, message])
  const chat = room?.channel('chat')
  useListener(chat, 'message', (text, { id, from }) =>
    add({ id: from.id + id, name: lookOf(from.presence.name).name, text: String(text) }),
  )

  function send(form: FormData) {
    const [id, text] = [`own ${messages.length}`, String(form.get('text'))]
    const label = (name: string) =>
      setMessages((messages) => messages.map((each) => (each.id === id ? { ...each, name } : each)))
    add({ id, name: 'Sending…', text, isOwn: true })
    updatePresence({ isTyping: false })
    chat?.send(text).then(
      () => label('You'),
      (error) => label(`Not confirmed: ${error.message}`),
    )
  }

  return (
    <>
      <Header title="Chat" names={[presence, ...others].map(({ name }) => name)} status={status} />
      <main className="card chat">
        <Messages messages={messages} />
        <small className="typing">{typist && `${lookOf(typist.name).name} is typing…`}</small>
        <form className="row" action={send}>
          <input
            name="text"
            className="grow"
            aria-label="Message"
            placeholder={`Write as ${presence.name}`}
            autoComplete="off"
            maxLength={2000}
            required
            onChange={({ target }) => updatePresence({ isTyping: target.value !== '' })}
          />
          <button type="submit" className="primary" disabled={!chat}>
            Send
          </button>
        </form>
      </main>
    </>
  )
}

function Messages({ messages }: { messages: Message[] }) {
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: keyboard users must be able to scroll the log
    <div className="log" role="log" aria-label="Messages" tabIndex={0}>
      <ul className="stack">
        {messages.map(({ id, name, text, isOwn }) => (
          <li key={id} className={isOwn ? 'message own' : 'message'}>
            <Avatar name={name} />
            <small>{name}</small>
            <p>{text}</p>
          </li>
        ))}
      </ul>
      <div className="empty">
        <h2>Say hello</h2>
        <p>
          Open this page in a second tab. Messages are end-to-end encrypted, and no server stores
          them.
        </p>
      </div>
    </div>
  )
}

createRoot($('#root')).render(
  <StrictMode>
    <Chat />
  </StrictMode>,
)

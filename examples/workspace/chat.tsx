// The team chat. Its history is a shared document, so people who come late see it, and messages
// written offline are sent later. Everyone in the team can edit that document, so the names in it
// are not verified. Those of direct messages are.
import type { Room } from 'waypost'
import type { SharedDocument } from 'waypost/documents'
import {
  type DocumentDetails,
  type HandleStatus,
  useContent,
  usePeers,
  usePresence,
} from 'waypost/react'
import { Composer, Heading, type Message, Messages, Problem } from './components.tsx'
import { type Presence, person } from './team.ts'

const MESSAGES_MAX = 500

export function Chat({
  room,
  chat,
  status,
  me,
}: {
  room: Room<Presence> | undefined
  chat: SharedDocument | undefined
  status: HandleStatus & Partial<DocumentDetails>
  me: string
}) {
  // Messages that were written offline, or before the history arrived, can be anywhere in the
  // array. So we sort them by time.
  const messages = useContent(chat, (doc) =>
    doc
      .getArray<Message>('messages')
      .toArray()
      .sort((a, b) => a.sentAt - b.sentAt),
  )
  const [, updatePresence] = usePresence(room)
  const typist = usePeers(
    room,
    ({ userId, presence }) => presence.isTyping && userId !== me && userId,
  ).find(Boolean)
  const send = (text: string) => {
    updatePresence({ isTyping: false })
    const list = chat?.doc.getArray<Message>('messages')
    list?.push([{ id: crypto.randomUUID(), from: me, text, sentAt: Date.now() }])
    if (list && list.length > MESSAGES_MAX) list.delete(0, list.length - MESSAGES_MAX)
  }
  return (
    <>
      <Heading title="Team chat">
        Everyone in the team can read the last {MESSAGES_MAX} messages.
      </Heading>
      <Problem error={status.error} />
      <Messages
        messages={messages}
        empty={status.synced ? 'No messages yet. Say hello.' : 'Loading…'}
        isShared
      />
      <small className="typing">{typist && `${person(typist).name} is typing…`}</small>
      <Composer
        label="Message the team"
        disabled={!chat || status.state === 'closed'}
        onSend={send}
        onTyping={(isTyping) => updatePresence({ isTyping })}
      />
    </>
  )
}

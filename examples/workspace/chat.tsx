// The team chat. Its history is in the room's document, so people who come late see it, and
// messages written offline are sent later. Everyone in the team can edit that document, so the
// names in it are not verified. Those of direct messages are.
import type { Room } from 'waypost'
import type { SharedDocument } from 'waypost/documents'
import { useContent, usePeers, usePresence } from 'waypost/react'
import { Heading } from './components.tsx'
import { Composer, type Message, Messages } from './posts.tsx'
import { person } from './team.ts'

const MESSAGES_MAX = 500

interface Props {
  room: Room
  /** The room's document. */
  team: SharedDocument
  me: string
}

export function Chat({ room, team, me }: Props) {
  // Messages that were written offline, or before the history arrived, can be anywhere in the
  // array. So we sort them by time.
  const stored = team.doc.getArray<Message>('messages')
  const messages = useContent(team, () => stored.toArray().sort((a, b) => a.sentAt - b.sentAt))

  const [, updatePresence] = usePresence(room)
  const typists = usePeers(room, ({ userId, presence }) => (presence.isTyping ? userId : undefined))
  const typist = typists.find((userId) => userId !== undefined && userId !== me)

  const send = (text: string) => {
    updatePresence({ isTyping: false })
    stored.push([{ id: crypto.randomUUID(), from: me, text, sentAt: Date.now() }])

    if (stored.length > MESSAGES_MAX) {
      stored.delete(0, stored.length - MESSAGES_MAX)
    }
  }

  return (
    <>
      <Heading title="Team chat">
        Everyone in the team can read the last {MESSAGES_MAX} messages.
      </Heading>
      <Messages messages={messages} empty="No messages yet. Say hello." isShared />
      <small className="typing">{typist && `${person(typist).name} is typing…`}</small>
      <Composer
        label="Message the team"
        onSend={send}
        onTyping={(isTyping) => updatePresence({ isTyping })}
      />
    </>
  )
}

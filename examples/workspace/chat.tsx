// The team chat, which is a feed of the team's room. Presence shows who is typing.
import type { Room } from 'waypost'
import { usePeers, usePresence } from 'waypost/react'
import { Heading } from './components.tsx'
import { Messages } from './feed.tsx'
import { person } from './team.ts'

export function Chat({ room, me }: { room: Room; me: string }) {
  const [, updatePresence] = usePresence(room)
  const typists = usePeers(room, ({ userId, presence }) => (presence.isTyping ? userId : undefined))
  const typist = typists.find((userId) => userId !== undefined && userId !== me)

  return (
    <>
      <Heading title="Team chat">Everyone in the team can read the whole history.</Heading>
      <Messages
        parent={room}
        label="Message the team"
        empty="No messages yet. Say hello."
        hasCursors
        onTyping={(isTyping) => updatePresence({ isTyping })}
      >
        <small className="typing">{typist && `${person(typist).name} is typing…`}</small>
      </Messages>
    </>
  )
}

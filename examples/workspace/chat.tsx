// The team chat, which is a feed of the team's room. The page has that room's document open anyway,
// so the feed uses its socket. Presence shows who is typing.
import type { Room } from 'waypost'
import type { SharedDocument } from 'waypost/documents'
import { usePeers, usePresence } from 'waypost/react'
import { Heading } from './components.tsx'
import { Messages } from './feed.tsx'
import { person } from './team.ts'

export function Chat({ room, team, me }: { room: Room; team: SharedDocument; me: string }) {
  const [, updatePresence] = usePresence(room)
  const typists = usePeers(room, ({ userId, presence }) => (presence.isTyping ? userId : undefined))
  const typist = typists.find((userId) => userId !== undefined && userId !== me)

  return (
    <>
      <Heading title="Team chat">Everyone in the team can read the whole history.</Heading>
      <Messages
        parent={team}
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

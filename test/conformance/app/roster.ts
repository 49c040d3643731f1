// A React component that lists the other peers in a room.

import { createElement } from 'react'
import { useAgreement, usePeers, useRoom, WaypostProvider } from '../../../client/react.ts'

export function Roster({ edge, roomName }: { edge: string; roomName: string }) {
  return createElement(WaypostProvider, { edge }, createElement(Names, { roomName }))
}

function Names({ roomName }: { roomName: string }) {
  const room = useRoom(roomName, { presence: { name: 'React' } })
  useAgreement(undefined) // This opens nothing, but shows that the hook can share our React.
  const names = usePeers(room, (peer) => peer.presence.name)
  return createElement('p', null, room.state === 'online' ? `With ${names.join(', ')}` : 'Joining')
}

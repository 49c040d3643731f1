// A React component that lists the other peers in a room.

import { createElement } from 'react'
import type { ReadyWaypost } from '../../../client/index.ts'
import { useAgreement } from '../../../client/react/experimental.ts'
import { usePeers, useRoom } from '../../../client/react.ts'

export function Roster({ waypost, roomName }: { waypost: ReadyWaypost; roomName: string }) {
  const [room] = useRoom(waypost, roomName, { presence: { name: 'React' } })
  useAgreement(undefined) // This opens nothing, but shows that the hook can share our React.
  const names = usePeers(room, (peer) => peer.presence.name)
  return createElement('p', null, room ? `With ${names.join(', ')}` : 'Joining')
}

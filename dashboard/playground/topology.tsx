// The playground's diagram, which shows how Ada, Bob and their guests are connected. The edge is
// not part of it: the two wires that leave at the top lead to the card above, which shows the edge.

import { latency } from '../format.ts'
import type { User } from './device/user.ts'
import type { Stage } from './stage.ts'

/** The places in the diagram. Guests beyond these are only counted. */
const ADA = { name: 'Ada', x: 30, y: 72 }
const BOB = { name: 'Bob', x: 310, y: 72 }
const GUEST_PLACES = [
  { x: 142, y: 140 },
  { x: 198, y: 140 },
  { x: 86, y: 132 },
  { x: 254, y: 132 },
  { x: 30, y: 140 },
  { x: 310, y: 140 },
]

export const reachesEdge = (user: User | undefined) => user?.room.state === 'online'

/** Draws the users and their wires. The stylesheet colours each wire by its `data-wire`. */
export function TopologyDiagram({ stage }: { stage: Stage | undefined }) {
  const { path, label } = describePath(stage)

  // A wire to the edge is idle while Ada and Bob chat over their direct link.
  const edgeWireState = (user: User | undefined) => {
    if (!reachesEdge(user)) {
      return 'cut'
    }

    return path === 'direct' ? 'idle' : 'relay'
  }

  const guests = placeGuests(stage)

  return (
    <svg class="topology" data-path={path} viewBox="0 0 340 176" role="img" aria-label={label}>
      <g class="guest-wires">
        {guests.map(({ key, x, y, wireToAda, wireToBob }) => (
          <g key={key}>
            <path data-wire={wireToAda} d={`M${ADA.x} ${ADA.y} L${x} ${y}`} />
            <path data-wire={wireToBob} d={`M${BOB.x} ${BOB.y} L${x} ${y}`} />
          </g>
        ))}
      </g>
      <path data-wire={edgeWireState(stage?.ada)} d={`M${ADA.x} ${ADA.y} C30 20 85 40 85 0`} />
      <path data-wire={edgeWireState(stage?.bob)} d={`M255 0 C255 40 310 20 ${BOB.x} ${BOB.y}`} />
      <path data-wire={path === 'direct' ? 'direct' : 'cut'} d={`M${ADA.x} ${ADA.y} H${BOB.x}`} />

      <g class="path-label">
        <rect x="100" y="58" width="140" height="28" rx="14" />
        <text x="170" y="72">
          {label}
        </text>
      </g>
      {[ADA, BOB].map(({ name, x, y }) => (
        <g key={name} data-user={name}>
          <circle cx={x} cy={y} r="22" />
          <text x={x} y={y}>
            {name}
          </text>
        </g>
      ))}
      {guests.map(({ key, name, x, y }) => (
        <g key={key} class="guest">
          <circle cx={x} cy={y} r="9" />
          <text x={x} y={y + 21}>
            {name}
          </text>
        </g>
      ))}
    </svg>
  )
}

/** Gives a place to each guest that Ada sees, and finds how it is connected to her and to Bob. */
function placeGuests(stage: Stage | undefined) {
  return GUEST_PLACES.flatMap((place, index) => {
    const guest = stage?.ada.guests[index]
    if (guest === undefined) {
      return []
    }

    const seenByBob = stage?.bob.guests.find(({ key }) => key === guest.key)
    const wireToAda = guest.via ?? 'cut'
    const wireToBob = seenByBob?.via ?? 'cut'
    return [{ key: guest.key, name: guest.name, ...place, wireToAda, wireToBob }]
  })
}

/** Returns the path that a message from Ada to Bob would take now. */
function describePath(stage: Stage | undefined) {
  // Ada's `friend` is Bob, as long as she can reach him in the room.
  const via = stage?.ada.friend?.via
  if (via === undefined) {
    return reachesEdge(stage?.ada)
      ? { path: 'mailbox', label: 'To Bob’s mailbox' }
      : { path: 'none', label: 'No connection' }
  }

  const name = via === 'direct' ? 'Direct' : 'Relayed'
  const roundTripMs = stage?.ada.roundTripMs
  return {
    path: via,
    label: roundTripMs === undefined ? name : `${name} · ${latency(roundTripMs)}`,
  }
}

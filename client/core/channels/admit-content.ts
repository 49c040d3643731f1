// Decides whether a room accepts a stream or a call from an endpoint.

import { lacks } from '../../../protocol/core/room/client/roster.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import type { Fields, Peer } from '../api.ts'
import type { Endpoint } from '../base/endpoint.ts'
import type { Arrival } from './messages.ts'

/** The part of a room's view that knows who is a member. */
export interface MemberGate {
  readonly members: { readonly everyone: readonly Endpoint[] }
  admit(arrival: Arrival): void
}

/** Calls `receive` for a stream or a call once its sender is a member with the right to send. */
export function admitContent(
  room: MemberGate,
  from: Endpoint,
  receive: (peer: Peer<Fields>) => void,
  refuse: Arrival['refuse'],
): void {
  const proceed: Arrival['proceed'] = ({ endpoint, peer }) => {
    if (lacks(endpoint, DENIED.send)) {
      refuse('not-allowed')
    } else if (room.members.everyone.includes(endpoint)) {
      receive(peer as Peer<Fields>)
    } else {
      refuse('not-in-room')
    }
  }

  room.admit({ from, bytes: 0, followsJoin: true, proceed, refuse })
}

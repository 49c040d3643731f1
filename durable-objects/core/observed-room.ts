// Builds the view of a signaling room that features such as monitoring receive.

import type { Connections } from './connections.ts'
import type { ObservedRoom } from './feature.ts'
import type { RoomRights } from './room-rights.ts'

export function createObservedRoom(
  ctx: DurableObjectState,
  env: unknown,
  connections: Connections,
  rights: RoomRights,
): ObservedRoom {
  const { sockets } = connections

  return {
    ctx,
    env,
    network: sockets.network,
    close: (peer, refusal) => sockets.bans.closePeer(peer, refusal),
    banWhere: (isBanned, refusal) => rights.banWhere(isBanned, refusal),
    droppedSocketsOnWake: () => sockets.droppedSocketsOnWake,

    get memberCount() {
      return connections.count
    },
    members: () => connections.all(),
    regionOf: (member) => connections.regionOf(member),
    payerOf: (member) => connections.payerOf(member),
    leaseOf: (member) => connections.leaseOf(member),
    noteOf: (member) => connections.noteOf(member),
    saveNote: (member, note) => connections.saveNote(member, note),
  }
}

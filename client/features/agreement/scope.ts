// An agreement belongs either to one room or to a whole network. A `Scope` hides the differences
// from shared-agreement.ts: the room in which the members meet, and the decisions that the client
// applies by itself. The members of a network meet in a hidden room.

import { roomPasswordKey } from '../../../protocol/core/crypto/room-password.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import { passwordTag } from '../../../protocol/features/agreement/crypto/signatures.ts'
import type { Ledger } from '../../../protocol/features/agreement/ledger.ts'
import { NETWORK_ROOM } from '../../../protocol/features/agreement/settings.ts'
import { lacks } from '../../../protocol/rooms/client/roster.ts'
import { configure } from '../../features/connections/index.ts'
import {
  type Endpoint,
  type FeatureHost,
  getEdges,
  meet,
  type RoomHandleAccess,
  requireSubtle,
} from '../../host/index.ts'
import type { Decision } from './api.ts'
import { isPeerList } from './keys.ts'

/** The room in which the members meet. */
export interface Scope {
  readonly name: string
  /** Derived from the room's password, and safe to show to the edge. Empty without a password. */
  readonly passwordTag: string
  endpoints(): readonly Endpoint[]
  /** Throws if this user has read-only access. */
  assertMaySend(): void
  /**
   * In a room, this hides banned peers. In a network, it adopts the new list of supernodes, the
   * peers that are preferred as hubs.
   */
  applyDecision(decision: Decision, ledger: Ledger): void
}

export async function createRoomScope(host: FeatureHost, room: RoomHandleAccess): Promise<Scope> {
  const { name, password } = room

  return {
    name,
    passwordTag: password === undefined ? '' : await derivePasswordTag(host, name, password),
    endpoints: () => room.members,
    assertMaySend: room.requireSend,
    applyDecision({ key }, ledger) {
      // A ban names either a peer id or a user id.
      const isBanned = (id: string | undefined) => id !== undefined && ledger.isBanned(id)

      if (key.startsWith('ban/')) {
        room.exclude((peer) => isBanned(peer.id) || isBanned(peer.access?.userId))
      }
    },
  }
}

/** Returns a value that is the same for all members who know the room's password. */
async function derivePasswordTag(
  { suite, self }: FeatureHost,
  room: string,
  password: string,
): Promise<string> {
  const key = await roomPasswordKey(
    requireSubtle('agreement passwords'),
    password,
    self.network,
    room,
  )
  return passwordTag(suite.hash, key)
}

/** Joins the network's hidden room, and stays in it until `closed` aborts. */
export function joinNetworkScope(host: FeatureHost, closed: AbortSignal): Scope {
  closed.throwIfAborted()

  // The client remembers if it was refused access. The user may have signed in since, so we let it
  // try again.
  getEdges(host).forgetRefusal()

  const hiddenRoom = meet(host, NETWORK_ROOM)
  closed.addEventListener('abort', () => hiddenRoom.leave())

  return {
    name: NETWORK_ROOM,
    passwordTag: '',
    endpoints: () => hiddenRoom.members,
    assertMaySend() {}, // The edge never makes a read-only user a member.
    applyDecision({ key, value }) {
      // The list is validated, because a modified client may have proposed an invalid one. With a
      // valid list, `configure` can fail only if its code cannot be loaded.
      if (key === 'supernodes') {
        configure(host.waypost, { supernodes: isPeerList(value) ? value : [] }).catch(
          host.report.failure('applying the supernodes'),
        )
      }
    },
  }
}

/** Users without the `send` right receive the decisions, but do not vote. */
export function endpointsWithSendRight(scope: Scope): readonly Endpoint[] {
  const isReadOnly = (endpoint: Endpoint) => lacks(endpoint, DENIED.send)
  return scope.endpoints().filter((endpoint) => !isReadOnly(endpoint))
}

// An agreement belongs either to one room or to a whole network. A `Scope` hides the differences
// from open-agreement.ts: the room in which the members meet, and the decisions that the client
// applies by itself. The members of a network meet in a hidden room.

import type { Ledger } from '../../protocol/agreement/ledger.ts'
import { NETWORK_ROOM } from '../../protocol/agreement/settings.ts'
import { lacks } from '../../protocol/core/room/client/roster.ts'
import { DENIED } from '../../protocol/core/wire/frame-registry.ts'
import { configure } from '../connections/index.ts'
import { type ApplicationRoom, type Endpoint, type FeatureHost, meet } from '../core/index.ts'
import { getEdges } from '../core/internals.ts'
import type { Decision } from './api.ts'
import { isPeerList } from './keys.ts'

/** The room in which the members meet. */
export interface Scope {
  readonly name: string
  /** Derived from the room's password, and safe to show to the edge. Empty without a password. */
  readonly passwordTag: string
  endpoints(): readonly Endpoint[]
  /**
   * Throws if this user has read-only access. A network's agreement needs no such check, because
   * the edge never makes a read-only user a member.
   */
  requireSend?(): void
  /**
   * In a room, this hides banned peers. In a network, it adopts the new list of supernodes, the
   * peers that are preferred as hubs.
   */
  applyDecision(decision: Decision, ledger: Ledger): void
  /** Called when the agreement has closed. */
  release?(): void
}

export function roomScope(room: ApplicationRoom): Omit<Scope, 'passwordTag'> {
  return {
    name: room.name,
    endpoints: () => room.members,
    requireSend: room.requireSend,
    applyDecision({ key }, ledger) {
      // A ban names either a peer id or a user id.
      if (key.startsWith('ban/')) {
        room.exclude(
          (peer) => ledger.isBanned(peer.id) || ledger.isBanned(peer.access?.userId ?? peer.id),
        )
      }
    },
  }
}

export function networkScope(host: FeatureHost): Omit<Scope, 'passwordTag'> {
  // The client remembers if it was refused access. The user may have signed in since, so we let it
  // try again.
  getEdges(host).forgetRefusal()

  // Joining needs no timeout of its own, because `openAgreement` has one.
  const room = meet(host, NETWORK_ROOM)
  return {
    name: NETWORK_ROOM,
    endpoints: () => room.members,
    applyDecision({ key, value }) {
      // The list is validated, because a modified client may have proposed an invalid one. With a
      // valid list, `configure` can fail only if its code cannot be loaded.
      if (key === 'supernodes') {
        configure(host.waypost, { supernodes: isPeerList(value) ? value : [] }).catch(
          host.report.failure('applying the supernodes'),
        )
      }
    },
    release: () => room.leave(),
  }
}

/** Users without the `send` right receive the decisions, but do not vote. */
export function endpointsWithSendRight(scope: Scope): readonly Endpoint[] {
  return scope.endpoints().filter((endpoint) => !lacks(endpoint, DENIED.send))
}

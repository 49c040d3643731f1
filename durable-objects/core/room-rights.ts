// Tells the members of a signaling room (signaling-room.ts) about each other's rights, and bans
// those who have lost their access. The members enforce the rights themselves, because the edge
// cannot read their messages. A member's rights come from its *lease*, which only an edge with
// access control issues.

import type { RevokedUser } from '../../protocol/core/access/grant.ts'
import type { Lease } from '../../protocol/core/access/lease.ts'
import { parseJsonFields } from '../../protocol/core/base/json.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import type { RoomInput } from '../../protocol/core/room/server/host-interface.ts'
import type { Member } from '../../protocol/core/room/server/member.ts'
import { DENIED } from '../../protocol/core/wire/frame-registry.ts'
import { tryDecode } from '../../protocol/core/wire/frames.ts'
import { type Connection, type Connections, encodeAccessFrame } from './connections.ts'
import type { BanTest, Refusal } from './feature.ts'
import type { FrameBatcher } from './frame-batcher.ts'

/** Both a lease and an `access` frame hold the user's id and claims as JSON. */
function extractUserId(userJson: string): unknown {
  return parseJsonFields(userJson)?.userId
}

export class RoomRights {
  readonly #connections: Connections
  readonly #batcher: FrameBatcher
  readonly #dispatch: (input: RoomInput) => void

  /** `dispatch` passes an input to the room's state machine. */
  constructor(
    connections: Connections,
    batcher: FrameBatcher,
    dispatch: (input: RoomInput) => void,
  ) {
    this.#connections = connections
    this.#batcher = batcher
    this.#dispatch = dispatch
  }

  /**
   * Sends a new member's rights to the existing members, and sends the existing members' rights to
   * the new member. It runs inside the join's batch of frames, ahead of the announcement and the
   * roster.
   */
  announceJoiner(joiner: Connection, lease: Lease): void {
    this.#batcher.broadcast(encodeAccessFrame(joiner.member, lease), { except: joiner })

    for (const member of this.#connections.all()) {
      const memberLease = this.#connections.leaseOf(member)
      if (memberLease !== undefined) {
        this.#batcher.send(joiner, encodeAccessFrame(member, memberLease))
      }
    }
  }

  /** Tells everyone that a renewal has changed a member's rights. This is a batch of its own. */
  applyChange(connection: Connection, lease: Lease, previous: Lease): void {
    this.#batcher.begin(Date.now())
    this.#batcher.broadcast(encodeAccessFrame(connection.member, lease))
    this.#batcher.end()

    // The right to send decides a member's rank in the choice of a host. With its old term, a
    // promoted member would outrank the current host, so we make it reconnect, which keeps its
    // membership and gives it a new term (protocol/core/room/host-election.ts).
    const changedRights = lease.denied ^ previous.denied
    if ((changedRights & DENIED.send) !== 0) {
      this.#connections.sockets.close(connection.socket, 'lease-ended')
    }
  }

  /** Bans the matching members, both the connected ones and those that have no socket right now. */
  banWhere(isBanned: BanTest, refusal: Refusal): void {
    const connected: Member[] = [...this.#connections.all()]
    for (const member of connected) {
      if (isBanned(member.peer, this.#connections.leaseOf(member))) {
        this.#connections.sockets.bans.closePeer(member.peer, refusal)
      }
    }

    this.#banAbsentWhere(isBanned)
  }

  /**
   * After a revocation, bans the user's members that have no socket right now. Otherwise a revoked
   * device could drop its socket to avoid the check, and keep its links and its key.
   */
  banAbsentDevices({ userId, peerIds }: RevokedUser): void {
    this.#banAbsentWhere((peer, rights) => {
      const isRevokedPeer = peerIds.includes(peerIdText(peer))
      return isRevokedPeer || (rights !== undefined && extractUserId(rights.user) === userId)
    })
  }

  /**
   * Bans the matching members that have no socket. Such a member has no lease, so the test is given
   * the member's last `access` frame, which describes the same user.
   */
  #banAbsentWhere(isBanned: BanTest): void {
    // The machine applies this input only to members without a socket.
    this.#dispatch({
      kind: 'banWhere',
      isBanned: (peer, access) => {
        const frame = tryDecode(access)
        return isBanned(peer, frame?.kind === 'access' ? frame : undefined)
      },
    })
  }
}

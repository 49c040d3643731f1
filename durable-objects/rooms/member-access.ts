// Applies access control to the members that a room has admitted. It hands them their passes,
// announces their rights, and removes those that are banned or revoked.
//
// A member's rights come from its lease. The members enforce each other's rights themselves,
// because the edge cannot read their messages.

import type { Lease } from '../../protocol/core/access/lease.ts'
import type { RevokedUser } from '../../protocol/core/access/revocation.ts'
import type { PassSecrets } from '../../protocol/core/admission/pass-secret.ts'
import { parseJsonFields } from '../../protocol/core/base/formats/parsing.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { DENIED } from '../../protocol/core/wire/frame-registry.ts'
import { encode, tryDecode } from '../../protocol/core/wire/frames.ts'
import type { RoomEffect, RoomInput } from '../../protocol/rooms/server/host-interface.ts'
import type { Member } from '../../protocol/rooms/server/member.ts'
import { NEW_PASS_HEADER } from '../../protocol/rooms/upgrade-headers.ts'
import type { BanTest, Refusal } from '../core/feature.ts'
import { renewedPassFrame } from '../core/pass-renewal.ts'
import type { SocketRequest } from '../core/sockets/upgrade.ts'
import { type Connection, type Connections, encodeAccessFrame } from './connections.ts'
import type { FrameBatcher } from './frame-batcher.ts'

export class MemberAccess {
  readonly #secrets: PassSecrets
  readonly #connections: Connections
  readonly #batcher: FrameBatcher
  readonly #dispatch: (input: RoomInput) => void

  /** `dispatch` passes an input to the room's machine. */
  constructor(
    secrets: PassSecrets,
    connections: Connections,
    batcher: FrameBatcher,
    dispatch: (input: RoomInput) => void,
  ) {
    this.#secrets = secrets
    this.#connections = connections
    this.#batcher = batcher
    this.#dispatch = dispatch
  }

  // ---- passes and rights

  /**
   * Sends a new member any pass that the Worker has just issued, and exchanges its rights with the
   * others. It runs inside the join's batch of frames, ahead of the announcement and the roster.
   */
  introduce(joiner: Connection, { headers, lease }: SocketRequest): void {
    const pass = headers.get(NEW_PASS_HEADER)
    if (pass !== null) {
      this.#batcher.send(joiner, encode({ kind: 'pass', pass }))
    }

    if (lease === undefined) {
      return
    }

    this.#batcher.broadcast(encodeAccessFrame(joiner.member, lease), { except: joiner })

    for (const member of this.#connections.all()) {
      const memberLease = this.#connections.leaseOf(member)
      if (memberLease !== undefined) {
        this.#batcher.send(joiner, encodeAccessFrame(member, memberLease))
      }
    }
  }

  async renewPass(member: Member): Promise<void> {
    const passFrame = await renewedPassFrame(this.#secrets, this.#connections.sockets, member.peer)

    // The member may have left while the pass was being signed.
    const connection = this.#connections.connectionOf(member)
    if (passFrame === undefined || connection === undefined) {
      return
    }

    this.#batcher.begin(Date.now())
    this.#batcher.send(connection, passFrame)
    this.#batcher.end()
  }

  /** Tells everyone that a renewal has changed a member's rights. This is a batch of its own. */
  announceRights(connection: Connection, lease: Lease, previous: Lease): void {
    this.#batcher.begin(Date.now())
    this.#batcher.broadcast(encodeAccessFrame(connection.member, lease))
    this.#batcher.end()

    // The right to send decides a member's rank in the choice of a host. With its old term, a
    // promoted member would outrank the current host, so we make it reconnect, which keeps its
    // membership and gives it a new term (protocol/rooms/host-election.ts).
    const changedRights = lease.denied ^ previous.denied
    if ((changedRights & DENIED.send) !== 0) {
      this.#connections.sockets.close(connection.socket, 'lease-ended')
    }
  }

  // ---- bans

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

  /** The ban policy judges a member's message by the effects that it has had. */
  reportConduct(member: Member, effects: readonly RoomEffect[]): void {
    const { bans } = this.#connections.sockets
    const { policy } = bans

    for (const effect of effects) {
      // A frame that we cannot decode may come from a page that is newer than this edge.
      if (effect.kind === 'drop' && effect.reason !== 'malformed') {
        policy.onDropped(member.peer, effect.reason, this.#connections.payerOf(member))
      }

      if (effect.kind === 'remove' && effect.code === 'flooding') {
        policy.onDropped(member.peer, effect.code, this.#connections.payerOf(member))
      }
    }

    const isActive = effects.some(
      ({ kind }) => kind === 'send' || kind === 'sendAll' || kind === 'drop',
    )
    const connection = isActive ? this.#connections.connectionOf(member) : undefined
    if (connection !== undefined) {
      bans.noteActive(connection.socket)
    }
  }
}

/** Both a lease and an `access` frame hold the user's id and claims as JSON. */
function extractUserId(userJson: string): unknown {
  return parseJsonFields(userJson)?.userId
}

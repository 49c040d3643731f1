// The interface between the room's machine (machine.ts) and its host, which is the Durable Object
// or a test. The host owns the sockets and the storage, feeds inputs to the machine, and performs
// its effects. README.md defines the terms.

import type { DropReason } from '../../core/base/drops.ts'
import type { RefusalCode } from '../../core/wire/frame-registry.ts'
import type { JoinFrame } from '../../core/wire/frames.ts'
import type { Endpoint, Member } from './member.ts'

/** The connected members. Only the host adds and removes them, when it performs effects. */
export interface MemberDirectory {
  readonly count: number
  at(address: number): Member | undefined
  /** The peer's connections: one for each of its tabs and devices. */
  ofPeer(peer: Uint8Array): readonly Member[]
  /** A slot is reused after its member has left. */
  isSlotTaken(slot: number): boolean
  all(): Iterable<Member>
  /** When the member last pinged. Joining counts as a ping. */
  lastPingMs(member: Member): number
  /** When the host must next be woken, because a lease ends or it has to look for bans. */
  accessCheckAtMs(): number
  /** Bytes sent to the member that it has not yet reported as read. */
  unreadBytes(member: Member): number
  /** On a closed edge, the `access` frame with the member's rights. Otherwise empty. */
  getAccessFrame(member: Member): Uint8Array
  /** False if the member's lease lacks the right to send. */
  maySend(member: Member): boolean
  /** The hash of the member's IP address. Empty if there is no limit per IP address. */
  getIpHash(member: Member): string
  /** Reads the stored rows, which hold the members that have no socket. */
  loadAbsent(): Member[]
}

/** The IP address that a join comes from. */
export interface IpAllowance {
  readonly hash: string
  /**
   * How many more members this IP address may have: its limit, minus the sockets that it has open.
   */
  readonly remainingMembers: number
}

export type RoomInput =
  /** A socket requests to join. The Worker has already verified who it is. */
  | { readonly kind: 'join'; readonly join: JoinFrame; readonly source?: IpAllowance | undefined }
  /** A member sent a binary message. The machine may write into `bytes`. */
  | { readonly kind: 'message'; readonly from: Member; readonly bytes: Uint8Array }
  /** A member sent a text message, which the protocol does not allow. */
  | { readonly kind: 'text'; readonly from: Member; readonly length: number }
  /** A member's socket closed with this WebSocket close code. */
  | { readonly kind: 'socketClosed'; readonly member: Member; readonly code: number }
  /** A peer was banned. Each of its sockets gets an `evict` input of its own. */
  | { readonly kind: 'ban'; readonly peer: Uint8Array }
  /**
   * Bans the peers that `isBanned` selects among the reconnecting members and those that have just
   * left. `access` is the last frame with the endpoint's rights, or empty.
   */
  | { readonly kind: 'banWhere'; isBanned(peer: Uint8Array, access: Uint8Array): boolean }
  /** The Worker has refused an endpoint that tried to reconnect. */
  | { readonly kind: 'reconnectRefused'; readonly endpoint: Endpoint }
  /** A member has more than `UNREAD_BYTES_CEILING` unread bytes. */
  | { readonly kind: 'slowReader'; readonly member: Member }
  /**
   * Asks the room to remove a member, usually as `revoked`. The member is sent `code` and
   * `retryAfterMs` in a refusal frame, where 0 means that there is no time to retry at.
   */
  | {
      readonly kind: 'evict'
      readonly member: Member
      readonly code: RefusalCode
      readonly retryAfterMs: number
    }
  /** A member's lease has a new end. */
  | { readonly kind: 'leaseRenewed' }
  /** The time of a `setAlarm` effect has come. */
  | { readonly kind: 'alarm' }

export type RoomEffect =
  /**
   * Make the joining socket the member's connection. If the member already has a socket, close the
   * old one.
   */
  | { readonly kind: 'accept'; readonly member: Member }
  /** Send the joining socket a refusal, then close it. */
  | { readonly kind: 'refuseJoin'; readonly code: RefusalCode; readonly detail?: string }
  | { readonly kind: 'send'; readonly to: Member; readonly frame: Uint8Array }
  /**
   * Send the frame to all other members. If `lossy` is set, skip those that have too many unread
   * bytes.
   */
  | {
      readonly kind: 'sendAll'
      readonly except: Member | undefined
      readonly frame: Uint8Array
      readonly lossy: boolean
    }
  /** Remove the member's socket. With a `code`, send a refusal and close the socket. */
  | ({
      readonly kind: 'remove'
      readonly member: Member
      readonly reason: RemovalReason
    } & RemovalNotice)
  /** The member has reported that it has read this many more bytes. */
  | { readonly kind: 'reduceUnread'; readonly member: Member; readonly bytes: number }
  /** Find out whether this peer is banned, and report a `ban` if so. */
  | { readonly kind: 'checkBan'; readonly peer: Uint8Array }
  /** Send the member a new pass. */
  | { readonly kind: 'renewPass'; readonly member: Member }
  /** Pass the message to the feature that it names (protocol/core/wire/feature-message.ts). */
  | {
      readonly kind: 'featureMessage'
      readonly from: Member
      readonly message: Uint8Array
    }
  /** Write the member's record to its socket attachment. */
  | { readonly kind: 'save'; readonly member: Member }
  /** Store the record of a member that has no socket, or replace it. */
  | { readonly kind: 'putRow'; readonly member: Member; readonly record: Uint8Array }
  | { readonly kind: 'deleteRow'; readonly address: number }
  | { readonly kind: 'setAlarm'; readonly atMs: number }
  /** Count dropped input in the metrics. */
  | { readonly kind: 'drop'; readonly reason: DropReason; readonly times?: number }

/** Why a socket is removed. The first two end the membership. After the others, it can resume. */
export type RemovalReason =
  /** The client left deliberately. */
  | 'closed'
  /** The member was banned, or has lost its access. */
  | 'revoked'
  /** The socket broke, or the member's lease ran out. */
  | 'lost'
  /** The member stopped pinging, although its socket seemed open. */
  | 'vanished'
  /** The member flooded the room, or read too slowly. */
  | 'expelled'

/** The refusal sent to a member before its socket closes. */
export interface RemovalNotice {
  readonly code?: RefusalCode
  readonly retryAfterMs?: number
}

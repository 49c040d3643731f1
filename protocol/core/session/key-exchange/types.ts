// The inputs and effects of the key exchange. machine.ts explains how they fit together.

import type { DropReason } from '../../base/drops.ts'
import type { PathName } from '../../base/traffic.ts'
import type { MessageType } from '../handshake/header.ts'
import type { Role } from '../handshake/session.ts'
import type { HandshakeLoad } from './handshake-load.ts'

/**
 * The result of a task. The host keeps each task's keys and state, and the machine knows only its
 * number.
 */
export type TaskResult =
  /**
   * A message (M1, M2 or a join) that must be sent repeatedly until it is answered. `isSent` means
   * that the room already delivered the message when we joined.
   */
  | { readonly kind: 'send'; readonly bytes: Uint8Array; readonly isSent?: boolean }
  /** A reply to resend, because the peer repeated its own message. */
  | { readonly kind: 'repeat'; readonly bytes: Uint8Array }
  /** The handshake has succeeded. For the initiator, `reply` is M3. */
  | { readonly kind: 'established'; readonly role: Role; readonly reply: Uint8Array | undefined }
  | { readonly kind: 'joined'; readonly number: number; readonly reply: Uint8Array | undefined }
  | { readonly kind: 'drop'; readonly reason: DropReason }
  /** The platform's cryptography failed, or all path numbers are used. */
  | { readonly kind: 'impossible' }

export type KeyExchangeInput =
  /** The host has something to send to the peer. */
  | { readonly kind: 'wanted' }
  /**
   * The host numbers the paths, and never reuses a number. All paths through one room share a
   * `load`.
   */
  | {
      readonly kind: 'pathUp'
      readonly path: number
      readonly via: PathName
      readonly load?: HandshakeLoad | undefined
    }
  | { readonly kind: 'pathDown'; readonly path: number }
  | {
      readonly kind: 'message'
      readonly path: number
      readonly type: MessageType
      readonly bytes: Uint8Array
    }
  | { readonly kind: 'result'; readonly task: number; readonly result: TaskResult }
  /** The first record of this session on this path was decrypted. */
  | { readonly kind: 'received'; readonly session: number; readonly path: number }
  /** An ordered channel delivered a record that is invalid or out of sequence. */
  | { readonly kind: 'broken'; readonly path: number }
  /**
   * The peer has not acknowledged anything for a long time, so it may be unable to decrypt our
   * records.
   */
  | { readonly kind: 'unanswered' }
  | { readonly kind: 'wake' }

export type KeyExchangeEffect =
  /** Start a task: a handshake as its initiator or responder, or the joining of a path. */
  | {
      readonly kind: 'begin'
      readonly task: number
      readonly as: 'dial' | 'answer'
      readonly path: number
    }
  | {
      readonly kind: 'begin'
      readonly task: number
      readonly as: 'join' | 'accept'
      readonly path: number
      readonly session: number
    }
  | { readonly kind: 'feed'; readonly task: number; readonly bytes: Uint8Array }
  | { readonly kind: 'end'; readonly task: number }
  | { readonly kind: 'transmit'; readonly path: number; readonly bytes: Uint8Array }
  /** Erase this session. A session has the same number as the task that established it. */
  | { readonly kind: 'retire'; readonly session: number }
  /** From now on, records on this path belong to this session and use this path number. */
  | {
      readonly kind: 'attach'
      readonly session: number
      readonly path: number
      readonly number: number
    }
  /**
   * Records may now be sent on this path. If `first` is set, send a record immediately so that the
   * peer can open its side too.
   */
  | {
      readonly kind: 'open'
      readonly path: number
      readonly first: boolean
      /** How long the peer took to answer, if a handshake in a large room has opened this path. */
      readonly roundTripMs?: number | undefined
    }
  | { readonly kind: 'detach'; readonly path: number }
  /** The path is unusable. If it is a direct connection, it must be set up again. */
  | { readonly kind: 'giveUp'; readonly path: number }
  | { readonly kind: 'drop'; readonly reason: DropReason }

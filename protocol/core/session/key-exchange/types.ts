// The inputs and effects of the key exchange (machine.ts), which gives two peers shared keys. The
// machine only decides. Its *host* does the cryptography and the sending.
//
//   path     one route between the peers: through a room (a relay), or a direct connection
//   session  the keys that one handshake has produced; M1, M2 and M3 are the handshake's messages
//   join     a short exchange that extends a session to another path
//   task     one side of a handshake or of a join, which the host runs
//   record   a message that is encrypted with a session's keys
//
// The fields `path`, `session` and `task` are local ids, which the peer never sees.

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
  /**
   * A join has succeeded. `pathNumber` is the number that both peers now use to derive the path's
   * keys. If the peer began the join, `reply` is our answer to it.
   */
  | { readonly kind: 'joined'; readonly pathNumber: number; readonly reply: Uint8Array | undefined }
  /** The task has rejected the message that it was given. */
  | { readonly kind: 'drop'; readonly reason: DropReason }
  /** The platform's cryptography failed, or all path numbers are used. */
  | { readonly kind: 'impossible' }

export type KeyExchangeInput =
  /** The host has something to send to the peer, so it needs a path with keys. */
  | { readonly kind: 'wanted' }
  /**
   * A new path is available. The host chooses its id, and never reuses one. All paths through one
   * room share a `load`, which estimates how long handshakes queue there.
   */
  | {
      readonly kind: 'pathUp'
      readonly path: number
      readonly via: PathName
      readonly load?: HandshakeLoad | undefined
    }
  /** A path has closed. */
  | { readonly kind: 'pathDown'; readonly path: number }
  /** The peer has sent a message of a handshake or a join. */
  | {
      readonly kind: 'message'
      readonly path: number
      readonly type: MessageType
      readonly bytes: Uint8Array
    }
  /** A task has produced its first message, or has handled one from the peer. */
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
  /** The time in `wakeAtMs` has come. */
  | { readonly kind: 'wake' }

export type KeyExchangeEffect =
  /** Start a handshake task. `dial` is the initiator's side, and `answer` the responder's. */
  | {
      readonly kind: 'begin'
      readonly task: number
      readonly as: 'dial' | 'answer'
      readonly path: number
    }
  /** Start a task that adds a path to a session. `join` asks for that, and `accept` answers. */
  | {
      readonly kind: 'begin'
      readonly task: number
      readonly as: 'join' | 'accept'
      readonly path: number
      readonly session: number
    }
  /** Pass the peer's message to a task, and report the outcome as a `result` input. */
  | { readonly kind: 'feed'; readonly task: number; readonly bytes: Uint8Array }
  /** The task is no longer needed, so release it. */
  | { readonly kind: 'end'; readonly task: number }
  /** Send a message of a handshake or a join to the peer. */
  | { readonly kind: 'transmit'; readonly path: number; readonly bytes: Uint8Array }
  /**
   * Erase this session, which has been replaced. Its id is that of the task that established it.
   */
  | { readonly kind: 'retire'; readonly session: number }
  /** From now on, records on this path use the keys that this session has for `pathNumber`. */
  | {
      readonly kind: 'attach'
      readonly session: number
      readonly path: number
      readonly pathNumber: number
    }
  /**
   * Records may now be sent on this path. If `sendsFirst` is set, send a record immediately so that
   * the peer can open its side too.
   */
  | {
      readonly kind: 'open'
      readonly path: number
      readonly sendsFirst: boolean
      /** How long the peer took to answer, if a handshake in a large room has opened this path. */
      readonly roundTripMs?: number | undefined
    }
  /** The path no longer has keys, so stop sending records on it. */
  | { readonly kind: 'detach'; readonly path: number }
  /** The path is unusable. If it is a direct connection, it must be set up again. */
  | { readonly kind: 'giveUp'; readonly path: number }
  /** Count a message that was ignored. */
  | { readonly kind: 'drop'; readonly reason: DropReason }

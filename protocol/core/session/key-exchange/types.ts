// Inputs and effects of the key exchange machine.

import type { PathName } from '../../base/path.ts'
import type { HandshakeDrop } from '../handshake/drops.ts'
import type { MessageType } from '../handshake/layout.ts'
import type { Role } from '../handshake/session.ts'

export interface KeyExchangeConfig {
  /** Of two handshakes that both sides start at once, ours goes on. True on exactly one side. */
  readonly wins: boolean
}

/** The result of a task. A task is one part of a handshake, with its keys and its state. */
export type TaskResult =
  /** A message to send, and to send again while no answer comes: M1, M2 or a join. `isSent`: the peer got it with our hello. */
  | { readonly kind: 'send'; readonly bytes: Uint8Array; readonly isSent?: boolean }
  /** The same message again, because the peer repeated its own. */
  | { readonly kind: 'repeat'; readonly bytes: Uint8Array }
  /** The initiator's reply is M3. */
  | { readonly kind: 'established'; readonly role: Role; readonly reply: Uint8Array | undefined }
  | { readonly kind: 'joined'; readonly number: number; readonly reply: Uint8Array | undefined }
  | { readonly kind: 'drop'; readonly reason: HandshakeDrop }
  /** The platform's cryptography failed, or all path numbers are used. */
  | { readonly kind: 'impossible' }

export type KeyExchangeInput =
  /** There is something to send to the peer. */
  | { readonly kind: 'wanted' }
  /** Paths are numbered by the host. A number is never used again. */
  | { readonly kind: 'pathUp'; readonly path: number; readonly via: PathName }
  | { readonly kind: 'pathDown'; readonly path: number }
  | {
      readonly kind: 'message'
      readonly path: number
      readonly type: MessageType
      readonly bytes: Uint8Array
    }
  | { readonly kind: 'result'; readonly task: number; readonly result: TaskResult }
  /** A record was opened: the first of this session on this path. */
  | { readonly kind: 'heard'; readonly session: number; readonly path: number }
  /** An ordered channel brought something that is not its next record. */
  | { readonly kind: 'broken'; readonly path: number }
  /** The peer has acknowledged nothing for long. It may be unable to open our records. */
  | { readonly kind: 'unanswered' }
  | { readonly kind: 'wake' }

export type KeyExchangeEffect =
  /** Start a task: a handshake as its initiator or responder, or the joining of a path. */
  | { readonly kind: 'begin'; readonly task: number; readonly as: 'dial' | 'answer'; readonly path: number }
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
  /** Erase this session. A session has the number of the task that made it. */
  | { readonly kind: 'retire'; readonly session: number }
  /** Records on this path belong to this session from now on, under this number. */
  | { readonly kind: 'attach'; readonly session: number; readonly path: number; readonly number: number }
  /** Records may be sent on this path. `first`: send one at once, so that the peer may send too. */
  | { readonly kind: 'open'; readonly path: number; readonly first: boolean }
  | { readonly kind: 'detach'; readonly path: number }
  /** The path is of no use. A direct connection must be made again. */
  | { readonly kind: 'giveUp'; readonly path: number }
  | { readonly kind: 'drop'; readonly reason: HandshakeDrop }

// The inputs and effects of the key exchange (machine.ts), which gives two peers shared keys. The
// machine only decides. Its host does the cryptography and the sending.
//
// A *path* is one route between the peers: through a room, or a direct connection. A handshake,
// with the messages M1, M2 and M3, establishes the keys of a *session* on one path. A short
// exchange called a *join* extends them to another. The host runs our side of each as a task.
//
// `pathId`, `sessionId` and `taskId` are local, and the peer never sees them.

import type { DropReason } from '../../base/drops.ts'
import type { PathName } from '../../base/traffic.ts'
import type { MessageType } from '../handshake/header.ts'
import type { Role } from '../handshake/session.ts'
import type { HandshakeLoad } from './handshake-load.ts'

/** What a task does. */
export type TaskGoal =
  /** Start a handshake, or answer the peer's. */
  | { readonly kind: 'dial' | 'answer' }
  /** Request a join for this session, or accept the peer's. */
  | { readonly kind: 'join' | 'accept'; readonly sessionId: number }

export type TaskResult =
  /** Our M1, M2 or join request, which the machine repeats until it is answered. */
  | {
      readonly kind: 'send'
      readonly bytes: Uint8Array
      /** True for an M1 that the edge has already passed to the peer when we entered its room. */
      readonly wasSentAsHello?: boolean
    }
  /** The peer has repeated its message, so it needs our reply once more. */
  | { readonly kind: 'resendReply'; readonly reply: Uint8Array }
  /** The handshake has succeeded. Only the initiator has a `reply`, which is M3. */
  | { readonly kind: 'established'; readonly role: Role; readonly reply?: Uint8Array | undefined }
  /**
   * A join has succeeded. Both peers now know the path as `pathNumber`, and derive its keys from
   * that. Only the side that accepts the join has a `reply`.
   */
  | {
      readonly kind: 'joined'
      readonly pathNumber: number
      readonly reply?: Uint8Array | undefined
    }
  /** The task has rejected the message that it was given. */
  | { readonly kind: 'drop'; readonly reason: DropReason }
  /** The task cannot go on, because the platform's cryptography failed or path numbers ran out. */
  | { readonly kind: 'failed' }

export type KeyExchangeInput =
  /** The host has something to send to the peer, so it needs a path with keys. */
  | { readonly kind: 'keysWanted' }
  /**
   * A new path is available, and has no keys yet. The host never reuses a `pathId`. All paths
   * through one room share a `load`, which estimates how long handshakes queue there.
   */
  | {
      readonly kind: 'pathAdded'
      readonly pathId: number
      readonly via: PathName
      readonly load?: HandshakeLoad | undefined
    }
  | { readonly kind: 'pathRemoved'; readonly pathId: number }
  /** An ordered channel of the path has delivered data that is invalid or out of sequence. */
  | { readonly kind: 'pathBroken'; readonly pathId: number }
  /** The peer has sent a message of a handshake or a join. */
  | {
      readonly kind: 'message'
      readonly pathId: number
      readonly type: MessageType
      readonly bytes: Uint8Array
    }
  /** A task has produced its first message, or has handled one from the peer. */
  | { readonly kind: 'result'; readonly taskId: number; readonly result: TaskResult }
  /** The host has decrypted the first record (encrypted packet) of this session on this path. */
  | { readonly kind: 'firstRecord'; readonly sessionId: number; readonly pathId: number }
  /** The peer has acknowledged nothing for a long time, so it may be unable to decrypt our data. */
  | { readonly kind: 'unanswered' }
  /** The time that the machine has requested with its `wakeAtMs` has come. */
  | { readonly kind: 'wake' }

/** Start a task on this path. Report each message that it produces as a `result` input. */
export interface BeginTaskEffect {
  readonly kind: 'beginTask'
  readonly taskId: number
  readonly pathId: number
  readonly goal: TaskGoal
}

/** Records may now be sent on this path. */
export interface OpenPathEffect {
  readonly kind: 'open'
  readonly pathId: number
  /** If true, send a record immediately, so that the peer can open its side too. */
  readonly sendsFirst: boolean
  /** How long the peer took to answer, if a handshake in a large room has opened this path. */
  readonly roundTripMs?: number | undefined
}

/** The effects that concern one path. */
export type PathEffect =
  | BeginTaskEffect
  /** Send a message of a handshake or a join to the peer. */
  | { readonly kind: 'transmit'; readonly pathId: number; readonly bytes: Uint8Array }
  /** From now on, the path uses the keys that this session has for `pathNumber`. */
  | {
      readonly kind: 'attach'
      readonly sessionId: number
      readonly pathId: number
      readonly pathNumber: number
    }
  | OpenPathEffect
  /** The path no longer has keys, so stop sending records on it. */
  | { readonly kind: 'detach'; readonly pathId: number }
  /** The path is unusable. If it is a direct connection, it must be set up again. */
  | { readonly kind: 'giveUp'; readonly pathId: number }

export type KeyExchangeEffect =
  | PathEffect
  /** Pass the peer's message to a task, and report the outcome as a `result` input. */
  | { readonly kind: 'passToTask'; readonly taskId: number; readonly bytes: Uint8Array }
  /** The task is no longer needed, so release it. */
  | { readonly kind: 'endTask'; readonly taskId: number }
  /** This session has been replaced. Its id is that of the task that established it. */
  | { readonly kind: 'eraseSession'; readonly sessionId: number }
  /** The peer's answer is late, so we are repeating a message. The peer may have frozen. */
  | { readonly kind: 'overdue' }
  /** Count a message that was ignored. */
  | { readonly kind: 'drop'; readonly reason: DropReason }

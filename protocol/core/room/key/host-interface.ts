// The inputs and effects of the machine behind a room's key (machine.ts).
//
// To *seal* a frame is to encrypt and sign it, and to *open* it is the reverse. The machine's
// *host* (client/core/room/key-session.ts) does both, and looks up each key with `keyToSeal` or
// `keyToOpen`. It gives each look-up a `token`, which comes back with the result.
//
// Members announce each fresh key with an `EpochRecord` in the room's log, and then fetch it from
// each other with a `KeyRequest`.

import type { DropReason } from '../../base/drops.ts'
import type { Random } from '../../base/machine-interface.ts'
import type { EpochRecord } from './crypto/frame-cipher.ts'
import type { FrameKey } from './crypto/schedule.ts'
import type { ServerEffect } from './key-server.ts'
import type { MemberEntry } from './members.ts'
import type { KeyAnswer, KeyRequest } from './messages.ts'
import type { Continuity, FrameKind, KeyFailure, LogPosition, MemberHash } from './types.ts'
import type { WaitingFrame } from './waiting-frames.ts'

export interface SendingRule {
  /** True if the frame must wait for a key that no former member holds. */
  readonly withoutFormerMembers: boolean
}

/** A look-up of the key with which to seal one of our frames. */
export interface SealRequest extends SendingRule {
  readonly token: number
  readonly frameKind: FrameKind
}

/** A member has left. If it `isRevoked`, we at once stop sending under any key that it holds. */
export interface LeftInput {
  readonly kind: 'left'
  readonly member: MemberHash
  readonly isRevoked: boolean
  readonly atMs: number
}

/** Our socket has joined or rejoined the room, and all members have been reported. */
export interface EnteredInput {
  readonly kind: 'entered'
  readonly self: MemberEntry
  /** Whether we have missed entries of the room's log while we were away. */
  readonly continuity: Continuity
  readonly atMs: number
}

/** An epoch record with a valid signature. Records must arrive in the order of the log. */
export interface RecordInput {
  readonly kind: 'record'
  readonly sender: MemberHash
  readonly record: EpochRecord
  readonly position: LogPosition
}

/**
 * Inputs can reach the machine late, because it starts only once we are in the room. Those that
 * begin a deadline therefore say in `atMs` when the event really happened.
 */
export type RoomKeyInput =
  /** A member has joined, or its entry has changed. */
  | { readonly kind: 'memberChanged'; readonly entry: MemberEntry }
  | LeftInput
  | EnteredInput
  /** Someone who is no longer in the room has been banned or revoked. */
  | { readonly kind: 'outsiderRevoked' }
  /** Our socket is lost. */
  | { readonly kind: 'interrupted'; readonly atMs: number }
  | RecordInput
  /** The log has accepted a record that we appended. Each one must be reported, however late. */
  | { readonly kind: 'ownRecord'; readonly record: EpochRecord; readonly position: LogPosition }
  /** Looks up the key of a received frame. The result is `openWith`. */
  | ({ readonly kind: 'keyToOpen' } & WaitingFrame)
  /** Looks up a key for a frame that we want to send. The result is `sealWith`. */
  | ({ readonly kind: 'keyToSeal' } & SealRequest)
  | { readonly kind: 'cancelSeal'; readonly token: number }
  /** A peer asks us for a key. `endpoint` is the identity that its link has authenticated. */
  | {
      readonly kind: 'request'
      readonly endpoint: string
      readonly message: KeyRequest
    }
  /** A member has answered our key request. */
  | { readonly kind: 'answer'; readonly from: MemberHash; readonly message: KeyAnswer }
  /** A member's link has acknowledged our request, or has failed. */
  | {
      readonly kind: 'requestSettled'
      readonly to: MemberHash
      /** The id of the key that we asked for, or `CURRENT` (messages.ts) for the current one. */
      readonly wanted: string
      readonly isDelivered: boolean
    }
  /** The result of `measure`. */
  | { readonly kind: 'measured'; readonly operationMs: number }
  | { readonly kind: 'wake' }
  /** We are leaving the room. The machine erases all keys, and ignores further inputs. */
  | { readonly kind: 'close' }

/** The host must read a key's secret at once, because a later input may erase it. */
export type RoomKeyEffect =
  | ServerEffect
  /** Send a key request over the link to a member, and report `requestSettled`. */
  | { readonly kind: 'sendRequest'; readonly to: MemberHash; readonly message: KeyRequest }
  /** Sign the record of our new epoch, and append it to the log. */
  | { readonly kind: 'appendRecord'; readonly record: EpochRecord }
  /** The key of a received frame, or why there is none. Only the first one for a token counts. */
  | { readonly kind: 'openWith'; readonly token: number; readonly result: FrameKey | KeyFailure }
  | {
      readonly kind: 'sealWith'
      readonly token: number
      /** Undefined for an unreliable frame that cannot be sent now. */
      readonly key: FrameKey | undefined
      /**
       * The last join or record that we have seen in the log. It goes into the frame's header, so
       * that a newcomer can tell whether the frame was sealed before we saw it join.
       */
      readonly seen: LogPosition
    }
  /** Seal our presence with a newer key, so that newcomers need no old key to read it. */
  | { readonly kind: 'resealPresence' }
  /**
   * Time one cryptographic operation, and report the result as `measured`. On an overloaded device,
   * the machine waits longer for other members.
   */
  | { readonly kind: 'measure' }
  | { readonly kind: 'drop'; readonly reason: DropReason }

export interface RoomKeyOptions {
  /** Identifies the room and its network, and binds the keys to them. See `roomTag`. */
  readonly tag: Uint8Array
  readonly selfHash: MemberHash
  readonly random: Random
  /** Returns 32 bytes from a cryptographic source. */
  randomSecret(): Uint8Array
}

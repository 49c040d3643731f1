// One socket of a document, as log-server.ts sees it. The Durable Object implements all of this
// interface. The simulator has no storage budgets and no logins, and leaves out the optional parts.
//
// The edge stores a document as a *log* of encrypted entries. A *slot* is a member's place in the
// document's signed list of members, the *roster*.

import type { Amount } from '../../protocol/core/edge/budget/machine.ts'
import type { Payer } from '../../protocol/core/edge/budget/payer.ts'
import { DENIED, type RefusalCode } from '../../protocol/core/wire/frame-registry.ts'
import type { Sender } from '../../protocol/documents/frames.ts'
import type { RosterSlot } from '../../protocol/documents/roster-slot.ts'

/** The state of a socket that survives hibernation. */
export interface SocketRecord {
  /** A random number that names this socket in the frames that the others get. */
  readonly address: number
  /** The document's id. */
  readonly id: Uint8Array
  /** The number of the socket's slot, once it has sent a valid request to read the log. */
  slot?: number | undefined
  /**
   * True if we push each new entry to the socket. That starts when it has read the whole log, and
   * stops whenever it falls behind.
   */
  getsNewEntries?: boolean
  /**
   * True if the socket gets the frames that are not stored, such as who has joined or left. That
   * starts when it has first read the whole log, and continues even if it falls behind.
   */
  getsLiveFrames?: boolean
  /** True if this socket uploaded the roster's first entry, to create or restore the document. */
  hasUploadedFirstEntry?: boolean
}

/**
 * Whether a socket's user may use an identity's key.
 * - `usable`: the key belongs to this user, or to no user.
 * - `foreign`: it belongs to another user.
 * - `exposed`: it belongs to another user, who has replaced it or has removed a device that holds
 *   it. It may therefore have been stolen.
 */
export type KeyStatus = 'usable' | 'foreign' | 'exposed'

/** Who has made a request, whether it came over a socket or over HTTP. */
export interface Caller {
  /** The peer id with which the caller has authenticated to the edge. */
  peerId?(): Uint8Array | undefined
  /** Checks in the user directory whose identity has this peer id. */
  lookUpKeyStatus?(peerId: Uint8Array): Promise<KeyStatus>
}

/** The daily storage budget that a socket's writes count against. */
export interface StorageBudget {
  /**
   * Rejects with `quota` if the budget is used up. The *reserve* is an extra budget for recovering
   * from a theft.
   */
  pay(amount: Amount, options?: { readonly mayUseReserve: boolean }): Promise<void>
  /** Gives back bytes that the document no longer occupies. */
  refund(bytes: number): void
  /** The account that this budget belongs to. */
  payer(): Payer
}

export interface LogClient extends Caller {
  readonly record: SocketRecord
  /** Stores the changes to `record`. */
  save(): void
  send(frame: Uint8Array): void
  close(refusal: RefusalCode): void
  /** The peer and the user that the other members see. */
  sender(): Sender
  /** The rights that the user's token lacks, as bits of `DENIED`. */
  deniedRights(): number
  /** Resolves to false, and closes the socket, if its user may have lost access. */
  confirmAccess?(): Promise<boolean>
  budget?: StorageBudget
}

export function hasRight(client: LogClient, right: 'send' | 'presence'): boolean {
  return (client.deniedRights() & DENIED[right]) === 0
}

/**
 * In a room's document, all writers share one *group* slot and its key, and all readers another.
 * Returns true if the client's slot does not match its token. For example, a user who has lost the
 * right to send may still have the writers' key.
 */
export function hasWrongRole(client: LogClient, { isGroup, role }: RosterSlot): boolean {
  if (!isGroup) {
    return false
  }

  const isWritersSlot = role === 'write'
  const tokenAllowsWriting = hasRight(client, 'send')
  return isWritersSlot !== tokenAllowsWriting
}

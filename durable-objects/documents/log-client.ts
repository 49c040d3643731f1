// One socket of a document, as log-server.ts sees it. document-log.ts implements this interface for
// a real WebSocket.

import type { Amount } from '../../protocol/core/edge/budget/machine.ts'
import type { Payer } from '../../protocol/core/edge/budget/payer.ts'
import type { RefusalCode } from '../../protocol/core/wire/frame-registry.ts'
import type { Sender } from '../../protocol/documents/frames.ts'

/**
 * Whether the caller's user may use an identity's key.
 * - `usable`: the key belongs to this user, or to no user.
 * - `foreign`: it belongs to another user.
 * - `exposed`: it belongs to another user, who has replaced it or has removed a device that holds
 *   it. It may therefore have been stolen.
 */
export type KeyStatus = 'usable' | 'foreign' | 'exposed'

/** Whoever has made a request, over a socket or over HTTP. */
export interface LogCaller {
  /** The peer id with which the caller has authenticated to the edge. */
  peerId(): Uint8Array
  /** Checks in the user directory whose identity has this peer id. */
  lookUpKeyStatus(peerId: Uint8Array): Promise<KeyStatus>
}

/** The state of a socket that survives hibernation. */
export interface SocketRecord {
  /** A random number that names this socket in the frames that the others get. */
  readonly address: number
  /** The document's id. */
  readonly id: Uint8Array
  /** The number of the socket's slot, once it has sent a valid request to read the log. */
  slot?: number | undefined
  /** True while the socket is up to date with the log, so that we push each new entry to it. */
  getsNewEntries?: boolean
  /**
   * True while the socket takes part in the relay of presence and of edits that are not stored yet.
   * It joins when it is first up to date, and stays even if it falls behind with the log.
   */
  getsLiveFrames?: boolean
  /** True if this socket uploaded the roster's first entry, to create or restore the document. */
  hasUploadedFirstEntry?: boolean
}

/** The daily storage budget that a socket's writes count against. */
interface StorageBudget {
  /**
   * Rejects with `quota` if the budget is used up. A write that revokes somebody's access may
   * also use an extra budget, the reserve.
   */
  pay(amount: Amount, options?: { readonly mayUseReserve: boolean }): Promise<void>
  /** Gives back bytes that the document no longer occupies. */
  refund(bytes: number): void
  /** The account that this budget belongs to. */
  payer(): Payer
}

export interface LogClient extends LogCaller {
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
  confirmAccess(): Promise<boolean>
  budget: StorageBudget
}

// One socket of a document, as log-server.ts sees it. socket-client.ts implements this interface
// for a real WebSocket, and the simulator has its own implementation.
//
// The edge stores a document as a *log* of encrypted entries. A *slot* is a member's place in the
// document's signed list of members, the *roster*.

import type { Amount } from '../../protocol/core/edge/budget/machine.ts'
import type { Payer } from '../../protocol/core/edge/budget/payer.ts'
import { DENIED, type RefusalCode } from '../../protocol/core/wire/frame-registry.ts'
import type { Sender } from '../../protocol/documents/frames.ts'
import type { LogCaller } from './log-caller.ts'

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
export interface StorageBudget {
  /**
   * Rejects with `quota` if the budget is used up. A write that revokes somebody's access may
   * also use an extra budget, the *reserve*.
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

export function hasRight(client: LogClient, right: 'send' | 'presence'): boolean {
  return (client.deniedRights() & DENIED[right]) === 0
}

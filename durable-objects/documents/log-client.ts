// One socket of a document, as log-server.ts sees it. The Durable Object implements this interface,
// and so does the simulator, which leaves out the optional parts.
//
// The edge stores a document as a *log* of encrypted entries. A *slot* is a member's place in the
// document's signed list of members, the *roster*.

import type { Payer } from '../../protocol/core/edge/budget/budget.ts'
import type { Amount } from '../../protocol/core/edge/budget/machine.ts'
import { DENIED, type RefusalCode } from '../../protocol/core/wire/frame-registry.ts'
import type { Sender } from '../../protocol/documents/frames.ts'
import type { RosterSlot } from '../../protocol/documents/roster-slot.ts'

/** The state of a socket that survives hibernation. */
export interface SocketRecord {
  /** A random number that names this socket in the frames that the others get. */
  readonly address: number
  /** The document's id. */
  readonly id: Uint8Array
  /** The socket's slot in the roster, once it has sent a valid request to read the log. */
  slot?: number | undefined
  /** Set when the socket has read the whole log, and cleared whenever it must read again. */
  getsNewEntries?: boolean
  /** Set when the socket has first read the whole log, and cleared only if it loses access. */
  getsLiveFrames?: boolean
  /** Such a socket may be restoring a document that the edge has lost. */
  hasUploadedFirstEntry?: boolean
}

/**
 * Whether a socket's user may use an identity's key.
 * - `usable`: the key belongs to this user, or to no user.
 * - `foreign`: it belongs to another user.
 * - `exposed`: it belongs to another user, who has replaced it or has removed a device that holds
 *   it. It may therefore have been stolen.
 */
export type KeyStanding = 'usable' | 'foreign' | 'exposed'

export interface LogClient {
  readonly record: SocketRecord
  /** The rights that the user's token lacks, as bits of `DENIED`. */
  denied(): number
  send(frame: Uint8Array): void
  /** Stores the changes to `record`. */
  save(): void
  close(refusal: RefusalCode): void
  /** Charges a write to the client's storage budget. Rejects if the budget is used up. */
  pay?(amount: Amount, options?: { readonly mayUseReserve: boolean }): Promise<void>
  /** Resolves to false, and closes the socket, if its user may have lost access. */
  confirmAccess?(): Promise<boolean>
  checkKeyStanding?(id: Uint8Array): Promise<KeyStanding>
  /** The account whose storage budget this socket's writes count against. */
  payer?(): Payer
  /** The peer id with which the socket has authenticated to the edge. */
  peer?(): Uint8Array | undefined
  /** The peer and the user that the other members see. */
  sender(): Sender
  /** Credits the storage budget with bytes that the log no longer occupies. */
  release?(bytes: number): void
}

/** What we know about a request that may not have come over a socket. */
export type Caller = Pick<LogClient, 'peer' | 'checkKeyStanding'>

export function lacksRight(client: LogClient, right: 'send' | 'presence'): boolean {
  return (client.denied() & DENIED[right]) !== 0
}

/**
 * In a room's document, all writers share one slot and its key, and all readers another. The user's
 * token decides which key a client gets. Returns true if the client has used a key that does not
 * match its token, such as one stored before its rights changed. It must then ask for the other.
 */
export function hasWrongRole(client: LogClient, { isGroup, role }: RosterSlot): boolean {
  const maySend = !lacksRight(client, 'send')
  return isGroup === true && maySend !== (role === 'write')
}

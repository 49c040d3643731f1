// Types of the mailbox machine: inputs, effects, and the stores it uses.

import type { Priority } from '../../core/base/priority-queue.ts'
import type { MailRefusal } from '../frame-types.ts'
import type { MailCounts } from './counters.ts'

/** A contact has an access key of the owner. A stranger has no key, and needs proof of work. */
export type SenderKind = 'contact' | 'stranger'

/** The metadata of a stored envelope. The machine keeps it in memory. */
export interface EnvelopeHead {
  /** The sequence number, higher than that of every stored envelope. Numbers of deleted envelopes may be used again. */
  readonly seq: number
  /** SHA-256(envelope)[0..16). */
  readonly id: Uint8Array
  readonly priority: Priority
  readonly sender: SenderKind
  /** A hash of a stranger's network address, 1 to 65,535. Absent if addresses are not limited. */
  readonly source?: number | undefined
  readonly bytes: number
  /** When it was stored, in hours since 1970. */
  readonly hour: number
  readonly expiresAtMs: number
}

export interface StoredEnvelope extends EnvelopeHead {
  readonly envelope: Uint8Array
}

/**
 * Stores envelopes: in SQLite at the edge, in memory in tests. The methods are synchronous, so no other code runs in between. Each call
 * succeeds completely, or throws and changes nothing. All implementations pass test/mail/mailbox/store-compliance.ts.
 */
export interface EnvelopeStore {
  /** Returns the metadata of all envelopes, ordered by `seq`. The machine calls it once, in its constructor. */
  heads(): Iterable<EnvelopeHead>
  insert(envelopes: readonly StoredEnvelope[]): void
  /** Deletes envelopes, and replaces the stored counts. */
  remove(heads: readonly EnvelopeHead[], counts: MailCounts): void
  /** Returns the stored counts, or undefined before the first deletion. */
  counts(): MailCounts | undefined
  envelope(head: EnvelopeHead): Uint8Array | undefined
}

/** Stores the access rules and the prekeys of an owner. Each call succeeds completely, or throws and changes nothing. */
export interface OwnerStore {
  /** True if the owner has ever opened the mailbox. Reading this writes nothing. */
  readonly opened: boolean
  open(): void
  access(): AccessRules
  setAccess(rules: AccessRules): void
  /** Returns the signed part of the newest publication, or undefined before the first. */
  prekeyHead(): Uint8Array | undefined
  /** Replaces the signed part. Keeps the one-time prekeys of the previous publication, and deletes older ones. */
  publish(head: Uint8Array, oneTime: readonly OneTimePrekey[]): void
  /**
   * Deletes the oldest one-time prekey and returns it, with the signed part of its publication. So each is given out once. Returns
   * undefined if all are used up.
   */
  drawOneTime(): { readonly head: Uint8Array; readonly oneTime: Uint8Array } | undefined
  readonly oneTimeLeft: number
}

export const ACCESS_KEY_BYTES = 32

export interface AccessRules {
  /** Each has `ACCESS_KEY_BYTES` bytes. */
  readonly keys: readonly Uint8Array[]
  readonly strangers: boolean
}

export interface OneTimePrekey {
  readonly id: number
  /** The key and its path to the signed root (prekey-publication.ts). */
  readonly bytes: Uint8Array
}

/** An envelope to store. Its proof is valid. `Origin` says where the host sends the answer. */
export interface Put<Origin> {
  readonly origin: Origin
  readonly id: Uint8Array
  readonly sender: SenderKind
  readonly source?: number | undefined
  readonly priority: Priority
  readonly ttlMs: number
  readonly envelope: Uint8Array
}

export type PutOutcome =
  | { readonly ok: true; readonly known: boolean; readonly expiresAtMs: number }
  | { readonly ok: false; readonly reason: MailRefusal; readonly retryAfterMs: number }

/** The limit for envelopes in flight to the owner: pushed, but not acknowledged. */
export interface Window {
  readonly envelopes: number
  readonly bytes: number
}

export type MailboxInput<Origin> =
  /** Puts that arrived together. Their envelopes are stored in one transaction. */
  | { readonly kind: 'puts'; readonly puts: readonly Put<Origin>[] }
  /** The owner connected. This ends an earlier connection of the owner. */
  | { readonly kind: 'hello'; readonly window: Window; readonly cursor: Uint8Array | undefined }
  /** The object woke up, and the owner's socket is still open. `state` is from the last `remember`. */
  | { readonly kind: 'resumed'; readonly state: Uint8Array }
  | { readonly kind: 'ack'; readonly ids: readonly Uint8Array[] }
  | { readonly kind: 'ownerGone' }
  | { readonly kind: 'wake' }

export type MailboxEffect<Origin> =
  | { readonly kind: 'answer'; readonly to: Origin; readonly outcome: PutOutcome }
  /** Number of envelopes that `ack` deleted. Missing if the store failed. */
  | { readonly kind: 'taken'; readonly envelopes: number }
  /** Send the envelope to the owner. After a reconnect, the owner can send the cursor in `hello` to continue here. */
  | { readonly kind: 'push'; readonly stored: StoredEnvelope; readonly cursor: Uint8Array }
  /** Save the state with the owner's socket, for `resumed`. It has less than 100 bytes. */
  | { readonly kind: 'remember'; readonly state: Uint8Array }
  /** Log an error of the store. The machine has already handled it. */
  | { readonly kind: 'storeFailed'; readonly doing: 'insert' | 'remove' | 'read'; readonly error: unknown }

export interface Page {
  readonly envelopes: readonly StoredEnvelope[]
  readonly cursor: Uint8Array
  readonly more: boolean
}

export interface PrekeyDraw {
  /** As in `EnvelopeHead`. */
  readonly source: number | undefined
  /** The challenge for which the request has a valid proof of work. */
  readonly challenge: string | undefined
}

export interface PrekeyDrawResult {
  readonly head?: Uint8Array | undefined
  readonly oneTime?: Uint8Array | undefined
  /** A request with a new proof of work may get a one-time prekey. */
  readonly proofOfWorkNeeded?: boolean
}

// The inputs and effects of the mailbox machine, and the store that it uses.

import type { Priority } from '../../core/base/containers/priority-queue.ts'
import type { Metrics } from '../../core/edge/metrics.ts'
import type { MailRefusal } from '../put-request.ts'

/**
 * A contact is logged in, or has one of the owner's access keys. Anyone else is a stranger, and
 * must provide a proof of work.
 */
export type SenderKind = 'contact' | 'stranger'

/** The metadata of a stored envelope. The machine keeps it in memory. */
export interface EnvelopeEntry {
  /**
   * The sequence number, which is higher than that of every envelope already stored. Numbers of
   * deleted envelopes may be reused after a restart.
   */
  readonly seq: number
  /** SHA-256(envelope)[0..16). */
  readonly id: Uint8Array
  readonly priority: Priority
  readonly sender: SenderKind
  /**
   * Tells users apart, and strangers by their network address (crypto/put-proof.ts). It is absent
   * for the contacts of an open edge, and for strangers if the edge applies no limits per address.
   */
  readonly source?: number | undefined
  readonly bytes: number
  /**
   * When the mailbox stored the envelope. If the sender's key has been replaced since, this shows
   * the owner whether the envelope was sent before that.
   */
  readonly storedAtMs: number
  readonly expiresAtMs: number
}

export interface StoredEnvelope extends EnvelopeEntry {
  readonly envelope: Uint8Array
}

/**
 * Stores envelopes, in SQLite at the edge and in memory in tests. Every method is synchronous and
 * atomic: it either succeeds completely, or throws and changes nothing. Implementations must pass
 * test/mail/mailbox/store-compliance.ts.
 */
export interface EnvelopeStore {
  /**
   * Returns the metadata of all envelopes, ordered by `seq`. The machine calls it once, before any
   * other method.
   */
  load(): Iterable<EnvelopeEntry>
  insert(envelope: StoredEnvelope): void
  /**
   * Deletes envelopes, and saves the mailbox's event counts (deliveries, refusals and so on). The
   * counts are saved only here, where they can share a row write with the deletion.
   */
  remove(entries: readonly EnvelopeEntry[], counts: Metrics): void
  /** Returns the saved event counts, or undefined before the first deletion. */
  counts(): Metrics | undefined
  envelope(entry: EnvelopeEntry): Uint8Array | undefined
}

/** What the Worker knows about the request that has brought a batch of puts. */
export interface PutContext {
  /** A hash of the edge's origin and the network, to which a proof of work is bound. */
  readonly audience: Uint8Array
  /** A keyed hash of the sender's network address, if the edge applies limits per address. */
  readonly addressHash?: string | undefined
  /** Set if the sender is a logged-in user, or the application's server. */
  readonly userSource?: number | undefined
}

/** A request to store an envelope. The sender's proof has already been verified. */
export interface Put {
  readonly id: Uint8Array
  readonly sender: SenderKind
  /** As in `EnvelopeEntry`. */
  readonly source?: number | undefined
  readonly priority: Priority
  readonly ttlMs: number
  readonly envelope: Uint8Array
}

interface Stored {
  /** True if the mailbox already had the envelope, so that the put was a duplicate. */
  readonly known: boolean
  readonly expiresAtMs: number
}

export interface Refused {
  readonly ok: false
  readonly reason: MailRefusal
  readonly retryAfterMs: number
}

/** The result for a single envelope. */
export type StoreOutcome = (Stored & { readonly ok: true }) | Refused

/** Tells the sender of a batch that the envelope with this id is stored. */
export interface Confirmation extends Stored {
  readonly id: Uint8Array
}

/** The result for a batch: the leading envelopes that are stored, or the refusal of the first. */
export type BatchOutcome = { readonly ok: true; readonly stored: readonly Confirmation[] } | Refused

export interface Amount {
  readonly envelopes: number
  readonly bytes: number
}

/** Limits the envelopes that have been sent to the owner but not yet acknowledged. */
export type Window = Amount

export type MailboxInput =
  | { readonly kind: 'put'; readonly put: Put }
  /** The owner has connected. This replaces any earlier connection. */
  | {
      readonly kind: 'ownerConnected'
      readonly window: Window
      readonly cursor: Uint8Array | undefined
    }
  /**
   * The object woke from hibernation with the owner's socket still open. `state` comes from the
   * last `save` effect.
   */
  | { readonly kind: 'ownerRestored'; readonly state: Uint8Array }
  /** The owner has stored these envelopes, so they can be deleted. */
  | { readonly kind: 'ack'; readonly ids: readonly Uint8Array[] }
  | { readonly kind: 'ownerLeft' }
  | { readonly kind: 'wake' }

export type MailboxEffect =
  /** The result of a `put` input. */
  | { readonly kind: 'outcome'; readonly outcome: StoreOutcome }
  /** How many envelopes an `ack` deleted. Not emitted if the store failed. */
  | { readonly kind: 'deleted'; readonly envelopes: number }
  /**
   * Send the envelope to the owner. After a reconnect, the owner can send the cursor in `hello` to
   * resume after this envelope.
   */
  | { readonly kind: 'deliver'; readonly stored: StoredEnvelope; readonly cursor: Uint8Array }
  /**
   * Save the state with the owner's socket, for `ownerRestored`. It is smaller than 100 bytes.
   */
  | { readonly kind: 'save'; readonly state: Uint8Array }
  /** Report a storage error. The machine has already handled it. */
  | {
      readonly kind: 'storeFailed'
      readonly doing: 'insert' | 'remove' | 'read'
      readonly error: unknown
    }

/** Some envelopes, for an owner that reads its mailbox over HTTP instead of a socket. */
export interface Page {
  readonly envelopes: readonly StoredEnvelope[]
  readonly cursor: Uint8Array
  /** True if further envelopes follow the cursor. */
  readonly more: boolean
}

// Types of the mailbox machine: inputs, effects, and the stores it uses.
//
// The device that owns a mailbox uploads a *publication* of prekeys, the public keys with which
// senders start encrypted sessions. A sender can *draw* a one-time prekey from it, and *put* an
// envelope into the mailbox.

import type { Priority } from '../../core/base/priority-queue.ts'
import type { Metrics } from '../../core/edge/metrics.ts'
import type { MailRefusal } from '../frames.ts'

/**
 * A contact has one of the owner's access keys. A stranger has none, and must provide a proof of
 * work.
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
   * A hash of a stranger's network address, from 1 to 65,535. It is absent if the edge does not
   * apply limits per address.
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
  entries(): Iterable<EnvelopeEntry>
  insert(envelope: StoredEnvelope): void
  /** Deletes envelopes, and replaces the stored counts. */
  remove(entries: readonly EnvelopeEntry[], counts: Metrics): void
  /** Returns the stored counts, or undefined before the first deletion. */
  counts(): Metrics | undefined
  envelope(entry: EnvelopeEntry): Uint8Array | undefined
}

/**
 * Stores an owner's access rules and prekeys. Every method either succeeds completely, or throws
 * and changes nothing.
 */
export interface OwnerStore {
  /** True if the owner has ever opened the mailbox. Reading this writes nothing. */
  readonly opened: boolean
  open(): void
  access(): AccessRules
  setAccess(rules: AccessRules): void
  /**
   * Returns the signed part of the newest publication, or undefined if nothing has been published.
   */
  prekeyHead(): Uint8Array | undefined
  /**
   * Stores a publication and clears the recorded draws. Earlier publications are deleted, but the
   * most recent of them is retained if `keepsPrevious` is set.
   */
  publish(head: Uint8Array, oneTime: readonly Uint8Array[], keepsPrevious: boolean): void
  /** Returns the requests that have received a one-time prekey since the last publication. */
  draws(): readonly PrekeyDraw[]
  /**
   * Removes the oldest one-time prekey, records the draw, and returns the prekey with the signed
   * part of its publication. Returns undefined if none are left.
   */
  drawOneTime(
    draw: PrekeyDraw,
  ): { readonly head: Uint8Array; readonly oneTime: Uint8Array } | undefined
  readonly oneTimeLeft: number
}

export interface AccessRules {
  /** The access keys that identify contacts. Each is `ACCESS_KEY_BYTES` long. */
  readonly keys: readonly Uint8Array[]
  /** Whether senders without an access key may write, with a proof of work. */
  readonly strangers: boolean
}

/** What the Worker knows about the origin of a batch of puts. */
export interface PutOrigin {
  /** A hash of the edge's origin and the network, to which a proof of work is bound. */
  readonly audience: Uint8Array
  /** A keyed hash of the sender's network address, if the edge applies limits per address. */
  readonly address?: string | undefined
  /** True if the sender is the application's server. */
  readonly isBackend?: boolean
}

/** A request to store an envelope. The sender's proof has already been verified. */
export interface Put {
  readonly id: Uint8Array
  readonly sender: SenderKind
  readonly source?: number | undefined
  readonly priority: Priority
  readonly ttlMs: number
  readonly envelope: Uint8Array
}

/** An envelope is `known` if the mailbox already had it. */
export type PutOutcome =
  | { readonly ok: true; readonly known: boolean; readonly expiresAtMs: number }
  | { readonly ok: false; readonly reason: MailRefusal; readonly retryAfterMs: number }

export type Refused = Extract<PutOutcome, { ok: false }>

/** Confirms that an envelope is stored. It is `known` if the mailbox already had it. */
export interface Confirmation {
  readonly id: Uint8Array
  readonly known: boolean
  readonly expiresAtMs: number
}

/**
 * What a mailbox object returns for a batch: the leading envelopes that it has stored, or the
 * refusal of the first one.
 */
export type PutResult = { readonly ok: true; readonly stored: readonly Confirmation[] } | Refused

export interface Amount {
  readonly envelopes: number
  readonly bytes: number
}

/** Limits the envelopes that have been pushed to the owner but not yet acknowledged. */
export type Window = Amount

export type MailboxInput =
  | { readonly kind: 'put'; readonly put: Put }
  /** The owner has connected. This replaces any earlier connection. */
  | { readonly kind: 'hello'; readonly window: Window; readonly cursor: Uint8Array | undefined }
  /**
   * The object woke from hibernation with the owner's socket still open. `state` comes from the
   * last `save` effect.
   */
  | { readonly kind: 'resumed'; readonly state: Uint8Array }
  /** The owner has stored these envelopes, so they can be deleted. */
  | { readonly kind: 'ack'; readonly ids: readonly Uint8Array[] }
  | { readonly kind: 'ownerLeft' }
  | { readonly kind: 'wake' }

export type MailboxEffect =
  /** The result of a `put` input. */
  | { readonly kind: 'outcome'; readonly outcome: PutOutcome }
  /** How many envelopes an `ack` deleted. Not emitted if the store failed. */
  | { readonly kind: 'deleted'; readonly envelopes: number }
  /**
   * Send the envelope to the owner. After a reconnect, the owner can send the cursor in `hello` to
   * resume after this envelope.
   */
  | { readonly kind: 'push'; readonly stored: StoredEnvelope; readonly cursor: Uint8Array }
  /**
   * Save the state with the owner's socket, for the `resumed` input. It is smaller than 100 bytes.
   */
  | { readonly kind: 'save'; readonly state: Uint8Array }
  /** Report a storage error. The machine has already handled it. */
  | {
      readonly kind: 'storeFailed'
      readonly doing: 'insert' | 'remove' | 'read'
      readonly error: unknown
    }

export interface Page {
  readonly envelopes: readonly StoredEnvelope[]
  readonly cursor: Uint8Array
  /** True if further envelopes follow the cursor. */
  readonly more: boolean
}

/** A sender's request for a one-time prekey. */
export interface PrekeyDraw {
  /** The hash of the sender's network address, as in `EnvelopeEntry`. */
  readonly source: number | undefined
  /** The challenge for which the request has a valid proof of work, if any. */
  readonly challenge: string | undefined
}

export interface PrekeyDrawResult {
  /** The signed part of the publication. It is missing if the owner has published nothing. */
  readonly head?: Uint8Array | undefined
  readonly oneTime?: Uint8Array | undefined
  /** True if repeating the request with a proof of work may yield a one-time prekey. */
  readonly proofOfWorkNeeded?: boolean
}

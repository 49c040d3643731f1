// The reasons for rejecting mail that fails a cryptographic check. They are returned and counted
// rather than thrown, and a rejection never changes prekeys or sessions.

/**
 * Why a set of prekeys was rejected. The edge checks them when the owner publishes them, and a
 * sender checks them again before use.
 */
export type PrekeyProblem =
  | 'malformed' // The layout or length is wrong.
  | 'wrong-owner' // The identity key does not belong to the mailbox's owner.
  | 'too-early' // The prekey is timestamped in the future.
  | 'expired' // The prekey has expired, or its validity period is too long.
  | 'signature' // The owner's signature is invalid.
  | 'root' // The publication's one-time prekeys do not match the signed Merkle root.
  | 'path' // A one-time prekey has a wrong Merkle path, or is not covered by the signature.
  | 'not-a-key' // A prekey is correctly signed, but is not a valid key.

/**
 * Why the recipient dropped an envelope. The code uses the keys, and the
 * values are the labels under which the client's statistics count the drops.
 */
export const DROP = {
  /** The size or version is unknown, or the decrypted content has the wrong layout. */
  malformed: 'malformed',
  /** No session or prekey matches. It is misdirected, forged, or from a deleted session. */
  notForUs: 'not-for-us',
  /** A session or prekey matches, but the envelope was tampered with. */
  undecryptable: 'unopened',
  replayed: 'replayed',
  /** The envelope's one-time prekey is already used, erased or unknown. */
  prekeyUsed: 'prekey-used',
  /** The introduction, which proves who starts a session, is meant for another peer or keys. */
  misaddressed: 'misaddressed',
  /** The hour at which the introduction was signed is too long ago. */
  introductionTooOld: 'hour',
  invalidKeyOrCiphertext: 'not-a-key',
  badSignature: 'signature',
  /** Too many earlier messages are missing. */
  gapTooLong: 'too-far',
  /** To detect replays, we list the sessions without a one-time prekey. That list has no room. */
  replayListFull: 'too-much-held',
} as const

export type DropReason = (typeof DROP)[keyof typeof DROP]

/** The inner steps of decryption return either their result or a bare reason. */
export function isDropReason(result: object | DropReason): result is DropReason {
  return typeof result === 'string'
}

/** A drop as one case of a result that callers tell apart by `kind`. */
export interface Dropped<Reason extends string> {
  readonly kind: 'drop'
  readonly reason: Reason
}

export function dropped<Reason extends string>(reason: Reason): Dropped<Reason> {
  return { kind: 'drop', reason }
}

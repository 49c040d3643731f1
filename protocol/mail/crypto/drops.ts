// The reasons for dropping a prekey bundle or an envelope. Drops are counted rather than thrown,
// and never change prekeys or sessions.

/** Why the edge rejected a publication, or a sender rejected a bundle. */
export type PrekeyProblem =
  | 'malformed' // The layout or length is wrong.
  | 'wrong-owner' // The identity key does not belong to the mailbox's owner.
  | 'too-early' // The prekey is timestamped in the future.
  | 'expired' // The prekey has expired, or its validity period is too long.
  | 'signature' // The owner's signature is invalid.
  | 'root' // The publication's one-time prekeys do not match the signed Merkle root.
  | 'path' // A one-time prekey has a wrong Merkle path, or is not covered by the signature.
  | 'not-a-key' // A prekey is correctly signed, but is not a valid key.

/** Why the recipient dropped an envelope. The values appear in the client's statistics. */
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
  /** The introduction is addressed to another peer or to other keys. */
  misaddressed: 'misaddressed',
  introductionTooOld: 'hour',
  invalidKeyOrCiphertext: 'not-a-key',
  badSignature: 'signature',
  /** Too many earlier messages are missing. */
  gapTooLong: 'too-far',
  /** Too many sessions have been started without a one-time prekey. */
  replayListFull: 'too-much-held',
} as const

export type DropReason = (typeof DROP)[keyof typeof DROP]

export function isDropReason(result: object | DropReason): result is DropReason {
  return typeof result === 'string'
}

export interface Dropped<Reason extends string> {
  readonly kind: 'drop'
  readonly reason: Reason
}

export function dropped<Reason extends string>(reason: Reason): Dropped<Reason> {
  return { kind: 'drop', reason }
}

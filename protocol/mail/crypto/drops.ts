// The reasons for dropping a prekey bundle or an envelope. Drops are counted rather than thrown, and never
// change prekeys or sessions.

/** Why the edge rejected a publication, or a sender rejected a bundle. */
const PREKEY_DROPS = [
  'malformed', // wrong layout or length
  'wrong-owner', // its identity key is not the mailbox owner's
  'too-early', // dated in the future
  'expired', // past its expiry, or valid for longer than allowed
  'signature', // the signature of the owner is invalid
  'root', // the one-time prekeys of a publication are not the signed ones
  'path', // a one-time prekey has the wrong path, or is not among the signed ones
  'not-a-key', // a prekey is signed, but is not a valid key
] as const
export type PrekeyDrop = (typeof PREKEY_DROPS)[number]

/** Why the recipient dropped an envelope. */
const MAIL_DROPS = [
  'malformed', // unknown size or version, or the decrypted content has the wrong layout
  'not-for-us', // matches no session or prekey: misdirected, forged, or from a deleted session
  'unopened', // matches a session or prekey, but was tampered with and cannot be decrypted
  'replayed', // received before
  'prekey-used', // its one-time prekey is used, erased or unknown
  'misaddressed', // its introduction is for another peer, or for other keys
  'self', // from our own identity
  'hour', // written too long ago
  'not-a-key', // the sender's new key or a ciphertext is invalid
  'signature', // the signature of the sender is invalid
  'too-far', // too many messages before it are missing
  'too-much-held', // too many first messages without a one-time prekey
] as const
export type MailDrop = (typeof MAIL_DROPS)[number]

export interface Dropped<Reason extends string> {
  readonly kind: 'drop'
  readonly reason: Reason
}

export function dropped<Reason extends string>(reason: Reason): Dropped<Reason> {
  return { kind: 'drop', reason }
}

// Numbers of the frames on a mailbox socket, and of the codes in them. A number is never reused.

/** Prefix of the WebSocket subprotocol that has the owner's `hello`. */
export const MAIL_SUBPROTOCOL_PREFIX = 'waypost.mail.'

/**
 * A message on a mailbox socket is one of these frames, or a `batch` of them. The core's frames `refusal`, `passWanted` and `pass` travel
 * there too, so these numbers must differ from theirs. mailbox/README.md shows each frame.
 */
export const MAIL_FRAME = {
  hello: 0x60, //         1 version + window (4 envelopes + 4 bytes) + a cursor, or nothing. Owner to mailbox, in the upgrade
  ready: 0x61, //         1 version + 4 keep-alive ms + 4 envelopes stored + 2 one-time prekeys left. Lax
  envelope: 0x65, //      16 id + 1 priority + 4 hour of arrival + 34 cursor + envelope. Mailbox to owner
  ack: 0x66, //           repeated: 16 id, up to 1,024. Exact. The owner stored them; the mailbox deletes them
  prekeysLeft: 0x67, //   2 one-time prekeys left. Exact. Sent when few are left
} as const

/** How a sender proves that it may write to the mailbox. */
export const MAIL_PROOF = {
  access: 1, // 4 day + 16 MAC with a key that the owner gave to its contacts
  proofOfWork: 2, //  32 challenge + 64 proof of work
} as const

export const MAIL_REFUSAL = {
  malformed: 1, // wrong layout, or the envelope has none of the four sizes
  'too-large': 2, // larger than the largest envelope
  'over-quota': 3, // the mailbox is full for this priority and kind of sender
  'rate-limited': 4, // too many envelopes or bytes; try again after the given time
  'bad-access': 5, // the MAC is for another key, day, mailbox or envelope
  'bad-proof-of-work': 6, // the proof of work is invalid, or for another challenge, mailbox or envelope
  'stale-proof-of-work': 7, // the challenge has expired; get a new one
  blocked: 8, // the owner accepts no mail from strangers
  'no-such-mailbox': 9, // the owner never opened this mailbox
  internal: 10, // an error in the mailbox; try again
  quota: 11, // a storage budget of the edge, or a limit of its plan, is used up
} as const

export type MailRefusal = keyof typeof MAIL_REFUSAL

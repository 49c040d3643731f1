// Domain separation labels for mail's hashes, keys and signatures. Each label is used for only one
// purpose, and is followed only by fixed-length data.

import { utf8 } from '../../core/base/formats/bytes.ts'

/** Signature context for prekeys, which only their owner may publish. */
export const SIGN_PREKEYS = utf8('waypost/1 prekeys')
/**
 * Signature context for introductions. The signature is not deniable: the recipient could show it
 * to others.
 */
export const SIGN_FIRST = utf8('waypost/1 first message')

/**
 * Label for the MACs with which a contact shows that it may write to a mailbox. All contacts know
 * the key, so the label keeps these MACs from being valid for any other purpose.
 */
export const ACCESS = utf8('waypost/1 mailbox access')
/**
 * Label for the hash that says what a proof of work pays for. The hash includes the edge's origin,
 * so a proof for one edge is not valid at another.
 */
export const PROOF_OF_WORK = utf8('waypost/1 mailbox proof of work')

/**
 * The HPKE info strings for the two encrypted parts of a first message: the address names the
 * session, and the introduction names the sender.
 */
export const BOX_ADDRESS = utf8('waypost/1 mail address')
export const BOX_INTRODUCTION = utf8('waypost/1 mail introduction')
/**
 * Label for the transcript that the sender signs. The first 16 bytes of the transcript's hash are
 * the session id.
 */
export const TRANSCRIPT = utf8('waypost/1 mail transcript')
/** Label for a hash of two session ids, which shows that both sessions belong to one device. */
export const DEVICE_PROOF = utf8('waypost/1 mail device proof')

/**
 * Labels for deriving three keys from a session's secret: the introduction's pre-shared key, and
 * the first turn's root key and chain key.
 */
export const INTRODUCTION_PSK = utf8('waypost/1 mail first psk')
export const FIRST_ROOT = utf8('waypost/1 mail first root')
export const FIRST_CHAIN = utf8('waypost/1 mail first chain')
/**
 * Labels for deriving a turn's root key and chain key from the previous root key and the turn's
 * shared secret.
 */
export const TURN_ROOT = utf8('waypost/1 mail turn root')
export const TURN_CHAIN = utf8('waypost/1 mail turn chain')
/**
 * Labels for deriving two keys from a root key. One identifies the next turn's messages, and the
 * other encrypts their headers.
 */
export const NEXT_TAGS = utf8('waypost/1 mail tags')
export const NEXT_HEADERS = utf8('waypost/1 mail headers')
/**
 * Labels for deriving a message key and the next chain key from a chain key. A message key reveals
 * no other key, and a chain key reveals no earlier one.
 */
export const CHAIN_MESSAGE = utf8('waypost/1 mail message')
export const CHAIN_STEP = utf8('waypost/1 mail step')
/**
 * Key derivation labels for the header and the body. Each key and nonce is derived from a secret
 * and the envelope's salt.
 */
export const SEAL_HEADER = utf8('waypost/1 mail header')
export const SEAL_BODY = utf8('waypost/1 mail body')
/**
 * Labels for deriving an acknowledgement's tag, and its key and nonce, from the envelope's salt.
 */
export const ACK_TAG = utf8('waypost/1 mail ack tag')
export const ACK_BODY = utf8('waypost/1 mail ack body')

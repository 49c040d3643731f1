// Labels that separate the uses of mail's hashes, keys and signatures. Each label has one use, and bytes of a fixed length follow it.

import { utf8 } from '../../core/base/bytes.ts'

/** Contexts of ML-DSA signatures. Only the owner may offer its prekeys, because strangers encrypt to them. */
export const SIGN_PREKEYS = utf8('waypost/1 prekeys')
/** Proves the sender to one recipient. The recipient could show the signature to others. */
export const SIGN_FIRST = utf8('waypost/1 first message')

/** For MACs with an access key. The owner gives this key to contacts, so it must be useful for nothing else. */
export const ACCESS = utf8('waypost/1 mailbox access')
/** For the resource of a proof of work. The audience follows the label, so a proof for one edge is not valid at another. */
export const PROOF_OF_WORK = utf8('waypost/1 mailbox stamp')

/** HPKE info strings: for the address, which the recipient tries its prekeys on, and for the introduction, which names the sender. */
export const BOX_ADDRESS = utf8('waypost/1 mail address')
export const BOX_INTRODUCTION = utf8('waypost/1 mail introduction')
/** For the transcript that the sender signs. Its hash also gives the new session its id. */
export const TRANSCRIPT = utf8('waypost/1 mail transcript')

/** Derive the root and the chain of a session's first turn from the introduction's secret. */
export const FIRST_ROOT = utf8('waypost/1 mail first root')
export const FIRST_CHAIN = utf8('waypost/1 mail first chain')
/** Derive the next root and the turn's chain from the last root and the secret in the turn's ciphertext. */
export const TURN_ROOT = utf8('waypost/1 mail turn root')
export const TURN_CHAIN = utf8('waypost/1 mail turn chain')
/** Derive from a root the keys that find the messages of the next turn and encrypt their headers. */
export const NEXT_TAGS = utf8('waypost/1 mail tags')
export const NEXT_HEADERS = utf8('waypost/1 mail headers')
/**
 * Derive from a chain key the key of one message and the next chain key. A message key reveals no other key, and a chain key reveals no
 * earlier one.
 */
export const CHAIN_MESSAGE = utf8('waypost/1 mail message')
export const CHAIN_STEP = utf8('waypost/1 mail step')
/** Derive the key and the nonce of the header and of the body, from a secret and the envelope's salt. */
export const SEAL_HEADER = utf8('waypost/1 mail header')
export const SEAL_BODY = utf8('waypost/1 mail body')

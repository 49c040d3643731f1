// Domain separation for the DHT's signatures and hashes. The hash labels carry no version number,
// so that keys stay the same across protocol versions.

import { utf8 } from '../../core/base/formats/bytes.ts'

/**
 * Signature context of records. Applications can put any bytes in a record, so a record's signature
 * must not be valid in a handshake.
 */
export const SIGN_RECORD = utf8('waypost/1 record')
/** Signature context of provider lists. It keeps a signed list from being mistaken for a record. */
export const SIGN_LIST = utf8('waypost/1 batch')

/** Hashed with a PeerId and a salt to derive a name's key. */
export const NAME_LABEL = utf8('waypost mutable')
/** Hashed with the multihash of an IPNS name to derive its key. */
export const IPNS = utf8('waypost ipns')

/** Hashed with a PeerId, an era and a nonce to derive a node id. */
export const NODE = utf8('waypost node')
/** Keeps the proofs of work for node ids distinct from admission proofs. */
export const NODE_PROOF_OF_WORK = utf8('waypost node stamp')

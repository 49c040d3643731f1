// Contexts of the DHT's signatures, and labels of its hashes. Labels have no version, so that a key finds records of all versions.

import { utf8 } from '../../core/base/bytes.ts'

/** For records. Applications choose the value of a record, so it must not pass for a signed handshake. */
export const SIGN_RECORD = utf8('waypost/1 record')
/** For the Merkle root of a list, which must not pass for a record. */
export const SIGN_LIST = utf8('waypost/1 batch')

export const NAME_LABEL = utf8('waypost mutable') // before a PeerId and a salt
export const IPNS = utf8('waypost ipns') // before the multihash of an IPNS name
export const NODE = utf8('waypost node') // before a PeerId, an era and a nonce: a node id
export const NODE_PROOF_OF_WORK = utf8('waypost node stamp') // for the proof of work of a node id, which no edge accepts

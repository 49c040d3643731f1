// Domain separation for the DHT's signatures and hashes. The hash labels carry no version number, so that keys stay the same
// across protocol versions.

import { utf8 } from '../../core/base/bytes.ts'

/** Signature context of records. Applications choose a record's value, so its signature must not be usable in a handshake. */
export const SIGN_RECORD = utf8('waypost/1 record')
/** Signature context of provider lists, which keeps them from being mistaken for records. */
export const SIGN_LIST = utf8('waypost/1 batch')

export const NAME_LABEL = utf8('waypost mutable') // before a PeerId and a salt
export const IPNS = utf8('waypost ipns') // before the multihash of an IPNS name
export const NODE = utf8('waypost node') // before a PeerId, an era and a nonce: a node id
export const NODE_PROOF_OF_WORK = utf8('waypost node stamp') // for the proof of work of a node id, which no edge accepts

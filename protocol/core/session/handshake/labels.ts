// Labels that separate the uses of keys, hashes and signatures of links. Each is used for one thing
// only. Fixed-length data follows each, so no two uses can collide.

import { utf8 } from '../../base/bytes.ts'
import { CONTEXTS } from '../../crypto/contexts.ts'

// ---- transcripts: what a hash of messages is a hash of

/** The name of the whole suite. Another suite or another kind of handshake gets another transcript. */
export const NAME = utf8('waypost/1 link: X-Wing, ML-DSA-65, ChaCha20-Poly1305, SHA-256')

// ---- signatures: contexts of ML-DSA

/** Different for each role, so that no signature can be reflected to its sender. */
export const SIGN_RESPONDER = CONTEXTS.handshakeResponder
export const SIGN_INITIATOR = CONTEXTS.handshakeInitiator

// ---- keys

/** From the shared secret: the keys of both boxes, and the master secret. */
export const BOX_RESPONDER = utf8('waypost/1 box responder')
export const BOX_INITIATOR = utf8('waypost/1 box initiator')
export const MASTER = utf8('waypost/1 master')
/** From the master secret: the record keys of each direction, and the secrets that live as long as the link. */
export const TRAFFIC_INITIATOR = utf8('waypost/1 traffic initiator')
export const TRAFFIC_RESPONDER = utf8('waypost/1 traffic responder')
export const ROOT = utf8('waypost/1 root')
export const PATHS = utf8('waypost/1 paths')
export const LINK_ID = utf8('waypost/1 link id')
/** From the path key and the role, so that no message can be reflected to its sender. */
export const PATH_JOIN = utf8('waypost/1 path join')
export const PATH_ACCEPT = utf8('waypost/1 path accept')

// ---- records

/** From the secret of a direction in one epoch: the next epoch's secret, and the key and IV of each channel. */
export const RECORD_STEP = utf8('waypost/1 record step')
export const RECORD_KEY = utf8('waypost/1 record key')
export const RECORD_IV = utf8('waypost/1 record iv')
/** The start of the transcript of a key update. */
export const REKEY = utf8('waypost/1 rekey')

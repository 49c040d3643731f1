// The labels that separate the keys and signatures of a link from each other. Each has a single use
// and is followed by fixed-length data, so no two uses can collide.

import { utf8 } from '../../base/bytes.ts'
import { CONTEXTS } from '../../crypto/contexts.ts'

/** Begins every transcript, so that another cipher suite or handshake produces another one. */
export const PROTOCOL_NAME = utf8('waypost/1 link: X-Wing, ML-DSA-65, ChaCha20-Poly1305, SHA-256')

// Each role signs in its own ML-DSA context, so that a signature cannot be reflected to its sender.
export const RESPONDER_CONTEXT = CONTEXTS.handshakeResponder
export const INITIATOR_CONTEXT = CONTEXTS.handshakeInitiator

// Derived from the handshake's shared secret: the keys that encrypt each peer's proof of identity
// (its *box*), and the master secret.
export const RESPONDER_BOX_LABEL = utf8('waypost/1 box responder')
export const INITIATOR_BOX_LABEL = utf8('waypost/1 box initiator')
export const MASTER_LABEL = utf8('waypost/1 master')

// Derived from the master secret. `LinkSecrets` in key-schedule.ts describes each of them.
export const INITIATOR_TRAFFIC_LABEL = utf8('waypost/1 traffic initiator')
export const RESPONDER_TRAFFIC_LABEL = utf8('waypost/1 traffic responder')
export const ROOT_LABEL = utf8('waypost/1 root')
export const PATH_SECRET_LABEL = utf8('waypost/1 paths')
export const LINK_ID_LABEL = utf8('waypost/1 link id')

// Derived from the path secret: the MAC keys for the request to add another route to the link, and
// for its answer.
export const JOIN_LABEL = utf8('waypost/1 path join')
export const ACCEPT_LABEL = utf8('waypost/1 path accept')

// Derived from a traffic secret: each channel's key and IV, and the secret that replaces it when
// the sender ratchets forward.
export const RECORD_KEY_LABEL = utf8('waypost/1 record key')
export const RECORD_IV_LABEL = utf8('waypost/1 record iv')
export const RATCHET_LABEL = utf8('waypost/1 record step')

/** Begins the transcript of a key update, in which the peers agree on a new shared secret. */
export const REKEY_LABEL = utf8('waypost/1 rekey')

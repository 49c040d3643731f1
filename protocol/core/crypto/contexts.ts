// Domain separation strings for signatures and derived keys. A signature is valid only in its own
// context, so a peer cannot be tricked into signing something for a different purpose. The number
// is the protocol version. Features have their own files, such as protocol/mail/crypto/labels.ts.

import { utf8 } from '../base/formats/bytes.ts'

/** The signature contexts of the core. Features cannot sign with them. */
export const CONTEXTS = {
  // For a client's request for a pass.
  pass: utf8('waypost/1 pass'),
  // For an endpoint's connection key, its cards, and the keys that it sends to other endpoints.
  connectionKey: utf8('waypost/1 connection key'),
  card: utf8('waypost/1 card'),
  pairKey: utf8('waypost/1 pair key'),

  // For the frames that a member sends to its room.
  roomFrame: utf8('waypost/1 room frame'),
} as const

// Labels for HKDF and hashes. Each is a separate constant, so that a bundler can drop unused ones.

/** The HKDF salt that turns the operator's secret into the edge's root key. */
export const EDGE_SECRET_LABEL = /* @__PURE__ */ utf8('waypost/1 edge secret')
/** Derives each day's key for challenges from the root key. */
export const CHALLENGE_KEY_LABEL = /* @__PURE__ */ utf8('waypost/1 challenge key')
/** Derives the key for passes from the root key. */
export const PASS_KEY_LABEL = /* @__PURE__ */ utf8('waypost/1 pass key')

/** These two labels derive the seeds of an identity's signing keys. */
export const ML_DSA_SEED_LABEL = /* @__PURE__ */ utf8('waypost/1 ml-dsa seed')
export const ED25519_SEED_LABEL = /* @__PURE__ */ utf8('waypost/1 ed25519 seed')

/** For a peer id, which is a hash of the peer's public keys. */
export const PEER_ID_LABEL = /* @__PURE__ */ utf8('waypost/1 peer id')
/** For the hash of the edge's origin and the network, which a request for a pass signs. */
export const AUDIENCE_LABEL = /* @__PURE__ */ utf8('waypost/1 audience')
/** For the hash by which a pass names its network. */
export const NETWORK_LABEL = /* @__PURE__ */ utf8('waypost/1 network')
/** For the hash of a session's secret. */
export const SESSION_SECRET_LABEL = /* @__PURE__ */ utf8('waypost/1 session secret')

/** For a session id, which is a hash of the peer id, that hash, and the connection key. */
export const SESSION_LABEL = /* @__PURE__ */ utf8('waypost/1 session')

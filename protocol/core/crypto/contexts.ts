// Domain separation strings for signatures and derived keys. A signature is valid only in its own
// context, so a peer cannot be tricked into signing something for a different purpose. The number
// is the protocol version. Features have their own files, such as protocol/mail/crypto/labels.ts.
//
// A *pass* is a client's ticket for the edge, which it gets by signing the edge's *challenge*. A
// *compact* signature uses only Ed25519, whereas a full one also uses ML-DSA.

import { utf8 } from '../base/bytes.ts'

/** The signature contexts of the core. Features cannot sign with them. */
export const CONTEXTS = {
  // The edge chooses what is signed, so the signature must not be valid for any other purpose. An
  // ephemeral identity makes a compact signature in this context.
  pass: utf8('waypost/1 pass'),
  // Each role has its own context, so that a peer's signature cannot be sent back to it as the
  // other side's signature.
  handshakeResponder: utf8('waypost/1 handshake responder'),
  handshakeInitiator: utf8('waypost/1 handshake initiator'),
  // The frames of a room carry compact signatures.
  roomFrame: utf8('waypost/1 room frame'),
} as const

// Labels for HKDF and hashes. The labels for links are in
// protocol/core/session/handshake/key-schedule.ts, and those of persistent identities are in
// protocol/core/identity/root-key.ts. Proofs of work and room passwords have their own too. Each
// label is a separate constant, so that a bundler can drop the unused ones.

/**
 * The salt for HKDF-Extract, which is needed because the operator's secret may not be uniformly
 * random.
 */
export const EDGE_SECRET_LABEL = /* @__PURE__ */ utf8('waypost/1 edge secret')
/**
 * This label is combined with the day, so that a leaked key cannot forge challenges on a later day.
 */
export const CHALLENGE_KEY_LABEL = /* @__PURE__ */ utf8('waypost/1 challenge key')
/** Passes use a different key from challenges, which the edge hands out to anyone. */
export const PASS_KEY_LABEL = /* @__PURE__ */ utf8('waypost/1 pass key')
/** These two labels derive the seeds of an identity's signing keys. */
export const ML_DSA_SEED_LABEL = /* @__PURE__ */ utf8('waypost/1 ml-dsa seed')
export const ED25519_SEED_LABEL = /* @__PURE__ */ utf8('waypost/1 ed25519 seed')
/** For the hash of a peer's public keys, which is its id. */
export const PEER_ID_LABEL = /* @__PURE__ */ utf8('waypost/1 peer id')
/** For the hash of the edge's origin and the network, which a request for a pass signs. */
export const AUDIENCE_LABEL = /* @__PURE__ */ utf8('waypost/1 audience')
/** For the hash by which a pass names its network. */
export const NETWORK_LABEL = /* @__PURE__ */ utf8('waypost/1 network')
/**
 * This label is hashed together with the peer id, so that two peers never have the same session id.
 */
export const SESSION_LABEL = /* @__PURE__ */ utf8('waypost/1 session')

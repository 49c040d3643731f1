// Contexts of signatures, and labels of derived keys. A signature is valid only in its context, so that no peer can be tricked into
// signing one thing for another. The number is the version of the protocol. Features have files of their own, such as
// protocol/mail/crypto/labels.ts.

import { utf8 } from '../base/bytes.ts'

/** ML-DSA contexts. */
export const CONTEXTS = {
  pass: utf8('waypost/1 pass'), // the edge picks the challenge, so the signature must be useless elsewhere
  handshakeResponder: utf8('waypost/1 handshake responder'), // roles differ, so that no half of a handshake…
  handshakeInitiator: utf8('waypost/1 handshake initiator'), // …can be reflected to its sender as the other half
} as const

// Labels of HKDF and of hashes; a link's own are in protocol/core/session/handshake/key-schedule.ts. Each is a constant of its own, so that a
// bundler leaves out those that a page does not use.

/** Extracted first, because the secret is any text from a setting. */
export const EDGE_SECRET_LABEL = /* @__PURE__ */ utf8('waypost/1 edge secret')
/** With the day: a leaked key of yesterday makes no challenge of today. */
export const CHALLENGE_KEY_LABEL = /* @__PURE__ */ utf8('waypost/1 challenge key')
/** Apart from challenges, which the edge makes for every caller. */
export const PASS_KEY_LABEL = /* @__PURE__ */ utf8('waypost/1 pass key')
export const AUDIENCE_LABEL = /* @__PURE__ */ utf8('waypost/1 audience')
export const NETWORK_LABEL = /* @__PURE__ */ utf8('waypost/1 network')
/** With the peer, so that two peers never have the same session. */
export const SESSION_LABEL = /* @__PURE__ */ utf8('waypost/1 session')
export const PROOF_OF_WORK_LABEL = /* @__PURE__ */ utf8('waypost/1 stamp')
/** With network and room, so that a guess at a password tests one room only. */
export const ROOM_PASSWORD_LABEL = /* @__PURE__ */ utf8('waypost/1 room password')
/** For the signing key, which the PeerId comes from. */
export const IDENTITY_LABEL = /* @__PURE__ */ utf8('waypost/1 identity')
/** For the key behind `FeatureHost.secret`. */
export const FEATURE_KEY_LABEL = /* @__PURE__ */ utf8('waypost/1 feature key')
export const IDENTITY_BACKUP_LABEL = /* @__PURE__ */ utf8('waypost/1 identity backup')
export const PERSISTENT_IDENTITY_LABEL = /* @__PURE__ */ utf8('waypost/1 kept identity')
export const STORED_PLACES_LABEL = /* @__PURE__ */ utf8('waypost/1 stored places')
export const STORED_VALUES_LABEL = /* @__PURE__ */ utf8('waypost/1 stored values')


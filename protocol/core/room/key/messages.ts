// The messages with which members request and hand over keys. They travel only over links, which
// encrypt them and prove who is at the other end.
//
// An *epoch* is a series of secrets. Its *founders*, the members in the room when it begins, get
// the first one, and each later join derives the next. A separate secret per epoch encrypts
// *presence*, the state that each member publishes in the room's member list.

import * as t from '../../base/codec.ts'
import { SIZES } from '../../crypto/suite.ts'
import { SECRET_BYTES } from './crypto/schedule.ts'
import { ID } from './frames.ts'
import { FOUNDERS_MAX, PRESENCE_KEYS_PER_GRANT, STEPS_MAX } from './limits.ts'

/** Stands for the room's current key in place of a key id. It is the encoding of 16 zero bytes. */
export const CURRENT = 'AAAAAAAAAAAAAAAAAAAAAA'

/** Secrets are copied, because they outlive the message that they came in. */
const SECRET = t.mapped(
  t.bytes(SECRET_BYTES),
  (secret): Uint8Array => secret.slice(),
  (secret) => secret,
)

const KEY_ID = ID
/** Identifies a member from its join to its leave. */
const MEMBER_HASH = ID

/** A request, or one of the two grants that answer it. A grant repeats the request's `wanted`. */
export const KEY_MESSAGE = t.union({
  request: {
    /** The id of the key, or `CURRENT`. */
    wanted: KEY_ID,
    asker: MEMBER_HASH,
    /** The hash of the founders that the asker expects. If it is right, the grant omits them. */
    foundersHash: t.optional(t.base64url(SIZES.hash)),
  },
  /** Hands over one secret of an epoch, with what the receiver needs to derive the later ones. */
  grant: {
    wanted: KEY_ID,
    /** Empty if the request had the right `foundersHash`. */
    founders: t.list(MEMBER_HASH, { count: t.u16, max: FOUNDERS_MAX }),
    /** The members that have joined since the epoch began, in order. */
    added: t.list(MEMBER_HASH, { count: t.u16, max: STEPS_MAX }),
    step: t.u16,
    /** The epoch's secret after the first `step` joins in `added`. */
    secret: SECRET,
    presenceSecret: SECRET,
    /** Those of earlier epochs, as far as some member's presence is still encrypted with them. */
    olderPresenceSecrets: t.list(SECRET, { max: PRESENCE_KEYS_PER_GRANT }),
  },
  /** Hands over a single presence secret. */
  presenceGrant: { wanted: KEY_ID, secret: SECRET },
})

export type KeyMessage = t.Infer<typeof KEY_MESSAGE>
export type KeyRequest = Extract<KeyMessage, { kind: 'request' }>
export type KeyGrant = Extract<KeyMessage, { kind: 'grant' }>
export type KeyAnswer = Exclude<KeyMessage, KeyRequest>

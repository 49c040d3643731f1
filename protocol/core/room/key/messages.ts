// The messages with which members request and hand over keys. They travel only over links, which
// encrypt them and prove who is at the other end.
//
// An *epoch* is a series of keys that begins with a fresh secret, and advances by one step with
// each join. Members are identified by their member hashes.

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

/** In an answer, `wanted` repeats that of the request. */
export const KEY_MESSAGE = t.union({
  /** Asks for the key with the id `wanted`, or for the `CURRENT` one. */
  request: {
    wanted: ID,
    /** The asker's member hash, which is new each time that it joins. */
    asker: ID,
    /** The hash of the list of founders that the asker expects, if it can guess one. */
    expectedList: t.optional(t.base64url(SIZES.hash)),
  },
  /** Hands over the keys of an epoch, from `step` on. */
  grant: {
    wanted: ID,
    /** The first holders of the epoch. Empty if they are the ones that the asker expected. */
    founders: t.list(ID, { count: t.u16, max: FOUNDERS_MAX }),
    /** The members for which the key has been advanced since then, in order. */
    added: t.list(ID, { count: t.u16, max: STEPS_MAX }),
    /** How many of the added members `secret` has already been advanced for. */
    step: t.u16,
    secret: SECRET,
    /** The key that encrypts presence during this epoch. */
    presence: SECRET,
    /** The presence keys of earlier epochs that the roster still uses. */
    olderPresence: t.list(SECRET, { max: PRESENCE_KEYS_PER_GRANT }),
  },
  /** Hands over a single presence key. */
  presenceGrant: { wanted: ID, secret: SECRET },
})

export type KeyMessage = t.Infer<typeof KEY_MESSAGE>
export type KeyRequest = Extract<KeyMessage, { kind: 'request' }>
export type KeyGrant = Extract<KeyMessage, { kind: 'grant' }>
export type KeyAnswer = Exclude<KeyMessage, KeyRequest>

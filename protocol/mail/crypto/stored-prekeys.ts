// The format in which the owner of a mailbox stores its secret prekeys. prekeys.ts generates and
// erases them, and replay-list.ts maintains the list of sessions that is stored with them. Times
// are in hours since 1970.

import * as t from '../../core/base/codec.ts'
import { SIZES } from '../../core/crypto/suite.ts'
import { copiedBytes, ONE_TIME_ID_BYTES, shortList } from './layout.ts'

const VERSION = 1
const SEED_CODEC = copiedBytes(SIZES.kemSeed)
export const SESSION_PREFIX_BYTES = 10
export const SENDER_PREFIX_BYTES = 6

const SIGNED_PREKEY = t.record({
  seed: SEED_CODEC,
  madeHour: t.u32,
  /** Senders may start sessions with the key until this hour. See also `closePrekey`. */
  endHour: t.u32,
  eraseHour: t.u32,
})

const ONE_TIME_PREKEY = t.record({
  id: copiedBytes(ONE_TIME_ID_BYTES),
  seed: SEED_CODEC,
  eraseHour: t.u32,
})

/** The first bytes of a session's id, and of its sender's id. */
const REPLAY_ENTRY = t.record({
  sessionPrefix: copiedBytes(SESSION_PREFIX_BYTES),
  senderPrefix: copiedBytes(SENDER_PREFIX_BYTES),
  eraseHour: t.u32,
})

/**
 * An owner's secret prekeys, in the format in which the host stores them. An entry is erased at its
 * `eraseHour`, when no message can need it any more.
 */
export const PREKEYS = t.prefixed(
  VERSION,
  t.record({
    /** The newest prekey comes first, here and in `oneTime`. */
    signed: shortList(SIGNED_PREKEY),
    oneTime: shortList(ONE_TIME_PREKEY),
    /** The sessions that began without a one-time prekey (see replay-list.ts). */
    replayList: shortList(REPLAY_ENTRY),
  }),
)
export type Prekeys = t.Infer<typeof PREKEYS>
export type SignedPrekey = t.Infer<typeof SIGNED_PREKEY>
export type OneTimePrekey = t.Infer<typeof ONE_TIME_PREKEY>

export const NO_PREKEYS: Prekeys = { signed: [], oneTime: [], replayList: [] }

/** The format has no flag for a closed prekey, so we store this in its `endHour`. */
const CLOSED_HOUR = 0

/** A *closed* signed prekey starts a session only together with a one-time prekey. */
export function closePrekey(prekey: SignedPrekey): SignedPrekey {
  return { ...prekey, endHour: CLOSED_HOUR }
}

export function isClosed({ endHour }: SignedPrekey): boolean {
  return endHour === CLOSED_HOUR
}

// Generates, stores and erases the secret prekeys of a mailbox's owner.
//
// Only the seeds of the keys are stored. A prekey is erased once no message for it can arrive any
// more, and a one-time prekey is also erased as soon as it has been used. Times are in hours since
// 1970.

import { concat, equalBytes } from '../../core/base/formats/bytes.ts'
import * as t from '../../core/base/formats/codec.ts'
import { HOUR_MS } from '../../core/base/units.ts'
import { type KemKeyPair, SIZES, type Suite } from '../../core/crypto/suite.ts'
import type { Signer } from '../../core/identity/keys.ts'
import {
  MAIL_INTRODUCTION_REPEAT_MS,
  MAIL_LATE_ARRIVAL_MS,
  MAIL_ONE_TIME_PREKEYS_MAX,
  MAIL_ONE_TIME_PREKEYS_RETAINED_MAX,
  MAIL_PREKEY_MS,
  MAIL_REPLAY_LIST_MAX,
  MAIL_REPLAY_LIST_PER_SENDER_MAX,
  MAIL_SIGNED_PREKEYS_RETAINED_MAX,
} from '../limits.ts'
import { SIGN_PREKEYS } from './labels.ts'
import { copiedBytes, ONE_TIME_ID_BYTES, shortList, toHour } from './layout.ts'
import {
  buildTree,
  encodeSignedFields,
  hashLeaf,
  toSignedMessage,
  writeOneTime,
} from './prekey-publication.ts'

// ---- the stored format --------------------------------------------------------------------------

const VERSION = 1
const SEED_CODEC = copiedBytes(SIZES.kemSeed)
const SESSION_PREFIX_BYTES = 10
const SENDER_PREFIX_BYTES = 6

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
    /** The sessions that began without a one-time prekey. */
    replayList: shortList(REPLAY_ENTRY),
  }),
)
export type Prekeys = t.Infer<typeof PREKEYS>
export type SignedPrekey = t.Infer<typeof SIGNED_PREKEY>
export type OneTimePrekey = t.Infer<typeof ONE_TIME_PREKEY>

export const NO_PREKEYS: Prekeys = { signed: [], oneTime: [], replayList: [] }

/** The format has no flag for a closed prekey, so we store this in its `endHour`. */
const CLOSED_HOUR = 0

/** A closed signed prekey starts a session only together with a one-time prekey. */
function closePrekey(prekey: SignedPrekey): SignedPrekey {
  return { ...prekey, endHour: CLOSED_HOUR }
}

function isClosed({ endHour }: SignedPrekey): boolean {
  return endHour === CLOSED_HOUR
}

// ---- generating and erasing ---------------------------------------------------------------------

export interface Published {
  /** The public part, to be sent to the edge. */
  readonly publication: Uint8Array
  /** The secret part. Commit it before sending the publication. */
  readonly prekeys: Prekeys
}

/**
 * Once senders have stopped choosing a prekey, because it has expired or been replaced, a first
 * message that was encrypted to it may still be resent or arrive late for this long.
 */
const LATE_MESSAGE_HOURS = (MAIL_INTRODUCTION_REPEAT_MS + MAIL_LATE_ARRIVAL_MS) / HOUR_MS

/**
 * Generates a new signed prekey with a batch of one-time prekeys. Earlier prekeys are retained
 * while messages for them can still arrive. This also makes room in a full replay list.
 */
export async function rotatePrekeys(
  suite: Suite,
  owner: Signer,
  nowMs: number,
  previous: Prekeys = NO_PREKEYS,
  count: number = MAIL_ONE_TIME_PREKEYS_MAX,
): Promise<Published> {
  const madeHour = toHour(nowMs)
  const endHour = madeHour + MAIL_PREKEY_MS / HOUR_MS
  const seed = suite.random(SIZES.kemSeed)
  const newest = { seed, madeHour, endHour, eraseHour: endHour + LATE_MESSAGE_HOURS }

  const unexpired = forgetOldPrekeys(previous, nowMs)
  const older = retire(makeRoomInReplayList(unexpired), madeHour)
  const signed = [newest, ...older.signed].slice(0, MAIL_SIGNED_PREKEYS_RETAINED_MAX)

  return buildPublication(suite, owner, { ...older, signed }, count)
}

/**
 * Makes more one-time prekeys for the current signed prekey. Call this when the edge has few left.
 * Earlier ones keep their lifetime, because an edge may hand them out until the next rotation.
 */
export async function replenish(
  suite: Suite,
  owner: Signer,
  nowMs: number,
  previous: Prekeys,
  count: number = MAIL_ONE_TIME_PREKEYS_MAX,
): Promise<Published> {
  const retained = forgetOldPrekeys(previous, nowMs)
  const newest = retained.signed[0]
  if (newest === undefined || newest.endHour <= toHour(nowMs)) {
    throw new TypeError('cannot add one-time prekeys, because there is no valid signed prekey')
  }

  return buildPublication(suite, owner, retained, count)
}

/** Generates `count` one-time prekeys, and signs them together with the newest signed prekey. */
async function buildPublication(
  suite: Suite,
  owner: Signer,
  prekeys: Prekeys,
  count: number,
): Promise<Published> {
  const newest = prekeys.signed[0]
  if (newest === undefined) {
    throw new TypeError('there is no signed prekey to publish')
  }

  if (!Number.isInteger(count) || count < 0 || count > MAIL_ONE_TIME_PREKEYS_MAX) {
    throw new RangeError(`a publication has at most ${MAIL_ONE_TIME_PREKEYS_MAX} one-time prekeys`)
  }

  const { publicKey } = await deriveKeyPair(suite, newest)
  const generated: (OneTimePrekey & { readonly publicKey: Uint8Array })[] = []

  for (let index = 0; index < count; index++) {
    const id = suite.random(ONE_TIME_ID_BYTES)
    const seed = suite.random(SIZES.kemSeed)
    const pair = await suite.kem.keyPair(seed)
    generated.push({ id, seed, eraseHour: newest.eraseHour, publicKey: pair.publicKey })
  }

  // One signature covers all one-time prekeys, through the root of their Merkle tree.
  const leaves = await Promise.all(
    generated.map((prekey) => hashLeaf(suite.hash, prekey.id, prekey.publicKey)),
  )
  const tree = await buildTree(suite.hash, leaves)
  const signedFields = encodeSignedFields({ ...newest, count, publicKey, root: tree.root })
  const signature = await owner.key.sign(SIGN_PREKEYS, toSignedMessage(owner.id, signedFields))

  const parts = generated.map((prekey, index) =>
    writeOneTime({ ...prekey, index, path: tree.path(index) }),
  )
  const oneTime = [
    ...generated.map(({ id, seed, eraseHour }) => ({ id, seed, eraseHour })),
    ...prekeys.oneTime,
  ]

  return {
    publication: concat([signedFields, owner.key.publicKey, signature, ...parts]),
    prekeys: { ...prekeys, oneTime: oneTime.slice(0, MAIL_ONE_TIME_PREKEYS_RETAINED_MAX) },
  }
}

/**
 * Brings forward the erasure of prekeys that are being replaced. From now on, they are needed only
 * for late messages.
 */
function retire(prekeys: Prekeys, nowHour: number): Prekeys {
  const deadlineHour = nowHour + LATE_MESSAGE_HOURS

  return {
    signed: prekeys.signed.map((prekey) => expiringBy(deadlineHour, prekey)),
    oneTime: prekeys.oneTime.map((prekey) => expiringBy(deadlineHour, prekey)),
    // A replayed message cannot be decrypted without its signed prekey, so the entries that detect
    // replays can be erased together with that key.
    replayList: prekeys.replayList.map((entry) => expiringBy(deadlineHour, entry)),
  }
}

function expiringBy<Entry extends { readonly eraseHour: number }>(
  deadlineHour: number,
  entry: Entry,
): Entry {
  return { ...entry, eraseHour: Math.min(entry.eraseHour, deadlineHour) }
}

/**
 * Erases expired prekeys, for forward secrecy. Call this once a day and commit the result. Returns
 * the same object if nothing has expired.
 */
export function forgetOldPrekeys(prekeys: Prekeys, nowMs: number): Prekeys {
  const isLive = ({ eraseHour }: { readonly eraseHour: number }) => eraseHour > toHour(nowMs)
  const { signed, oneTime, replayList } = prekeys
  if ([...signed, ...oneTime, ...replayList].every(isLive)) {
    return prekeys
  }

  return {
    signed: signed.filter(isLive),
    oneTime: oneTime.filter(isLive),
    replayList: replayList.filter(isLive),
  }
}

export function findOneTime({ oneTime }: Prekeys, id: Uint8Array): OneTimePrekey | undefined {
  return oneTime.find((prekey) => equalBytes(prekey.id, id))
}

export function eraseOneTimePrekey(prekeys: Prekeys, oneTimeId: Uint8Array): Prekeys {
  return { ...prekeys, oneTime: prekeys.oneTime.filter(({ id }) => !equalBytes(id, oneTimeId)) }
}

/**
 * Caches key pairs by seed, because deriving them is slow. A pair is garbage-collected with its
 * seed.
 */
const keyPairsByKem = new WeakMap<Suite['kem'], WeakMap<Uint8Array, Promise<KemKeyPair>>>()

export function deriveKeyPair(
  { kem }: Suite,
  { seed }: { readonly seed: Uint8Array },
): Promise<KemKeyPair> {
  const pairsBySeed = keyPairsByKem.get(kem) ?? new WeakMap<Uint8Array, Promise<KemKeyPair>>()
  keyPairsByKem.set(kem, pairsBySeed)

  const pair = pairsBySeed.get(seed) ?? kem.keyPair(seed)
  pairsBySeed.set(seed, pair)

  return pair
}

// ---- the replay list ----------------------------------------------------------------------------
//
// A first message normally uses up one of our one-time prekeys, so it can be decrypted only once.
// If none was left, it is encrypted to the signed prekey, which all senders share. To detect a
// replay, we then list the session until that key is erased.

export function isInReplayList({ replayList }: Prekeys, sessionId: Uint8Array): boolean {
  const prefix = sessionId.subarray(0, SESSION_PREFIX_BYTES)
  return replayList.some(({ sessionPrefix }) => equalBytes(sessionPrefix, prefix))
}

/** Each sender may fill only a small share of the list, so that it cannot lock out the others. */
export function hasUsedReplayListShare({ replayList }: Prekeys, sender: Uint8Array): boolean {
  const prefix = sender.subarray(0, SENDER_PREFIX_BYTES)
  const fromSender = replayList.filter(({ senderPrefix }) => equalBytes(senderPrefix, prefix))

  return fromSender.length >= MAIL_REPLAY_LIST_PER_SENDER_MAX
}

export function addToReplayList(
  prekeys: Prekeys,
  signedPrekey: SignedPrekey,
  { sessionId, sender }: { readonly sessionId: Uint8Array; readonly sender: Uint8Array },
): Prekeys {
  const entry = {
    sessionPrefix: sessionId.slice(0, SESSION_PREFIX_BYTES),
    senderPrefix: sender.slice(0, SENDER_PREFIX_BYTES),
    eraseHour: signedPrekey.eraseHour,
  }

  return { ...prekeys, replayList: [...prekeys.replayList, entry] }
}

/** True if we cannot list another session for this key, and so would not notice its replay. */
export function needsOneTimePrekey(prekeys: Prekeys, signedPrekey: SignedPrekey): boolean {
  return isClosed(signedPrekey) || isReplayListFull(prekeys)
}

/** While this is true, a new session needs a one-time prekey. Call `rotatePrekeys` to end that. */
export function isReplayListFull({ replayList }: Prekeys): boolean {
  return replayList.length >= MAIL_REPLAY_LIST_MAX
}

/**
 * Empties part of a full replay list, with which strangers could otherwise lock out new senders. We
 * close the signed prekey with the most entries: it starts no more sessions without a one-time
 * prekey, so we need its entries no longer. We must not erase it, because a flood would then
 * destroy all other first messages that are on their way.
 */
function makeRoomInReplayList(prekeys: Prekeys): Prekeys {
  if (!isReplayListFull(prekeys)) {
    return prekeys
  }

  // An entry does not name its signed prekey, but has the same `eraseHour`, so we count by hour. If
  // several prekeys share the busiest hour, or several hours tie, we close all of those prekeys.
  const entryCounts = new Map<number, number>()
  for (const { eraseHour } of prekeys.replayList) {
    entryCounts.set(eraseHour, (entryCounts.get(eraseHour) ?? 0) + 1)
  }

  const highestCount = Math.max(...entryCounts.values())
  const isFlooded = ({ eraseHour }: { readonly eraseHour: number }) =>
    entryCounts.get(eraseHour) === highestCount

  return {
    ...prekeys,
    signed: prekeys.signed.map((prekey) => (isFlooded(prekey) ? closePrekey(prekey) : prekey)),
    replayList: prekeys.replayList.filter((entry) => !isFlooded(entry)),
  }
}

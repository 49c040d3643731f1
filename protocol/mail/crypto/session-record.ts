// The state of one peer, and the encryption of messages to it. Commit the new state before you send the envelope.

import { equalBytes } from '../../core/base/bytes.ts'
import { concat, type Suite } from '../../core/crypto/suite.ts'
import { MAIL_CHAINS_MAX, MAIL_SESSIONS_MAX, MAIL_SKIPPED_MAX } from '../limits.ts'
import {
  type EnvelopeSize,
  hasSlot,
  type MessageKind,
  SALT_BYTES,
  salted,
  sealBody,
  sizeFor,
  TAG_BYTES,
  writeOutside,
} from './envelope.ts'
import {
  addressBox,
  encapsulated,
  initiateSession,
  introductionBox,
  type Sender,
  writeAddress,
} from './initial-message.ts'
import { SEAL_BODY, SEAL_HEADER } from './labels.ts'
import { HOUR_MS, MAILBOX_BYTES, PEER_BYTES, u32, u48 } from './layout.ts'
import type { Bundle } from './prekey-bundle.ts'
import { nextSendingKey, type SendingStep, tagOf } from './ratchet.ts'
import type { Correspondence, Introduction, Session } from './session.ts'

export type { Sender } from './initial-message.ts'
export type { Correspondence } from './session.ts'

/** Creates the state for a new peer, or for one whose state was lost. Its `life` shows the peer which state is newer. */
export function newCorrespondence(peer: Uint8Array, nowMs: number): Correspondence {
  if (peer.length !== PEER_BYTES) throw new RangeError(`a peer has ${PEER_BYTES} bytes, not ${peer.length}`)
  return { peer, life: Math.max(1, Math.floor(nowMs)), mailbox: undefined, sessions: [] }
}

/**
 * Returns the session to write in. Sessions in which the peer has written come first. Only those with its latest `life` count, because a
 * peer that lost its state has no others. Of these, both sides choose the one with the smallest id. If the peer has not written yet,
 * returns our own session while its introduction is valid. Otherwise returns undefined.
 */
export function sessionToSendOn({ sessions }: Correspondence, nowMs: number): Session | undefined {
  const life = Math.max(...sessions.map(({ peerLife }) => peerLife))
  const received = sessions.filter(({ peerLife }) => peerLife > 0 && peerLife === life)
  if (received.length > 0) return received.reduce((least, one) => (isLess(one.id, least.id) ? one : least))
  return sessions.find(({ phase }) => phase.kind === 'speaking' && nowMs < (phase.introduction?.untilMs ?? 0))
}

function isLess(one: Uint8Array, other: Uint8Array): boolean {
  const at = one.findIndex((byte, i) => byte !== other[i])
  return at >= 0 && (one[at] ?? 0) < (other[at] ?? 0)
}

/** Returns true if the next `seal` starts a session. */
export function needsBundle(correspondence: Correspondence, nowMs: number): boolean {
  return sessionToSendOn(correspondence, nowMs) === undefined
}

/** Returns the kind of the next message. `contentMax` has the room for each kind. */
export function nextKind(correspondence: Correspondence, nowMs: number): MessageKind {
  const session = sessionToSendOn(correspondence, nowMs)
  return session === undefined || isIntroducing(session) ? 'first' : 'later'
}

function isIntroducing({ phase }: Session): boolean {
  return phase.kind === 'speaking' && phase.introduction !== undefined
}

export interface Sealing {
  readonly nowMs: number
  /** The peer's prekeys, fetched within the last hour or so. Used only if `needsBundle` returns true. */
  readonly bundle?: Bundle | undefined
}

export interface Sealed {
  /** Commit it together with the envelope, before the envelope is sent. */
  readonly correspondence: Correspondence
  readonly envelope: Uint8Array
}

/** Encrypts a message. Throws a RangeError if the content is too large, and a TypeError if the bundle is missing or unsuitable. */
export async function seal(
  suite: Suite,
  me: Sender,
  correspondence: Correspondence,
  content: Uint8Array,
  { nowMs, bundle }: Sealing,
): Promise<Sealed> {
  if (me.mailbox.length !== MAILBOX_BYTES) throw new RangeError(`a mailbox has ${MAILBOX_BYTES} bytes`)
  const kind = nextKind(correspondence, nowMs)
  const size = sizeFor(kind, content.length)
  const known = sessionToSendOn(correspondence, nowMs)
  const session = known ?? (await begin(suite, me, correspondence, bundle, nowMs))
  const sent = await nextSendingKey(suite, session)
  const { introduction } = sent.speaking
  const envelope =
    introduction === undefined
      ? await sealLater(suite, correspondence.life, sent, content, size)
      : await sealFirst(suite, correspondence.peer, introduction, sent, content, size)
  return { correspondence: withSession(correspondence, sent.session, nowMs), envelope }
}

function begin(
  suite: Suite,
  me: Sender,
  { peer, life }: Correspondence,
  bundle: Bundle | undefined,
  nowMs: number,
): Promise<Session> {
  if (bundle === undefined) throw new TypeError('a first message needs a bundle')
  if (!equalBytes(bundle.owner, peer)) throw new TypeError('the prekey bundle belongs to another peer')
  if (equalBytes(me.identity.id, peer)) throw new TypeError('mail to oneself needs no envelope')
  if (bundle.endHour * HOUR_MS <= nowMs) throw new TypeError('the prekey bundle has expired')
  return initiateSession(suite, me, bundle, life, nowMs)
}

async function sealFirst(
  suite: Suite,
  recipient: Uint8Array,
  introduction: Introduction,
  { session, messageKey, number }: SendingStep,
  content: Uint8Array,
  size: EnvelopeSize,
): Promise<Uint8Array> {
  const { oneTimeId, ciphertext, oneTimeSecret, initialMessage, signedPrekey } = introduction
  const salt = suite.random(SALT_BYTES)
  const outside = writeOutside({ salt, tag: suite.random(TAG_BYTES) })
  const { ciphertext: slot, sharedSecret } = await encapsulated(suite, signedPrekey)
  const open = concat([outside, slot])
  const address = await addressBox(suite, sharedSecret, recipient)
  const addressed = writeAddress({ oneTimeId, ciphertext, session: session.id, number })
  const withAddress = concat([open, await address.key.seal(address.nonce, open, addressed)])
  const psk = oneTimeId.some((byte) => byte !== 0) ? { id: oneTimeId, key: oneTimeSecret } : undefined
  const box = await introductionBox(suite, sharedSecret, recipient, psk)
  const before = concat([withAddress, await box.key.seal(box.nonce, withAddress, initialMessage)])
  return sealBody(await salted(suite, messageKey, SEAL_BODY, salt), before, content, size)
}

async function sealLater(
  suite: Suite,
  life: number,
  { speaking, messageKey, number }: SendingStep,
  content: Uint8Array,
  size: EnvelopeSize,
): Promise<Uint8Array> {
  const { headerKeys, ciphertext, ratchetKey, before } = speaking
  if (headerKeys === undefined) throw new TypeError('only a first turn is found by its introduction')
  const salt = suite.random(SALT_BYTES)
  const outside = writeOutside({ salt, tag: await tagOf(suite.hash, headerKeys.tags, salt) })
  // All ciphertexts look alike, so the decoy may use any key. Its secret is discarded.
  const decoy = hasSlot(size) ? (await encapsulated(suite, ratchetKey)).ciphertext : new Uint8Array()
  const open = concat([outside, decoy])
  const header = concat([ciphertext, ratchetKey, u48(life), u32(number), u32(before)])
  const { key, nonce } = await salted(suite, headerKeys.headers, SEAL_HEADER, salt)
  const withHeader = concat([open, await key.seal(nonce, open, header)])
  return sealBody(await salted(suite, messageKey, SEAL_BODY, salt), withHeader, content, size)
}

/** Adds or replaces the session as the last used one, and applies the limits. */
export function withSession(correspondence: Correspondence, session: Session, nowMs: number): Correspondence {
  const others = correspondence.sessions.filter(({ id }) => !equalBytes(id, session.id))
  const sessions = [session, ...others].slice(0, MAIL_SESSIONS_MAX)
  return forgetOldKeys({ ...correspondence, sessions }, nowMs)
}

/**
 * Deletes old keys, because a stored key can be stolen. Call this once a day, and commit the result. Returns the same object if no key is
 * old.
 */
export function forgetOldKeys(correspondence: Correspondence, nowMs: number): Correspondence {
  const all = correspondence.sessions.flatMap(({ receiving }) => receiving.flatMap(({ skipped }) => skipped))
  const live = all.filter(({ untilMs }) => untilMs > nowMs)
  const tooMany = live.length - MAIL_SKIPPED_MAX
  const isTidy = ({ receiving }: Session) =>
    receiving.length <= MAIL_CHAINS_MAX && receiving.slice(1).every(hasKeys)
  if (live.length === all.length && tooMany <= 0 && correspondence.sessions.every(isTidy))
    return correspondence
  const byAge = [...live].sort((one, other) => one.untilMs - other.untilMs)
  const kept = new Set(tooMany > 0 ? byAge.slice(tooMany) : live)
  const tidied = (session: Session): Session => {
    const chains = session.receiving.map((chain) => ({
      ...chain,
      skipped: chain.skipped.filter((one) => kept.has(one)),
    }))
    const receiving = chains.filter((chain, i) => i === 0 || hasKeys(chain)).slice(0, MAIL_CHAINS_MAX)
    return { ...session, receiving }
  }
  return { ...correspondence, sessions: correspondence.sessions.map(tidied) }
}

function hasKeys({ skipped }: { readonly skipped: readonly unknown[] }): boolean {
  return skipped.length > 0
}

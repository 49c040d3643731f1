// Encrypts a message to one device of a peer. `seal` is the entry point, and decryption.ts has the
// other direction.
//
// If we have no usable session with that device, we start one from its bundle. Until the device
// replies, our messages are of the kind `first`, and repeat the introduction. After that, they are
// of the kind `later`. envelope.ts shows both layouts.

import { concat, equalBytes } from '../../core/base/formats/bytes.ts'
import * as t from '../../core/base/formats/codec.ts'
import { HOUR_MS } from '../../core/base/units.ts'
import type { Suite } from '../../core/crypto/suite.ts'
import {
  ADDRESS,
  appendPart,
  deriveAddressKey,
  deriveIntroductionKey,
  deriveSaltedKey,
  type EnvelopeSize,
  HEADER,
  HEADER_BYTES,
  hasKemCiphertext,
  LOOKUP_TAG_BYTES,
  type MessageKind,
  SALT_BYTES,
  sealBody,
  sizeFor,
  writePreamble,
} from './envelope.ts'
import { SEAL_BODY, SEAL_HEADER } from './labels.ts'
import { MAILBOX_BYTES } from './layout.ts'
import type { Bundle } from './prekey-publication.ts'
import { computeTag, nextSendingKey, type SendingStep } from './ratchet.ts'
import type { PendingIntroduction, Session, SessionRecord } from './session.ts'
import { sessionToSendOn, withSession } from './session-record.ts'
import { encapsulateTo, initiateSession, type Sender } from './session-start.ts'

/** Returns true if the next `seal` starts a session. */
export function needsBundle(sessionRecord: SessionRecord, nowMs: number): boolean {
  return sessionToSendOn(sessionRecord, nowMs) === undefined
}

/**
 * Returns the kind of the next message, which determines how much content fits (see `contentMax`).
 */
export function nextKind(sessionRecord: SessionRecord, nowMs: number): MessageKind {
  const session = sessionToSendOn(sessionRecord, nowMs)
  return session === undefined || isIntroducing(session) ? 'first' : 'later'
}

function isIntroducing({ phase }: Session): boolean {
  return phase.kind === 'sending' && phase.introduction !== undefined
}

export interface Sealing {
  readonly nowMs: number
  /**
   * The peer's prekeys, fetched within the last hour or so. Used only if `needsBundle` returns
   * true.
   */
  readonly bundle?: Bundle | undefined
}

export interface Sealed {
  /** The updated record. Commit it before sending the envelope. */
  readonly sessionRecord: SessionRecord
  readonly envelope: Uint8Array
}

/**
 * Encrypts a message. Throws a RangeError if the content is too large, and a TypeError if the
 * bundle is missing or unsuitable.
 */
export async function seal(
  suite: Suite,
  me: Sender,
  sessionRecord: SessionRecord,
  content: Uint8Array,
  { nowMs, bundle }: Sealing,
): Promise<Sealed> {
  if (me.mailbox.length !== MAILBOX_BYTES) {
    throw new RangeError(`a mailbox id must have ${MAILBOX_BYTES} bytes`)
  }

  const kind = nextKind(sessionRecord, nowMs)
  const size = sizeFor(kind, content.length)

  const known = sessionToSendOn(sessionRecord, nowMs)
  const session = known ?? (await beginSession(suite, me, sessionRecord, bundle, nowMs))
  const step = await nextSendingKey(suite, session)

  const { introduction } = step.session.phase
  const envelope =
    introduction === undefined
      ? await sealLater(suite, sessionRecord.createdAtMs, step, content, size)
      : await sealFirst(suite, sessionRecord.peer, introduction, step, content, size)

  const sessions = sessionRecord.sessions.map((old) => withoutExpiredIntroduction(old, nowMs))
  return {
    sessionRecord: withSession({ ...sessionRecord, sessions }, step.session, nowMs),
    envelope,
  }
}

/**
 * Removes a session's introduction once it is too old to be sent. We begin a new session every week
 * with a device that never answers, and keep the earlier ones only in case of a late reply.
 * Decrypting that reply does not need the introduction, which makes up most of a session's size.
 */
function withoutExpiredIntroduction(session: Session, nowMs: number): Session {
  const { phase } = session
  if (
    phase.kind !== 'sending' ||
    phase.introduction === undefined ||
    nowMs < phase.introduction.untilMs
  ) {
    return session
  }

  return { ...session, phase: { ...phase, introduction: undefined } }
}

function beginSession(
  suite: Suite,
  me: Sender,
  { peer, createdAtMs }: SessionRecord,
  bundle: Bundle | undefined,
  nowMs: number,
): Promise<Session> {
  if (bundle === undefined) {
    throw new TypeError('a first message needs a bundle')
  }

  if (!equalBytes(bundle.owner, peer)) {
    throw new TypeError('the prekey bundle belongs to another peer')
  }

  if (bundle.endHour * HOUR_MS <= nowMs) {
    throw new TypeError('the prekey bundle has expired')
  }

  return initiateSession(suite, me, bundle, createdAtMs, nowMs)
}

// ---- writing the envelope -----------------------------------------------------------------------

/** Encrypts a message together with our introduction, for a peer that has not replied yet. */
async function sealFirst(
  suite: Suite,
  recipient: Uint8Array,
  introduction: PendingIntroduction,
  { session, messageKey, number }: SendingStep,
  content: Uint8Array,
  size: EnvelopeSize,
): Promise<Uint8Array> {
  const { oneTimeId, sessionCiphertext, psk, signedIntroduction, signedPrekey } = introduction

  // In a later message, the lookup tag identifies the session. A first message has a random one, so
  // that it looks the same.
  const salt = suite.random(SALT_BYTES)
  let envelope = writePreamble({ salt, lookupTag: suite.random(LOOKUP_TAG_BYTES) })

  // Each envelope carries a new secret to the recipient's published key, for the next two parts.
  const { ciphertext, sharedSecret: envelopeSecret } = await encapsulateTo(suite, signedPrekey)
  envelope = concat([envelope, ciphertext])

  // The address tells the recipient which session and one-time prekey to use.
  const address = { oneTimeId, sessionCiphertext, sessionId: session.id, number }
  const addressKey = await deriveAddressKey(suite, envelopeSecret, recipient)
  envelope = await appendPart(addressKey, envelope, t.encode(ADDRESS, address))

  const sessionPsk = { id: oneTimeId, key: psk }
  const introductionKey = await deriveIntroductionKey(suite, envelopeSecret, recipient, sessionPsk)
  envelopeSecret.fill(0)
  envelope = await appendPart(introductionKey, envelope, signedIntroduction)

  const bodyKey = await deriveSaltedKey(suite, messageKey, SEAL_BODY, salt)
  return sealBody(bodyKey, envelope, content, size)
}

/**
 * Encrypts a message together with the header that advances the peer's ratchet.
 * `recordCreatedAtMs` is when we began to store sessions with this peer.
 */
async function sealLater(
  suite: Suite,
  recordCreatedAtMs: number,
  { session, messageKey, number }: SendingStep,
  content: Uint8Array,
  size: EnvelopeSize,
): Promise<Uint8Array> {
  const { headerKeys, turnCiphertext, ratchetKey, previousTurnLength } = session.phase
  if (headerKeys === undefined) {
    throw new TypeError('a later message needs header keys, which the first turn does not have')
  }

  const salt = suite.random(SALT_BYTES)
  const lookupTag = await computeTag(suite.hash, headerKeys.tagKey, salt)
  let envelope = writePreamble({ salt, lookupTag })

  // A first message has a KEM ciphertext at this offset. If this envelope is large enough to be
  // mistaken for one, it gets a decoy there. All KEM ciphertexts look alike, so any key will do.
  if (hasKemCiphertext(size)) {
    const decoy = await encapsulateTo(suite, ratchetKey)
    envelope = concat([envelope, decoy.ciphertext])
  }

  const header = { turnCiphertext, ratchetKey, recordCreatedAtMs, number, previousTurnLength }
  const headerKey = await deriveSaltedKey(suite, headerKeys.encryptionKey, SEAL_HEADER, salt)
  envelope = await appendPart(headerKey, envelope, t.encode(HEADER, header, HEADER_BYTES))

  const bodyKey = await deriveSaltedKey(suite, messageKey, SEAL_BODY, salt)
  return sealBody(bodyKey, envelope, content, size)
}

// Encrypts a message to one device of a peer. `seal` is the entry point.
//
// If we have no usable session with that device, we start one from its *bundle*, the prekeys that
// it has published. Until the device replies, our messages are of the kind `first`, and repeat the
// *introduction* that proves who we are. After that, they are of the kind `later`.

import { equalBytes } from '../../core/base/bytes.ts'
import { HOUR_MS } from '../../core/base/units.ts'
import type { Suite } from '../../core/crypto/suite.ts'
import { sealFirst, sealLater } from './encryption.ts'
import { type MessageKind, sizeFor } from './envelope.ts'
import { MAILBOX_BYTES } from './layout.ts'
import type { Bundle } from './prekey-publication.ts'
import { nextSendingKey } from './ratchet.ts'
import type { Session, SessionRecord } from './session.ts'
import { sessionToSendOn, withSession } from './session-record.ts'
import { initiateSession, type Sender } from './session-start.ts'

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

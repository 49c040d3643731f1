// Encrypts messages to one device of a peer (`seal`), and maintains the record of all our double
// ratchet sessions with that device. Commit the updated record before sending an envelope.
//
// A record holds several sessions, because both sides may begin one at the same time, or lose their
// state. A session is *verified* if its other side is known to be the device that owns the mailbox,
// and a *strict* record sends only in those. We start a session from the peer's prekey bundle, and
// introduce ourselves in each message until the peer replies.
//
// A *turn* is a run of messages that one side sends before it gets a reply, and has its own key
// chain. Turns count from 0. A session's `receiving` lists the peer's turns, newest first.

import { equalBytes } from '../../core/base/bytes.ts'
import { HOUR_MS } from '../../core/base/units.ts'
import type { Suite } from '../../core/crypto/suite.ts'
import { PEER_ID_BYTES } from '../../core/identity/peer-id.ts'
import { MAIL_CHAINS_MAX, MAIL_SESSIONS_MAX, MAIL_SKIPPED_MAX } from '../limits.ts'
import { sealFirst, sealLater } from './encryption.ts'
import { type MessageKind, sizeFor } from './envelope.ts'
import { DEVICE_PROOF } from './labels.ts'
import { MAILBOX_BYTES } from './layout.ts'
import type { Bundle } from './prekey-publication.ts'
import { nextSendingKey } from './ratchet.ts'
import type { Session, SessionRecord } from './session.ts'
import { initiateSession, type Sender } from './session-start.ts'

export type { SessionRecord } from './session.ts'
export type { Sender } from './session-start.ts'

/**
 * Creates the record for a new peer, or for one whose record was lost. Its creation time tells the
 * peer which of our records is newer.
 */
export function newSessionRecord(peer: Uint8Array, nowMs: number): SessionRecord {
  if (peer.length !== PEER_ID_BYTES) {
    throw new RangeError(`a peer id must have ${PEER_ID_BYTES} bytes, not ${peer.length}`)
  }

  return {
    peer,
    createdAtMs: Math.max(1, Math.floor(nowMs)),
    mailbox: undefined,
    isStrict: false,
    sessions: [],
  }
}

/**
 * Chooses the session to send on, or returns undefined if a new one is needed.
 *
 * Sessions in which the peer has sent a message are preferred. Of these, we only consider the ones
 * that belong to the peer's newest session record, because a peer that lost its state no longer has
 * the sessions of its older records. If several remain, both sides pick the one with the smallest
 * id. If the peer has not sent anything yet, we use the session that we started, for as long as its
 * introduction is valid. A strict record leaves out all sessions that are not verified.
 */
export function sessionToSendOn(record: SessionRecord, nowMs: number): Session | undefined {
  const sessions = record.sessions.filter(({ isVerified }) => isVerified || !record.isStrict)
  const creationTimes = sessions.flatMap(({ peerCreatedAtMs }) => peerCreatedAtMs ?? [])
  const newestAtMs = Math.max(...creationTimes)
  const inNewestRecord = sessions.filter(({ peerCreatedAtMs }) => peerCreatedAtMs === newestAtMs)
  if (inNewestRecord.length > 0) {
    return inNewestRecord.reduce((smallest, session) =>
      isLess(session.id, smallest.id) ? session : smallest,
    )
  }

  return sessions.find(
    ({ phase }) => phase.kind === 'sending' && nowMs < (phase.introduction?.untilMs ?? 0),
  )
}

/** Compares two ids of the same length in lexicographic order. */
function isLess(one: Uint8Array, other: Uint8Array): boolean {
  const firstDifference = one.findIndex((byte, index) => byte !== other[index])
  return firstDifference >= 0 && (one[firstDifference] ?? 0) < (other[firstDifference] ?? 0)
}

/**
 * Returns the device proof to include in our next message, or undefined if we have no second
 * session to refer to.
 *
 * Each side verifies only the session that it began itself. Two strict peers would therefore each
 * send only in their own session, and neither ratchet would advance. The proof is a hash of the ids
 * of both sessions. Only the two sides of a session know its id, so this shows the peer that the
 * same device is in both, and it can then verify ours too (`applyDeviceProof`).
 */
export async function deviceProof({ hash }: Suite, record: SessionRecord, nowMs: number) {
  const current = sessionToSendOn(record, nowMs)
  const other = record.sessions.find(
    (session) => session !== current && session.receiving.length > 0,
  )
  if (current === undefined || other === undefined) {
    return undefined
  }

  return hash.sha256(DEVICE_PROOF, other.id, current.id)
}

/**
 * Marks the session that has just received a message as verified, if the message's proof refers to
 * a verified session.
 */
export async function applyDeviceProof(
  { hash }: Suite,
  record: SessionRecord,
  proof: Uint8Array | undefined,
) {
  if (proof === undefined) {
    return record
  }

  // The session that has just received the message comes first.
  const [current, ...others] = record.sessions as [Session, ...Session[]]
  for (const { id, isVerified } of others) {
    if (isVerified && equalBytes(proof, await hash.sha256(DEVICE_PROOF, id, current.id))) {
      return { ...record, sessions: [{ ...current, isVerified: true }, ...others] }
    }
  }

  return record
}

/**
 * Stops sending in the existing sessions, after the peer has failed to decrypt a message. Their
 * keys are kept for messages that are still on their way to us. The later creation time makes the
 * peer prefer the session that we begin next.
 */
export function abandonSessions(record: SessionRecord, nowMs: number): SessionRecord {
  const sessions = record.sessions.map((session) => ({ ...session, isVerified: false }))
  return {
    ...record,
    sessions,
    isStrict: true,
    createdAtMs: Math.max(record.createdAtMs + 1, Math.floor(nowMs)),
  }
}

/**
 * The ratchet gets new secrets only when the receiver replies. After this many messages in a row,
 * the receiver therefore replies even if it has nothing to send.
 */
const UNANSWERED_MAX = 32

/**
 * Returns true if we should reply just to advance the ratchet: either the peer is still repeating
 * its introduction, or it has sent `UNANSWERED_MAX` messages without a reply.
 */
export function needsEmptyReply({ sessions: [session] }: SessionRecord): boolean {
  if (session?.phase.kind !== 'receiving') {
    return false
  }

  const isPeerIntroducing = session.turn === 0
  const unanswered = session.receiving[0]?.next ?? 0
  return isPeerIntroducing || unanswered >= UNANSWERED_MAX
}

/**
 * Keeps only the most recently used session, if both sides write in it. Call this once no other has
 * been used for as long as a message can be late.
 */
export function forgetOtherSessions(record: SessionRecord, nowMs: number): SessionRecord {
  const [session, ...others] = record.sessions
  const isUsedByBothSides =
    session !== undefined && session.turn > 0 && session === sessionToSendOn(record, nowMs)
  return isUsedByBothSides && others.length > 0 ? { ...record, sessions: [session] } : record
}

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

  const { introduction } = step.sending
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

/**
 * Adds or replaces a session, marks it as the most recently used, and deletes any sessions and keys
 * that exceed the limits.
 */
export function withSession(
  sessionRecord: SessionRecord,
  session: Session,
  nowMs: number,
): SessionRecord {
  const others = sessionRecord.sessions.filter(({ id }) => !equalBytes(id, session.id))
  const sessions = [session, ...others].slice(0, MAIL_SESSIONS_MAX)
  return forgetOldKeys({ ...sessionRecord, sessions }, nowMs)
}

/**
 * Erases expired keys of skipped messages, for forward secrecy. Call this once a day and commit the
 * result. Returns the same object if nothing has expired.
 */
export function forgetOldKeys(sessionRecord: SessionRecord, nowMs: number): SessionRecord {
  const all = sessionRecord.sessions.flatMap(({ receiving }) =>
    receiving.flatMap(({ skipped }) => skipped),
  )
  const live = all.filter(({ untilMs }) => untilMs > nowMs)
  const excess = live.length - MAIL_SKIPPED_MAX

  const areKeysUnchanged = live.length === all.length && excess <= 0
  if (areKeysUnchanged && sessionRecord.sessions.every(hasOnlyNeededChains)) {
    return sessionRecord
  }

  const oldestFirst = live.toSorted((one, other) => one.untilMs - other.untilMs)
  const retained = new Set(excess > 0 ? oldestFirst.slice(excess) : live)
  const sessions = sessionRecord.sessions.map((session) => retainKeys(session, retained))

  return { ...sessionRecord, sessions }
}

/** The chain of an earlier turn is needed only while it has keys for late messages. */
function hasOnlyNeededChains({ receiving }: Session): boolean {
  return receiving.length <= MAIL_CHAINS_MAX && receiving.slice(1).every(hasKeys)
}

/** Erases all other skipped keys, and the chains of earlier turns that have no key left. */
function retainKeys(session: Session, retained: ReadonlySet<unknown>): Session {
  const chains = session.receiving.map((chain) => ({
    ...chain,
    skipped: chain.skipped.filter((key) => retained.has(key)),
  }))
  const needed = chains.filter((chain, index) => index === 0 || hasKeys(chain))

  return { ...session, receiving: needed.slice(0, MAIL_CHAINS_MAX) }
}

function hasKeys({ skipped }: { readonly skipped: readonly unknown[] }): boolean {
  return skipped.length > 0
}

// Maintains the record of all our encrypted sessions with one device of a peer, and chooses the one
// to send in. Every function returns a new record, or the same one if nothing has changed.
//
// A record holds several sessions, because both sides may begin one at the same time, or lose their
// state. The most recently used comes first, and a session's `phase` says whose turn it is.

import { equalBytes } from '../../core/base/formats/bytes.ts'
import type { Suite } from '../../core/crypto/suite.ts'
import { PEER_ID_BYTES } from '../../core/identity/peer-id.ts'
import { MAIL_RECEIVING_CHAINS_MAX, MAIL_SESSIONS_MAX, MAIL_SKIPPED_KEYS_MAX } from '../limits.ts'
import { DEVICE_PROOF } from './labels.ts'
import {
  EARLIEST_KNOWN_TIME_MS,
  type ReceivingChain,
  type Session,
  type SessionRecord,
} from './session.ts'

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
    createdAtMs: Math.max(EARLIEST_KNOWN_TIME_MS, Math.floor(nowMs)),
    mailbox: undefined,
    sendsOnlyIfVerified: false,
    sessions: [],
  }
}

/** Chooses the session to send in, or returns undefined if a new one is needed. */
export function sessionToSendOn(record: SessionRecord, nowMs: number): Session | undefined {
  const allowed = record.sendsOnlyIfVerified
    ? record.sessions.filter((session) => session.isDeviceVerified)
    : record.sessions

  const heardFrom = allowed.filter(hasHeardFromPeer)
  if (heardFrom.length === 0) {
    return allowed.find((session) => hasValidIntroduction(session, nowMs))
  }

  // A peer that has lost its state creates a new record, and no longer has the older sessions.
  const newestRecordAtMs = Math.max(...heardFrom.map((session) => session.peerRecordCreatedAtMs))
  const inNewestRecord = heardFrom.filter(
    (session) => session.peerRecordCreatedAtMs === newestRecordAtMs,
  )

  // Both sides pick the smallest id, so that they settle on the same session.
  return inNewestRecord.reduce((smallest, session) =>
    isLess(session.id, smallest.id) ? session : smallest,
  )
}

/** Every message from the peer says when it created its record, so we learn that from the first. */
function hasHeardFromPeer(
  session: Session,
): session is Session & { peerRecordCreatedAtMs: number } {
  return session.peerRecordCreatedAtMs !== undefined
}

function hasValidIntroduction({ phase }: Session, nowMs: number): boolean {
  const introduction = phase.kind === 'sending' ? phase.introduction : undefined
  return introduction !== undefined && nowMs < introduction.untilMs
}

/** Compares two ids of the same length in lexicographic order. */
function isLess(one: Uint8Array, other: Uint8Array): boolean {
  const firstDifference = one.findIndex((byte, index) => byte !== other[index])
  return firstDifference >= 0 && (one[firstDifference] ?? 0) < (other[firstDifference] ?? 0)
}

/**
 * Called when the peer has failed to decrypt a message, and so may have lost our sessions. To stop
 * sending in them, we mark them all as unverified, and send only in verified ones from now on.
 * Their keys are kept for messages that are still on their way to us.
 */
export function abandonSessions(record: SessionRecord, nowMs: number): SessionRecord {
  const sessions = record.sessions.map((session) => ({ ...session, isDeviceVerified: false }))

  // To the peer this now looks like a new record, so it will prefer the session that we begin next.
  const createdAtMs = Math.max(record.createdAtMs + 1, Math.floor(nowMs))

  return { ...record, sessions, sendsOnlyIfVerified: true, createdAtMs }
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
export function needsEmptyReply(record: SessionRecord): boolean {
  const session = lastUsedSession(record)
  if (session === undefined) {
    return false
  }

  // Messages are numbered from 0 in each turn, so the next number is also their count.
  const [currentChain] = session.receivingChains
  const receivedCount = currentChain?.nextNumber ?? 0

  // The peer starts a new turn once it has read a reply. If it goes on with its old one, then our
  // replies may have been refused or lost, so we send one more for each `UNANSWERED_MAX` messages.
  if (session.phase.kind === 'sending') {
    const repliesSent = session.phase.nextNumber
    return receivedCount >= (repliesSent + 1) * UNANSWERED_MAX
  }

  const isPeerIntroducing = session.turn === 0
  return isPeerIntroducing || receivedCount >= UNANSWERED_MAX
}

/**
 * Drops all sessions but the most recently used one, provided that both sides have settled on it.
 * The caller must first wait until no late message can still arrive in the others.
 */
export function forgetOtherSessions(record: SessionRecord, nowMs: number): SessionRecord {
  const session = lastUsedSession(record)
  if (session === undefined || record.sessions.length === 1) {
    return record
  }

  const hasBeenAnswered = session.turn > 0
  const isOurChoice = session === sessionToSendOn(record, nowMs)
  return hasBeenAnswered && isOurChoice ? { ...record, sessions: [session] } : record
}

function lastUsedSession(record: SessionRecord): Session | undefined {
  return record.sessions[0]
}

/**
 * Adds or replaces a session, marks it as the most recently used, and deletes any sessions and keys
 * that exceed the limits.
 */
export function withSession(record: SessionRecord, session: Session, nowMs: number): SessionRecord {
  const others = record.sessions.filter(({ id }) => !equalBytes(id, session.id))
  const sessions = [session, ...others].slice(0, MAIL_SESSIONS_MAX)
  return forgetOldKeys({ ...record, sessions }, nowMs)
}

// ---- skipped keys -------------------------------------------------------------------------------
//
// If a message is missing, its key stays in its chain's `skipped` list, in case it arrives late.
// For forward secrecy, and to bound the size of the record, these keys must not stay for ever.

type SkippedKey = ReceivingChain['skipped'][number]

/**
 * Erases the skipped keys that have expired, the oldest ones beyond the limit, and the chains that
 * are no longer needed. Call this once a day and commit the result. Returns the same object if
 * there is nothing to erase.
 */
export function forgetOldKeys(record: SessionRecord, nowMs: number): SessionRecord {
  const allKeys = record.sessions
    .flatMap((session) => session.receivingChains)
    .flatMap((chain) => chain.skipped)
  const keysToKeep = allKeys
    .filter(({ untilMs }) => untilMs > nowMs)
    .sort((one, other) => one.untilMs - other.untilMs)
    .slice(-MAIL_SKIPPED_KEYS_MAX)

  const keepsAllChains = record.sessions.every(
    ({ receivingChains }) => neededChains(receivingChains).length === receivingChains.length,
  )
  if (keysToKeep.length === allKeys.length && keepsAllChains) {
    return record
  }

  const kept = new Set(keysToKeep)
  return { ...record, sessions: record.sessions.map((session) => withOnlyKeys(session, kept)) }
}

function withOnlyKeys(session: Session, kept: ReadonlySet<SkippedKey>): Session {
  const chains = session.receivingChains.map((chain) => ({
    ...chain,
    skipped: chain.skipped.filter((key) => kept.has(key)),
  }))

  return { ...session, receivingChains: neededChains(chains) }
}

/** The newest chain comes first, and is always needed. An older one is needed while it has keys. */
function neededChains(chains: readonly ReceivingChain[]): ReceivingChain[] {
  const needed = chains.filter((chain, index) => index === 0 || chain.skipped.length > 0)
  return needed.slice(0, MAIL_RECEIVING_CHAINS_MAX)
}

// ---- device proofs ------------------------------------------------------------------------------
//
// All of a user's devices share one identity key. So we are sure of the device only in a session
// that we began ourselves, with the prekeys from that device's mailbox. If both sides insisted on
// such a session, each would send only in its own, and neither ratchet would ever advance.
//
// A device proof solves this. It is a hash of two session ids. Only the two sides of a session know
// its id, so the sender must be in both. If the receiver has verified one of those sessions, the
// other is now verified too.

/**
 * Returns the proof to include in our next message. It refers to another session in which the peer
 * has written, and is undefined if there is none.
 */
export async function deviceProof(
  { hash }: Suite,
  record: SessionRecord,
  nowMs: number,
): Promise<Uint8Array | undefined> {
  const sendingSession = sessionToSendOn(record, nowMs)
  const otherSession = record.sessions.find(
    (session) => session !== sendingSession && session.receivingChains.length > 0,
  )
  if (sendingSession === undefined || otherSession === undefined) {
    return undefined
  }

  return hash.sha256(DEVICE_PROOF, otherSession.id, sendingSession.id)
}

/**
 * Marks the session that has just received a message as verified, if the message's proof refers to
 * a verified session.
 */
export async function applyDeviceProof(
  { hash }: Suite,
  record: SessionRecord,
  proof: Uint8Array | undefined,
): Promise<SessionRecord> {
  // A record lists its most recently used session first.
  const [receivingSession, ...others] = record.sessions
  if (proof === undefined || receivingSession === undefined) {
    return record
  }

  for (const verified of others.filter((session) => session.isDeviceVerified)) {
    const expected = await hash.sha256(DEVICE_PROOF, verified.id, receivingSession.id)
    if (equalBytes(proof, expected)) {
      return { ...record, sessions: [{ ...receivingSession, isDeviceVerified: true }, ...others] }
    }
  }

  return record
}

// Lets a peer verify that two of its sessions lead to the same device.
//
// All of a user's devices share one identity key. So we are sure of the device only in a session
// that we began ourselves, with the prekeys from that device's mailbox. If both sides insisted on
// such a session, each would send only in its own, and neither ratchet would ever advance.
//
// A *device proof* solves this. It is a hash of two session ids. Only the two sides of a session
// know its id, so the sender must be in both. If the receiver has verified one of those sessions,
// the other is now verified too.

import { equalBytes } from '../../core/base/bytes.ts'
import type { Suite } from '../../core/crypto/suite.ts'
import { DEVICE_PROOF } from './labels.ts'
import type { SessionRecord } from './session.ts'
import { sessionToSendOn } from './session-record.ts'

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

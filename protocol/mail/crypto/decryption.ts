// Decrypts the envelopes that arrive in our mailbox. `openEnvelope` is the entry point, and seal.ts
// has the matching encryption.
//
// An envelope does not name its sender. To find its session, we compute one HMAC for each ratchet
// turn that it could belong to, and compare it with the envelope's tag. If none matches, the
// envelope may start a new session, so we try the prekeys that we have published for that purpose.
//
// Nothing here mutates state. The caller must commit the returned state before acknowledging the
// envelope. A helper that can fail returns either its result or a `DropReason`, which is a string.

import { equalBytes } from '../../core/base/formats/bytes.ts'
import * as t from '../../core/base/formats/codec.ts'
import { equalMacs } from '../../core/crypto/equal-macs.ts'
import type { Suite } from '../../core/crypto/suite.ts'
import { DROP, type Dropped, type DropReason, dropped, isDropReason } from './drops.ts'
import {
  ADDRESS,
  ADDRESS_OFFSET,
  bodyOffset,
  deriveAddressKey,
  deriveIntroductionKey,
  deriveSaltedKey,
  HEADER,
  hasKemCiphertext,
  headerOffset,
  INTRODUCTION,
  INTRODUCTION_OFFSET,
  introductionPsk,
  openBody,
  openPart,
  PREAMBLE_BYTES,
  type Preamble,
  readPreamble,
} from './envelope.ts'
import { SEAL_BODY, SEAL_HEADER } from './labels.ts'
import { isZero } from './layout.ts'
import {
  addToReplayList,
  deriveKeyPair,
  eraseOneTimePrekey,
  findOneTime,
  forgetOldPrekeys,
  hasUsedReplayListShare,
  isInReplayList,
  needsOneTimePrekey,
  type Prekeys,
  type SignedPrekey,
} from './prekeys.ts'
import { closeChain, computeTag, deriveTurnKeys, receivingKey } from './ratchet.ts'
import {
  clampCreationTime,
  type HeaderKeys,
  type ReceivingChain,
  type Session,
  type SessionRecord,
} from './session.ts'
import { newSessionRecord, withSession } from './session-record.ts'
import { type AcceptedSession, acceptSession } from './session-start.ts'

export interface Recipient {
  /** The 32 bytes of our PeerId. */
  readonly id: Uint8Array
  /** Our secret prekeys, and the list of sessions whose first message must not be replayed. */
  readonly prekeys: Prekeys
  /** The records are tried in this order, so pass the most recently used one first. */
  readonly sessionRecords: readonly SessionRecord[]
}

export interface Opened {
  readonly kind: 'opened'
  /** The 32 bytes of the sender's authenticated PeerId. */
  readonly from: Uint8Array
  readonly content: Uint8Array
  /**
   * The updated state for this sender. Commit it together with the prekeys before acknowledging the
   * envelope.
   */
  readonly sessionRecord: SessionRecord
  /**
   * The updated prekeys. They change only if the message began a session. For any other message,
   * this is the object that was passed in.
   */
  readonly prekeys: Prekeys
  /** True if this message began a session. */
  readonly introduced: boolean
}

type OpenResult = Opened | Dropped<DropReason>

/** The envelope that is being decrypted. */
interface IncomingEnvelope {
  readonly envelope: Uint8Array
  readonly salt: Uint8Array
  readonly nowMs: number
}

/**
 * Returns the content, or the reason why the envelope was dropped. Never throws on invalid input.
 */
export async function openEnvelope(
  suite: Suite,
  me: Recipient,
  envelope: Uint8Array,
  nowMs: number,
): Promise<OpenResult> {
  const preamble = readPreamble(envelope)
  if (preamble === undefined) {
    return dropped(DROP.malformed)
  }

  const incoming = { envelope, salt: preamble.salt, nowMs }
  const peerTurn = await findTurn(suite, me.sessionRecords, preamble)
  if (peerTurn !== undefined) {
    return openLaterMessage(suite, me, peerTurn, incoming)
  }

  // An envelope of the smallest size has no room for the KEM ciphertext of a first message.
  if (!hasKemCiphertext(envelope.length)) {
    return dropped(DROP.notForUs)
  }

  const unexpiredPrekeys = forgetOldPrekeys(me.prekeys, nowMs)
  const match = await findPrekey(suite, me.id, unexpiredPrekeys, envelope)
  if (match === undefined) {
    return dropped(DROP.notForUs)
  }

  try {
    return await openFirstMessage(suite, me, unexpiredPrekeys, match, incoming)
  } finally {
    match.envelopeSecret.fill(0)
  }
}

// ---- later messages -----------------------------------------------------------------------------
// The tag has identified the turn. We decrypt the header, advance the ratchet if that turn is new,
// and then decrypt the body.

/** A turn of the peer that an envelope may belong to. */
interface PeerTurn {
  readonly sessionRecord: SessionRecord
  readonly session: Session
  readonly headerKeys: HeaderKeys
  /** The turn's number, or `next` for the peer's next turn, of which we have no message yet. */
  readonly turn: number | 'next'
}

/**
 * Number of HMACs that are computed in parallel. A batch is large enough to keep all threads busy,
 * but small enough that little work is wasted after a match.
 */
const TAG_BATCH_SIZE = 64

async function findTurn(
  { hash }: Suite,
  sessionRecords: readonly SessionRecord[],
  { salt, lookupTag }: Preamble,
): Promise<PeerTurn | undefined> {
  const candidates = sessionRecords.flatMap(listPeerTurns)

  for (let start = 0; start < candidates.length; start += TAG_BATCH_SIZE) {
    const batch = candidates.slice(start, start + TAG_BATCH_SIZE)
    const tags = await Promise.all(
      batch.map(({ headerKeys }) => computeTag(hash, headerKeys.tagKey, salt)),
    )

    const index = tags.findIndex((expected) => equalMacs(expected, lookupTag))
    if (index >= 0) {
      return batch[index]
    }
  }

  return undefined
}

/** Returns the turns that an envelope can belong to: the peer's next one, and its earlier ones. */
function listPeerTurns(sessionRecord: SessionRecord): readonly PeerTurn[] {
  const turns: PeerTurn[] = []

  for (const session of sessionRecord.sessions) {
    // If we sent last, the peer's reply will begin a new turn.
    if (session.phase.kind === 'sending') {
      turns.push({ sessionRecord, session, headerKeys: session.phase.replyKeys, turn: 'next' })
    }

    // Turn 0 has no header keys, because its messages are first messages.
    for (const { headerKeys, turn } of session.receivingChains) {
      if (headerKeys !== undefined) {
        turns.push({ sessionRecord, session, headerKeys, turn })
      }
    }
  }

  return turns
}

type Header = t.Infer<typeof HEADER>

async function openLaterMessage(
  suite: Suite,
  me: Recipient,
  peerTurn: PeerTurn,
  incoming: IncomingEnvelope,
): Promise<OpenResult> {
  const { envelope, salt, nowMs } = incoming
  const { sessionRecord, session, headerKeys, turn } = peerTurn
  const start = headerOffset(envelope.length)
  const end = bodyOffset('later', envelope.length)

  const headerKey = await deriveSaltedKey(suite, headerKeys.encryptionKey, SEAL_HEADER, salt)
  const bytes = await openPart(headerKey, envelope, start, end)
  const header = bytes && t.tryDecode(HEADER, bytes)
  if (header === undefined) {
    return dropped(DROP.undecryptable)
  }

  const { number } = header
  if (turn !== 'next') {
    return openWithChain(suite, me, { sessionRecord, session, turn, number }, incoming)
  }

  const advanced = await beginPeerTurn(suite, peerTurn, header, nowMs)
  if (isDropReason(advanced)) {
    return dropped(advanced)
  }

  const position = { sessionRecord, session: advanced, turn: advanced.turn, number }
  return openWithChain(suite, me, position, incoming)
}

/**
 * Advances the session to the peer's next turn. The caller only keeps the result if the message's
 * body can then be decrypted.
 */
async function beginPeerTurn(
  suite: Suite,
  { session, headerKeys }: PeerTurn,
  header: Header,
  nowMs: number,
): Promise<Session | DropReason> {
  const { phase } = session
  // The peer's next turn can only answer a turn of ours.
  if (phase.kind !== 'sending') {
    return DROP.undecryptable
  }

  const pair = await suite.kem.keyPair(phase.ratchetSeed)
  const sharedSecret = await pair.decapsulate(header.turnCiphertext)
  if (sharedSecret === undefined) {
    return DROP.invalidKeyOrCiphertext
  }

  // Our reply will encapsulate to the peer's new key, so an invalid one must be rejected now.
  const trial = await suite.kem.encapsulate(header.ratchetKey)
  if (trial === undefined) {
    return DROP.invalidKeyOrCiphertext
  }

  const earlierChains = await closeNewestChain(suite, session, header.previousTurnLength, nowMs)
  if (isDropReason(earlierChains)) {
    return earlierChains
  }

  const turn = session.turn + 1
  const { rootKey, chainKey } = await deriveTurnKeys(
    suite.hash,
    session,
    turn,
    sharedSecret,
    header,
  )
  const newChain: ReceivingChain = { turn, headerKeys, chainKey, nextNumber: 0, skipped: [] }

  return {
    ...session,
    turn,
    rootKey,
    peerRecordCreatedAtMs:
      session.peerRecordCreatedAtMs ?? clampCreationTime(header.recordCreatedAtMs, nowMs),
    phase: {
      kind: 'receiving',
      peerKey: header.ratchetKey.slice(),
      previousTurnLength: phase.nextNumber,
    },
    receivingChains: [newChain, ...earlierChains],
  }
}

/** Ends the peer's previous turn, if there is one. We keep the keys of its missing messages. */
async function closeNewestChain(
  { hash }: Suite,
  session: Session,
  turnLength: number,
  nowMs: number,
): Promise<ReceivingChain[] | DropReason> {
  const [newestChain, ...olderChains] = session.receivingChains
  if (newestChain === undefined) {
    return []
  }

  const result = await closeChain(hash, newestChain, turnLength, nowMs)
  return isDropReason(result) ? result : [result, ...olderChains]
}

interface MessagePosition {
  readonly sessionRecord: SessionRecord
  readonly session: Session
  readonly turn: number
  readonly number: number
}

/**
 * Decrypts the body with its message key. The state is only updated here, once the message has been
 * authenticated.
 */
async function openWithChain(
  suite: Suite,
  me: Recipient,
  { sessionRecord, session, turn, number }: MessagePosition,
  { envelope, salt, nowMs }: IncomingEnvelope,
): Promise<OpenResult> {
  const chain = session.receivingChains.find((candidate) => candidate.turn === turn)
  if (chain === undefined) {
    return dropped(DROP.replayed)
  }

  const received = await receivingKey(suite.hash, chain, number, nowMs)
  if (isDropReason(received)) {
    return dropped(received)
  }

  // All messages of turn 0 are first messages, and no others are.
  const bodyStart = bodyOffset(turn === 0 ? 'first' : 'later', envelope.length)
  const bodyKey = await deriveSaltedKey(suite, received.messageKey, SEAL_BODY, salt)
  const content = await openBody(bodyKey, envelope, bodyStart)
  if (isDropReason(content)) {
    return dropped(content)
  }

  const receivingChains = session.receivingChains.map((other) =>
    other === chain ? received.chain : other,
  )
  return {
    kind: 'opened',
    from: sessionRecord.peer,
    content,
    sessionRecord: withSession(sessionRecord, { ...session, receivingChains }, nowMs),
    prekeys: me.prekeys,
    introduced: false,
  }
}

// ---- first messages -----------------------------------------------------------------------------
// A first message has three encrypted parts: the address names the session and the one-time prekey,
// the introduction names the sender, and the body has the content.

async function openFirstMessage(
  suite: Suite,
  me: Recipient,
  unexpiredPrekeys: Prekeys,
  match: PrekeyMatch,
  incoming: IncomingEnvelope,
): Promise<OpenResult> {
  const { envelope, nowMs } = incoming
  const { sessionId, oneTimeId, number } = match.address

  // A sender repeats its introduction until we reply, so the session may already exist.
  for (const sessionRecord of me.sessionRecords) {
    const session = sessionRecord.sessions.find((known) => equalBytes(known.id, sessionId))
    if (session !== undefined) {
      return openWithChain(suite, me, { sessionRecord, session, turn: 0, number }, incoming)
    }
  }

  // We have no such session. If its id is in the replay list, it existed once and has been deleted.
  // Only sessions that began without a one-time prekey are listed there.
  if (isInReplayList(unexpiredPrekeys, sessionId)) {
    return dropped(DROP.replayed)
  }

  const accepted = await openIntroduction(suite, me.id, unexpiredPrekeys, match, envelope, nowMs)
  if (isDropReason(accepted)) {
    return dropped(accepted)
  }

  const { from, mailbox, session } = accepted

  // Without a one-time prekey to erase, only the replay list prevents a replay.
  const usesOneTimePrekey = !isZero(oneTimeId)
  if (!usesOneTimePrekey && hasUsedReplayListShare(unexpiredPrekeys, from)) {
    return dropped(DROP.replayListFull)
  }

  // Each of the sender's devices has a different mailbox id, so we keep a separate session record
  // for each. A record that we created ourselves has no mailbox id until its first introduction.
  const known = me.sessionRecords.find(
    (record) =>
      equalBytes(record.peer, from) &&
      (record.mailbox === undefined || equalBytes(record.mailbox, mailbox)),
  )
  const sessionRecord = { ...(known ?? newSessionRecord(from, nowMs)), mailbox }

  const position = { sessionRecord, session, turn: 0, number }
  const opened = await openWithChain(suite, me, position, incoming)
  if (opened.kind === 'drop') {
    return opened
  }

  const remainingPrekeys = usesOneTimePrekey
    ? eraseOneTimePrekey(unexpiredPrekeys, oneTimeId)
    : addToReplayList(unexpiredPrekeys, match.signedPrekey, { sessionId, sender: from })
  return { ...opened, prekeys: remainingPrekeys, introduced: true }
}

// ---- the introduction of a first message --------------------------------------------------------
//
//   preamble ‖ KEM ciphertext ‖ address ‖ introduction ‖ body
//
// 1. Our signed prekey opens the KEM ciphertext, which gives the envelope secret.
// 2. The envelope secret decrypts the address, which names the session and a one-time prekey.
// 3. That prekey opens a second ciphertext inside the address, which gives the session secret.
// 4. Both secrets together decrypt the introduction, in which the sender proves who it is.

/** The result of steps 1 and 2. */
export interface PrekeyMatch {
  readonly signedPrekey: SignedPrekey
  readonly signedPublicKey: Uint8Array
  readonly envelopeSecret: Uint8Array
  readonly address: t.Infer<typeof ADDRESS>
}

/**
 * Steps 1 and 2: finds the signed prekey by trial decryption, newest first. The envelope does not
 * name the prekey, because observers could then recognise the envelope as a first message.
 */
async function findPrekey(
  suite: Suite,
  ownId: Uint8Array,
  prekeys: Prekeys,
  envelope: Uint8Array,
): Promise<PrekeyMatch | undefined> {
  const kemCiphertext = envelope.slice(PREAMBLE_BYTES, ADDRESS_OFFSET)

  for (const signedPrekey of prekeys.signed) {
    const keyPair = await deriveKeyPair(suite, signedPrekey)
    const envelopeSecret = await keyPair.decapsulate(kemCiphertext)
    if (envelopeSecret === undefined) {
      continue
    }

    const addressKey = await deriveAddressKey(suite, envelopeSecret, ownId)
    const bytes = await openPart(addressKey, envelope, ADDRESS_OFFSET, INTRODUCTION_OFFSET)
    const address = bytes && t.tryDecode(ADDRESS, bytes)
    if (address !== undefined) {
      return { signedPrekey, signedPublicKey: keyPair.publicKey, envelopeSecret, address }
    }
  }

  return undefined
}

/** Steps 3 and 4. Resolves to the new session, or to the reason for dropping the envelope. */
async function openIntroduction(
  suite: Suite,
  ownId: Uint8Array,
  prekeys: Prekeys,
  { signedPrekey, signedPublicKey, envelopeSecret, address }: PrekeyMatch,
  envelope: Uint8Array,
  nowMs: number,
): Promise<AcceptedSession | DropReason> {
  const { oneTimeId, sessionCiphertext, sessionId } = address
  const usesOneTimePrekey = !isZero(oneTimeId)

  // Without a one-time prekey to use up, only a list of past sessions stops a replay.
  if (!usesOneTimePrekey && needsOneTimePrekey(prekeys, signedPrekey)) {
    return DROP.replayListFull
  }

  const oneTimePrekey = usesOneTimePrekey ? findOneTime(prekeys, oneTimeId) : undefined
  if (usesOneTimePrekey && oneTimePrekey === undefined) {
    return DROP.prekeyUsed
  }

  // A sender that got no one-time prekey has used the signed prekey for this secret too.
  const oneTimePair = oneTimePrekey && (await suite.kem.keyPair(oneTimePrekey.seed))
  const keyPair = oneTimePair ?? (await deriveKeyPair(suite, signedPrekey))
  const sessionSecret = await keyPair.decapsulate(sessionCiphertext)
  if (sessionSecret === undefined) {
    return DROP.invalidKeyOrCiphertext
  }

  // The session secret enters the introduction's key as a pre-shared key.
  const psk = { id: oneTimeId, key: await introductionPsk(suite, sessionSecret) }

  try {
    const introductionKey = await deriveIntroductionKey(suite, envelopeSecret, ownId, psk)
    const introductionEnd = bodyOffset('first', envelope.length)
    const bytes = await openPart(introductionKey, envelope, INTRODUCTION_OFFSET, introductionEnd)
    const introduction = bytes && t.tryDecode(INTRODUCTION, bytes)
    if (introduction === undefined) {
      return DROP.undecryptable
    }

    const ownKeys = {
      recipient: ownId,
      signedPrekey: signedPublicKey,
      oneTimeKey: oneTimePair?.publicKey,
      oneTimeId,
      sessionCiphertext,
    }
    return await acceptSession(suite, ownKeys, { sessionId, sessionSecret, introduction }, nowMs)
  } finally {
    sessionSecret.fill(0)
    psk.key.fill(0)
  }
}

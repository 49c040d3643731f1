// Decrypts envelopes.
//
// An envelope does not name its sender. To find its session, we compute one HMAC for each ratchet
// turn that it could belong to, and compare it with the envelope's tag. If none matches, the
// envelope may be a first message, so we try our prekeys.
//
// Nothing here mutates state. The caller must commit the returned state before acknowledging the
// envelope.

import { equalBytes } from '../../core/base/bytes.ts'
import * as t from '../../core/base/codec.ts'
import { equalMacs } from '../../core/crypto/equal-macs.ts'
import type { Suite } from '../../core/crypto/suite.ts'
import { MAIL_CLOCK_SKEW_MS } from '../limits.ts'
import { type Dropped, dropped, type MailDrop } from './drops.ts'
import {
  ADDRESS,
  ADDRESS_AT,
  bodyAt,
  HEADER,
  hasSlot,
  headerAt,
  INITIAL_MESSAGE,
  INTRODUCTION_AT,
  type Outside,
  openBody,
  readOutside,
  SLOT_AT,
  salted,
} from './envelope.ts'
import { acceptSession, addressBox, introductionBox, introductionPsk } from './initial-message.ts'
import { SEAL_BODY, SEAL_HEADER } from './labels.ts'
import { isZero } from './layout.ts'
import {
  canRemember,
  canRememberSender,
  consumePrekey,
  findOneTime,
  forgetOldPrekeys,
  isRemembered,
  keyPairOf,
  type Prekeys,
  type SignedPrekey,
} from './prekeys.ts'
import { closeChain, receivingKey, tagOf, turnSecrets } from './ratchet.ts'
import type { HeaderKeys, ReceivingChain, Session, SessionRecord } from './session.ts'
import { newSessionRecord, withSession } from './session-record.ts'

export interface Recipient {
  /** The 32 bytes of our PeerId. */
  readonly id: Uint8Array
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

type OpenResult = Opened | Dropped<MailDrop>

/**
 * Returns the content, or the reason why the envelope was dropped. Never throws on invalid input.
 */
export async function openEnvelope(
  suite: Suite,
  me: Recipient,
  envelope: Uint8Array,
  nowMs: number,
): Promise<OpenResult> {
  const outside = readOutside(envelope)
  if (outside === undefined) {
    return dropped('malformed')
  }

  const candidate = await findTurn(suite, me.sessionRecords, outside)
  if (candidate !== undefined) {
    return openLater(suite, me, candidate, outside, envelope, nowMs)
  }

  if (!hasSlot(envelope.length)) {
    return dropped('not-for-us')
  }

  const prekeys = forgetOldPrekeys(me.prekeys, nowMs)
  const found = await findPrekey(suite, me.id, prekeys, envelope)
  if (found === undefined) {
    return dropped('not-for-us')
  }

  return openFirst(suite, me, prekeys, found, outside, envelope, nowMs).finally(() =>
    found.shared.fill(0),
  )
}

// ---- later messages -----------------------------------------------------------------------------

interface Candidate {
  readonly sessionRecord: SessionRecord
  readonly session: Session
  readonly headerKeys: HeaderKeys
  /** Undefined if the envelope begins the peer's next turn. */
  readonly chain: ReceivingChain | undefined
}

/**
 * Number of HMACs that are computed in parallel. A batch is large enough to keep all threads busy,
 * but small enough that little work is wasted after a match.
 */
const TAG_BATCH_SIZE = 64

async function findTurn(
  { hash }: Suite,
  sessionRecords: readonly SessionRecord[],
  { salt, tag }: Outside,
): Promise<Candidate | undefined> {
  const candidates = sessionRecords.flatMap(candidatesOf)
  for (let at = 0; at < candidates.length; at += TAG_BATCH_SIZE) {
    const tried = candidates.slice(at, at + TAG_BATCH_SIZE)
    const tags = await Promise.all(
      tried.map(({ headerKeys }) => tagOf(hash, headerKeys.tags, salt)),
    )
    const found = tags.findIndex((one) => equalMacs(one, tag))
    if (found >= 0) {
      return tried[found]
    }
  }

  return undefined
}

function candidatesOf(sessionRecord: SessionRecord): readonly Candidate[] {
  return sessionRecord.sessions.flatMap((session) => {
    const { phase, receiving } = session
    const answer = phase.kind === 'sending' ? [{ headerKeys: phase.answer, chain: undefined }] : []
    const received = receiving.flatMap((chain) =>
      chain.headerKeys === undefined ? [] : [{ headerKeys: chain.headerKeys, chain }],
    )

    return [...answer, ...received].map((candidate) => ({ sessionRecord, session, ...candidate }))
  })
}

type Header = t.Infer<typeof HEADER>

async function openLater(
  suite: Suite,
  me: Recipient,
  candidate: Candidate,
  { salt }: Outside,
  envelope: Uint8Array,
  nowMs: number,
): Promise<OpenResult> {
  const [at, end] = [headerAt(envelope.length), bodyAt('later', envelope.length)]
  const { key, nonce } = await salted(suite, candidate.headerKeys.headers, SEAL_HEADER, salt)
  const bytes = await key.open(nonce, envelope.slice(0, at), envelope.slice(at, end))
  const header = bytes && t.tryDecode(HEADER, bytes)
  if (header === undefined) {
    return dropped('unopened')
  }

  const session =
    candidate.chain === undefined
      ? await nextTurn(suite, candidate, header, nowMs)
      : candidate.session
  if (typeof session === 'string') {
    return dropped(session)
  }

  const turn = candidate.chain?.turn ?? session.turn
  return openWithChain(
    suite,
    me,
    { ...candidate, session, turn, number: header.number },
    salt,
    envelope,
    nowMs,
  )
}

/**
 * Advances the session to the peer's next turn. The caller only keeps the result if the message's
 * body can then be decrypted.
 */
async function nextTurn(
  suite: Suite,
  { session, headerKeys }: Candidate,
  header: Header,
  nowMs: number,
): Promise<Session | MailDrop> {
  const { phase, receiving } = session
  if (phase.kind !== 'sending') {
    return 'unopened'
  }

  const pair = await suite.kem.keyPair(phase.seed)
  const sharedSecret = await pair.decapsulate(header.ciphertext)
  if (
    sharedSecret === undefined ||
    (await suite.kem.encapsulate(header.ratchetKey)) === undefined
  ) {
    return 'not-a-key'
  }

  const [last, ...older] = receiving
  const previous = last && (await closeChain(suite.hash, last, header.before, nowMs))
  if (previous === 'too-far') {
    return previous
  }

  const turn = session.turn + 1
  const { root, chain } = await turnSecrets(suite.hash, session, turn, sharedSecret, header)
  const begun: ReceivingChain = { turn, headerKeys, key: chain, next: 0, skipped: [] }

  return {
    ...session,
    turn,
    root,
    peerCreatedAtMs:
      session.peerCreatedAtMs ||
      Math.max(1, Math.min(header.createdAtMs, nowMs + MAIL_CLOCK_SKEW_MS)),
    phase: { kind: 'receiving', peerKey: header.ratchetKey.slice(), before: phase.next },
    receiving: previous === undefined ? [begun] : [begun, previous, ...older],
  }
}

interface Message {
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
  { sessionRecord, session, turn, number }: Message,
  salt: Uint8Array,
  envelope: Uint8Array,
  nowMs: number,
): Promise<OpenResult> {
  const chain = session.receiving.find((one) => one.turn === turn)
  const received =
    chain === undefined ? 'replayed' : await receivingKey(suite.hash, chain, number, nowMs)
  if (typeof received === 'string') {
    return dropped(received)
  }

  const at = bodyAt(turn === 0 ? 'first' : 'later', envelope.length)
  const content = await openBody(
    await salted(suite, received.messageKey, SEAL_BODY, salt),
    envelope,
    at,
  )

  if (typeof content === 'string') {
    return dropped(content)
  }

  const receiving = session.receiving.map((one) => (one === chain ? received.chain : one))
  return {
    kind: 'opened',
    from: sessionRecord.peer,
    content,
    sessionRecord: withSession(sessionRecord, { ...session, receiving }, nowMs),
    prekeys: me.prekeys,
    introduced: false,
  }
}

// ---- first messages -----------------------------------------------------------------------------

async function openFirst(
  suite: Suite,
  me: Recipient,
  prekeys: Prekeys,
  found: PrekeyMatch,
  { salt }: Outside,
  envelope: Uint8Array,
  nowMs: number,
): Promise<OpenResult> {
  const { session: id, number } = found.address
  for (const sessionRecord of me.sessionRecords) {
    const session = sessionRecord.sessions.find((one) => equalBytes(one.id, id))
    if (session !== undefined) {
      return openWithChain(
        suite,
        me,
        { sessionRecord, session, turn: 0, number },
        salt,
        envelope,
        nowMs,
      )
    }
  }

  if (isRemembered(prekeys, id)) {
    return dropped('replayed')
  }

  const accepted = await openIntroduction(suite, me.id, prekeys, found, envelope, nowMs)
  if (typeof accepted === 'string') {
    return dropped(accepted)
  }

  const { from, mailbox, session } = accepted
  const { oneTimeId } = found.address
  if (isZero(oneTimeId) && !canRememberSender(prekeys, from)) {
    return dropped('too-much-held')
  }

  // Each of the sender's devices has a different mailbox id, so we keep a separate session record
  // for each.
  const known = me.sessionRecords.find(
    (one) => equalBytes(one.peer, from) && equalBytes(one.mailbox ?? mailbox, mailbox),
  )
  const sessionRecord = { ...(known ?? newSessionRecord(from, nowMs)), mailbox }
  const opened = await openWithChain(
    suite,
    me,
    { sessionRecord, session, turn: 0, number },
    salt,
    envelope,
    nowMs,
  )

  if (opened.kind === 'drop') {
    return opened
  }

  return {
    ...opened,
    prekeys: consumePrekey(prekeys, found.signed, oneTimeId, id, from),
    introduced: true,
  }
}

type Address = t.Infer<typeof ADDRESS>

interface PrekeyMatch {
  readonly signed: SignedPrekey
  readonly signedKey: Uint8Array
  readonly shared: Uint8Array
  readonly address: Address
}

/**
 * Finds the signed prekey by trial decryption, newest first. The envelope does not name the prekey,
 * because observers could then recognise the envelope as a first message.
 */
async function findPrekey(
  suite: Suite,
  id: Uint8Array,
  { signed: all }: Prekeys,
  envelope: Uint8Array,
): Promise<PrekeyMatch | undefined> {
  for (const signed of all) {
    const pair = await keyPairOf(suite, signed)
    const shared = await pair.decapsulate(envelope.slice(SLOT_AT, ADDRESS_AT))
    if (shared === undefined) {
      continue
    }

    const { key, nonce } = await addressBox(suite, shared, id)
    const sealed = envelope.slice(ADDRESS_AT, INTRODUCTION_AT)
    const bytes = await key.open(nonce, envelope.slice(0, ADDRESS_AT), sealed)
    const address = bytes && t.tryDecode(ADDRESS, bytes)
    if (address !== undefined) {
      return { signed, signedKey: pair.publicKey, shared, address }
    }
  }

  return undefined
}

async function openIntroduction(
  suite: Suite,
  id: Uint8Array,
  prekeys: Prekeys,
  { signed, signedKey, shared, address }: PrekeyMatch,
  envelope: Uint8Array,
  nowMs: number,
) {
  const { oneTimeId, ciphertext, session } = address
  const pair = await oneTimePair(suite, prekeys, address)
  if (typeof pair === 'string') {
    return pair
  }

  const secret = await (pair ?? (await keyPairOf(suite, signed))).decapsulate(ciphertext)
  if (secret === undefined) {
    return 'not-a-key'
  }

  const psk = { id: oneTimeId, key: await introductionPsk(suite, secret) }
  const { key, nonce } = await introductionBox(suite, shared, id, psk)
  const end = bodyAt('first', envelope.length)
  const sealed = envelope.slice(INTRODUCTION_AT, end)
  const bytes = await key.open(nonce, envelope.slice(0, INTRODUCTION_AT), sealed)
  const initialMessage = bytes && t.tryDecode(INITIAL_MESSAGE, bytes)
  const to = {
    recipient: id,
    signedPrekey: signedKey,
    oneTimeKey: pair?.publicKey,
    oneTimeId,
    ciphertext,
  }

  const accepted =
    initialMessage &&
    (await acceptSession(suite, to, session.slice(), secret, initialMessage, nowMs))

  for (const used of [secret, psk.key]) {
    used.fill(0)
  }

  return accepted ?? 'unopened'
}

async function oneTimePair(suite: Suite, prekeys: Prekeys, { oneTimeId }: Address) {
  if (isZero(oneTimeId)) {
    return canRemember(prekeys) ? undefined : 'too-much-held'
  }

  const oneTime = findOneTime(prekeys, oneTimeId)
  return oneTime === undefined ? 'prekey-used' : suite.kem.keyPair(oneTime.seed)
}

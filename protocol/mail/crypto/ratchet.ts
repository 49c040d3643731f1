// The double ratchet, which derives the key of each message in a session. seal.ts uses it to
// encrypt, and decryption.ts to decrypt.
//
// Each turn gets new secrets from a key encapsulation, and each message gets a new key from a hash
// chain. An attacker who steals the state can read the rest of the current turn. Earlier messages
// stay secret, and later ones are secret again once both sides have begun a new turn.

import { type Hash, SIZES, type Suite } from '../../core/crypto/suite.ts'
import { MAIL_GAP_MAX, MAIL_LATE_ARRIVAL_MS, MAIL_SKIPPED_KEYS_MAX } from '../limits.ts'
import { DROP, type DropReason } from './drops.ts'
import { LOOKUP_TAG_BYTES } from './envelope.ts'
import {
  CHAIN_MESSAGE,
  CHAIN_STEP,
  FIRST_CHAIN,
  FIRST_ROOT,
  NEXT_HEADERS,
  NEXT_TAGS,
  TURN_CHAIN,
  TURN_ROOT,
} from './labels.ts'
import { expand, u32 } from './layout.ts'
import type { HeaderKeys, ReceivingChain, SendingPhase, Session } from './session.ts'

interface TurnKeys {
  /** The next turn derives its keys from this one. */
  readonly rootKey: Uint8Array
  /** The start of the hash chain for this turn's messages. */
  readonly chainKey: Uint8Array
}

/**
 * Derives the keys of turn 0 from the session's secret. `transcript` is a hash that ties them to
 * the introduction and to the recipient's keys.
 */
export async function deriveFirstTurnKeys(
  hash: Hash,
  secret: Uint8Array,
  transcript: Uint8Array,
): Promise<TurnKeys> {
  return {
    rootKey: await expand(hash, secret, FIRST_ROOT, [transcript]),
    chainKey: await expand(hash, secret, FIRST_CHAIN, [transcript]),
  }
}

type Ratchet = Pick<Session, 'turn' | 'rootKey' | 'phase' | 'receivingChains'>

/** Returns the initial state of the side that starts a session. */
export async function senderRatchet(
  hash: Hash,
  { rootKey, chainKey }: TurnKeys,
  own: Pick<SendingPhase, 'introduction' | 'ratchetKey' | 'ratchetSeed'>,
): Promise<Ratchet> {
  const phase: SendingPhase = {
    ...own,
    kind: 'sending',
    chainKey,
    nextNumber: 0,
    previousTurnLength: 0,
    // The messages of turn 0 carry our introduction in place of a header, so these two are unused.
    headerKeys: undefined,
    turnCiphertext: new Uint8Array(SIZES.kemCiphertext),
    replyKeys: await deriveHeaderKeys(hash, rootKey, 1),
  }

  return { turn: 0, rootKey, phase, receivingChains: [] }
}

/** Returns the initial state of the other side. `peerKey` is the sender's ratchet key. */
export function recipientRatchet({ rootKey, chainKey }: TurnKeys, peerKey: Uint8Array): Ratchet {
  return {
    turn: 0,
    rootKey,
    phase: { kind: 'receiving', peerKey, previousTurnLength: 0 },
    receivingChains: [{ turn: 0, headerKeys: undefined, chainKey, nextNumber: 0, skipped: [] }],
  }
}

/**
 * Derives a turn's keys from the previous root key and the secret that the turn's ciphertext
 * encapsulates. Both sides get the same result. `sharedSecret` is erased.
 */
export async function deriveTurnKeys(
  hash: Hash,
  { id, rootKey }: Pick<Session, 'id' | 'rootKey'>,
  turn: number,
  sharedSecret: Uint8Array,
  header: { readonly turnCiphertext: Uint8Array; readonly ratchetKey: Uint8Array },
): Promise<TurnKeys> {
  const mixedSecret = await hash.extract(rootKey, sharedSecret)
  const headerHash = await hash.sha256(header.turnCiphertext, header.ratchetKey)
  const context = [id, u32(turn), headerHash]
  const keys = {
    rootKey: await expand(hash, mixedSecret, TURN_ROOT, context),
    chainKey: await expand(hash, mixedSecret, TURN_CHAIN, context),
  }

  sharedSecret.fill(0)
  mixedSecret.fill(0)

  return keys
}

/**
 * Derives a turn's header keys from the previous turn's root key, so that the recipient can
 * recognise the turn before decrypting any of its messages.
 */
export async function deriveHeaderKeys(
  hash: Hash,
  rootKey: Uint8Array,
  turn: number,
): Promise<HeaderKeys> {
  return {
    tagKey: await expand(hash, rootKey, NEXT_TAGS, [u32(turn)]),
    encryptionKey: await expand(hash, rootKey, NEXT_HEADERS, [u32(turn)]),
  }
}

/** Computes the tag by which the recipient recognises an envelope's turn. */
export async function computeTag(
  hash: Hash,
  tagKey: Uint8Array,
  salt: Uint8Array,
): Promise<Uint8Array> {
  const mac = await hash.hmac(tagKey, salt)
  return mac.subarray(0, LOOKUP_TAG_BYTES)
}

/** A session in which it is our turn. */
type SendingSession = Session & { readonly phase: SendingPhase }

export interface SendingStep {
  /** The updated session, which can no longer produce `messageKey`. */
  readonly session: SendingSession
  readonly messageKey: Uint8Array
  /** The message's position in its turn. */
  readonly number: number
}

/** Returns the key for our next message, starting a new turn if the last message was the peer's. */
export async function nextSendingKey(suite: Suite, before: Session): Promise<SendingStep> {
  const session = await ensureOurTurn(suite, before)
  const number = session.phase.nextNumber
  const { messageKey, chainKey } = await stepChain(suite.hash, session.phase.chainKey)
  const phase = { ...session.phase, chainKey, nextNumber: number + 1 }

  return { session: { ...session, phase }, messageKey, number }
}

/** Begins a turn of ours, unless one is already in progress. */
async function ensureOurTurn(suite: Suite, session: Session): Promise<SendingSession> {
  const { phase } = session
  if (phase.kind === 'sending') {
    return { ...session, phase }
  }

  // Each turn brings a new key pair, to which the peer will encapsulate its reply.
  const ratchetSeed = suite.random(SIZES.kemSeed)
  const { publicKey: ratchetKey } = await suite.kem.keyPair(ratchetSeed)

  const encapsulated = await suite.kem.encapsulate(phase.peerKey)
  if (encapsulated === undefined) {
    throw new TypeError('invalid ratchet key: it should have been rejected when it was received')
  }

  const turn = session.turn + 1
  const { ciphertext: turnCiphertext, sharedSecret } = encapsulated
  const header = { turnCiphertext, ratchetKey }
  const { rootKey, chainKey } = await deriveTurnKeys(
    suite.hash,
    session,
    turn,
    sharedSecret,
    header,
  )

  const sending: SendingPhase = {
    ...header,
    kind: 'sending',
    chainKey,
    nextNumber: 0,
    previousTurnLength: phase.previousTurnLength,
    ratchetSeed,
    // Only turn 0 has an introduction.
    introduction: undefined,
    // These are the header keys of our turn, and those by which we will recognise the peer's next.
    headerKeys: await deriveHeaderKeys(suite.hash, session.rootKey, turn),
    replyKeys: await deriveHeaderKeys(suite.hash, rootKey, turn + 1),
  }

  return { ...session, turn, rootKey, phase: sending }
}

/** Derives a message key, and the chain key that replaces the given one. */
async function stepChain(hash: Hash, chainKey: Uint8Array) {
  return {
    messageKey: await expand(hash, chainKey, CHAIN_MESSAGE, []),
    chainKey: await expand(hash, chainKey, CHAIN_STEP, []),
  }
}

/** The chain of a turn that has not ended. */
type OngoingChain = ReceivingChain & { readonly chainKey: Uint8Array }

const isOngoing = (chain: ReceivingChain): chain is OngoingChain => chain.chainKey !== undefined

/**
 * Advances the chain to a message number. The keys of the messages before it go into `skipped`, in
 * case those arrive late.
 */
async function advanceTo(
  hash: Hash,
  chain: OngoingChain,
  number: number,
  nowMs: number,
): Promise<OngoingChain> {
  const skipped = [...chain.skipped]
  let chainKey: Uint8Array = chain.chainKey
  let nextNumber = chain.nextNumber

  // We keep only a limited number of skipped keys, so we derive none for the start of a longer gap.
  const firstKeptNumber = number - MAIL_SKIPPED_KEYS_MAX
  for (; nextNumber < firstKeptNumber; nextNumber++) {
    chainKey = await expand(hash, chainKey, CHAIN_STEP, [])
  }

  const untilMs = nowMs + MAIL_LATE_ARRIVAL_MS
  for (; nextNumber < number; nextNumber++) {
    const step = await stepChain(hash, chainKey)
    skipped.push({ number: nextNumber, messageKey: step.messageKey, untilMs })
    chainKey = step.chainKey
  }

  return { ...chain, chainKey, nextNumber, skipped }
}

/**
 * Closes one of the peer's turns, retaining the keys of its missing messages. `length` is the
 * number of messages in that turn, which the peer states in the header of its next turn.
 */
export async function closeChain(
  hash: Hash,
  chain: ReceivingChain,
  length: number,
  nowMs: number,
): Promise<ReceivingChain | DropReason> {
  if (!isOngoing(chain)) {
    return chain
  }

  if (length - chain.nextNumber > MAIL_GAP_MAX) {
    return DROP.gapTooLong
  }

  const advanced = await advanceTo(hash, chain, length, nowMs)
  return { ...advanced, chainKey: undefined }
}

export interface ReceivingStep {
  /** The updated chain, which can no longer produce `messageKey`. */
  readonly chain: ReceivingChain
  readonly messageKey: Uint8Array
}

/** Resolves to the key that decrypts one message, or to the reason for dropping that message. */
export async function receivingKey(
  hash: Hash,
  chain: ReceivingChain,
  number: number,
  nowMs: number,
): Promise<ReceivingStep | DropReason> {
  // A message that we have skipped earlier still has its key, which works only once.
  const late = chain.skipped.find((entry) => entry.number === number && entry.untilMs > nowMs)
  if (late !== undefined) {
    const skipped = chain.skipped.filter((entry) => entry !== late)
    return { chain: { ...chain, skipped }, messageKey: late.messageKey }
  }

  if (number < chain.nextNumber) {
    return DROP.replayed
  }

  // The turn has ended, and had no message with this number.
  if (!isOngoing(chain)) {
    return DROP.undecryptable
  }

  if (number - chain.nextNumber > MAIL_GAP_MAX) {
    return DROP.gapTooLong
  }

  const advanced = await advanceTo(hash, chain, number, nowMs)
  const { messageKey, chainKey } = await stepChain(hash, advanced.chainKey)
  return { chain: { ...advanced, chainKey, nextNumber: number + 1 }, messageKey }
}

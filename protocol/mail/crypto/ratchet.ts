// The double ratchet, which derives the key of each message in a session. session-record.ts uses it
// to encrypt, and decryption.ts to decrypt.
//
// A *turn* is a run of messages that one side sends before it gets a reply. Each turn gets new
// secrets from a key encapsulation, and each message gets a new key from a hash chain. An attacker
// who steals the state can read the rest of the current turn. Earlier messages stay secret, and
// later ones are secret again once both sides have begun a new turn.

import { type Hash, SIZES, type Suite } from '../../core/crypto/suite.ts'
import { MAIL_GAP_MAX, MAIL_LATE_MS, MAIL_SKIPPED_MAX } from '../limits.ts'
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

/** Derives the root key and the chain key of turn 0 from the session's secret. */
export async function firstTurn(hash: Hash, secret: Uint8Array, transcript: Uint8Array) {
  return {
    root: await expand(hash, secret, FIRST_ROOT, [transcript]),
    chain: await expand(hash, secret, FIRST_CHAIN, [transcript]),
  }
}

/**
 * Derives a turn's secrets from the previous root key and the secret that the turn's ciphertext
 * encapsulates. Both sides get the same result. `sharedSecret` is erased.
 */
export async function turnSecrets(
  hash: Hash,
  { id, root }: Pick<Session, 'id' | 'root'>,
  turn: number,
  sharedSecret: Uint8Array,
  header: { readonly ciphertext: Uint8Array; readonly ratchetKey: Uint8Array },
) {
  const prk = await hash.extract(root, sharedSecret)
  const headerHash = await hash.sha256(header.ciphertext, header.ratchetKey)
  const context = [id, u32(turn), headerHash]
  const secrets = {
    root: await expand(hash, prk, TURN_ROOT, context),
    chain: await expand(hash, prk, TURN_CHAIN, context),
  }

  sharedSecret.fill(0)
  prk.fill(0)

  return secrets
}

/**
 * Derives a turn's header keys from the previous turn's root key, so that the recipient can
 * recognise the turn before decrypting any of its messages.
 */
export async function deriveHeaderKeys(
  hash: Hash,
  root: Uint8Array,
  turn: number,
): Promise<HeaderKeys> {
  return {
    tagKey: await expand(hash, root, NEXT_TAGS, [u32(turn)]),
    encryptionKey: await expand(hash, root, NEXT_HEADERS, [u32(turn)]),
  }
}

/** Computes the tag by which the recipient recognises an envelope's turn. */
export async function computeTag(
  hash: Hash,
  tagKey: Uint8Array,
  salt: Uint8Array,
): Promise<Uint8Array> {
  const mac = await hash.hmac(tagKey, salt)
  return mac.subarray(0, salt.length)
}

export interface SendingStep {
  readonly session: Session
  readonly sending: SendingPhase
  readonly messageKey: Uint8Array
  readonly number: number
}

/** Returns the key for our next message, starting a new turn if the last message was the peer's. */
export async function nextSendingKey(suite: Suite, session: Session): Promise<SendingStep> {
  const begun = await beginTurn(suite, session)
  const phase = begun.phase as SendingPhase
  const { messageKey, nextKey } = await stepChain(suite.hash, phase.key)
  const sending = { ...phase, key: nextKey, next: phase.next + 1 }

  return { session: { ...begun, phase: sending }, sending, messageKey, number: phase.next }
}

/** Begins a turn of ours, unless one is already in progress. */
async function beginTurn(suite: Suite, session: Session): Promise<Session> {
  const { phase, root } = session
  if (phase.kind === 'sending') {
    return session
  }

  const turn = session.turn + 1
  const seed = suite.random(SIZES.kemSeed)
  const { publicKey: ratchetKey } = await suite.kem.keyPair(seed)
  const encapsulated = await suite.kem.encapsulate(phase.peerKey)
  if (encapsulated === undefined) {
    throw new TypeError('invalid ratchet key: it should have been rejected when it was received')
  }

  const { ciphertext, sharedSecret } = encapsulated
  const secrets = await turnSecrets(suite.hash, session, turn, sharedSecret, {
    ciphertext,
    ratchetKey,
  })
  const sending: SendingPhase = {
    kind: 'sending',
    key: secrets.chain,
    next: 0,
    previousTurnLength: phase.previousTurnLength,
    headerKeys: await deriveHeaderKeys(suite.hash, root, turn),
    introduction: undefined,
    ciphertext,
    ratchetKey,
    seed,
    replyKeys: await deriveHeaderKeys(suite.hash, secrets.root, turn + 1),
  }

  return { ...session, turn, root: secrets.root, phase: sending }
}

/** Derives a message key, and the chain key that replaces `key`. */
async function stepChain(hash: Hash, key: Uint8Array) {
  return {
    messageKey: await expand(hash, key, CHAIN_MESSAGE, []),
    nextKey: await expand(hash, key, CHAIN_STEP, []),
  }
}

/** The chain of a turn that has not ended. */
type OpenChain = ReceivingChain & { readonly key: Uint8Array }

const isOpen = (chain: ReceivingChain): chain is OpenChain => chain.key !== undefined

/** Advances the chain to a message number, retaining the keys of skipped messages. */
async function advanceTo(
  hash: Hash,
  chain: OpenChain,
  number: number,
  nowMs: number,
): Promise<OpenChain> {
  const skipped = [...chain.skipped]
  let key: Uint8Array = chain.key
  let next = chain.next

  // We keep at most `MAIL_SKIPPED_MAX` keys of skipped messages. If the gap is longer, we step over
  // its first part without deriving message keys.
  for (; next < number - MAIL_SKIPPED_MAX; next++) {
    key = await expand(hash, key, CHAIN_STEP, [])
  }

  for (; next < number; next++) {
    const { messageKey, nextKey } = await stepChain(hash, key)
    skipped.push({ number: next, key: messageKey, untilMs: nowMs + MAIL_LATE_MS })
    key = nextKey
  }

  return { ...chain, key, next, skipped }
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
): Promise<ReceivingChain | 'too-far'> {
  if (!isOpen(chain)) {
    return chain
  }

  if (length - chain.next > MAIL_GAP_MAX) {
    return 'too-far'
  }

  const advanced = await advanceTo(hash, chain, length, nowMs)
  return { ...advanced, key: undefined }
}

export interface ReceivingStep {
  readonly chain: ReceivingChain
  readonly messageKey: Uint8Array
}

/**
 * Returns the key that decrypts one message, together with an updated chain that can no longer
 * produce that key.
 */
export async function receivingKey(
  hash: Hash,
  chain: ReceivingChain,
  number: number,
  nowMs: number,
): Promise<ReceivingStep | 'replayed' | 'too-far' | 'unopened'> {
  // A message that we have skipped earlier still has its key, which works only once.
  const late = chain.skipped.find((entry) => entry.number === number && entry.untilMs > nowMs)
  if (late !== undefined) {
    const skipped = chain.skipped.filter((entry) => entry !== late)
    return { chain: { ...chain, skipped }, messageKey: late.key }
  }

  if (number < chain.next) {
    return 'replayed'
  }

  // The turn has ended, and had no message with this number.
  if (!isOpen(chain)) {
    return 'unopened'
  }

  if (number - chain.next > MAIL_GAP_MAX) {
    return 'too-far'
  }

  const advanced = await advanceTo(hash, chain, number, nowMs)
  const { messageKey, nextKey } = await stepChain(hash, advanced.key)
  return { chain: { ...advanced, key: nextKey, next: number + 1 }, messageKey }
}

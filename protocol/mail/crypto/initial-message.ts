// Begins a session. The sender's introduction proves its identity, and is encrypted to prekeys of the recipient. The signature covers the
// recipient and its keys, so it is not valid for other recipients. It does not cover the content of the message.

import { equalBytes } from '../../core/base/bytes.ts'
import { type AeadKey, concat, SIZES, type Suite } from '../../core/crypto/suite.ts'
import { type Identity, peerIdOf } from '../../core/identity/keys.ts'
import { MAIL_CLOCK_SKEW_MS, MAIL_LATE_MS, MAIL_REPEAT_MS } from '../limits.ts'
import type { MailDrop } from './drops.ts'
import { schedule } from './hpke.ts'
import { BOX_ADDRESS, BOX_INTRODUCTION, SIGN_FIRST, TRANSCRIPT } from './labels.ts'
import {
  HOUR_MS,
  hourOf,
  ID_BYTES,
  MAILBOX_BYTES,
  parsed,
  readU48,
  SESSION_ID_BYTES,
  u32,
  u48,
} from './layout.ts'
import type { Bundle } from './prekey-bundle.ts'
import { firstTurn, headerKeysOf } from './ratchet.ts'
import type { Introduction, Session } from './session.ts'

/** This client, and the mailbox for answers. */
export interface Sender {
  readonly identity: Identity
  /** The 32 bytes of our mailbox's id. */
  readonly mailbox: Uint8Array
}

export interface InitialMessage {
  readonly publicKey: Uint8Array
  readonly signature: Uint8Array
  readonly hour: number
  readonly life: number
  readonly mailbox: Uint8Array
  readonly ratchetKey: Uint8Array
  readonly secret: Uint8Array
}

function writeInitialMessage(initialMessage: InitialMessage): Uint8Array {
  const { publicKey, signature, hour, life, mailbox, ratchetKey, secret } = initialMessage
  return concat([publicKey, signature, u32(hour), u48(life), mailbox, ratchetKey, secret])
}

export function readInitialMessage(bytes: Uint8Array): InitialMessage | undefined {
  return parsed(bytes, (reader) => ({
    publicKey: reader.bytes(SIZES.signaturePublicKey),
    signature: reader.bytes(SIZES.signature),
    hour: reader.u32(),
    life: readU48(reader),
    mailbox: reader.bytes(MAILBOX_BYTES),
    ratchetKey: reader.bytes(SIZES.kemPublicKey),
    secret: reader.bytes(32),
  }))
}

/** The recipient, and the keys that a first message is encrypted to. Both sides know them. */
export interface Addressed {
  readonly recipient: Uint8Array
  readonly signedPrekey: Uint8Array
  /** Undefined without a one-time prekey. */
  readonly oneTimeKey: Uint8Array | undefined
  readonly oneTimeId: Uint8Array
  readonly ciphertext: Uint8Array
}

const NO_KEY = new Uint8Array(SIZES.kemPublicKey)

function transcriptOf(
  { hash }: Suite,
  to: Addressed,
  sender: Uint8Array,
  initialMessage: Omit<InitialMessage, 'publicKey' | 'signature'>,
): Promise<Uint8Array> {
  const { recipient, signedPrekey, oneTimeKey = NO_KEY, oneTimeId, ciphertext } = to
  const { hour, life, mailbox, ratchetKey, secret } = initialMessage
  const keys = [recipient, signedPrekey, oneTimeKey, oneTimeId, ciphertext]
  return hash.sha256(TRANSCRIPT, ...keys, sender, u32(hour), u48(life), mailbox, ratchetKey, secret)
}

interface Box {
  readonly key: AeadKey
  readonly nonce: Uint8Array
}

/** Returns the key for the address. The recipient tries each of its prekeys on the address, which is small to make this cheap. */
export function addressBox(suite: Suite, shared: Uint8Array, recipient: Uint8Array): Promise<Box> {
  return schedule(suite, shared, { info: concat([BOX_ADDRESS, recipient]) })
}

export function introductionBox(
  suite: Suite,
  shared: Uint8Array,
  recipient: Uint8Array,
  psk: { readonly id: Uint8Array; readonly key: Uint8Array } | undefined,
): Promise<Box> {
  const info = concat([BOX_INTRODUCTION, recipient])
  return schedule(suite, shared, psk === undefined ? { info } : { info, psk })
}

export interface Address {
  readonly oneTimeId: Uint8Array
  readonly ciphertext: Uint8Array
  readonly session: Uint8Array
  readonly number: number
}

export function writeAddress({ oneTimeId, ciphertext, session, number }: Address): Uint8Array {
  return concat([oneTimeId, ciphertext, session, u32(number)])
}

export function readAddress(bytes: Uint8Array): Address | undefined {
  return parsed(bytes, (reader) => ({
    oneTimeId: reader.bytes(ID_BYTES),
    ciphertext: reader.bytes(SIZES.kemCiphertext),
    session: reader.bytes(SESSION_ID_BYTES),
    number: reader.u32(),
  }))
}

export async function initiateSession(
  suite: Suite,
  { identity, mailbox }: Sender,
  bundle: Bundle,
  life: number,
  nowMs: number,
): Promise<Session> {
  const oneTime = bundle.oneTime && (await encapsulated(suite, bundle.oneTime.publicKey))
  const to: Addressed = {
    recipient: bundle.owner,
    signedPrekey: bundle.signedPrekey,
    oneTimeKey: bundle.oneTime?.publicKey,
    oneTimeId: bundle.oneTime?.id ?? new Uint8Array(ID_BYTES),
    ciphertext: oneTime?.ciphertext ?? new Uint8Array(SIZES.kemCiphertext),
  }
  const seed = suite.random(SIZES.kemSeed)
  const { publicKey: ratchetKey } = await suite.kem.keyPair(seed)
  const unsigned = { hour: hourOf(nowMs), life, mailbox, ratchetKey, secret: suite.random(32) }
  const transcript = await transcriptOf(suite, to, identity.id, unsigned)
  const signature = await identity.key.sign(SIGN_FIRST, transcript)
  const introduction: Introduction = {
    signedPrekey: to.signedPrekey,
    oneTimeId: to.oneTimeId,
    ciphertext: to.ciphertext,
    oneTimeSecret: oneTime?.sharedSecret ?? new Uint8Array(SIZES.sharedSecret),
    initialMessage: writeInitialMessage({ ...unsigned, publicKey: identity.key.publicKey, signature }),
    untilMs: nowMs + MAIL_REPEAT_MS,
  }
  const { root, chain } = await firstTurn(suite.hash, unsigned.secret, transcript)
  return {
    id: transcript.slice(0, SESSION_ID_BYTES),
    begun: 'here',
    peerLife: 0,
    turn: 0,
    root,
    phase: {
      kind: 'speaking',
      key: chain,
      next: 0,
      before: 0,
      headerKeys: undefined,
      introduction,
      ciphertext: new Uint8Array(SIZES.kemCiphertext),
      ratchetKey,
      seed,
      answer: await headerKeysOf(suite.hash, root, 1),
    },
    receiving: [],
  }
}

export async function encapsulated(suite: Suite, publicKey: Uint8Array) {
  const made = await suite.kem.encapsulate(publicKey)
  if (made === undefined) throw new TypeError('invalid prekey: it must be checked when the bundle is read')
  return made
}

export interface Begun {
  readonly from: Uint8Array
  readonly mailbox: Uint8Array
  readonly session: Session
}

/** Verifies the peer's introduction, and returns the session that it begins. Cheap checks come before the signature. */
export async function acceptSession(
  suite: Suite,
  to: Addressed,
  id: Uint8Array,
  initialMessage: InitialMessage,
  nowMs: number,
): Promise<Begun | MailDrop> {
  const from = await peerIdOf(suite.hash, initialMessage.publicKey)
  if (equalBytes(from, to.recipient)) return 'self'
  // An introduction from the future is accepted. Its sender was told that the mailbox has it, and only a clock is wrong.
  if (initialMessage.hour * HOUR_MS < nowMs - MAIL_REPEAT_MS - MAIL_LATE_MS - MAIL_CLOCK_SKEW_MS)
    return 'hour'
  const transcript = await transcriptOf(suite, to, from, initialMessage)
  if (!equalBytes(transcript.subarray(0, SESSION_ID_BYTES), id)) return 'misaddressed'
  if (
    !(await suite.signatures.verify(
      initialMessage.publicKey,
      SIGN_FIRST,
      transcript,
      initialMessage.signature,
    ))
  )
    return 'signature'
  if ((await suite.kem.encapsulate(initialMessage.ratchetKey)) === undefined) return 'not-a-key'
  const { root, chain } = await firstTurn(suite.hash, initialMessage.secret, transcript)
  const session: Session = {
    id,
    begun: 'there',
    // Without the upper bound, a session from the far future would be preferred to all later ones.
    peerLife: Math.max(1, Math.min(initialMessage.life, nowMs + MAIL_CLOCK_SKEW_MS)),
    turn: 0,
    root,
    phase: { kind: 'listening', peerKey: initialMessage.ratchetKey.slice(), before: 0 },
    receiving: [{ turn: 0, headerKeys: undefined, key: chain, next: 0, skipped: [] }],
  }
  return { from, mailbox: initialMessage.mailbox.slice(), session }
}

// The keys between two endpoints. There is no handshake. An endpoint shows its card, and whoever
// wants to send to it encapsulates a key to that card and signs the result. So each direction has a
// key of its own, and neither side has a role.
//
// Three rules get both sides their keys, whatever the carriers lose or repeat:
//
// 1. Whoever lacks a key sends its card, and says what it wants.
// 2. A card is answered with what it wants. A new card is always answered with a new key.
// 3. A frame that is sealed with an unknown key is answered with our card.
//
// proofs/pair-key.pv models this file.

import type { DropReason } from '../../base/drops.ts'
import * as t from '../../base/formats/basic-codecs.ts'
import { concat, utf8, Writer } from '../../base/formats/bytes.ts'
import { NO_BYTES } from '../../base/units.ts'
import { CONTEXTS } from '../../crypto/contexts.ts'
import { isEphemeral } from '../../crypto/identity-keys.ts'
import {
  type AeadKey,
  type IdentityKey,
  type KemKeyPair,
  SIZES,
  type Suite,
} from '../../crypto/suite.ts'
import {
  type ConnectionKey,
  CREDENTIALS,
  checkCredentials,
  type EndpointIds,
  type Verify,
} from '../../identity/credentials.ts'
import { isKeyOf } from '../../identity/keys.ts'
import { CARD, LINK_FRAME, type LinkFrame } from '../frames.ts'

const PAIR_KEY_LABEL = /* @__PURE__ */ utf8('waypost/1 pair key derivation')

type FrameOf<Kind extends LinkFrame['kind']> = Extract<LinkFrame, { kind: Kind }>

interface OwnIdentity {
  readonly bytes: Uint8Array
  readonly session: Uint8Array
  readonly key: IdentityKey
  readonly connectionKey: ConnectionKey
}

interface Card {
  readonly cardNumber: number
  readonly keyPair: KemKeyPair
  readonly encoded: Uint8Array
}

/** What all links of a client share: its card, and the keys with which it signs. */
export class OwnKeys {
  readonly suite: Suite
  readonly ids: EndpointIds
  /** The number of the current card, whether or not it has been made yet. */
  cardNumber = 1

  readonly #identity: OwnIdentity
  #card: Promise<Card> | undefined
  #lastKeyNumber = 0

  constructor(suite: Suite, identity: OwnIdentity) {
    this.suite = suite
    this.ids = { peer: identity.bytes, session: identity.session }
    this.#identity = identity
  }

  card(): Promise<Card> {
    this.#card ??= this.#makeCard(this.cardNumber).catch((error) => {
      this.#card = undefined // The code for a signature may have failed to load.
      throw error
    })

    return this.#card
  }

  /** Forgets the card's secret. No key that was sent to it can be opened any more. */
  replaceCard(): void {
    this.#card = undefined
    this.cardNumber++
  }

  /** Returns the frame with our card. */
  async cardFrame(wants: FrameOf<'card'>['wants']): Promise<Uint8Array> {
    const { encoded } = await this.card()
    return t.encode(LINK_FRAME, { kind: 'card', wants, card: encoded })
  }

  /** Our keys are numbered across all links, so that a new link's key replaces an earlier one's. */
  nextKeyNumber(): number {
    return ++this.#lastKeyNumber
  }

  /** A persistent identity adds an ML-DSA signature to that of the connection key. */
  async sign(context: Uint8Array, message: Uint8Array): Promise<Uint8Array> {
    const { key, connectionKey } = this.#identity

    const signatures = await Promise.all([
      connectionKey.sign(context, message),
      isEphemeral(key.preimage) ? NO_BYTES : key.sign(context, message),
    ])
    return concat(signatures)
  }

  async #makeCard(cardNumber: number): Promise<Card> {
    const { key, connectionKey } = this.#identity
    const keyPair = await this.suite.kem.keyPair(this.suite.random(SIZES.kemSeed))
    const kemKey = keyPair.publicKey

    const encoded = t.encode(CARD, {
      cardNumber,
      kemKey,
      credentials: connectionKey.credentials,
      publicKey: isEphemeral(key.preimage) ? NO_BYTES : key.publicKey,
      signature: await this.sign(CONTEXTS.card, cardTranscript(this.ids, cardNumber, kemKey)),
    })
    return { cardNumber, keyPair, encoded }
  }
}

/** What a card or a key has caused. */
export interface KeyStep {
  /** Send these back on the carrier that it came from. */
  readonly replies: readonly Uint8Array[]
  /** True for a new key, which only the endpoint can have made for us. Anyone can replay a card. */
  readonly isNews?: boolean
  /** True if the endpoint has been lacking our key, and so could not open what we have sent. */
  readonly wasLacking?: boolean
}

interface PairKey {
  readonly keyNumber: number
  /** That of the receiver's card. */
  readonly cardNumber: number
  readonly cipher: AeadKey
  /** The highest counter so far. */
  counter: number
}

export class PairKeys {
  readonly #own: OwnKeys
  readonly #remote: EndpointIds

  /** Checks the endpoint's signatures. We learn its keys from its first card. */
  #verify: Verify | undefined
  #outgoing: (PairKey & { readonly frame: Uint8Array }) | undefined
  #incoming: PairKey | undefined

  constructor(own: OwnKeys, remote: EndpointIds) {
    this.#own = own
    this.#remote = remote
  }

  get canSeal(): boolean {
    return this.#outgoing !== undefined
  }

  get canOpen(): boolean {
    return this.#incoming !== undefined
  }

  /** True if the endpoint's key was made for a card that we have since replaced. */
  get isOutdated(): boolean {
    return this.canOpen && this.#incoming?.cardNumber !== this.#own.cardNumber
  }

  /** Returns the frame that asks the endpoint for what we lack. */
  request(): Promise<Uint8Array> {
    return this.#own.cardFrame(this.canSeal ? 'key' : 'both')
  }

  /** Calls of this and of `receiveKey` must not overlap. */
  async receiveCard({ wants, card: encoded }: FrameOf<'card'>): Promise<KeyStep | DropReason> {
    const card = t.tryDecode(CARD, encoded)
    if (card === undefined) {
      return 'malformed'
    }

    const hadKey = this.canSeal
    const isNewCard = card.cardNumber > (this.#outgoing?.cardNumber ?? 0)
    const [problem, ownCard] = await Promise.all([
      isNewCard ? this.#makeKeyFor(card) : undefined,
      wants === 'both' ? this.#own.cardFrame('nothing') : undefined,
    ])

    if (problem !== undefined) {
      return problem
    }

    const wantsKey = isNewCard || wants !== 'nothing'
    const replies = [ownCard, wantsKey ? this.#outgoing?.frame : undefined]
    const wasLacking = hadKey && wantsKey

    return { replies: replies.filter((frame) => frame !== undefined), wasLacking }
  }

  async receiveKey(frame: FrameOf<'key'>): Promise<KeyStep | DropReason> {
    const { keyNumber, cardNumber, ciphertext, signature } = frame
    if (keyNumber <= (this.#incoming?.keyNumber ?? 0)) {
      return { replies: [] }
    }

    // Its card was lost on the way, or it has not heard that we have replaced ours.
    if (this.#verify === undefined || cardNumber !== this.#own.cardNumber) {
      return { replies: [await this.request()] }
    }

    const { keyPair } = await this.#own.card()
    const transcript = keyTranscript(this.#remote, this.#own.ids, frame)
    const [isSigned, secret] = await Promise.all([
      this.#verify(CONTEXTS.pairKey, transcript, signature),
      keyPair.decapsulate(ciphertext),
    ])

    if (!isSigned || secret === undefined) {
      return isSigned ? 'not-a-key' : 'signature'
    }

    const cipher = await this.#deriveCipher(secret, transcript)
    this.#incoming = { keyNumber, cardNumber, cipher, counter: 0 }
    return { replies: [], isNews: true }
  }

  /** Requires `canSeal`. */
  async seal(packet: Uint8Array): Promise<Uint8Array> {
    const key = this.#outgoing as PairKey
    const numbers = { keyNumber: key.keyNumber, counter: ++key.counter }

    const ciphertext = await key.cipher.seal(toNonce(numbers), NO_BYTES, packet)
    const frame = { kind: 'sealed', ...numbers, ciphertext } as const
    return t.encode(LINK_FRAME, frame, ciphertext.length + SIZES.nonce)
  }

  /**
   * Resolves to `no-key` if the endpoint must be asked for its key. A packet `isNews` if it is the
   * latest so far, so that nobody can have recorded it.
   */
  async open(
    frame: FrameOf<'sealed'>,
  ): Promise<{ packet: Uint8Array; isNews: boolean } | DropReason> {
    const key = this.#incoming
    if (key?.keyNumber !== frame.keyNumber) {
      return frame.keyNumber > (key?.keyNumber ?? 0) ? 'no-key' : 'stale'
    }

    const packet = await key.cipher.open(toNonce(frame), NO_BYTES, frame.ciphertext)
    if (packet === undefined) {
      return 'unopened'
    }

    const isNews = frame.counter > key.counter
    key.counter = Math.max(key.counter, frame.counter)
    return { packet, isNews }
  }

  /** Checks the endpoint's card, and replaces our key with one for that card. */
  async #makeKeyFor(card: t.Infer<typeof CARD>): Promise<DropReason | undefined> {
    const { cardNumber, kemKey, signature } = card
    const own = this.#own

    const verify = this.#verify ?? (await checkSigner(own.suite, this.#remote, card))
    if (verify === undefined) {
      return 'wrong-peer'
    }

    const signed = cardTranscript(this.#remote, cardNumber, kemKey)
    const [isSigned, encapsulated] = await Promise.all([
      verify(CONTEXTS.card, signed, signature),
      own.suite.kem.encapsulate(kemKey),
    ])

    if (!isSigned || encapsulated === undefined) {
      return isSigned ? 'not-a-key' : 'signature'
    }

    const { ciphertext, sharedSecret } = encapsulated
    const fields = { keyNumber: own.nextKeyNumber(), cardNumber, ciphertext }
    const transcript = keyTranscript(own.ids, this.#remote, fields)
    const [cipher, keySignature] = await Promise.all([
      this.#deriveCipher(sharedSecret, transcript),
      own.sign(CONTEXTS.pairKey, transcript),
    ])

    const frame = t.encode(LINK_FRAME, { kind: 'key', ...fields, signature: keySignature })
    this.#verify = verify
    this.#outgoing = { keyNumber: fields.keyNumber, cardNumber, cipher, counter: 0, frame }
  }

  async #deriveCipher(secret: Uint8Array, transcript: Uint8Array): Promise<AeadKey> {
    const { hash, gcm } = this.#own.suite
    const key = await hash.hmac(secret, PAIR_KEY_LABEL, transcript)

    secret.fill(0)
    return gcm.key(key)
  }
}

/** Returns the counterpart of `OwnKeys.sign`, unless the card's keys are not the endpoint's. */
async function checkSigner(
  suite: Suite,
  remote: EndpointIds,
  card: t.Infer<typeof CARD>,
): Promise<Verify | undefined> {
  const credentials = t.tryDecode(CREDENTIALS, card.credentials)
  const verifyCompact = credentials && (await checkCredentials(suite, remote, credentials))
  if (verifyCompact === undefined || isEphemeral(card.credentials)) {
    return verifyCompact
  }

  const publicKey = card.publicKey.slice()
  if (!(await isKeyOf(suite.hash, remote.peer, publicKey))) {
    return undefined
  }

  return async (context, message, signature) => {
    const results = await Promise.all([
      verifyCompact(context, message, signature.subarray(0, SIZES.compactSignature)),
      suite.signatures.verify(publicKey, context, message, signature.slice(SIZES.compactSignature)),
    ])

    return results.every(Boolean)
  }
}

function cardTranscript(owner: EndpointIds, cardNumber: number, kemKey: Uint8Array): Uint8Array {
  return new Writer().bytes(owner.session).u32(cardNumber).bytes(kemKey).done()
}

/** Both the signature and the key depend on this, so neither is valid between other endpoints. */
function keyTranscript(
  from: EndpointIds,
  to: EndpointIds,
  { keyNumber, cardNumber, ciphertext }: Omit<FrameOf<'key'>, 'kind' | 'signature'>,
): Uint8Array {
  const endpoints = concat([from.peer, from.session, to.peer, to.session])
  return new Writer().bytes(endpoints).u32(keyNumber).u32(cardNumber).bytes(ciphertext).done()
}

function toNonce({ keyNumber, counter }: { keyNumber: number; counter: number }): Uint8Array {
  return new Writer(SIZES.nonce).u32(keyNumber).u64(counter).done()
}

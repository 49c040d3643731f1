// Checks the golden bytes of credentials, cards, key frames and sealed frames, and rebuilds each
// with Node's own cryptography. Changing them changes the protocol, and its model in proofs/.

import { describe, expect, it } from 'vitest'
import * as t from '../../../protocol/core/base/formats/basic-codecs.ts'
import type { IdentityKind } from '../../../protocol/core/crypto/suite.ts'
import { OwnKeys, PairKeys } from '../../../protocol/core/link/crypto/pair-keys.ts'
import { LINK_FRAME } from '../../../protocol/core/link/frames.ts'
import { digest, fixedRandom, fixedSuite, hex } from '../crypto/golden.ts'
import { goldenEndpoint } from '../crypto/golden-endpoint.ts'
import {
  hmac,
  isCompactSignature,
  isMlDsaSignature,
  join,
  sealGcm,
  sha256,
  uint,
  xWingKeyPair,
} from '../crypto/node-crypto.ts'

const KINDS = ['ephemeral', 'persistent'] as const
const PACKET = 'a packet'

async function createParty(name: string, kind: IdentityKind) {
  const endpoint = await goldenEndpoint(name, kind)
  const ownKeys = new OwnKeys(fixedSuite(`${name} links`), { ...endpoint, bytes: endpoint.peer })
  const cardFrame = await ownKeys.cardFrame('both')

  // The card's seed is the first thing that the links draw.
  const cardKeys = xWingKeyPair(fixedRandom(`${name} links`)(32))
  return { ...endpoint, kind, ownKeys, cardFrame, cardKeys }
}

type Party = Awaited<ReturnType<typeof createParty>>

/** The sender answers the receiver's card, and seals one packet. */
async function exchange(kind: IdentityKind) {
  const [sender, receiver] = [await createParty('ada', kind), await createParty('bob', kind)]
  const keys = new PairKeys(sender.ownKeys, receiver)

  const card = t.decode(LINK_FRAME, receiver.cardFrame)
  const step = card.kind === 'card' ? await keys.receiveCard(card) : 'malformed'
  if (typeof step === 'string') {
    throw new Error(`the card was dropped as ${step}`)
  }

  const keyFrame = step.replies[1] as Uint8Array
  return { sender, receiver, keyFrame, sealedFrame: await keys.seal(join(PACKET)) }
}

/** Returns the signatures at the end of a frame, after checking them. */
function checkSignatures(signer: Party, context: string, message: Uint8Array, frame: Uint8Array) {
  const isPersistent = signer.kind === 'persistent'
  const signatures = frame.subarray(isPersistent ? -(64 + 3309) : -64)
  const [compact, full] = [signatures.subarray(0, 64), signatures.subarray(64)]

  expect(isCompactSignature(signer.compactKey, context, message, compact)).toBe(true)
  expect(!isPersistent || isMlDsaSignature(signer.key.publicKey, context, message, full)).toBe(true)
  return signatures
}

describe.each(KINDS)('Node agrees with an endpoint whose identity is %s', (kind) => {
  it('on its ids and credentials', async () => {
    const { peer, session, sessionSecret, compactKey, connectionKey } = await createParty(
      'ada',
      kind,
    )
    const { preimage, publicKey } = compactKey
    const { credentials } = connectionKey

    const secretHash = sha256('waypost/1 session secret', sessionSecret.subarray(0, 16))
    const start = join(preimage, secretHash.subarray(0, 16))
    const sessionHash = sha256('waypost/1 session', peer, secretHash.subarray(0, 16), publicKey)
    expect(hex(peer)).toBe(hex(sha256('waypost/1 peer id', preimage)))
    expect(hex(session)).toBe(hex(sessionHash.subarray(0, 16)))

    const identityKey = { preimage, publicKey: preimage.subarray(1, 33) }
    if (kind === 'ephemeral') {
      expect(hex(publicKey)).toBe(hex(identityKey.publicKey))
      expect(hex(credentials)).toBe(hex(start))
    } else {
      const certificate = credentials.subarray(-64)
      const context = 'waypost/1 connection key'
      expect(isCompactSignature(identityKey, context, publicKey, certificate)).toBe(true)
      expect(hex(credentials)).toBe(hex(join(start, publicKey, certificate)))
    }
  })

  it('on its card', async () => {
    const ada = await createParty('ada', kind)
    const { credentials } = ada.connectionKey
    const kemKey = ada.cardKeys.publicKey
    const publicKey = kind === 'persistent' ? ada.key.publicKey : join()

    const signed = join(ada.session, uint(4, 1), kemKey)
    const expected = join(
      join(uint(1, 0x30), uint(1, 2), uint(4, 1)),
      join(uint(2, kemKey.length), kemKey),
      join(uint(1, credentials.length), credentials),
      join(uint(2, publicKey.length), publicKey),
      checkSignatures(ada, 'waypost/1 card', signed, ada.cardFrame),
    )

    expect(hex(ada.cardFrame)).toBe(hex(expected))
  })

  it('on its key frame, and on what it seals with that key', async () => {
    const { sender, receiver, keyFrame, sealedFrame } = await exchange(kind)
    const [keyNumber, cardNumber] = [uint(4, 1), uint(4, 1)]
    const ciphertext = keyFrame.subarray(11, 11 + 1120)

    const endpoints = join(sender.peer, sender.session, receiver.peer, receiver.session)
    const transcript = join(endpoints, keyNumber, cardNumber, ciphertext)
    const signatures = checkSignatures(sender, 'waypost/1 pair key', transcript, keyFrame)
    const header = join(uint(1, 0x31), keyNumber, cardNumber, uint(2, 1120))
    expect(hex(keyFrame)).toBe(hex(join(header, ciphertext, signatures)))

    const secret = receiver.cardKeys.decapsulate(ciphertext)
    const key = hmac(secret, 'waypost/1 pair key derivation', transcript)
    const sealed = sealGcm(key, join(keyNumber, uint(8, 1)), '', PACKET)
    expect(hex(sealedFrame)).toBe(hex(join(uint(1, 0x32), keyNumber, uint(6, 1), sealed)))
  })
})

it('has the golden frames', async () => {
  async function summarize(kind: IdentityKind) {
    const { sender, keyFrame, sealedFrame } = await exchange(kind)

    return {
      session: hex(sender.session),
      credentials: digest(sender.connectionKey.credentials),
      card: digest(sender.cardFrame),
      key: digest(keyFrame),
      sealed: hex(sealedFrame),
    }
  }

  expect(await summarize('ephemeral')).toMatchInlineSnapshot(`
    {
      "card": "1372 098e68dbd6e68a5f6b6ff2cccd5cf3150d260f90a2840a5358f91653377459b4 30020000000104c0e2a56d76f8b1614b..6956953d2776ac0f",
      "credentials": "81 e9cbf2f9921120601ae809e7cd0492317d19c35b3473bbe3b04a16b661415206 00e0e6c462fedadf367eaf9df79f3622..78b45d8c4596c444",
      "key": "1195 dddb9809bba963ab23972be28942d238696f2254ebcfd9bcdfdf700e3dd146a5 3100000001000000010460d982fd69e3..b16f55778f06240b",
      "sealed": "3200000001000000000001b2ca9568412e52ec76ce6a017d7e634778cc2d0122895bce",
      "session": "adea3e608215b16281a272a694f6e9cb",
    }
  `)
  expect(await summarize('persistent')).toMatchInlineSnapshot(`
    {
      "card": "6762 ea240ccfcf3e1a74ea47a5c8e7807b563cf51f5cf36c77ca373cb50fad0651a7 30020000000104c0e2a56d76f8b1614b..000004090f161c21",
      "credentials": "177 98e3033c1872fafeb91e15870ad4bf383ef8ae47706c3f68cf83095ca4bb921e 011bb4467a970739815fc02e1a9d60e5..836edf4dcaa92a0f",
      "key": "4504 545711d7bb5bb563609bcc76b79e4846b9115e437b2ec9b000438d511ac0578c 3100000001000000010460d982fd69e3..00000a121b1f262a",
      "sealed": "32000000010000000000013b0c4435c613a6c5485d97e1d26339b471767279bf1f792e",
      "session": "f85886ac5f4d64c200c3a805c7635e81",
    }
  `)
})

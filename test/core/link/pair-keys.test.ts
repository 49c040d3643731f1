// Attacks on cards, keys and sealed frames by whoever carries them, with real cryptography.

import { describe, expect, it, vi } from 'vitest'
import { openSuite } from '../../../client/core/identity/open-suite.ts'
import * as t from '../../../protocol/core/base/formats/basic-codecs.ts'
import { concat, utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { type IdentityKind, type Kem, SIZES } from '../../../protocol/core/crypto/suite.ts'
import { CREDENTIALS, checkCredentials } from '../../../protocol/core/identity/credentials.ts'
import type { KeyStep, OwnKeys } from '../../../protocol/core/link/crypto/pair-keys.ts'
import { CARD, LINK_FRAME, type LinkFrame } from '../../../protocol/core/link/frames.ts'
import { flipped } from '../../support/tampering.ts'
import { watchSecrets } from '../crypto/erasure.ts'
import { fixedSuite } from '../crypto/golden.ts'
import { createEndpoint, exchange, KeyedLink } from './keyed-link.ts'

const suite = await openSuite()

type Card = t.Infer<typeof CARD>
type FrameOf<Kind> = Extract<LinkFrame, { kind: Kind }>

const decode = <Kind>(frame: Uint8Array) => t.decode(LINK_FRAME, frame) as FrameOf<Kind>
const cardOf = async (owner: OwnKeys) => t.decode(CARD, (await owner.card()).encoded)
const toFrame = (card: Card) =>
  t.encode(LINK_FRAME, { kind: 'card', wants: 'key', card: t.encode(CARD, card) })

async function meet(kind: IdentityKind) {
  const ada = await createEndpoint(suite, 1, kind)
  const bob = await createEndpoint(suite, 2, 'ephemeral')
  const eve = await createEndpoint(suite, 3, kind)

  return { ada, bob, eve, adas: new KeyedLink(ada, bob), bobs: new KeyedLink(bob, ada) }
}

/** Resolves to the key that `sender` makes for the card of `owner`. */
async function keyFor(owner: OwnKeys, sender: OwnKeys): Promise<Uint8Array> {
  const [key] = await new KeyedLink(sender, owner).receive(await owner.cardFrame('key'))
  return key as Uint8Array
}

describe.each(['ephemeral', 'persistent'] as const)('with an identity that is %s', (kind) => {
  it('gets no key for a card of which any part has been substituted', async () => {
    const { ada, eve, bobs } = await meet(kind)
    const [adas, eves] = [await cardOf(ada), await cardOf(eve)]

    for (const forged of [
      eves,
      { ...eves, credentials: adas.credentials, publicKey: adas.publicKey },
      { ...adas, kemKey: eves.kemKey },
      { ...adas, cardNumber: 2 },
      { ...adas, signature: flipped(adas.signature, 8 * adas.signature.length - 100) },
    ]) {
      expect(await bobs.receive(toFrame(forged))).toEqual([])
    }

    expect(bobs.drops).toEqual(['wrong-peer', ...Array(4).fill('signature')])
    expect(await bobs.receive(toFrame(adas))).toHaveLength(1)
  })

  it('accepts no key of another sender, for another receiver, or with a changed number', async () => {
    const { ada, bob, eve, bobs } = await meet(kind)
    await bobs.receive(await ada.cardFrame('nothing'))

    const genuine = await keyFor(bob, ada)
    for (const forged of [await keyFor(bob, eve), await keyFor(eve, ada), flipped(genuine, 8)]) {
      await bobs.receive(forged)
    }

    expect([bobs.drops, bobs.keys.canOpen]).toEqual([Array(3).fill('signature'), false])
    await bobs.receive(genuine)
    expect(bobs.keys.canOpen).toBe(true)
  })
})

describe('when frames are lost or repeated', () => {
  it('a card is answered with what it wants, and a new one always with a key', async () => {
    const { ada, bobs } = await meet('ephemeral')

    for (const [wants, kinds, wasLacking] of [
      ['nothing', ['key'], false],
      ['nothing', [], false],
      ['key', ['key'], true],
      ['both', ['card', 'key'], true],
    ] as const) {
      const step = (await bobs.keys.receiveCard(decode(await ada.cardFrame(wants)))) as KeyStep
      expect(step.replies.map((reply) => t.decode(LINK_FRAME, reply).kind)).toEqual(kinds)
      expect(step.wasLacking).toBe(wasLacking)
    }
  })

  it('a key that comes before its card, or is for a replaced one, is answered with our card', async () => {
    const { ada, bob, bobs } = await meet('ephemeral')
    const key = await keyFor(bob, ada)
    expect(await bobs.receive(key)).toEqual([await bob.cardFrame('both')])

    await bobs.receive(await ada.cardFrame('nothing'))
    bob.replaceCard()
    expect(await bobs.receive(key)).toEqual([await bob.cardFrame('key')])
  })

  it('only a new key and the latest sealed frame are news, so a recording is none', async () => {
    const { ada, bob, adas, bobs } = await meet('ephemeral')
    await bobs.receive(await ada.cardFrame('nothing'))
    const [keyFrame] = await adas.receive(await bob.cardFrame('key'))
    const key = decode<'key'>(keyFrame as Uint8Array)
    const [first, second] = [await adas.seal('first'), await adas.seal('second')]

    expect(await bobs.keys.receiveKey(key)).toEqual({ replies: [], isNews: true })
    expect(await bobs.keys.open(decode(second))).toMatchObject({ isNews: true })
    expect(await bobs.keys.receiveKey(key)).toEqual({ replies: [] })

    for (const frame of [first, second]) {
      expect(await bobs.keys.open(decode(frame))).toMatchObject({ isNews: false })
    }
  })
})

describe('a hostile endpoint', () => {
  it('gets no key for a card that is malformed, or has the number 0', async () => {
    const { ada, bobs } = await meet('ephemeral')
    const frame = toFrame({ ...(await cardOf(ada)), cardNumber: 0 })

    expect(await bobs.receive(frame)).toEqual([])
    expect(await bobs.receive(frame.subarray(0, 100))).toEqual([])
    expect(bobs.drops).toEqual(['malformed'])
  })

  it('causes only a drop by signing an invalid public key or ciphertext', async () => {
    const invalid = new Uint8Array(32)
    const kem: Kem = {
      keyPair: async () => ({ publicKey: invalid, decapsulate: async () => undefined }),
      encapsulate: async () => ({ ciphertext: invalid, sharedSecret: suite.random(32) }),
    }
    const eve = await createEndpoint({ ...suite, kem }, 3, 'ephemeral')
    const bob = await createEndpoint(suite, 2, 'ephemeral')
    const bobs = new KeyedLink(bob, eve)
    await bobs.receive(await eve.cardFrame('key'))

    // Its key is looked at only after a valid card.
    kem.keyPair = suite.kem.keyPair
    eve.replaceCard()
    await bobs.receive(await eve.cardFrame('key'))
    await bobs.receive(await keyFor(bob, eve))

    expect([bobs.drops, bobs.keys.canOpen]).toEqual([['not-a-key', 'not-a-key'], false])
  })

  it('gains nothing from a signature that makes Ed25519 throw', async () => {
    const ada = await createEndpoint(suite, 1, 'ephemeral')
    const { credentials } = await cardOf(ada)
    const verify = await checkCredentials(fixedSuite('pure'), ada.ids, credentials)
    const signature = new Uint8Array(SIZES.compactSignature).fill(0xff)

    expect(await verify?.(utf8('context'), utf8('message'), signature)).toBe(false)
  })
})

it('tries again to make its card after a failure', async () => {
  const keyPair = vi.fn(suite.kem.keyPair).mockRejectedValueOnce(new Error('offline'))
  const ada = await createEndpoint({ ...suite, kem: { ...suite.kem, keyPair } }, 1, 'ephemeral')

  await expect(ada.card()).rejects.toThrow('offline')
  expect(await ada.card()).toMatchObject({ cardNumber: 1 })
})

it("erases the shared secrets, and keeps no view of a card's frame", async () => {
  const watched = watchSecrets(suite)
  const ada = await createEndpoint(suite, 1, 'persistent')
  const bob = await createEndpoint(watched.suite, 2, 'ephemeral')
  const bobs = new KeyedLink(bob, ada)

  const card = await ada.cardFrame('nothing')
  await bobs.receive(card)
  card.fill(0)
  await bobs.receive(await keyFor(bob, ada))

  expect([bobs.keys.canOpen, watched.remaining('shared')]).toEqual([true, []])
})

describe('a thief who has a persistent identity', () => {
  it("cannot take the place of its owner's running endpoint", async () => {
    const { ada, bobs } = await meet('persistent')
    const [adas, thiefs] = [
      await cardOf(ada),
      await cardOf(await createEndpoint(suite, 1, 'persistent')),
    ]

    // The thief can certify its own connection key, and can copy the rest of the credentials.
    const connectionKeyAt = SIZES.idPreimage + 16
    const credentials = concat([
      adas.credentials.subarray(0, connectionKeyAt),
      thiefs.credentials.subarray(connectionKeyAt),
    ])

    await bobs.receive(toFrame(thiefs))
    await bobs.receive(toFrame({ ...thiefs, credentials }))
    await bobs.receive(toFrame({ ...thiefs, credentials: adas.credentials }))

    expect(bobs.drops).toEqual(['wrong-peer', 'wrong-peer', 'signature'])
  })
})

it('refuses a connection key that the identity has not certified, and a foreign ML-DSA key', async () => {
  const { ada, eve, bobs } = await meet('persistent')
  const card = await cardOf(ada)
  const credentials = t.decode(CREDENTIALS, card.credentials)
  const uncertified = flipped(credentials, 8 * credentials.length - 100)

  expect(await checkCredentials(suite, ada.ids, credentials)).toBeDefined()
  expect(await checkCredentials(suite, ada.ids, uncertified)).toBeUndefined()

  await bobs.receive(toFrame({ ...card, publicKey: (await cardOf(eve)).publicKey }))
  expect(bobs.drops).toEqual(['wrong-peer'])
})

describe('a sealed frame', () => {
  it('does not open if any byte has changed, or if it is sent back', async () => {
    const { adas, bobs } = await meet('ephemeral')
    await exchange(adas, bobs)
    const frame = await adas.seal('hello')

    for (let byte = 0; byte < frame.length; byte++) {
      expect(await bobs.tryOpen(flipped(frame, 8 * byte + 2))).toBeUndefined()
    }

    expect(await adas.tryOpen(frame)).toBeUndefined()
    expect(await bobs.tryOpen(frame)).toEqual(utf8('hello'))
  })

  it('is dropped as forged, as too old, or as a reason to ask for its key', async () => {
    const { adas, bobs } = await meet('ephemeral')
    const open = (keyNumber: number) =>
      bobs.keys.open({ kind: 'sealed', keyNumber, counter: 1, ciphertext: new Uint8Array(32) })
    expect([await open(0), await open(1)]).toEqual(['stale', 'no-key'])

    await exchange(adas, bobs)
    expect([await open(0), await open(1), await open(2)]).toEqual(['stale', 'unopened', 'no-key'])
  })

  it('has a nonce of its own, even if the card that its key was made for is replayed', async () => {
    const { bob, adas, bobs } = await meet('ephemeral')
    await exchange(adas, bobs)

    const first = await adas.seal('hello')
    await adas.receive(await bob.cardFrame('both'))

    expect(await adas.seal('hello')).not.toEqual(first)
  })
})

describe('after a card has been replaced', () => {
  it('the old key works until the new one arrives, and no replay brings it back', async () => {
    const { bob, adas, bobs } = await meet('ephemeral')
    await exchange(adas, bobs)
    const [toAda, toBob] = [[...adas.frames], [...bobs.frames]]
    const old = await adas.seal('old')

    bob.replaceCard()
    expect([bobs.keys.isOutdated, await bobs.tryOpen(old)]).toEqual([true, utf8('old')])
    await exchange(bobs, adas)

    for (const [link, frames] of [
      [adas, toAda],
      [bobs, toBob],
    ] as const) {
      for (const frame of frames) {
        await link.receive(frame)
      }
    }

    expect([bobs.keys.isOutdated, await bobs.tryOpen(old)]).toEqual([false, undefined])
    expect(await bobs.tryOpen(await adas.seal('new'))).toEqual(utf8('new'))
  })

  it('a new link opens no recording of an earlier one', async () => {
    const { ada, bob, adas, bobs } = await meet('ephemeral')
    await exchange(adas, bobs)
    const recorded = await adas.seal('old')

    bob.replaceCard()
    const later = new KeyedLink(bob, ada)
    for (const frame of bobs.frames) {
      await later.receive(frame)
    }

    expect([await later.tryOpen(recorded), later.drops]).toEqual([undefined, ['no-key']])
  })
})

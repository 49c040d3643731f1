// Tests the wire formats of private routes with real cryptography. If a golden value changes, the
// protocol has changed.

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { identityFromSeed } from '../../../protocol/core/identity/keys.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { encodeAddress, tryDecodeAddress } from '../../../protocol/experimental/private/address.ts'
import {
  openBox,
  type Payload,
  sealBoxes,
} from '../../../protocol/experimental/private/crypto/boxes.ts'
import {
  openPrivateEnvelope,
  sealPrivateEnvelope,
} from '../../../protocol/experimental/private/crypto/envelope.ts'
import {
  readHopRecord,
  signHopRecord,
} from '../../../protocol/experimental/private/crypto/hop-record.ts'
import { privateMailboxId } from '../../../protocol/experimental/private/crypto/mailbox-id.ts'
import {
  encodeRouteFrame,
  type RouteFrame,
  tryDecodeRouteFrame,
} from '../../../protocol/experimental/private/frames.ts'
import { encodePutRequest } from '../../../protocol/mail/put-request.ts'
import { digest, fixedSuite } from '../../core/crypto/golden.ts'

const filled = (byte: number, length = 32) => new Uint8Array(length).fill(byte)
const flipped = (bytes: Uint8Array, at: number) => bytes.with(at, (bytes[at] as number) ^ 1)
const suite = fixedSuite('private')

async function peerOf(number: number) {
  const { id: bytes, key } = await identityFromSeed(suite, filled(number))
  const [id, pair] = [peerIdText(bytes), await suite.kem.keyPair(filled(number))]
  const mailbox = await privateMailboxId(suite.hash, bytes, filled(number, 16))
  const address = {
    id,
    mailbox,
    accessKey: filled(7),
    deliveryHop: peerIdText(filled(8)),
    prekey: pair.publicKey,
    expiresAtSeconds: 1_800_000_000,
  }

  return { id, key, pair, address }
}
const [ada, bob, middle, delivery] = [
  await peerOf(1),
  await peerOf(2),
  await peerOf(3),
  await peerOf(4),
]
const tick = 360_000_000
const route = {
  tick,
  middleKey: middle.pair.publicKey,
  deliveryHop: delivery.id,
  deliveryKey: delivery.pair.publicKey,
}
const body = {
  kind: 'message',
  id: filled(9, 16),
  sentAtMs: tick * 5_000,
  from: ada.address,
  data: utf8('Meet at nine'),
} as const
const envelope = (await sealPrivateEnvelope(suite, ada.key, bob.address, body)) as Uint8Array
const payload = { kind: 'handOver', mailbox: bob.address.mailbox, envelope } as const
const box = (await sealBoxes(suite, route, payload)) as Uint8Array
const record = await signHopRecord(middle.key, { key: middle.pair.publicKey, period: 500_000 })

async function innerOf(box: Uint8Array): Promise<Uint8Array> {
  const content = await openBox(suite, middle.pair, 'middle', { tick, box })
  expect(content).toMatchObject({ kind: 'forward', to: delivery.id })
  return (content as { box: Uint8Array }).box
}

it('matches the golden bytes of cells, boxes, envelopes, hop records and addresses', async () => {
  const inner = await innerOf(box)
  const all = {
    firstCell: encodeRouteFrame({ kind: 'cell', tick, next: middle.id, box }),
    thirdCell: encodeRouteFrame({ kind: 'cell', tick, next: undefined, box: inner }),
    middleBox: box,
    deliveryBox: inner,
    envelope,
    record,
    address: encodeAddress(ada.address),
  }

  expect(
    Object.entries(all).map(([name, bytes]) => `${name} ${digest(bytes)}`),
  ).toMatchInlineSnapshot(`
    [
      "firstCell 18784 7fa93a6960bedca3d1d549f6950d6edc3c3e4cbe031a973b6507ac3dd1ad7bca 0115752a0064ec5238bdadcaaf5ac726..64122ec7cf5c0dcb",
      "thirdCell 18784 828277b4eac39a5039e59e5a6682e0185eb2ef53208b901875df44c60e98f3a7 0115752a000000000000000000000000..0000000000000000",
      "middleBox 18747 a89ececa7b2cf96342ae3997c7d815636a7e7836fba78e733c3e4f30f24023be 696bd9a63b56eaaf3459db6eeefeebe2..64122ec7cf5c0dcb",
      "deliveryBox 17579 63acbfe91ad52ac50c0116ab7e63e0d3098437991022de27d2e29837bf5e373b 1812b59b18d0b256eca29e8b7abed4cd..a00a68d528222b71",
      "envelope 16384 fe14269298a09e2b003446bbc85be9dc5fdce7c8ef716e88869ee7ba51d1d4a8 8ac33bbe08bc892dfb78562c4cf2dfe6..4cf1022c9293daa5",
      "record 6514 63c0c1b56b631cf58fc2b5bc7cb9e71a945539f5d562a057d235c3577f738a7e 04ccc68ebb7b60c6148fa94574ebaedb..000006090d131a1d",
      "address 1348 d96be98d6d4a0f102ce5df87877a23fb26814208bd695cfe5ad53b1a5ec5ec0a 85c89281bb1abccc1ac8a2666d4c936a..b9f5ec056b49d200",
    ]
  `)
})

it('seals cover traffic, messages and mail into boxes of the same size, which the delivery hop can open', async () => {
  const proof = { kind: 'access', day: 1, mac: filled(1, 16) } as const
  const put = encodePutRequest({ priority: 'normal', ttlS: 60, proof, envelope }).slice()
  const payloads: Payload[] = [
    { kind: 'cover' },
    payload,
    { kind: 'store', mailbox: payload.mailbox, putBody: put },
  ]

  for (const each of payloads) {
    const sealed = (await sealBoxes(suite, route, each)) as Uint8Array
    expect(sealed.length).toBe(18_747)
    const cell = tryDecodeRouteFrame(
      encodeRouteFrame({ kind: 'cell', tick, next: undefined, box: await innerOf(sealed) }),
    )
    expect(
      await openBox(suite, delivery.pair, 'delivery', cell as { tick: number; box: Uint8Array }),
    ).toEqual(each)
  }
})

it('does not open a box with a flipped bit, or with the wrong tick, layer or key', async () => {
  // The five offsets fall in the ML-KEM ciphertext, the top byte of the X25519 key, the id of the
  // next hop, the inner box and the authentication tag.
  for (const at of [0, 1_119, 1_120, 9_000, box.length - 1]) {
    expect(
      await openBox(suite, middle.pair, 'middle', { tick, box: flipped(box, at) }),
    ).toBeUndefined()
  }

  expect(await openBox(suite, middle.pair, 'middle', { tick: tick + 1, box })).toBeUndefined()
  expect(await openBox(suite, middle.pair, 'delivery', { tick, box })).toBeUndefined()
  expect(await openBox(suite, delivery.pair, 'middle', { tick, box })).toBeUndefined()
})

it('opens an envelope with any retained prekey, and authenticates its sender to the intended recipient only', async () => {
  const open = (bytes: Uint8Array | undefined) =>
    openPrivateEnvelope(suite, bob.id, [ada.pair, bob.pair], bytes as Uint8Array)
  expect(await open(envelope)).toEqual(body)
  expect(await open(flipped(envelope, 8_000))).toBeUndefined()
  const withForeignId = await sealPrivateEnvelope(suite, middle.key, bob.address, body)
  expect(await open(withForeignId)).toBeUndefined()
  const signedForAnother = await sealPrivateEnvelope(
    suite,
    ada.key,
    { ...bob.address, id: middle.id },
    body,
  )

  expect(await open(signedForAnother)).toBeUndefined()
  expect(
    await open(
      await sealPrivateEnvelope(suite, ada.key, bob.address, { ...body, data: filled(1, 7_001) }),
    ),
  ).toBeUndefined()
})

it('accepts a hop record only if the hop signed it and its key is valid', async () => {
  expect(await readHopRecord(suite, middle.id, record)).toEqual({
    key: middle.pair.publicKey,
    period: 500_000,
  })
  expect(await readHopRecord(suite, delivery.id, record)).toBeUndefined()

  for (const at of [5, 1_219, 4_000]) {
    expect(await readHopRecord(suite, middle.id, flipped(record, at))).toBeUndefined()
  }

  const invalid = await signHopRecord(middle.key, { key: filled(255, 1_216), period: 1 })
  expect(await readHopRecord(suite, middle.id, invalid)).toBeUndefined()
})

it('decodes frames and addresses to what was encoded', () => {
  const frames: RouteFrame[] = [
    { kind: 'cell', tick, next: middle.id, box },
    { kind: 'cell', tick, next: undefined, box },
    { kind: 'hello', salt: filled(3, 16) },
    {
      kind: 'status',
      activeUserCount: 250,
      directoryDigests: [filled(1), filled(2)],
      reachableMiddles: [ada.id, bob.id],
    },
    { kind: 'batchEnd', tick },
    { kind: 'address', address: encodeAddress(ada.address) },
  ]

  for (const frame of frames) {
    expect(tryDecodeRouteFrame(encodeRouteFrame(frame))).toEqual(frame)
  }

  expect(tryDecodeAddress(encodeAddress(ada.address))).toEqual(ada.address)
})

it('either rejects arbitrary bytes, or decodes them to a frame or address that encodes to the same bytes', async () => {
  const length = fc.oneof(
    fc.nat(300),
    fc.constantFrom(3, 5, 17, 67, 99, 1_347, 1_348, 18_783, 18_784, 18_785),
  )
  await fc.assert(
    fc.property(fc.nat(6), length, fc.uint8Array({ maxLength: 60 }), (type, length, start) => {
      const bytes = Buffer.concat([Uint8Array.of(type), start], length)
      const [frame, address] = [tryDecodeRouteFrame(bytes), tryDecodeAddress(bytes)]
      return (
        (!frame || bytes.equals(encodeRouteFrame(frame))) &&
        (!address || bytes.equals(encodeAddress(address)))
      )
    }),
  )
})

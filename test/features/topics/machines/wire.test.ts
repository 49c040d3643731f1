// Tests the wire format of topics: frames, signatures, passwords, groups and compression.

import { deflateRawSync } from 'node:zlib'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { compress, decompress } from '../../../../client/core/base/deflate.ts'
import { utf8, Writer } from '../../../../protocol/core/base/formats/bytes.ts'
import { nativeEd25519 } from '../../../../protocol/core/crypto/ed25519.ts'
import type { Subtle } from '../../../../protocol/core/crypto/subtle-crypto.ts'
import { nativeHash, nativeSignatures } from '../../../../protocol/core/crypto/webcrypto.ts'
import { identityFromSeed } from '../../../../protocol/core/identity/keys.ts'
import { relayKeys } from '../../../../protocol/features/topics/crypto/relay-keys.ts'
import { TopicSignatures } from '../../../../protocol/features/topics/crypto/signatures.ts'
import {
  decodeFrames,
  encodeFrames,
  type TopicFrame,
} from '../../../../protocol/features/topics/frames.ts'
import {
  messageHeader,
  messageTimeMs,
  NONCE_BYTES,
  parseCertificate,
  parseMessage,
} from '../../../../protocol/features/topics/message.ts'
import { START_TIME_MS } from '../../../sim/simulator.ts'
import { toyCertificate, toyMessage } from '../toy-messages.ts'

const subtle = crypto.subtle as unknown as Subtle
const suite = {
  hash: nativeHash(subtle),
  signatures: nativeSignatures(subtle),
  ed25519: nativeEd25519(subtle),
}
const TOPIC = { network: 'default', name: 'news', tag: '' }
const seed = (byte: number) => new Uint8Array(32).fill(byte)
const flipped = (bytes: Uint8Array, at: number) => bytes.with(at, (bytes.at(at) as number) ^ 1)

it('decodes frames to what was encoded', () => {
  const certificate = toyCertificate(1, START_TIME_MS)
  const message = toyMessage(certificate, START_TIME_MS, { priority: 'low', isReliable: false })
  const frames: TopicFrame[] = [
    { kind: 'flood', message },
    { kind: 'certificate', certificate },
    { kind: 'wantCertificate', certificateId: certificate.id },
    { kind: 'have', ids: [message.id, message.id] },
    { kind: 'hello', wantsBodies: true, isForwarder: false },
    { kind: 'size', size: 300_000 },
    { kind: 'refused', id: message.id, reason: 'stale', retryAfterMs: 7 },
    { kind: 'resume', sinceMs: START_TIME_MS },
    { kind: 'missed' },
    { kind: 'replayed' },
  ]

  expect(decodeFrames(encodeFrames(frames))).toEqual(frames)
})

it('never throws when decoding arbitrary frames', async () => {
  const frame = fc.tuple(
    fc.integer({ min: 0xbf, max: 0xd0 }),
    fc.uint8Array({ maxLength: 100, size: 'max' }),
  )
  await fc.assert(
    fc.property(
      frame,
      ([type, bytes]) =>
        void decodeFrames(new Writer().u8(type).u16(bytes.length).bytes(bytes).done()),
    ),
  )
})

it('rejects a batch with more id lists or frames than an honest peer would send', () => {
  const have = { kind: 'have', ids: ['00'.repeat(12)] } as const
  expect(decodeFrames(encodeFrames(Array(16).fill(have)))).toHaveLength(16)
  expect(decodeFrames(encodeFrames(Array(17).fill(have)))).toBeUndefined()
  expect(decodeFrames(encodeFrames(Array(513).fill({ kind: 'wantGroups' })))).toBeUndefined()
})

it("reads a message's time correctly when its 32-bit timestamp wraps around", () => {
  const wrapMs = 420 * 2 ** 32
  const { id } = toyMessage(toyCertificate(1, wrapMs), wrapMs - 5)
  expect(messageTimeMs(id, wrapMs + 5)).toBe(wrapMs - 5)
})

it('rejects a modified certificate, message or endorsement, and a message that was signed for another topic', async () => {
  const signatures = new TopicSignatures(suite, TOPIC)
  const { id: bytes, key } = await identityFromSeed(suite, seed(1))
  const { certificate, sign } = await signatures.createSigner(
    { bytes, key },
    new Uint8Array(NONCE_BYTES),
    START_TIME_MS,
  )

  const flags = { priority: 'normal', isReliable: true, isCompressed: false } as const
  const message = await sign(messageHeader(certificate.id, START_TIME_MS, flags), utf8('Hello'))
  const { edgeKey } = await relayKeys(subtle, suite.hash, seed(3), TOPIC)
  const endorsed = await signatures.endorse(certificate, edgeKey, '{"userId":"ada"}')
  expect(await signatures.isSelfConsistent(endorsed)).toBe(true)
  expect(await signatures.verifyMessage(certificate, message)).toBe(true)
  expect(await signatures.isEndorsed(endorsed, edgeKey.publicKey)).toBe(true)
  const invalid = [
    ...[0, 10, 47, 50, 56, 60, 100].map((at) =>
      signatures.isSelfConsistent(parseCertificate(flipped(certificate.bytes, at))),
    ),
    ...[0, 11, 12, 14, -1].map((at) =>
      signatures.verifyMessage(certificate, parseMessage(flipped(message.bytes, at))),
    ),
    ...[47, -3].map((at) =>
      signatures.isEndorsed(parseCertificate(flipped(endorsed.bytes, at)), edgeKey.publicKey),
    ),
    signatures.isEndorsed(certificate, edgeKey.publicKey),
    signatures.verifyMessage(parseCertificate(flipped(certificate.bytes, 47)), message),
    new TopicSignatures(suite, { ...TOPIC, name: 'other' }).verifyMessage(certificate, message),
  ]

  expect(await Promise.all(invalid)).not.toContain(true)
})

it('accepts a permit only unchanged, and only for its own client and topic', async () => {
  const signatures = new TopicSignatures(suite, TOPIC)
  const otherTopic = new TopicSignatures(suite, { ...TOPIC, name: 'other' })
  const { edgeKey } = await relayKeys(subtle, suite.hash, seed(3), TOPIC)
  const { publicKey } = edgeKey
  const ada = { peer: 'ada', connectionId: 'laptop' }
  const permit = await signatures.issuePermit(ada, { issuedAtMs: 1, expiresAtMs: 2 }, edgeKey)

  const results = await Promise.all([
    signatures.verifyPermit(ada, permit, publicKey),
    signatures.verifyPermit({ ...ada, peer: 'eve' }, permit, publicKey),
    signatures.verifyPermit({ ...ada, connectionId: 'phone' }, permit, publicKey),
    signatures.verifyPermit(ada, { ...permit, expiresAtMs: 3 }, publicKey),
    otherTopic.verifyPermit(ada, permit, publicKey),
  ])
  expect(results).toEqual([true, false, false, false, false])
})

it('spreads Sybil identities over all groups, and always assigns the same groups to the same peer', async () => {
  const { assignGroups } = await relayKeys(subtle, suite.hash, seed(3), TOPIC)
  const drawn = await Promise.all(
    Array.from({ length: 160 }, (_, i) => assignGroups(`sybil ${i}`, 16)),
  )
  const sizes = [...Map.groupBy(drawn, ({ home }) => home).values()].map(({ length }) => length)
  expect(sizes).toHaveLength(16)
  expect(Math.max(...sizes)).toBeLessThan(25)
  expect(drawn.filter(({ home, temporary }) => home === temporary)).toEqual([])
  expect(await assignGroups('sybil 0', 16)).toEqual(drawn[0])
})

it('skips compression that saves little, and refuses to inflate a decompression bomb', async () => {
  expect(await compress(crypto.getRandomValues(new Uint8Array(1_000)))).toBeUndefined()
  const zeros = new Uint8Array(100_000)
  expect((await decompress((await compress(zeros)) as Uint8Array, 100_000)).length).toBe(
    zeros.length,
  )
  const bomb = deflateRawSync(zeros)
  await expect(
    decompress(new Writer().u32(bomb.length).bytes(bomb).done(), 100_000),
  ).rejects.toThrow(/exceeds its size limit/)
})

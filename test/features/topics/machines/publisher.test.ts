// Tests the publisher and its codec with real signatures, and without a relay.

import { expect, it, onTestFinished } from 'vitest'
import { newIdentity } from '../../../../client/core/identity/identity.ts'
import { openSuite } from '../../../../client/core/identity/open-suite.ts'
import { NO_VALUE, TopicCodec } from '../../../../client/features/topics/codec.ts'
import { Publisher } from '../../../../client/features/topics/publisher.ts'
import type { FeatureHost } from '../../../../client/host/index.ts'
import { PUBLIC } from '../../../../protocol/features/topics/crypto/password.ts'
import { TopicSignatures } from '../../../../protocol/features/topics/crypto/signatures.ts'
import type { GossipInput } from '../../../../protocol/features/topics/gossip/types.ts'
import {
  messageTimeMs,
  readOriginalId,
  readPreviousId,
} from '../../../../protocol/features/topics/message.ts'
import { START_TIME_MS } from '../../../sim/simulator.ts'

const suite = await openSuite()
const TOPIC = { network: 'default', name: 'news', tag: '' }

async function publisherOf() {
  const { identity } = await newIdentity(suite)
  const host = { suite, self: { ...identity, network: TOPIC.network } } as unknown as FeatureHost
  const codec = new TopicCodec(host, TOPIC.name, PUBLIC, undefined)
  const closing = new AbortController()
  onTestFinished(() => closing.abort())

  const clock = { edgeMs: START_TIME_MS }
  const published: Extract<GossipInput, { kind: 'publish' }>[] = []
  const publisher = new Publisher({
    hasMesh: true,
    name: TOPIC.name,
    codec,
    closed: closing.signal,
    waitForEdgeTime: async () => clock.edgeMs,
    compressFromBytes: () => Number.POSITIVE_INFINITY,
    dispatch: (input) => input.kind === 'publish' && published.push(input),
    trace: () => {},
    dropped: (reason) => expect.unreachable(reason),
  })

  const nextPublished = async () => {
    await expect.poll(() => published.length).toBeGreaterThan(0)
    return published.shift()!
  }
  const sendAndConfirm = async (value: string) => {
    const sent = publisher.send(value)
    const signed = await nextPublished()
    publisher.onOutcome({ kind: 'accepted', id: signed.message.id })
    await sent

    return signed
  }

  return { codec, publisher, clock, published, nextPublished, sendAndConfirm }
}

it('dates a stale message again, and resolves its send when the relay accepts it', async () => {
  const { codec, publisher, clock, nextPublished } = await publisherOf()
  const sent = publisher.send('Good night')
  const original = await nextPublished()

  clock.edgeMs += 8 * 3_600_000
  publisher.signAgain(original.message.id)
  const { certificate, message } = await nextPublished()
  publisher.onOutcome({ kind: 'accepted', id: message.id })
  await sent

  expect(messageTimeMs(message.id, clock.edgeMs)).toBe(clock.edgeMs)
  expect(readOriginalId(message)).toBe(original.message.id)
  expect(readPreviousId(message)).toBeUndefined()
  expect(await codec.checkMessage(certificate, message)).toEqual({
    verdict: 'valid',
    value: 'Good night',
  })
})

it.each([
  ['not-allowed', 'has gone nowhere else', { mayHaveArrived: false, isSignedAgain: false }],
  ['read-only', 'may have arrived', { mayHaveArrived: true, isSignedAgain: false }],
  ['read-only', 'had an earlier id', { mayHaveArrived: false, isSignedAgain: true }],
])('rejects with `%s` if a forbidden message %s', async (code, _what, history) => {
  const { mayHaveArrived, isSignedAgain } = history
  const { publisher, nextPublished } = await publisherOf()
  const sent = publisher.send('Hello')
  let { id } = (await nextPublished()).message

  if (isSignedAgain) {
    publisher.signAgain(id)
    id = (await nextPublished()).message.id
  }

  publisher.onOutcome({
    kind: 'refused',
    id,
    reason: 'not-allowed',
    retryAfterMs: 0,
    mayHaveArrived,
  })
  await expect(sent).rejects.toMatchObject({ code })
})

it('names its last message at a new edge, unless it has sent none', async () => {
  const { codec, publisher, published, nextPublished, sendAndConfirm } = await publisherOf()
  await publisher.announceLastMessage()
  expect(published).toEqual([])

  const last = await sendAndConfirm('Sent at the other edge')
  const announced = publisher.announceLastMessage()
  const { certificate, message } = await nextPublished()
  publisher.onOutcome({ kind: 'accepted', id: message.id })
  await announced

  expect(readPreviousId(message)).toBe(last.message.id)
  expect((await codec.checkMessage(certificate, message)).value).toBe(NO_VALUE)
})

it('stops trusting the endorsements of an edge key that has been replaced', async () => {
  const { codec, sendAndConfirm } = await publisherOf()
  const oldKey = await suite.ed25519.signingKey(new Uint8Array(32).fill(1))
  const newKey = await suite.ed25519.signingKey(new Uint8Array(32).fill(2))

  codec.setEdgeKey(oldKey.publicKey)
  const { certificate } = await sendAndConfirm('Before')
  const endorsed = await new TopicSignatures(suite, TOPIC).endorse(certificate, oldKey, '{}')
  expect(await codec.checkCertificate(endorsed)).toEqual({ verdict: 'valid' })

  codec.setEdgeKey(newKey.publicKey)
  expect(await codec.checkCertificate(endorsed)).toEqual({ verdict: 'unacceptable' })
  expect((await sendAndConfirm('After')).certificate.id).not.toBe(certificate.id)
})

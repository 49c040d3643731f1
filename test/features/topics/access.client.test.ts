// Tests topics on a closed edge, with honest clients and with an attacker who crafts its own
// frames.

import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { type Access, createToken } from '../../../client/features/server/index.ts'
import { TopicCodec } from '../../../client/features/topics/codec.ts'
import { RelaySocket } from '../../../client/features/topics/relay-socket.ts'
import { getFeatureHost } from '../../../client/host/feature-registry.ts'
import { encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { encode } from '../../../protocol/core/wire/frames.ts'
import { PUBLIC } from '../../../protocol/features/topics/crypto/password.ts'
import type { TopicFrame } from '../../../protocol/features/topics/frames.ts'
import { parseMessage, splitMessage } from '../../../protocol/features/topics/message.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { subscribe } from './subscribers.ts'

const TOKEN_SECRET = 'a-token-secret-of-tests-and-of-nothing-else'
let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({
    vars: { TOKEN_SECRET, ACCESS_LEASE_MS: 4_000, TEST_TOPIC_SOCKETS_MAX: 2 },
  })
})
afterAll(() => edge.stop())

const as = (access: Access) => ({ token: () => createToken(TOKEN_SECRET, access) })

async function attacker(name: string, access: Access) {
  const host = getFeatureHost(await openClient(edge.url, as(access)), 'topics')
  const frames: TopicFrame[] = []
  const state = { losses: 0 }
  const relay = new RelaySocket(host, name, '', {
    onFrames: (got) => frames.push(...got),
    onLost: () => state.losses++,
    onEnd: () => {},
  })

  onTestFinished(() => relay.close())
  relay.start()
  await expect.poll(() => frames[0]?.kind).toBe('welcome')
  const codec = new TopicCodec(host, name, PUBLIC, undefined)
  const signed = await codec.sign(encodeCbor(['spam'], 'message'), {
    flags: { priority: 'normal', isReliable: true },
    compressFromBytes: 512,
    edgeNowMs: Date.now(),
  })

  return { relay, frames, state, codec, ...signed }
}

it('tells subscribers which user published a message, and refuses messages from read-only users', async () => {
  const name = newRoom()
  const viewer = await subscribe(edge.url, name, {}, as({ readOnly: ['room *'] }))
  const host = await subscribe(edge.url, name, {}, as({ userId: 'ada', claims: { role: 'host' } }))
  expect(await codeOf(viewer.topic.send('boo'))).toBe('not-allowed')
  await host.topic.send('Welcome')
  await viewer.has('Welcome')
  expect(viewer.infos[0]?.from).toEqual({
    id: host.waypost.id,
    userId: 'ada',
    claims: { role: 'host' },
  })

  expect(host.messages).toEqual([])
  expect(await codeOf(subscribe(edge.url, name, {}, as({ rooms: ['other'] })))).toBe('not-allowed')
})

it('rejects an unauthorized certificate, both at the relay and at subscribers, even if an accomplice submits it', async () => {
  const name = newRoom()
  const { certificate, message } = await attacker(name, { readOnly: [name] })
  const { relay, frames, codec } = await attacker(name, {})
  relay.send([
    { kind: 'certificate', certificate },
    { kind: 'message', message },
  ])
  await expect.poll(() => frames.at(-1)?.kind).toBe('wantCertificate')
  codec.setEdgeKey((frames[0] as Extract<TopicFrame, { kind: 'welcome' }>).edgeKey)
  expect(await codec.checkCertificate(certificate)).toEqual({ verdict: 'unacceptable' })
})

it('closes the socket that sent a forged message, and does not forward the message', async () => {
  const name = newRoom()
  const bob = await attacker(name, {})
  const { relay, state, certificate, message } = await attacker(name, {})
  relay.send([
    { kind: 'certificate', certificate },
    {
      kind: 'message',
      message: parseMessage(message.bytes.with(splitMessage(message).header.length, 0)),
    },
  ])

  await expect.poll(() => state.losses).toBe(1)
  expect(bob.frames.map(({ kind }) => kind)).not.toContain('message')
})

it('reconnects as soon as the relay sends a refusal, without waiting for the socket to close', async () => {
  const { relay, frames, state } = await attacker(newRoom(), {})
  const bytes = encode({ kind: 'refusal', code: 'edge-busy', refusedType: 0, retryAfterMs: 0 })
  relay.receive(bytes)
  expect(state.losses).toBe(1)
  await expect.poll(() => frames.filter(({ kind }) => kind === 'welcome').length).toBeGreaterThan(1)
})

it('renews the lease at a child relay object, and closes the topic when access expires', async () => {
  const name = newRoom()
  for (let i = 0; i < 2; i++) {
    await subscribe(edge.url, name, {}, as({}))
  }

  const expiresAt = new Date(Date.now() + 10_000)
  const { topic } = await subscribe(edge.url, name, {}, as({ expiresAt }))
  const changes: unknown[] = []
  topic.on('state', (state, error) =>
    changes.push([state, error?.code, Date.now() > expiresAt.getTime() - 1_000]),
  )
  await expect.poll(() => topic.state).toBe('closed')
  expect(changes).toEqual([
    ['offline', undefined, true],
    ['closed', 'not-allowed', true],
  ])
})

it('refuses a tag that would redirect a subscription from an allowed topic to a different topic', async () => {
  const host = getFeatureHost(await openClient(edge.url, as({ rooms: ['chat'] })), 'topics')
  const seen: string[] = []
  const relay = new RelaySocket(
    host,
    // Without validation, this name and tag would address the same object as the public topic
    // `acme/chat`.
    'chat',
    '/acme',
    {
      onFrames: ([frame]) => seen.push(`${frame?.kind}`),
      onLost: () => {},
      onEnd: () => seen.push('refused'),
    },
  )

  onTestFinished(() => relay.close())
  relay.start()
  await expect.poll(() => seen[0]).toBeDefined()
  expect(seen).toEqual(['refused'])
})

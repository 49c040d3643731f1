// Tests relay objects in workerd: their regions, their hibernation and their routes.

import { evictDurableObject, runInDurableObject } from 'cloudflare:test'
import { env, exports } from 'cloudflare:workers'
import { expect, it, onTestFinished, vi } from 'vitest'
import { nativeEd25519 } from '../../../protocol/core/crypto/ed25519.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { nativeSignatures } from '../../../protocol/core/crypto/webcrypto.ts'
import { identityFromSeed } from '../../../protocol/core/identity/keys.ts'
import { relayObjectName } from '../../../protocol/features/topics/address.ts'
import { TopicSignatures } from '../../../protocol/features/topics/crypto/signatures.ts'
import {
  decodeFrames,
  encodeFrames,
  type TopicFrame,
} from '../../../protocol/features/topics/frames.ts'
import { CERTIFICATE_LIFETIME_MS } from '../../../protocol/features/topics/limits.ts'
import { messageHeader, NONCE_BYTES } from '../../../protocol/features/topics/message.ts'
import { HIBERNATED_LOG_BYTES_MAX } from '../../../protocol/features/topics/relay/replay-log.ts'
import { createSubprotocols, hash } from '../../support/clients/passes.ts'
import { fetchEdge, ORIGIN } from '../../support/edge/request.ts'
import { createJoinFrame, newPeer } from '../../support/edge/socket.ts'

const subtle = crypto.subtle as unknown as Subtle
const suite = { hash, signatures: nativeSignatures(subtle), ed25519: nativeEd25519(subtle) }
const FLAGS = { priority: 'normal', isReliable: true, isCompressed: false } as const
const { TOPIC_RELAYS } = env as unknown as { TOPIC_RELAYS: DurableObjectNamespace }

async function subscriber(name: string, continent: string, peer = newPeer()) {
  const headers = {
    Upgrade: 'websocket',
    'Sec-WebSocket-Protocol': (await createSubprotocols(createJoinFrame(peer))).join(', '),
  }
  const request = new Request(`${ORIGIN}/v1/topics/${name}`, {
    headers,
    cf: { continent, longitude: '0' },
  })
  const socket = (await exports.default.fetch(request)).webSocket as WebSocket
  const got = { frames: [] as TopicFrame[], closed: '' }
  socket.binaryType = 'arraybuffer'
  socket.addEventListener(
    'message',
    ({ data }) =>
      void got.frames.push(...(decodeFrames(new Uint8Array(data as ArrayBuffer)) ?? [])),
  )

  socket.addEventListener('close', ({ reason }) => void Object.assign(got, { closed: reason }))
  socket.accept()
  const last = (kind: TopicFrame['kind']) => got.frames.findLast((frame) => frame.kind === kind)

  return { socket, got, last, send: (...frames: TopicFrame[]) => socket.send(encodeFrames(frames)) }
}

it('creates regional objects that still forward messages and certificates after all of them have hibernated', async () => {
  const topic = { network: 'default', name: 'world', tag: '' }
  const crowd = async (continent: string, count: number) => {
    const all: Awaited<ReturnType<typeof subscriber>>[] = []
    for (let i = 0; i < count; i++) {
      all.push(await subscriber(topic.name, continent))
    }

    return all
  }

  const home = await crowd('NA', 9)
  const [europe, oceania] = [await crowd('EU', 5), await crowd('OC', 5)]
  const moved = [...europe.splice(0, 4), ...oceania.splice(0, 4)]
  await expect.poll(() => moved.map(({ got }) => got.closed)).toEqual(Array(8).fill('edge-busy'))

  const { id: bytes, key } = await identityFromSeed(suite, newPeer())
  const signatures = new TopicSignatures(suite, topic)
  const { certificate, sign } = await signatures.createSigner(
    { bytes, key },
    new Uint8Array(NONCE_BYTES),
    Date.now() + CERTIFICATE_LIFETIME_MS / 2,
  )

  const publisher = await subscriber(topic.name, 'EU', bytes)
  const others = [...home, ...europe, ...oceania]
  const publish = async (...before: TopicFrame[]) => {
    const frame = {
      kind: 'message',
      message: await sign(messageHeader(certificate.id, Date.now(), FLAGS), bytes),
    } as const
    publisher.send(...before, frame)
    await expect
      .poll(() => others.map(({ last }) => last('message')))
      .toEqual(others.map(() => frame))
  }

  await publish({ kind: 'certificate', certificate })

  for (const node of ['weur', 'oc', '']) {
    await evictDurableObject(TOPIC_RELAYS.getByName(relayObjectName(topic, node)))
  }

  await publish()
  oceania[0]?.send({ kind: 'wantCertificate', certificateId: certificate.id })
  await expect
    .poll(() => oceania[0]?.last('certificate'))
    .toEqual({ kind: 'certificate', certificate })
  expect(home[0]?.last('size')).toMatchObject({ size: 12 })
})

it('stops counting a silent subscriber when a sweep wakes an idle topic', async () => {
  const topic = { network: 'default', name: 'idle', tag: '' }
  onTestFinished(() => void vi.useRealTimers())
  await subscriber(topic.name, 'NA')
  vi.setSystemTime(Date.now() + 60_000)
  const watcher = await subscriber(topic.name, 'NA')
  await expect.poll(() => watcher.last('size')).toMatchObject({ size: 2 })

  await evictDurableObject(TOPIC_RELAYS.getByName(relayObjectName(topic, '')))
  vi.setSystemTime(Date.now() + 40_000)
  watcher.send({ kind: 'sweep' }, { kind: 'resume', sinceMs: Date.now() })
  await expect.poll(() => watcher.last('replayed')).toBeDefined()
  expect(watcher.last('size')).toMatchObject({ size: 1 })
})

it('keeps the replay log through hibernation, even if the socket whose attachment stores the log closes in the meantime', async () => {
  const topic = { network: 'default', name: 'quiet', tag: '' }
  const { id: bytes, key } = await identityFromSeed(suite, newPeer())
  const signatures = new TopicSignatures(suite, topic)
  const { certificate, sign } = await signatures.createSigner(
    { bytes, key },
    new Uint8Array(NONCE_BYTES),
    Date.now() + CERTIFICATE_LIFETIME_MS / 2,
  )

  const oldest = await subscriber(topic.name, 'NA')
  const publisher = await subscriber(topic.name, 'NA', bytes)
  const sinceMs = Date.now()

  // The publisher's socket attachment will have to hold both its certificate and a full replay log.
  const body = new Uint8Array(HIBERNATED_LOG_BYTES_MAX - 200)
  const frame = {
    kind: 'message',
    message: await sign(messageHeader(certificate.id, sinceMs, FLAGS), body),
  } as const
  publisher.send({ kind: 'certificate', certificate }, frame)
  await expect.poll(() => oldest.last('message')).toEqual(frame)
  const hibernate = () => evictDurableObject(TOPIC_RELAYS.getByName(relayObjectName(topic, '')))
  await hibernate()
  oldest.socket.close(1000)
  await expect.poll(() => publisher.last('size')).toMatchObject({ size: 1 })
  await hibernate()
  const back = await subscriber(topic.name, 'NA')
  back.send({ kind: 'resume', sinceMs })
  await expect.poll(() => back.last('replayed')).toBeDefined()
  expect([back.last('message'), back.last('missed')]).toEqual([frame, undefined])
})

it.each([
  ['before hibernation', false, 100],
  ['during hibernation', true, 100],
  ['after filling the log', false, HIBERNATED_LOG_BYTES_MAX - 200],
])(
  "keeps a publisher's certificate for replays if the publisher has left %s",
  async (_, leavesAsleep, bodyBytes) => {
    const topic = { network: 'default', name: crypto.randomUUID(), tag: '' }
    const hibernate = () => evictDurableObject(TOPIC_RELAYS.getByName(relayObjectName(topic, '')))
    const signatures = new TopicSignatures(suite, topic)
    const publisher = async () => {
      const { id: bytes, key } = await identityFromSeed(suite, newPeer())
      const made = await signatures.createSigner(
        { bytes, key },
        new Uint8Array(NONCE_BYTES),
        Date.now() + CERTIFICATE_LIFETIME_MS / 2,
      )

      return { ...made, ...(await subscriber(topic.name, 'NA', bytes)) }
    }

    const [staying, visitor] = [await publisher(), await publisher()]
    const { certificate } = visitor
    const message = await visitor.sign(
      messageHeader(certificate.id, Date.now(), FLAGS),
      new Uint8Array(bodyBytes),
    )
    visitor.send({ kind: 'certificate', certificate }, { kind: 'message', message })
    await expect.poll(() => staying.last('message')).toBeDefined()

    if (leavesAsleep) {
      await hibernate()
    }

    visitor.socket.close(1000)
    await expect.poll(() => staying.last('size')).toMatchObject({ size: 1 })
    await hibernate()
    const back = await subscriber(topic.name, 'NA')
    back.send(
      { kind: 'wantCertificate', certificateId: certificate.id },
      { kind: 'resume', sinceMs: Date.now() },
    )
    await expect.poll(() => back.last('replayed')).toBeDefined()
    expect(back.last('certificate')?.kind).toBe('certificate')

    // The socket attachment that holds the replay log must still have room for the certificate of
    // that socket's subscriber.
    const own = await staying.sign(
      messageHeader(staying.certificate.id, Date.now(), FLAGS),
      new Uint8Array(1),
    )
    staying.send(
      { kind: 'certificate', certificate: staying.certificate },
      { kind: 'message', message: own },
    )
    await expect.poll(() => back.last('message')).toEqual({ kind: 'message', message: own })
  },
)

it.each([
  ['a crash is reported to the other objects when the object next runs its alarm', true],
  [
    'hibernation is not mistaken for a crash if the last socket closes while the object hibernates',
    false,
  ],
])('in a regional object, %s', async (_, doesCrash) => {
  const topic = { network: 'default', name: `crash-${doesCrash}`, tag: '' }
  const home = await subscriber(topic.name, 'NA')

  for (let i = 0; i < 8; i++) {
    await subscriber(topic.name, 'NA')
  }

  for (let i = 0; i < 4; i++) {
    await subscriber(topic.name, 'EU')
  }

  const european = await subscriber(topic.name, 'EU')
  await expect.poll(() => european.last('welcome')).toMatchObject({ node: 'weur' })
  const region = () => TOPIC_RELAYS.getByName(relayObjectName(topic, 'weur'))
  const rows = () => runInDurableObject(region(), (_, { storage }) => [...storage.kv.list()].length)

  if (doesCrash) {
    await expect(runInDurableObject(region(), (_, state) => state.abort('crash'))).rejects.toThrow()
  } else {
    await evictDurableObject(region())
    european.socket.close(1000)
    await expect.poll(rows).toBe(0)
  }

  await runInDurableObject(region(), (object) => object.alarm?.())
  await expect.poll(rows).toBe(0)
  await expect.poll(() => home.last('missed') !== undefined).toBe(doesCrash)
})

it.each([
  ['malformed', 'text'],
  ['malformed', Uint8Array.of(1, 2, 3)],
  ['unexpected', encodeFrames([{ kind: 'size', size: 1 }])],
  ['too-large', new Uint8Array(600_000)],
])('closes a socket whose message is %s', async (reason, message) => {
  const { socket, got } = await subscriber('junk', 'NA')
  socket.send(message)
  await expect.poll(() => got.closed).toBe(reason)
})

it('refuses a reserved topic name, a request that is not a WebSocket upgrade, and listing topics without the admin token', async () => {
  expect((await fetchEdge('/v1/topics/waypost%2Fx')).body.error.code).toBe('bad-name')
  expect((await fetchEdge('/v1/topics/news')).status).toBe(426)
  expect((await fetchEdge('/network/topics')).body.error.code).toMatch(/^admin-/)
})

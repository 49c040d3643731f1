// Tests y-webrtc signaling with raw sockets: subscriptions, hibernation, and hostile frames.

import { evictDurableObject, runInDurableObject } from 'cloudflare:test'
import { env } from 'cloudflare:workers'
import { expect, it } from 'vitest'
import { COPIES_RATE } from '../../../../protocol/core/edge/compat/limits.ts'
import { Y_WEBRTC_LIMITS } from '../../../../protocol/features/compat/y-webrtc/frames.ts'
import { compatClient } from '../../../support/edge/compat-client.ts'
import { later, testCompatRules } from '../../../support/edge/compat-rules.ts'

const { COMPAT_OBJECTS } = env as unknown as { COMPAT_OBJECTS: DurableObjectNamespace }
const published = (topic: string, clients: number) => ({
  type: 'publish',
  topic,
  data: 'hi',
  clients,
})

async function subscriber(first: string, ...others: readonly string[]) {
  const client = await compatClient('y-webrtc')
  const send = (frame: object) => client.socket.send(JSON.stringify(frame))
  const last = () => JSON.parse(`${client.frames.at(-1) ?? null}`)
  const publish = (topic: string) => send({ type: 'publish', topic, data: 'hi' })
  send({ type: 'subscribe', topics: [first, ...others] })
  publish(first)
  await expect.poll(last).toMatchObject({ topic: first })

  return { ...client, send, last, publish }
}

it('subscriptions and subscriber counts survive hibernation', async () => {
  const alice = await subscriber(
    'a',
    'b',
    ...Array.from({ length: 98 }, (_, i) => `${i}`.padEnd(40, '語')),
  )

  const bob = await subscriber('a', 'b')
  bob.send({ type: 'unsubscribe', topics: ['a'] })
  bob.publish('a')
  await expect.poll(() => alice.frames.length).toBe(3)
  await evictDurableObject(COMPAT_OBJECTS.getByName('default/y-webrtc/hub'))
  bob.send({ type: 'ping' })
  await expect.poll(bob.last).toEqual({ type: 'pong' })
  alice.publish('a')
  alice.publish('b')
  await expect.poll(bob.last).toEqual(published('b', 2))
  expect(bob.frames).toHaveLength(3)
  bob.socket.close(1000)
  await bob.closed
  alice.publish('b')
  await expect.poll(alice.last).toEqual(published('b', 1))
})

it('a hostile frame closes only the socket that sent it', async () => {
  const alice = await subscriber('honest')
  const hostile = {
    malformed: [
      '{',
      'null',
      '[]',
      '{"type":"subscribe","topics":7}',
      '{"type":"publish","topic":{}}',
      '{"type":"publish","topic":"honest","data":[1e20,1e20,1e20,1e20]}',
      JSON.stringify({ type: 'publish', topic: 'honest', data: { from: 'x'.repeat(200) } }),
      new Uint8Array(3),
    ],
    'too-large': [
      ' '.repeat(1_100_000),
      JSON.stringify({ type: 'subscribe', topics: ['x'.repeat(20_000)] }),
    ],
  }

  for (const [reason, frames] of Object.entries(hostile)) {
    for (const frame of frames) {
      const mallory = await subscriber('honest')
      mallory.socket.send(frame)
      expect(await mallory.closed).toBe(reason)
    }
  }

  alice.publish('honest')
  await expect.poll(alice.last).toEqual(published('honest', 1))
})

it('a client cannot amplify its frames without limit by subscribing on many sockets', async () => {
  const address = { 'CF-Connecting-IP': '203.0.113.9' }
  const clients = await Promise.all(
    Array.from({ length: 10 }, () => compatClient('y-webrtc?network=fan', address)),
  )
  const hub = COMPAT_OBJECTS.getByName('fan/y-webrtc/hub')

  for (const { socket } of clients) {
    socket.send('{"type":"subscribe","topics":["fan"]}')
  }

  // The clock is frozen, so that the rate limit buckets do not refill. Each frame is so large that
  // the limit counts it as 15 copies per subscriber.
  await later(0, async () => {
    const frame = JSON.stringify({ type: 'publish', topic: 'fan', data: 'x'.repeat(60_000) })
    for (let round = 0; round < 30; round++) {
      for (const { socket } of clients) {
        socket.send(frame)
      }

      await runInDurableObject(hub, () => {})
    }

    for (const { socket } of clients) {
      socket.send('{"type":"ping","answered":"by the object"}')
    }

    await expect
      .poll(() => clients.every(({ frames }) => frames.includes('{"type":"pong"}')))
      .toBe(true)
  })

  const copies = clients.flatMap(({ frames }) => frames).length - clients.length
  expect(copies).toBeGreaterThan(1_000)
  expect(copies).toBeLessThanOrEqual(COPIES_RATE.burst / 15)
})

it('the subscriber count excludes a client that has stopped sending pings', async () => {
  const [alice, silent] = [await subscriber('quiet'), await subscriber('quiet')]
  await later(Y_WEBRTC_LIMITS.silenceMs + 1_000, async () => {
    alice.publish('quiet')
    expect(await silent.closed).toBe('vanished')
  })
  await expect.poll(alice.last).toEqual(published('quiet', 1))
})

testCompatRules({
  name: 'y-webrtc',
  pattern: '/compat/y-webrtc',
  path: () => '/compat/y-webrtc?',
  room: 'compat/y-webrtc',
  frame: '{"type":"subscribe","topics":[]}',
  malformed: '{',
})

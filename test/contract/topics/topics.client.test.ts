// Tests `waypost/topics` in Node against a real edge. These clients have no direct links, so all
// messages go through the relay.

import { randomBytes } from 'node:crypto'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { openTopic } from '../../../client/features/topics/index.ts'
import { subscribe } from '../../features/topics/subscribers.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { FlakyProxy } from '../../support/network/flaky-proxy.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { shiftClock } from '../../support/time/frozen-clock.ts'

const VARS = { TEST_TOPIC_SOCKETS_MAX: 2, NETWORK_VIEW: 'open', REPORT_EVERY_MS: 60_000 }
let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: VARS })
})
afterAll(() => edge.stop())

async function pair(options = {}) {
  const name = newRoom()
  return [
    await subscribe(edge.url, name, options),
    await subscribe(edge.url, name, options),
  ] as const
}

/** Returns a proxy in front of the edge. The proxy is closed after the test. */
async function proxied() {
  const proxy = await FlakyProxy.before(Number(new URL(edge.url).port))
  onTestFinished(() => proxy.close())
  return proxy
}

it('delivers values to the other subscribers in order, together with their sender', async () => {
  const [ada, bob] = await pair()
  const values = ['Hello', new Map([[1n, new Date(5)]]), Uint8Array.of(1, 2), 'ab'.repeat(400_000)]
  await Promise.all(values.map((value) => ada.topic.send(value)))
  await bob.has(...values)
  expect(bob.infos[0]).toEqual({
    from: { id: ada.waypost.id },
    sentAt: expect.toSatisfy((date: Date) => Math.abs(date.getTime() - Date.now()) < 50_000),
    via: 'relay',
  })

  await bob.topic.send('Hi')
  await ada.has('Hi')
})

it('counts subscribers as they join and leave', async () => {
  const [ada, bob] = await pair()
  expect(bob.topic.size).toBe(2)
  await expect.poll(() => ada.topic.size).toBe(2)
  const told = new Promise((resolve) => ada.topic.on('size', resolve))
  await bob.topic.close()
  expect(await told).toBe(1)
  expect(await codeOf(bob.topic.send('late'))).toBe('closed')
})

/**
 * Subscribes eight clients to a new topic, which is more than one relay object accepts on this
 * edge.
 */
async function eightSubscribers() {
  const name = newRoom()
  const all: Awaited<ReturnType<typeof subscribe>>[] = []

  for (let i = 0; i < 8; i++) {
    all.push(await subscribe(edge.url, name))
  }

  return { name, all }
}

it('grows into a tree of relay objects that delivers to everyone', async () => {
  const { all } = await eightSubscribers()
  const [first, last] = [all[0], all[7]] as [(typeof all)[0], (typeof all)[0]]
  await last.topic.send('up')
  await first.has('up')
  await first.topic.send('down')

  for (const each of all.slice(1, -1)) {
    await each.has('up', 'down')
  }

  await last.has('down')
  await expect.poll(() => all.map(({ topic }) => topic.size)).toEqual(Array(8).fill(8))
})

// Relay objects report their metrics only after a delay.
it('lists a topic with its size and its number of relay objects, until the last subscriber leaves', async () => {
  const { name, all } = await eightSubscribers()
  const listed = async () => {
    const { topics } = (await (await fetch(`${edge.url}/network/topics`)).json()) as {
      topics: { name: string }[]
    }
    return topics.find((topic) => topic.name === name)
  }

  // The Worker caches the most recently used relay object for five seconds, so on a slower machine
  // the subscribers spread over more objects.
  const objects = expect.toBeOneOf([4, 5, 6, 7])
  await expect.poll(listed).toMatchObject({ size: 8, objects, hasPassword: false })

  for (const { topic } of all) {
    await topic.close()
  }

  await expect.poll(listed).toBeUndefined()
})

it('treats the same name with a different password as a different topic', async () => {
  const [ada, bob] = await pair({ password: 'correct horse' })
  const open = await subscribe(edge.url, ada.topic.name)
  await ada.topic.send('secret')
  await bob.has('secret')
  expect([open.topic.size, open.messages]).toEqual([1, []])
})

it('drops messages that fail the schema or come from a blocked peer', async () => {
  const validate = (value: unknown) =>
    typeof value === 'string' ? { value: value.trim() } : { issues: [] }
  const [ada, bob] = await pair({ schema: { '~standard': { validate } } })
  const eve = await subscribe(edge.url, ada.topic.name)
  await bob.waypost.block(eve.waypost.id)
  await eve.topic.send('spam')
  await ada.topic.send(7)
  await ada.topic.send(' fine ')
  await bob.has('fine')
})

it('buffers messages until the first listener is added', async () => {
  const [ada, bob] = await pair()
  const late = await openTopic(await openClient(edge.url), ada.topic.name).ready
  await ada.topic.send('early')
  await bob.has('early')
  expect(await new Promise((resolve) => late.on('message', resolve))).toBe('early')
})

it('emits a missed event if the buffer overflows before the first listener is added', async () => {
  const [ada] = await pair()
  const bob = await subscribe(edge.url, ada.topic.name)
  const late = await openTopic(bob.waypost, ada.topic.name).ready
  const numbers = Array.from({ length: 101 }, (_, i) => i)
  await Promise.all(numbers.map((number) => ada.topic.send(number)))
  await bob.has(...numbers)
  await new Promise<void>((resolve) => late.on('missed', resolve))
  expect(await new Promise((resolve) => late.on('message', resolve))).toBe(1)
  expect(bob.missed).not.toHaveBeenCalled()
})

it('replays the messages from a short outage without emitting a missed event', async () => {
  const proxy = await proxied()
  const ada = await subscribe(edge.url, newRoom())
  const bob = await subscribe(proxy.url, ada.topic.name)
  proxy.goSilent()
  await ada.topic.send('meanwhile')
  proxy.cut()
  proxy.speak()
  await bob.has('meanwhile')
  await ada.topic.send('afterwards')
  await bob.has('meanwhile', 'afterwards')
  expect(bob.missed).not.toHaveBeenCalled()
})

it('detects a silent connection within seconds of publishing, and delivers the message afterwards', async () => {
  const proxy = await proxied()
  const bob = await subscribe(edge.url, newRoom())
  const ada = await subscribe(proxy.url, bob.topic.name)
  proxy.goSilent()
  const sent = ada.topic.send('through the tunnel')
  await expect.poll(() => ada.topic.state, { timeout: 10_000 }).toBe('offline')
  proxy.speak()
  await sent
  await bob.has('through the tunnel')
})

it("keeps sending after the device's clock has jumped", async () => {
  const [ada, bob] = await pair()
  await ada.topic.send('before')
  shiftClock(600_000)
  await ada.topic.send('after')
  await bob.has('before', 'after')
  expect(bob.infos[1]?.sentAt.getTime()).toBeLessThan(Date.now() - 600_000 + 1_000)
})

it('gives each caller of openTopic its own timeout', async () => {
  const proxy = await proxied()
  const waypost = await openClient(proxy.url)
  const name = newRoom()
  proxy.goSilent()
  const [hasty, patient, hastyToo] = [50, 30_000, 50].map((timeoutMs) =>
    codeOf(openTopic(waypost, name, { timeoutMs }).ready),
  )
  expect(await Promise.all([hasty, hastyToo])).toEqual(['edge-unreachable', 'edge-unreachable'])
  proxy.speak()
  expect(await patient).toBe('none')
})

it('refuses an oversized message, and a burst above the rate limit', async () => {
  const [ada] = await pair()
  expect(await codeOf(ada.topic.send(new Uint8Array(randomBytes(62_000))))).toBe('too-large')
  const sends = Array.from({ length: 20 }, () =>
    codeOf(ada.topic.send(new Uint8Array(randomBytes(60_000)))),
  )
  expect(new Set(await Promise.all(sends))).toEqual(new Set(['none', 'rate-limited']))
  expect(ada.topic.state).toBe('online')
})

it('names the invalid argument when openTopic is misused', async () => {
  const waypost = await openClient(edge.url)
  expect(() => openTopic(waypost, 'waypost/x')).toThrow(/invalid name/)
  expect(() => openTopic(waypost, 'a', { password: undefined as never })).toThrow(
    /password must be/,
  )
  expect(() => openTopic(waypost, 'a', { gossip: { wantMs: 0 } })).toThrow(/gossip.wantMs/)
  expect(await codeOf(openTopic(waypost, 'a', { signal: AbortSignal.abort() }).ready)).toBe(
    'aborted',
  )
})

it('keeps a second handle to a topic open after the first closes, and requires all handles to use the same schema', async () => {
  const [ada, bob] = await pair()
  const second = await openTopic(bob.waypost, bob.topic.name).ready
  const schema = { '~standard': { validate: (value: unknown) => ({ value }) } }
  expect(() => openTopic(bob.waypost, second.name, { schema })).toThrow(/another `schema`/)
  await bob.topic.close()
  await ada.topic.send('still here')
  expect(await new Promise((resolve) => second.on('message', resolve))).toBe('still here')
  expect([bob.topic.state, bob.messages, second.state]).toEqual(['closed', [], 'online'])
})

it('delivers a message sent during a relay restart exactly once, and warns subscribers that other messages may be lost', async () => {
  const [ada, bob] = await pair()
  await ada.topic.send(1)
  await bob.has(1)
  await edge.kill()
  await expect.poll(() => ada.topic.state).toBe('offline')
  const sent = ada.topic.send(2)
  await edge.up()
  await sent
  await bob.has(1, 2)
  await expect.poll(() => bob.missed.mock.calls.length).toBe(1)
})

// Eight clients send messages to each other while their networks fail at random and the edge
// restarts. All acknowledged messages must arrive once and in order, and at the end all clients
// must see each other.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { enableConnections } from '../../../client/connections.ts'
import { type ReadyRoom, type ReadyWaypost, WaypostError } from '../../../client/index.ts'
import { openMail } from '../../../client/mail.ts'
import { connect } from '../../support/clients/connect.ts'
import { FlakyProxy } from '../../support/network/flaky-proxy.ts'
import { seeded } from '../../support/seeded-random.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const CLIENTS = 8
const CHAOS_MS = 15_000
/**
 * The test runs until more than this number of messages have been acknowledged. On a busy machine
 * that can take longer than CHAOS_MS, but the test stops after CHAOS_MS_MAX.
 */
const MESSAGES_LEAST = 500
const CHAOS_MS_MAX = 150_000
const SEED = 20_261_121

interface Client {
  readonly waypost: ReadyWaypost
  readonly room: ReadyRoom
  readonly proxy: FlakyProxy
  /** Received numbers, by sender. */
  readonly heard: Map<string, number[]>
  /** Number of acknowledged messages, by receiver. */
  readonly acknowledged: Map<string, number>
  failures: WaypostError[]
}

const sleep = (ms: number) => new Promise<void>((resolve) => setTimeout(resolve, ms))

let edge: LocalEdge
const clients: Client[] = []
const roomErrors: string[] = []

beforeAll(async () => {
  edge = await LocalEdge.start()
  for (let i = 0; i < CLIENTS; i++) {
    const proxy = await FlakyProxy.before(edge.port)
    // Without peer exchange, because a client could otherwise escape through another one's proxy.
    const waypost = await connect(proxy.url, { features: [enableConnections, openMail] })
    const heard = new Map<string, number[]>()
    const room = await waypost.room('chaos').ready
    room.on('state', (_state, error) => void (error && roomErrors.push(error.message)))
    room.channel<number>('chat').on('message', (n, { from }) => {
      heard.set(from.id, [...(heard.get(from.id) ?? []), n])
    })
    clients.push({ waypost, room, proxy, heard, acknowledged: new Map(), failures: [] })
  }
})
afterAll(async () => {
  await Promise.all(clients.map(({ waypost }) => waypost.close()))
  await Promise.all(clients.map(({ proxy }) => proxy.close()))
  await edge?.stop()
})

/** Sends numbers to a peer, each after the previous one is acknowledged. */
async function talk(from: Client, to: Client, going: () => boolean): Promise<void> {
  for (let n = 0; going(); n++) {
    try {
      await from.room.channel('chat').send(n, { to: to.waypost.id })
      from.acknowledged.set(to.waypost.id, n + 1)
    } catch (error) {
      if (!(error instanceof WaypostError)) {
        throw error
      }

      from.failures.push(error)
      n-- // The message may still have arrived, in which case the number arrives twice.
      await sleep(200)
    }

    await sleep(50)
  }
}

it('despite random failures, acknowledged messages arrive once and in order, and all clients see each other again', {
  timeout: 300_000,
}, async () => {
  let going = true
  const talks = clients.flatMap((from, i) =>
    [1, 2, 5].map((step) => talk(from, clients[(i + step) % CLIENTS] as Client, () => going)),
  )
  const random = seeded(SEED)
  const beganMs = performance.now()
  const acknowledged = () =>
    clients
      .flatMap(({ acknowledged }) => [...acknowledged.values()])
      .reduce((sum, count) => sum + count, 0)
  const lasts = (ms: number) => performance.now() < beganMs + ms
  let killed = false

  while (lasts(CHAOS_MS) || (acknowledged() <= MESSAGES_LEAST && lasts(CHAOS_MS_MAX))) {
    await sleep(100 + random() * 400)
    const { proxy } = clients[Math.floor(random() * CLIENTS)] as Client

    if (random() < 0.5) {
      proxy.cut()
    } else {
      proxy.goSilent()
      setTimeout(() => proxy.speak(), 500 + random() * 6_000)
    }

    if (!killed && !lasts(CHAOS_MS / 2)) {
      killed = true
      await edge.kill()
      await edge.up()
    }
  }

  await sleep(7_000) // Waits until every proxy is forwarding traffic again.
  going = false
  await Promise.all(talks)
  expect(roomErrors).toEqual([])

  for (const client of clients) {
    await expect.poll(() => client.room.peers.length, { timeout: 60_000 }).toBe(CLIENTS - 1)
  }

  for (const from of clients) {
    for (const [to, count] of from.acknowledged) {
      const receiver = clients.find(({ waypost }) => waypost.id === to)
      const heard = receiver?.heard.get(from.waypost.id) ?? []

      // Only a number whose first send failed may arrive twice.
      const once = heard.filter((n, i) => i === 0 || n !== heard[i - 1])
      expect(once).toEqual(Array.from({ length: count }, (_, n) => n))
      expect(heard.length - once.length).toBeLessThanOrEqual(from.failures.length)
    }
  }

  const messages = acknowledged()
  const failures = clients.flatMap(({ failures }) => failures.map(({ code }) => code))
  console.log(
    `chaos: ${messages} messages acknowledged, ${failures.length} sends failed with a reason`,
  )
  expect(messages).toBeGreaterThan(MESSAGES_LEAST)

  for (const code of failures) {
    expect(['peer-unreachable', 'timeout']).toContain(code)
  }
})

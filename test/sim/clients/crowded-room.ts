// Simulates a member's first message to a room of hundreds, for which it needs a handshake with
// every other member. Unlike the random schedules, this uses keys and signatures of their real
// sizes, because the sender's bandwidth is what limits it.

import type { Room } from '../../../client/index.ts'
import { SIZES } from '../../../protocol/core/crypto/suite.ts'
import type { LongRun } from '../../support/long-run.ts'
import { World } from '../simulator.ts'
import { compileProduct } from './bundle.ts'
import { Page } from './network.ts'
import { PLATFORM, toyCrypto } from './platform.ts'
import type { Stage } from './realm.ts'
import type { Product } from './schedule.ts'
import { CORE_ENTRY } from './schedules.ts'
import { Edge } from './workerd.ts'

const JOIN_INTERVAL_MS = 100
const SETTLE_MS = 15_000
const DELIVERY_MS_MAX = 180_000

interface CrowdedRoom {
  /** The number of members apart from the sender. */
  readonly members: number
  /** The sender's uplink. Its downlink is four times as fast. */
  readonly megabitsPerSecond: number
}

export async function sendFirstMessage({ members, megabitsPerSecond }: CrowdedRoom) {
  const instantiate = await compileProduct(CORE_ENTRY, SIZES)
  const product = instantiate({ ...PLATFORM, toyCrypto: toyCrypto(SIZES) }) as Product
  const world = new World(1)
  const result = { received: 0, lastAfterMs: 0, errors: [] as string[] }
  const failed = (error: unknown) => void result.errors.push(`${error}`)
  const stage: Stage = {
    world,
    modules: product.modules,
    log: undefined,
    count() {},
    violation: (_, what) => failed(what),
  }
  const edge = new Edge(stage, product)
  const pages = Array.from({ length: members }, (_, at) => new Page(`c${at}`, stage, edge))
  const sender = new Page('sender', stage, edge)
  const rooms = new Map<Page, Room>()
  let sentAtMs = 0
  for (const page of [...pages, sender]) {
    page.after(0, async () => {
      const room = await (await product.connect('https://edge.test', { relayOnly: true })).join(
        'main',
      )
      rooms.set(page, room)
      room.on('state', (state) => failed(`the room of ${page.name} became ${state}`))
      room.channel('chat').on('message', () => {
        result.received++
        result.lastAfterMs = world.nowMs - sentAtMs
      })
    })
    await world.runsWithPromises(JOIN_INTERVAL_MS)
  }
  await world.runsWithPromises(SETTLE_MS)

  sender.uplink.bytesPerSecond = (megabitsPerSecond * 1e6) / 8
  sender.downlink.bytesPerSecond = 4 * sender.uplink.bytesPerSecond
  sender.uplink.totalBytes = 0
  sentAtMs = world.nowMs
  sender.after(0, () => rooms.get(sender)?.channel('chat').send('Hello').catch(failed))
  while (result.received < members && world.nowMs < sentAtMs + DELIVERY_MS_MAX)
    await world.runsWithPromises(1_000)
  await world.runsWithPromises(SETTLE_MS)
  return { ...result, uploadedBytes: sender.uplink.totalBytes }
}

/**
 * Fails if a member does not receive the message, or if anyone loses the connection. Decision 71
 * explains the results.
 */
export const firstMessage: LongRun = {
  size: 100,
  async run(members, { print }) {
    const faults: string[] = []
    for (const megabitsPerSecond of [100, 5, 0.75, 0.4]) {
      const { errors, ...result } = await sendFirstMessage({ members, megabitsPerSecond })
      print(`${megabitsPerSecond} Mbit/s: ${JSON.stringify(result)}`)
      faults.push(...errors)
      if (result.received < members)
        faults.push(
          `at ${megabitsPerSecond} Mbit/s, only ${result.received} members received the message`,
        )
    }
    return { faults, counts: { members } }
  },
}

// Whole clients that enter a room at an awkward moment.

import { expect, it } from 'vitest'
import type { ReadyRoom } from '../../../../client/index.ts'
import { SIZES } from '../../../../protocol/core/crypto/suite.ts'
import { World } from '../../simulator.ts'
import { compileProduct } from '../platform/bundle.ts'
import { Page } from '../platform/network.ts'
import { PLATFORM, toyCrypto } from '../platform/platform.ts'
import type { Stage } from '../platform/realm.ts'
import { Edge } from '../platform/workerd.ts'
import type { Product } from '../schedule.ts'
import { CORE_ENTRIES } from '../schedules.ts'

interface Client {
  readonly page: Page
  /** Its messages, `missed` events and errors. */
  readonly events: string[]
  room?: ReadyRoom
}

const instantiate = await compileProduct(CORE_ENTRIES, SIZES)
const BOTH_SIDES = { page: true, edge: true }

function scene() {
  const product = instantiate({ ...PLATFORM, toyCrypto: toyCrypto(SIZES) }) as Product
  const world = new World(1)
  const stage: Stage = {
    world,
    modules: product.modules,
    log: undefined,
    count: () => {},
    violation: (_rule, what) => expect.fail(what),
  }

  const edge = new Edge(stage, product)

  function join(name: string, options = {}): Client {
    const client: Client = { page: new Page(name, stage, edge), events: [] }
    const enter = async () => {
      const waypost = await product.connect('https://edge.test', { relayOnly: true })
      client.room = await waypost.room('hall', options).ready
      client.room.on('missed', () => client.events.push('missed'))
      client.room.channel<string>('chat').on('message', (text) => client.events.push(text))
    }

    client.page.after(0, () => enter().catch((error) => client.events.push(`${error}`)))
    return client
  }

  const wait = (ms: number) =>
    world.runsWithPromises(ms, () => new Promise((next) => process.nextTick(next)))
  return { world, edge, join, wait }
}

function sayAndLeave({ page, room }: Client, text: string): void {
  page.after(0, async () => {
    await room?.channel('chat').send(text)
    await room?.close()
  })
}

it('a client that loses its first welcome is told that it has missed messages', async () => {
  const { world, join, wait } = scene()
  const ada = join('ada')
  await wait(2_000)

  const bob = join('bob')
  bob.page.intercept = (request, forward) => {
    if (request.url.includes('/rooms/')) {
      bob.page.intercept = undefined
      bob.page.downStalledUntilMs = world.nowMs + 4_000
    }

    return forward()
  }

  await wait(1_000)
  sayAndLeave(ada, 'hello')
  await wait(2_900)
  bob.page.breakConnections(BOTH_SIDES)

  // Bob gets the frame from the log, and has nobody to ask for its key.
  await wait(10_000)

  expect(bob.events).toEqual(['missed'])
})

it('a member that returns late after a restart gets the message of one that has left', async () => {
  const { world, edge, join, wait } = scene()
  const [ada, bob] = [join('ada'), join('bob')]
  await wait(3_000)

  bob.page.refusedUntilMs = world.nowMs + 10_000
  world.after(0, () => edge.restart(100))
  await wait(5_000)
  sayAndLeave(ada, 'goodbye')
  await wait(15_000)

  expect(bob.events).toContain('goodbye')
})

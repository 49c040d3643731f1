// Tests private routes in the simulator: what an observer learns, and how failures affect messages.
// long-runs.ts runs the same scenarios at full size.

import { expect, it } from 'vitest'
import { LAYERS } from '../../../protocol/experimental/private/directory.ts'
import { expectReleased } from '../../support/released.ts'
import { type SimHop, SimNetwork, type SimUser, TICK_MS } from './simulation/network.ts'
import { probing } from './simulation/probing.ts'
import { correlationAttack, deliveries, possibleSenders } from './simulation/scenarios.ts'

const getUsers = (network: SimNetwork) =>
  [...network.users.values()] as [SimUser, SimUser, ...SimUser[]]

it("shows an observer the same traffic on every user's link, whether or not the user sends messages", () => {
  const network = new SimNetwork({ seed: 1, users: 24 }).warmUp()
  const [ada, bob] = getUsers(network)
  const cells = new Map<string, number>()
  network.onCell = (from, to, tick) => {
    for (const key of [
      network.users.has(from) && `${tick} from ${from}`,
      network.users.has(to) && `${tick} to ${to}`,
    ]) {
      if (key) {
        cells.set(key, (cells.get(key) ?? 0) + 1)
      }
    }
  }

  network.run(50, () => network.send(ada, bob))
  expect([cells.size, new Set(cells.values())]).toEqual([2 * 24 * 50, new Set([1])])
})

it('leaves an observer with most users as possible senders after ten mailbox messages, unless both end hops are hostile', () => {
  const setup = { seed: 1, users: 60, misses: 0.02 }
  expect(possibleSenders(setup, 'none', [10])[0]).toBeGreaterThan(0.7 * 60)
  expect(possibleSenders(setup, 'entry and delivery', [10])[0]).toBeLessThan(1.5)
})

it('makes traffic correlation no better than guessing, although the same attack finds every sender without cover traffic', () => {
  const setup = { seed: 1, users: 40, misses: 0.02 }
  const { atRecipient, atHop } = correlationAttack(setup, 50)
  for (const { hits, meanRank } of [atRecipient, atHop]) {
    expect(hits).toBeLessThanOrEqual(2)
    expect(meanRank).toBeGreaterThan(0.35)
  }

  expect(correlationAttack(setup, 50, true).atRecipient.hits).toBe(20)
})

// If this test fails, the limitation may have been fixed. In that case, update the guide and
// docs/threat-model.md.
it.each(['receipts', 'mail'] as const)(
  "lets a peer that knows a user's address infer from %s that the user is sending (a known limitation)",
  (signal) => {
    expect(probing(signal, 10, 4, 1)).toBe(100)
  },
)

it('delivers a message in about 18 s, and returns its receipt after about 34 s in total', () => {
  const { oneWay, untilResolved, rejected, byMailbox } = deliveries({ seed: 1, users: 30 }, 200)
  expect([rejected, byMailbox]).toEqual([0, 0])
  expect([oneWay[0], untilResolved[0]]).toEqual([
    expect.closeTo(18, -0.5),
    expect.closeTo(34, -0.5),
  ])
})

it.each(['closes', 'crashes'])('delivers all messages when one hop of each layer %s', (how) => {
  const network = new SimNetwork({ seed: 1, users: 40, hopsOfLayer: 4 }).warmUp()
  const users = getUsers(network)
  const sendAll = () =>
    users.map((from, at) => network.send(from, users[(at + 1) % users.length] as SimUser))

  for (let i = 0; i < 3; i++) {
    network.run(1, sendAll)
  }

  for (const layer of LAYERS) {
    network.closeHop(network.living(layer)[0] as SimHop, how === 'crashes')
  }

  network.run(50)
  expect(
    network.messages.filter(
      ({ arrivedAtMs, outcome = 'failed' }) => !arrivedAtMs || outcome === 'failed',
    ),
  ).toHaveLength(0)

  network.run(30)

  for (const user of users) {
    expectReleased(user.machine, [{ '#outbox': ['#pending'] }])
    user.isOffline = true
  }

  network.run(60)

  for (const hop of LAYERS.flatMap((layer) => network.living(layer))) {
    expectReleased(hop.machine, [{ '#users': ['#users'] }])
  }
})

it('tries twice to reach an offline peer, and sends the message to its mailbox after two minutes', () => {
  const network = new SimNetwork({ seed: 1, users: 24 }).warmUp()
  const [ada, bob] = getUsers(network)
  bob.isOffline = true
  const message = network.send(ada, bob)
  const attempts: { tick: number; way: string; middle: string }[] = []
  network.onCell = (from, _, tick, cell) => {
    if (from === ada.id && typeof cell?.cargo === 'object') {
      attempts.push({ tick, way: cell.cargo.destination, middle: cell.middleHop })
    }
  }

  network.run(50)
  expect(
    attempts.map(({ tick, way }) => [((tick - (attempts[0]?.tick ?? 0)) * TICK_MS) / 1_000, way]),
  ).toEqual([
    [0, 'recipient'],
    [60, 'recipient'],
    [120, 'mailbox'],
  ])

  expect([attempts[0]?.middle === attempts[1]?.middle, message.outcome]).toEqual([false, 'mailbox'])
})

it('never sends a receipt to a mailbox', () => {
  const network = new SimNetwork({ seed: 1, users: 24 }).warmUp()
  const [ada, bob] = getUsers(network)
  const message = network.send(ada, bob)
  let puts = 0
  network.onPut = () => puts++
  network.run(1)
  ada.isOffline = true
  network.run(60)
  expect([message.arrivedAtMs, puts]).toEqual([expect.any(Number), 0])
})

it('holds messages while a layer has only two hops, and sends them once a third joins', () => {
  const network = new SimNetwork({ seed: 1, users: 30 }).warmUp()
  network.closeHop(network.living('middle')[0] as SimHop)
  network.run(30)
  const message = network.send(...(getUsers(network).slice(0, 2) as [SimUser, SimUser]))
  network.run(15)
  expect(message.attempts).toBe(0)
  network.addHop('middle')
  network.run(30)
  expect(message.outcome).toBe('relay')
})

it('spreads users over all hops, even if the hops of a new network joined one by one', () => {
  const network = new SimNetwork({ seed: 1, users: 30, hopsOfLayer: 1 })
  for (const layer of [...LAYERS, ...LAYERS]) {
    network.run(10, () => void (network.tick % 10 === 0 && network.addHop(layer)))
  }

  network.warmUp()

  for (const end of ['entry', 'delivery'] as const) {
    expect(new Set(getUsers(network).map(({ machine }) => machine.hopAt(end))).size).toBe(3)
  }
})

it('leaves no users on an entry hop that has too few users to forward their cells', () => {
  const network = new SimNetwork({ seed: 1, users: 22, hopsOfLayer: 8 }).warmUp()
  for (const { machine } of network.living('entry')) {
    expect([1, 2]).not.toContain(machine.activeUserCount)
  }
})

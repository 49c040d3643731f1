// The choice of a relay among the members of a room, the reputation of relays, and what a relay
// agrees to forward.

import { expect, it, vi } from 'vitest'
import { ForwardingQueue } from '../../../protocol/features/connections/bandwidth/forwarding-queue.ts'
import {
  CIRCUIT_PROBE_TIMEOUT_MS,
  CIRCUIT_TICK_MS,
  ForwarderTable,
  RequestGuard,
  type RoomMember,
} from '../../../protocol/features/connections/forwarder-table.ts'
import {
  encodeFrame,
  type RelayOffer,
  tryDecodeFrame,
} from '../../../protocol/features/connections/frames.ts'
import {
  type ConnectionSettings,
  DEFAULTS,
} from '../../../protocol/features/connections/settings.ts'
import { expectReleased } from '../../support/released.ts'
import { seeded } from '../../support/seeded-random.ts'

const CUT_OFF: RoomMember = { rooms: ['lobby'], isCutOff: true, directMs: undefined }
const DIRECT: RoomMember = { ...CUT_OFF, directMs: 20 }

type Claims = Partial<Omit<RelayOffer, 'routes'> & Omit<RelayOffer['routes'][number], 'peer'>>

/**
 * We are `m`. We choose the relay to `y` and `z`, whereas `a` chooses its relay to us. The relays
 * are `one` and `two`.
 */
function scene(changes: Partial<ConnectionSettings> = {}, random = seeded(1)) {
  const settings = { ...DEFAULTS, roomRelays: 'on' as const, ...changes }
  const members = new Map(Object.entries({ a: CUT_OFF, z: CUT_OFF, one: DIRECT, two: DIRECT }))
  const claims: Record<string, Claims> = { one: {}, two: {} }
  const table = new ForwarderTable('m', settings)
  table.setRegion('weur')
  let nowMs = 0

  /** Lets time pass. Relays repeat their offers, and only the `working` ones deliver probes. */
  const pass = (ms: number, working: readonly string[] = []) => {
    for (const untilMs = nowMs + ms; nowMs < untilMs; nowMs += CIRCUIT_TICK_MS) {
      table.tick(new Map(members), nowMs, random)

      for (const [relay, { region, load = 0, directMs = 20, kbps = 5_000 }] of Object.entries(
        claims,
      )) {
        const routes = ['a', 'y', 'z'].map((peer) => ({ peer, directMs, kbps }))
        table.recordOffer(relay, { kind: 'relayOffer', region, load, routes }, nowMs)
      }

      for (const circuit of table.chosenRoutes.values()) {
        circuit.probedAtMs ??= nowMs
        if (working.includes(circuit.forwarder)) {
          table.recordProbeAnswer(circuit)
        }
      }
    }
  }

  const relayTo = (peer: string) => table.chosenRoutes.get(peer)?.forwarder
  const request = (relay: string, peer: string, number: number) =>
    table.recordRequest(relay, peer, number)
  return { members, claims, table, request, pass, relayTo }
}

it.each<[string, Claims, Partial<RoomMember>]>([
  ['is slower to reach', {}, { directMs: 80 }],
  ['is further from the peer', { directMs: 80 }, {}],
  ['had less bandwidth to us', {}, { bandwidthKbps: 500 }],
  ['offers less bandwidth', { kbps: 500 }, {}],
  ['is on another continent', { region: 'oc' }, {}],
  ['is busier', { load: 0.5 }, {}],
])('avoids the relay that %s', (_, claimed, measured) => {
  const { members, claims, pass, relayTo } = scene()
  claims.one = claimed
  members.set('one', { ...DIRECT, ...measured })
  pass(2_000)
  expect(relayTo('z')).toBe('two')
})

it.each([
  ['score', ['one', 'one']],
  ['least-loaded', ['two', 'two']],
  ['diverse', ['one', 'two']],
  ['random', ['two', 'one']],
] as const)('with the strategy %s, two circuits go through %j', (relayStrategy, expected) => {
  const draws = [0.1, 0.9, 0.8, 0.2]
  const { members, claims, pass, relayTo } = scene({ relayStrategy }, () => draws.shift() ?? 0)
  Object.assign(claims, { one: { region: 'weur', load: 0.1 }, two: { region: 'enam' } })
  members.set('y', CUT_OFF)
  pass(2_000)
  expect([relayTo('z'), relayTo('y')]).toEqual(expected)
})

it('replaces a relay that makes the best offer and delivers nothing, and halves its reputation', () => {
  const { claims, table, pass, relayTo } = scene()
  claims.one = { region: 'weur', directMs: 0, kbps: Number.POSITIVE_INFINITY }
  pass(2_000, ['two'])
  expect(table.chosenRoutes.get('z')).toMatchObject({ forwarder: 'one' })
  pass(CIRCUIT_PROBE_TIMEOUT_MS + 120_000, ['two'])
  expect([relayTo('z'), table.getReputation('one')]).toEqual(['two', 0.25])
  expect(table.getReputation('two')).toBeGreaterThan(0.9)
})

it('still prefers the better reputation after a failure has stopped excluding a relay', () => {
  const { members, pass, relayTo } = scene()
  pass(2_000 + CIRCUIT_PROBE_TIMEOUT_MS)
  members.set('z', DIRECT)
  pass(120_000)
  members.set('z', CUT_OFF)
  pass(2_000)
  expect(relayTo('z')).toBe('two')
})

it('keeps using a relay for one peer, although another peer makes it look bad by staying silent', () => {
  const { members, claims, table, pass, relayTo } = scene()
  members.set('y', CUT_OFF)
  claims.one = { directMs: 0 }
  pass(2_000)
  table.chosenRoutes.set('y', { forwarder: 'two', sequence: 0, probedAtMs: 1_000 })
  pass(CIRCUIT_PROBE_TIMEOUT_MS + 1_000)
  expect(relayTo('z')).toBe('two')
})

it('stops believing offers after a failure, so that liars cannot line up ahead of an honest relay', () => {
  let draws = 0
  const { members, claims, pass, relayTo } = scene({}, () => 1 / ++draws)

  for (const liar of ['three', 'four', 'five']) {
    members.set(liar, DIRECT)
    claims[liar] = { directMs: 0 }
  }

  pass(2_000)
  expect(relayTo('z')).toBe('three')
  pass(CIRCUIT_PROBE_TIMEOUT_MS)
  expect(relayTo('z')).toBe('one')
})

it('tries the only relay again after it has failed', () => {
  const { claims, table, pass } = scene()
  delete claims.two
  pass(20_000)
  pass(2_000, ['one'])
  expect(table.chosenRoutes.get('z')).toMatchObject({ forwarder: 'one', probedAtMs: undefined })
})

it('refuses requests from a stranger, from a reachable member, and from a member for which we choose', () => {
  const { members, request, pass, relayTo } = scene()
  members.set('b', { ...CUT_OFF, isCutOff: false })
  pass(1_000)

  for (const peer of ['alien', 'b', 'z']) {
    request('one', peer, 1)
  }

  request('stranger', 'a', 1)
  expect(['alien', 'b', 'z', 'a'].map(relayTo)).toEqual([
    undefined,
    undefined,
    undefined,
    undefined,
  ])
})

it('follows the newest request, and ignores the replay of an earlier or failed one', () => {
  const { request, pass, relayTo } = scene()
  pass(1_000)
  request('one', 'a', 1)
  request('two', 'a', 2)
  request('one', 'a', 1)
  expect(relayTo('a')).toBe('two')
  pass(CIRCUIT_PROBE_TIMEOUT_MS + 1_000)
  request('two', 'a', 2)
  expect(relayTo('a')).toBeUndefined()
  request('two', 'a', 3)
  expect(relayTo('a')).toBe('two')
})

const record = (from: string, size: number, to = 'bob') => ({
  from,
  to,
  bytes: new Uint8Array(size),
})

it.each([
  [100, 60_000],
  [60_000, 100],
  [60_000, 60_000],
])(
  'shares a full buffer between a flood of %i-byte records and a sender of %i-byte ones',
  (flooded, size) => {
    const queue = new ForwardingQueue()
    const [flood, honest] = [record('flooder', flooded), record('ada', size)]
    const served = new Map([flood, honest].map(({ from }) => [from, 0]))
    const total = () => [...served.values()].reduce((a, b) => a + b)

    // The honest sender keeps two records waiting. If one of them were dropped, it would never be
    // replaced.
    while (queue.push(flood)) {}

    for (const each of [honest, honest]) {
      queue.push(each)
    }

    while (total() < 2_000_000) {
      while (queue.push(flood)) {}
      const next = queue.shift(() => true) as typeof flood
      queue.settle(next)
      served.set(next.from, (served.get(next.from) ?? 0) + next.bytes.length + 512)

      if (next === honest) {
        queue.push(honest)
      }
    }

    expect((served.get('ada') ?? 0) / total()).toBeCloseTo(0.5, 1)

    for (let next = queue.shift(() => true); next !== undefined; next = queue.shift(() => true)) {
      queue.settle(next)
    }

    expectReleased(queue, ['#flows', '#positions', '#unacknowledgedCosts'])
  },
)

it.each(['flooder', 'accomplice'])(
  'keeps the shares of a slow receiver while the %s sends to a fast one',
  (other) => {
    const queue = new ForwardingQueue()
    const [flood, honest] = [record('flooder', 60_000), record('ada', 60_000)]
    const served: unknown[] = []

    for (let turn = 0; turn < 10; turn++) {
      while (queue.push(flood)) {}

      for (let count = 0; count < 20; count++) {
        queue.push(record(other, 60_000, 'cat'))
        queue.settle(queue.shift((to) => to === 'cat') as typeof flood)
      }

      if (turn % 2 === 0) {
        queue.push(honest)
      }

      served.push(queue.shift(() => true))
      queue.settle(served.at(-1) as typeof flood)
    }

    expect(served.filter((each) => each === honest).length).toBeGreaterThanOrEqual(4)
  },
)

it('asks only once whether a receiver has bandwidth, however many records wait for it', () => {
  const queue = new ForwardingQueue()
  while (queue.push(record('flooder', 1))) {}
  const hasBandwidth = vi.fn(() => false)
  queue.shift(hasBandwidth)
  expect(hasBandwidth).toHaveBeenCalledOnce()
})

it('bounds what it holds for a receiver that acknowledges nothing, and keeps serving the others', () => {
  const queue = new ForwardingQueue()
  const [toBob, toCat] = [record('ada', 65_024), record('ada', 65_024, 'cat')]
  const shift = () => queue.shift(() => true)
  expect(Array.from({ length: 17 }, () => queue.push(toBob)).indexOf(false)).toBe(16)
  expect([shift(), shift(), shift()].map((each) => each?.to)).toEqual(['bob', 'bob', undefined])
  queue.push(toCat)
  expect(queue.shift((to) => to !== 'cat')).toBeUndefined()
  expect(shift()).toBe(toCat)
})

it('closes a circuit without blame when the edge is back, or when the peer has left', () => {
  const { members, table, pass } = scene()
  members.set('y', CUT_OFF)
  pass(3_000, ['one'])
  expect(table.chosenRoutes.size).toBe(2)
  members.set('z', { ...CUT_OFF, isCutOff: false })
  members.delete('y')
  pass(1_000)
  expect(table.chosenRoutes.size).toBe(0)
  expect(table.getReputation('one')).toBeGreaterThan(0.5)
})

it('offers only direct neighbours in a common room, and only during an outage', () => {
  const { members, table, pass } = scene()
  members.set('other', { ...DIRECT, rooms: ['secret'] })
  pass(1_000)
  expect(table.routesFor('one')).toEqual([
    { peer: 'two', directMs: 20, kbps: DEFAULTS.forwardKbps / 2 },
  ])
  expect(['other', 'z', 'stranger'].flatMap((peer) => table.routesFor(peer))).toEqual([])

  for (const peer of ['one', 'two']) {
    members.set(peer, { ...DIRECT, isCutOff: false })
  }

  pass(1_000)
  expect(table.routesFor('one')).toEqual([])
})

it.each(['oc', undefined] as const)('encodes an offer from the region %s', (region) => {
  const frame: RelayOffer = { kind: 'relayOffer', load: 0.25, routes: [], region }
  expect(tryDecodeFrame(encodeFrame(frame))).toEqual(frame)
})

it('limits the signature checks for introductions by relay, without starving the members', () => {
  const guard = new RequestGuard()
  const strangers = Array.from({ length: 100 }, (_, number) => `stranger ${number}`)
  const checked = strangers.filter((peer) => guard.chargeRequest('overlayRequest', 'one', peer, 0))

  expect(checked).toHaveLength(8)
  expect(guard.chargeRequest('overlayRequest', 'two', 'stranger', 0)).toBe(true)
  expect(guard.chargeRequest('roomRequest', 'one', 'a', 0)).toBe(true)
})

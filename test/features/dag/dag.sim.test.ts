// Attacks the DAG machine in simulation. world.ts says what is real and what is idealised.

import { expect, it } from 'vitest'
import { decodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { decode } from '../../../protocol/core/base/formats/codec.ts'
import { fromHex } from '../../../protocol/core/base/formats/encoding.ts'
import { MIB } from '../../../protocol/core/base/units.ts'
import {
  type Batch,
  computeOutcome,
  copyData,
  FIRST_CHECKPOINT,
  totalWeight,
} from '../../../protocol/features/dag/batch.ts'
import { appendsOf, ORDER, type Vertex } from '../../../protocol/features/dag/crypto/wire.ts'
import {
  APPENDS_MAX,
  LIFETIME_CHECKPOINTS,
  pendingBytesMax,
} from '../../../protocol/features/dag/limits.ts'
import {
  applyChange,
  changesToReport,
  type NetworkNode,
  type TopologyChange,
} from '../../../protocol/features/dag/network-state.ts'
import type { Peer } from '../../../protocol/features/dag/requests.ts'
import { findSigningTimeMs } from '../../../protocol/features/dag/sharing.ts'
import { expectReleased } from '../../support/released.ts'
import { apply, contentOf, type Device, rulesOf, World } from './world.ts'

/** Three honest members and a hostile one. */
function four(seed: number | string = 1) {
  const world = new World(seed, 3, 1)
  const [ada, bob, cat] = world.devices as [Device, Device, Device]
  const evil = world.hostile[0] as Peer
  const deliver = (to: Peer, ...vertices: Vertex[]) =>
    world.send(evil, to, { kind: 'vertices', vertices })

  return { world, ada, bob, cat, evil, deliver }
}

/**
 * Checks that all devices have the same checkpoint, and that the vertices are final once, in the
 * same order, and after their parents.
 */
function expectFinal(world: World, vertices: readonly Vertex[]): void {
  const [first] = world.devices as [Device]
  const { order } = world
  const positions = new Map(order.map((id, at) => [id, at]))
  expect(positions.size).toBe(order.length)
  expect(vertices.map(({ id }) => id).filter((id) => !positions.has(id))).toEqual([])

  for (const { id, parents } of vertices) {
    for (const parent of parents) {
      expect(positions.get(parent) ?? -1).toBeLessThan(positions.get(id) as number)
    }
  }

  for (const device of world.devices) {
    const seen = new Set(device.final)
    expect(device.machine.checkpoint).toEqual(first.machine.checkpoint)
    expect(device.final).toEqual(order.filter((id) => device.skips.length === 0 || seen.has(id)))
  }
}

const resultsOf = ({ order }: Batch) => decode(ORDER, order).flatMap(({ results }) => results)

function decideMany(world: World, author: Device, count: number): Vertex[] {
  return Array.from({ length: count }, (_, at) => {
    const vertex = world.append(author, `seat ${world.nowMs} ${at}`)
    for (let waited = 0; waited < 200 && !author.final.includes(vertex.id); waited++) {
      world.run(100)
    }

    return vertex
  })
}

it('finalises 1,000 vertices with one decision after the first, and then falls idle', () => {
  const world = new World(1, 4, 0)
  const vertices = Array.from({ length: 1_000 }, (_, at) =>
    world.append(world.devices[at % 4] as Device),
  )
  world.run(2_000)
  expectFinal(world, vertices)
  expect(world.decisions.length).toBe(2)
  expect(world.devices.map(({ machine }) => machine.wakeAtMs)).toEqual(Array(4).fill(undefined))
})

it('gives a seat to the same vertex everywhere when a member shows each peer a different one', () => {
  const { world, evil, deliver } = four()
  const twins = world.devices.map((device) => {
    const twin = world.vertex(evil.id, 'seat 1')
    deliver(device, twin)
    return twin
  })

  world.run(100)
  const children = world.devices.map((device) => world.append(device))
  world.run(30_000)
  expectFinal(world, [...twins, ...children])

  for (const { data, final } of world.devices) {
    expect(data.get('seat 1')).toBe(final.find((id) => twins.some((twin) => twin.id === id)))
  }
})

it('orders the vertices of two devices of one member, although only one of them votes', () => {
  const { world, ada } = four()
  const phone = world.addDevice(ada.id)
  const vertices = [ada, phone, ada, phone].map((device) => world.append(device, 'seat 1'))
  world.run(15_000)
  expectFinal(world, vertices)
  expect(phone.data.get('seat 1')).toBe(ada.final[0])
})

it.each(['withheld', 'invalid', 'from a stranger', 'from the future'])(
  'never votes for tips with an ancestor that is %s',
  (fault) => {
    const { world, ada, evil, deliver } = four()
    const author = fault === 'from a stranger' ? 'stranger' : evil.id
    const root = world.vertex(author, fault, [], fault === 'from the future' ? 99 : 0)
    const tip = world.vertex(evil.id, 'note', [root.id])
    world.propose(evil.id, world.summaryOf([root, tip]))
    world.run(100)

    for (const device of world.devices) {
      deliver(device, ...(fault === 'withheld' ? [tip] : [root, tip]))
    }

    world.run(20_000)
    expect(world.approved).toEqual([])
    const honest = world.append(ada)
    world.run(15_000)
    expect(ada.final).toEqual([honest.id])
  },
)

it('never votes for a false outcome, an empty batch, or a vertex that is already final', () => {
  const { world, ada, evil, deliver } = four()
  const [old] = decideMany(world, ada, 1) as [Vertex]
  world.run(1_000)
  world.approved.length = 0
  const seat = contentOf(old.appends[0]!)
  const vertex = world.vertex(evil.id, seat)
  const stolen = world.summaryOf([vertex], (each, data) =>
    Boolean(data.set(contentOf(each), each.vertex.id)),
  )
  const lies = [stolen, world.summaryOf([]), world.summaryOf([old]), Uint8Array.of(1)]
  for (const summary of lies) {
    world.propose(evil.id, summary)
  }

  for (const device of world.devices) {
    deliver(device, vertex, old)
  }

  world.run(15_000)

  for (const { summary } of world.approved) {
    expect(lies).not.toContainEqual(summary)
  }

  expect([ada.final, ada.data.get(seat)]).toEqual([[old.id, vertex.id], old.id])
})

it('computes only one of the false proposals of a member for each decision', () => {
  const { world, ada, evil, deliver } = four()
  const vertex = world.vertex(evil.id, 'note')
  let calls = 0
  ada.apply = () => ++calls > 0
  deliver(ada, vertex)

  for (let lie = 0; lie < 50; lie++) {
    world.propose(
      evil.id,
      world.summaryOf([vertex], (_, data) => Boolean(data.set('lie', lie))),
    )
  }

  world.run(200)
  expect([calls, world.approved]).toEqual([1, []])
})

it('proposes again when a new member cannot vote for the open proposals', () => {
  const { world, ada, evil, deliver } = four()
  world.hostile.length = 0
  const [absent] = world.devices.splice(2) as [Device]

  for (const device of world.devices) {
    deliver(device, world.vertex(evil.id, 'note'))
  }

  const vertex = world.append(ada)
  world.run(10_000)
  expect([world.approved.length > 0, world.decisions]).toEqual([true, []])
  world.members = ['member0', 'member1', absent.id]

  for (const device of world.devices) {
    world.dispatch(device, { kind: 'membersChanged' })
  }

  world.addDevice(absent.id, true)
  world.run(10_000)
  expectFinal(world, [vertex])
})

it.each(['unrelated vertices', 'a chain'])(
  'bounds a flood of %s, and makes progress although each member holds a different one',
  (shape) => {
    const { world, evil, deliver } = four()
    for (const device of world.devices) {
      const flood: Vertex[] = []
      for (let at = 0; at < 2_000; at++) {
        flood.push(
          world.vertex(
            evil.id,
            'spam',
            shape === 'a chain' ? flood.slice(-1).map(({ id }) => id) : [],
          ),
        )
      }

      deliver(device, ...flood)
    }

    world.run(100)

    for (const { machine, drops } of world.devices) {
      expect(totalWeight([...machine.pool.pending.values()])).toBeLessThanOrEqual(
        pendingBytesMax(evil.id, world.roles),
      )
      expect(drops).toContain('over-window')
    }

    const vertices = world.devices.map((device) => world.append(device))
    world.run(40_000)
    expectFinal(world, vertices)
  },
)

it('bounds vertices whose parents never arrive, and requests that are repeated', () => {
  const { world, ada, evil, deliver } = four()
  const missing = world.vertex(evil.id, 'withheld')
  deliver(
    ada,
    ...Array.from({ length: 2_000 }, () => world.vertex(evil.id, 'orphan', [missing.id])),
  )

  for (let count = 0; count < 200; count++) {
    world.send(evil, ada, {
      kind: 'sync',
      reason: 'gossip',
      checkpointNumber: 0,
      digest: '',
      have: [],
    })
  }

  world.run(200)
  expect(totalWeight([...ada.machine.pool.pending.values()])).toBeLessThanOrEqual(
    pendingBytesMax(evil.id, world.roles),
  )
  expect(ada.drops.filter((reason) => reason === 'rate-limited').length).toBeGreaterThanOrEqual(39)
})

it.each([
  { victim: 'a voter', batchMs: 150, hasPrivateParent: false },
  { victim: 'a voter', batchMs: 60_000, hasPrivateParent: false },
  { victim: 'a voter', batchMs: 150, hasPrivateParent: true },
  { victim: 'a second device', batchMs: 150, hasPrivateParent: true },
  { victim: 'a non-validator', batchMs: 150, hasPrivateParent: false },
  { victim: 'a non-validator', batchMs: 150, hasPrivateParent: true },
])('finalises a vertex that a quicker hostile proposer keeps omitting: %j', (scenario) => {
  const { world, ada, evil } = four()
  let author = ada

  if (scenario.victim !== 'a voter') {
    author =
      scenario.victim === 'a second device' ? world.addDevice(ada.id) : world.addNonValidator()
  }

  world.batchMs = scenario.batchMs

  for (const device of world.devices) {
    world.restart(device)
  }

  // The other members cannot propose a vertex whose parent only its author holds, and do not notice
  // that it is omitted.
  if (scenario.hasPrivateParent) {
    world.dispatch(author, {
      kind: 'vertices',
      from: evil,
      vertices: [world.vertex(evil.id, 'note')],
    })
  }

  const censored = world.append(author)
  for (let step = 0, last = -1; step < 5_000 && !ada.final.includes(censored.id); step++) {
    if (last < ada.machine.checkpoint.number) {
      last = ada.machine.checkpoint.number
      const own = world.vertex(evil.id, 'note')

      for (const device of world.devices) {
        world.dispatch(device, { kind: 'vertices', from: evil, vertices: [own] })
      }

      world.propose(evil.id, world.summaryOf([own]))
    }

    world.run(10)
  }

  expect(ada.final).toContain(censored.id)
  expect(world.decisions.length).toBeLessThan(12)
})

it('does not let a vertex that the validators refuse hold up a non-validator', () => {
  const { world, evil, deliver } = four()
  const author = world.addNonValidator()
  const filler = Array.from({ length: 16 }, () =>
    world.vertex(evil.id, Array(APPENDS_MAX).fill('note'), [], 4e9),
  )

  for (const device of world.devices) {
    deliver(device, ...(device === author ? [world.vertex(evil.id, 'note')] : filler))
  }

  world.run(100)
  const vertex = world.append(author)
  world.run(15_000)

  expect(author.final).toContain(vertex.id)
})

it('lets an author sign again after a checkpoint that has left out its last vertex', () => {
  const { world, ada, bob } = four()
  const withheld = world.vertex(bob.id, 'withheld')
  const vertex = world.vertex(ada.id, 'note', [withheld.id])
  const last = { ...vertex, signedAtMs: world.nowMs }
  world.dispatch(ada, { kind: 'append', vertex })
  expect(findSigningTimeMs(last, ada.machine.pool)).toBeGreaterThan(last.signedAtMs)

  decideMany(world, bob, 1)
  world.run(100)

  expect(findSigningTimeMs(last, ada.machine.pool)).toBeLessThanOrEqual(last.signedAtMs)
})

it('finalises the vertex of a non-validator although every copy of it was lost', () => {
  const { world } = four()
  const author = world.addNonValidator()
  world.loss = 1
  const vertex = world.append(author)
  world.loss = 0
  world.run(60_000)
  expectFinal(world, [vertex])
})

it('keeps a non-validator from accepting a batch or checkpoint that was not decided', () => {
  const { world, ada, evil, deliver } = four()
  const victim = world.addNonValidator()
  const [vertex, forged] = [world.append(ada, 'seat 1'), world.vertex(evil.id, 'seat 1')]

  while (world.decisions.length === 0) {
    world.run(10)
  }

  world.loss = 1
  world.run(100)

  const { checkpoint } = computeOutcome(FIRST_CHECKPOINT, [forged], rulesOf())
  for (const from of [evil, ...world.devices]) {
    world.dispatch(victim, { kind: 'checkpoint', from, checkpoint })
  }

  world.loss = 0
  deliver(victim, forged)
  world.run(30_000)
  expect([victim.final[0], victim.skips, victim.data.get('seat 1')]).toEqual([
    vertex.id,
    [],
    vertex.id,
  ])
})

it('goes on while fifty non-validators flood each validator with different vertices', () => {
  const { world } = four()
  const author = world.addNonValidator()
  const flooders = Array.from({ length: 50 }, (_, at) => `flooder${at}`)
  world.others.push(...flooders)

  for (const validator of world.devices.slice(0, 3)) {
    for (const id of flooders) {
      const vertices = Array.from({ length: 80 }, () => world.vertex(id, 'spam'))
      world.dispatch(validator, { kind: 'vertices', from: { id, connectionId: id }, vertices })
    }

    expect(totalWeight([...validator.machine.pool.pending.values()])).toBeLessThanOrEqual(16 * MIB)
  }

  const vertex = world.append(author)
  world.run(10_000)
  expect(author.final).toContain(vertex.id)
})

it('does not skip when a restarted member sides with a hostile one, while another still has the batch', () => {
  const { world, ada, bob, cat, evil, deliver } = four()
  const [own, withheld] = [world.append(ada), world.vertex(evil.id, 'note')]

  for (const device of [bob, cat]) {
    deliver(device, withheld)
  }

  world.run(100)
  const { batch, checkpoint } = computeOutcome(FIRST_CHECKPOINT, [own, withheld], rulesOf())
  world.propose(evil.id, batch.summary)

  while (bob.final.length === 0) {
    world.run(10)
  }

  world.restart(bob)

  for (let step = 0; step < 300; step++) {
    for (const from of [evil, bob]) {
      world.dispatch(ada, { kind: 'checkpoint', from, checkpoint })
    }

    world.run(100)
  }

  expect([ada.skips, ada.final]).toEqual([[], [own.id, withheld.id]])
})

it('does not skip to the checkpoint of a hostile member while honest ones have the batch', () => {
  const { world, ada, bob, cat, evil, deliver } = four()
  const [own, withheld] = [world.append(ada), world.vertex(evil.id, 'note')]

  for (const device of [bob, cat]) {
    deliver(device, withheld)
  }

  world.run(100)
  const { batch, checkpoint } = computeOutcome(FIRST_CHECKPOINT, [own, withheld], rulesOf())
  world.propose(evil.id, batch.summary)

  for (let step = 0; step < 200; step++) {
    world.dispatch(ada, { kind: 'checkpoint', from: evil, checkpoint })
    world.run(100)
  }

  expect([ada.skips, ada.final]).toEqual([[], [own.id, withheld.id]])
})

/** Returns the vertices with which the device answers a request for its pending ones. */
const answerOf = (device: Device, from: Peer, nowMs: number) =>
  device.machine
    .receive(
      { kind: 'sync', reason: 'fetch', checkpointNumber: 0, digest: '', have: [], from },
      nowMs,
    )
    .flatMap((effect) =>
      effect.kind === 'send' && effect.message.kind === 'vertices' ? effect.message.vertices : [],
    )

it('does not answer a request that was still queued when its sender was removed', () => {
  const { world, ada, evil } = four()
  world.members = ['member0', 'member1', 'member2']
  world.dispatch(ada, { kind: 'membersChanged' })
  world.append(ada, 'secret')
  expect(answerOf(ada, evil, 0)).toEqual([])
})

it('limits the bytes that a member can make another one upload', () => {
  const { world, ada, evil } = four()
  const vertex = { ...world.vertex(ada.id, 'note'), bytes: new Uint8Array(4 * MIB) }
  world.dispatch(ada, { kind: 'append', vertex })
  const answers = Array.from({ length: 120 }, (_, at) => answerOf(ada, evil, 500 * at))
  expect(totalWeight(answers.flat()) / MIB).toBeLessThanOrEqual(16 + 60 + 4)
})

it.each([
  ['nested too deeply', Array.from({ length: 200 }).reduce((inner) => [inner], 1)],
  ['too large', new Uint8Array(5e6)],
])('declines only the vertices of the author who makes the data %s', (_, poison) => {
  const { world, ada, bob, evil } = four()
  const vertices = [ada, evil, bob].map(({ id }) => world.vertex(id, 'note'))
  const { batch, checkpoint } = computeOutcome(
    FIRST_CHECKPOINT,
    vertices,
    rulesOf(({ vertex: { author } }, data) =>
      Boolean(data.set(author, author === evil.id ? poison : 1)),
    ),
  )
  expect(resultsOf(batch)).toEqual(['accepted', 'declined', 'accepted'])

  expect([...copyData(checkpoint).keys()]).toEqual([ada.id, bob.id])
})

it.each([
  ['is invalid', 'invalid', 'ignored'],
  ['makes the data too large', 'big', 'declined'],
])('accepts all other appends of a vertex in which one %s', (_, content, result) => {
  const { world, evil, deliver, ada } = four()
  const contents = Array.from({ length: APPENDS_MAX }, (_, at) => (at === 300 ? content : `${at}`))
  const vertex = world.vertex(evil.id, contents)

  for (const device of world.devices) {
    device.apply = (append, data) =>
      Boolean(data.set(contentOf(append), contentOf(append) === 'big' ? new Uint8Array(5e6) : 1))
    deliver(device, vertex)
  }

  world.run(15_000)

  const expected = contents.map((each) => (each === content ? result : 'accepted'))
  expect(ada.batches.flatMap(resultsOf)).toEqual(expected)
  expect(ada.data.size).toBe(APPENDS_MAX - 1)
})

it('applies a batch a bounded number of times, however many of its appends are too large', () => {
  const vertex = four().world.vertex('evil0', Array(APPENDS_MAX).fill('note'))
  const poison = Array.from({ length: 200 }).reduce((inner) => [inner], 1)
  const maps = new Set<unknown>()

  computeOutcome(
    FIRST_CHECKPOINT,
    [vertex],
    rulesOf((_, data) => Boolean(maps.add(data.set('key', poison)))),
  )

  expect(maps.size).toBeLessThan(30)
})

it('counts each append against the limit on pending vertices, however small it is', () => {
  const { world, ada, evil } = four()
  const missing = world.vertex(evil.id, 'withheld')
  const vertices = Array.from({ length: 20 }, () =>
    world.vertex(evil.id, Array(APPENDS_MAX).fill('note'), [missing.id]),
  )

  world.dispatch(ada, { kind: 'vertices', from: evil, vertices })

  expect(ada.machine.pool.pending.size).toBe(16)
})

it('computes the same checkpoint whether or not the engine preserves the payload of a NaN', () => {
  const vertex = four().world.vertex('evil0', 'note')
  const [hostile] = decodeCbor(fromHex('fb7ff8000000001234'))
  const [first, second] = [hostile, Number.NaN].map(
    (value) =>
      computeOutcome(
        FIRST_CHECKPOINT,
        [vertex],
        rulesOf((_, data) => Boolean(data.set('key', value))),
      ).checkpoint,
  )

  expect(first).toEqual(second)
})

it('removes a node from the network state only when over a third of the nodes miss it', () => {
  const nodes = new Map<string, NetworkNode>()
  const report = (author: string, value: TopologyChange) => applyChange({ author, value }, nodes)

  for (const peer of ['ada', 'bob', 'cat', 'evil']) {
    report(peer, { type: 'node-joined', peer, capabilities: [] })
  }

  const left = { type: 'node-left', peer: 'ada', isGraceful: false } as const
  expect([report('evil', left), report('evil', left), report('unlisted', left)]).toEqual([
    false,
    false,
    false,
  ])

  expect(
    changesToReport('evil', nodes, (peer) => ({ kind: peer === 'ada' ? 'absent' : 'unmeasured' })),
  ).toEqual([])

  // A node that links to the missing one again takes its report back.
  report('evil', { type: 'link-established', peer: 'ada', roundTripMs: 1 })
  expect([report('bob', left), report('cat', left), nodes.has('ada')]).toEqual([false, true, false])
})

it('does not count the reports of nodes that have left the network state', () => {
  const nodes = new Map<string, NetworkNode>()
  const report = (author: string, value: TopologyChange) => applyChange({ author, value }, nodes)

  for (const peer of ['ada', 'bob', 'cat', 'dee']) {
    report(peer, { type: 'node-joined', peer, capabilities: [] })
  }

  for (const peer of ['evil', 'wicked']) {
    report(peer, { type: 'node-joined', peer, capabilities: [] })
    report(peer, { type: 'node-left', peer: 'ada', isGraceful: false })
    report(peer, { type: 'node-left', peer, isGraceful: true })
  }

  expect(nodes.has('ada')).toBe(true)
})

it('replays batches for a member that was briefly away, and sends a checkpoint once they are pruned', () => {
  const { world, ada, bob, cat, evil, deliver } = four()
  cat.isOnline = false
  const early = decideMany(world, ada, 3)
  world.restart(cat)
  world.run(20_000)
  expect([cat.final, cat.skips]).toEqual([ada.final, []])

  cat.isOnline = false
  decideMany(world, bob, LIFETIME_CHECKPOINTS + 2)
  world.restart(cat)
  world.send(evil, cat, {
    kind: 'checkpoint',
    checkpoint: { ...ada.machine.checkpoint, data: FIRST_CHECKPOINT.data },
  })

  // The hostile member stays silent, so the others' checkpoint is accepted only after a wait.
  world.run(30_000)
  expect([cat.skips, cat.data.size]).toEqual([[37], 37])
  expect([ada.machine.history.length, ada.machine.checkpoint.recent.length]).toEqual([32, 31])

  // Nobody remembers the early vertices any more, and they still cannot become final again.
  for (const device of world.devices) {
    deliver(device, ...early)
  }

  const last = world.append(cat)
  world.run(15_000)
  expectFinal(world, [...early, last])
})

it('recovers a decided batch from storage after every member has crashed', () => {
  const { world, ada } = four()
  const vertex = world.append(ada, 'seat 1')

  while (world.decisions.length === 0) {
    world.run(10)
  }

  for (const device of world.devices) {
    device.isOnline = false
  }

  world.run(1_000)
  expect(ada.final).toEqual([])

  for (const device of world.devices) {
    world.restart(device)
  }

  world.run(10_000)
  expectFinal(world, [vertex])
})

it('drops the pending vertices of a removed member, so that a new member can vote', () => {
  const { world, ada, evil, deliver } = four()
  for (const device of world.devices) {
    deliver(device, world.vertex(evil.id, 'note'))
  }

  world.run(100)
  world.members = ['member0', 'member1', 'member2', 'member3']
  world.hostile.length = 0

  for (const device of world.devices) {
    world.dispatch(device, { kind: 'membersChanged' })
  }

  world.addDevice('member3', true)
  const vertex = world.append(ada)
  world.run(15_000)

  for (const { final } of world.devices) {
    expect(final).toEqual([vertex.id])
  }
})

it('stops a device whose `apply` differs from that of the members', () => {
  const { world, ada, cat } = four()
  cat.apply = () => false
  const vertex = world.append(ada, 'seat 1')
  world.run(30_000)
  expect([cat.mismatches, cat.final, ada.final]).toEqual([1, [], [vertex.id]])
})

it('declines a batch that would make the data too large, and goes on', () => {
  const { world, ada } = four()
  for (const device of world.devices) {
    device.apply = (append, data) =>
      Boolean(data.set('key', contentOf(append) === 'big' ? new Uint8Array(5e6) : 2))
  }

  world.append(ada, 'big')
  world.run(15_000)
  expect([ada.machine.checkpoint.number, ada.data.size]).toEqual([1, 0])
  world.append(ada)
  world.run(15_000)
  expect(ada.data.get('key')).toBe(2)
})

it.each([1, 2, 3, 4, 5, 6, 7, 8])(
  'converges under loss, restarts and two hostile members (seed %i)',
  (seed) => {
    const world = new World(seed, 5, 2)
    const { random, devices, hostile } = world
    const pick = <Item>(items: readonly Item[]) => items[random.below(items.length)] as Item
    world.addDevice('member1')
    const nonValidator = world.addNonValidator()
    world.loss = 0.2
    const stable: Vertex[] = []
    const forged: Vertex[] = []

    for (let step = 0; step < 150; step++) {
      // A restart may lose vertices that nobody else has received, so only those of the devices
      // that stay up must become final.
      stable.push(
        world.append(
          pick([devices[0], devices[1], devices[5], nonValidator]) as Device,
          `seat ${random.below(40)}`,
        ),
      )

      const evil = pick(hostile)
      const parents = [pick(stable), ...(random.chance(0.3) ? forged.slice(-1) : [])].map(
        ({ id }) => id,
      )
      const vertex = world.vertex(
        evil.id,
        pick(['invalid', 'note', `seat ${random.below(40)}`]),
        parents,
      )

      forged.push(vertex)

      if (random.chance(0.8)) {
        world.send(evil, pick(devices), { kind: 'vertices', vertices: [vertex] })
      }

      if (random.chance(0.2)) {
        world.propose(evil.id, world.summaryOf(forged.slice(-1 - random.below(2))))
      }

      if (random.chance(0.05)) {
        world.restart(pick(devices.slice(2, 5)))
      }

      world.run(200)
    }

    world.loss = 0
    world.run(90_000)
    expectFinal(world, stable)
    const approved = world.approved.flatMap(({ vertices }) => vertices)
    expect(approved.flatMap(({ appends }) => appends.map(contentOf))).not.toContain('invalid')

    for (const { machine } of devices) {
      expectReleased(machine, [
        '#unappliedDecisions',
        { '#syncClient.#skipPlan': ['#offeredBy'], pool: ['#ready'] },
      ])

      // Forged vertices whose parents never arrive keep the sync timer running until they expire.
      const pending = [...machine.pool.pending.values()]
      expect(pending.filter(({ author }) => !author.startsWith('evil'))).toEqual([])
      expect(machine.wakeAtMs !== undefined).toBe(pending.length > 0)
    }
  },
)

it.each([1, 2, 3, 4, 5, 6])(
  'agrees on shared vertices under loss, restarts, pruning and lying authors (seed %i)',
  (seed) => {
    const world = new World(seed, 6, 1)
    const { random, devices } = world
    const pick = <Item>(items: readonly Item[]) => items[random.below(items.length)] as Item
    const [evil, ada, sleeper] = [
      world.hostile[0] as Peer,
      devices[0] as Device,
      devices[5] as Device,
    ]
    const authors = [ada, devices[1] as Device, world.addNonValidator()]
    const seats = () =>
      Array.from({ length: 1 + random.below(20) }, () => `seat ${random.below(900)}`)

    const honest: Vertex[] = []
    const forged: Vertex[] = []
    sleeper.isOnline = false
    world.loss = 0.1

    while (world.decisions.length < 2 * LIFETIME_CHECKPOINTS) {
      honest.push(world.append(pick(authors), seats()))

      // Each device gets another vertex. It also repeats appends of its author and of others.
      const copied = [pick(honest), ...forged.slice(-3)].map(({ appends }) => pick(appends))
      const vertex = world.vertex(evil.id, ['invalid', ...seats()], [pick(honest).id])
      const lie = { ...vertex, appends: [...vertex.appends, ...copied, ...copied] }
      forged.push(lie)
      world.send(evil, pick(devices), { kind: 'vertices', vertices: [lie] })

      if (random.chance(0.2)) {
        world.propose(evil.id, world.summaryOf([lie], pick([apply, () => true])))
      }

      if (random.chance(0.05)) {
        world.restart(pick(devices.slice(2, 5)))
      }

      world.run(200)
    }

    world.restart(sleeper)
    world.loss = 0
    world.run(90_000)

    expectFinal(world, honest.slice(-10))
    expect(sleeper.skips).not.toEqual([])
    for (const { number, order } of devices.flatMap(({ batches }) => batches)) {
      expect(order).toEqual(ada.batches.find((batch) => batch.number === number)?.order ?? order)
    }

    // An honest append takes effect whatever shares its vertex or its id, and no append does twice.
    for (const batch of ada.batches) {
      const results = resultsOf(batch)
      const appends = batch.vertices.flatMap(appendsOf)
      const ignored = appends.filter((_, index) => results[index] === 'ignored')
      const names = appends
        .filter((append) => !ignored.includes(append))
        .map((append) => `${append.vertex.author} ${append.appendId.text} ${contentOf(append)}`)

      expect(ignored.filter(({ vertex }) => vertex.author !== evil.id)).toEqual([])
      expect(names.filter((name) => name.endsWith('invalid'))).toEqual([])
      expect(new Set(names).size).toBe(names.length)
    }
  },
)

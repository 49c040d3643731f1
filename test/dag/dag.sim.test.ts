// Attacks the DAG machine in simulation. world.ts says what is real and what is idealised.

import { expect, it } from 'vitest'
import { bytesOf, FIRST_CHECKPOINT } from '../../protocol/dag/batch.ts'
import type { Vertex } from '../../protocol/dag/crypto/wire.ts'
import { LIFETIME_CHECKPOINTS, pendingBytesMax } from '../../protocol/dag/limits.ts'
import type { Peer } from '../../protocol/dag/machine.ts'
import { contentOf, type Device, World } from './world.ts'

/** Three honest members and a hostile one. */
function four(seed: number | string = 1) {
  const world = new World(seed, 3, 1)
  const [ada, bob, cat] = world.devices as [Device, Device, Device]
  const evil = world.hostile[0] as Peer
  const give = (to: Peer, ...vertices: Vertex[]) => world.send(evil, to, { kind: 'vertices', vertices })
  return { world, ada, bob, cat, evil, give }
}

/** Checks that all devices have the same checkpoint, and that the vertices are final once, in the same order, and after their parents. */
function expectFinal(world: World, vertices: readonly Vertex[]): void {
  const [first] = world.devices as [Device]
  const { order } = world
  const positions = new Map(order.map((id, at) => [id, at]))
  expect(positions.size).toBe(order.length)
  expect(vertices.map(({ id }) => id).filter((id) => !positions.has(id))).toEqual([])
  for (const { id, parents } of vertices)
    for (const parent of parents)
      expect(positions.get(parent) ?? -1).toBeLessThan(positions.get(id) as number)
  for (const device of world.devices) {
    const seen = new Set(device.final)
    expect(device.machine.checkpoint).toEqual(first.machine.checkpoint)
    expect(device.final).toEqual(order.filter((id) => device.skips.length === 0 || seen.has(id)))
  }
}

function decideMany(world: World, author: Device, count: number): Vertex[] {
  return Array.from({ length: count }, (_, at) => {
    const vertex = world.append(author, `seat ${world.nowMs} ${at}`)
    for (let waited = 0; waited < 200 && !author.final.includes(vertex.id); waited++) world.run(100)
    return vertex
  })
}

it('finalises 1,000 vertices with one decision, and then falls idle', () => {
  const world = new World(1, 4, 0)
  const vertices = Array.from({ length: 1_000 }, (_, at) => world.append(world.devices[at % 4] as Device))
  world.run(2_000)
  expectFinal(world, vertices)
  expect(world.decisions.length).toBe(1)
  expect(world.devices.map(({ machine }) => machine.wakeAtMs)).toEqual(Array(4).fill(undefined))
})

it('gives a seat to the same vertex everywhere when a member shows each peer a different one', () => {
  const { world, evil, give } = four()
  const twins = world.devices.map((device) => {
    const twin = world.vertex(evil.id, 'seat 1')
    give(device, twin)
    return twin
  })
  world.run(100)
  const children = world.devices.map((device) => world.append(device))
  world.run(30_000)
  expectFinal(world, [...twins, ...children])
  for (const { data, final } of world.devices)
    expect(data.get('seat 1')).toBe(final.find((id) => twins.some((twin) => twin.id === id)))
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
    const { world, ada, evil, give } = four()
    const author = fault === 'from a stranger' ? 'stranger' : evil.id
    const root = world.vertex(author, fault, [], fault === 'from the future' ? 99 : 0)
    const tip = world.vertex(evil.id, 'note', [root.id])
    world.propose(evil.id, world.summaryOf([root, tip]))
    world.run(100)
    for (const device of world.devices) give(device, ...(fault === 'withheld' ? [tip] : [root, tip]))
    world.run(20_000)
    expect(world.approved).toEqual([])
    const honest = world.append(ada)
    world.run(15_000)
    expect(ada.final).toEqual([honest.id])
  },
)

it('never votes for a false outcome, an empty batch, or a vertex that is already final', () => {
  const { world, ada, evil, give } = four()
  const [old] = decideMany(world, ada, 1) as [Vertex]
  world.run(1_000)
  world.approved.length = 0
  const vertex = world.vertex(evil.id, contentOf(old))
  const stolen = world.summaryOf([vertex], (each, data) => Boolean(data.set(contentOf(each), each.id)))
  const lies = [stolen, world.summaryOf([]), world.summaryOf([old]), Uint8Array.of(1)]
  for (const summary of lies) world.propose(evil.id, summary)
  for (const device of world.devices) give(device, vertex, old)
  world.run(15_000)
  for (const { summary } of world.approved) expect(lies).not.toContainEqual(summary)
  expect([ada.final, ada.data.get(contentOf(old))]).toEqual([[old.id, vertex.id], old.id])
})

it('computes only one of the false proposals of a member for each decision', () => {
  const { world, ada, evil, give } = four()
  const vertex = world.vertex(evil.id, 'note')
  let calls = 0
  ada.apply = () => ++calls > 0
  give(ada, vertex)
  for (let lie = 0; lie < 50; lie++)
    world.propose(
      evil.id,
      world.summaryOf([vertex], (_, data) => Boolean(data.set('lie', lie))),
    )
  world.run(200)
  expect([calls, world.approved]).toEqual([1, []])
})

it('proposes again when a new member cannot vote for the open proposals', () => {
  const { world, ada, evil, give } = four()
  world.hostile.length = 0
  const [absent] = world.devices.splice(2) as [Device]
  for (const device of world.devices) give(device, world.vertex(evil.id, 'note'))
  const vertex = world.append(ada)
  world.run(10_000)
  expect([world.approved.length > 0, world.decisions]).toEqual([true, []])
  world.members = ['member0', 'member1', absent.id]
  for (const device of world.devices) world.dispatch(device, { kind: 'membersChanged' })
  world.addDevice(absent.id, true)
  world.run(10_000)
  expectFinal(world, [vertex])
})

it.each(['unrelated vertices', 'a chain'])(
  'bounds a flood of %s, and makes progress although each member holds a different one',
  { tags: ['slow'] },
  (shape) => {
    const { world, evil, give } = four()
    for (const device of world.devices) {
      const flood: Vertex[] = []
      for (let at = 0; at < 2_000; at++)
        flood.push(
          world.vertex(evil.id, 'spam', shape === 'a chain' ? flood.slice(-1).map(({ id }) => id) : []),
        )
      give(device, ...flood)
    }
    world.run(100)
    for (const { machine, drops } of world.devices) {
      expect(bytesOf([...machine.pool.pending.values()])).toBeLessThanOrEqual(pendingBytesMax(4))
      expect(drops).toContain('over-window')
    }
    const vertices = world.devices.map((device) => world.append(device))
    world.run(40_000)
    expectFinal(world, vertices)
  },
)

it('bounds vertices whose parents never arrive, and requests that are repeated', () => {
  const { world, ada, evil, give } = four()
  const missing = world.vertex(evil.id, 'withheld')
  give(ada, ...Array.from({ length: 2_000 }, () => world.vertex(evil.id, 'orphan', [missing.id])))
  for (let count = 0; count < 100; count++)
    world.send(evil, ada, { kind: 'sync', reason: 'gossip', digest: '', have: [] })
  world.run(200)
  expect(bytesOf([...ada.machine.pool.pending.values()])).toBeLessThanOrEqual(pendingBytesMax(4))
  expect(ada.drops.filter((reason) => reason === 'rate-limited').length).toBe(100 - LIFETIME_CHECKPOINTS)
})

it('finalises a vertex that a quicker hostile proposer keeps omitting', () => {
  const { world, ada, evil } = four()
  const censored = world.append(ada)
  for (let step = 0, last = -1; step < 2_000 && !ada.final.includes(censored.id); step++) {
    if (last < ada.machine.checkpoint.number) {
      last = ada.machine.checkpoint.number
      const own = world.vertex(evil.id, 'note')
      for (const device of world.devices)
        world.dispatch(device, {
          kind: 'vertices',
          from: evil,
          vertices: [own],
        })
      world.propose(evil.id, world.summaryOf([own]))
    }
    world.run(10)
  }
  expect(ada.final.indexOf(censored.id)).toBeGreaterThan(1)
  expect(world.decisions.length).toBeLessThan(8)
})

it('replays batches for a member that was briefly away, and sends a checkpoint once they are pruned', () => {
  const { world, ada, bob, cat, evil, give } = four()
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
  world.run(20_000)
  expect([cat.skips, cat.data.size]).toEqual([[37], 37])
  expect([ada.machine.history.length, ada.machine.checkpoint.recent.length]).toEqual([32, 31])

  // Nobody remembers the early vertices any more, and they still cannot become final again.
  for (const device of world.devices) give(device, ...early)
  const last = world.append(cat)
  world.run(15_000)
  expectFinal(world, [...early, last])
})

it('recovers a decided batch from storage after every member has crashed', () => {
  const { world, ada } = four()
  const vertex = world.append(ada, 'seat 1')
  while (world.decisions.length === 0) world.run(10)
  for (const device of world.devices) device.isOnline = false
  world.run(1_000)
  expect(ada.final).toEqual([])
  for (const device of world.devices) world.restart(device)
  world.run(10_000)
  expectFinal(world, [vertex])
})

it('drops the pending vertices of a removed member, so that a new member can vote', () => {
  const { world, ada, evil, give } = four()
  for (const device of world.devices) give(device, world.vertex(evil.id, 'note'))
  world.run(100)
  world.members = ['member0', 'member1', 'member2', 'member3']
  world.hostile.length = 0
  for (const device of world.devices) world.dispatch(device, { kind: 'membersChanged' })
  world.addDevice('member3', true)
  const vertex = world.append(ada)
  world.run(15_000)
  for (const { final } of world.devices) expect(final).toEqual([vertex.id])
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
  for (const device of world.devices)
    device.apply = (vertex, data) =>
      Boolean(data.set('key', contentOf(vertex) === 'big' ? new Uint8Array(5e6) : 2))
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
    world.loss = 0.2
    const stable: Vertex[] = []
    const forged: Vertex[] = []
    for (let step = 0; step < 150; step++) {
      // A restart may lose vertices that nobody else has received, so only those of the devices that stay up must become final.
      stable.push(
        world.append(pick([devices[0], devices[1], devices[5]]) as Device, `seat ${random.below(40)}`),
      )
      const evil = pick(hostile)
      const parents = [pick(stable), ...(random.chance(0.3) ? forged.slice(-1) : [])].map(({ id }) => id)
      const vertex = world.vertex(evil.id, pick(['invalid', 'note', `seat ${random.below(40)}`]), parents)
      forged.push(vertex)
      if (random.chance(0.8)) world.send(evil, pick(devices), { kind: 'vertices', vertices: [vertex] })
      if (random.chance(0.2)) world.propose(evil.id, world.summaryOf(forged.slice(-1 - random.below(2))))
      if (random.chance(0.05)) world.restart(pick(devices.slice(2, 5)))
      world.run(200)
    }
    world.loss = 0
    world.run(90_000)
    expectFinal(world, stable)
    expect(world.approved.flatMap(({ vertices }) => vertices.map(contentOf))).not.toContain('invalid')
  },
)

// Runs the real relay, gossip and topology machines with a few hundred subscribers. Larger sizes
// are in long-runs.ts.

import { expect, it } from 'vitest'
import {
  churn,
  edgeLost,
  hostile,
  meshOnly,
  silentRelays,
  warmPublishers,
  withTree,
} from './scenarios.ts'
import { SimTopic } from './topic.ts'

const seed = 1
/** Only the relay confirms messages, so publishers keep waiting while it is down. */
const DELIVERED = { missed: 0, doubled: 0, refused: 0 }
const COMPLETE = { ...DELIVERED, unconfirmed: 0 }
/** Like `COMPLETE`, and in addition no subscriber emitted a `missed` event. */
const CALM = { ...COMPLETE, notified: 0 }

it('delivers each message once through the tree, nearly as fast as a direct connection would', () => {
  const result = withTree({ size: 300, seed, hasLinks: false }, 20)
  expect(result).toMatchObject({ ...CALM, objects: 6 })
  expect(result.ratio).toBeLessThanOrEqual(1.15)
})

it.each([{ droppers: 0.2 }, { phones: 0.3 }])(
  'delivers every message over the mesh without the edge, given %o',
  (shares) => {
    expect(meshOnly({ size: 120, seed, ...shares }, 5)).toMatchObject(DELIVERED)
  },
)

it('delivers every message within 3 s when the edge fails, and exchanges only message ids again once the edge is back', () => {
  const { back, ...lost } = edgeLost({ size: 60, seed })
  expect(lost).toMatchObject({ ...DELIVERED, wantedBodies: 1 })
  expect(lost.max).toBeLessThan(3_000)
  expect(back).toMatchObject({ ...COMPLETE, wantedBodies: 0, linkBytes: { bodies: 0 } })
})

it('detects a silent relay from the ids that neighbours announce, and then receives full messages from them', () => {
  const { first, later } = silentRelays({ size: 150, seed, droppers: 0.2 }, 0.9, 4)
  expect([first, later]).toMatchObject([COMPLETE, COMPLETE])
  expect(first.p99).toBeLessThan(3_000)
  expect(later.p99).toBeLessThan(500)
})

it('delivers everything to subscribers that stay during churn, with and without the edge', () => {
  const { withEdge, withoutEdge } = churn({ size: 80, seed }, 0.005, 10)
  expect([withEdge, withoutEdge]).toMatchObject([CALM, { ...DELIVERED, notified: 0 }])
})

it.each([1, 10])('delivers every honest message when %i of 11 peers are hostile', (of) => {
  expect(hostile({ size: 33, seed, droppers: of / 11 }, 4)).toMatchObject({
    ...COMPLETE,
    messages: 4,
  })
})

it('sends over the links immediately in a small topic, without waiting for the relay', () => {
  const topic = new SimTopic({ size: 3, seed, unconnectable: 0 })
  const publishers = warmPublishers(topic, 1)

  for (const peer of topic.all) {
    peer.isRelaySilent = !publishers.includes(peer)
  }

  topic.talk(publishers, 5)
  const { max, ...counts } = topic.report()
  expect(counts).toMatchObject({ ...CALM, expected: 10 })
  expect(max).toBeLessThan(500)
})

it('delivers a message to a subscriber that has no links and joins a small topic just as the message is sent', () => {
  const topic = new SimTopic({ size: 3, seed, unconnectable: 0 })
  const publishers = warmPublishers(topic, 1)
  topic.canLink = () => false
  topic.join()
  topic.talk(publishers, 2)
  expect(topic.report()).toMatchObject({ ...CALM, expected: 6 })
})

it('replaces neighbours that drop messages, even on phones and even while the relay delivers every message', () => {
  const topic = new SimTopic({ size: 40, seed, droppers: 0.1, phones: 0.3 })
  let links = topic.honest.flatMap((peer) =>
    [...peer.neighbours.values()]
      .filter(({ traits }) => traits.isDropper && !traits.isPhone)
      .map(({ name }) => ({ peer, name })),
  )

  expect(links.length).toBeGreaterThan(10)
  const publishers = warmPublishers(topic, 2)

  // Allow time for two probes, plus the 30 s grace period for a neighbour that drops messages.
  for (let seconds = 0; seconds < 170; seconds += 10) {
    topic.talk(publishers, 10)
    links = links.filter(({ peer, name }) => peer.neighbours.has(name))
  }

  expect(links.length).toBe(0)
})

it('recovers messages over the mesh for the subscribers of an unreachable relay object', () => {
  const topic = new SimTopic({ size: 60, seed })
  const publishers = warmPublishers(topic, 4)

  for (const [node, object] of topic.relays.objects) {
    object.isUnreachable = node !== ''
  }

  topic.talk(publishers, 4)
  expect(topic.report()).toMatchObject(COMPLETE)
})

it("reaches subscribers that have no links through the publisher's neighbours when the publisher's relay is silent", () => {
  const topic = new SimTopic({ size: 20, seed })
  const publishers = warmPublishers(topic, 1)
  topic.canLink = () => false
  topic.join()

  for (const publisher of publishers) {
    publisher.isRelaySilent = true
  }

  topic.talk(publishers, 2)
  expect(topic.report()).toMatchObject({ ...DELIVERED, expected: 40 })
})

it('reconnects subscribers without links within 3 s of a relay restart, and replays what they missed', () => {
  const topic = new SimTopic({ size: 60, seed, hasLinks: false })
  const publishers = warmPublishers(topic, 4)

  for (const object of topic.relays.objects.values()) {
    object.restart()
  }

  for (const publisher of publishers) {
    topic.publish(publisher)
  }

  const result = topic.report()
  expect(result).toMatchObject(COMPLETE)
  expect(result.max).toBeLessThan(3_000)
})

it('merges relay objects after most subscribers have left, without losing messages for the rest', () => {
  const topic = new SimTopic({ size: 300, seed, hasLinks: false, relay: { TOPIC_SOCKETS_MAX: 20 } })
  const publishers = warmPublishers(topic, 2)
  const objects = () => topic.relays.objectOf('').machine.tree.subtreeObjects

  for (const peer of topic.all) {
    if (peer.number % 10 > 0 && !publishers.includes(peer)) {
      topic.leave(peer)
    }
  }

  topic.wheel.run(15_000)
  const before = objects()
  topic.talk(publishers, 15)
  expect(topic.report()).toMatchObject(CALM)
  expect(before).toBeGreaterThan(12)
  expect(objects()).toBeLessThanOrEqual(8)
})

it('keeps delivering messages and counting subscribers after all objects hibernate, and deletes its rows when everyone has left', () => {
  const topic = new SimTopic({ size: 200, seed, hasLinks: false, relay: { TOPIC_SOCKETS_MAX: 5 } })
  const publishers = warmPublishers(topic, 4)
  const objects = [...topic.relays.objects]
  expect(Math.max(...objects.map(([node]) => node.split('.').length - 1))).toBe(2)

  for (const [, object] of objects) {
    object.hibernate()
  }

  topic.talk(publishers, 4)
  expect(topic.report()).toMatchObject(COMPLETE)
  expect(new Set(topic.all.map(({ size }) => size))).toEqual(new Set([200]))

  for (const peer of topic.all) {
    peer.object?.hibernate()
    topic.leave(peer)
    topic.wheel.run(100)
  }

  topic.wheel.run(1_000)
  expect(objects.filter(([, { stored }]) => stored !== undefined).map(([node]) => node)).toEqual([])
})

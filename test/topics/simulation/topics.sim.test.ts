// The real relay, gossip and topology machines with a few hundred subscribers. long-runs.ts has the large sizes.

import { expect, it } from 'vitest'
import { churn, edgeLost, hostile, meshOnly, silentRelays, warmPublisherKeys, withTree } from './scenarios.ts'
import { SimTopic } from './topic.ts'

const seed = 1
/** Only the relay confirms messages, so their publishers keep waiting while it is away. */
const DELIVERED = { missed: 0, doubled: 0, refused: 0 }
const COMPLETE = { ...DELIVERED, unconfirmed: 0 }
/** Nobody was told of a loss either. */
const CALM = { ...COMPLETE, told: 0 }

it('tree: brings each message once, nearly as fast as direct lines', () => {
  const result = withTree({ size: 300, seed, hasLinks: false }, 20)
  expect(result).toMatchObject({ ...CALM, objects: 6 })
  expect(result.ratio).toBeLessThanOrEqual(1.15)
})

it.each([{ droppers: 0.2 }, { phones: 0.3 }])(
  'mesh: delivers everything without the edge, with %o',
  (shares) => {
    expect(meshOnly({ size: 120, seed, ...shares }, 5)).toMatchObject(DELIVERED)
  },
)

it('edge lost: nothing is missed or later than 3 s, and subscribers go back to ids when it returns', () => {
  const { back, ...lost } = edgeLost({ size: 60, seed })
  expect(lost).toMatchObject({ ...DELIVERED, wantedBodies: 1 })
  expect(lost.max).toBeLessThan(3_000)
  expect(back).toMatchObject({ ...COMPLETE, wantedBodies: 0, linkBytes: { bodies: 0 } })
})

it('silent relay: ids reveal it, and later messages come as bodies', () => {
  const { first, later } = silentRelays({ size: 150, seed, droppers: 0.2 }, 0.9, 4)
  expect([first, later]).toMatchObject([COMPLETE, COMPLETE])
  expect(first.p99).toBeLessThan(3_000)
  expect(later.p99).toBeLessThan(500)
})

it('churn: subscribers that stay miss nothing, with the edge and without it', () => {
  const { withEdge, withoutEdge } = churn({ size: 80, seed }, 0.005, 10)
  expect([withEdge, withoutEdge]).toMatchObject([CALM, { ...DELIVERED, told: 0 }])
})

it.each([1, 10])(
  'hostile peers, %i of 11: honest peers send and get every message',
  { tags: ['slow'] },
  (of) => {
    expect(hostile({ size: 33, seed, droppers: of / 11 }, 4)).toMatchObject({ ...COMPLETE, messages: 4 })
  },
)

it('small topic: messages take the links at once, so they do not wait for the relay', () => {
  const topic = new SimTopic({ size: 3, seed, unconnectable: 0 })
  const publisherKeys = warmPublisherKeys(topic, 1)
  for (const peer of topic.all) peer.isRelaySilent = !publisherKeys.includes(peer)
  topic.talk(publisherKeys, 5)
  const { max, ...counts } = topic.report()
  expect(counts).toMatchObject({ ...CALM, expected: 10 })
  expect(max).toBeLessThan(500)
})

it('small topic: a newcomer without links gets a message that was sent as it joined', () => {
  const topic = new SimTopic({ size: 3, seed, unconnectable: 0 })
  const publisherKeys = warmPublisherKeys(topic, 1)
  topic.canLink = () => false
  topic.join()
  topic.talk(publisherKeys, 2)
  expect(topic.report()).toMatchObject({ ...CALM, expected: 6 })
})

it('silent dropper: is replaced although the relay brings everything, also by phones', () => {
  const topic = new SimTopic({ size: 40, seed, droppers: 0.1, phones: 0.3 })
  let links = topic.honest.flatMap((peer) =>
    [...peer.neighbours.values()]
      .filter(({ traits }) => traits.isDropper && !traits.isPhone)
      .map(({ name }) => ({ peer, name })),
  )
  expect(links.length).toBeGreaterThan(10)
  const publisherKeys = warmPublisherKeys(topic, 2)
  // Two probes, and 30 s for the dropper to do better.
  for (let seconds = 0; seconds < 170; seconds += 10) {
    topic.talk(publisherKeys, 10)
    links = links.filter(({ peer, name }) => peer.neighbours.has(name))
  }
  expect(links.length).toBe(0)
})

it('unreachable object: the mesh repairs what its subscribers miss', () => {
  const topic = new SimTopic({ size: 60, seed })
  const publisherKeys = warmPublisherKeys(topic, 4)
  for (const [node, object] of topic.relays.objects) object.isUnreachable = node !== ''
  topic.talk(publisherKeys, 4)
  expect(topic.report()).toMatchObject(COMPLETE)
})

it('silent relay of a publisher: its neighbours hand the message to their relays, for subscribers without links', () => {
  const topic = new SimTopic({ size: 20, seed })
  const publisherKeys = warmPublisherKeys(topic, 1)
  topic.canLink = () => false
  topic.join()
  for (const publisherKey of publisherKeys) publisherKey.isRelaySilent = true
  topic.talk(publisherKeys, 2)
  expect(topic.report()).toMatchObject({ ...DELIVERED, expected: 40 })
})

it('relay restart: subscribers without links reconnect within 3 s, and get what they missed', () => {
  const topic = new SimTopic({ size: 60, seed, hasLinks: false })
  const publisherKeys = warmPublisherKeys(topic, 4)
  for (const object of topic.relays.objects.values()) object.restart()
  for (const publisherKey of publisherKeys) topic.publish(publisherKey)
  const result = topic.report()
  expect(result).toMatchObject(COMPLETE)
  expect(result.max).toBeLessThan(3_000)
})

it('tree: merges its objects after most subscribers have left, and the others miss nothing', () => {
  const topic = new SimTopic({ size: 300, seed, hasLinks: false, relay: { TOPIC_SOCKETS_MAX: 20 } })
  const publisherKeys = warmPublisherKeys(topic, 2)
  const objects = () => topic.relays.objectOf('').machine.tree.objects
  for (const peer of topic.all) if (peer.number % 10 > 0 && !publisherKeys.includes(peer)) topic.leave(peer)
  topic.wheel.run(15_000)
  const before = objects()
  topic.talk(publisherKeys, 15)
  expect(topic.report()).toMatchObject(CALM)
  expect(before).toBeGreaterThan(12)
  expect(objects()).toBeLessThanOrEqual(8)
})

it('tree: works after all objects slept, counts its subscribers, and leaves no row behind', () => {
  const topic = new SimTopic({ size: 200, seed, hasLinks: false, relay: { TOPIC_SOCKETS_MAX: 5 } })
  const publisherKeys = warmPublisherKeys(topic, 4)
  const objects = [...topic.relays.objects]
  expect(Math.max(...objects.map(([node]) => node.split('.').length - 1))).toBe(2)
  for (const [, object] of objects) object.hibernate()
  topic.talk(publisherKeys, 4)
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

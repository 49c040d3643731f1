// Tests that topics never lose messages silently. A subscriber either receives each confirmed
// message once, or is warned that it may have missed some. There is no warning if a replay or the
// subscriber's neighbours have filled the gap.

import { expect, it } from 'vitest'
import { parentNode, ROOT } from '../../../../protocol/features/topics/address.ts'
import { REPLAY_MS } from '../../../../protocol/features/topics/limits.ts'
import { expectReleased, type Resources } from '../../../support/released.ts'
import type { SimPeer } from './peer.ts'
import type { RelayObject } from './relay-tree.ts'
import { warmPublishers } from './scenarios.ts'
import { SimTopic, type TopicSetup } from './topic.ts'

const COMPLETE = { missed: 0, doubled: 0, notified: 0, unconfirmed: 0 }
/**
 * Time to wait for recovery. It covers the longest reconnect delay plus the wait for a gap to be
 * repaired.
 */
const RECOVERY_MS = 30_000

/** What a subscriber must have released once the topic is quiet. */
const GOSSIP: Resources = [
  { '#mesh': ['#relayDeadlines', '#unannounced'] },
  { '#outbox': ['#entries', '#unconfirmed'] },
  { '#wants': ['#wanted', '#openRequests'], '#certificates': ['#waiting', '#waitingCost'] },
]

/**
 * Returns a topic without links, a publisher whose certificate is known, and another subscriber.
 */
function topicOf(setup: Partial<TopicSetup> = {}) {
  const topic = new SimTopic({ size: 3, seed: 1, hasLinks: false, unconnectable: 0, ...setup })
  const [ada] = warmPublishers(topic, 1) as [SimPeer]
  const bob = topic.all.find((peer) => peer !== ada) as SimPeer

  return { topic, ada, bob, root: topic.relays.objectOf(ROOT) }
}

function cutOff(peer: SimPeer): void {
  peer.isOffline = true
  peer.object?.reset(peer)
}

it('replays the messages from a 30 s outage in a quiet topic, although the relay has hibernated', () => {
  const { topic, ada, bob, root } = topicOf()
  topic.wheel.run(200_000)
  cutOff(bob)
  topic.talk([ada], 3)
  topic.wheel.run(27_000)
  root.hibernate()
  bob.isOffline = false
  expect(topic.report(RECOVERY_MS)).toMatchObject({ ...COMPLETE, expected: 6 })
})

it('reports a loss after an outage that is longer than the replay window', () => {
  const { topic, ada, bob } = topicOf()
  cutOff(bob)
  topic.talk([ada], 1)
  topic.wheel.run(REPLAY_MS)
  bob.isOffline = false
  expect(topic.report(RECOVERY_MS)).toMatchObject({ missed: 1, silent: 0, notified: 1 })
})

it.each([
  ['the replay log holds', 12, () => {}],
  ['survive hibernation', 1, (topic: SimTopic) => topic.relays.objectOf(ROOT).hibernate()],
  ['a restarted relay remembers', 1, (topic: SimTopic) => topic.relays.objectOf(ROOT).restart()],
])('reports a loss when a short outage spans more messages than %s', (_, count, then) => {
  const { topic, ada, bob } = topicOf()
  cutOff(bob)
  topic.talk([ada], count, { bodyBytes: 50_000 })
  topic.wheel.run(10_000)
  then(topic)
  bob.isOffline = false
  const { missed, silent } = topic.report(RECOVERY_MS)
  expect(missed).toBeGreaterThan(0)
  expect(silent).toBe(0)
})

it('reports no loss while a growing topic moves its subscribers to new relay objects', () => {
  const { topic, ada } = topicOf({ relay: { TOPIC_SOCKETS_MAX: 10 } })
  topic.wheel.run(100_000)

  for (let i = 0; i < 100; i++) {
    topic.join()
    topic.wheel.run(200)
    topic.publish(ada)
    topic.wheel.run(200)
  }

  expect(topic.relays.objects.size).toBeGreaterThan(8)
  expect(topic.report(RECOVERY_MS)).toMatchObject(COMPLETE)
})

it('reports a loss if one relay object could not forward the last message to another', () => {
  const { topic, ada } = topicOf({ size: 60, relay: { TOPIC_SOCKETS_MAX: 5 } })
  const unreachable = [...topic.relays.objects.values()].filter((object) => object !== ada.object)
  for (const object of unreachable) {
    object.isUnreachable = true
  }

  topic.talk([ada], 1)
  topic.wheel.run(20_000)

  for (const object of unreachable) {
    object.isUnreachable = false
  }

  const { missed, silent, notified } = topic.report(RECOVERY_MS)
  expect(missed).toBeGreaterThan(50)
  expect({ silent, notified }).toEqual({ silent: 0, notified: missed })
})

it("does not confirm a message that only the publisher's neighbours have, because they might all leave", () => {
  const { topic, ada } = topicOf({ size: 5, hasLinks: true })
  const linked = [...topic.all]
  topic.canLink = () => false
  topic.join()
  topic.wheel.run(2_000)

  for (const peer of linked) {
    cutOff(peer)
  }

  topic.wheel.run(1_000)
  topic.talk([ada], 1)
  topic.wheel.run(10_000)

  for (const peer of linked) {
    topic.leave(peer)
  }

  expect(topic.report(RECOVERY_MS)).toMatchObject({ unconfirmed: 1, silent: 0 })
})

it("delivers a publisher's last message to a new subscriber that the publisher does not know about", () => {
  const { topic, ada } = topicOf({ hasLinks: true })
  ada.isRelaySilent = true
  topic.canLink = () => false
  topic.join()
  topic.wheel.run(2_000)
  topic.talk([ada], 1)
  topic.wheel.run(10_000)
  ada.object?.reset(ada)
  ada.isRelaySilent = false
  expect(topic.report(RECOVERY_MS)).toMatchObject(COMPLETE)
})

it('neither reports a loss nor resends when a publisher leaves an idle topic', () => {
  const { topic, ada, root } = topicOf({ hasLinks: true })
  topic.talk([ada], 1)
  topic.wheel.run(10_000)
  topic.join()
  topic.wheel.run(2_000)
  topic.leave(ada)
  expect(topic.report(RECOVERY_MS)).toMatchObject(COMPLETE)
  const messages = root.machine.messageCount
  topic.wheel.run(200_000)
  expect(root.machine.messageCount).toBe(messages)
})

it.each([
  ['while it is forwarding the last message', 1_000, false],
  ['before it has notified the other objects of a loss', 20_000, false],
  ['whose subscribers have all left', 1_000, true],
])('reports the crash of a relay object %s', (_, afterMs, doAllLeave) => {
  const { topic, ada } = topicOf({ size: 60, relay: { TOPIC_SOCKETS_MAX: 5 } })
  const crashing = ada.object as RelayObject
  const others = [...topic.relays.objects.values()].filter((object) => object !== crashing)
  for (const object of others) {
    object.isUnreachable = true
  }

  topic.publish(ada)
  topic.wheel.run(afterMs)

  for (const peer of topic.all) {
    if (peer === ada || (doAllLeave && peer.object === crashing)) {
      topic.leave(peer)
    }
  }

  crashing.restart()

  for (const object of others) {
    object.isUnreachable = false
  }

  const { missed, silent } = topic.report(RECOVERY_MS)
  expect(missed).toBeGreaterThan(50)
  expect(silent).toBe(0)
})

it('reports the crash of a relay object to which no subscriber returns', () => {
  const { topic, ada } = topicOf({ size: 60, relay: { TOPIC_SOCKETS_MAX: 5 } })
  const crashing = ada.object as RelayObject
  const others = [...topic.relays.objects.values()].filter((object) => object !== crashing)
  for (const object of others) {
    object.isUnreachable = true
  }

  topic.publish(ada)
  topic.wheel.run(1_000)
  const stranded = topic.all.filter(({ object }) => object === crashing)
  crashing.restart()

  for (const peer of stranded) {
    topic.leave(peer)
  }

  for (const object of others) {
    object.isUnreachable = false
  }

  const { missed, silent } = topic.report(RECOVERY_MS)
  expect(missed).toBeGreaterThan(50)
  expect(silent).toBe(0)
})

it.each([1_000, 20_000])(
  'reports the crash of a relay object without subscribers, %i ms after the last message',
  (afterMs) => {
    const { topic, root } = topicOf({
      size: 60,
      relay: { TOPIC_SOCKETS_MAX: 5, TOPIC_REGION_MIN: 1 },
    })
    const child = [...topic.relays.objects].find(([node]) => /^\w+\.1$/.test(node)) as [
      string,
      RelayObject,
    ]
    const crashing = topic.relays.objectOf(parentNode(child[0]) as string)

    for (const peer of topic.all) {
      if (peer.object === crashing) {
        topic.leave(peer)
      }
    }

    topic.wheel.run(20_000)
    child[1].isUnreachable = true
    topic.publish(topic.honest.find(({ object }) => object === root) as SimPeer)
    topic.wheel.run(afterMs)
    crashing.restart()
    child[1].isUnreachable = false
    const { missed, silent } = topic.report(RECOVERY_MS)
    expect(missed).toBeGreaterThan(0)
    expect(silent).toBe(0)
  },
)

it('reports no loss when relay objects hibernate, with or without subscribers', () => {
  const { topic, root } = topicOf({ size: 60, relay: { TOPIC_SOCKETS_MAX: 5 } })
  topic.wheel.run(100_000)
  topic.report()

  for (const peer of topic.all) {
    if (peer.object === root) {
      topic.leave(peer)
    }
  }

  topic.wheel.run(20_000)

  for (const object of topic.relays.objects.values()) {
    object.hibernate()
  }

  for (const object of topic.relays.objects.values()) {
    object.dispatch({ kind: 'wake' })
  }

  expect(topic.report(RECOVERY_MS)).toMatchObject(COMPLETE)
})

it.each([1, 2, 3, 4, 5, 6])('loses no message silently under random faults (seed %i)', (seed) => {
  const setup = {
    size: seed % 3 === 0 ? 5 : 24,
    seed,
    hasLinks: seed % 2 === 0,
    relay: { TOPIC_SOCKETS_MAX: 6 },
  }

  const topic = new SimTopic(setup)
  const { draws, wheel } = topic
  const publishers = warmPublishers(topic, 3)

  for (let step = 0; step < 40; step++) {
    const peer = draws.pick(topic.all)
    const object = draws.pick([...topic.relays.objects.values()])
    const laterMs = draws.pick([1_000, 20_000, 100_000])
    topic.publish(draws.pick(publishers), { bodyBytes: draws.pick([100, 100, 20_000]) })
    wheel.run(draws.pick([1_000, 3_000, 12_000]))
    const fault = draws.below(5)
    if (fault === 0) {
      object.restart()
    } else if (fault === 1 && object.isIdle) {
      object.hibernate()
    } else if (fault === 2) {
      object.isUnreachable = true
      wheel.after(laterMs / 10, () => Object.assign(object, { isUnreachable: false }))
    } else if (fault > 2) {
      cutOff(peer)
      wheel.after(laterMs, () => Object.assign(peer, { isOffline: false }))
    }
  }

  expect(topic.report(100_000 + RECOVERY_MS)).toMatchObject({ silent: 0, doubled: 0 })

  for (const { gossip, name } of topic.all) {
    expectReleased(gossip, GOSSIP, name)
  }

  for (const { machine } of topic.relays.objects.values()) {
    expectReleased(machine, ['#queue', { '#calls': ['#pendingReliableCalls', '#lossNotices'] }])
  }
})

// What happens to a simulated topic. Tests run each scenario with few subscribers, and long runs with many.

import { idFrames } from '../../../protocol/topics/frames.ts'
import { RELAY } from '../../../protocol/topics/gossip/types.ts'
import type { SimPeer } from './peer.ts'
import { SimTopic, type TopicSetup } from './topic.ts'

const PUBLISHER_KEYS = 10

/** Returns publisher keys that have spoken once, so that their keys are known. */
export function warmPublisherKeys(topic: SimTopic, count = PUBLISHER_KEYS): SimPeer[] {
  const { honest } = topic
  const publisherKeys = Array.from({ length: count }, () => topic.draws.pick(honest))
  for (const publisherKey of publisherKeys) topic.publish(publisherKey)
  topic.report(3_000)
  return publisherKeys
}

export function withTree(setup: TopicSetup, seconds = 20, publisherKeys = 20) {
  const topic = new SimTopic(setup)
  topic.talk(warmPublisherKeys(topic, publisherKeys), seconds)
  const objects = [...topic.relays.objects.values()].filter(
    ({ machine }) => machine.subscribers.size > 0,
  ).length
  return { ...topic.report(3_000), objects }
}

/** The edge has been away for some seconds. Before that, the topic had a message every 20 s for `usedMs`. */
export function meshOnly(setup: TopicSetup, seconds = 20, { bodyBytes = 100, usedMs = 0 } = {}) {
  const topic = new SimTopic(setup)
  const publisherKeys = warmPublisherKeys(topic, 20)
  for (let ms = 0; ms < usedMs; ms += 20_000) {
    topic.publish(publisherKeys[0] as SimPeer)
    topic.report(20_000)
  }
  topic.setEdge(false)
  topic.wheel.run(2_000)
  topic.talk(publisherKeys, seconds, { bodyBytes })
  return topic.report()
}

/** The edge dies while ten messages a second are on their way, also of publisher keys that are new. Then it returns. */
export function edgeLost(setup: TopicSetup) {
  const topic = new SimTopic(setup)
  const publisherKeys = [...warmPublisherKeys(topic, 3), topic.draws.pick(topic.honest)]
  for (let i = 0; i < 20; i++) {
    topic.publish(publisherKeys[i % (i < 8 ? 3 : 4)] as SimPeer)
    topic.wheel.run(50)
    if (i === 8) topic.setEdge(false)
    topic.wheel.run(50)
  }
  const lost = topic.report()
  const wantedBodies = shareWantingBodies(topic)
  topic.setEdge(true)
  topic.talk(publisherKeys, 30)
  topic.report(1_000)
  topic.talk(publisherKeys, 4)
  return { ...lost, wantedBodies, back: { ...topic.report(2_000), wantedBodies: shareWantingBodies(topic) } }
}

/** The sockets of some subscribers stay open and bring nothing. The publisher keys' relays work. */
export function silentRelays(setup: TopicSetup, share: number, seconds = 10) {
  const topic = new SimTopic(setup)
  const publisherKeys = warmPublisherKeys(topic)
  // Whole regions fail, so near neighbours are no help.
  const byRegion = [...topic.all].sort((a, b) => a.place.x - b.place.x)
  const silent =
    share > 0.5
      ? topic.all.filter(({ number }) => number % 100 < share * 100)
      : byRegion.slice(0, share * setup.size)
  for (const peer of silent) peer.isRelaySilent = !publisherKeys.includes(peer)
  topic.talk(publisherKeys, 1)
  const first = topic.report(4_000)
  topic.talk(publisherKeys, seconds)
  return { first, later: topic.report() }
}

/** Each second, this share of the subscribers leaves, three in ten silently. Newcomers replace them while there is an edge. */
export function churn(setup: TopicSetup, perSecond: number, seconds = 30) {
  const topic = new SimTopic(setup)
  const publisherKeys = warmPublisherKeys(topic)
  topic.wheel.every(1_000 / (perSecond * setup.size), () => {
    const peer = topic.draws.pick(topic.all)
    if (peer.hasLeft || publisherKeys.includes(peer)) return
    topic.leave(peer, topic.draws.chance(0.3))
    if (topic.relays.isUp) topic.join()
  })
  topic.talk(publisherKeys, seconds)
  const withEdge = topic.report(20_000)
  topic.setEdge(false)
  topic.talk(publisherKeys, seconds)
  return { withEdge, withoutEdge: topic.report(20_000) }
}

/** Hostile peers drop, forge, announce ids that do not exist, and flood the relay and their neighbours. */
export function hostile(setup: TopicSetup & { readonly droppers: number }, seconds = 10) {
  const topic = new SimTopic(setup)
  const publisherKeys = warmPublisherKeys(topic, 4)
  const attackers = topic.all.filter(({ traits }) => traits.isDropper)
  let isOver = false
  // Together they send three times what the topic carries.
  topic.wheel.every(10, () => {
    for (let i = 0; i < 3 && !isOver; i++) attack(topic.draws.pick(attackers), topic.draws.chance(0.02))
  })
  topic.wheel.run(3_000)
  topic.talk(publisherKeys, seconds)
  isOver = true
  return topic.report(3_000)
}

function attack(attacker: SimPeer, isForged: boolean): void {
  const { publisherKey, message } = attacker.sign()
  const introduction = attacker.object?.machine.subscribers.get(attacker)?.publisherKey
    ? []
    : [{ kind: 'publisherKey', publisherKey } as const]
  attacker.send(RELAY, [...introduction, { kind: 'message', message }])
  // The gossip machine then answers requests for the publisher key.
  attacker.give({ kind: 'checked', check: { kind: 'check', from: RELAY, publisherKey }, verdict: 'valid' })
  const spam = { kind: 'unrelayed', message: attacker.sign({ isForged }).message } as const
  const lie = idFrames('have', [attacker.sign().message.id])
  for (const to of attacker.neighbours.keys()) attacker.send(to, [spam, ...lie])
}

function shareWantingBodies({ honest }: SimTopic): number {
  return honest.filter(({ gossip }) => gossip.wantsBodies).length / honest.length
}

// Scenarios for a simulated topic. Tests run each with a few subscribers, and long runs with many.

import { idFrames } from '../../../../protocol/features/topics/frames.ts'
import { RELAY } from '../../../../protocol/features/topics/gossip/types.ts'
import type { SimPeer } from './peer.ts'
import { SimTopic, type TopicSetup } from './topic.ts'

const PUBLISHERS = 10

/** Picks publishers and lets each publish once, so that everyone knows their certificates. */
export function warmPublishers(topic: SimTopic, count = PUBLISHERS): SimPeer[] {
  const { honest } = topic
  const publishers = Array.from({ length: count }, () => topic.draws.pick(honest))
  for (const publisher of publishers) {
    topic.publish(publisher)
  }

  topic.report(3_000)
  return publishers
}

export function withTree(setup: TopicSetup, seconds = 20, publishers = 20) {
  const topic = new SimTopic(setup)
  topic.talk(warmPublishers(topic, publishers), seconds)

  const objects = [...topic.relays.objects.values()].filter(
    ({ machine }) => machine.subscribers.size > 0,
  ).length
  return { ...topic.report(3_000), objects }
}

/**
 * Publishes after the edge has been down for a few seconds. Before the outage, the topic carries a
 * message every 20 s for `usedMs`.
 */
export function meshOnly(setup: TopicSetup, seconds = 20, { bodyBytes = 100, usedMs = 0 } = {}) {
  const topic = new SimTopic(setup)
  const publishers = warmPublishers(topic, 20)

  for (let ms = 0; ms < usedMs; ms += 20_000) {
    topic.publish(publishers[0] as SimPeer)
    topic.report(20_000)
  }

  topic.setEdge(false)
  topic.wheel.run(2_000)
  topic.talk(publishers, seconds, { bodyBytes })

  return topic.report()
}

/**
 * The edge fails while ten messages per second are being published, some by a new publisher, and
 * later comes back.
 */
export function edgeLost(setup: TopicSetup) {
  const topic = new SimTopic(setup)
  const publishers = [...warmPublishers(topic, 3), topic.draws.pick(topic.honest)]

  for (let i = 0; i < 20; i++) {
    topic.publish(publishers[i % (i < 8 ? 3 : 4)] as SimPeer)
    topic.wheel.run(50)

    if (i === 8) {
      topic.setEdge(false)
    }

    topic.wheel.run(50)
  }

  const lost = topic.report()
  const wantedBodies = shareWantingBodies(topic)
  topic.setEdge(true)
  topic.talk(publishers, 30)
  topic.report(1_000)
  topic.talk(publishers, 4)

  return {
    ...lost,
    wantedBodies,
    back: { ...topic.report(2_000), wantedBodies: shareWantingBodies(topic) },
  }
}

/**
 * Makes the relay sockets of some subscribers stay open but deliver nothing. The publishers'
 * sockets keep working.
 */
export function silentRelays(setup: TopicSetup, share: number, seconds = 10) {
  const topic = new SimTopic(setup)
  const publishers = warmPublishers(topic)

  // Whole regions fail together, so nearby neighbours cannot help.
  const byRegion = [...topic.all].sort((a, b) => a.place.x - b.place.x)
  const silent =
    share > 0.5
      ? topic.all.filter(({ number }) => number % 100 < share * 100)
      : byRegion.slice(0, share * setup.size)
  for (const peer of silent) {
    peer.isRelaySilent = !publishers.includes(peer)
  }

  topic.talk(publishers, 1)
  const first = topic.report(4_000)
  topic.talk(publishers, seconds)

  return { first, later: topic.report() }
}

/**
 * Each second, the fraction `perSecond` of the subscribers leaves, and 30% of those leave without
 * notice. While the edge is up, new subscribers replace them.
 */
export function churn(setup: TopicSetup, perSecond: number, seconds = 30) {
  const topic = new SimTopic(setup)
  const publishers = warmPublishers(topic)
  topic.wheel.every(1_000 / (perSecond * setup.size), () => {
    const peer = topic.draws.pick(topic.all)
    if (peer.hasLeft || publishers.includes(peer)) {
      return
    }

    topic.leave(peer, topic.draws.chance(0.3))

    if (topic.relays.isUp) {
      topic.join()
    }
  })

  topic.talk(publishers, seconds)
  const withEdge = topic.report(20_000)
  topic.setEdge(false)
  topic.talk(publishers, seconds)

  return { withEdge, withoutEdge: topic.report(20_000) }
}

/**
 * Hostile peers drop and forge messages, announce ids that do not exist, and flood the relay and
 * their neighbours.
 */
export function hostile(setup: TopicSetup & { readonly droppers: number }, seconds = 10) {
  const topic = new SimTopic(setup)
  const publishers = warmPublishers(topic, 4)
  const attackers = topic.all.filter(({ traits }) => traits.isDropper)
  let isOver = false

  // Together, the attackers send three times the topic's rate limit.
  topic.wheel.every(10, () => {
    for (let i = 0; i < 3 && !isOver; i++) {
      attack(topic.draws.pick(attackers), topic.draws.chance(0.02))
    }
  })

  topic.wheel.run(3_000)
  topic.talk(publishers, seconds)
  isOver = true

  return topic.report(3_000)
}

function attack(attacker: SimPeer, isForged: boolean): void {
  const { certificate, message } = attacker.sign()
  const introduction = attacker.object?.machine.subscribers.get(attacker)?.certificate
    ? []
    : [{ kind: 'certificate', certificate } as const]
  attacker.send(RELAY, [...introduction, { kind: 'message', message }])

  // Pass the certificate to the attacker's gossip machine, so that the machine answers requests for
  // that certificate.
  attacker.dispatch({
    kind: 'checked',
    check: { kind: 'checkCertificate', from: RELAY, certificate },
    verdict: 'valid',
  })

  const spam = { kind: 'flood', message: attacker.sign({ isForged }).message } as const
  const lie = idFrames('have', [attacker.sign().message.id])

  for (const to of attacker.neighbours.keys()) {
    attacker.send(to, [spam, ...lie])
  }
}

function shareWantingBodies({ honest }: SimTopic): number {
  return honest.filter(({ gossip }) => gossip.wantsBodies).length / honest.length
}

// The topics workload for the whole-client simulation (test/sim/clients). Subscribers join, leave
// and publish while faults are injected. Each subscriber must receive every message exactly once,
// or be told that it may have missed some.

import type { openTopic, Topic } from '../../../client/features/topics/index.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { type Call, type Client, DEFAULT_TIMEOUT_MS, NEVER } from '../../sim/clients/application.ts'
import type { Unmet } from '../../sim/clients/contract.ts'
import type { Faults } from '../../sim/clients/faults.ts'
import type { FeatureWorkload, SimulatedFeature } from '../../sim/clients/feature.ts'
import type { Stage } from '../../sim/clients/platform/realm.ts'
import type { Random } from '../../sim/random.ts'

/** The fraction of simulated runs that use a topic. */
const SHARE = 0.2
/** The timeout that this workload passes to `openTopic`. */
const OPEN_TIMEOUT_MS = 20_000
/** A send may fail only if the network had a fault within this period before the failure. */
const PROGRESS_MS = 10_000

interface Subscriber {
  readonly client: Client
  /** Undefined while the topic is opening. */
  topic: Topic<number> | undefined
  missedAtMs: number
  readonly received: Set<number>
}

interface Publication {
  readonly from: Subscriber
  readonly call: Call
  /** The subscribers at the time when the message was sent. */
  readonly audience: readonly Subscriber[]
}

class TopicWorkload implements FeatureWorkload {
  readonly #open: typeof openTopic
  readonly #stage: Stage
  readonly #faults: Faults
  readonly #random: Random
  readonly #password: string | undefined
  readonly #subscribers = new Map<Client, Subscriber>()
  readonly #publications: Publication[] = []

  constructor(open: typeof openTopic, stage: Stage, faults: Faults, random: Random) {
    this.#open = open
    this.#stage = stage
    this.#faults = faults
    this.#random = random
    this.#password = random.chance(0.2) ? 'open sesame' : undefined
    stage.count('schedules with a topic')
  }

  connected(client: Client): void {
    const subscriber: Subscriber = { client, topic: undefined, missedAtMs: 0, received: new Set() }
    const options = {
      timeoutMs: OPEN_TIMEOUT_MS,
      // Every third subscriber relies on the edge alone.
      mesh: this.#subscribers.size % 3 !== 2,
      ...(this.#password && { password: this.#password }),
    }
    this.#subscribers.set(client, subscriber)
    client.call(
      'openTopic()',
      OPEN_TIMEOUT_MS,
      () => this.#open<number>(client.waypost as ReadyWaypost, 'news', options).ready,
      (topic) => this.#listen(subscriber, topic),
      () => this.#subscribers.delete(client),
    )
  }

  act(client: Client): void {
    const from = this.#subscribers.get(client)
    const topic = from?.topic

    if (from === undefined) {
      return this.connected(client)
    }

    if (topic === undefined) {
      return
    }

    if (this.#random.chance(0.04)) {
      this.#subscribers.delete(client)
      client.call('topic.close()', DEFAULT_TIMEOUT_MS, () => topic.close())
      return
    }

    const number = this.#publications.length
    const audience = [...this.#subscribers.values()].filter(
      (other) => other !== from && other.topic !== undefined,
    )
    const call = client.call(`publish t${number}`, DEFAULT_TIMEOUT_MS, () => topic.send(number))
    this.#publications.push({ from, call, audience })
  }

  unmet(): Unmet | undefined {
    for (const subscriber of this.#subscribers.values()) {
      if (this.#isSubscribed(subscriber) && subscriber.topic?.state !== 'online') {
        return [
          'no recovery',
          `the topic at ${subscriber.client.page.name} is ${subscriber.topic?.state}`,
        ]
      }
    }

    for (const [number, { from, call, audience }] of this.#publications.entries()) {
      const { page } = from.client
      const { error, settledAtMs, startedAtMs } = call
      if (
        error !== undefined &&
        this.#isSubscribed(from) &&
        !this.#faults.affected([page], settledAtMs - PROGRESS_MS, settledAtMs)
      ) {
        return [
          'needless failure in a topic',
          `${call.what} by ${page.name} was rejected with ${error.message}`,
        ]
      }

      if (error !== undefined || settledAtMs === NEVER) {
        continue
      }

      const loser = audience.find(
        (each) =>
          this.#isSubscribed(each) && !each.received.has(number) && each.missedAtMs < startedAtMs,
      )
      if (loser !== undefined) {
        return [
          'topic message lost silently',
          `t${number} from ${page.name} never reached ${loser.client.page.name}`,
        ]
      }
    }

    return undefined
  }

  #isSubscribed(subscriber: Subscriber): boolean {
    return subscriber.client.isRunning && this.#subscribers.get(subscriber.client) === subscriber
  }

  #listen(subscriber: Subscriber, topic: Topic<number>): void {
    const { client, received } = subscriber
    const { name } = client.page
    subscriber.topic = topic
    topic.on('message', (number, { from, via }) => {
      client.log(`receives t${number} via ${via}`)
      this.#stage.count('deliveries in topics')

      if (received.has(number)) {
        this.#stage.violation('duplicate in a topic', `t${number} arrived twice at ${name}`)
      }

      if (from.id !== this.#publications[number]?.from.client.waypost?.id) {
        this.#stage.violation('misdelivered', `t${number} has the wrong sender at ${name}`)
      }

      received.add(number)
    })

    topic.on('missed', () => {
      client.log('event missed in the topic')
      this.#stage.count('events: missed in a topic')
      subscriber.missedAtMs = client.nowMs

      const pages = [...client.observer.clients.values()].map(({ page }) => page)
      if (!this.#faults.affected(pages, 0)) {
        this.#stage.violation('needless missed in a topic', `at ${name}, without any fault`)
      }
    })

    topic.on('state', (state, error) => client.log(`the topic is ${state} ${error?.message ?? ''}`))
  }
}

export const feature: SimulatedFeature = {
  entries: ['test/features/topics/client-simulation.edge.ts', 'client/features/topics/index.ts'],
  begin: (product, stage, faults, random) =>
    random.chance(SHARE)
      ? new TopicWorkload(
          (product as { openTopic: typeof openTopic }).openTopic,
          stage,
          faults,
          random,
        )
      : undefined,
}

// Tests a subscriber's *neighbours* (the subscribers to which it has direct links) from time to
// time, by requesting a message that it already has. While the topic's Durable Object delivers
// every message, we need nothing from our neighbours. Without these probes, we would discover one
// that drops messages only during an outage.
//
// This class only sends the requests. `Wants` (wants.ts) waits for the answers, and rates each
// neighbour by whether it delivered in time.

import type { Random } from '../../core/base/machine-interface.ts'
import { NEVER } from '../../core/base/units.ts'
import type { TopicMessage } from '../message.ts'
import type { GossipSettings } from './limits.ts'
import type { Neighbour } from './neighbour.ts'
import type { MessageStore } from './store.ts'
import type { Wants } from './wants.ts'

/** The size of the largest message that a probe requests. */
const PROBE_BYTES_MAX = 4_096
/** How long a probe waits after its message has arrived, so that the neighbours have it too. */
const PROBE_DELAY_MS = 5_000
/** A neighbour is probed only if its link is older than this. */
const LINK_AGE_MIN_MS = 2 * PROBE_DELAY_MS

interface Ports {
  readonly settings: GossipSettings
  readonly random: Random
  readonly neighbours: ReadonlyMap<string, Neighbour>
  readonly store: MessageStore
  readonly wants: Wants
}

export class Prober {
  readonly #ports: Ports
  /** The message that we are going to request, and when. */
  #planned: { readonly id: string; readonly atMs: number } | undefined
  /** No probe is planned before this time. The first suitable message after it is used. */
  #pausedUntilMs = NEVER

  constructor(ports: Ports) {
    this.#ports = ports
  }

  get wakeAtMs(): number {
    return this.#planned?.atMs ?? NEVER
  }

  /** The first probe has a random delay, so that the subscribers do not all probe at once. */
  start(nowMs: number): void {
    const { random, settings } = this.#ports
    this.#pausedUntilMs = nowMs + random() * settings.probeMs
  }

  /** Called with a verified message. Plans a probe for it, if it suits and the pause is over. */
  consider(message: TopicMessage, nowMs: number): void {
    const isSuitable = message.isReliable && message.bytes.length <= PROBE_BYTES_MAX
    if (nowMs < this.#pausedUntilMs || !isSuitable) {
      return
    }

    // The message is cached so that the replies can be compared with it.
    this.#ports.store.cache(message)
    this.#planned = { id: message.id, atMs: nowMs + PROBE_DELAY_MS }
    this.#pausedUntilMs = nowMs + this.#ports.settings.probeMs
  }

  /** Requests the message from each forwarding neighbour that has been linked for long enough. */
  wake(nowMs: number): void {
    const planned = this.#planned
    if (planned === undefined || nowMs < planned.atMs) {
      return
    }

    for (const [neighbourId, { isForwarder, linkedAtMs }] of this.#ports.neighbours) {
      const isLinkOldEnough = nowMs > linkedAtMs + LINK_AGE_MIN_MS
      if (isForwarder && isLinkOldEnough) {
        this.#ports.wants.request(neighbourId, [planned.id], nowMs)
      }
    }

    this.#planned = undefined
  }
}

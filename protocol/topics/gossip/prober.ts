// Tests a subscriber's *neighbours* (the subscribers to which it has direct links) from time to
// time, by requesting a message that it already has. While the topic's Durable Object delivers
// every message, we need nothing from our neighbours. Without these probes, we would discover one
// that drops messages only during an outage.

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
  /** The first suitable message after this time is used for the next probe. */
  #nextAtMs = NEVER

  constructor(ports: Ports) {
    this.#ports = ports
  }

  get wakeAtMs(): number {
    return this.#planned?.atMs ?? NEVER
  }

  /** The first probe has a random delay, so that the subscribers do not all probe at once. */
  start(nowMs: number): void {
    const { random, settings } = this.#ports
    this.#nextAtMs = nowMs + random() * settings.probeMs
  }

  /**
   * Schedules a probe with this verified message, if one is due. Peers that do not forward messages
   * also probe, because their few neighbours may all be dropping messages.
   */
  consider(message: TopicMessage, nowMs: number): void {
    const isSuitable = message.isReliable && message.bytes.length <= PROBE_BYTES_MAX
    if (nowMs < this.#nextAtMs || !isSuitable) {
      return
    }

    // The message is cached so that the replies can be compared with it.
    this.#ports.store.cache(message)
    this.#planned = { id: message.id, atMs: nowMs + PROBE_DELAY_MS }
    this.#nextAtMs = nowMs + this.#ports.settings.probeMs
  }

  /** Requests the message from each forwarding neighbour that has been linked for long enough. */
  wake(nowMs: number): void {
    const planned = this.#planned
    if (planned === undefined || nowMs < planned.atMs) {
      return
    }

    for (const [neighbour, { isForwarder, linkedAtMs }] of this.#ports.neighbours) {
      if (isForwarder && linkedAtMs + LINK_AGE_MIN_MS < nowMs) {
        this.#ports.wants.request(neighbour, [planned.id], nowMs)
      }
    }

    this.#planned = undefined
  }
}

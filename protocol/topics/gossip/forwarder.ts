// Passes a topic's messages on to our neighbours, the subscribers to which we have direct links.
//
// Most neighbours already get every message from a *relay*, a Durable Object that distributes the
// topic. So we usually just announce the message's id, in a batch called a *heartbeat*, and they
// request what they have missed. We push the whole message instead:
// - to a neighbour that has asked for whole messages (`wantsBodies`);
// - to all neighbours, if the message is *flooded*, because the relay might not have received it.

import type { Random } from '../../core/base/machine-interface.ts'
import { NEVER } from '../../core/base/units.ts'
import { idFrames } from '../frames.ts'
import type { TopicMessage } from '../message.ts'
import type { GossipSettings } from './limits.ts'
import type { Neighbour } from './neighbour.ts'
import type { MessageStore } from './store.ts'
import type { Emit } from './types.ts'

interface Ports {
  readonly settings: GossipSettings
  readonly random: Random
  readonly neighbours: ReadonlyMap<string, Neighbour>
  readonly store: MessageStore
  readonly emit: Emit
}

interface ForwardOptions {
  readonly isFlooded: boolean
  /** True if a neighbour delivered the message before our relay did. */
  readonly isRepair: boolean
}

export class Forwarder {
  #wakeAtMs = NEVER
  readonly #ports: Ports
  /** The ids for the next heartbeat, each with the neighbours that already have the message. */
  #unannounced: { readonly id: string; readonly holders: readonly string[] }[] = []

  constructor(ports: Ports) {
    this.#ports = ports
  }

  /** When the next heartbeat is due. */
  get wakeAtMs(): number {
    return this.#wakeAtMs
  }

  /** Pushes or announces a verified message to every neighbour except the one that it came from. */
  forward(
    from: string,
    message: TopicMessage,
    { isFlooded, isRepair }: ForwardOptions,
    nowMs: number,
  ): void {
    const { neighbours, store, emit } = this.#ports
    const kind = isFlooded ? 'flood' : 'message'

    const holders = [from]
    for (const [to, { wantsBodies }] of neighbours) {
      const needsBody = wantsBodies || isFlooded
      if (to === from || !needsBody) {
        continue
      }

      holders.push(to)
      emit({ kind: 'send', to, frames: [{ kind, message }] })
    }

    // Only reliable messages are announced, and cached for the neighbours that then request them.
    if (!message.isReliable) {
      return
    }

    store.cache(message)
    this.#unannounced.push({ id: message.id, holders })

    if (isRepair) {
      // Our relay missed the message, and our neighbours' relays may have too. Announce it at once.
      this.#wakeAtMs = nowMs
    } else {
      this.#scheduleHeartbeat(nowMs)
    }
  }

  /** Schedules a heartbeat after a random delay, unless one is already scheduled. */
  #scheduleHeartbeat(nowMs: number): void {
    const { settings, random } = this.#ports
    const delayMs = random() * settings.heartbeatMs

    if (this.#wakeAtMs === NEVER) {
      this.#wakeAtMs = nowMs + delayMs
    }
  }

  /** Caches one of our own messages, and sends it to all neighbours in a frame of this kind. */
  pushOwnToAll(message: TopicMessage, kind: 'message' | 'flood'): void {
    const { neighbours, store, emit } = this.#ports
    if (message.isReliable) {
      store.cache(message)
    }

    for (const to of neighbours.keys()) {
      emit({ kind: 'send', to, frames: [{ kind, message }] })
    }
  }

  /**
   * Caches one of our own messages, and pushes it to the neighbours that want full messages. Does
   * nothing if the message is unreliable, or is already cached because it was pushed before.
   */
  pushOwnWhereWanted(message: TopicMessage): void {
    const { neighbours, store, emit } = this.#ports
    if (!message.isReliable) {
      return
    }

    const isNew = store.cache(message)
    if (!isNew) {
      return
    }

    for (const [to, { wantsBodies }] of neighbours) {
      if (wantsBodies) {
        emit({ kind: 'send', to, frames: [{ kind: 'message', message }] })
      }
    }
  }

  /** Sends the heartbeat if it is due. */
  wake(nowMs: number): void {
    if (nowMs < this.#wakeAtMs) {
      return
    }

    const unannounced = this.#unannounced
    this.#unannounced = []
    this.#wakeAtMs = NEVER

    for (const to of this.#ports.neighbours.keys()) {
      const ids: string[] = []
      for (const { id, holders } of unannounced) {
        if (!holders.includes(to)) {
          ids.push(id)
        }
      }

      if (ids.length > 0) {
        this.#ports.emit({ kind: 'send', to, frames: idFrames('have', ids) })
      }
    }
  }
}

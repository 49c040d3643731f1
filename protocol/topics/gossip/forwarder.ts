// Offers the messages that a subscriber has received to its *neighbours*, the subscribers to which
// it has direct links. Most neighbours get every message from the *relay* (the Durable Object that
// distributes the topic), so they are only told its id, in a batch called a *heartbeat*. The whole
// message is pushed to neighbours that have asked for that (`wantsBodies`), and to all of them if
// it is *unrelayed*, which means that the relay might not have received it.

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
  readonly isUnrelayed: boolean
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
    { isUnrelayed, isRepair }: ForwardOptions,
    nowMs: number,
  ): void {
    const { settings, random, neighbours, store, emit } = this.#ports

    const holders = [from]
    for (const [to, { wantsBodies }] of neighbours) {
      const needsBody = wantsBodies || isUnrelayed
      if (to === from || !needsBody) {
        continue
      }

      holders.push(to)
      emit({ kind: 'send', to, frames: [{ kind: isUnrelayed ? 'unrelayed' : 'message', message }] })
    }

    // Only reliable messages are announced, and cached for the neighbours that then request them.
    if (!message.isReliable) {
      return
    }

    store.cache(message)
    this.#unannounced.push({ id: message.id, holders })

    // If our relay missed the message, our neighbours' relays may have too, so we announce the
    // message without waiting for the heartbeat.
    const delayMs = isRepair ? 0 : random() * settings.heartbeatMs
    const isHeartbeatScheduled = this.#wakeAtMs !== NEVER
    if (isRepair || !isHeartbeatScheduled) {
      this.#wakeAtMs = nowMs + delayMs
    }
  }

  /** Caches one of our own messages, and sends it to all neighbours in a frame of this kind. */
  pushOwnToAll(message: TopicMessage, kind: 'message' | 'unrelayed'): void {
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
   * nothing if the message has been pushed before.
   */
  pushOwnWhereWanted(message: TopicMessage): void {
    const { neighbours, store, emit } = this.#ports
    const isNew = message.isReliable && store.cache(message)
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

// Decides what a subscriber asks of its *neighbours*, the subscribers to which it has direct links.
// While the *relay* (the Durable Object that distributes the topic) delivers every message, they
// only announce ids. If the relay disconnects or loses a message, we ask them to push full
// messages, until the relay has worked for `stableMs` again.

import { NEVER } from '../../core/base/units.ts'
import type { TopicFrame } from '../frames.ts'
import type { GossipSettings } from './limits.ts'
import type { Neighbour } from './neighbour.ts'
import type { Emit } from './types.ts'

interface Ports {
  readonly settings: GossipSettings
  readonly neighbours: ReadonlyMap<string, Neighbour>
  readonly emit: Emit
  isRelayConnected(): boolean
}

export class Mode {
  readonly #ports: Ports
  #wantsBodies = false
  #isForwarder = true
  /** When the relay will have worked for long enough that we can stop asking for full messages. */
  #stableAtMs = NEVER
  /**
   * Messages that a neighbour delivered first, each with the deadline for the relay to deliver it
   * too. The entries are ordered by deadline.
   */
  readonly #relayDeadlines = new Map<string, number>()

  constructor(ports: Ports) {
    this.#ports = ports
  }

  /** True while we ask our neighbours to push full messages. */
  get wantsBodies(): boolean {
    return this.#wantsBodies
  }

  /** False on a device that does not forward messages for others, such as a phone. */
  get isForwarder(): boolean {
    return this.#isForwarder
  }

  get wakeAtMs(): number {
    const [firstDeadlineMs = NEVER] = this.#relayDeadlines.values()
    return Math.min(firstDeadlineMs, this.#stableAtMs)
  }

  /**
   * Returns the frame that tells a neighbour our mode: `hello` on a new link, and `mode` after a
   * change.
   */
  toFrame(kind: 'hello' | 'mode'): TopicFrame {
    return { kind, wantsBodies: this.#wantsBodies, isForwarder: this.#isForwarder }
  }

  onRelayLost(): void {
    this.#stableAtMs = NEVER
    this.#setWantsBodies({ wantsBodies: true })
  }

  onRelayReconnected(nowMs: number): void {
    this.#stableAtMs = nowMs + this.#ports.settings.stableMs
  }

  /** Gives the relay `gapMs` to deliver a message that a neighbour has delivered first. */
  expectFromRelay(id: string, nowMs: number): void {
    this.#relayDeadlines.set(id, nowMs + this.#ports.settings.gapMs)
  }

  onRelayDelivered(id: string): void {
    this.#relayDeadlines.delete(id)
  }

  wake(nowMs: number): void {
    for (const [id, deadlineMs] of this.#relayDeadlines) {
      if (deadlineMs > nowMs) {
        break
      }

      // The relay has lost this message.
      this.#relayDeadlines.delete(id)

      if (this.#ports.isRelayConnected()) {
        this.#stableAtMs = nowMs + this.#ports.settings.stableMs
      }

      this.#setWantsBodies({ wantsBodies: true })
    }

    if (nowMs >= this.#stableAtMs) {
      this.#stableAtMs = NEVER
      this.#setWantsBodies({ wantsBodies: false })
    }
  }

  setForwarding({ isForwarder }: { readonly isForwarder: boolean }): void {
    if (isForwarder !== this.#isForwarder) {
      this.#isForwarder = isForwarder
      this.#tellNeighbours()
    }
  }

  #setWantsBodies({ wantsBodies }: { readonly wantsBodies: boolean }): void {
    if (wantsBodies !== this.#wantsBodies) {
      this.#wantsBodies = wantsBodies
      this.#tellNeighbours()
    }
  }

  #tellNeighbours(): void {
    for (const to of this.#ports.neighbours.keys()) {
      this.#ports.emit({ kind: 'send', to, frames: [this.toFrame('mode')] })
    }
  }
}

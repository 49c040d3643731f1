// Two link machines, with carriers that can lose, repeat and reorder packets, and can close and
// reopen. Nothing is sealed. Virtual time jumps from one event to the next.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import * as t from '../../../protocol/core/base/formats/basic-codecs.ts'
import type { PathName } from '../../../protocol/core/base/traffic.ts'
import { NEVER } from '../../../protocol/core/base/units.ts'
import { PACKET, type Part } from '../../../protocol/core/link/frames.ts'
import {
  LINK_QUEUE_MESSAGES_MAX,
  LINK_TTL_MS,
  PACKET_BYTES_MAX,
} from '../../../protocol/core/link/limits.ts'
import {
  type LinkEffect,
  type LinkInput,
  LinkMachine,
  Received,
} from '../../../protocol/core/link/machine.ts'
import { World as Clock } from '../../sim/simulator.ts'

export const PATHS = ['relay', 'direct'] as const
const SETTINGS = { queueMessagesMax: LINK_QUEUE_MESSAGES_MAX, messageTtlMs: LINK_TTL_MS }

export interface PathConditions {
  readonly delayMs: number
  readonly jitterMs: number
  /** The probabilities that a packet is lost, and that it is duplicated. */
  readonly loss: number
  readonly repeat: number
  /** Each side's uplink. It drops a packet that would wait longer than `queueMs`. */
  readonly uplink?: { readonly bytesPerMs: number; readonly queueMs: number }
}

export const GOOD_PATH: PathConditions = { delayMs: 20, jitterMs: 0, loss: 0, repeat: 0 }

export type Delivery = Extract<LinkEffect, { kind: 'deliver' }>

/** One end of the link: its machine, and a record of what the machine has done. */
export class Side {
  received = new Received()
  machine = this.createMachine()
  readonly inputs: LinkInput[] = []
  readonly datagrams: Uint8Array[] = []
  readonly drops: DropReason[] = []
  readonly overdue: LinkEffect[] = []
  /** Called for each part that this side transmits. */
  onPart: ((part: Part, via: PathName, connection: number) => void) | undefined
  /** The receiving application. It must pass each message to `World.accepts`, or to its inputs. */
  onDelivery: (delivery: Delivery) => void = () => {}
  /** When the uplink will have sent everything in its queue. */
  uplinkFreeAtMs = 0

  createMachine(): LinkMachine {
    return new LinkMachine({ settings: SETTINGS, received: this.received, isHeld: () => false })
  }
}

export class World {
  readonly a = new Side()
  readonly b = new Side()
  readonly up: Record<PathName, boolean> = { relay: false, direct: false }
  conditions: Record<PathName, PathConditions> = { relay: GOOD_PATH, direct: GOOD_PATH }
  readonly #random: () => number
  readonly #clock = new Clock(0)
  /** How often each carrier has broken. A packet that was sent before a break is lost. */
  readonly #breaks: Record<PathName, number> = { relay: 0, direct: 0 }

  constructor(random: () => number = () => 0.5) {
    this.#random = random
    this.#start(this.a)
    this.#start(this.b)
  }

  get nowMs(): number {
    return this.#clock.nowMs
  }

  opens(path: PathName): void {
    this.#setCarrier(path, true)
  }

  /** Closes the carrier, and discards the packets that are in flight on it. */
  breaks(path: PathName): void {
    this.#breaks[path]++
    this.#setCarrier(path, false)
  }

  /** Ends one side's link and starts another. After a reload, that one remembers nothing. */
  replacesLink(side: Side, { isReload = false } = {}): void {
    this.dispatch(side, { kind: 'close' })
    this.after(1) // A link numbers its fragments from the time.

    side.received = isReload ? new Received() : side.received
    side.machine = side.createMachine()
    this.#start(side)
  }

  accepts(side: Side, { sequence, number, data }: Delivery): void {
    this.dispatch(side, { kind: 'verdict', sequence, number, rejection: undefined })
    this.dispatch(side, { kind: 'read', sequence, bytes: data.length })
  }

  /** Handles an input as the host does: then those that its effects cause, and then a flush. */
  dispatch(side: Side, input: LinkInput): void {
    const { inputs } = side
    if (inputs.push(input) > 1) {
      return
    }

    for (let next = inputs[0]; next !== undefined; next = inputs[0]) {
      for (const effect of side.machine.receive(next, this.nowMs)) {
        this.#perform(side, effect)
      }

      inputs.shift()
      if (inputs.length === 0 && next.kind !== 'flush') {
        inputs.push({ kind: 'flush' })
      }
    }
  }

  /** Advances the time, delivering packets and waking the machines as they become due. */
  after(ms: number): void {
    const untilMs = this.nowMs + ms
    const wakeAtMs = ({ machine }: Side) => machine.wakeAtMs ?? NEVER

    while (true) {
      const side = wakeAtMs(this.a) <= wakeAtMs(this.b) ? this.a : this.b

      // Packets that arrive before the next wake-up are delivered first.
      if (this.#clock.step(Math.min(untilMs, Math.max(this.nowMs, wakeAtMs(side))))) {
        continue
      }

      if (wakeAtMs(side) > untilMs) {
        return
      }

      this.dispatch(side, { kind: 'wake' })
      if (!(wakeAtMs(side) > this.nowMs)) {
        throw new Error(`the link wants to be woken again at ${wakeAtMs(side)}`)
      }
    }
  }

  #start(side: Side): void {
    this.dispatch(side, { kind: 'keys', canSeal: true, canOpen: true, wasLacking: false })

    for (const path of PATHS) {
      this.#reportCarrier(side, path)
    }
  }

  #setCarrier(path: PathName, isUp: boolean): void {
    if (this.up[path] !== isUp) {
      this.up[path] = isUp
      this.#reportCarrier(this.a, path)
      this.#reportCarrier(this.b, path)
    }
  }

  #reportCarrier(side: Side, path: PathName): void {
    const isOpen = this.up[path]
    const relay = { windowBytes: isOpen ? NEVER : undefined, mayHaveLost: true }

    this.dispatch(side, path === 'relay' ? { kind: path, ...relay } : { kind: path, isOpen })
  }

  #perform(side: Side, effect: LinkEffect): void {
    if (effect.kind === 'transmit') {
      this.#transmit(side, effect.via, effect.connection, effect.packet)
    } else if (effect.kind === 'deliver') {
      side.onDelivery(effect)
    } else if (effect.kind === 'deliverDatagram') {
      side.datagrams.push(effect.data)
    } else if (effect.kind === 'drop') {
      side.drops.push(effect.reason)
    } else if (effect.kind === 'overdue') {
      side.overdue.push(effect)
    }
  }

  #transmit(from: Side, via: PathName, connection: number, bytes: Uint8Array): void {
    if (bytes.length > PACKET_BYTES_MAX || !this.up[via]) {
      throw new Error(`the ${via} carrier cannot take a packet of ${bytes.length} bytes now`)
    }

    for (const part of from.onPart ? t.decode(PACKET, bytes) : []) {
      from.onPart?.(part, via, connection)
    }

    const { delayMs, jitterMs, loss, repeat, uplink } = this.conditions[via]

    let uplinkMs = 0
    if (uplink !== undefined) {
      const waitMs = Math.max(0, from.uplinkFreeAtMs - this.nowMs)
      if (waitMs > uplink.queueMs) {
        return
      }

      uplinkMs = waitMs + bytes.length / uplink.bytesPerMs
      from.uplinkFreeAtMs = this.nowMs + uplinkMs
    }

    // The packet is always sent once, and sometimes a second time.
    for (const chance of [1, repeat]) {
      if (this.#random() >= chance || this.#random() < loss) {
        continue
      }

      const breaks = this.#breaks[via]
      this.#clock.after(uplinkMs + delayMs + this.#random() * jitterMs, () => {
        if (breaks === this.#breaks[via]) {
          this.dispatch(from === this.a ? this.b : this.a, { kind: 'packet', via, bytes })
        }
      })
    }
  }
}

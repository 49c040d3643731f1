// Simulates two links whose paths can lose, duplicate and reorder frames, and can close and reopen.
// Every effect is checked. Virtual time jumps from one event to the next.

import { concat } from '../../../protocol/core/base/bytes.ts'
import type { DropReason } from '../../../protocol/core/base/drops.ts'
import type { Priority } from '../../../protocol/core/base/priority-queue.ts'
import type { PathName } from '../../../protocol/core/base/traffic.ts'
import type { Repeater } from '../../../protocol/core/link/datagrams.ts'
import { LINK_WINDOW_BYTES } from '../../../protocol/core/link/limits.ts'
import {
  type LinkEffect,
  type LinkInput,
  LinkMachine,
} from '../../../protocol/core/link/machine.ts'
import { PathMonitor } from '../../../protocol/core/link/path-monitor.ts'
import { RELAY_CENTS } from '../../../protocol/core/webrtc/paths/limits.ts'
import { decode, encode, type Lane, type LinkFrame } from '../../../protocol/core/wire/frames.ts'
import { World as Clock } from '../../sim/simulator.ts'

/** Maximum number of wake-ups at the same instant. Exceeding it is treated as an endless loop. */
const WAKES_AT_ONCE_MAX = 4

export interface PathConditions {
  readonly delayMs: number
  readonly jitterMs: number
  /** The probability that a frame is lost. */
  readonly loss: number
  /** The probability that a frame is duplicated. */
  readonly repeat: number
  /** Each side's uplink. It drops a frame that would wait longer than `queueMs`. */
  readonly uplink?: { readonly bytesPerMs: number; readonly queueMs: number }
}

export const GOOD_PATH: PathConditions = { delayMs: 20, jitterMs: 0, loss: 0, repeat: 0 }

export interface Delivered {
  readonly lane: Lane
  readonly text: string
  readonly via: PathName
}

export interface UpperProtocol {
  readonly lane: Lane
  deliver(data: Uint8Array): void
  settled(effect: Extract<LinkEffect, { readonly kind: 'settled' }>): void
}

/** One end of the link: its machine, and a record of everything that the machine has done. */
export class Side {
  machine: LinkMachine
  monitor: PathMonitor | undefined
  readonly delivered: Delivered[] = []
  readonly datagrams: string[] = []
  readonly outcomes = new Map<number, string>()
  readonly pathsTaken: (PathName | undefined)[] = []
  readonly sent: LinkFrame[] = []
  readonly inputs: LinkInput[] = []
  readonly drops: DropReason[] = []
  readonly direct: string[] = []
  /** How often the link has reported that the peer does not answer. */
  unanswered = 0
  /**
   * The messages that the application has not consumed yet. It is undefined if the application
   * consumes each one immediately.
   */
  holding: { lane: Lane; bytes: number }[] | undefined
  /** An optional protocol that runs on top of this link and receives all messages on one lane. */
  upper: UpperProtocol | undefined
  /** When the uplink will have sent everything in its queue. */
  uplinkFreeAtMs = 0
  #wakes = 0
  #wokenAtMs = 0

  constructor(epoch: number) {
    this.machine = new LinkMachine(epoch)
  }

  /** Simulates a page reload, which replaces the machine but keeps the recorded messages. */
  restarts(epoch: number): void {
    this.machine = new LinkMachine(epoch)
  }

  texts(lane: Lane): string[] {
    return this.delivered.filter((message) => message.lane === lane).map(({ text }) => text)
  }

  countWake(nowMs: number): void {
    this.#wakes = nowMs === this.#wokenAtMs ? this.#wakes + 1 : 1
    this.#wokenAtMs = nowMs

    if (this.#wakes > WAKES_AT_ONCE_MAX) {
      throw new Error(`the link was woken ${this.#wakes} times at ${nowMs}`)
    }
  }
}

export class World {
  readonly a = new Side(100)
  readonly b = new Side(200)
  readonly up: Record<PathName, boolean> = { relay: false, direct: false }
  conditions: Record<PathName, PathConditions> = { relay: GOOD_PATH, direct: GOOD_PATH }
  cents: Record<PathName, number> = { direct: 0, relay: RELAY_CENTS }
  readonly settings: { redundancy?: 'auto' | 'off'; repeater?: () => Repeater } = {}
  /** Called for each frame before it is sent. Return false to drop the frame. */
  passes: (from: Side, frame: LinkFrame, path: PathName) => boolean = () => true
  readonly #random: () => number
  readonly #clock = new Clock(0)
  /** How often each path has broken. A frame that was sent before a break is lost. */
  readonly #breaks: Record<PathName, number> = { relay: 0, direct: 0 }
  #sendIds = 0

  constructor(random: () => number = () => 0.5) {
    this.#random = random
  }

  get nowMs(): number {
    return this.#clock.nowMs
  }

  other(side: Side): Side {
    return side === this.a ? this.b : this.a
  }

  opens(path: PathName): void {
    if (this.up[path]) {
      return
    }

    this.up[path] = true

    for (const side of [this.a, this.b]) {
      if (path === 'relay') {
        this.dispatch(side, { kind: 'pathUp', path })
      } else {
        side.monitor = new PathMonitor(() => this.cents, this.settings)
        this.dispatch(side, { kind: 'pathUp', path, monitor: side.monitor })
      }
    }
  }

  /** Closes the path and discards the frames that are in flight on it. */
  breaks(path: PathName): void {
    if (!this.up[path]) {
      return
    }

    this.up[path] = false
    this.#breaks[path]++

    for (const side of [this.a, this.b]) {
      this.dispatch(side, { kind: 'pathDown', path })
    }
  }

  sends(
    from: Side,
    text: string,
    options: { lane?: Lane; ttlMs?: number; bytes?: number; priority?: Priority } = {},
  ): number {
    const sendId = ++this.#sendIds
    const { lane = 'messages', ttlMs = 300_000, bytes = 0, priority = 'normal' } = options
    const data = new TextEncoder().encode(text.padEnd(bytes, '.'))
    this.dispatch(from, {
      kind: 'send',
      sendId,
      lane,
      data,
      priority,
      deadlineMs: this.nowMs + ttlMs,
    })

    return sendId
  }

  /**
   * Processes an input as a host would, queueing any inputs that its effects cause until all those
   * effects are done.
   */
  dispatch(side: Side, input: LinkInput): void {
    side.inputs.push(input)

    if (side.inputs.length > 1) {
      return
    }

    for (let next = side.inputs[0]; next !== undefined; next = side.inputs[0]) {
      for (const effect of side.machine.receive(next, this.nowMs)) {
        this.#perform(side, effect)
      }

      side.inputs.shift()
    }
  }

  /** Advances the time, delivering frames and waking the machines as they become due. */
  after(ms: number): void {
    const untilMs = this.nowMs + ms

    while (true) {
      const wakeAtMs = Math.min(
        this.a.machine.wakeAtMs ?? Number.POSITIVE_INFINITY,
        this.b.machine.wakeAtMs ?? Number.POSITIVE_INFINITY,
      )
      if (Number.isNaN(wakeAtMs)) {
        throw new Error('wakeAtMs is NaN')
      }

      // Frames that arrive before the next wake-up are delivered first.
      const stepUntilMs = Math.min(untilMs, Math.max(this.nowMs, wakeAtMs))
      if (this.#clock.step(stepUntilMs)) {
        continue
      }

      if (wakeAtMs > untilMs) {
        return
      }

      this.#wake()
    }
  }

  consumesAll(side: Side): void {
    const held = side.holding?.splice(0) ?? []
    for (const { lane, bytes } of held) {
      this.dispatch(side, { kind: 'consumed', lane, bytes })
    }
  }

  #wake(): void {
    for (const side of [this.a, this.b]) {
      const { wakeAtMs } = side.machine
      if (wakeAtMs === undefined || wakeAtMs > this.nowMs) {
        continue
      }

      side.countWake(this.nowMs)
      this.dispatch(side, { kind: 'wake' })
    }
  }

  #perform(side: Side, effect: LinkEffect): void {
    switch (effect.kind) {
      case 'transmit':
        return this.#transmit(side, effect.path, concat(effect.frame))

      case 'deliver': {
        const { lane, data, via } = effect
        if (side.upper?.lane === lane) {
          side.upper.deliver(data)
          return this.dispatch(side, { kind: 'consumed', lane, bytes: data.length })
        }

        const text = new TextDecoder().decode(data).replace(/\.+$/, '')
        side.delivered.push({ lane, text, via })

        if (side.holding !== undefined) {
          side.holding.push({ lane, bytes: data.length })
        } else {
          this.dispatch(side, { kind: 'consumed', lane, bytes: data.length })
        }

        return
      }

      case 'deliverDatagram':
        side.datagrams.push(new TextDecoder().decode(effect.data))
        return

      case 'settled':
        if (effect.sendId < 0) {
          return side.upper?.settled(effect)
        }

        if (side.outcomes.has(effect.sendId)) {
          throw new Error(`${effect.sendId} was settled twice`)
        }

        side.outcomes.set(effect.sendId, effect.outcome)
        return

      case 'pathChanged':
        side.pathsTaken.push(effect.path)
        return

      case 'directSilent':
      case 'directResponsive':
        side.direct.push(effect.kind)
        return

      case 'unanswered':
        side.unanswered++
        return

      case 'drop':
        side.drops.push(effect.reason)
        return
    }
  }

  #transmit(from: Side, path: PathName, bytes: Uint8Array): void {
    const frame = decode(bytes) as LinkFrame
    from.sent.push(frame)

    if (from.machine.bytesInFlight > 4 * LINK_WINDOW_BYTES) {
      throw new Error('more bytes are in flight than the windows of four lanes allow')
    }

    if (!this.up[path] || !this.passes(from, frame, path)) {
      return
    }

    const { delayMs, jitterMs, loss, repeat, uplink } = this.conditions[path]

    let uplinkMs = 0
    if (uplink !== undefined) {
      const waitMs = Math.max(0, from.uplinkFreeAtMs - this.nowMs)
      if (waitMs > uplink.queueMs) {
        return
      }

      uplinkMs = waitMs + bytes.length / uplink.bytesPerMs
      from.uplinkFreeAtMs = this.nowMs + uplinkMs
    }

    // The frame is always sent once, and sometimes a second time.
    for (const chance of [1, repeat]) {
      if (this.#random() >= chance || this.#random() < loss) {
        continue
      }

      const breaks = this.#breaks[path]
      const copy = encode(frame)
      this.#clock.after(uplinkMs + delayMs + this.#random() * jitterMs, () => {
        if (breaks === this.#breaks[path]) {
          this.dispatch(this.other(from), { kind: 'frame', path, bytes: copy })
        }
      })
    }
  }
}

/** A small seeded random number generator, so that a failed run can be repeated. */
export function seeded(seed: number): () => number {
  let state = seed >>> 0
  return () => {
    state = (state + 0x6d2b79f5) >>> 0
    let mixed = Math.imul(state ^ (state >>> 15), state | 1)
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61)

    return ((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32
  }
}

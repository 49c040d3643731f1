// Simulates streams over two links, with losses, path switches and restarts. A ledger tracks all
// streams, and the simulation throws if a byte is lost, repeated or out of order, or if a side
// buffers more than one window.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import type { Outcome } from '../../../protocol/core/link/outgoing-sequence.ts'
import {
  LANE_UNACKNOWLEDGED_BYTES_MAX,
  STREAMS_MESSAGE_BYTES_MAX,
} from '../../../protocol/core/streams/limits.ts'
import {
  type StreamFailure,
  type StreamsEffect,
  type StreamsInput,
  StreamsMachine,
} from '../../../protocol/core/streams/machine.ts'
import { STREAM_WINDOW_BYTES_MAX } from '../../../protocol/core/streams/stream.ts'
import { PATHS, type Side, World } from '../link/simulation.ts'

/**
 * Returns the byte at this position of a stream. A shift, a gap or a repetition shows up as a wrong
 * byte.
 */
export function byteAt(salt: number, offset: number): number {
  return (Math.imul(offset, 31) + (offset >> 8) * 7 + salt) & 255
}

/** One direction ("half") of a stream, written by one side and read by the other. */
export interface Half {
  readonly salt: number
  written: number
  received: number
  read: number
  ended: boolean
  sawEnd: boolean
  acknowledged: boolean
  /** True once the side that did not open the stream has learned of it. */
  known: boolean
  writerFailure: StreamFailure | undefined
  readerFailure: StreamFailure | undefined
}

/** A stream as one side sees it. */
export interface TrackedStream {
  readonly key: string
  readonly label: string
  /** The session of the peer that the stream belongs to. */
  readonly generation: number
  /** The half that this end writes, and the other half. */
  readonly out: Half
  readonly in: Half
  readonly drained: { count: number }
}

/** One side's streams machine, and the application that uses it. */
export class StreamsPeer {
  readonly name: string
  readonly side: Side
  machine: StreamsMachine
  readonly known = new Map<number, TrackedStream>()
  readonly drops: DropReason[] = []
  readonly sizes: number[] = []
  reading = true
  refusing = false
  readonly #world: StreamsWorld
  readonly #inputs: StreamsInput[] = []
  /** Counts this side's sessions. A reload starts a new one. */
  generation = 0
  readonly #even: boolean
  #unsettled = new Map<number, number>()

  constructor(world: StreamsWorld, name: string, side: Side, even: boolean) {
    this.#world = world
    this.name = name
    this.side = side
    this.#even = even
    this.machine = this.#createMachine()

    side.onDelivery = (delivery) => {
      this.dispatch({ kind: 'message', message: delivery.data })
      world.world.accepts(side, delivery)
    }
  }

  /**
   * Simulates a page reload, after which the page knows no streams and both directions of all its
   * streams have failed.
   */
  restarts(): void {
    for (const { out, in: half } of this.known.values()) {
      out.writerFailure ??= { why: 'lost' }
      half.readerFailure ??= { why: 'lost' }
    }

    this.known.clear()
    this.#unsettled.clear()
    this.machine = this.#createMachine()
  }

  #createMachine(): StreamsMachine {
    this.generation++
    const instance = this.generation * 2 + (this.#even ? 0 : 1)
    return new StreamsMachine({ instance, usesEvenIds: this.#even })
  }

  opens(label = 'a label'): number | undefined {
    const id = this.machine.reserveStreamId()
    if (id === undefined) {
      return undefined
    }

    this.known.set(id, this.#world.register(this, id, label))
    this.dispatch({ kind: 'open', stream: id, label })
    return id
  }

  writes(id: number, bytes: number): void {
    const known = this.known.get(id)
    if (known === undefined || known.out.ended || known.out.writerFailure !== undefined) {
      return
    }

    const { out } = known
    const data = new Uint8Array(bytes)
    for (let i = 0; i < bytes; i++) {
      data[i] = byteAt(out.salt, out.written + i)
    }

    out.written += bytes
    this.dispatch({ kind: 'write', stream: id, bytes: data })
  }

  ends(id: number): void {
    const out = this.known.get(id)?.out
    if (out === undefined || out.writerFailure !== undefined) {
      return
    }

    out.ended = true
    this.dispatch({ kind: 'end', stream: id })
  }

  resets(id: number, code = 7): void {
    const out = this.known.get(id)?.out
    if (out === undefined || out.writerFailure !== undefined) {
      return
    }

    out.writerFailure = { why: 'reset', code }
    this.dispatch({ kind: 'reset', stream: id, code })
  }

  stops(id: number, code = 8): void {
    const half = this.known.get(id)?.in
    if (half === undefined || half.readerFailure !== undefined) {
      return
    }

    half.readerFailure = { why: 'stop', code }
    this.dispatch({ kind: 'stop', stream: id, code })
  }

  reads(id: number, bytesMax = Number.POSITIVE_INFINITY): void {
    const half = this.known.get(id)?.in
    if (half === undefined || half.readerFailure !== undefined) {
      return
    }

    const bytes = Math.min(bytesMax, half.received - half.read)
    if (bytes === 0) {
      return
    }

    half.read += bytes
    this.dispatch({ kind: 'read', stream: id, bytes })
  }

  dispatch(input: StreamsInput): void {
    this.#inputs.push(input)

    if (this.#inputs.length > 1) {
      return
    }

    for (let next = this.#inputs[0]; next !== undefined; next = this.#inputs[0]) {
      for (const effect of this.machine.receive(next, this.#world.world.nowMs)) {
        this.#perform(effect)
      }

      this.#inputs.shift()
    }
  }

  #perform(effect: StreamsEffect): void {
    switch (effect.kind) {
      case 'send': {
        const { sendId, message: data } = effect
        this.sizes.push(data.length)
        this.#unsettled.set(sendId, data.length)

        const unsettled = [...this.#unsettled.values()].reduce((sum, bytes) => sum + bytes, 0)
        if (unsettled > LANE_UNACKNOWLEDGED_BYTES_MAX + STREAMS_MESSAGE_BYTES_MAX) {
          throw new Error(`${unsettled} bytes unsettled`)
        }

        const settle = (outcome: Outcome) => {
          this.#unsettled.delete(sendId)
          if (outcome === 'direct' || outcome === 'relay') {
            this.dispatch({ kind: 'settled', sendId, via: outcome })
          }
        }

        const message = { lane: 'streams', data, priority: 'normal', settle } as const
        return this.#world.world.dispatch(this.side, { kind: 'send', message })
      }

      case 'opened':
        if (this.#isOfCurrentSession(effect.stream)) {
          throw new Error(`${effect.stream} was opened twice`)
        }

        if (this.refusing) {
          return this.dispatch({ kind: 'refuse', stream: effect.stream, reason: 'unwanted' })
        }

        this.known.set(effect.stream, this.#world.mirror(this, effect.stream, effect.label))
        return this.dispatch({ kind: 'accept', stream: effect.stream })

      case 'accepted':
        return

      // test/sim/clients has extra connections. Here, the peer declines them.
      case 'connect':
      case 'disconnect':
        return this.dispatch({ kind: 'connection', connection: effect.connection, event: 'closed' })

      case 'drop':
        this.drops.push(effect.reason)
        return

      default:
        return this.#checkEffect(effect)
    }
  }

  /**
   * Returns true if the stream belongs to the current session of the peer. A reloaded peer reuses
   * stream ids.
   */
  #isOfCurrentSession(id: number): boolean {
    const known = this.known.get(id)
    return known?.generation === this.#world.other(this).generation
  }

  #checkEffect(effect: Extract<StreamsEffect, { readonly stream: number }>): void {
    const known = this.known.get(effect.stream)
    if (known === undefined) {
      throw new Error(`${effect.kind} for unknown stream ${effect.stream}`)
    }

    const { out, in: half } = known
    switch (effect.kind) {
      case 'data': {
        if (half.sawEnd || half.readerFailure !== undefined) {
          throw new Error('data after the end')
        }

        for (const byte of effect.bytes) {
          if (byte !== byteAt(half.salt, half.received)) {
            throw new Error(`byte ${half.received} has the wrong value`)
          }

          half.received++
        }

        if (half.received > half.written) {
          throw new Error('received more bytes than were written')
        }

        if (half.received - half.read > STREAM_WINDOW_BYTES_MAX) {
          throw new Error('the unread bytes exceed the window')
        }

        if (this.reading) {
          this.reads(effect.stream)
        }

        return
      }

      case 'ended':
        if (half.sawEnd || half.readerFailure) {
          throw new Error('the stream ended twice')
        }

        if (!half.ended || half.received !== half.written) {
          throw new Error('the stream ended prematurely')
        }

        half.sawEnd = true
        return

      case 'acknowledged':
        if (out.acknowledged || !out.ended) {
          throw new Error('the end was acknowledged twice, or before it was sent')
        }

        if (out.writerFailure !== undefined) {
          throw new Error('a failed stream was acknowledged')
        }

        if (!out.sawEnd) {
          throw new Error('acknowledged, but the reader does not have everything')
        }

        out.acknowledged = true
        return

      case 'drained':
        known.drained.count++
        return

      case 'failed':
        if (effect.half !== 'receiving' && !out.acknowledged) {
          out.writerFailure ??= effect.failure
        }

        if (effect.half !== 'sending' && !half.sawEnd) {
          half.readerFailure ??= effect.failure
        }

        return

      default:
        throw new Error(`unexpected effect ${effect.kind}`)
    }
  }
}

export class StreamsWorld {
  readonly world: World
  readonly a: StreamsPeer
  readonly b: StreamsPeer
  /**
   * Every stream that was ever opened, with both directions. The direction that the opener writes
   * comes first.
   */
  readonly ledger = new Map<string, { label: string; halves: [Half, Half] }>()
  #opened = 0

  constructor(random?: () => number) {
    this.world = new World(random)
    this.a = new StreamsPeer(this, 'a', this.world.a, true)
    this.b = new StreamsPeer(this, 'b', this.world.b, false)
  }

  other(peer: StreamsPeer): StreamsPeer {
    return peer === this.a ? this.b : this.a
  }

  /** Reloads one page, so both sides get a new link. */
  reloads(): void {
    const up = PATHS.filter((path) => this.world.up[path])
    for (const path of up) {
      this.world.breaks(path)
    }

    for (const peer of [this.a, this.b]) {
      this.world.replacesLink(peer.side, { isReload: true })
      peer.restarts()
    }

    for (const path of up) {
      this.world.opens(path)
    }
  }

  /**
   * Makes both sides abandon the link, and makes `peer` also delete it. After reconnecting,
   * `peer` has a new link, which the other side does not know.
   */
  forgets(peer: StreamsPeer): void {
    this.abandons(peer)
    this.abandons(this.other(peer))

    const up = PATHS.filter((path) => this.world.up[path])
    for (const path of up) {
      this.world.breaks(path)
    }

    this.world.replacesLink(peer.side, { isReload: true })
    peer.restarts()

    for (const path of up) {
      this.world.opens(path)
    }
  }

  abandons(peer: StreamsPeer): void {
    this.world.replacesLink(peer.side)
    peer.dispatch({ kind: 'abandoned' })
  }

  register(opener: StreamsPeer, id: number, label: string): TrackedStream {
    const key = `${opener.name} ${id} ${++this.#opened}`
    const half = (salt: number): Half => ({
      salt,
      written: 0,
      received: 0,
      read: 0,
      ended: false,
      sawEnd: false,
      acknowledged: false,
      known: false,
      writerFailure: undefined,
      readerFailure: undefined,
    })

    const halves: [Half, Half] = [half(this.#opened * 3), half(this.#opened * 3 + 1)]
    this.ledger.set(key, { label, halves })
    return {
      key,
      label,
      generation: this.other(opener).generation,
      out: halves[0],
      in: halves[1],
      drained: { count: 0 },
    }
  }

  /** Returns the same stream, as the other side sees it. */
  mirror(receiver: StreamsPeer, id: number, label: string): TrackedStream {
    const theirs = this.other(receiver).known.get(id)
    if (theirs === undefined || theirs.label !== label) {
      throw new Error(`unexpected stream ${id} '${label}'`)
    }

    const { generation } = this.other(receiver)
    theirs.in.known = true
    theirs.out.known = true

    return {
      key: theirs.key,
      label,
      generation,
      out: theirs.in,
      in: theirs.out,
      drained: { count: 0 },
    }
  }
}

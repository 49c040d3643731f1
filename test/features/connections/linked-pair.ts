// Two link machines with path monitors, joined by a relay and a direct carrier in virtual time.

import type { PathName } from '../../../protocol/core/base/traffic.ts'
import { NEVER } from '../../../protocol/core/base/units.ts'
import { LINK_TTL_MS, LINK_WINDOW_BYTES } from '../../../protocol/core/link/limits.ts'
import {
  type LinkEffect,
  type LinkInput,
  LinkMachine,
  Received,
} from '../../../protocol/core/link/machine.ts'
import { RELAY_CENTS } from '../../../protocol/core/webrtc/paths/limits.ts'
import { PathMonitor } from '../../../protocol/features/connections/paths/path-monitor.ts'

type Transmission = Extract<LinkEffect, { kind: 'transmit' }>

export class LinkedPair {
  readonly a = this.#createMachine()
  readonly b = this.#createMachine()
  nowMs = 1_000
  roundTripMs: Record<PathName, number>
  directBytesPerMs = Number.POSITIVE_INFINITY
  repeatsDatagrams = false
  passes: (transmission: Transmission, from: LinkMachine) => boolean = () => true
  /** The paths by which messages have reached `b`, and the number of its datagrams. */
  readonly delivered: PathName[] = []
  datagrams = 0

  readonly #cents: Record<PathName, number>
  #inFlight: { atMs: number; to: LinkMachine; via: PathName; bytes: Uint8Array }[] = []

  constructor(direct: number, relay: number, cents = { direct: 0, relay: RELAY_CENTS }) {
    this.roundTripMs = { direct, relay }
    this.#cents = cents

    for (const end of [this.a, this.b]) {
      this.dispatch(end, { kind: 'keys', canSeal: true, canOpen: true, wasLacking: false })
      this.dispatch(end, { kind: 'relay', windowBytes: LINK_WINDOW_BYTES, mayHaveLost: false })
      this.dispatch(end, { kind: 'direct', isOpen: true })
    }

    this.wait(4_000)
  }

  send(bytes = 10, priority: 'normal' | 'critical' = 'normal'): void {
    const data = new Uint8Array(bytes)
    this.dispatch(this.a, {
      kind: 'send',
      message: { lane: 'messages', data, priority, settle() {} },
    })
  }

  /** `a` sends ten messages a second. Returns the paths that it has used. */
  chat(ms: number): (PathName | undefined)[] {
    const paths = new Set<PathName | undefined>()
    for (let elapsedMs = 0; elapsedMs < ms; elapsedMs += 100) {
      this.send()
      this.wait(100)
      paths.add(this.a.via)
    }

    return [...paths]
  }

  wait(ms: number): void {
    const untilMs = this.nowMs + ms

    for (let atMs = this.#nextEventAtMs; atMs <= untilMs; atMs = this.#nextEventAtMs) {
      this.nowMs = Math.max(this.nowMs, atMs)

      const arriving = this.#inFlight.filter((packet) => packet.atMs <= this.nowMs)
      this.#inFlight = this.#inFlight.filter((packet) => packet.atMs > this.nowMs)
      for (const { to, via, bytes } of arriving) {
        this.dispatch(to, { kind: 'packet', via, bytes })
      }

      for (const end of [this.a, this.b]) {
        this.dispatch(end, { kind: 'wake' })
      }
    }

    this.nowMs = untilMs
  }

  dispatch(end: LinkMachine, input: LinkInput): void {
    const effects = [input, { kind: 'flush' } as const].flatMap((each) =>
      end.receive(each, this.nowMs),
    )

    for (const effect of effects) {
      if (effect.kind === 'transmit') {
        this.#transmit(effect, end)
      } else if (effect.kind === 'deliverDatagram') {
        this.datagrams++
      } else if (effect.kind === 'deliver') {
        const { sequence, number, data, via } = effect
        this.delivered.push(via)
        this.dispatch(end, { kind: 'verdict', sequence, number, rejection: undefined })
        this.dispatch(end, { kind: 'read', sequence, bytes: data.length })
      }
    }
  }

  /** A carrier keeps its order, so a delayed packet holds up those behind it. */
  #transmit(transmission: Transmission, from: LinkMachine): void {
    const { via, packet: bytes } = transmission
    const to = from === this.a ? this.b : this.a

    if (this.passes(transmission, from)) {
      const ahead = this.#inFlight.findLast((packet) => packet.to === to && packet.via === via)
      const sendingMs = via === 'direct' ? Math.floor(bytes.length / this.directBytesPerMs) : 0
      const atMs = Math.max(ahead?.atMs ?? 0, this.nowMs + this.roundTripMs[via] / 2) + sendingMs
      this.#inFlight.push({ atMs, to, via, bytes })
    }
  }

  get #nextEventAtMs(): number {
    const arrivals = this.#inFlight.map(({ atMs }) => atMs)
    return Math.min(this.a.wakeAtMs ?? NEVER, this.b.wakeAtMs ?? NEVER, ...arrivals)
  }

  #createMachine(): LinkMachine {
    const options = { prices: () => this.#cents, repeatsDatagrams: () => this.repeatsDatagrams }

    return new LinkMachine({
      settings: { queueMessagesMax: 10_000, messageTtlMs: LINK_TTL_MS },
      received: new Received(),
      isHeld: () => false,
      observe: (direct) => new PathMonitor(direct, options),
    })
  }
}

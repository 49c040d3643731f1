// While a client carries its sockets in tunnels, this decides when it probes for a way back by
// opening a test WebSocket, and how many tunnels it keeps. See docs/decisions/0008-transports.md.

import { backoffMs } from '../../base/backoff.ts'
import type { Machine } from '../../base/machine-interface.ts'
import { TUNNEL_SOCKETS_MAX } from './events.ts'

/** The backoff between probes. It starts low, because the cause may be just a short fault. */
const PROBE_BASE_MS = 1_000
const PROBE_MAX_MS = 60_000
/**
 * A browser has only six HTTP/1.1 connections to a host, and each tunnel occupies one. A client
 * exceeds this number of tunnels only if all of them are at least half full.
 */
const TUNNELS_SOFT_MAX = 2

export type ProbeInput =
  | { readonly kind: 'tunnelStarted' }
  /** Data has arrived on a tunnel, which its heartbeats ensure every few seconds. */
  | { readonly kind: 'tunnelData' }
  | { readonly kind: 'probed'; readonly gotThrough: boolean }
  /** Every machine accepts this input from its timer, although this one never sets a timer. */
  | { readonly kind: 'wake' }

/** `restore` switches back to WebSockets, and is the last effect. */
export type ProbeEffect = { readonly kind: 'probe' | 'restore' }

export class ProbeMachine implements Machine<ProbeInput, ProbeEffect> {
  /** The tunnels' heartbeats drive the probes, so a client without a tunnel has no timer. */
  readonly wakeAtMs = undefined
  #state: 'blocked' | 'probing' | 'restored' = 'blocked'
  #failures = 0
  #nextProbeAtMs = 0

  get isRestored(): boolean {
    return this.#state === 'restored'
  }

  receive(input: ProbeInput, nowMs: number): readonly ProbeEffect[] {
    if (input.kind === 'probed') {
      return input.gotThrough ? this.#restore() : this.#backOff(nowMs)
    }

    // A new tunnel skips the backoff. The previous one may have broken because the device has moved
    // to another network, in which WebSockets work.
    const isDue = input.kind === 'tunnelStarted' || nowMs >= this.#nextProbeAtMs
    if (this.#state !== 'blocked' || !isDue) {
      return []
    }

    this.#state = 'probing'
    return [{ kind: 'probe' }]
  }

  #restore(): readonly ProbeEffect[] {
    this.#state = 'restored'
    return [{ kind: 'restore' }]
  }

  #backOff(nowMs: number): readonly ProbeEffect[] {
    this.#state = 'blocked'
    this.#nextProbeAtMs = nowMs + backoffMs(this.#failures++, PROBE_BASE_MS, PROBE_MAX_MS)
    return []
  }
}

/**
 * Returns the tunnel to close before another one starts, if there are too many: the one with the
 * fewest sockets, provided that it is less than half full.
 */
export function findTunnelToClose<Tunnel extends { readonly size: number }>(
  tunnels: readonly Tunnel[],
): Tunnel | undefined {
  const [smallest] = [...tunnels].sort((one, other) => one.size - other.size)
  if (smallest === undefined || tunnels.length < TUNNELS_SOFT_MAX) {
    return undefined
  }

  return smallest.size < TUNNEL_SOCKETS_MAX / 2 ? smallest : undefined
}

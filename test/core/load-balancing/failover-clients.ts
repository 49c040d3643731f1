// Simulates many clients with two edges, the first of which fails for a while. Each client runs the
// real failover machine (protocol/core/failover/). Measures how quickly the clients fail over and
// return, and the peak arrivals per second.

import {
  type FailoverEffect,
  type FailoverInput,
  FailoverMachine,
} from '../../../protocol/core/failover/machine.ts'
import { MachineHost } from '../../sim/machine-host.ts'
import { Random } from '../../sim/random.ts'
import { START_TIME_MS, World } from '../../sim/simulator.ts'

export interface FailoverSetup {
  readonly clients: number
  readonly seed: number
  readonly outageMs: number
  /** Number of networks that the clients belong to. */
  readonly networks: number
}

export interface FailoverOutcome {
  /** Percentiles of the time from the first edge's failure until a client uses the second edge. */
  readonly movedMs: { readonly p50: number; readonly p99: number; readonly last: number }
  /** Percentiles of the time from the first edge's recovery until a client uses it again. */
  readonly returnedMs: { readonly p50: number; readonly p99: number; readonly last: number }
  /** Peak per-second counts of clients failing over, clients returning, and health checks. */
  readonly busiestSecond: {
    readonly moving: number
    readonly returning: number
    readonly healthChecks: number
  }
  /**
   * Time between the first and the last client of one network returning to the first edge. Holds
   * the median and maximum over all networks.
   */
  readonly apartMs: { readonly p50: number; readonly max: number }
}

/**
 * Time at which the first edge fails. Clients return at fixed clock times, so this value affects
 * how their returns are spread.
 */
const FAILURE_MS = START_TIME_MS + 1_000_000
/**
 * Mean delay until a client notices its broken socket (NOTICE_MS), and until a health check
 * completes (ANSWER_MS).
 */
const NOTICE_MS = 200
const ANSWER_MS = 150

export function simulateFailover({
  clients,
  seed,
  outageMs,
  networks,
}: FailoverSetup): FailoverOutcome {
  const random = new Random(`herd ${seed}`)
  const backMs = FAILURE_MS + outageMs
  const world = new World(seed)
  const [moved, returned]: [Float64Array, Float64Array] = [
    new Float64Array(clients),
    new Float64Array(clients),
  ]
  const healthChecks = new Map<number, number>()
  const hosts = Array.from({ length: clients }, (_, i) => {
    const own = random.fork(i)
    const phaseMs = ((i % networks) * 7_919) % 20_000
    const machine = new FailoverMachine({
      edges: [false, false].map((isDiscovered) => ({ isDiscovered })),
      random: () => own.unit(),
      phaseMs,
    })

    return new MachineHost<FailoverInput, FailoverEffect>(world, `client ${i}`, machine, (effect) =>
      perform(i, effect),
    )
  })

  const perform = (client: number, effect: FailoverEffect) => {
    const { nowMs } = world
    if (effect.kind === 'use') {
      ;(effect.edge === 0 ? returned : moved)[client] = nowMs
    } else {
      if (effect.edge === 0) {
        count(healthChecks, nowMs)
      }

      const atMs = nowMs + ANSWER_MS * (0.5 + random.unit())
      const answered = effect.edge === 1 || atMs < FAILURE_MS || atMs >= backMs
      world.at(atMs, () => hosts[client]?.dispatch({ kind: 'tested', edge: effect.edge, answered }))
    }
  }

  world.runs(FAILURE_MS - 1_000 - world.nowMs)

  for (const host of hosts) {
    host.dispatch({ kind: 'socketAccepted', edge: 0 })
    world.at(FAILURE_MS + random.exponential(NOTICE_MS), () =>
      host.dispatch({ kind: 'socketLost', edge: 0 }),
    )
  }

  world.runs(backMs + 600_000 - world.nowMs)
  return {
    movedMs: spreadOf(moved, FAILURE_MS),
    returnedMs: spreadOf(returned, backMs),
    busiestSecond: {
      moving: busiest(moved),
      returning: busiest(returned),
      healthChecks: Math.max(...healthChecks.values()),
    },
    apartMs: apart(returned, networks),
  }
}

function count(seconds: Map<number, number>, atMs: number): void {
  const second = Math.floor(atMs / 1_000)
  seconds.set(second, (seconds.get(second) ?? 0) + 1)
}

function busiest(times: Float64Array): number {
  const seconds = new Map<number, number>()
  for (const atMs of times) {
    count(seconds, atMs)
  }

  return Math.max(...seconds.values())
}

function spreadOf(times: Float64Array, fromMs: number) {
  const sorted = times.toSorted()
  const at = (share: number) =>
    Math.round(
      (sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * share))] ?? 0) - fromMs,
    )

  return { p50: at(0.5), p99: at(0.99), last: at(1) }
}

function apart(times: Float64Array, networks: number) {
  const [first, last] = [new Map<number, number>(), new Map<number, number>()]
  for (const [client, atMs] of times.entries()) {
    const network = client % networks
    first.set(network, Math.min(first.get(network) ?? Number.POSITIVE_INFINITY, atMs))
    last.set(network, Math.max(last.get(network) ?? 0, atMs))
  }

  const gaps = [...last].map(([network, atMs]) => Math.round(atMs - (first.get(network) ?? 0)))
  gaps.sort((one, other) => one - other)
  return { p50: gaps[gaps.length >> 1] ?? 0, max: gaps.at(-1) ?? 0 }
}

// Simulates bulk streams and one bandwidth machine behind a bottleneck link with an unlimited
// buffer.

import { Bandwidth } from '../../../../protocol/features/connections/bandwidth/machine.ts'
import type { BandwidthInput } from '../../../../protocol/features/connections/bandwidth/types.ts'
import { DEFAULTS } from '../../../../protocol/features/connections/settings.ts'
import { Random } from '../../../sim/random.ts'
import { START_TIME_MS, World } from '../../../sim/simulator.ts'

export interface Bottleneck {
  /** The capacity of the link that is available to the streams at a given time, in kbit/s. */
  readonly kbps: (nowMs: number) => number
  readonly roundTripMs: number
  /**
   * The mean of a random delay that is not caused by queueing, such as that of a busy page or a
   * radio link.
   */
  readonly noiseMs: number
  readonly peers?: number
}

const RUN_MS = 60_000

/** Returns the fraction of the link's capacity that the streams used, and the queueing delay. */
export function sendThrough({ kbps, roundTripMs, noiseMs, peers = 1 }: Bottleneck) {
  const random = new Random('bottleneck')
  const machine = new Bandwidth({
    settings: DEFAULTS,
    isLive: () => true,
    getRoundTripMs: () => roundTripMs,
  })

  const world = new World('bottleneck')
  const due: BandwidthInput[] = []
  const at = (ms: number, input: BandwidthInput) =>
    world.at(START_TIME_MS + ms, () => due.push(input))
  const write = (ticket: number) =>
    ({
      kind: 'stream',
      ticket,
      peer: `${ticket}`,
      bytes: 65_536,
      share: 'bulk',
      priority: 'normal',
    }) as const

  for (let peer = 0; peer < peers; peer++) {
    at(0, write(peer))
  }

  const queuesMs: number[] = []
  let [queuedBits, usedBits, possibleBits] = [0, 0, 0]

  // The link drains continuously, so the simulation advances one millisecond at a time.
  for (world.runs(0); world.passedMs < RUN_MS; world.runs(1)) {
    const nowMs = world.passedMs
    const inputs = due.splice(0)

    if ((machine.wakeAtMs ?? RUN_MS) <= nowMs) {
      inputs.push({ kind: 'wake' })
    }

    const queueMs = queuedBits / kbps(nowMs)
    for (const effect of inputs.flatMap((input) => machine.receive(input, nowMs))) {
      if (effect.kind === 'grant') {
        queuedBits += effect.bytes * 8
        at(nowMs + 1, write(effect.ticket))
      } else if (effect.kind === 'sendProbe') {
        const noise = -Math.log(1 - random.below(1_000) / 1_000) * noiseMs
        at(Math.ceil(nowMs + roundTripMs + queueMs + noise), {
          kind: 'probeSettled',
          peer: effect.peer,
        })
      }
    }

    const sentBits = Math.min(queuedBits, kbps(nowMs))
    queuedBits -= sentBits
    usedBits += sentBits
    possibleBits += kbps(nowMs)
    queuesMs.push(queueMs)
  }

  queuesMs.sort((a, b) => a - b)
  return {
    use: usedBits / possibleBits,
    p95Ms: queuesMs[RUN_MS * 0.95] as number,
    maxMs: queuesMs.at(-1) as number,
  }
}

// Simulated averaging scenarios. Tests run them at a small scale, and long runs and benchmarks at
// full size.

import { SKIP_COORDINATOR_MS } from '../../../protocol/features/compute/averaging/skipped-coordinators.ts'
import { Random } from '../../sim/random.ts'
import { expectReleased } from '../../support/released.ts'
import { AveragingWorld, type Compress, hashOf, type Node, type Outcome } from './world.ts'

export function randomVector(random: Random, length: number): Float32Array<ArrayBuffer> {
  const vector = new Float32Array(length)
  for (let i = 0; i < length; i++) {
    vector[i] = random.unit() + random.unit() - 1
  }

  return vector
}

export const distinct = (outcomes: readonly Outcome[]) =>
  new Set(outcomes.map(({ vector }) => hashOf(vector))).size

/**
 * Makes nodes call `average` at their own pace while frames are lost and nodes crash, go silent or
 * join. After every 50 rounds the faults stop, and a minute later all nodes must hold exactly the
 * same average.
 */
export function withLosses(
  seed: number,
  rounds: number,
): { faults: string[]; killed: number; lost: number } {
  const result = { faults: [] as string[], killed: 0, lost: 0 }
  for (let part = 0; part < rounds / 50; part++) {
    const random = new Random(`${seed} ${part}`)
    const compress = ([false, 'int8', 'top'] as const)[part % 3]!
    const size = part % 10 === 4 ? 19 : 2 + random.below(9)
    const sim = new AveragingWorld(size, compress, `${seed} ${part}`)
    const length = 1 + random.below(200)
    let isCalm = false
    let isOver = false
    const loop = (node: Node, last: ArrayLike<number>) => {
      if (isOver) {
        return
      }

      const next = randomVector(random, length).map((value, i) => value + (last[i] ?? 0))
      sim.world.after(isCalm ? 1_500 : random.exponential(100), () =>
        sim.average(node, next, (outcome) => loop(node, outcome?.vector ?? last)),
      )
      node.tamper = (frame) => {
        if (isCalm || !random.chance((compress === false ? 0.05 : 0.5) / size ** 2)) {
          return frame
        }

        result.lost++
        return undefined
      }
    }

    for (const node of sim.all) {
      loop(node, [])
    }

    const latest = () =>
      Math.max(...sim.all.map(({ outcomes }) => outcomes.at(-1)?.roundNumber ?? 0))
    const runs = (count: number) => {
      const end = latest() + count
      sim.world.runsUntil(`at round ${end}`, () => latest() >= end, 3_600_000)
    }

    for (let step = 0; step < 10; step++) {
      runs(5)
      sim.world.runs(random.below(500))

      if (random.chance(0.5)) {
        continue
      }

      sim.kill(random.pick(sim.all), random.chance(0.5) ? 100 : 30_000)
      result.killed++
      loop(sim.add(), [])
    }

    isCalm = true
    sim.world.runs(SKIP_COORDINATOR_MS)
    runs(4)

    const roundNumber = latest() - 1
    const last = sim.all.flatMap(
      ({ outcomes }) => outcomes.findLast((outcome) => outcome.roundNumber === roundNumber) ?? [],
    )
    if (last.length !== size || distinct(last) !== 1) {
      result.faults.push(
        `part ${part} (${compress}): ${last.length} of ${size} nodes ended with ${distinct(last)} averages`,
      )
    }

    isOver = true
    expectIdle(sim)
  }

  return result
}

/** Lets the last calls finish. After that, no node may hold a timer, a call or a gathering. */
function expectIdle(sim: AveragingWorld): void {
  sim.world.runs(120_000)
  for (const { machine } of sim.all) {
    expectReleased(machine, [
      'wakeAtMs',
      { '#coordinator': ['#gatherings'], '#series.*': ['#call'] },
    ])
  }
}

/**
 * Returns the simulated duration of the second round. If `killedAfterMs` is given, one node dies at
 * that time.
 */
export function roundMs(
  size: number,
  compress: Compress,
  length: number,
  seed: number,
  killedAfterMs?: number,
): number {
  const sim = new AveragingWorld(size, compress, seed)
  const vector = randomVector(new Random(seed), length)
  sim.round(() => vector)

  if (killedAfterMs !== undefined) {
    sim.world.after(killedAfterMs, () => sim.kill(sim.all[seed % size]!))
  }

  return Math.max(...sim.round(() => vector).map(({ durationMs }) => durationMs))
}

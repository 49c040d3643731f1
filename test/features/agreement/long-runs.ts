// Runs agreements at sizes that would take too long for `npm test`.

import { Random } from '../../sim/random.ts'
import type { LongRun, LongRuns } from '../../support/long-run.ts'
import * as months from './months.ts'
import { attacked, type Counts, type Setup, undisturbed } from './simulation/scenarios.ts'

/**
 * Each entry holds a number of members and the fraction of all decisions to run at that size. A
 * fifth of the members are hostile.
 */
const SIZES = [
  [60, 0.0005],
  [20, 0.0045],
  [10, 0.035],
  [5, 0.96],
] as const
const SLICES = 100

const cpuSeconds = () => Math.round((process.cpuUsage().user + process.cpuUsage().system) / 1e6)

/**
 * Runs every agreement size in a series of slices, and prints the running totals after each slice.
 */
const safety: LongRun = {
  size: 1_000_000,
  run(size, { seed, print }) {
    const sums: Record<string, Partial<Counts>> = {}
    const total = (name: keyof Counts) =>
      Object.values(sums).reduce((sum, each) => sum + (each[name] ?? 0), 0)

    for (let slice = 1; slice <= SLICES; slice++) {
      for (const [members, share] of SIZES) {
        const decisions = Math.ceil((size * share) / SLICES)
        const { p50, p99, ...counts } = attacked({
          members,
          hostile: members / 5,
          decisions,
          seed: `${seed}/${slice}`,
        })

        const sum = sums[`${members} members`] ?? {}
        for (const name of Object.keys(counts) as (keyof Counts)[]) {
          sum[name] = (sum[name] ?? 0) + counts[name]
        }

        sums[`${members} members`] = sum
      }

      print(
        `${total('decided')} decided, ${total('forks')} forks, ${total('undecided')} undecided, ${cpuSeconds()} s of CPU`,
      )
    }

    const counts = Object.entries(sums).map(([name, sum]) => [name, JSON.stringify(sum)])
    const [doubles, wrong] = [total('forks'), total('wrongStates')]
    const faults = [
      ...(doubles === 0 ? [] : [`${doubles} decisions have two conflicting certificates`]),
      ...(wrong === 0 ? [] : [`a state or an outcome was wrong ${wrong} times`]),
    ]

    return { faults, counts: Object.fromEntries(counts) }
  },
}

/**
 * Runs attacks of 15 s each, without any other faults. If `forks` is true, conflicting certificates
 * must appear, and if it is false, they must not. If it is undefined, both outcomes pass.
 */
function attacks(size: number, setup: Omit<Setup, 'decisions' | 'seed'>, forks?: boolean): LongRun {
  return {
    size,
    run(decisions, { seed, isBrief }) {
      const counts = attacked({
        tactics: ['split'],
        hasFaults: false,
        attackMs: 15_000,
        ...setup,
        decisions,
        seed,
      })

      // An attack succeeds only sometimes, so a few of them may cause no fork.
      const isWrong = counts.forks > 0 ? forks === false : forks === true && !isBrief
      return {
        faults: isWrong ? [`${counts.forks} decisions have two conflicting certificates`] : [],
        counts: { ...counts },
      }
    },
  }
}

function speed(size: number, members: number): LongRun {
  return {
    size,
    run(decisions, { seed }) {
      const counts = undisturbed({ members, decisions, seed })
      return {
        faults:
          counts.p50 <= 1_000 && counts.p99 <= 3_000 ? [] : ['p50 is above 1 s, or p99 above 3 s'],
        counts,
      }
    },
  }
}

/**
 * Adds real signatures to simulated decisions, and checks the resulting proofs. Each proof must be
 * rejected after each of ten random bit flips. For the first proof, a bit is flipped in every
 * eighth byte instead.
 */
const verifiers: LongRun = {
  size: 200,
  async run(size, { seed, isBrief }) {
    const { simulatedProofs, verdictOn, withChangedBit } = await import('./signed-history.ts')
    const random = new Random(seed)
    const counts = { proofs: 0, changed: 0, wrong: 0 }

    for (const [members, share] of [
      [4, 0.8],
      [16, 0.15],
      [64, 0.05],
    ] as const) {
      for (const { proof, id } of await simulatedProofs(members, Math.ceil(size * share), seed)) {
        const bytes =
          counts.proofs++ === 0 && !isBrief
            ? [...proof.keys()].filter((at) => at % 8 === 0)
            : Array.from({ length: 10 }, () => random.below(proof.length))

        if ((await verdictOn(proof, id)) !== 'valid') {
          counts.wrong++
        }

        for (const byte of bytes) {
          if (
            (await verdictOn(withChangedBit(proof, byte * 8 + random.below(8)), id)) !== 'invalid'
          ) {
            counts.wrong++
          }
        }

        counts.changed += bytes.length
      }
    }

    return { faults: counts.wrong === 0 ? [] : [`${counts.wrong} verdicts are wrong`], counts }
  },
}

export const runs: LongRuns = {
  safety,
  verifiers,
  months: months.machines,
  'months-of-clients': months.clients,
  /** The size is the number of members. */
  'real-edge': {
    size: 64,
    run: async (size, options) => (await import('./real-edge.ts')).onRealEdge(size, options),
  },
  'below-third-of-64': attacks(100, { members: 64, hostile: 21 }, false),
  'third-of-64': attacks(100, { members: 64, hostile: 22 }, true),
  'fifth-disagrees': attacks(50, { members: 60, hostile: 12, tactics: ['disagree'] }, false),
  'speed-4': speed(1_000, 4),
  'speed-16': speed(1_000, 16),
  'speed-64': speed(300, 64),
}

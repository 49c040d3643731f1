// Runs topics at sizes that would take too long for `npm test`.

import type { LongRun, LongRuns } from '../../support/long-run.ts'
import {
  churn,
  edgeLost,
  hostile,
  meshOnly,
  silentRelays,
  withTree,
} from './simulation/scenarios.ts'
import type { TopicSetup } from './simulation/topic.ts'

type Goals = Readonly<Record<string, boolean>>

/** `goals` returns, for each named goal, whether the result meets it. */
function simulated<Result extends object>(
  size: number,
  scenario: (setup: TopicSetup) => Result,
  goals: (result: Result, size: number, cpuSeconds: number) => Goals,
): LongRun {
  return {
    size,
    run(size, { seed }) {
      const before = process.cpuUsage()
      const result = scenario({ size, seed })
      const { user, system } = process.cpuUsage(before)
      const cpuSeconds = Math.round((user + system) / 1e6)
      const missed = Object.entries(goals(result, size, cpuSeconds)).filter(([, isMet]) => !isMet)
      const counts = Object.entries({ ...result, cpuSeconds }).map(([name, value]) => [
        name,
        JSON.stringify(value),
      ])

      return {
        faults: missed.map(([goal]) => `missed the goal: ${goal}`),
        counts: Object.fromEntries(counts),
      }
    },
  }
}

interface Counts {
  readonly expected: number
  readonly missed: number
  readonly doubled: number
}

const complete = (...all: readonly Counts[]): Goals => ({
  '99.99 % delivered': all.every(({ missed, expected }) => missed <= expected / 10_000),
  'nothing delivered twice': all.every(({ doubled }) => doubled === 0),
})

const silent = (share: number) =>
  simulated(
    10_000,
    (setup) => silentRelays({ ...setup, droppers: 0.2 }, share),
    ({ first, later }) => ({ ...complete(first, later), 'p99 below 3 s': first.p99 < 3_000 }),
  )

const attacked = (size: number, droppers: number) =>
  simulated(
    size,
    (setup) => hostile({ ...setup, droppers }),
    (result) => ({ ...complete(result), 'no honest message refused': result.refused === 0 }),
  )

const tree = (relay: NonNullable<TopicSetup['relay']>) =>
  simulated(
    10_000,
    (setup) => withTree({ ...setup, relay, hasLinks: false }, 40, 40),
    (result, size) => ({
      ...complete(result),
      'ratio to direct lines': result.ratio <= (size > 10_000 ? 1.2 : 1.1),
    }),
  )

const aMinute = (hasLinks: boolean) =>
  simulated(
    100_000,
    (setup) => withTree({ ...setup, hasLinks }, 60, 6),
    (result, _, cpuSeconds) => ({
      ...complete(result),
      'a minute in ten minutes of one core': cpuSeconds <= 600,
    }),
  )

export const runs: LongRuns = {
  tree: tree({}),
  'tree-small-objects': tree({ TOPIC_SOCKETS_MAX: 100 }),
  'tree-large-objects': tree({ TOPIC_SOCKETS_MAX: 2_000 }),
  mesh: simulated(10_000, meshOnly, (result, size) => ({
    ...complete(result),
    'ratio to direct lines': result.ratio <= (size > 1_000 ? 1.8 : 1.6),
  })),
  droppers: simulated(
    10_000,
    (setup) => meshOnly({ ...setup, droppers: 0.2 }),
    (result) => complete(result),
  ),
  phones: simulated(
    2_000,
    (setup) => meshOnly({ ...setup, phones: 0.5 }),
    (result) => complete(result),
  ),
  'phones-droppers': simulated(
    2_000,
    (setup) => meshOnly({ ...setup, phones: 0.3, droppers: 0.2 }, 20, { usedMs: 600_000 }),
    (result) => complete(result),
  ),
  queues: simulated(
    2_000,
    (setup) => meshOnly({ ...setup, phones: 0.3 }, 20, { bodyBytes: 50_000 }),
    (result) => complete(result),
  ),
  'edge-lost': simulated(3_000, edgeLost, (result) => ({
    ...complete(result, result.back),
    'repaired within 3 s': result.max < 3_000,
    'back to ids': result.back.wantedBodies === 0,
  })),
  'silent-third': silent(1 / 3),
  'silent-most': silent(0.9),
  churn: simulated(
    2_000,
    (setup) => churn({ ...setup, phones: 0.3 }, 0.002),
    ({ withEdge, withoutEdge }) => complete(withEdge, withoutEdge),
  ),
  'few-hostile': attacked(110, 1 / 11),
  'most-hostile': attacked(220, 10 / 11),
  speed: aMinute(true),
  'speed-tree': aMinute(false),
}

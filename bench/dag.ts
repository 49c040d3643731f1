// Measures a DAG under a steady load. Every validator is a real client in this process, with a
// stored identity, which signs with ML-DSA. Its round trip to the edge takes 60 ms.

import { setTimeout as sleep } from 'node:timers/promises'
import { openAgreement } from '../client/agreement.ts'
import { type Dag, openDag } from '../client/features/dag/index.ts'
import type { Waypost } from '../client/index.ts'
import { TEST_SECRET } from '../test/support/clients/passes.ts'
import { connectByRelay } from '../test/support/clients/relay-client.ts'
import { temporaryFolder } from '../test/support/platforms/programs.ts'
import {
  type Benchmark,
  type Effort,
  progress,
  quantile,
  type Row,
  samplesOf,
  WAYPOST,
} from './benchmark.ts'
import { Network } from './network.ts'
import { startWorkerd, unlimitedEdge } from './server.ts'
import { Visitor } from './visitors.ts'

const ROUND_TRIP_MS = 60
const PATIENT = { timeoutMs: 120_000 }
/** The load is offered in steps of this length. */
const STEP_MS = 5
/** After this pause, the DAG is idle again. */
const PAUSE_MS = 500
const LONE_APPENDS = 4

/** Every validator verifies every vertex, so a larger group gets a smaller load. */
const GROUPS = [
  { size: 4, perSecond: 2_000 },
  { size: 20, perSecond: 500 },
]

/**
 * A busy DAG uses up its validators' allowances after some minutes, and goes on without the edge.
 * With this allowance, that happens during the warm-up.
 */
const SETTINGS_BY_STAGE = { [WAYPOST]: {}, 'beyond the allowance': { ALLOWANCE_SCALE: '0.002' } }

async function openGroup(stack: AsyncDisposableStack, size: number, more: object): Promise<Dag[]> {
  // The default deploy has no agreements, so we build the sources, and restore the default limits.
  const settings = {
    FEATURES: 'agreement',
    AGREEMENT_ROOMS: 'hall',
    PASS_SECRET: TEST_SECRET,
    ...more,
  }
  const edge = stack.use(await startWorkerd({ ...(await unlimitedEdge()), settings }))

  const network = stack.use(new Network({ roundTripMs: ROUND_TRIP_MS }))
  const url = `http://127.0.0.1:${await network.route(edge.port)}`
  const directory = temporaryFolder(stack)

  const visitors = Array.from({ length: size }, () => new Visitor())
  const open = (visitor: Visitor, index: number) =>
    visitor.does(() =>
      connectByRelay(url, { identity: `validator-${index}`, directory, features: [] }),
    )
  const clients = await Promise.all(visitors.map(open))
  stack.defer(async () => void (await Promise.all(clients.map((client) => client.close()))))

  const members = clients.map(({ id }) => id)
  const apply = (_: unknown, data: Map<string, number>) =>
    void data.set('count', (data.get('count') ?? 0) + 1)
  const openLog = (client: Waypost) =>
    openDag(openAgreement(client.room('hall'), { members }), 'log', { apply }).ready

  return Promise.all(visitors.map((visitor, index) => visitor.does(() => openLog(clients[index]!))))
}

/** Resolves to the time until one append is final for all, averaged over several proposers. */
async function timeLoneAppends(dags: readonly Dag[]): Promise<number> {
  let totalMs = 0

  for (let count = 0; count < LONE_APPENDS; count++) {
    await sleep(PAUSE_MS)
    const finals = dags.map(
      (dag) =>
        new Promise((resolve) => {
          const stop = dag.on('checkpoint', () => resolve(stop()))
        }),
    )

    const beganAtMs = performance.now()
    await Promise.all([dags[0]!.append(0, PATIENT), ...finals])
    totalMs += performance.now() - beganAtMs
  }

  return totalMs / LONE_APPENDS
}

/** Appends from all members in turn. Times count from when an append was due, even if we are late. */
async function applyLoad(dags: readonly Dag[], perSecond: number, durationMs: number) {
  const count = (perSecond * durationMs) / 1_000
  const beganAtMs = performance.now()
  const cpuBefore = process.cpuUsage()
  const appends: Promise<{ finalAtMs: number; waitMs: number }>[] = []

  while (appends.length < count) {
    const dueAtMs = beganAtMs + (1_000 * appends.length) / perSecond
    if (dueAtMs > performance.now()) {
      await sleep(STEP_MS)
      continue
    }

    const appending = dags[appends.length % dags.length]!.append(appends.length, PATIENT)
    const time = () => ({ finalAtMs: performance.now(), waitMs: performance.now() - dueAtMs })
    appends.push(appending.then(time))
  }

  const results = await Promise.all(appends)
  const { user, system } = process.cpuUsage(cpuBefore)
  const waitsMs = results.map(({ waitMs }) => waitMs)

  // The rate is that of the middle of the run, where nothing is starting up or draining.
  const finalsAtMs = results.map(({ finalAtMs }) => finalAtMs)
  const middleMs = quantile(finalsAtMs, 0.9) - quantile(finalsAtMs, 0.1)

  return {
    perSecond: (1_000 * 0.8 * count) / middleMs,
    medianMs: quantile(waitsMs, 0.5),
    p95Ms: quantile(waitsMs, 0.95),
    cpuMs: (user + system) / 1_000 / count / dags.length,
  }
}

type Result = Awaited<ReturnType<typeof applyLoad>> & { readonly loneMs: number }

async function measure(group: (typeof GROUPS)[number], settings: object, effort: Effort) {
  await using stack = new AsyncDisposableStack()
  const dags = await openGroup(stack, group.size, settings)

  // This opens the links between all validators.
  await applyLoad(dags, group.perSecond, effort.roundMs)

  const results: Result[] = []
  for (let round = 1; round <= effort.rounds; round++) {
    progress.show(`run ${round} of ${effort.rounds}`)
    const loneMs = await timeLoneAppends(dags)
    results.push({ loneMs, ...(await applyLoad(dags, group.perSecond, 4 * effort.roundMs)) })
  }

  return results
}

export const dags: Benchmark[] = GROUPS.map((group) => ({
  name: `dag/${group.size}`,
  async run(effort): Promise<Row[]> {
    const results: Record<string, Result[]> = {}
    for (const [stage, settings] of Object.entries(SETTINGS_BY_STAGE)) {
      results[stage] = await measure(group, settings, effort)
    }

    const offered = group.perSecond.toLocaleString('en')
    const rows = [
      ['finality', 'a lone append is final for all', 'ms', 'loneMs'],
      ['rate', `appends a second, of ${offered} offered (higher is better)`, '', 'perSecond'],
      ['median', 'the time to finality under that load, median', 'ms', 'medianMs'],
      ['p95', 'the same, p95', 'ms', 'p95Ms'],
      ['cpu', 'CPU time for each append and validator', 'CPU ms', 'cpuMs'],
    ] as const

    return rows.map(([name, title, unit, field]) => ({
      name: `dag/${group.size}/${name}`,
      title: `${group.size} validators: ${title}`,
      unit,
      samples: samplesOf(results, (result) => result[field]),
      goals: [],
    }))
  },
}))

// Runs one scenario from start to end:
//
// 1. The actors start, and wait until they see each other.
// 2. They work, while the scenario injects its faults.
// 3. They stop working. All calls must settle, all acknowledged messages must arrive, and all views
//    must converge.
// 4. Each client performs each activity once more, and no call may fail.
// 5. The clients close, and their processes must exit.
//
// Then the history is checked. Steps 3 to 5 end as soon as their condition holds, so only a failing
// run waits for a deadline.

import { setTimeout as sleep } from 'node:timers/promises'
import type { ActorOptions } from './clients/actor.ts'
import type { Snapshot } from './clients/workload.ts'
import { Cluster, type ClusterOptions, within } from './cluster.ts'
import { undelivered, violations } from './history/check.ts'
import { divergences } from './history/convergence.ts'
import type { Recorded, Violation } from './history/events.ts'
import { readHistory } from './history/history.ts'
import { Timeline } from './history/timeline.ts'
import { Nemesis } from './nemesis.ts'

export interface Scenario extends ClusterOptions {
  readonly actors: readonly ActorOptions[]
  inject(nemesis: Nemesis): Promise<unknown>
}

export interface ScenarioResult {
  readonly violations: readonly Violation[]
  /**
   * The number of events of each kind. Tests check these counts, so that a run in which nothing
   * happened cannot pass.
   */
  readonly counts: Readonly<Record<string, number>>
  readonly history: string
}

/**
 * A problem that remains this long after the last fault is considered permanent. The limit allows
 * for the slowest kind of recovery, in which a client returns to an edge that has failed
 * repeatedly.
 */
const CONVERGENCE_MS = 150_000
const EXIT_MS = 20_000

export async function runScenario(
  name: string,
  scenario: Scenario,
  seed: number,
): Promise<ScenarioResult> {
  await using cluster = await Cluster.start(name, seed, scenario)
  try {
    await play(cluster, scenario, new Nemesis(cluster, `${name} ${seed}`))
  } catch (error) {
    cluster.record({ type: 'violation', rule: 'run-aborted', text: String((error as Error).stack) })
  }

  const events = readHistory(cluster.history)
  const found = violations(events)
  const evictions = cluster.edges.reduce((sum, edge) => sum + edge.evictions, 0)
  const own = scenario.nodes === undefined ? { evictions } : waitsOf(events)

  return { violations: found, counts: { ...countsOf(events), ...own }, history: cluster.history }
}

async function play(cluster: Cluster, scenario: Scenario, nemesis: Nemesis): Promise<void> {
  for (const options of scenario.actors) {
    await cluster.add(options)
  }

  await cluster.shareDocument()
  await Promise.all(cluster.actors.map((actor) => cluster.open(actor)))

  if (!(await converge(cluster, (snapshots) => withoutDirectLinks(cluster, snapshots)))) {
    return
  }

  await cluster.commandAll('resume')
  await sleep(3_000)
  await scenario.inject(nemesis)
  await sleep(3_000)
  await cluster.commandAll('pause')

  if (!(await converge(cluster, (snapshots) => atOtherEdges(cluster, snapshots)))) {
    return
  }

  await cluster.commandAll('probe')

  // Make only one proposal, because each proposal involves all members. Several would queue up, and
  // could time out on a busy machine.
  const [firstActor, firstClient] = cluster.clients[0]!
  await within(CONVERGENCE_MS, firstActor.command(firstClient, 'perform', 'vote'))

  if (!(await converge(cluster))) {
    return
  }

  await Promise.all(
    cluster.clients.map(([actor, client]) => actor.command(client, 'recordContent', 'end')),
  )
  await Promise.all(cluster.clients.map(([actor, client]) => actor.command(client, 'recordPosts')))
  await closeAll(cluster)
}

/**
 * Resolves to true once no problems remain. At the deadline, it records the remaining problems and
 * resolves to false.
 */
async function converge(
  cluster: Cluster,
  more: (snapshots: Snapshot[]) => Violation[] = () => [],
): Promise<boolean> {
  const deadlineMs = performance.now() + CONVERGENCE_MS
  for (let pauseMs = 250; ; pauseMs = Math.min(2 * pauseMs, 2_000)) {
    const snapshots = await cluster.snapshots()
    const isLate = performance.now() > deadlineMs
    const wrong = [...divergences(snapshots), ...more(snapshots)]
    if (wrong.length === 0 || isLate) {
      wrong.push(...undelivered(readHistory(cluster.history)))
    }

    if (wrong.length === 0) {
      cluster.record({ type: 'converged' })
    } else if (isLate) {
      for (const violation of wrong) {
        cluster.record({ type: 'violation', ...violation })
      }
    }

    if (wrong.length === 0 || isLate) {
      return wrong.length === 0
    }

    await sleep(pauseMs)
  }
}

/**
 * Reports clients that have no direct link yet. Faults on direct links would test nothing until
 * those links exist.
 */
function withoutDirectLinks(cluster: Cluster, snapshots: readonly Snapshot[]): Violation[] {
  const able = cluster.clients
    .filter(([{ options }]) => options.transport !== 'relay')
    .map(([, client]) => client)
  return snapshots
    .filter(({ name, directLinks }) => able.includes(name) && directLinks === 0)
    .map(({ name }) => ({ rule: 'stuck-direct-link', text: `${name} has no direct link` }))
}

/**
 * Reports clients that are not using the first edge. After a failover, all clients must return to
 * it.
 */
function atOtherEdges(cluster: Cluster, snapshots: readonly Snapshot[]): Violation[] {
  const first = cluster.actors.map(({ edges }) => edges[0])
  return snapshots
    .filter(({ edge }) => !first.includes(edge))
    .map(({ name, edge }) => ({ rule: 'stuck-edge', text: `${name} still uses ${edge}` }))
}

async function closeAll(cluster: Cluster): Promise<void> {
  const closing = cluster.actors.map(async (actor) => {
    const exit = Promise.all(actor.clients.map((client) => actor.close(client))).then(() =>
      actor.release(),
    )
    if ((await within(EXIT_MS, exit)) === 'late') {
      cluster.record({
        type: 'violation',
        rule: 'no-exit',
        text: `${actor.options.name} still runs after close()`,
      })
    }
  })

  await Promise.all(closing)
}

function countsOf(events: readonly Recorded[]): Record<string, number> {
  const count = (matches: (event: Recorded) => boolean) => events.filter(matches).length
  return {
    faults: count(({ type }) => type === 'fault'),
    resolved: count(({ type }) => type === 'resolved'),
    rejected: count(({ type }) => type === 'rejected'),
    deliveries: count(({ type }) => type === 'received'),
    copies: count(({ type }) => type === 'copy'),
    receipts: count(({ type }) => type === 'receipt'),
    direct: count((event) => event.type === 'received' && event.via === 'direct'),
    missed: count(
      (event) =>
        event.type === 'topic-missed' || (event.type === 'peer' && event.event === 'missed'),
    ),
  }
}

/**
 * Returns how long messages, requests and mail took to be acknowledged or to fail. Unless only
 * servers fail, this includes clients' outages.
 */
function waitsOf(events: readonly Recorded[]): Record<string, number> {
  const waits = [...new Timeline(events).calls.values()]
    .filter(({ kind }) => ['unicast', 'request', 'mail'].includes(kind))
    .flatMap(({ atMs, outcome }) => (outcome === undefined ? [] : Math.round(outcome.atMs - atMs)))
    .sort((one, other) => one - other)
  const at = (share: number) => waits[Math.ceil(share * waits.length) - 1] ?? 0

  return { 'ms p50 wait': at(0.5), 'ms p95 wait': at(0.95), 'ms longest wait': at(1) }
}

/** Returns one line for each broken rule, with its first few violations. */
export function summarize(found: readonly Violation[]): string[] {
  return [...Map.groupBy(found, ({ rule }) => rule)].map(([rule, all]) => {
    const examples = all.slice(0, 3).map(({ text }) => text.slice(0, 400))
    return `${rule} (${all.length}): ${examples.join(' | ')}`
  })
}

// Measures what a new isolate costs: loading the Worker, and handling its first join, which the
// Worker has only rehearsed.

import { BARE, type Benchmark, inTurns, sleep, WAYPOST } from './benchmark.ts'
import { deployedWorker } from './deployed-edge.ts'
import { mainThreadMilliseconds } from './process-cost.ts'
import { bareWorker, startWorkerd, type Worker, type Workerd } from './server.ts'
import { Visitor } from './visitors.ts'

const EMPTY = 'empty Worker'
const EMPTY_WORKER: Worker = {
  script: 'export default { fetch: () => new Response() }',
  classes: {},
  settings: {},
}
const SPARE_ISOLATES = 8
/** The goal of the original designs. */
const ISOLATE_GOAL_MS = 50
/** Linux updates a thread's CPU time only when it stops running. */
const SETTLE_MS = 50
const WARM_UP_JOINS = 20

/** Returns the CPU time that workerd needs to start with so many additional isolates. */
async function startCost(worker: Worker, spareIsolates: number): Promise<number> {
  // workerd starts to listen only after it has evaluated the Worker in every isolate.
  await using server = await startWorkerd(worker, spareIsolates)
  await sleep(SETTLE_MS)
  return mainThreadMilliseconds(server.pid)
}

/**
 * Returns the CPU time of one more isolate in a running workerd. Cloudflare does not start a
 * process for a Worker, so the cost of the process and of its first isolate is subtracted.
 */
export async function isolateCost(worker: Worker): Promise<number> {
  const aloneMs = await startCost(worker, 0)
  const withSparesMs = await startCost(worker, SPARE_ISOLATES)
  return (withSparesMs - aloneMs) / SPARE_ISOLATES
}

export const coldStart: Benchmark = {
  name: 'startup/isolate',
  async run({ rounds }) {
    const workers = { [WAYPOST]: await deployedWorker(), [EMPTY]: EMPTY_WORKER }
    const samples = await inTurns([WAYPOST, EMPTY], rounds, (contestant) =>
      isolateCost(workers[contestant]),
    )

    const goals = [{ max: ISOLATE_GOAL_MS }]
    return [{ name: 'startup/isolate', title: 'A new isolate', unit: 'CPU ms', samples, goals }]
  },
}

/** Lets a new visitor join a room through `port`, and returns the server's CPU time for that. */
async function joinCost(
  contestant: string,
  { pid }: Workerd,
  port: number,
  room: string,
): Promise<number> {
  await using stack = new AsyncDisposableStack()
  const visitor = new Visitor()
  await sleep(SETTLE_MS)

  const beforeMs = mainThreadMilliseconds(pid)
  if (contestant === BARE) {
    stack.adopt(await visitor.joinBare(port, room), (socket) => socket.close())
  } else {
    const waypost = stack.use(await visitor.connect(port))
    await visitor.does(() => waypost.room(room).ready)
  }

  await sleep(SETTLE_MS)
  return mainThreadMilliseconds(pid) - beforeMs
}

/**
 * Each run joins through an isolate that has never had a request. The Durable Objects run warm in
 * another isolate, but on the same thread, so their share is included, and the result is an upper
 * bound for the Worker's own CPU time.
 */
export const firstJoin: Benchmark = {
  name: 'startup/first-join',
  async run({ rounds }) {
    await using edge = await startWorkerd(await deployedWorker(), rounds)
    await using bare = await startWorkerd(await bareWorker(), rounds)
    const servers = { [WAYPOST]: edge, [BARE]: bare }
    const unusedPorts = { [WAYPOST]: [...edge.sparePorts], [BARE]: [...bare.sparePorts] }

    for (let join = 0; join < WARM_UP_JOINS; join++) {
      await Promise.all(
        Object.entries(servers).map(([name, server]) =>
          joinCost(name, server, server.port, 'lobby'),
        ),
      )
    }

    const samples = await inTurns([WAYPOST, BARE], rounds, (contestant) =>
      joinCost(contestant, servers[contestant], unusedPorts[contestant].pop()!, 'lobby'),
    )
    const title = "An isolate's first join"

    return [{ name: 'startup/first-join', title, unit: 'CPU ms', samples, goals: [] }]
  },
}

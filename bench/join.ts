// Measures the edge's CPU time for real clients that each join a new room, which creates its
// Durable Object. The baseline opens a WebSocket to a new bare object.

import {
  BARE,
  type Benchmark,
  inTurns,
  mapConcurrently,
  progress,
  QUICK,
  WAYPOST,
} from './benchmark.ts'
import { deployedWorker } from './deployed-edge.ts'
import { cpuCost } from './process-cost.ts'
import { bareWorker, startWorkerd, type Workerd } from './server.ts'
import { Visitor } from './visitors.ts'

const JOINS_PER_RUN = 100
const CONCURRENCY = 8
/** The number of rooms that a client joins in a run, unless it is a new visitor. */
const ROOMS_PER_CLIENT = 5
/** Unmeasured runs that give the JIT compiler time to work. */
const WARM_UP_RUNS = 2

const visitors = (count: number) => Array.from({ length: count }, () => new Visitor())

async function joinWaypost(
  { port, pid }: Workerd,
  joins: number,
  isNewVisitor: boolean,
): Promise<number> {
  await using stack = new AsyncDisposableStack()
  const roomsEach = isNewVisitor ? 1 : ROOMS_PER_CLIENT
  const clients = await mapConcurrently(
    visitors(joins / roomsEach),
    CONCURRENCY,
    async (visitor) => {
      const waypost = stack.use(await visitor.connect(port))
      const join = () => visitor.does(() => waypost.room(crypto.randomUUID()).ready)

      // The first join also gets the client its pass.
      if (!isNewVisitor) {
        await join()
      }

      return join
    },
  )

  const all = Array.from({ length: roomsEach }, () => clients).flat()
  return await cpuCost(pid, () => mapConcurrently(all, CONCURRENCY, (join) => join()))
}

async function joinBare({ port, pid }: Workerd, joins: number): Promise<number> {
  using stack = new DisposableStack()
  const join = async (visitor: Visitor) =>
    stack.adopt(await visitor.joinBare(port, crypto.randomUUID()), (socket) => socket.close())
  return await cpuCost(pid, () => mapConcurrently(visitors(joins), CONCURRENCY, join))
}

function joining(name: string, title: string, isNewVisitor: boolean): Benchmark {
  return {
    name,
    async run(effort) {
      await using edge = await startWorkerd(await deployedWorker())
      await using bare = await startWorkerd(await bareWorker())
      const joins = effort === QUICK ? JOINS_PER_RUN / 4 : JOINS_PER_RUN
      const measure = async (contestant: string) =>
        (await (contestant === WAYPOST
          ? joinWaypost(edge, joins, isNewVisitor)
          : joinBare(bare, joins))) / joins
      progress.show('warming up')

      for (let run = 0; run < Math.min(WARM_UP_RUNS, effort.rounds); run++) {
        for (const contestant of [WAYPOST, BARE]) {
          await measure(contestant)
        }
      }

      const samples = await inTurns([WAYPOST, BARE], effort.rounds, measure)
      return [
        {
          name,
          title,
          unit: 'CPU ms',
          samples,
          goals: [],
        },
      ]
    },
  }
}

export const joinNewRoom = joining('join/new-room', 'Joining a new room', false)
export const joinNewVisitor = joining(
  'join/new-visitor',
  'Joining a new room as a new visitor',
  true,
)

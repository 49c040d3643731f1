// Measures the memory used by an idle socket. Members join rooms and stay silent until the objects
// hibernate, and the server's memory growth is divided by the number of sockets. A server reuses
// memory that it has already allocated, so each round starts fresh servers.

import { type Benchmark, row, SIDES, type Side, sleep } from './benchmark.ts'
import { residentKilobytes } from './process-cost.ts'
import { crowd } from './room-members.ts'
import { type Server, withServers } from './server.ts'

const ROOMS = 20
const ROOM_SIZE = 100
/** Time to wait for hibernation. workerd hibernates an object after ten idle seconds. */
const ASLEEP_MS = 13_000
const ROUNDS_MAX = 3

async function grow(server: Server): Promise<() => number> {
  // This loads the Worker and one object. All later growth comes from sockets and their rooms.
  await crowd(server, 1, 1, { named: 'warm-up' })
  const before = residentKilobytes(server.pid)
  await crowd(server, ROOMS, ROOM_SIZE, { greeted: true })

  return () => (residentKilobytes(server.pid) - before) / (ROOMS * ROOM_SIZE)
}

export const idleMemory: Benchmark = {
  name: 'idle/memory',
  run: async ({ rounds }) => {
    const samples: Record<Side, number[]> = { ours: [], bare: [] }
    for (let round = 0; round < Math.min(rounds, ROUNDS_MAX); round++) {
      await withServers(async (servers) => {
        const grown = { ours: await grow(servers.ours), bare: await grow(servers.bare) }
        await sleep(ASLEEP_MS)

        for (const side of SIDES) {
          samples[side].push(grown[side]())
        }
      })
    }

    return [row('idle/memory', 'KB a socket', samples)]
  },
}

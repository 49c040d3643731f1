// Counts the sockets that `waypost serve` holds in a gigabyte. It fills rooms until the command and
// its workerd are that large together, and keeps every room awake with an occasional broadcast.

import { readFileSync } from 'node:fs'
import { encode } from '../protocol/core/wire/frames.ts'
import { buildEdge } from '../scripts/build-edge.ts'
import { ExampleApp } from '../test/examples/example-app.ts'
import { TEST_SECRET } from '../test/support/clients/passes.ts'
import { ServedEdge } from '../test/support/servers/served-edge.ts'
import { type Benchmark, progress, WAYPOST, within } from './benchmark.ts'
import { residentKilobytes } from './process-cost.ts'
import { Member } from './room-members.ts'

const GIGABYTE_IN_KILOBYTES = 2 ** 20
const ROOM_SIZE = 20
const ROOMS_AT_ONCE = 5
/** workerd hibernates a room after ten idle seconds. */
const BROADCAST_INTERVAL_MS = 5_000
const BROADCAST = encode({ kind: 'broadcast', address: 0, payload: new Uint8Array(200) })

/** The generated members share one address, and do not ping. */
const SETTINGS = {
  PASS_SECRET: TEST_SECRET,
  SOCKETS_PER_ADDRESS_MAX: '0',
  RATE_ADDRESS_PER_SECOND: '0',
  PRESENCE_TIMEOUT_MS: '600000',
  ALLOWANCE_SCALE: '1000',
}

export const serveMemory: Benchmark = {
  name: 'serve/memory',
  async run() {
    await buildEdge()

    await using stack = new AsyncDisposableStack()
    const app = stack.adopt(new ExampleApp('edge'), (each) => each.remove())
    const edge = stack.use(await ServedEdge.start({ folder: app.folder, env: SETTINGS }))

    const workerdPid = Number(readFileSync(`/proc/${edge.pid}/task/${edge.pid}/children`, 'utf8'))
    const usedKilobytes = () => residentKilobytes(edge.pid) + residentKilobytes(workerdPid)
    const rooms: Member[][] = []

    async function fillRoom(): Promise<void> {
      const name = crypto.randomUUID()
      const members: Member[] = []
      while (members.length < ROOM_SIZE) {
        members.push(await Member.join(edge, name, '/edge'))
      }

      rooms.push(members)
      const broadcasting = setInterval(() => members[0]!.send(BROADCAST), BROADCAST_INTERVAL_MS)
      stack.defer(() => clearInterval(broadcasting))
    }

    while (usedKilobytes() < GIGABYTE_IN_KILOBYTES) {
      progress.show(
        `${rooms.length * ROOM_SIZE} sockets in ${Math.round(usedKilobytes() / 1_024)} MB`,
      )
      await Promise.all(Array.from({ length: ROOMS_AT_ONCE }, fillRoom))
    }

    // A server that has dropped sockets would seem to hold more.
    const deliveries = rooms
      .flatMap((members) => members.slice(1))
      .map((member) => new Promise((resolve) => (member.onFrame = resolve)))
    await within(4 * BROADCAST_INTERVAL_MS, 'reaching every member', Promise.all(deliveries))

    const samples = { [WAYPOST]: [rooms.length * ROOM_SIZE] }
    const title = 'Sockets in a gigabyte (higher is better)'
    return [{ name: 'serve/memory', title, unit: 'sockets', samples, goals: [] }]
  },
}

// Measures the cost of a join, from the upgrade request until the welcome and the roster arrive. For the bare object, a join is complete
// when the socket opens. The first join of a new room creates the object. A join to a live room is announced to all members, which is part
// of its cost.

import { type Benchmark, inTurns, mapConcurrently, row, sleep } from './benchmark.ts'
import { cpuSeconds } from './process-cost.ts'
import { enter, type Member } from './room-members.ts'
import { type Server, withServers } from './server.ts'

const ROOM_SIZE = 8
const ABREAST = 8
const ROOMS_PER_SECOND_OF_ROUND = 200
const SETTLE_MS = 300

let created = 0

async function open(server: Server, rooms: readonly string[]): Promise<Member[]> {
  return mapConcurrently(rooms, ABREAST, (room) => enter(server, room, 0))
}

async function fill(server: Server, rooms: readonly string[]): Promise<Member[]> {
  const joined = await mapConcurrently(rooms, ABREAST, async (room) => {
    const members: Member[] = []
    for (let slot = 1; slot < ROOM_SIZE; slot++) members.push(await enter(server, room, slot))
    return members
  })
  return joined.flat()
}

const names = (count: number) => Array.from({ length: count }, () => `join-${created++}`)

/** Returns the server's CPU seconds per million joins. */
async function measured(server: Server, work: () => Promise<Member[]>): Promise<number> {
  const before = cpuSeconds(server.pid)
  const joined = await work()
  await sleep(SETTLE_MS)
  const cost = ((cpuSeconds(server.pid) - before) / joined.length) * 1e6
  for (const member of joined) member.leave()
  return cost
}

async function intoNew(server: Server, count: number): Promise<number> {
  const cost = await measured(server, () => open(server, names(count)))
  await sleep(SETTLE_MS)
  return cost
}

async function intoLive(server: Server, count: number): Promise<number> {
  const rooms = names(Math.ceil(count / (ROOM_SIZE - 1)))
  const hosts = await open(server, rooms)
  const cost = await measured(server, () => fill(server, rooms))
  for (const host of hosts) host.leave()
  await sleep(SETTLE_MS)
  return cost
}

function join(
  name: string,
  goal: number,
  ours: (server: Server, count: number) => Promise<number>,
): Benchmark {
  return {
    name,
    run: ({ rounds, roundMs }) =>
      withServers(async (servers) => {
        const count = Math.ceil((ROOMS_PER_SECOND_OF_ROUND * roundMs) / 1_000)
        // The first run warms up the JIT compiler, and is not counted.
        for (const server of [servers.ours, servers.bare]) await intoLive(server, count)
        const samples = await inTurns(rounds, (side) =>
          side === 'ours' ? ours(servers.ours, count) : intoNew(servers.bare, count),
        )
        return [row(name, 'CPU-s/1M joins', samples, goal)]
      }),
  }
}

export const joinNewRoom = join('join/new-room', 1.1, intoNew)
/** Measures joining a room that already has members. The baseline is joining a new room on the bare server. */
export const joinLiveRoom = join('join/live-room', 0.6, intoLive)

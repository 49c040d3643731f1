// Measures the cost of storing a message in a mailbox, and of fetching and acknowledging it. The baseline is
// a bare Durable Object that handles one request and one insert per message of the same size.

import {
  type Benchmark,
  inTurns,
  mapConcurrently,
  type Row,
  row,
  SIDES,
  type Side,
  sleep,
} from './benchmark.ts'
import { envelope, type LoadedMailbox, openMailbox, type Put } from './mail-load.ts'
import { cpuSeconds } from './process-cost.ts'
import { hasRedis, Redis } from './redis.ts'
import { type Server, serve, withServers } from './server.ts'

const IN_FLIGHT = 32
const SPREAD = 50
const MESSAGES_PER_SECOND_OF_ROUND = 1_000
/** The runtime keeps working after the last response, and that work is part of the cost. */
const SETTLE_MS = 200

interface Load {
  readonly name: string
  readonly mailboxes: number
}

const LOADS: readonly Load[] = [
  { name: 'one', mailboxes: 1 },
  { name: 'spread', mailboxes: SPREAD },
]

interface Costs {
  readonly put: number
  readonly take: number
}

/** Returns the server's CPU seconds per million messages. */
async function perMillion(
  server: { readonly pid: number },
  messages: number,
  work: () => Promise<unknown>,
): Promise<number> {
  const before = cpuSeconds(server.pid)
  await work()
  await sleep(SETTLE_MS)
  return ((cpuSeconds(server.pid) - before) / messages) * 1e6
}

function interleaved(lists: readonly (readonly Put[])[]): Put[] {
  const [first = []] = lists
  return first.flatMap((_, i) => lists.map((list) => list[i]!))
}

async function round(server: Server, mailboxes: readonly LoadedMailbox[], messages: number): Promise<Costs> {
  const each = Math.ceil(messages / mailboxes.length)
  const all = each * mailboxes.length
  const puts = interleaved(mailboxes.map((mailbox) => mailbox.puts(each)))
  const put = await perMillion(server, all, () => mapConcurrently(puts, IN_FLIGHT, (each) => each()))
  const take = await perMillion(server, all, async () => {
    for (const mailbox of mailboxes) await mailbox.drain(each)
  })
  return { put, take }
}

function rowsOf({ name }: Load, { ours, bare }: Readonly<Record<Side, Costs[]>>): Row[] {
  const of = (pick: (costs: Costs) => number) => ({ ours: ours.map(pick), bare: bare.map(pick) })
  const unit = 'CPU-s/1M messages'
  return [
    row(
      `mailbox/put/${name}`,
      unit,
      of(({ put }) => put),
    ),
    row(
      `mailbox/take/${name}`,
      unit,
      of(({ take }) => take),
    ),
  ]
}

function mailbox(load: Load): Benchmark {
  const open = (server: Server) =>
    Promise.all(Array.from({ length: load.mailboxes }, () => openMailbox(server)))
  return {
    name: `mailbox/${load.name}`,
    run: ({ rounds, roundMs }) =>
      withServers(async (servers) => {
        const messages = Math.ceil((MESSAGES_PER_SECOND_OF_ROUND * roundMs) / 1_000)
        const opened = { ours: await open(servers.ours), bare: await open(servers.bare) }
        const measure = (side: Side) => round(servers[side], opened[side], messages)
        // A warm-up round, which is not counted.
        for (const side of SIDES) await measure(side)
        return rowsOf(load, await inTurns(rounds, measure))
      }),
  }
}

/**
 * Compares the mailbox with Redis instead of the bare object. Each of 32 connections sends one message at a
 * time.
 */
const besideRedis: Benchmark = {
  name: 'mailbox/beside-redis',
  async run({ rounds, roundMs }) {
    if (!hasRedis()) {
      process.stderr.write('mailbox/beside-redis: skipped, because redis-server is not installed\n')
      return []
    }
    const server = await serve('ours')
    const redis = await Redis.start(IN_FLIGHT)
    try {
      const messages = Math.ceil((MESSAGES_PER_SECOND_OF_ROUND * roundMs) / 1_000)
      const ours = [await openMailbox(server)]
      const measure = async (side: Side): Promise<number> => {
        if (side === 'ours') return (await round(server, ours, messages)).put
        const puts = redis.puts(Array.from({ length: messages }, envelope))
        const cost = await perMillion(redis, messages, () => mapConcurrently(puts, IN_FLIGHT, (put) => put()))
        await redis.empty()
        return cost
      }
      for (const side of SIDES) await measure(side)
      return [row('mailbox/put/beside-redis', 'CPU-s/1M messages', await inTurns(rounds, measure))]
    } finally {
      redis.stop()
      await server.stop()
    }
  },
}

export const mailboxes: readonly Benchmark[] = [...LOADS.map(mailbox), besideRedis]

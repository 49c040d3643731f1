// Measures how a room's costs grow with its size. All members are real clients. Separate processes
// (scaling-crowd.ts) fill the room except for one place. In each run, a new visitor joins, sends
// messages to everyone, and leaves.

import { fork } from 'node:child_process'
import { once } from 'node:events'
import { constants, setPriority, totalmem } from 'node:os'
import { join } from 'node:path'
import type { ReadyRoom } from '../client/index.ts'
import {
  type Benchmark,
  inTurns,
  median,
  progress,
  samplesOf,
  sleep,
  systemMs,
  WAYPOST,
  within,
} from './benchmark.ts'
import { deployedWorker } from './deployed-edge.ts'
import { cpuCost, cpuMilliseconds } from './process-cost.ts'
import { startWorkerd, type Workerd } from './server.ts'
import { Visitor } from './visitors.ts'

const ROOM_SIZES = [2, 10, 100, 1_000]

const SCALING_METRICS = {
  join: { title: 'Time to join', unit: 'ms' },
  'join-cpu': { title: 'Edge CPU for a join', unit: 'CPU ms' },
  'first-message': { title: "A member's first message reaches everyone", unit: 'ms' },
  'first-message-cpu': { title: "Edge CPU for a member's first message", unit: 'CPU ms' },
  message: { title: 'A later message reaches everyone', unit: 'ms' },
  'message-cpu': { title: 'Edge CPU for a later message', unit: 'CPU ms' },
}
type Metric = keyof typeof SCALING_METRICS

/** A process of the crowd answers each request with the time at which it was fulfilled. */
export type CrowdRequest =
  | { readonly kind: 'join' | 'greet' | 'settle' }
  | { readonly kind: 'receive'; readonly text: string }

export const ROOM = 'lobby'
const MESSAGES_PER_RUN = 5
const STEP_MS_MAX = 120_000
/** The crowd counts as idle when it uses less than this share of a core. */
const IDLE_CPU_SHARE = 0.25
const IDLE_CHECK_MS = 200
/**
 * Each client takes about this much memory for each other member (measured in December 2026), and
 * the crowd holds all clients.
 */
const BYTES_PER_PAIR = 16_000
/**
 * One process for 1,000 members would have a heap of over 10 GB, and all of them would stall during
 * its garbage collections.
 */
const MEMBERS_PER_PROCESS = 100
/**
 * The first member sends a message after this many joins. A client sets up its state for broadcasts
 * when it receives its first one, and if 1,000 clients did that at once on one machine, their
 * connections would time out.
 */
const GREET_EVERY = 50

interface Crowd {
  /** Resolves to the time at which the last member received this text. */
  received(text: string): Promise<number>
  /** Waits until the members have finished the work that earlier steps caused. */
  idle(): Promise<void>
}

/** Starts a process that holds a part of the crowd. It handles one request at a time. */
function startGroup(stack: AsyncDisposableStack, port: number) {
  const child = fork(join(import.meta.dirname, 'scaling-crowd.ts'), [`${port}`, ROOM])
  stack.defer(() => void child.kill('SIGKILL'))

  // Real members have devices of their own, so they must not starve the edge and the sender.
  setPriority(child.pid!, constants.priority.PRIORITY_BELOW_NORMAL)
  const exited = once(child, 'exit').then(([code]) =>
    Promise.reject(new Error(`a process of the crowd exited with code ${code}`)),
  )
  const answer = () => Promise.race([once(child, 'message'), exited])
  const started = answer()

  return {
    pid: child.pid!,
    async request(request: CrowdRequest): Promise<number> {
      await started
      child.send(request)
      return (await answer())[0]
    },
  }
}

export async function gather(
  stack: AsyncDisposableStack,
  port: number,
  members: number,
): Promise<Crowd> {
  const [neededBytes, usableBytes] = [members ** 2 * BYTES_PER_PAIR, 0.85 * totalmem()]
  if (neededBytes > usableBytes) {
    throw new Error(
      `${members} clients need about ${Math.round(neededBytes / 1e9)} GB of memory, which this machine cannot spare`,
    )
  }

  const groups = Array.from({ length: Math.ceil(members / MEMBERS_PER_PROCESS) }, () =>
    startGroup(stack, port),
  )

  // Members join one at a time. Each join makes work for all others, and ten joins at once would
  // stall the processes of a large crowd for longer than their connections allow.
  for (let joined = 1; joined <= members; joined++) {
    await groups[(joined - 1) % groups.length]!.request({ kind: 'join' })

    if (joined % GREET_EVERY === 0) {
      await groups[0]!.request({ kind: 'greet' })
      progress.show(`${joined} of ${members} members have joined`)
    }

    await Promise.all(groups.map((group) => group.request({ kind: 'settle' })))
  }

  const cpuMs = () => groups.reduce((sum, { pid }) => sum + cpuMilliseconds(pid), 0)
  return {
    async received(text) {
      const arrivals = Promise.all(groups.map((group) => group.request({ kind: 'receive', text })))
      return Math.max(
        ...(await within(STEP_MS_MAX, 'delivering a message to all members', arrivals)),
      )
    },
    async idle() {
      for (let waitedMs = 0; waitedMs < STEP_MS_MAX; waitedMs += IDLE_CHECK_MS) {
        const beforeMs = cpuMs()
        await sleep(IDLE_CHECK_MS)

        if (cpuMs() - beforeMs < IDLE_CPU_SHARE * IDLE_CHECK_MS) {
          return
        }
      }

      throw new Error('the members never became idle')
    },
  }
}

/** `join()` does not wait for the presence of members that are slow to answer. */
function seesEveryone(room: ReadyRoom, size: number): Promise<void> {
  return new Promise((resolve) => {
    const check = () => {
      if (room.peers.length >= size - 1) {
        resolve()
      }
    }

    room.on('join', check)
    check()
  })
}

async function visit(edge: Workerd, crowd: Crowd, size: number): Promise<Record<Metric, number>> {
  /**
   * Returns how long the work took, and what it cost the edge until everything was idle again.
   * `work` returns the time at which it ended.
   */
  const measure = async (work: () => Promise<number>) => {
    let ms = 0
    const cpuMs = await cpuCost(edge.pid, async () => {
      const startedAtMs = systemMs()
      ms = (await visitor.does(work)) - startedAtMs
      await crowd.idle()
    })

    return { ms, cpuMs }
  }

  const visitor = new Visitor()
  await crowd.idle()

  await using waypost = await visitor.connect(edge.port)
  const joined = await measure(async () => {
    await within(
      STEP_MS_MAX,
      'seeing all members',
      seesEveryone(await waypost.room(ROOM).ready, size),
    )
    return systemMs()
  })
  const room = await waypost.room(ROOM).ready
  if (room.peers.length !== size - 1) {
    throw new Error(`the room has ${room.peers.length + 1} members instead of ${size}`)
  }

  const send = async () => {
    const text = crypto.randomUUID()
    const [atMs] = await Promise.all([
      crowd.received(text),
      room.channel('chat').send(text, { timeoutMs: STEP_MS_MAX }),
    ])

    return atMs
  }

  const first = await measure(send)
  const later: (typeof first)[] = []
  while (later.length < MESSAGES_PER_RUN) {
    later.push(await measure(send))
  }

  return {
    join: joined.ms,
    'join-cpu': joined.cpuMs,
    'first-message': first.ms,
    'first-message-cpu': first.cpuMs,
    message: median(later.map(({ ms }) => ms)),
    'message-cpu': median(later.map(({ cpuMs }) => cpuMs)),
  }
}

export const scaling: readonly Benchmark[] = ROOM_SIZES.map((size) => ({
  name: `scaling/${size}`,
  async run({ rounds }) {
    await using stack = new AsyncDisposableStack()
    const edge = stack.use(await startWorkerd(await deployedWorker()))
    const crowd = await gather(stack, edge.port, size - 1)
    progress.show('warming up')
    await visit(edge, crowd, size)

    const results = await inTurns([WAYPOST], rounds, () => visit(edge, crowd, size))
    return Object.entries(SCALING_METRICS).map(([metric, { title, unit }]) => ({
      name: `scaling/${size}/${metric}`,
      title,
      unit,
      samples: samplesOf(results, (result) => result[metric as Metric]),
      goals: [],
    }))
  },
}))

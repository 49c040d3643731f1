// Measures the compatibility routes for other libraries: 200 clients in pairs send messages of 1.2
// KB to each other. Each route is compared with a bare object, and with the library's own server.
// All servers are put under load at the same time.

import { installFolder } from '../scripts/install-folder.ts'
import * as parties from '../test/features/compat/parties/library.ts'
import * as peerjs from '../test/features/compat/peerjs/library.ts'
import * as tracker from '../test/features/compat/tracker/library.ts'
import * as yWebrtc from '../test/features/compat/y-webrtc/library.ts'
import { type CompatWire, startOriginal } from '../test/support/compat/wire.ts'
import { type EdgeOptions, LocalEdge } from '../test/support/servers/local-edge.ts'
import { type Benchmark, row, sleep } from './benchmark.ts'
import { cpuMilliseconds } from './process-cost.ts'
import { openSocket } from './socket.ts'

const CLIENTS = 200
const RATE_PER_SECOND = 600
const TEXT = 'x'.repeat(1_100)
/** Number of unmeasured rounds that warm up each server's JIT compiler. */
const WARM_UP_ROUNDS = 4

interface Server {
  readonly port: number
  readonly pid: number
  /** The prefix to remove from our paths for this server. */
  readonly without?: string
  stop(): unknown
}

class Pairs {
  readonly server: Server
  readonly #sends: (() => void)[] = []
  #sent = 0
  #received = 0

  constructor(server: Server) {
    this.server = server
  }

  async connect(wire: CompatWire): Promise<void> {
    for (let at = 0; at < CLIENTS; at++) {
      const [own, other, group] = [`client${at}`, `client${at ^ 1}`, `pair${at >> 1}`]
      const socket = await openSocket(
        this.server.port,
        wire.path(own, group).replace(this.server.without ?? '', ''),
        {},
      )

      socket.onText = (bytes) => {
        if (bytes.length > TEXT.length) {
          this.#received++
        }
      }

      if (wire.greeting !== undefined) {
        socket.sendText(wire.greeting(own, group))
      }

      const message = socket.preparedText(wire.message(own, other, group, TEXT))
      this.#sends.push(() => socket.sendPrepared(message))
    }
  }

  send(): void {
    this.#sends[this.#sent++ % CLIENTS]?.()
  }

  /**
   * Throws if messages were lost, because a server that drops messages would appear to use less
   * CPU.
   */
  async settle(): Promise<void> {
    for (let tries = 0; this.#received < this.#sent; tries++) {
      if (tries === 200) {
        throw new Error(`only ${this.#received} of ${this.#sent} messages arrived`)
      }

      await sleep(100)
    }

    await sleep(100)
  }
}

/** Returns each server's CPU seconds per million messages. */
async function round(all: readonly Pairs[], ms: number): Promise<readonly number[]> {
  const before = all.map(({ server }) => cpuMilliseconds(server.pid))
  const messages = (RATE_PER_SECOND * ms) / 1_000
  const startedMs = performance.now()

  for (let sent = 0; sent < messages; await sleep(0)) {
    for (
      const due = ((performance.now() - startedMs) * RATE_PER_SECOND) / 1_000;
      sent < Math.min(due, messages);
      sent++
    ) {
      for (const pairs of all) {
        pairs.send()
      }
    }
  }

  await Promise.all(all.map((pairs) => pairs.settle()))
  return all.map(
    ({ server }, at) => ((cpuMilliseconds(server.pid) - before[at]!) * 1_000) / messages,
  )
}

/**
 * `others` holds the servers to compare with, keyed by the suffix of their row's name. Only the row
 * without a suffix has a goal.
 */
function compat(
  wire: CompatWire,
  others: Readonly<Record<string, () => Promise<Server>>>,
): Benchmark {
  const name = `compat/${wire.name}`
  return {
    name,
    async run({ rounds, roundMs }) {
      const all: Pairs[] = []
      try {
        for (const start of [edge(wire.edge), ...Object.values(others)]) {
          all.push(new Pairs(await start()))
        }

        await Promise.all(all.map((pairs) => pairs.connect(wire)))
        await sleep(300)

        const samples: (readonly number[])[] = []
        for (let at = -Math.min(WARM_UP_ROUNDS, rounds); at < rounds; at++) {
          samples.push(await round(all, roundMs))
        }

        const of = (server: number) => samples.slice(-rounds).map((each) => each[server]!)
        return Object.keys(others).map((ending, at) =>
          row(name + ending, 'CPU-s/1M', { ours: of(0), bare: of(at + 1) }),
        )
      } finally {
        for (const { server } of all) {
          await server.stop()
        }
      }
    },
  }
}

const edge = (options?: EdgeOptions) => () => LocalEdge.start({ ...options, onLog: () => {} })

const bare = (CLASS: string, vars = {}) =>
  edge({ entry: 'bench/bare/compat.ts', classes: [CLASS], vars: { CLASS, ...vars } })

async function original(script: string, without: string): Promise<Server> {
  const { port, process } = await startOriginal(script)
  return { port, pid: process.pid as number, without, stop: () => process.kill('SIGKILL') }
}

export const compatRoutes: readonly Benchmark[] = [
  compat(peerjs.wire, {
    '': bare('BarePeerjs'),
    '/one-object': bare('BarePeerjs', { ONE_OBJECT: 'yes' }),
    '/original': () => {
      installFolder('bench/competitors')
      return original(peerjs.PEER_SERVER, '/compat/peerjs')
    },
  }),
  compat(yWebrtc.wire, {
    '': bare('BareYWebrtc'),
    '/original': () => original(yWebrtc.Y_WEBRTC_SERVER, 'compat/y-webrtc'),
  }),
  compat(tracker.announcingWire, {
    '': bare('BareTracker'),
    '/original': () => {
      installFolder(tracker.WEBTORRENT_FOLDER)
      return original(tracker.TRACKER_SERVER, 'compat/tracker')
    },
  }),
  compat(parties.wire, {
    '': bare('BareParty'),
    '/original': edge({ entry: 'bench/bare/partyserver.ts', classes: ['Chat'] }),
  }),
]

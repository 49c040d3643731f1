// Runs Workers in workerd, each in a process of its own, so that its CPU time can be measured. They
// run without wrangler's development proxy, which would use three times as much CPU as they do.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type BuildOptions, build } from 'esbuild'
import { root } from '../scripts/paths.ts'
import { sourceConfig, workerBundle } from '../scripts/source-edge.ts'
import { TEST_SECRET } from '../test/support/clients/passes.ts'
import { logText } from '../test/support/servers/child-output.ts'
import { launchWorker } from '../test/support/servers/workerd.ts'
import type { Side } from './benchmark.ts'

export interface Worker {
  readonly script: string
  /** The modules that the script imports, by file name. */
  readonly modules?: Readonly<Record<string, string>>
  /** Compatibility flags in addition to those of wrangler.toml. */
  readonly flags?: readonly string[]
  /** The Worker's Durable Object classes, by binding name. */
  readonly classes: Readonly<Record<string, string>>
  readonly settings: Readonly<Record<string, string>>
}

export interface Workerd extends AsyncDisposable {
  readonly port: number
  /**
   * Each of these ports leads to a separate isolate of the Worker, which shares the Durable Objects
   * behind `port`.
   */
  readonly sparePorts: readonly number[]
  readonly pid: number
  stop(): Promise<void>
}

export interface Server extends Workerd {
  readonly side: Side
}

const config = sourceConfig()

/**
 * The edge for load generators, with every feature enabled. One generated socket sends far more
 * than a real member may, so the limits are too high to be reached. The code that checks them still
 * runs.
 */
export const unlimitedEdge = async (): Promise<Worker> => ({
  script: await bundle({ entryPoints: ['test/support/edge/worker-with-overrides.ts'] }),
  classes: Object.fromEntries(
    config.durable_objects.bindings.map(({ name, class_name }) => [name, class_name]),
  ),
  settings: {
    FEATURES: '*',
    NETWORKS: '*',
    ROOM_TOKENS_PER_SECOND: '1000000',
    ROOM_BYTES_PER_SECOND: '1073741824',
    PRESENCE_TIMEOUT_MS: '600000',
    TEST_TOPIC_SOCKETS_MAX: '30000',
    PASS_SECRET: TEST_SECRET,
    FREE_PASSES_PER_HOUR: '1000000',
  },
})

export const bareWorker = async (): Promise<Worker> => ({
  script: await bundle({ entryPoints: ['bench/bare/worker.ts'] }),
  classes: { ROOMS: 'BareRoom', MAILBOXES: 'BareMailbox' },
  settings: {},
})

/**
 * Starts one side of a comparison that uses a load generator. Benchmarks with real clients use
 * deployed-edge.ts instead.
 */
export async function serve(side: Side): Promise<Server> {
  return { side, ...(await startWorkerd(await (side === 'ours' ? unlimitedEdge() : bareWorker()))) }
}

export async function startWorkerd(worker: Worker, spareIsolates = 0): Promise<Workerd> {
  const stateFolder = mkdtempSync(join(tmpdir(), 'waypost-bench-'))
  const bindings = Object.entries(worker.classes).map(([name, class_name]) => ({
    name,
    class_name,
  }))
  const workerd = launchWorker({
    resolveFrom: root,
    config: {
      ...config,
      compatibility_flags: [...config.compatibility_flags, ...(worker.flags ?? [])],
      durable_objects: { bindings },
      vars: worker.settings,
    },
    modules: { ...worker.modules, 'worker.js': worker.script },
    port: 0,
    stateFolder,
    spareIsolates,
    onLog: logText,
  })

  const stop = async () => {
    await workerd.stop()
    rmSync(stateFolder, { recursive: true, force: true })
  }

  try {
    const ports = await workerd.listening
    return { ...ports, pid: workerd.child.pid!, stop, [Symbol.asyncDispose]: stop }
  } catch (error) {
    await stop()
    throw error
  }
}

/** Runs the work with both servers. Stops them afterwards, even if the work fails. */
export async function withServers<Result>(
  work: (servers: Readonly<Record<Side, Server>>) => Promise<Result>,
): Promise<Result> {
  const ours = await serve('ours')
  try {
    const bare = await serve('bare')
    return await work({ ours, bare }).finally(bare.stop)
  } finally {
    await ours.stop()
  }
}

export async function bundle(options: BuildOptions): Promise<string> {
  const { outputFiles } = await build({ ...workerBundle, ...options, write: false })
  return outputFiles[0]!.text
}

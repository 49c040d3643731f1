// An edge that runs under `waypost serve`, for the same scenarios as any other edge. It is either
// one server, or a cluster of nodes on an S3 bucket. This file plays the operator's other parts: a
// load balancer, and a supervisor that restarts a node that exits by itself.

import { once } from 'node:events'
import { appendFileSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { root } from '../../scripts/paths.ts'
import { sourceConfig, workerBundle } from '../../scripts/source-edge.ts'
import { cheapNodeIdsBundled } from '../support/clients/cheap-node-ids.ts'
import { bundled } from '../support/pages/bundles.ts'
import { ADMIN_TOKEN } from '../support/servers/cli.ts'
import { ALLOW_LIMIT_OVERRIDES } from '../support/servers/limit-overrides.ts'
import { type EdgeVars, freePort, TEST_VARS } from '../support/servers/local-edge.ts'
import { type Bucket, startBucket } from '../support/servers/seaweed.ts'
import { ServedEdge } from '../support/servers/served-edge.ts'

/**
 * systemd restarts a node every second for ever. We give up after this many attempts, so that a
 * broken run ends.
 */
const STARTS_MAX = 20
const RESTART_MS = 1_000

let built: Promise<void> | undefined

/**
 * Writes an application whose own Worker is the one that the other runs use. Its node ids are as
 * cheap as those of the clients.
 */
async function writeApplication(folder: string): Promise<void> {
  built ??= import('../../scripts/build-edge.ts').then(({ buildEdge }) => buildEdge())
  await built

  const contents = `export * from './workers/index.ts'\nexport { default } from './test/faults/worker.edge.ts'`
  const files = await bundled({
    ...workerBundle,
    stdin: { contents: contents + ALLOW_LIMIT_OVERRIDES, resolveDir: root },
    plugins: [cheapNodeIdsBundled],
  })

  writeFileSync(join(folder, 'worker.js'), files.get('stdin.js') ?? '')
  const config = sourceConfig()
  const exports = Object.fromEntries(
    config.durable_objects.bindings.map(({ class_name: name }) => [
      name,
      { type: 'durable-object', storage: 'sqlite' },
    ]),
  )

  writeFileSync(
    join(folder, 'wrangler.json'),
    JSON.stringify({ main: 'worker.js', ...config, exports }),
  )
  symlinkSync(join(root, 'node_modules'), join(folder, 'node_modules'))
}

/** One machine. Faults overlap, so its starts and stops are queued. */
class Node {
  readonly server: ServedEdge
  readonly #log: (text: string) => void
  readonly #isInCluster: boolean
  #queue: Promise<unknown> = Promise.resolve()
  #shouldRun = false

  constructor(server: ServedEdge, log: (text: string) => void, isInCluster: boolean) {
    this.#isInCluster = isInCluster
    this.server = server
    this.#log = log
  }

  up(): Promise<void> {
    return this.#enqueue(async () => {
      this.#shouldRun = true
      await this.#start()
    })
  }

  /** Resolves to the exit code. */
  down(how: 'terminate' | 'kill' | 'destroy'): Promise<number | null> {
    return this.#enqueue(async () => {
      this.#shouldRun = false
      await (how === 'terminate' ? this.server.terminate() : this.server.kill())

      if (how === 'destroy') {
        this.server.deleteDisk()
      }

      return this.server.exited
    })
  }

  async #start(attempt = 1): Promise<void> {
    if (!this.#shouldRun || this.server.isRunning) {
      return
    }

    try {
      await this.server.up()
    } catch (error) {
      // A node exits if the bucket fails its first request. A single server depends on nothing, so
      // it has no such excuse.
      if (attempt === STARTS_MAX || !this.#isInCluster) {
        throw error
      }

      this.#log('The supervisor restarts this node, because it failed to start.\n')
      return sleep(RESTART_MS).then(() => this.#start(attempt + 1))
    }

    // A node exits by itself if it has lost its lease, for example because it was frozen.
    this.server.exited
      .then(() => this.#enqueue(() => this.#start()))
      .catch((error) => this.#log(`The supervisor could not restart this node: ${error}\n`))
  }

  #enqueue<T>(step: () => Promise<T>): Promise<T> {
    const result = this.#queue.then(step, step)
    this.#queue = result
    return result
  }
}

export class SelfHostedEdge {
  readonly nodes: Node[] = []
  readonly evictions = 0
  readonly #folder = mkdtempSync(join(tmpdir(), 'waypost-self-hosted-'))
  readonly #balancer = createServer({ noDelay: true }, (socket) => this.#balance(socket))
  #bucket: Bucket | undefined
  #connections = 0

  /**
   * Starts one server, or a cluster if there are several nodes. The logs are written to
   * `logFolder`.
   */
  static async start(nodes: number, vars: EdgeVars, logFolder: string): Promise<SelfHostedEdge> {
    const edge = new SelfHostedEdge()
    try {
      await edge.#start(nodes, vars, logFolder)
      return edge
    } catch (error) {
      await edge.stop()
      throw error
    }
  }

  get port(): number {
    return (this.#balancer.address() as AddressInfo).port
  }

  /** The target of signals that freeze the edge: the process group of the first node. */
  get pid(): number {
    return -this.nodes[0]!.server.pid
  }

  async up(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.up()))
  }

  /** Kills all nodes. A cluster also loses all its disks, so only the bucket remains. */
  async kill(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.down(this.#bucket ? 'destroy' : 'kill')))
  }

  async stop(): Promise<void> {
    this.#balancer.close()
    await Promise.all(this.nodes.map((node) => node.down('destroy')))
    await this.#bucket?.stop()
    rmSync(this.#folder, { recursive: true, force: true })
  }

  async #start(count: number, vars: EdgeVars, logFolder: string): Promise<void> {
    await writeApplication(this.#folder)
    const bucket = count > 1 ? await startBucket(join(logFolder, 'bucket.log')) : undefined
    this.#bucket = bucket

    // All clients share the loopback address, which the other runs do not limit either.
    const settings = { ...TEST_VARS, ADMIN_TOKEN, TEST_RATE_LIMIT_LOCAL: 'false', ...vars }
    const env = {
      ...settings,
      ...bucket?.env,
      WAYPOST_VARS: Object.keys(settings).join(),
      WORKERD_CLUSTER_KEY: 'k'.repeat(64),
    }

    for (let index = 0; index < count; index++) {
      const args = bucket
        ? ['--cluster', bucket.url, '--node', `127.0.0.1:${await freePort()}`]
        : []
      const onLog = (text: string) => appendFileSync(join(logFolder, `node-${index}.log`), text)
      this.nodes.push(
        new Node(
          new ServedEdge(await freePort(), { folder: this.#folder, args, env, onLog }),
          onLog,
          count > 1,
        ),
      )
    }

    await this.up()
    await once(this.#balancer.listen(0, '127.0.0.1'), 'listening')
  }

  /** Gives each connection to the next node in turn, and skips nodes that refuse it. */
  #balance(near: Socket, first = this.#connections++, attempt = 0): void {
    if (attempt === 0) {
      near.on('error', () => near.destroy())
    }

    if (attempt === this.nodes.length) {
      near.resetAndDestroy()
      return
    }

    const { port } = this.nodes[(first + attempt) % this.nodes.length]!.server
    const far = connect({ port, host: '127.0.0.1', noDelay: true })
    const tryNext = () => near.destroyed || this.#balance(near, first, attempt + 1)
    far.once('error', tryNext).once('connect', () => {
      far.off('error', tryNext).on('error', () => near.destroy())

      if (near.destroyed) {
        far.destroy()
        return
      }

      near.on('close', () => far.destroy())
      near.pipe(far).pipe(near)
    })
  }
}

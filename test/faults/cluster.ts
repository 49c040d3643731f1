// All the parts of one run: real edges, the actors, and the history that they write. A cluster
// shares nothing with other clusters, so several can run at once.

import { appendFileSync, mkdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { identitiesIn } from '../../client/node.ts'
import { dist } from '../../scripts/paths.ts'
import { FlakyProxy } from '../support/network/flaky-proxy.ts'
import { type EdgeVars, LocalEdge } from '../support/servers/local-edge.ts'
import { Actor, type ActorOptions } from './clients/actor.ts'
import type { Snapshot } from './clients/workload.ts'
import type { ClientName, ClusterEvent } from './history/events.ts'
import { record } from './history/history.ts'
import { SelfHostedEdge } from './self-hosted.ts'

export interface ClusterOptions {
  /** The number of edges, which defaults to 1. All clients list the edges in the same order. */
  readonly edges?: number
  readonly vars?: EdgeVars
  /**
   * If this is above 0, the edges run in the production-like mode, and evict random idle objects at
   * this rate.
   */
  readonly evictionsPerSecond?: number
  /**
   * If this is set, each edge runs under `waypost serve`: as one server, or as a cluster of this
   * many nodes on an S3 bucket.
   */
  readonly nodes?: number
}

/**
 * The pass quota is raised because all clients connect from one IP address. Documents are
 * checkpointed more often than by default.
 */
const VARS: EdgeVars = {
  ICE_SERVERS: '[]',
  FREE_PASSES_PER_HOUR: 1_000_000,
  AGREEMENT_ROOMS: 'vote',
  TEST_DOCUMENT_CHECKPOINT_ENTRIES: 20,
}

/**
 * A client that does not respond for this long is assumed to be stuck in a loop. The limit is
 * generous, because the machine may be busy.
 */
const ANSWER_MS = 20_000

/** Resolves to the promise's value, or to `late` if the promise has not settled within `ms`. */
export async function within<T>(ms: number, promise: Promise<T>): Promise<T | 'late'> {
  const done = new AbortController()
  try {
    return await Promise.race([promise, sleep(ms, 'late' as const, { signal: done.signal })])
  } finally {
    done.abort()
  }
}

export class Cluster implements AsyncDisposable {
  /**
   * The folder with the history, the edges' logs and the devices' storage. It is kept after the
   * run, for debugging.
   */
  readonly folder: string
  readonly history: string
  readonly edges: (LocalEdge | SelfHostedEdge)[] = []
  readonly actors: Actor[] = []
  readonly #seed: number
  readonly #vars: EdgeVars
  /** The ids of the persistent identities, by name. */
  readonly #ids: Record<string, string> = {}
  #documentUrl: string | undefined

  private constructor(name: string, seed: number, vars: EdgeVars) {
    this.folder = join(dist, 'faults', `${name}-${seed}`)
    this.history = join(this.folder, 'history.jsonl')
    this.#seed = seed
    this.#vars = { ...VARS, ...vars }
    rmSync(this.folder, { recursive: true, force: true })
    mkdirSync(this.folder, { recursive: true })
  }

  static async start(
    name: string,
    seed: number,
    { edges = 1, vars = {}, evictionsPerSecond = 0, nodes }: ClusterOptions = {},
  ): Promise<Cluster> {
    const cluster = new Cluster(name, seed, vars)
    const onLog = (text: string) => appendFileSync(join(cluster.folder, 'edge.log'), text)

    for (let count = 0; count < edges; count++) {
      // Separate deployments do not accept each other's passes.
      const own = count === 0 ? {} : { PASS_SECRET: `${count}`.repeat(42).concat('A') }
      const options = {
        vars: { ...cluster.#vars, ...own },
        entry: 'test/faults/worker.edge.ts',
        onLog,
      }

      const cloud = { evictionsPerSecond, seed, plan: 'paid' } as const
      cluster.edges.push(
        nodes === undefined
          ? await LocalEdge.start({ ...options, ...(evictionsPerSecond > 0 && { cloud }) })
          : await SelfHostedEdge.start(nodes, options.vars, cluster.folder),
      )
    }

    return cluster
  }

  /** The running clients, each with its actor. */
  get clients(): (readonly [Actor, ClientName])[] {
    return this.actors.flatMap((actor) => actor.clients.map((client) => [actor, client] as const))
  }

  record(event: ClusterEvent): void {
    record(this.history, event)
  }

  /** Starts an actor. Its clients are connected, but have opened nothing yet. */
  async add(options: ActorOptions): Promise<Actor> {
    const proxies = await Promise.all(this.edges.map(({ port }) => FlakyProxy.before(port)))
    const tokenSecret = this.#vars.TOKEN_SECRET as string | undefined
    const actor = new Actor(options, proxies, {
      folder: this.folder,
      history: this.history,
      seed: this.#seed,
      tokenSecret,
    })

    this.actors.push(actor)

    if (!options.hasLogin) {
      await this.#copyIdentity(actor)
    }

    const [client] = await actor.start()
    if (actor.identity !== undefined) {
      this.#ids[actor.identity] = await actor.command(client!, 'id')
    }

    return actor
  }

  /** If the actors have logins, the first of them shares a document with the other users. */
  async shareDocument(): Promise<void> {
    const [owner] = this.actors
    if (!owner?.options.hasLogin) {
      return
    }

    const others = Object.keys(this.#ids).filter((name) => name !== owner.identity)
    this.#documentUrl = await owner.command(owner.clients[0]!, 'shareDocument', others)
  }

  /** Makes the clients open their rooms, topics and documents. */
  async open(actor: Actor, clients = actor.clients): Promise<void> {
    const voting = this.actors.filter(({ options }) => options.activities.includes('vote'))
    const roster = {
      ids: this.#ids,
      voters: voting.map(({ identity }) => this.#ids[identity!]!),
      documentUrl: this.#documentUrl,
    }

    await Promise.all(clients.map((client) => actor.command(client, 'open', roster)))
  }

  async commandAll(method: 'resume' | 'pause' | 'probe'): Promise<void> {
    await Promise.all(
      this.clients.map(([actor, client]) => within(3 * ANSWER_MS, actor.command(client, method))),
    )
  }

  /** Returns a snapshot of each client's state. Throws if a client does not respond. */
  snapshots(): Promise<Snapshot[]> {
    return Promise.all(
      this.clients.map(async ([actor, client]) => {
        const snapshot = await within(ANSWER_MS, actor.command(client, 'snapshot'))
        if (snapshot === 'late') {
          throw new Error(`the event loop of ${client} is blocked`)
        }

        return snapshot
      }),
    )
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([
      ...this.actors.map((actor) => actor.dispose()),
      ...this.edges.map((edge) => edge.stop()),
    ])
  }

  /** Copies an identity to a second device by exporting and importing it, as a user would. */
  async #copyIdentity({ identity, device, directory }: Actor): Promise<void> {
    const owners = this.actors.filter(
      (other) => other.identity === identity && other.clients.length > 0,
    )
    if (
      identity === undefined ||
      owners.length === 0 ||
      owners.some((other) => other.device === device)
    ) {
      return
    }

    const passphrase = 'five random words or more'
    const backup = await identitiesIn(owners[0]!.directory).export(identity, passphrase)
    await identitiesIn(directory).import(identity, backup, passphrase)
  }
}

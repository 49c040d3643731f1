// An actor is a process or a browser that faults can target. It runs clients, and reaches each edge
// through a separate proxy.

import { join } from 'node:path'
import type { FlakyProxy } from '../../support/network/flaky-proxy.ts'
import type { ClientName } from '../history/events.ts'
import { record } from '../history/history.ts'
import { type Conditions, NORMAL_CONDITIONS, type Transport } from './host.ts'
import { BrowserRuntime, NodeRuntime, type Runtime } from './runtimes.ts'
import type { Activity, Workload } from './workload.ts'

export interface ActorOptions {
  readonly name: string
  readonly transport: Transport
  readonly activities: readonly Activity[]
  /** Number of calls per second that each client makes. Default: 3. */
  readonly callsPerSecond?: number
  /**
   * The number of clients, which act as tabs of one peer if the identity is persistent. Default: 1.
   */
  readonly clients?: number
  /**
   * The name of the persistent identity, or false to give each client a new id. Defaults to the
   * actor's name.
   */
  readonly identity?: string | false
  /**
   * The name of the actor's device. Actors on the same device share its storage. Defaults to the
   * actor's name.
   */
  readonly device?: string
  /**
   * If true, the identity is a logged-in user's, and each device derives it from a secret. This
   * needs a closed edge.
   */
  readonly hasLogin?: boolean
  readonly clockOffsetMs?: number
}

export interface Surroundings {
  readonly folder: string
  readonly history: string
  readonly seed: number
  readonly tokenSecret: string | undefined
}

export class Actor {
  readonly options: ActorOptions
  /** One proxy for each edge. */
  readonly proxies: readonly FlakyProxy[]
  readonly identity: string | undefined
  readonly device: string
  /** The running clients, oldest first. */
  clients: readonly ClientName[] = []
  readonly #surroundings: Surroundings
  #runtime: Runtime | undefined
  #conditions: Conditions
  #started = 0

  constructor(options: ActorOptions, proxies: readonly FlakyProxy[], surroundings: Surroundings) {
    const { name, identity = name, device = name, clockOffsetMs = 0 } = options
    this.options = options
    this.proxies = proxies
    this.identity = identity || undefined
    this.device = device
    this.#surroundings = surroundings
    this.#conditions = { ...NORMAL_CONDITIONS, clockOffsetMs }
  }

  get edges(): readonly string[] {
    return this.proxies.map(({ url }) => `${url}/edge/`)
  }

  /** The folder in which a Node process stores the identity. */
  get directory(): string {
    return join(this.#surroundings.folder, this.device)
  }

  /** Starts the clients that are not running, and returns their names. */
  async start(): Promise<readonly ClientName[]> {
    const { name, transport, clients = 1 } = this.options
    const { history } = this.#surroundings
    this.#runtime ??= await (transport === 'browser'
      ? BrowserRuntime.start(history)
      : NodeRuntime.start(history, name, this.edges))

    const running = this.clients.length
    while (this.clients.length < clients) {
      await this.#startClient(this.#runtime, `${name}.${++this.#started}`)
    }

    return this.clients.slice(running)
  }

  command<Method extends keyof Workload>(
    client: ClientName,
    method: Method,
    ...args: Parameters<Workload[Method]>
  ) {
    const result = this.#runtime!.call(client, 'command', client, method, args)
    return result as Promise<Awaited<ReturnType<Workload[Method]>>>
  }

  async setConditions(changes: Partial<Conditions>): Promise<void> {
    this.#conditions = { ...this.#conditions, ...changes }
    await Promise.all(
      this.clients.map((client) => this.#runtime!.call(client, 'setConditions', this.#conditions)),
    )
  }

  freeze(): Promise<() => void> {
    return this.#runtime!.freeze()
  }

  async kill(): Promise<void> {
    const clients = this.clients
    this.clients = []
    await this.#runtime!.kill()

    for (const client of clients) {
      record(this.#surroundings.history, { type: 'ended', client, how: 'killed' })
    }

    if (this.#runtime instanceof NodeRuntime) {
      this.#runtime = undefined
    }
  }

  async close(client: ClientName): Promise<void> {
    this.clients = this.clients.filter((other) => other !== client)
    record(this.#surroundings.history, { type: 'ended', client, how: 'closed' })
    await this.command(client, 'close')
  }

  /** Resolves when the process has exited by itself. Close all clients first. */
  async release(): Promise<void> {
    await this.#runtime?.release()
  }

  async dispose(): Promise<void> {
    await this.#runtime?.dispose()
    await Promise.all(this.proxies.map((proxy) => proxy.close()))
  }

  async #startClient(runtime: Runtime, name: ClientName): Promise<void> {
    const { history, seed, tokenSecret } = this.#surroundings
    const { transport, activities, callsPerSecond = 3, hasLogin = false } = this.options
    const identity = this.identity && { name: this.identity, directory: this.directory }
    const device = identity ? this.device : name
    record(history, {
      type: 'started',
      client: name,
      identity: this.identity ?? name,
      device,
      hasLogin,
    })

    await runtime.call(name, 'setConditions', this.#conditions)
    const options = {
      name,
      seed,
      activities,
      callsPerSecond,
      hasLogin,
      edges: this.edges,
      transport,
      identity,
      tokenSecret,
    }

    await runtime.call(name, 'start', options)
    this.clients = [...this.clients, name]

    // A fault may have begun or ended while the client was starting.
    await runtime.call(name, 'setConditions', this.#conditions)
  }
}

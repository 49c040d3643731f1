// The faults that a scenario can inject. Each method records its fault in the history, and resolves
// when the fault has been healed. Durations are in seconds. A scenario may overlap faults freely,
// except two of the same kind on one actor.

import { setTimeout as sleep } from 'node:timers/promises'
import type { FlakyProxy } from '../support/network/flaky-proxy.ts'
import type { Actor } from './clients/actor.ts'
import type { Cluster } from './cluster.ts'
import { Random } from './payloads.ts'
import type { SelfHostedEdge } from './self-hosted.ts'

/** The faults that can affect an actor's connections to the edges. */
const NETWORK_FAULTS = {
  /** Existing connections are reset, and new ones are refused. */
  refuse: (proxy: FlakyProxy) => proxy.refuse(),
  /** All data is held back, and delivered when the fault ends. */
  stall: (proxy: FlakyProxy) => proxy.goSilent(),
  /** All data is lost, and the affected connections never recover. Neither end is notified. */
  blackhole: (proxy: FlakyProxy) => proxy.goSilent(),
  delay: (proxy: FlakyProxy) => proxy.slowDown({ delayMs: 300 }),
  throttle: (proxy: FlakyProxy) => proxy.slowDown({ bytesPerSecond: 32_000 }),
}

export type NetworkFault = keyof typeof NETWORK_FAULTS

export const OUTAGES: readonly NetworkFault[] = ['refuse', 'stall', 'blackhole']

export class Nemesis {
  readonly random: Random
  readonly #cluster: Cluster
  #lastId = 0

  constructor(cluster: Cluster, seed: string) {
    this.#cluster = cluster
    this.random = new Random(seed)
  }

  get actors(): readonly Actor[] {
    return this.#cluster.actors
  }

  actor(name: string): Actor {
    return this.actors.find(({ options }) => options.name === name)!
  }

  wait(seconds: number): Promise<void> {
    return sleep(seconds * 1_000)
  }

  /**
   * Injects one fault after another for about `seconds`, with pauses of up to `pauseMax` seconds.
   */
  async repeat(seconds: number, pauseMax: number, inject: () => Promise<unknown>): Promise<void> {
    const endMs = performance.now() + seconds * 1_000
    while (performance.now() < endMs) {
      await this.wait(this.random.between(0.5, pauseMax))
      await inject()
    }
  }

  /**
   * Injects a fault into the actor's connections to all edges, or to the given edge. Direct links
   * are unaffected.
   */
  network(actor: Actor, kind: NetworkFault, seconds: number, edge?: number): Promise<void> {
    const proxies = actor.proxies.filter((_, index) => edge === undefined || edge === index)
    return this.#fault(kind, [actor], async () => {
      for (const proxy of proxies) {
        NETWORK_FAULTS[kind](proxy)
      }

      await this.wait(seconds)

      for (const proxy of proxies) {
        if (kind === 'blackhole') {
          proxy.loseConnections()
        }

        proxy.recover()
      }
    })
  }

  directLinks(actor: Actor, state: 'stalled' | 'cut', seconds: number): Promise<void> {
    return this.#fault(`direct-${state}`, [actor], async () => {
      await actor.setConditions({ directLinks: state })
      await this.wait(seconds)
      await actor.setConditions({ directLinks: 'open' })
    })
  }

  /** Cuts the actor off from both the edge and its direct links. */
  async isolate(actor: Actor, seconds: number): Promise<void> {
    await Promise.all([
      this.network(actor, this.random.pick(OUTAGES), seconds),
      this.directLinks(actor, this.random.pick(['stalled', 'cut'] as const), seconds),
    ])
  }

  freeze(actor: Actor, seconds: number): Promise<void> {
    return this.#fault('freeze', [actor], async () => {
      const thaw = await actor.freeze()
      await this.wait(seconds)
      thaw()
    })
  }

  /** Kills the actor's clients, and starts new ones with the same storage. */
  crash(actor: Actor, seconds: number): Promise<void> {
    return this.#fault('crash', [actor], async () => {
      await actor.kill()
      await this.wait(seconds)
      await this.#restart(actor)
    })
  }

  /** Closes the actor's oldest client in the middle of its work, and starts a new one. */
  reload(actor: Actor): Promise<void> {
    return this.#fault('reload', [], async () => {
      await actor.close(actor.clients[0]!)
      await this.#restart(actor)
    })
  }

  setClock(actor: Actor, clockOffsetMs: number): Promise<void> {
    return this.#fault('clock', [actor], () => actor.setConditions({ clockOffsetMs }))
  }

  failTokenServer(actor: Actor, seconds: number): Promise<void> {
    return this.#fault('token-server', [actor], async () => {
      await actor.setConditions({ isTokenServerDown: true })
      await this.wait(seconds)
      await actor.setConditions({ isTokenServerDown: false })
    })
  }

  /**
   * Stops all traffic. After ten idle seconds the edge's objects hibernate, and lose their
   * in-memory state.
   */
  idle(seconds: number): Promise<void> {
    return this.#fault('idle', [], async () => {
      await this.#cluster.commandAll('pause')
      await this.wait(seconds)
      await this.#cluster.commandAll('resume')
    })
  }

  killEdge(seconds: number, index = 0): Promise<void> {
    const edge = this.#cluster.edges[index]!
    return this.#fault('kill-edge', this.actors, async () => {
      await edge.kill()
      await this.wait(seconds)
      await edge.up()
    })
  }

  freezeEdge(seconds: number, index = 0): Promise<void> {
    const { pid } = this.#cluster.edges[index]!
    return this.#fault('freeze-edge', this.actors, async () => {
      process.kill(pid, 'SIGSTOP')
      await this.wait(seconds)
      process.kill(pid, 'SIGCONT')
    })
  }

  /**
   * Kills one node of a self-hosted cluster and deletes its disk. An empty machine then takes its
   * place.
   */
  loseNode(index: number, seconds: number): Promise<void> {
    const node = (this.#cluster.edges[0] as SelfHostedEdge).nodes[index]!
    return this.#fault('lose-node', this.actors, async () => {
      await node.down('destroy')
      await this.wait(seconds)
      await node.up()
    })
  }

  /** Restarts one node of a self-hosted edge with SIGTERM, as an upgrade does. */
  restartNode(index: number): Promise<void> {
    const node = (this.#cluster.edges[0] as SelfHostedEdge).nodes[index]!
    return this.#fault('restart-node', this.actors, async () => {
      const code = await node.down('terminate')
      if (code !== 0) {
        throw new Error(`node ${index} exited with code ${code} after SIGTERM`)
      }

      await node.up()
    })
  }

  /**
   * Kills the edge and all clients at once. Before the clients return, a new client reads the
   * document using only what the edge has stored.
   */
  blackout(): Promise<void> {
    const [edge, actors] = [this.#cluster.edges[0]!, [...this.actors]]
    return this.#fault('blackout', actors, async () => {
      await Promise.all([edge.kill(), ...actors.map((actor) => actor.kill())])
      await edge.up()
      await this.#readDocument()
      await Promise.all(actors.map((actor) => this.#restart(actor)))
    })
  }

  async #readDocument(): Promise<void> {
    const name = `reader${this.#lastId}`
    const reader = await this.#cluster.add({
      name,
      transport: 'relay',
      identity: false,
      activities: ['edit'],
    })

    const client = reader.clients[0]!
    await this.#cluster.open(reader)

    for (let attempt = 0; attempt < 150; attempt++, await sleep(200)) {
      if ((await reader.command(client, 'snapshot')).document?.state.startsWith('synced')) {
        break
      }
    }

    await reader.command(client, 'recordContent', 'edge')
    await reader.kill()
    await reader.dispose()
    this.#cluster.actors.splice(this.#cluster.actors.indexOf(reader), 1)
  }

  async #restart(actor: Actor): Promise<void> {
    const clients = await actor.start()
    await this.#cluster.open(actor, clients)
    await Promise.all(clients.map((client) => actor.command(client, 'resume')))
  }

  async #fault(
    kind: string,
    victims: readonly Actor[],
    inject: () => Promise<void>,
  ): Promise<void> {
    const id = ++this.#lastId
    this.#cluster.record({
      type: 'fault',
      id,
      kind,
      clients: victims.flatMap(({ clients }) => clients),
    })

    await inject()
    this.#cluster.record({ type: 'healed', id })
  }
}

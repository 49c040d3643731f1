// Runs the connection manager (protocol/connections/manager) on the links of a client.

import { parseEndpointKey, toEndpointKey } from '../../protocol/connections/frames.ts'
import { CONNECTING_MAX } from '../../protocol/connections/limits.ts'
import {
  ConnectionManager,
  type LinkReport,
  type ManagerEffect,
  type ManagerInput,
} from '../../protocol/connections/manager/machine.ts'
import type { ConnectionSettings } from '../../protocol/connections/settings.ts'
import {
  type Endpoint,
  type FeatureHost,
  MachineRunner,
  nowMs,
  oncePerMicrotask,
} from '../core/index.ts'
import { extendCore, getLinks, isServer } from '../core/internals.ts'
import type { Circuits } from './circuits.ts'
import type { Traffic } from './traffic.ts'
import type { Holder, HolderListener } from './types.ts'

interface Holding {
  readonly listener: HolderListener
  /**
   * The peers whose links are held open, each with an optional function that starts the connection.
   */
  readonly peers: Map<string, (() => void) | undefined>
}

export class Pool {
  readonly #host: FeatureHost
  readonly #traffic: Traffic
  readonly #circuits: Circuits
  readonly #machine: ConnectionManager
  readonly #runner: MachineRunner<ManagerInput, ManagerEffect>
  readonly #holdings = new Map<string, Holding>()
  #lastHolder = 0

  constructor(
    host: FeatureHost,
    settings: ConnectionSettings,
    traffic: Traffic,
    circuits: Circuits,
  ) {
    this.#host = host
    this.#traffic = traffic
    this.#circuits = circuits
    this.#machine = new ConnectionManager({
      settings,
      isServer: isServer(),
      links: () => this.#reports(),
      leastUseful: (holder, peers) => {
        const endpoint = this.#holdings
          .get(holder)
          ?.listener.leastUseful(peers.map(parseEndpointKey))
        return endpoint && toEndpointKey(endpoint)
      },
    })

    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
    getLinks(host).holdWhile((endpoint) => this.#machine.keeps(toEndpointKey(endpoint)))
    getLinks(host).onChange(oncePerMicrotask(() => this.#runner.dispatch({ kind: 'wake' })))
    host.signal.addEventListener('abort', () => this.#runner.stop(), { once: true })

    if (host.signal.aborted) {
      this.#runner.stop()
    }

    this.configured()
  }

  /**
   * Sets the core's limit on direct connections a little above the size of the pool, to leave room
   * for connections that are still opening.
   */
  configured(): void {
    extendCore(this.#host, { featureLinksMax: this.#machine.linksMax + CONNECTING_MAX })
    this.#runner.dispatch({ kind: 'wake' })
  }

  holder(listener: HolderListener): Holder {
    const holder = String(++this.#lastHolder)
    const peers: Holding['peers'] = new Map()
    const machine = this.#machine
    const release = (peer: string, avoid = false) => {
      peers.delete(peer)
      this.#runner.dispatch({ kind: 'release', holder, peer, avoid })
    }
    this.#holdings.set(holder, { listener, peers })

    return {
      hold: (endpoint, connect) => {
        const peer = toEndpointKey(endpoint)
        if (peers.has(peer) || !this.#holdings.has(holder)) {
          return
        }

        peers.set(peer, connect)
        this.#runner.dispatch({ kind: 'hold', holder, peer })
      },
      release: (endpoint, options) => release(toEndpointKey(endpoint), options?.avoid),
      get hasCapacity() {
        return machine.hasCapacity(holder)
      },
      isBackingOff: (endpoint) => machine.isBackingOff(toEndpointKey(endpoint), nowMs()),
      close: () => {
        this.#holdings.delete(holder)
        for (const peer of [...peers.keys()]) {
          release(peer)
        }
      },
    }
  }

  isHeld(peer: string): boolean {
    return this.#machine.isHeld(peer)
  }

  heldByPeer(endpoint: Endpoint, isHeld: boolean): void {
    this.#runner.dispatch({ kind: 'heldByPeer', peer: toEndpointKey(endpoint), isHeld })
  }

  /**
   * Reports the state of each link. A circuit is never pinged and always counts as alive, because
   * it is closed when the other end is lost.
   */
  *#reports(): Iterable<LinkReport> {
    const links = getLinks(this.#host).all
    for (const { endpoint, isReachable, isConnecting, isUsed, receivedAtMs } of links) {
      const peer = toEndpointKey(endpoint)
      const isCircuit = this.#circuits.has(peer)
      if (!isConnecting && !isCircuit) {
        continue
      }

      const isUp = receivedAtMs !== undefined || (isCircuit && isReachable)
      yield { peer, isUp, isUsed, receivedAtMs: receivedAtMs ?? nowMs() }
    }
  }

  #perform(effect: ManagerEffect): void {
    const { peer } = effect
    const endpoint = parseEndpointKey(peer)

    switch (effect.kind) {
      case 'connect':
        for (const { peers } of this.#holdings.values()) {
          peers.get(peer)?.()
        }
        return getLinks(this.#host).connect(endpoint)

      case 'close':
        this.#circuits.closeIntroduced(peer)
        getLinks(this.#host).close(endpoint)
        return

      case 'announce':
        this.#traffic.sendNow(endpoint, { kind: 'held', isHeld: effect.isHeld })
        return

      case 'state': {
        const holding = this.#holdings.get(effect.holder)
        if (holding?.peers.has(peer) !== true) {
          return
        }

        if (effect.state === 'failed') {
          holding.peers.delete(peer)
        }

        return holding.listener.changed(endpoint, effect.state)
      }
    }
  }
}

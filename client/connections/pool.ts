// Runs the connection manager (protocol/connections/manager) on the links of a client.

import { keyOf, tabOf } from '../../protocol/connections/frames.ts'
import { ConnectionManager } from '../../protocol/connections/manager/machine.ts'
import type { LinkReport, ManagerEffect, ManagerInput } from '../../protocol/connections/manager/types.ts'
import type { ConnectionSettings } from '../../protocol/connections/settings.ts'
import { type Endpoint, type FeatureHost, MachineRunner, nowMs, oncePerMicrotask } from '../core/index.ts'
import type { Circuits } from './circuits.ts'
import { isServer } from './device.ts'
import type { Traffic } from './traffic.ts'
import type { Holder, HolderListener } from './types.ts'

interface Holding {
  readonly listener: HolderListener
  /** The held peers, each with the function that connects to it. */
  readonly peers: Map<string, (() => void) | undefined>
}

export class Pool {
  readonly #host: FeatureHost
  readonly #settings: ConnectionSettings
  readonly #traffic: Traffic
  readonly #circuits: Circuits
  readonly #machine: ConnectionManager
  readonly #runner: MachineRunner<ManagerInput, ManagerEffect>
  readonly #holdings = new Map<string, Holding>()
  #lastHolder = 0

  constructor(host: FeatureHost, settings: ConnectionSettings, traffic: Traffic, circuits: Circuits) {
    this.#host = host
    this.#settings = settings
    this.#traffic = traffic
    this.#circuits = circuits
    this.#machine = new ConnectionManager({
      settings,
      isServer: isServer(),
      links: () => this.#reports(),
      leastUseful: (holder, peers) => {
        const tab = this.#holdings.get(holder)?.listener.leastUseful(peers.map(tabOf))
        return tab && keyOf(tab)
      },
    })
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
    host.links.onChange(oncePerMicrotask(() => this.#runner.dispatch({ kind: 'wake' })))
    host.signal.addEventListener('abort', () => this.#runner.stop(), { once: true })
    if (host.signal.aborted) this.#runner.stop()
    this.configured()
  }

  /** The core allows a few connections more than the pool, for attempts and for newcomers. */
  configured(): void {
    if (this.#host.links.canConnect)
      void this.#host.links.limit(this.#machine.linksMax + this.#settings.connectingMax)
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
      hold: (tab, connect) => {
        const peer = keyOf(tab)
        if (peers.has(peer) || !this.#holdings.has(holder)) return
        peers.set(peer, connect)
        this.#runner.dispatch({ kind: 'hold', holder, peer })
      },
      release: (tab, options) => release(keyOf(tab), options?.avoid),
      get hasPlace() {
        return machine.hasPlace(holder)
      },
      isBackingOff: (tab) => machine.isBackingOff(keyOf(tab), nowMs()),
      close: () => {
        this.#holdings.delete(holder)
        for (const peer of [...peers.keys()]) release(peer)
      },
    }
  }

  isHeld(peer: string): boolean {
    return this.#machine.isHeld(peer)
  }

  heldByPeer(tab: Endpoint, isHeld: boolean): void {
    this.#runner.dispatch({ kind: 'heldByPeer', peer: keyOf(tab), isHeld })
  }

  /** A circuit has no pings. Its carrier watches both of its links, and says when one is gone. */
  *#reports(): Iterable<LinkReport> {
    for (const { endpoint: tab, isReachable, isConnecting, isUsed, heardAtMs } of this.#host.links.all) {
      const peer = keyOf(tab)
      const isCircuit = this.#circuits.carrierOf(peer) !== undefined
      if (!isConnecting && !isCircuit) continue
      const isUp = heardAtMs !== undefined || (isCircuit && isReachable)
      yield { peer, isUp, isUsed, heardAtMs: heardAtMs ?? nowMs() }
    }
  }

  #perform(effect: ManagerEffect): void {
    const { peer } = effect
    const tab = tabOf(peer)
    switch (effect.kind) {
      case 'connect':
        for (const { peers } of this.#holdings.values()) peers.get(peer)?.()
        return this.#host.links.connect(tab)
      case 'close':
        this.#circuits.close(peer)
        if (this.#host.links.of(tab)?.isUsed !== true) this.#host.links.close(tab)
        return
      case 'announce':
        return void this.#traffic.sendNow(tab, { kind: 'held', isHeld: effect.isHeld })
      case 'state': {
        const holding = this.#holdings.get(effect.holder)
        if (holding?.peers.has(peer) !== true) return
        if (effect.state === 'failed') holding.peers.delete(peer)
        return holding.listener.changed(tab, effect.state)
      }
    }
  }
}

// The connection pool of a client. It runs the state machine in protocol/connections/manager,
// reports the state of the core's links to it, and opens and closes links as it decides.
//
// The machine decides which direct links are open. Each feature that needs links gets a *holder*,
// and a link stays open while somebody holds it. Peers are identified by their endpoint keys, which
// combine a peer id and a connection id.

import { parseEndpointKey, toEndpointKey } from '../../protocol/connections/frames.ts'
import { CONNECTING_MAX } from '../../protocol/connections/limits.ts'
import { ConnectionManager } from '../../protocol/connections/manager/machine.ts'
import type {
  LinkReport,
  ManagerEffect,
  ManagerInput,
} from '../../protocol/connections/manager/types.ts'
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

/** In some rooms, members are connected only on request. This function makes that request. */
type RequestConnection = () => void

interface HolderState {
  readonly listener: HolderListener
  /** The peers whose links are held open. The value is undefined if a peer needs no request. */
  readonly peers: Map<string, RequestConnection | undefined>
}

export class Pool {
  readonly #host: FeatureHost
  readonly #traffic: Traffic
  readonly #circuits: Circuits
  readonly #machine: ConnectionManager
  readonly #runner: MachineRunner<ManagerInput, ManagerEffect>
  readonly #holders = new Map<string, HolderState>()
  #lastHolderId = 0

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
      links: () => this.#reportLinks(),
      leastUseful: (holderId, peers) => {
        const listener = this.#holders.get(holderId)?.listener
        const endpoint = listener?.leastUseful(peers.map(parseEndpointKey))
        return endpoint && toEndpointKey(endpoint)
      },
    })

    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))

    // The core closes an unused link once we share no room with its peer. It must leave ours open.
    getLinks(host).holdWhile((endpoint) =>
      this.#machine.keepsOpenWithoutRoom(toEndpointKey(endpoint)),
    )

    // When a link changes, the machine wakes and reads the new state from `#reportLinks`.
    getLinks(host).onChange(oncePerMicrotask(() => this.#runner.dispatch({ kind: 'wake' })))

    host.signal.addEventListener('abort', () => this.#runner.stop(), { once: true })
    if (host.signal.aborted) {
      this.#runner.stop()
    }

    this.onSettingsChanged()
  }

  /**
   * Sets the core's limit on direct connections a little above the size of the pool, to leave room
   * for connections that are still opening.
   */
  onSettingsChanged(): void {
    extendCore(this.#host, { featureLinksMax: this.#machine.linksMax + CONNECTING_MAX })
    this.#runner.dispatch({ kind: 'wake' })
  }

  /** Creates a holder. The machine knows it by an id, and its listener is told of each change. */
  createHolder(listener: HolderListener): Holder {
    const holderId = String(++this.#lastHolderId)
    const peers: HolderState['peers'] = new Map()
    const machine = this.#machine
    const release = (peer: string, avoid = false) => {
      peers.delete(peer)
      this.#runner.dispatch({ kind: 'release', holder: holderId, peer, avoid })
    }

    this.#holders.set(holderId, { listener, peers })

    return {
      hold: (endpoint, requestConnection) => {
        const peer = toEndpointKey(endpoint)
        const isClosed = !this.#holders.has(holderId)
        if (peers.has(peer) || isClosed) {
          return
        }

        peers.set(peer, requestConnection)
        this.#runner.dispatch({ kind: 'hold', holder: holderId, peer })
      },
      release: (endpoint, options) => release(toEndpointKey(endpoint), options?.avoid),
      get hasCapacity() {
        return machine.hasCapacity(holderId)
      },
      isBackingOff: (endpoint) => machine.isBackingOff(toEndpointKey(endpoint), nowMs()),
      close: () => {
        this.#holders.delete(holderId)
        for (const peer of [...peers.keys()]) {
          release(peer)
        }
      },
    }
  }

  isHeld(peer: string): boolean {
    return this.#machine.isHeld(peer)
  }

  /** Records that the peer has started or stopped holding its end of the link. */
  setHeldByPeer(endpoint: Endpoint, isHeld: boolean): void {
    this.#runner.dispatch({ kind: 'heldByPeer', peer: toEndpointKey(endpoint), isHeld })
  }

  /**
   * Reports to the machine each link that has or awaits a direct connection, and each that a third
   * peer forwards (a *circuit*).
   */
  *#reportLinks(): Iterable<LinkReport> {
    const links = getLinks(this.#host).all
    for (const { endpoint, isReachable, hasOrAwaitsDirect, isUsed, directAliveAtMs } of links) {
      const peer = toEndpointKey(endpoint)
      const isCircuit = this.#circuits.has(peer)
      if (!hasOrAwaitsDirect && !isCircuit) {
        continue
      }

      const hasDirectPath = directAliveAtMs !== undefined
      const isUp = hasDirectPath || (isCircuit && isReachable)

      // A circuit is never pinged, because it closes anyway when its other end is lost. So without
      // a direct path, we report the link as if data had just arrived.
      const receivedAtMs = directAliveAtMs ?? nowMs()
      yield { peer, isUp, isUsed, receivedAtMs }
    }
  }

  #perform(effect: ManagerEffect): void {
    const { peer } = effect
    const endpoint = parseEndpointKey(peer)

    switch (effect.kind) {
      case 'connect':
        for (const { peers } of this.#holders.values()) {
          const requestConnection = peers.get(peer)
          requestConnection?.()
        }
        return getLinks(this.#host).connect(endpoint)

      case 'close':
        this.#circuits.closeIntroduced(peer)
        getLinks(this.#host).close(endpoint)
        return

      case 'announce':
        this.#traffic.sendNow(endpoint, { kind: 'keepOpen', isNeeded: effect.isHeld })
        return

      case 'state': {
        const holderState = this.#holders.get(effect.holder)

        // The holder may have released the link since the machine produced this effect.
        if (holderState?.peers.has(peer) !== true) {
          return
        }

        if (effect.state === 'failed') {
          holderState.peers.delete(peer)
        }

        return holderState.listener.changed(endpoint, effect.state)
      }
    }
  }
}

// The connection pool of a client. It runs the connection manager
// (protocol/features/connections/manager), reports the state of the core's links to it, and opens
// and closes links as it decides.

import { parseEndpointKey, toEndpointKey } from '../../../protocol/features/connections/frames.ts'
import { CONNECTING_MAX, GRAFT_WAIT_MS } from '../../../protocol/features/connections/limits.ts'
import {
  ConnectionManager,
  type LinkReport,
  type ManagerEffect,
  type ManagerInput,
} from '../../../protocol/features/connections/manager/machine.ts'
import type { ConnectionSettings } from '../../../protocol/features/connections/settings.ts'
import {
  type Alarm,
  type Endpoint,
  type FeatureHost,
  getLinks,
  getLinkTuning,
  MachineRunner,
  nowMs,
  oncePerMicrotask,
  setAlarm,
} from '../../host/index.ts'
import type { Circuits } from './circuits.ts'
import type { Traffic } from './traffic.ts'
import type { Holder, HolderListener } from './types.ts'

interface Hold {
  /** Called before each attempt, for rooms whose members connect only on request. */
  readonly requestConnection: (() => void) | undefined
}

interface HolderState {
  readonly listener: HolderListener
  /** The held links, by endpoint key. */
  readonly links: Map<string, Hold>
}

export class Pool {
  readonly #host: FeatureHost
  readonly #traffic: Traffic
  readonly #circuits: Circuits
  readonly #machine: ConnectionManager
  readonly #runner: MachineRunner<ManagerInput, ManagerEffect>
  readonly #holders = new Map<string, HolderState>()
  /** The deadlines of `closeLaterUnlessHeld`, by endpoint key. */
  readonly #closeAlarms = new Map<string, Alarm>()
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
      links: () => this.#reportLinks(),
      leastUseful: (holderId, endpointKeys) => {
        const listener = this.#holders.get(holderId)?.listener
        const endpoint = listener?.leastUseful(endpointKeys.map(parseEndpointKey))
        return endpoint && toEndpointKey(endpoint)
      },
    })

    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))

    // The core would end a link once we share no room with its peer, unless the manager needs it.
    getLinks(host).holdWhile((endpoint) =>
      this.#machine.keepsOpenWithoutRoom(toEndpointKey(endpoint)),
    )
    getLinks(host).onChange(oncePerMicrotask(() => this.#runner.dispatch({ kind: 'wake' })))
    host.signal.addEventListener('abort', () => this.#stop(), { once: true })

    if (host.signal.aborted) {
      this.#runner.stop()
    }

    this.onSettingsChanged()
  }

  #stop(): void {
    this.#runner.stop()

    for (const alarm of this.#closeAlarms.values()) {
      alarm.cancel()
    }
  }

  /**
   * Sets the core's limit on direct connections a little above the size of the pool, to leave room
   * for connections that are still opening.
   */
  onSettingsChanged(): void {
    getLinkTuning(this.#host).configure({
      featureLinksMax: this.#machine.linksMax + CONNECTING_MAX,
    })
    this.#runner.dispatch({ kind: 'wake' })
  }

  /** Creates a holder. The machine knows it by an id, and its listener is told of each change. */
  createHolder(listener: HolderListener): Holder {
    const holderId = String(++this.#lastHolderId)
    const links = new Map<string, Hold>()
    const machine = this.#machine
    this.#holders.set(holderId, { listener, links })

    // With `avoid`, the link closes at once, and its peer is not tried again for a while.
    const release = (endpointKey: string, avoid = false) => {
      links.delete(endpointKey)
      this.#runner.dispatch({ kind: 'release', holder: holderId, peer: endpointKey, avoid })
    }

    return {
      hold: (endpoint, requestConnection) => {
        const endpointKey = toEndpointKey(endpoint)
        const isClosed = !this.#holders.has(holderId)
        if (links.has(endpointKey) || isClosed) {
          return
        }

        links.set(endpointKey, { requestConnection })
        this.#runner.dispatch({ kind: 'hold', holder: holderId, peer: endpointKey })
      },
      release: (endpoint, options) => release(toEndpointKey(endpoint), options?.avoid),
      get hasCapacity() {
        return machine.hasCapacity(holderId)
      },
      isBackingOff: (endpoint) => machine.isBackingOff(toEndpointKey(endpoint), nowMs()),
      close: () => {
        this.#holders.delete(holderId)
        for (const endpointKey of [...links.keys()]) {
          release(endpointKey)
        }
      },
    }
  }

  /** Returns true if one of our own holders holds the link. */
  isHeld(endpointKey: string): boolean {
    return this.#machine.isHeld(endpointKey)
  }

  /**
   * Ends a link once an overlay's request or refusal has had time to arrive, unless either end then
   * needs it. The manager would not, if the link is only relayed. Another call restarts the wait.
   */
  closeLaterUnlessHeld(endpointKey: string): void {
    if (this.#host.signal.aborted) {
      return
    }

    const close = () => {
      this.#closeAlarms.delete(endpointKey)

      if (!this.#machine.isHeldByEitherEnd(endpointKey)) {
        getLinks(this.#host).close(parseEndpointKey(endpointKey))
      }
    }

    this.#closeAlarms.get(endpointKey)?.cancel()
    this.#closeAlarms.set(endpointKey, setAlarm(nowMs() + GRAFT_WAIT_MS, close))
  }

  /** Records that the peer has started or stopped holding its end of the link. */
  setHeldByPeer(endpoint: Endpoint, isHeld: boolean): void {
    this.#runner.dispatch({ kind: 'heldByPeer', peer: toEndpointKey(endpoint), isHeld })
  }

  /** Describes the links that are direct, are trying to be, or are forwarded by a third peer. */
  *#reportLinks(): Iterable<LinkReport> {
    for (const link of getLinks(this.#host).all) {
      const { isUsed, isDirectOpen, directAliveAtMs } = link
      const peer = toEndpointKey(link.endpoint)
      const isForwarded = this.#circuits.has(peer)

      if (!link.hasOrAwaitsDirect && !isForwarded) {
        continue
      }

      // Only a direct connection is pinged. For any other link, we report that data has just
      // arrived, so that the manager does not take it for silent.
      const receivedAtMs = directAliveAtMs ?? nowMs()
      const isUp = isDirectOpen || (isForwarded && link.isReachable)
      yield { peer, isUp, isUsed, receivedAtMs }
    }
  }

  #perform(effect: ManagerEffect): void {
    const endpointKey = effect.peer
    const endpoint = parseEndpointKey(endpointKey)

    switch (effect.kind) {
      case 'connect':
        for (const { links } of this.#holders.values()) {
          links.get(endpointKey)?.requestConnection?.()
        }
        return getLinks(this.#host).connect(endpoint)

      case 'close':
        // A neighbour that introduced the peer to us may still be forwarding this link.
        this.#circuits.closeIntroduced(endpointKey)
        getLinks(this.#host).close(endpoint)
        return

      case 'announce':
        void this.#traffic.sendNow(endpoint, { kind: 'keepOpen', isNeeded: effect.isHeld })
        return

      case 'state': {
        const holderState = this.#holders.get(effect.holder)

        // The holder may have released the link since the machine produced this effect.
        if (holderState?.links.has(endpointKey) !== true) {
          return
        }

        if (effect.state === 'failed') {
          holderState.links.delete(endpointKey)
        }

        return holderState.listener.changed(endpoint, effect.state)
      }
    }
  }
}

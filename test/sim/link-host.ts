// A simulated client's link, without encryption. It has the link machine, a relay through the room,
// and a direct connection if the scenario creates one. It replaces client/core/link/peer-link.ts,
// but omits WebRTC negotiation.

import { concat } from '../../protocol/core/base/bytes.ts'
import { type LinkEffect, type LinkInput, LinkMachine } from '../../protocol/core/link/machine.ts'
import { PathMonitor } from '../../protocol/core/link/path-monitor.ts'
import type { Lane } from '../../protocol/core/wire/frames.ts'
import { MachineHost } from './machine-host.ts'
import type { World } from './simulator.ts'

export interface LinkListener {
  delivered(lane: Lane, data: Uint8Array): void
  settled(sendId: number, outcome: 'acknowledged' | 'timeout' | 'abandoned' | 'withdrawn'): void
  relay(payload: Uint8Array): void
  canRelay(): boolean
  newEpoch(): number
}

export class LinkHost {
  readonly machine: LinkMachine
  readonly #world: World
  readonly #name: string
  readonly #listener: LinkListener
  readonly #host: MachineHost<LinkInput, LinkEffect>
  #isRelayUp = false
  #sendDirect: ((frame: Uint8Array) => void) | undefined

  constructor(world: World, name: string, listener: LinkListener) {
    this.#world = world
    this.#name = name
    this.#listener = listener
    this.machine = new LinkMachine(listener.newEpoch())
    this.#host = new MachineHost(world, name, this.machine, (effect) => this.#perform(effect))
  }

  dispatch(input: LinkInput): void {
    this.#host.dispatch(input)
  }

  /**
   * Restarts the relay path even if it was already up, because messages in flight may have been
   * lost.
   */
  reachChanged(): void {
    const canRelay = this.#listener.canRelay()
    if (!this.#isRelayUp && !canRelay) {
      return
    }

    if (this.#isRelayUp) {
      this.dispatch({ kind: 'pathDown', path: 'relay' })
    }

    this.#isRelayUp = canRelay

    if (canRelay) {
      this.dispatch({ kind: 'pathUp', path: 'relay' })
    }
  }

  directUp(send: (frame: Uint8Array) => void): void {
    this.#sendDirect = send
    this.dispatch({ kind: 'pathUp', path: 'direct', monitor: new PathMonitor() })
  }

  directDown(): void {
    if (this.#sendDirect === undefined) {
      return
    }

    this.#sendDirect = undefined
    this.dispatch({ kind: 'pathDown', path: 'direct' })
  }

  receive(path: 'relay' | 'direct', bytes: Uint8Array): void {
    this.dispatch({ kind: 'frame', path, bytes })
  }

  stop(): void {
    this.#host.stop()
  }

  #perform(effect: LinkEffect): void {
    switch (effect.kind) {
      case 'transmit':
        if (effect.path === 'direct') {
          this.#sendDirect?.(concat(effect.frame))
        } else {
          this.#listener.relay(concat(effect.frame))
        }

        return

      case 'deliver':
        this.#listener.delivered(effect.lane, effect.data)
        return this.dispatch({ kind: 'consumed', lane: effect.lane, bytes: effect.data.length })

      case 'settled':
        this.#world.trace(this.#name, `settled ${effect.sendId} ${effect.outcome}`)
        return this.#listener.settled(effect.sendId, effect.outcome)

      case 'pathChanged':
        return this.#world.trace(this.#name, `path ${effect.path}`)

      case 'drop':
        return this.#world.trace(this.#name, `drop ${effect.reason}`)

      case 'deliverDatagram':
      case 'directSilent':
      case 'directResponsive':
        return
    }
  }
}

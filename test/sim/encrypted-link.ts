// A simulated client's encrypted link. It replaces client/core/link/peer-link.ts, but omits WebRTC
// negotiation. The link machine, the handshakes and the encryption are the client's own code.

import { bothEnds, type Path } from '../../client/core/base/path.ts'
import { SecureLink, type SecureLinkOptions } from '../../client/core/link/secure-link.ts'
import type { PathChannel } from '../../protocol/core/link/machine.ts'
import { type LinkEffect, type LinkInput, LinkMachine } from '../../protocol/core/link/machine.ts'
import { PathMonitor } from '../../protocol/core/link/path-monitor.ts'
import type { MemberAddress } from '../../protocol/core/session/handshake/channel-binding.ts'
import type { LinkListener } from './link-host.ts'
import { MachineHost } from './machine-host.ts'
import { simulatedTime } from './simulated-time.ts'
import type { World } from './simulator.ts'

/** The addresses of both peers in a room, as far as the client currently knows. */
export interface RelayRoute {
  readonly room: string
  readonly ours: MemberAddress
  readonly theirs: MemberAddress
}

export interface EncryptedLinkListener extends Omit<LinkListener, 'relay' | 'canRelay'> {
  relay(payload: Uint8Array, room: string): void
  /** Returns the rooms in which the peer can be reached now. */
  relayRoutes(): readonly RelayRoute[]
  /** Called with errors that would otherwise be lost in a promise. */
  failed(error: unknown): void
}

export interface EncryptedLinkOptions {
  readonly world: World
  readonly name: string
  readonly keys: Omit<SecureLinkOptions, 'time'>
}

export interface DirectEnd extends Path {
  readonly via: 'direct'
}

export class EncryptedLink {
  readonly machine: LinkMachine
  readonly secure: SecureLink
  readonly drops = new Map<string, number>()
  /** How many times the link switched to a direct connection. */
  direct = 0
  readonly #world: World
  readonly #name: string
  readonly #listener: EncryptedLinkListener
  readonly #host: MachineHost<LinkInput, LinkEffect>
  readonly #relays = new Map<string, { readonly key: string; readonly path: Path }>()
  #direct: DirectEnd | undefined
  #isStopped = false

  constructor({ world, name, keys }: EncryptedLinkOptions, listener: EncryptedLinkListener) {
    this.#world = world
    this.#name = name
    this.#listener = listener
    this.machine = new LinkMachine(listener.newEpoch())
    this.#host = new MachineHost(world, name, this.machine, (effect) => this.#perform(effect))

    const time = simulatedTime(world, `keys of ${name}`, (error) => listener.failed(error))
    this.secure = new SecureLink(
      { ...keys, time },
      {
        frame: (path, bytes) =>
          this.#guarded(() => this.#host.dispatch({ kind: 'frame', path, bytes })),
        pathUp: (path) =>
          this.#host.dispatch(
            path === 'relay'
              ? { kind: 'pathUp', path }
              : { kind: 'pathUp', path, monitor: new PathMonitor() },
          ),
        pathDown: (path) => this.#host.dispatch({ kind: 'pathDown', path }),
        overdue: () => {},
        dropped: (reason) => this.#dropped(reason),
      },
    )
  }

  dispatch(input: LinkInput): void {
    this.#host.dispatch(input)
    if (input.kind === 'send' && this.machine.path === undefined) {
      this.secure.requestKeys()
    }
  }

  /** Replaces the relay path of each room in which either peer's address has changed. */
  reachChanged(): void {
    if (this.#isStopped) {
      return
    }

    const routes = new Map(this.#listener.relayRoutes().map((route) => [route.room, route]))
    for (const room of new Set([...routes.keys(), ...this.#relays.keys()])) {
      const current = routes.get(room)
      const known = this.#relays.get(room)
      const key = current && `${current.ours.address} ${current.theirs.address}`
      if (key === known?.key) {
        continue
      }

      if (known !== undefined) {
        this.secure.removePath(known.path)
      }

      this.#relays.delete(room)

      if (current === undefined || key === undefined) {
        continue
      }

      const path = this.#relayPath(current)
      this.#relays.set(room, { key, path })
      this.secure.addPath(path)
    }

    if (routes.size > 0 && !this.machine.isIdle) {
      this.secure.requestKeys()
    }
  }

  get hasDirect(): boolean {
    return this.#direct !== undefined
  }

  directUp(end: DirectEnd): void {
    if (this.#isStopped) {
      return
    }

    this.#direct = end
    this.secure.addPath(end)
  }

  directDown(end: DirectEnd): void {
    if (this.#direct !== end) {
      return
    }

    this.secure.removePath(end)
    this.#direct = undefined
  }

  /** Ignores messages that arrive before the connection is known to be open, as a page does. */
  receiveDirect(end: DirectEnd, channel: PathChannel, bytes: Uint8Array): void {
    if (this.#direct === end) {
      this.secure.receive(end, channel, bytes)
    }
  }

  /** `room` may be omitted if there is only one room. */
  receive(_path: 'relay', bytes: Uint8Array, room?: string): void {
    const [firstRelay] = this.#relays.values()
    const relay = room === undefined ? firstRelay : this.#relays.get(room)
    if (relay === undefined || this.#isStopped) {
      return this.#dropped('unknown-peer')
    }

    this.secure.receive(relay.path, 'control', bytes)
  }

  stop(): void {
    this.#isStopped = true
    this.#host.stop()
    this.secure.close()
  }

  #relayPath({ room, ours, theirs }: RelayRoute): Path {
    return {
      via: 'relay',
      binding: (role) => ({
        kind: 'relay',
        network: 'town',
        room,
        ...bothEnds(role, ours, theirs),
      }),
      send: (_, bytes) => {
        if (!this.#isStopped) {
          this.#listener.relay(bytes, room)
        }
      },
      giveUp: () => {},
    }
  }

  #perform(effect: LinkEffect): void {
    switch (effect.kind) {
      case 'transmit':
        this.secure.transmit(effect.path, effect.channel, effect.frame)
        return

      case 'deliver':
        this.#listener.delivered(effect.lane, effect.data)
        return this.dispatch({ kind: 'consumed', lane: effect.lane, bytes: effect.data.length })

      case 'settled':
        this.#world.trace(this.#name, `settled ${effect.sendId} ${effect.outcome}`)
        return this.#listener.settled(effect.sendId, effect.outcome)

      case 'pathChanged':
        if (effect.path === 'direct') {
          this.direct++
        }
        return this.#world.trace(this.#name, `path ${effect.path}`)

      case 'unanswered':
        return this.secure.restartHandshake()

      case 'drop':
        return this.#dropped(effect.reason)

      case 'deliverDatagram':
      case 'overdue':
      case 'directSilent':
      case 'directResponsive':
        return
    }
  }

  #dropped(reason: string): void {
    this.drops.set(reason, (this.drops.get(reason) ?? 0) + 1)
    this.#world.trace(this.#name, `drop ${reason}`)
  }

  #guarded(run: () => void): void {
    try {
      run()
    } catch (error) {
      this.#listener.failed(error)
    }
  }
}

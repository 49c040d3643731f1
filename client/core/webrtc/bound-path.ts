// Presents a direct connection to the *secure link* (link/secure-link.ts), which encrypts
// everything that we exchange with the peer. negotiation.ts creates one for each connection.
//
// A new connection needs no handshake of its own. The peers exchange two *binding messages*, which
// derive its keys from the link's existing session, and authenticate the DTLS fingerprints of its
// two *ends*. These messages travel through a room until the connection has opened, and the binding
// machine chooses their route. All other bytes pass straight through.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import type { PathChannel } from '../../../protocol/core/link/machine.ts'
import {
  type BindingEffect,
  type BindingInput,
  BindingMachine,
  type Ends,
  isBindingMessage,
} from '../../../protocol/core/webrtc/negotiation/binding.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import { bothEnds, type Path } from '../base/path.ts'
import type { DirectPath } from './direct-path.ts'

export interface BindingLink {
  /** True if the link has a session, and a path that uses it. */
  readonly isReachable: boolean
  ensureSecure(): {
    addPath(path: Path): void
    removePath(path: Path): void
    receive(path: Path, channel: PathChannel, bytes: Uint8Array): void
  }
  /** Sends a signal to the endpoint, through a room. */
  sendSignal(payload: Uint8Array): void
  dropped(reason: DropReason): void
}

export class BoundPath {
  readonly #link: BindingLink
  readonly #connection: DirectPath
  readonly #runner: MachineRunner<BindingInput, BindingEffect>
  /** Undefined while the secure link does not know the connection. */
  #path: Path | undefined

  constructor(link: BindingLink, connection: DirectPath) {
    this.#link = link
    this.#connection = connection

    const machine = new BindingMachine(() => link.isReachable)
    this.#runner = new MachineRunner(machine, (effect) => this.#perform(effect))
  }

  dispatch(input: BindingInput): void {
    this.#runner.dispatch(input)
  }

  /** Handles everything that arrives on the connection. */
  receive(channel: PathChannel, bytes: Uint8Array): void {
    if (channel === 'control' && isBindingMessage(bytes)) {
      this.dispatch({ kind: 'received', bytes: bytes.slice(), via: 'connection' })
    } else {
      this.#deliver(channel, bytes)
    }
  }

  close(): void {
    this.#runner.stop()
    this.#removePath()
  }

  #perform(effect: BindingEffect): void {
    switch (effect.kind) {
      case 'addPath':
        return this.#addPath(effect.ends)
      case 'removePath':
        return this.#removePath()
      case 'send':
        return effect.via === 'signal'
          ? this.#link.sendSignal(effect.bytes)
          : this.#connection.send('control', effect.bytes)
      case 'deliver':
        return this.#deliver('control', effect.bytes)
      case 'giveUp':
        return this.#connection.giveUp()
      case 'drop':
        return this.#link.dropped(effect.reason)
    }
  }

  /** Offers the connection to the secure link, which then starts to give it keys. */
  #addPath({ ours, theirs }: Ends): void {
    this.#path = {
      via: 'direct',
      binding: (role) => ({ kind: 'dtls', ...bothEnds(role, ours, theirs) }),
      send: (channel, bytes) => this.#send(channel, bytes),
      giveUp: () => this.dispatch({ kind: 'abandoned' }),
    }

    this.#link.ensureSecure().addPath(this.#path)
  }

  #removePath(): void {
    const path = this.#path
    this.#path = undefined

    if (path !== undefined) {
      this.#link.ensureSecure().removePath(path)
    }
  }

  /**
   * Handles everything that the secure link sends. The machine chooses the route of a binding
   * message.
   */
  #send(channel: PathChannel, bytes: Uint8Array): void {
    if (channel === 'control' && isBindingMessage(bytes)) {
      this.dispatch({ kind: 'send', bytes })
    } else {
      this.#connection.send(channel, bytes)
    }
  }

  #deliver(channel: PathChannel, bytes: Uint8Array): void {
    if (this.#path === undefined) {
      this.#link.dropped('stale')
    } else {
      this.#link.ensureSecure().receive(this.#path, channel, bytes)
    }
  }
}

// Wraps a direct connection as a `Path`, which is one of the routes that our link to a peer can
// use. The *secure link* (link/secure-link.ts) encrypts everything that travels on those routes.
//
// A new connection needs no handshake of its own. Instead, the peers exchange two *binding
// messages*, which derive its keys from the link's existing session.
//
// This class hands the binding messages to a `BindingMachine`, which sends them through a room
// until the connection has opened. All other bytes pass straight between link and connection.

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

  /** negotiation.ts calls this with the connection's progress and the peer's binding signals. */
  dispatch(input: BindingInput): void {
    this.#runner.dispatch(input)
  }

  /** Handles everything that arrives on the connection. */
  receive(channel: PathChannel, bytes: Uint8Array): void {
    if (channel === 'control' && isBindingMessage(bytes)) {
      this.dispatch({ kind: 'received', bytes: bytes.slice(), via: 'connection' })
    } else {
      this.#passToSecureLink(channel, bytes)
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
        return this.#passToSecureLink('control', effect.bytes)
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
      // Both DTLS fingerprints go into the keys, labelled by each side's role in the key exchange.
      binding: (role) => ({ kind: 'dtls', ...bothEnds(role, ours, theirs) }),
      send: (channel, bytes) => this.#sendForSecureLink(channel, bytes),
      // The secure link calls this when it has stopped using the connection.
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
  #sendForSecureLink(channel: PathChannel, bytes: Uint8Array): void {
    if (channel === 'control' && isBindingMessage(bytes)) {
      this.dispatch({ kind: 'send', bytes })
    } else {
      this.#connection.send(channel, bytes)
    }
  }

  #passToSecureLink(channel: PathChannel, bytes: Uint8Array): void {
    if (this.#path === undefined) {
      this.#link.dropped('stale')
    } else {
      this.#link.ensureSecure().receive(this.#path, channel, bytes)
    }
  }
}

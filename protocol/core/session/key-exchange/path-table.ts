// The paths between two peers, and which of them have keys. A *path* is a direct connection, or the
// relay of a room that both peers are in. Each change of a path's phase is announced to the host.

import type { PathName } from '../../base/traffic.ts'
import type { HandshakeLoad } from './handshake-load.ts'
import type { KeyExchangeEffect } from './types.ts'

export interface PathState {
  readonly id: number
  readonly via: PathName
  /** For a relay, estimates how long handshakes queue in its room. */
  readonly load: HandshakeLoad | undefined
  /** An `attached` path has keys and can decrypt. Once it is `open`, we also send on it. */
  phase: 'keyless' | 'attached' | 'open'
}

interface OpenOptions {
  /** True if we must send something at once, so that the peer can open its side too. */
  readonly sendsFirst: boolean
  readonly roundTripMs?: number | undefined
}

export class PathTable {
  /** Ordered from the oldest path to the newest. */
  all: readonly PathState[] = []
  readonly #emit: (effect: KeyExchangeEffect) => void

  constructor(emit: (effect: KeyExchangeEffect) => void) {
    this.#emit = emit
  }

  get(pathId: number): PathState | undefined {
    return this.all.find(({ id }) => id === pathId)
  }

  get relays(): PathState[] {
    return this.all.filter(isRelay)
  }

  add(pathId: number, via: PathName, load: HandshakeLoad | undefined): void {
    this.all = [...this.all, { id: pathId, via, load, phase: 'keyless' }]
  }

  remove(pathId: number): void {
    this.all = this.all.filter(({ id }) => id !== pathId)
  }

  /**
   * Gives the path the keys of a session, in place of any earlier ones. Unlike its id, which is
   * local, `pathNumber` is known to both peers, who derive the keys from it.
   */
  attach(path: PathState, sessionId: number, pathNumber: number): void {
    this.detach(path)
    path.phase = 'attached'
    this.#emit({ kind: 'attach', sessionId, pathId: path.id, pathNumber })
  }

  open(path: PathState, options: OpenOptions): void {
    path.phase = 'open'
    this.#emit({ kind: 'open', pathId: path.id, ...options })
  }

  /** Takes away the path's keys, if it has any. */
  detach(path: PathState): void {
    if (path.phase !== 'keyless') {
      path.phase = 'keyless'
      this.#emit({ kind: 'detach', pathId: path.id })
    }
  }
}

export function isRelay(path: PathState): boolean {
  return path.via === 'relay'
}

// One link in the connection pool: its state, and who needs it. A link is *held* if a feature has
// asked for it to stay open, and *used* while the application or a stream depends on it. Only the
// connection manager (machine.ts) changes these fields.

import { NEVER } from '../../core/base/units.ts'

export class PooledLink {
  readonly peer: string
  /** The ids of the features that hold the link. */
  readonly holders = new Set<string>()
  /**
   * A link is `waiting` while the pool is full or its peer is in backoff, and `suspected` while it
   * is open but silent.
   */
  state: 'waiting' | 'connecting' | 'up' | 'suspected'
  /** When the connection attempt began. */
  connectingSinceMs: number
  /** When we last received something from the peer. It counts only while the link is open. */
  receivedAtMs: number
  /** When we first saw the link open, or `NEVER` until then. */
  openedAtMs = NEVER
  /** Set while the link is open, but neither held by either side nor used. */
  idleSinceMs: number | undefined
  isUsed = false
  isHeldByPeer = false
  /** Whether we last told the peer that we hold the link. */
  isAnnouncedAsHeld = false

  constructor(peer: string, state: PooledLink['state'], nowMs: number) {
    this.peer = peer
    this.state = state
    this.connectingSinceMs = nowMs
    this.receivedAtMs = nowMs
  }

  get isOpen(): boolean {
    return this.state === 'up' || this.state === 'suspected'
  }

  get isHeld(): boolean {
    return this.holders.size > 0
  }

  /** True if this client holds or uses the link. */
  get isNeeded(): boolean {
    return this.isHeld || this.isUsed
  }
}

// The pool of a client's direct links. Features declare which links they need by holding them. The
// manager opens those links, detects failures, closes idle links and keeps the total below the
// limit. client/connections/pool.ts hosts this machine, and ../README.md has more details.
//
// A link is *held* if a feature (a *holder*) has asked for it, and *used* while the application or
// a stream depends on it. Either makes it *needed*. The pool also lists links that nobody here
// needs, such as incoming ones. They close after `idleMs`, unless the peer holds them.
//
// Invariants
// 1. A link that the application uses is never closed.
// 2. A feature holds a link until it releases the link, or until it receives exactly one `failed`
//    notification.
// 3. The manager does not reconnect to a peer before that peer's backoff has ended.
// 4. An unresponsive link is reported as `failed` only once per attempt. A feature can therefore
//    hold the link again right away without causing a loop.

import type { Machine } from '../../core/base/machine-interface.ts'
import { NEVER } from '../../core/base/units.ts'
import { Backoff } from '../backoff.ts'
import { PoolLimits } from './pool-limits.ts'
import { PooledLink } from './pooled-link.ts'
import type { LinkReport, LinkState, ManagerConfig, ManagerEffect, ManagerInput } from './types.ts'

export class ConnectionManager implements Machine<ManagerInput, ManagerEffect> {
  readonly #config: ManagerConfig
  readonly #limits: PoolLimits
  readonly #backoff = new Backoff()
  /** The links in the pool, oldest first. */
  readonly #links = new Map<string, PooledLink>()
  #nowMs = 0
  #effects: ManagerEffect[] = []

  constructor(config: ManagerConfig) {
    this.#config = config
    this.#limits = new PoolLimits(config)
  }

  get linksMax(): number {
    return this.#limits.linksMax
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(...this.#allLinks.map((link) => this.#dueAtMs(link)))
    return atMs === NEVER ? undefined : atMs
  }

  /** Returns true if this holder can open another link without waiting for space in the pool. */
  hasCapacity(holder: string): boolean {
    return this.#limits.hasSpaceFor(holder, this.#allLinks)
  }

  /** Returns true if a link to the peer recently failed, or was released with `avoid`. */
  isBackingOff(peer: string, nowMs: number): boolean {
    return nowMs < this.#backoff.retryAtMs(peer)
  }

  isHeld(peer: string): boolean {
    return this.#links.get(peer)?.isHeld ?? false
  }

  /**
   * The client closes a link once it shares no room with the peer and has stopped using it. This
   * returns true for the links that it must leave to the pool instead.
   */
  keepsOpenWithoutRoom(peer: string): boolean {
    const link = this.#links.get(peer)
    if (link === undefined) {
      return false
    }

    const isHeldByEitherEnd = link.isHeld || link.isHeldByPeer
    const awaitsIdleTimeout = !link.isUsed
    return isHeldByEitherEnd || awaitsIdleTimeout
  }

  receive(input: ManagerInput, nowMs: number): readonly ManagerEffect[] {
    this.#nowMs = nowMs
    this.#effects = []

    // Whatever the input, we first catch up with the real state of the links, and afterwards bring
    // the pool back within its limits.
    this.#checkLinks()
    this.#handle(input)
    this.#evictSurplus()
    this.#connectWaitingLinks()

    for (const link of this.#allLinks) {
      if (link.isOpen) {
        this.#announceHold(link)
        this.#removeIfIdle(link)
      } else if (link.state === 'waiting' && !link.isHeld) {
        // Its holders have released it before it could start to connect.
        this.#links.delete(link.peer)
      }
    }

    return this.#effects
  }

  #handle(input: ManagerInput): void {
    switch (input.kind) {
      case 'hold':
        return this.#hold(input.holder, input.peer)

      case 'release':
        return this.#release(input)

      case 'heldByPeer':
        return this.#links.get(input.peer)?.setHeldByPeer(input.isHeld)
    }
  }

  #hold(holder: string, peer: string): void {
    const link = this.#links.get(peer) ?? this.#add(peer)
    link.hold(holder)

    if (link.isOpen) {
      this.#effects.push({ kind: 'state', holder, peer, state: 'up' })
    }
  }

  #release({ holder, peer, avoid }: Extract<ManagerInput, { kind: 'release' }>): void {
    const link = this.#links.get(peer)
    link?.release(holder)

    if (avoid !== true) {
      return
    }

    this.#backoff.avoid(peer, this.#nowMs)

    if (link !== undefined && !link.isNeeded) {
      this.#removeFromPool(link)
    }
  }

  // ---- fault detection --------------------------------------------------------------------------

  /** Adds the links that were opened outside the pool, and updates the state of every link. */
  #checkLinks(): void {
    const reports = new Map<string, LinkReport>()
    for (const report of this.#config.links()) {
      reports.set(report.peer, report)
      if (!this.#links.has(report.peer)) {
        this.#adopt(report.peer)
      }
    }

    for (const link of this.#allLinks) {
      const newState = link.update(reports.get(link.peer), this.#nowMs)
      if (newState === 'failed') {
        this.#backOffAndRemove(link)
      } else if (newState !== undefined) {
        this.#notify(link, newState)
      }
    }
  }

  /** The link has no need to wait for space. It counts as connecting until it is seen to be up. */
  #adopt(peer: string): void {
    this.#add(peer).startConnecting(this.#nowMs)
  }

  #backOffAndRemove(link: PooledLink): void {
    if (link.isHeld) {
      this.#backoff.recordFailure(link.peer, this.#nowMs)
    }

    this.#removeFromPool(link)
  }

  // ---- the pool ---------------------------------------------------------------------------------

  /**
   * A full pool accepts an incoming link and makes space for it afterwards. If honest peers refused
   * links whenever their pool was full, new peers would end up connected only to attackers, who
   * never refuse a link.
   */
  #evictSurplus(): void {
    let surplus = this.#limits.findSurplus(this.#allLinks, this.#nowMs)
    while (surplus !== undefined) {
      // An eviction counts as a failure, so that the holder cannot reopen the link at once.
      this.#backOffAndRemove(surplus)
      surplus = this.#limits.findSurplus(this.#allLinks, this.#nowMs)
    }
  }

  /** Starts connection attempts, oldest request first, as far as the limits allow. */
  #connectWaitingLinks(): void {
    for (const link of this.#allLinks) {
      const isDue =
        link.state === 'waiting' && link.isHeld && !this.isBackingOff(link.peer, this.#nowMs)
      if (isDue && this.#limits.mayConnect(link, this.#allLinks)) {
        link.startConnecting(this.#nowMs)
        this.#effects.push({ kind: 'connect', peer: link.peer })
      }
    }
  }

  /** Tells the peer if we have started or stopped holding the link. */
  #announceHold(link: PooledLink): void {
    if (link.needsAnnouncement) {
      link.markAnnounced()
      this.#effects.push({ kind: 'announce', peer: link.peer, isHeld: link.isHeld })
    }
  }

  #removeIfIdle(link: PooledLink): void {
    link.updateIdleTimeout(this.#nowMs)

    if (this.#nowMs >= link.idleDeadlineMs) {
      this.#removeFromPool(link)
    }
  }

  /** Closes the connection too, unless it is still used. Any holders lose the link. */
  #removeFromPool(link: PooledLink): void {
    this.#links.delete(link.peer)

    if (!link.isUsed) {
      this.#effects.push({ kind: 'close', peer: link.peer })
    }

    this.#notify(link, 'failed')
  }

  /** Returns when the link must next be checked. */
  #dueAtMs(link: PooledLink): number {
    if (link.state === 'waiting' && this.isBackingOff(link.peer, this.#nowMs)) {
      return this.#backoff.retryAtMs(link.peer)
    }

    return link.nextUpdateAtMs(this.#nowMs)
  }

  // ---- helpers ----------------------------------------------------------------------------------

  #add(peer: string): PooledLink {
    const link = new PooledLink(peer, this.#config.settings)
    this.#links.set(peer, link)
    return link
  }

  #notify({ peer, holders }: PooledLink, state: LinkState): void {
    for (const holder of holders) {
      this.#effects.push({ kind: 'state', holder, peer, state })
    }
  }

  get #allLinks(): readonly PooledLink[] {
    return [...this.#links.values()]
  }
}

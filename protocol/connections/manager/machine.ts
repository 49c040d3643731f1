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
import { CONNECTING_MAX } from '../limits.ts'
import { PooledLink } from './pooled-link.ts'
import type { LinkReport, LinkState, ManagerConfig, ManagerEffect, ManagerInput } from './types.ts'

export class ConnectionManager implements Machine<ManagerInput, ManagerEffect> {
  readonly #config: ManagerConfig
  readonly #backoff = new Backoff()
  /** The links in the pool, oldest first. */
  readonly #links = new Map<string, PooledLink>()
  #nowMs = 0
  #effects: ManagerEffect[] = []

  constructor(config: ManagerConfig) {
    this.#config = config
  }

  get linksMax(): number {
    const { linksMax, serverLinksMax } = this.#config.settings
    return this.#config.isServer ? serverLinksMax : linksMax
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(...this.#allLinks.map((link) => this.#dueAtMs(link)))
    return atMs === NEVER ? undefined : atMs
  }

  /** Returns true if this holder can open another link without waiting for room in the pool. */
  hasCapacity(holder: string): boolean {
    const needed = this.#allLinks.filter(({ isNeeded }) => isNeeded)
    return needed.length < this.linksMax || this.#heldBy(holder).length < this.#linksMin
  }

  /** Returns true if a link to the peer recently failed, or was released with `avoid`. */
  isBackingOff(peer: string, nowMs: number): boolean {
    return nowMs < this.#backoff.retryAtMs(peer)
  }

  isHeld(peer: string): boolean {
    return this.#links.get(peer)?.isHeld ?? false
  }

  /**
   * Returns true if the pool wants the link kept open even though we share no room with the peer. A
   * link that is used but not held does not need to be retained, because it stays open for as long
   * as it is used.
   */
  isRetained(peer: string): boolean {
    const link = this.#links.get(peer)
    if (link === undefined) {
      return false
    }

    // An unused link is retained too, because the pool itself closes it once `idleMs` has passed.
    return link.isHeld || link.isHeldByPeer || !link.isUsed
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
      this.#keepOrClose(link)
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
      this.#close(link)
    }
  }

  // ---- fault detection --------------------------------------------------------------------------

  /** Adds the links that were opened outside the pool, and updates the state of every link. */
  #checkLinks(): void {
    const reports = new Map<string, LinkReport>()
    for (const report of this.#config.links()) {
      reports.set(report.peer, report)
      if (!this.#links.has(report.peer)) {
        this.#add(report.peer).startConnecting(this.#nowMs)
      }
    }

    for (const link of this.#allLinks) {
      const newState = link.update(reports.get(link.peer), this.#nowMs)
      if (newState === 'failed') {
        this.#fail(link)
      } else if (newState !== undefined) {
        this.#notify(link, newState)
      }
    }
  }

  #fail(link: PooledLink): void {
    if (link.isHeld) {
      this.#backoff.recordFailure(link.peer, this.#nowMs)
    }

    this.#close(link)
  }

  // ---- the pool ---------------------------------------------------------------------------------

  /**
   * Evicts links until the pool is within its limit again. A full pool accepts an incoming link and
   * makes room for it afterwards. If honest peers refused links whenever their pool was full, new
   * peers would end up connected only to attackers, who never refuse a link. Connection attempts do
   * not count towards the limit, because they may fail.
   */
  #evictSurplus(): void {
    while (this.#countedLinks.length > this.linksMax) {
      const unused = this.#countedLinks.filter(({ isUsed }) => !isUsed)
      const link = this.#leastUseful(unused)
      if (link === undefined) {
        return
      }

      this.#fail(link)
    }
  }

  /**
   * Links that nobody holds are evicted first. If all links are held, the feature that holds the
   * most links has to release one.
   */
  #leastUseful(links: readonly PooledLink[]): PooledLink | undefined {
    const unheld = links.filter(({ isHeld }) => !isHeld)
    if (unheld.length > 0) {
      return unheld.find(({ isHeldByPeer }) => !isHeldByPeer) ?? unheld[0]
    }

    const allHolders = new Set(links.flatMap(({ holders }) => [...holders]))
    const largestFirst = [...allHolders]
      .map((holder) => ({ holder, count: this.#heldBy(holder).length }))
      .sort((a, b) => b.count - a.count)

    for (const { holder, count } of largestFirst) {
      if (count <= this.#linksMin) {
        break
      }

      // A link that another feature also holds would not be freed, so it is not offered.
      const exclusivePeers = links
        .filter(({ holders }) => holders.size === 1 && holders.has(holder))
        .map((link) => link.peer)
      const peer = this.#config.leastUseful(holder, exclusivePeers)
      if (peer !== undefined) {
        return this.#links.get(peer)
      }
    }

    return undefined
  }

  /** Starts connection attempts, oldest request first, as far as the limits allow. */
  #connectWaitingLinks(): void {
    for (const link of this.#allLinks) {
      if (link.state !== 'waiting' || this.isBackingOff(link.peer, this.#nowMs)) {
        continue
      }

      const started = this.#allLinks.filter(
        ({ state, isNeeded }) => state !== 'waiting' && isNeeded,
      )
      const connecting = started.filter(({ state, isHeld }) => state === 'connecting' && isHeld)
      if (connecting.length >= CONNECTING_MAX) {
        return
      }

      // Even in a full pool, each holder is guaranteed a minimum number of links.
      const isBelowMinimum = (holder: string) =>
        started.filter(({ holders }) => holders.has(holder)).length < this.#linksMin
      const mayConnect = started.length < this.linksMax || [...link.holders].some(isBelowMinimum)
      if (!link.isHeld || !mayConnect) {
        continue
      }

      link.startConnecting(this.#nowMs)
      this.#effects.push({ kind: 'connect', peer: link.peer })
    }
  }

  /**
   * Tells the peer whether we hold the link, and closes it if neither side has needed it for
   * `idleMs`.
   */
  #keepOrClose(link: PooledLink): void {
    const { peer, state, isHeld } = link
    if (state === 'waiting' && !isHeld) {
      this.#links.delete(peer)
    }

    if (!link.isOpen) {
      return
    }

    if (link.needsAnnouncement) {
      link.markAnnounced()
      this.#effects.push({ kind: 'announce', peer, isHeld })
    }

    link.updateIdleTimeout(this.#nowMs)

    if (this.#nowMs >= link.idleDeadlineMs) {
      this.#close(link)
    }
  }

  /** Removes a link from the pool. If it is still used, the connection itself stays open. */
  #close(link: PooledLink): void {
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

  #heldBy(holder: string): readonly PooledLink[] {
    return this.#allLinks.filter(({ holders }) => holders.has(holder))
  }

  get #allLinks(): readonly PooledLink[] {
    return [...this.#links.values()]
  }

  get #countedLinks(): readonly PooledLink[] {
    return this.#allLinks.filter((link) => link.countsTowardsLimit(this.#nowMs))
  }

  get #linksMin(): number {
    const { linksMin, serverLinksMin } = this.#config.settings
    return this.#config.isServer ? serverLinksMin : linksMin
  }
}

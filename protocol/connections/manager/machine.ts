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
import { ANSWER_WAIT_MS, CONNECTING_MAX } from '../limits.ts'
import { PooledLink } from './pooled-link.ts'
import type { LinkReport, LinkState, ManagerConfig, ManagerEffect, ManagerInput } from './types.ts'

/**
 * How often to poll links that are connecting or suspected, because they can open or recover
 * without an event.
 */
const POLL_INTERVAL_MS = 1_000

export class ConnectionManager implements Machine<ManagerInput, ManagerEffect> {
  readonly #config: ManagerConfig
  readonly #backoff = new Backoff()
  /** The links in the pool, oldest first. */
  readonly #entries = new Map<string, PooledLink>()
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
    const atMs = Math.min(...this.#allEntries.map((entry) => this.#dueAtMs(entry)))
    return atMs === NEVER ? undefined : atMs
  }

  /** Returns true if this holder can open another link without waiting for room in the pool. */
  hasCapacity(holder: string): boolean {
    const needed = this.#allEntries.filter(({ isNeeded }) => isNeeded)
    return needed.length < this.linksMax || this.#heldBy(holder).length < this.#linksMin
  }

  /** Returns true if a link to the peer recently failed, or was released with `avoid`. */
  isBackingOff(peer: string, nowMs: number): boolean {
    return nowMs < this.#backoff.retryAtMs(peer)
  }

  isHeld(peer: string): boolean {
    return this.#entries.get(peer)?.isHeld ?? false
  }

  /**
   * Returns true if the pool wants the link kept open even though we share no room with the peer. A
   * link that is used but not held does not need to be retained, because it stays open for as long
   * as it is used.
   */
  isRetained(peer: string): boolean {
    const entry = this.#entries.get(peer)
    if (entry === undefined) {
      return false
    }

    // An unused link is retained too, because the pool itself closes it once `idleMs` has passed.
    return entry.isHeld || entry.isHeldByPeer || !entry.isUsed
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

    for (const entry of this.#allEntries) {
      this.#keepOrClose(entry)
    }

    return this.#effects
  }

  #handle(input: ManagerInput): void {
    switch (input.kind) {
      case 'hold':
        return this.#hold(input.holder, input.peer)

      case 'release':
        return this.#release(input)

      case 'heldByPeer': {
        const entry = this.#entries.get(input.peer)
        if (entry !== undefined) {
          entry.isHeldByPeer = input.isHeld
        }
      }
    }
  }

  #hold(holder: string, peer: string): void {
    const entry = this.#entries.get(peer) ?? this.#add(peer, 'waiting')
    entry.holders.add(holder)

    if (entry.isOpen) {
      this.#effects.push({ kind: 'state', holder, peer, state: 'up' })
    }
  }

  #release({ holder, peer, avoid }: Extract<ManagerInput, { kind: 'release' }>): void {
    const entry = this.#entries.get(peer)
    entry?.holders.delete(holder)

    if (avoid !== true) {
      return
    }

    this.#backoff.avoid(peer, this.#nowMs)

    if (entry !== undefined && !entry.isNeeded) {
      this.#close(entry)
    }
  }

  // ---- fault detection --------------------------------------------------------------------------

  /** Adds the links that were opened outside the pool, and updates the state of every link. */
  #checkLinks(): void {
    const reports = new Map<string, LinkReport>()
    for (const report of this.#config.links()) {
      reports.set(report.peer, report)
      if (!this.#entries.has(report.peer)) {
        this.#add(report.peer, 'connecting')
      }
    }

    for (const entry of this.#allEntries) {
      this.#checkLink(entry, reports.get(entry.peer))
    }
  }

  #checkLink(entry: PooledLink, report: LinkReport | undefined): void {
    const { connectTimeoutMs, suspectMs, failMs } = this.#config.settings
    entry.isUsed = report?.isUsed ?? entry.isUsed

    // An open link survives `failMs` of silence. Any other link counts as open only after recent
    // traffic: a failed link that the application still uses stays in the host's list, and must not
    // be reported as open and then fail again (invariant 4).
    const silenceMaxMs = entry.isOpen ? failMs : Math.min(failMs, suspectMs)
    const isAlive = report?.isUp === true && this.#nowMs - report.receivedAtMs < silenceMaxMs
    const hasTimedOut =
      entry.state === 'connecting' && this.#nowMs >= entry.connectingSinceMs + connectTimeoutMs

    if (isAlive) {
      const state = this.#nowMs - report.receivedAtMs >= suspectMs ? 'suspected' : 'up'
      entry.receivedAtMs = report.receivedAtMs
      entry.openedAtMs = Math.min(entry.openedAtMs, this.#nowMs)

      if (state !== entry.state) {
        this.#notify(entry, state)
      }

      entry.state = state
    } else if (entry.isOpen || hasTimedOut) {
      this.#fail(entry)
    }
  }

  #fail(entry: PooledLink): void {
    if (entry.isHeld) {
      this.#backoff.recordFailure(entry.peer, this.#nowMs)
    }

    this.#close(entry)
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
      const entry = this.#leastUseful(unused)
      if (entry === undefined) {
        return
      }

      this.#fail(entry)
    }
  }

  /**
   * Links that nobody holds are evicted first. If all links are held, the feature that holds the
   * most links has to release one.
   */
  #leastUseful(entries: readonly PooledLink[]): PooledLink | undefined {
    const unheld = entries.filter(({ isHeld }) => !isHeld)
    if (unheld.length > 0) {
      return unheld.find(({ isHeldByPeer }) => !isHeldByPeer) ?? unheld[0]
    }

    const allHolders = new Set(entries.flatMap(({ holders }) => [...holders]))
    const largestFirst = [...allHolders]
      .map((holder) => ({ holder, count: this.#heldBy(holder).length }))
      .sort((a, b) => b.count - a.count)

    for (const { holder, count } of largestFirst) {
      if (count <= this.#linksMin) {
        break
      }

      // A link that another feature also holds would not be freed, so it is not offered.
      const exclusivePeers = entries
        .filter(({ holders }) => holders.size === 1 && holders.has(holder))
        .map((entry) => entry.peer)
      const peer = this.#config.leastUseful(holder, exclusivePeers)
      if (peer !== undefined) {
        return this.#entries.get(peer)
      }
    }

    return undefined
  }

  /** Starts connection attempts, oldest request first, as far as the limits allow. */
  #connectWaitingLinks(): void {
    for (const entry of this.#allEntries) {
      if (entry.state !== 'waiting' || this.isBackingOff(entry.peer, this.#nowMs)) {
        continue
      }

      const started = this.#allEntries.filter(
        ({ state, isNeeded }) => state !== 'waiting' && isNeeded,
      )
      const connecting = started.filter(({ state, isHeld }) => state === 'connecting' && isHeld)
      if (connecting.length >= CONNECTING_MAX) {
        return
      }

      // Even in a full pool, each holder is guaranteed a minimum number of links.
      const isBelowMinimum = (holder: string) =>
        started.filter(({ holders }) => holders.has(holder)).length < this.#linksMin
      const mayConnect = started.length < this.linksMax || [...entry.holders].some(isBelowMinimum)
      if (!entry.isHeld || !mayConnect) {
        continue
      }

      entry.state = 'connecting'
      entry.connectingSinceMs = this.#nowMs
      this.#effects.push({ kind: 'connect', peer: entry.peer })
    }
  }

  /**
   * Tells the peer whether we hold the link, and closes it if neither side has needed it for
   * `idleMs`.
   */
  #keepOrClose(entry: PooledLink): void {
    const { peer, state, isHeld, isUsed, isHeldByPeer } = entry
    if (state === 'waiting' && !isHeld) {
      this.#entries.delete(peer)
    }

    if (!entry.isOpen) {
      return
    }

    if (isHeld !== entry.isAnnouncedAsHeld) {
      this.#effects.push({ kind: 'announce', peer, isHeld })
    }

    entry.isAnnouncedAsHeld = isHeld

    if (isHeld || isUsed || isHeldByPeer) {
      entry.idleSinceMs = undefined
      return
    }

    entry.idleSinceMs ??= this.#nowMs

    if (this.#nowMs >= entry.idleSinceMs + this.#config.settings.idleMs) {
      this.#close(entry)
    }
  }

  /** Removes a link from the pool. If it is still used, the connection itself stays open. */
  #close(entry: PooledLink): void {
    this.#entries.delete(entry.peer)

    if (!entry.isUsed) {
      this.#effects.push({ kind: 'close', peer: entry.peer })
    }

    this.#notify(entry, 'failed')
  }

  /** Returns when the link must next be checked. */
  #dueAtMs(entry: PooledLink): number {
    const { peer, state, connectingSinceMs, receivedAtMs, idleSinceMs = NEVER } = entry
    const { connectTimeoutMs, suspectMs, failMs, idleMs } = this.#config.settings
    switch (state) {
      case 'waiting':
        return this.isBackingOff(peer, this.#nowMs) ? this.#backoff.retryAtMs(peer) : NEVER
      case 'connecting':
        return Math.min(connectingSinceMs + connectTimeoutMs, this.#nowMs + POLL_INTERVAL_MS)
      case 'up':
        return Math.min(receivedAtMs + suspectMs, idleSinceMs + idleMs)
      case 'suspected':
        return Math.min(receivedAtMs + failMs, this.#nowMs + POLL_INTERVAL_MS)
    }
  }

  // ---- helpers ----------------------------------------------------------------------------------

  #add(peer: string, state: PooledLink['state']): PooledLink {
    const entry = new PooledLink(peer, state, this.#nowMs)
    this.#entries.set(peer, entry)
    return entry
  }

  #notify({ peer, holders }: PooledLink, state: LinkState): void {
    for (const holder of holders) {
      this.#effects.push({ kind: 'state', holder, peer, state })
    }
  }

  #heldBy(holder: string): readonly PooledLink[] {
    return this.#allEntries.filter(({ holders }) => holders.has(holder))
  }

  get #allEntries(): readonly PooledLink[] {
    return [...this.#entries.values()]
  }

  /**
   * The open links that count towards the limit. An incoming link counts only once it is held or
   * used, or once features have had `ANSWER_WAIT_MS` to claim it.
   */
  get #countedLinks(): readonly PooledLink[] {
    return this.#allEntries.filter(({ isOpen, isNeeded, openedAtMs }) => {
      const hadTimeToBeClaimed = this.#nowMs >= openedAtMs + ANSWER_WAIT_MS
      return isOpen && (isNeeded || hadTimeToBeClaimed)
    })
  }

  get #linksMin(): number {
    const { linksMin, serverLinksMin } = this.#config.settings
    return this.#config.isServer ? serverLinksMin : linksMin
  }
}

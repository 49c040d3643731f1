// The pool of a client's direct links. Features declare which links they need by holding them. The
// manager opens those links, detects failures, closes idle links and keeps the total below the
// limit. See ../README.md.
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
import type { ConnectionSettings } from '../settings.ts'

export type LinkState = 'up' | 'suspected' | 'failed'

/** The state of a direct connection or circuit that is open or connecting. */
export interface LinkReport {
  readonly peer: string
  readonly isUp: boolean
  /** When we last received something from the peer. */
  readonly receivedAtMs: number
  /**
   * True if the application or a stream is using the link, in which case the manager never closes
   * it.
   */
  readonly isUsed: boolean
}

interface ManagerConfig {
  readonly settings: ConnectionSettings
  readonly isServer: boolean
  /** Returns all of the client's links, including those that the manager did not open. */
  readonly links: () => Iterable<LinkReport>
  /**
   * Returns the peer whose link is least useful to the holder, or undefined if the holder needs all
   * of these links.
   */
  readonly leastUseful: (holder: string, peers: readonly string[]) => string | undefined
}

export type ManagerInput =
  | { readonly kind: 'hold'; readonly holder: string; readonly peer: string }
  /**
   * With `avoid`, the peer is not tried again for a while, and the link closes immediately unless
   * it has another holder.
   */
  | {
      readonly kind: 'release'
      readonly holder: string
      readonly peer: string
      readonly avoid?: boolean
    }
  /** The peer has started or stopped holding its end of the link. */
  | { readonly kind: 'heldByPeer'; readonly peer: string; readonly isHeld: boolean }
  /** The host also dispatches `wake` whenever a link has changed. */
  | { readonly kind: 'wake' }

export type ManagerEffect =
  | { readonly kind: 'connect'; readonly peer: string }
  | { readonly kind: 'close'; readonly peer: string }
  /** Notify the peer of whether this client holds the link. */
  | { readonly kind: 'announce'; readonly peer: string; readonly isHeld: boolean }
  /** Notify a holder of a link's state. Once a link has failed, the holder no longer holds it. */
  | {
      readonly kind: 'state'
      readonly holder: string
      readonly peer: string
      readonly state: LinkState
    }

interface PooledLink {
  readonly peer: string
  readonly holders: Set<string>
  /** An entry is `waiting` while the pool is full or its peer is in backoff. */
  state: 'waiting' | 'connecting' | 'up' | 'suspected'
  /**
   * When the connection attempt began. Once the link is open, this is when we last received
   * something from the peer.
   */
  sinceMs: number
  openedAtMs: number
  idleSinceMs: number | undefined
  isUsed: boolean
  isHeldByPeer: boolean
  isAnnounced: boolean
}

/**
 * How often to poll links that are connecting or suspected, because they can open or recover
 * without an event.
 */
const CHECK_MS = 1_000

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
    const atMs = Math.min(...this.#all.map((entry) => this.#dueAtMs(entry)))
    return atMs === NEVER ? undefined : atMs
  }

  /** Returns true if this holder can open another link without waiting for room in the pool. */
  hasCapacity(holder: string): boolean {
    const needed = this.#all.filter(({ holders, isUsed }) => holders.size > 0 || isUsed)
    return needed.length < this.linksMax || this.#heldBy(holder).length < this.#linksMin
  }

  /** Returns true if a link to the peer recently failed, or was released with `avoid`. */
  isBackingOff(peer: string, nowMs: number): boolean {
    return nowMs < this.#backoff.retryAtMs(peer)
  }

  isHeld(peer: string): boolean {
    return (this.#entries.get(peer)?.holders.size ?? 0) > 0
  }

  /**
   * Returns true if either side holds the link, or if it waits in the pool for `idleMs` to pass.
   */
  keeps(peer: string): boolean {
    const entry = this.#entries.get(peer)
    return entry !== undefined && (entry.holders.size > 0 || entry.isHeldByPeer || !entry.isUsed)
  }

  receive(input: ManagerInput, nowMs: number): readonly ManagerEffect[] {
    this.#nowMs = nowMs
    this.#effects = []
    this.#checkLinks()
    this.#receive(input)
    this.#evict()
    this.#connect()

    for (const entry of this.#all) {
      this.#keepOrClose(entry)
    }

    return this.#effects
  }

  #receive(input: ManagerInput): void {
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

    if (isOpen(entry.state)) {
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

    if (entry?.holders.size === 0 && !entry.isUsed) {
      this.#close(entry)
    }
  }

  // ---- fault detection --------------------------------------------------------------------------

  #checkLinks(): void {
    const reports = new Map<string, LinkReport>()
    for (const report of this.#config.links()) {
      reports.set(report.peer, report)
      if (!this.#entries.has(report.peer)) {
        this.#add(report.peer, 'connecting')
      }
    }

    for (const entry of this.#all) {
      this.#checkLink(entry, reports.get(entry.peer))
    }
  }

  #checkLink(entry: PooledLink, report: LinkReport | undefined): void {
    const { connectTimeoutMs, suspectMs, failMs } = this.#config.settings
    entry.isUsed = report?.isUsed ?? entry.isUsed

    const silentMs = report?.isUp === true ? this.#nowMs - report.receivedAtMs : NEVER

    // If the application is using a link that has failed, the link stays open, and the host keeps
    // listing it although nothing arrives on it. Until the peer responds, we treat such a link as a
    // new connection attempt (invariant 4).
    const silenceMaxMs = isOpen(entry.state) ? failMs : Math.min(failMs, suspectMs)

    if (report !== undefined && silentMs < silenceMaxMs) {
      const state = silentMs >= suspectMs ? 'suspected' : 'up'
      entry.sinceMs = report.receivedAtMs
      entry.openedAtMs = Math.min(entry.openedAtMs, this.#nowMs)

      if (state !== entry.state) {
        this.#notify(entry, state)
      }

      entry.state = state
    } else if (isOpen(entry.state)) {
      this.#fail(entry)
    } else if (entry.state === 'connecting' && this.#nowMs >= entry.sinceMs + connectTimeoutMs) {
      this.#fail(entry)
    }
  }

  #fail(entry: PooledLink): void {
    if (entry.holders.size > 0) {
      this.#backoff.failed(entry.peer, this.#nowMs)
    }

    this.#close(entry)
  }

  // ---- the pool ---------------------------------------------------------------------------------

  /**
   * A full pool accepts an incoming link and evicts an older one. If honest peers refused links
   * whenever their pool was full, new peers would end up connected only to attackers, who never
   * refuse a link. Connection attempts do not count towards the limit, because they may fail.
   */
  #evict(): void {
    for (let open = this.#countedLinks; open.length > this.linksMax; open = this.#countedLinks) {
      const entry = this.#leastUseful(open.filter(({ isUsed }) => !isUsed))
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
    const unheld = entries.filter(({ holders }) => holders.size === 0)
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

  #connect(): void {
    for (const entry of this.#all) {
      if (entry.state !== 'waiting' || this.isBackingOff(entry.peer, this.#nowMs)) {
        continue
      }

      const started = this.#all.filter(
        ({ state, holders, isUsed }) => state !== 'waiting' && (holders.size > 0 || isUsed),
      )
      const connecting = started.filter(
        ({ state, holders }) => state === 'connecting' && holders.size > 0,
      )
      if (connecting.length >= CONNECTING_MAX) {
        return
      }

      // Even in a full pool, each holder is guaranteed a minimum number of links.
      const isBelowMinimum = (holder: string) =>
        started.filter(({ holders }) => holders.has(holder)).length < this.#linksMin
      const mayOpen = started.length < this.linksMax || [...entry.holders].some(isBelowMinimum)
      if (entry.holders.size === 0 || !mayOpen) {
        continue
      }

      entry.state = 'connecting'
      entry.sinceMs = this.#nowMs
      this.#effects.push({ kind: 'connect', peer: entry.peer })
    }
  }

  #keepOrClose(entry: PooledLink): void {
    const { peer, state, isUsed, isHeldByPeer } = entry
    const isHeld = entry.holders.size > 0
    if (state === 'waiting' && !isHeld) {
      this.#entries.delete(peer)
    }

    if (!isOpen(state)) {
      return
    }

    if (isHeld !== entry.isAnnounced) {
      this.#effects.push({ kind: 'announce', peer, isHeld })
    }

    entry.isAnnounced = isHeld

    if (isHeld || isUsed || isHeldByPeer) {
      entry.idleSinceMs = undefined
      return
    }

    entry.idleSinceMs ??= this.#nowMs

    if (this.#nowMs >= entry.idleSinceMs + this.#config.settings.idleMs) {
      this.#close(entry)
    }
  }

  #close(entry: PooledLink): void {
    this.#entries.delete(entry.peer)

    if (!entry.isUsed) {
      this.#effects.push({ kind: 'close', peer: entry.peer })
    }

    this.#notify(entry, 'failed')
  }

  #dueAtMs({ peer, state, sinceMs, idleSinceMs = NEVER }: PooledLink): number {
    const { connectTimeoutMs, suspectMs, failMs, idleMs } = this.#config.settings
    switch (state) {
      case 'waiting':
        return this.isBackingOff(peer, this.#nowMs) ? this.#backoff.retryAtMs(peer) : NEVER
      case 'connecting':
        return Math.min(sinceMs + connectTimeoutMs, this.#nowMs + CHECK_MS)
      case 'up':
        return Math.min(sinceMs + suspectMs, idleSinceMs + idleMs)
      case 'suspected':
        return Math.min(sinceMs + failMs, this.#nowMs + CHECK_MS)
    }
  }

  #add(peer: string, state: PooledLink['state']): PooledLink {
    const entry = {
      peer,
      holders: new Set<string>(),
      state,
      sinceMs: this.#nowMs,
      openedAtMs: NEVER,
      idleSinceMs: undefined,
      isUsed: false,
      isHeldByPeer: false,
      isAnnounced: false,
    }

    this.#entries.set(peer, entry)
    return entry
  }

  #notify({ peer, holders }: PooledLink, state: LinkState): void {
    for (const holder of holders) {
      this.#effects.push({ kind: 'state', holder, peer, state })
    }
  }

  #heldBy(holder: string): readonly PooledLink[] {
    return this.#all.filter(({ holders }) => holders.has(holder))
  }

  get #all(): readonly PooledLink[] {
    return [...this.#entries.values()]
  }

  /**
   * The open links that count towards the limit. An incoming link counts only once it is held or
   * used, or once features have had `ANSWER_WAIT_MS` to claim it.
   */
  get #countedLinks(): readonly PooledLink[] {
    const isKnown = ({ holders, isUsed, openedAtMs }: PooledLink) =>
      holders.size > 0 || isUsed || this.#nowMs >= openedAtMs + ANSWER_WAIT_MS
    return this.#all.filter((entry) => isOpen(entry.state) && isKnown(entry))
  }

  get #linksMin(): number {
    const { linksMin, serverLinksMin } = this.#config.settings
    return this.#config.isServer ? serverLinksMin : linksMin
  }
}

const isOpen = (state: PooledLink['state']) => state === 'up' || state === 'suspected'

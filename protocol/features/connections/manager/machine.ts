// The pool of a client's direct links. Features declare which links they need by holding them. The
// manager opens those links, detects failures, closes idle links and keeps the total below the
// limit. client/features/connections/pool.ts hosts this machine, and ../README.md has more details.
//
// A link is held if a feature has asked for it, and used while the application or a stream depends
// on it. Either makes it needed. The pool also lists links that nobody here needs, such as incoming
// ones. They close after `idleMs`, unless the peer holds them. Each holder is guaranteed a few
// links even in a full pool.
//
// Invariants
// 1. A link that the application uses is never closed.
// 2. A feature holds a link until it releases the link, or until it receives exactly one `failed`
//    notification.
// 3. The manager does not reconnect to a peer before that peer's backoff has ended.
// 4. An unresponsive link is reported as `failed` only once per attempt. A feature can therefore
//    hold the link again right away without causing a loop.

import type { Machine } from '../../../core/base/machine-interface.ts'
import { NEVER } from '../../../core/base/units.ts'
import { Backoff } from '../backoff.ts'
import { ANSWER_WAIT_MS, CONNECTING_MAX } from '../limits.ts'
import type { ConnectionSettings } from '../settings.ts'

/** A link is `suspected` while it is open but silent. It may still recover. */
export type LinkState = 'up' | 'suspected' | 'failed'

/** The state of a link that is open or connecting, directly or through a third peer. */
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
  /** Returns all of the client's links, including those that the manager did not open. */
  readonly links: () => Iterable<LinkReport>
  /**
   * Returns the peer whose link is least useful to the holder, or undefined if the holder needs all
   * of these links.
   */
  readonly leastUseful: (holder: string, peers: readonly string[]) => string | undefined
}

export type ManagerInput =
  /** A holder asks for a link to the peer to be opened and kept open. */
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

/** Links of the pool, oldest first. */
type Links = readonly PooledLink[]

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
    return this.#config.settings.linksMax
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(...this.#allLinks.map((link) => this.#dueAtMs(link)))
    return atMs === NEVER ? undefined : atMs
  }

  /**
   * Returns true if this holder can open another link without waiting for space in the pool. The
   * links that are already waiting count, because they are served first.
   */
  hasCapacity(holder: string): boolean {
    const needed = this.#allLinks.filter(({ isNeeded }) => isNeeded)
    return this.#hasSpace(needed, [holder])
  }

  /** Returns true if a link to the peer recently failed, or was released with `avoid`. */
  isBackingOff(peer: string, nowMs: number): boolean {
    return nowMs < this.#backoff.retryAtMs(peer)
  }

  isHeld(peer: string): boolean {
    return this.#links.get(peer)?.isHeld ?? false
  }

  isHeldByEitherEnd(peer: string): boolean {
    return this.isHeld(peer) || this.#links.get(peer)?.isHeldByPeer === true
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

    const awaitsIdleTimeout = !link.isUsed
    return this.isHeldByEitherEnd(peer) || awaitsIdleTimeout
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

      if (newState === 'up') {
        this.#backoff.recordLink(link.peer)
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
    let surplus = this.#findSurplus()
    while (surplus !== undefined) {
      // An eviction counts as a failure, so that the holder cannot reopen the link at once.
      this.#backOffAndRemove(surplus)
      surplus = this.#findSurplus()
    }
  }

  /** Starts connection attempts, oldest request first, as far as the limits allow. */
  #connectWaitingLinks(): void {
    for (const link of this.#allLinks) {
      const isDue =
        link.state === 'waiting' && link.isHeld && !this.isBackingOff(link.peer, this.#nowMs)
      if (isDue && this.#mayConnect(link)) {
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

  // ---- the pool's size --------------------------------------------------------------------------

  get #guaranteedPerHolder(): number {
    return this.#config.settings.linksMin
  }

  /**
   * Returns true if a waiting link may start to connect. Attempts in progress count as if they had
   * succeeded, so that we do not open more links than we can keep.
   */
  #mayConnect(link: PooledLink): boolean {
    const started = this.#allLinks.filter(({ state, isNeeded }) => state !== 'waiting' && isNeeded)

    // Opening a link blocks the main thread briefly, so holders may open only a few at a time.
    const heldAttempts = started.filter(({ state, isHeld }) => state === 'connecting' && isHeld)

    return heldAttempts.length < CONNECTING_MAX && this.#hasSpace(started, [...link.holders])
  }

  /**
   * Returns a link to evict if too many are open. Attempts do not count here, because they may
   * fail. A link that the application is using is never chosen.
   */
  #findSurplus(): PooledLink | undefined {
    const open = this.#allLinks.filter((link) => link.countsTowardsLimit(this.#nowMs))
    if (open.length <= this.linksMax) {
      return undefined
    }

    const unused = open.filter(({ isUsed }) => !isUsed)
    const unheld = unused.filter(({ isHeld }) => !isHeld)
    const heldByNeitherSide = unheld.find(({ isHeldByPeer }) => !isHeldByPeer)

    // We prefer the oldest link that neither side holds, and then the oldest that only the peer
    // holds. Failing that, one of our own holders must give up a link.
    return heldByNeitherSide ?? unheld[0] ?? this.#askLargestHolder(unused)
  }

  /** Lets the holder with the most links choose one of the candidates to give up. */
  #askLargestHolder(candidates: Links): PooledLink | undefined {
    const allHolders = new Set(candidates.flatMap(({ holders }) => [...holders]))
    const largestFirst = [...allHolders]
      .map((holder) => ({ holder, count: countHeldBy(holder, this.#allLinks) }))
      .filter(({ count }) => count > this.#guaranteedPerHolder)
      .sort((a, b) => b.count - a.count)

    for (const { holder } of largestFirst) {
      // A link that another feature also holds would not be freed, so it is not offered.
      const exclusivePeers = candidates
        .filter(({ holders }) => holders.size === 1 && holders.has(holder))
        .map(({ peer }) => peer)
      const chosenPeer = this.#config.leastUseful(holder, exclusivePeers)
      if (chosenPeer !== undefined) {
        return this.#links.get(chosenPeer)
      }
    }

    return undefined
  }

  /** A new link fits if the pool is not full, or if one of its holders is below its guarantee. */
  #hasSpace(existing: Links, holders: readonly string[]): boolean {
    if (existing.length < this.linksMax) {
      return true
    }

    return holders.some((holder) => countHeldBy(holder, existing) < this.#guaranteedPerHolder)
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

function countHeldBy(holder: string, links: Links): number {
  return links.filter(({ holders }) => holders.has(holder)).length
}

// ---- one link: its state, and who needs it ------------------------------------------------------

/** A link can open or recover without an event, so we poll those that are expected to. */
const POLL_INTERVAL_MS = 1_000

interface OpenState {
  readonly kind: 'up' | 'suspected'
  readonly openedAtMs: number
  /** When we last received something from the peer. */
  readonly receivedAtMs: number
}

type State =
  /** The link is held, but the pool is full or the peer has failed recently. */
  | { readonly kind: 'waiting' }
  | { readonly kind: 'connecting'; readonly sinceMs: number }
  | OpenState

/**
 * A link that fails has no state of its own: `update` reports it, and the pool removes the link.
 */
class PooledLink {
  readonly peer: string
  readonly #settings: ConnectionSettings
  readonly #holders = new Set<string>()
  #state: State = { kind: 'waiting' }
  #isUsed = false
  #isHeldByPeer = false
  /** Whether we last told the peer that we hold the link. */
  #isAnnouncedAsHeld = false
  /** Since when neither side has needed the link. Undefined while one of them does. */
  #idleSinceMs: number | undefined

  constructor(peer: string, settings: ConnectionSettings) {
    this.peer = peer
    this.#settings = settings
  }

  // ---- who needs the link -----------------------------------------------------------------------

  get holders(): ReadonlySet<string> {
    return this.#holders
  }

  get isHeld(): boolean {
    return this.#holders.size > 0
  }

  get isHeldByPeer(): boolean {
    return this.#isHeldByPeer
  }

  get isUsed(): boolean {
    return this.#isUsed
  }

  /** True if this client holds or uses the link. */
  get isNeeded(): boolean {
    return this.isHeld || this.#isUsed
  }

  hold(holder: string): void {
    this.#holders.add(holder)
  }

  release(holder: string): void {
    this.#holders.delete(holder)
  }

  setHeldByPeer(isHeld: boolean): void {
    this.#isHeldByPeer = isHeld
  }

  /** True if `isHeld` has changed since we last told the peer. */
  get needsAnnouncement(): boolean {
    return this.isHeld !== this.#isAnnouncedAsHeld
  }

  markAnnounced(): void {
    this.#isAnnouncedAsHeld = this.isHeld
  }

  /** Starts the idle timeout if neither side needs the link, and otherwise clears it. */
  updateIdleTimeout(nowMs: number): void {
    const isIdle = !this.isNeeded && !this.#isHeldByPeer
    this.#idleSinceMs = isIdle ? (this.#idleSinceMs ?? nowMs) : undefined
  }

  get idleDeadlineMs(): number {
    return this.#idleSinceMs === undefined ? NEVER : this.#idleSinceMs + this.#settings.idleMs
  }

  /**
   * True if the link counts towards the pool's limit on open links. A link can open before any
   * feature holds it, so one that we do not need yet gets a grace period.
   */
  countsTowardsLimit(nowMs: number): boolean {
    const open = this.#openState
    return open !== undefined && (this.isNeeded || nowMs >= open.openedAtMs + ANSWER_WAIT_MS)
  }

  // ---- the state of the link --------------------------------------------------------------------

  get state(): State['kind'] {
    return this.#state.kind
  }

  get isOpen(): boolean {
    return this.#openState !== undefined
  }

  get #openState(): OpenState | undefined {
    const state = this.#state
    return state.kind === 'up' || state.kind === 'suspected' ? state : undefined
  }

  startConnecting(nowMs: number): void {
    this.#state = { kind: 'connecting', sinceMs: nowMs }
  }

  /**
   * Applies what the client reports about the link. Returns the new state if it has changed, or
   * `failed` if the link has closed, fallen silent, or not opened in time.
   */
  update(report: LinkReport | undefined, nowMs: number): LinkState | undefined {
    this.#isUsed = report?.isUsed ?? this.#isUsed

    if (report?.isUp && this.#hasRecentTraffic(report, nowMs)) {
      return this.#onWorking(report, nowMs)
    }

    // The link does not work. That is a failure if it did before, or if it should by now.
    const hasFailed = this.isOpen || this.#hasConnectTimedOut(nowMs)
    return hasFailed ? 'failed' : undefined
  }

  #onWorking({ receivedAtMs }: LinkReport, nowMs: number): LinkState | undefined {
    const previousKind = this.#state.kind
    const kind = nowMs - receivedAtMs >= this.#settings.suspectMs ? 'suspected' : 'up'
    const openedAtMs = this.#openState?.openedAtMs ?? nowMs
    this.#state = { kind, receivedAtMs, openedAtMs }

    return kind === previousKind ? undefined : kind
  }

  #hasConnectTimedOut(nowMs: number): boolean {
    const state = this.#state
    return state.kind === 'connecting' && nowMs >= state.sinceMs + this.#settings.connectTimeoutMs
  }

  #hasRecentTraffic({ receivedAtMs }: LinkReport, nowMs: number): boolean {
    const { suspectMs, failMs } = this.#settings
    const silenceMs = nowMs - receivedAtMs
    if (silenceMs >= failMs) {
      return false
    }

    // It takes fresher traffic to open a link than to keep it open. Otherwise a link that has just
    // failed, but is still in use, would open and fail over and over.
    return this.isOpen || silenceMs < suspectMs
  }

  /** Returns when the link must next be updated. */
  nextUpdateAtMs(nowMs: number): number {
    const { connectTimeoutMs, suspectMs, failMs } = this.#settings
    const state = this.#state

    switch (state.kind) {
      case 'waiting':
        return NEVER
      case 'connecting':
        return Math.min(state.sinceMs + connectTimeoutMs, nowMs + POLL_INTERVAL_MS)
      case 'up':
        return Math.min(state.receivedAtMs + suspectMs, this.idleDeadlineMs)
      case 'suspected':
        return Math.min(state.receivedAtMs + failMs, nowMs + POLL_INTERVAL_MS)
    }
  }
}

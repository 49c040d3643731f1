// The pool of a client's direct links. Features say which links they need. The manager makes them,
// watches them, closes idle ones, and keeps their number below the limit. ../README.md describes it.
//
// Invariants
// 1. A link that the application uses is never closed.
// 2. A hold ends with the holder's `release`, or with one `failed`.
// 3. A peer is not connected again before its backoff has passed.
// 4. One silence fails a link once. A holder may answer `failed` with a new hold, and no loop follows.

import type { Machine } from '../../core/base/machine-interface.ts'
import { Backoff } from '../backoff.ts'
import { ANSWER_WAIT_MS } from '../limits.ts'
import type { LinkReport, LinkState, ManagerConfig, ManagerEffect, ManagerInput } from './types.ts'

interface Entry {
  readonly peer: string
  readonly holders: Set<string>
  /** `waiting`: for a place in the pool, or for the end of a backoff. */
  state: 'waiting' | 'connecting' | 'up' | 'suspected'
  /** When the attempt began, or when the peer was last heard. */
  sinceMs: number
  openedAtMs: number
  idleSinceMs: number | undefined
  isUsed: boolean
  isHeldByPeer: boolean
  isAnnounced: boolean
}

/** A link can open, or recover, without changing its path. So the manager looks this often. */
const CHECK_MS = 1_000
const NEVER = Number.POSITIVE_INFINITY

export class ConnectionManager implements Machine<ManagerInput, ManagerEffect> {
  readonly #config: ManagerConfig
  readonly #backoff: Backoff
  /** Oldest first. */
  readonly #entries = new Map<string, Entry>()
  #nowMs = 0
  #effects: ManagerEffect[] = []

  constructor(config: ManagerConfig) {
    this.#config = config
    this.#backoff = new Backoff(config.settings)
  }

  get linksMax(): number {
    const { linksMax, serverLinksMax } = this.#config.settings
    return this.#config.isServer ? serverLinksMax : linksMax
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(...this.#all.map((entry) => this.#dueAtMs(entry)))
    return atMs === NEVER ? undefined : atMs
  }

  /** Returns true if a new link of this holder need not wait for a place. */
  hasPlace(holder: string): boolean {
    const needed = this.#all.filter(({ holders, isUsed }) => holders.size > 0 || isUsed)
    return needed.length < this.linksMax || this.#heldBy(holder).length < this.#linksMin
  }

  /** Returns true if a link to the peer failed lately, or was of no use. */
  isBackingOff(peer: string, nowMs: number): boolean {
    return nowMs < this.#backoff.retryAtMs(peer)
  }

  isHeld(peer: string): boolean {
    return (this.#entries.get(peer)?.holders.size ?? 0) > 0
  }

  receive(input: ManagerInput, nowMs: number): readonly ManagerEffect[] {
    this.#nowMs = nowMs
    this.#effects = []
    this.#observe()
    this.#receive(input)
    this.#evict()
    this.#connect()
    for (const entry of this.#all) this.#keepOrClose(entry)
    return this.#effects
  }

  #receive(input: ManagerInput): void {
    if (input.kind === 'wake') return
    const { peer } = input
    const entry = this.#entries.get(peer)
    if (input.kind === 'hold') {
      const { holders, state } = entry ?? this.#add(peer, 'waiting')
      holders.add(input.holder)
      if (isOpen(state)) this.#effects.push({ kind: 'state', holder: input.holder, peer, state: 'up' })
    } else if (input.kind === 'heldByPeer') {
      if (entry !== undefined) entry.isHeldByPeer = input.isHeld
    } else {
      entry?.holders.delete(input.holder)
      if (input.avoid !== true) return
      this.#backoff.avoid(peer, this.#nowMs)
      if (entry?.holders.size === 0 && !entry.isUsed) this.#close(entry)
    }
  }

  // ---- fault detection ---------------------------------------------------------------------------

  #observe(): void {
    const reports = new Map<string, LinkReport>()
    for (const report of this.#config.links()) {
      reports.set(report.peer, report)
      if (!this.#entries.has(report.peer)) this.#add(report.peer, 'connecting')
    }
    for (const entry of this.#all) this.#check(entry, reports.get(entry.peer))
  }

  #check(entry: Entry, report: LinkReport | undefined): void {
    const { connectTimeoutMs, suspectMs, failMs } = this.#config.settings
    entry.isUsed = report?.isUsed ?? entry.isUsed
    const silentMs = report?.isUp === true ? this.#nowMs - report.heardAtMs : NEVER
    // A failed link that the application uses stays open, and is reported again with its old silence. Until the peer is heard, that
    // link is only an attempt, with an attempt's timeout.
    if (report !== undefined && silentMs < Math.min(failMs, isOpen(entry.state) ? NEVER : suspectMs)) {
      const state = silentMs >= suspectMs ? 'suspected' : 'up'
      entry.sinceMs = report.heardAtMs
      entry.openedAtMs = Math.min(entry.openedAtMs, this.#nowMs)
      if (state !== entry.state) this.#tell(entry, state)
      entry.state = state
    } else if (isOpen(entry.state)) this.#fail(entry)
    else if (entry.state === 'connecting' && this.#nowMs >= entry.sinceMs + connectTimeoutMs)
      this.#fail(entry)
  }

  #fail(entry: Entry): void {
    if (entry.holders.size > 0) this.#backoff.failed(entry.peer, this.#nowMs)
    this.#close(entry)
  }

  // ---- the pool ----------------------------------------------------------------------------------

  /**
   * A full pool accepts a newcomer and evicts an older link. If full peers refused instead, newcomers
   * would find only peers that never refuse, such as attackers. Attempts do not count, as they may fail.
   */
  #evict(): void {
    for (let open = this.#counted; open.length > this.linksMax; open = this.#counted) {
      const entry = this.#leastUseful(open.filter(({ isUsed }) => !isUsed))
      if (entry === undefined) return
      this.#fail(entry)
    }
  }

  /** Links without a holder go first. Then the holder with the most links gives one up. */
  #leastUseful(entries: readonly Entry[]): Entry | undefined {
    const unheld = entries.filter(({ holders }) => holders.size === 0)
    if (unheld.length > 0) return unheld.find(({ isHeldByPeer }) => !isHeldByPeer) ?? unheld[0]
    const counts = new Map(
      entries.flatMap(({ holders }) => [...holders]).map((one) => [one, this.#heldBy(one).length]),
    )
    for (const [holder, count] of [...counts].sort((a, b) => b[1] - a[1])) {
      if (count <= this.#linksMin) break
      const own = entries.filter(({ holders }) => holders.size === 1 && holders.has(holder))
      const peer = this.#config.leastUseful(
        holder,
        own.map((entry) => entry.peer),
      )
      if (peer !== undefined) return this.#entries.get(peer)
    }
    return undefined
  }

  #connect(): void {
    for (const entry of this.#all) {
      if (entry.state !== 'waiting' || this.isBackingOff(entry.peer, this.#nowMs)) continue
      const begun = this.#all.filter(
        ({ state, holders, isUsed }) => state !== 'waiting' && (holders.size > 0 || isUsed),
      )
      const connecting = begun.filter(({ state, holders }) => state === 'connecting' && holders.size > 0)
      if (connecting.length >= this.#config.settings.connectingMax) return
      const isShort = (holder: string) =>
        begun.filter(({ holders }) => holders.has(holder)).length < this.#linksMin
      if (entry.holders.size === 0 || (begun.length >= this.linksMax && ![...entry.holders].some(isShort)))
        continue
      entry.state = 'connecting'
      entry.sinceMs = this.#nowMs
      this.#effects.push({ kind: 'connect', peer: entry.peer })
    }
  }

  #keepOrClose(entry: Entry): void {
    const { peer, state, isUsed, isHeldByPeer } = entry
    const isHeld = entry.holders.size > 0
    if (state === 'waiting' && !isHeld) this.#entries.delete(peer)
    if (!isOpen(state)) return
    if (isHeld !== entry.isAnnounced) this.#effects.push({ kind: 'announce', peer, isHeld })
    entry.isAnnounced = isHeld
    entry.idleSinceMs = isHeld || isUsed || isHeldByPeer ? undefined : (entry.idleSinceMs ?? this.#nowMs)
    if (this.#nowMs >= (entry.idleSinceMs ?? NEVER) + this.#config.settings.idleMs) this.#close(entry)
  }

  #close(entry: Entry): void {
    this.#entries.delete(entry.peer)
    if (!entry.isUsed) this.#effects.push({ kind: 'close', peer: entry.peer })
    this.#tell(entry, 'failed')
  }

  #dueAtMs({ peer, state, sinceMs, idleSinceMs = NEVER }: Entry): number {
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

  #add(peer: string, state: Entry['state']): Entry {
    const flags = { isUsed: false, isHeldByPeer: false, isAnnounced: false }
    const entry = {
      peer,
      holders: new Set<string>(),
      state,
      sinceMs: this.#nowMs,
      openedAtMs: NEVER,
      idleSinceMs: undefined,
      ...flags,
    }
    this.#entries.set(peer, entry)
    return entry
  }

  #tell({ peer, holders }: Entry, state: LinkState): void {
    for (const holder of holders) this.#effects.push({ kind: 'state', holder, peer, state })
  }

  #heldBy(holder: string): readonly Entry[] {
    return this.#all.filter(({ holders }) => holders.has(holder))
  }

  get #all(): readonly Entry[] {
    return [...this.#entries.values()]
  }

  /** The open links. A newcomer counts when a feature holds it, or has had the time to. */
  get #counted(): readonly Entry[] {
    const isKnown = ({ holders, isUsed, openedAtMs }: Entry) =>
      holders.size > 0 || isUsed || this.#nowMs >= openedAtMs + ANSWER_WAIT_MS
    return this.#all.filter((entry) => isOpen(entry.state) && isKnown(entry))
  }

  get #linksMin(): number {
    const { linksMin, serverLinksMin } = this.#config.settings
    return this.#config.isServer ? serverLinksMin : linksMin
  }
}

const isOpen = (state: Entry['state']) => state === 'up' || state === 'suspected'

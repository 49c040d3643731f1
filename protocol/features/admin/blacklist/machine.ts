// The state machine behind a network's blacklist. Offences add to a peer's weight, which decays
// over time. When the weight reaches a threshold, the peer is banned and gets a strike.
//
// Invariants:
//
// 1. Offences never change a ban that an administrator set, and such a ban is never evicted from a
//    full table.
//
// 2. Each automatic ban lasts longer than the previous one, up to a day. Each day without a ban
//    reverses one such increase.
//
// 3. Only peers that have been banned are stored on disk. An offence alone writes nothing.

import { decay } from '../../../core/base/backoff.ts'
import type { Machine } from '../../../core/base/machine-interface.ts'
import type { Payer } from '../../../core/edge/allowance/payer.ts'
import type { PeerId } from '../../../core/identity/peer-id.ts'
import { BAN_WEIGHT_MIN } from './limits.ts'
import {
  addOffenceCounts,
  mostSevere,
  type Offence,
  type OffenceCounts,
  type OffenceReport,
  offenceWeight,
} from './offences.ts'

/**
 * Half-life of a peer's offence weight. The decay ensures that an occasional bug never adds up to a
 * ban.
 */
export const OFFENCE_HALF_LIFE_MS = 600_000
/**
 * The lengths of a peer's first, second and later bans. The last value applies to all further bans.
 */
export const BAN_LENGTHS_MS = [60_000, 600_000, 3_600_000, 86_400_000] as const
/**
 * Each period of this length without a new ban forgives one strike, which makes the next ban one
 * step shorter.
 */
const STRIKE_FORGIVEN_AFTER_MS = 86_400_000
/**
 * Maximum number of offenders tracked per network, at about 200 bytes each. Peers that are not
 * banned are evicted first.
 */
const OFFENDERS_KNOWN_MAX = 4_096

/** An entry of the blacklist, as administrators see it. */
export interface Ban {
  readonly id: PeerId
  readonly reason: Offence | 'admin'
  readonly source: 'automatic' | 'admin'
  readonly sinceMs: number
  /** When the ban ends, or null if it lasts until an administrator removes it. */
  readonly untilMs: number | null
  readonly offences: OffenceCounts
  readonly note?: string
}

/** What the blacklist knows about one peer. It is stored on disk once the peer has been banned. */
export interface Offender {
  readonly id: PeerId
  /** The peer's latest ban, which may have ended. Stored records use this field name. */
  readonly listing: Ban | undefined
  /** The number of automatic bans, minus those that have been forgiven. */
  readonly strikes: number
  /** When the last automatic ban began. */
  readonly struckAtMs: number
  /** The weight of the peer's offences as of `weighedAtMs`. It decays from then on. */
  readonly weight: number
  readonly weighedAtMs: number
  readonly offences: OffenceCounts
}

/** The details of a ban that an administrator sets. It is permanent if `untilMs` is null. */
export interface AdminBanDetails {
  readonly reason: Offence | 'admin'
  readonly untilMs: number | null
  readonly note?: string
}

export type BlacklistInput =
  | { readonly kind: 'offences'; readonly id: PeerId; readonly counts: OffenceCounts }
  /** An administrator bans the peer. */
  | { readonly kind: 'ban'; readonly id: PeerId; readonly details: AdminBanDetails }
  /** Lifts the peer's ban. */
  | { readonly kind: 'unban'; readonly id: PeerId }

export type BlacklistEffect =
  /** The peer was banned, or its ban has changed. */
  | { readonly kind: 'banned'; readonly ban: Ban }
  | { readonly kind: 'unbanned'; readonly id: PeerId }
  /** There was no ban to lift. */
  | { readonly kind: 'notBanned'; readonly id: PeerId }
  /**
   * The ban is refused, because the blacklist is already full of bans that administrators have set.
   */
  | { readonly kind: 'full' }
  /** Store this record on disk, replacing the previous record for the peer. */
  | { readonly kind: 'store'; readonly offender: Offender }
  /** Delete the peer's record from disk. */
  | { readonly kind: 'forget'; readonly id: PeerId }

export type BannedPeer = Pick<Ban, 'id' | 'untilMs'>

/** The list of bans that Workers and Durable Objects cache. */
export interface BanList {
  /** A random id that changes whenever the list does. */
  readonly version: string
  readonly peers: readonly BannedPeer[]
}

/** The service that stores a network's blacklist. */
export interface BlacklistService {
  /** Returns the list, or undefined if it has not changed since the given version. */
  getListIfChanged(version: string | undefined): BanList | undefined
  /** Records the offences, and returns the same as `getListIfChanged`. `payer` pays for a ban. */
  reportOffences(report: OffenceReport, payer: Payer, version?: string): BanList | undefined
  /** Returns the peer's current ban, if it has one. */
  findBan(peer: Uint8Array): Ban | undefined
  /** Returns all current bans, with the details that administrators see. */
  listBans(): readonly Ban[]
  /** Bans a peer on behalf of an administrator. Returns undefined if the list is full. */
  ban(peer: Uint8Array, details: AdminBanDetails): Ban | undefined
  /** Brings a ban to the peer's objects. Resolves to the number that have not confirmed it. */
  announceBan(peer: Uint8Array): Promise<number>
  /** Lifts a ban. Returns false if the peer was not banned. */
  unban(peer: Uint8Array): boolean
}

export class BlacklistMachine implements Machine<BlacklistInput, BlacklistEffect> {
  /** No timer is needed, because readers compare `untilMs` with the current time. */
  readonly wakeAtMs = undefined
  /** Ordered from least to most recently updated. */
  readonly #offenders = new Map<PeerId, Offender>()
  readonly #sizeMax: number

  constructor(stored: Iterable<Offender> = [], sizeMax = OFFENDERS_KNOWN_MAX) {
    this.#sizeMax = sizeMax
    for (const offender of stored) {
      this.#offenders.set(offender.id, offender)
    }
  }

  receive(input: BlacklistInput, nowMs: number): readonly BlacklistEffect[] {
    switch (input.kind) {
      case 'offences':
        return this.#recordOffences(input.id, input.counts, nowMs)
      case 'ban':
        return this.#ban(input.id, input.details, nowMs)
      case 'unban':
        return this.#unban(input.id, nowMs)
    }
  }

  /** Returns undefined if the peer is not banned now. */
  findBan(id: PeerId, nowMs: number): Ban | undefined {
    return activeBan(this.#offenders.get(id), nowMs)
  }

  listBans(nowMs: number): readonly Ban[] {
    return [...this.#offenders.values()]
      .map((offender) => activeBan(offender, nowMs))
      .filter((ban) => ban !== undefined)
  }

  /**
   * Adds to the peer's weight, and bans it once that reaches the threshold, unless it is banned
   * already.
   */
  #recordOffences(id: PeerId, counts: OffenceCounts, nowMs: number): readonly BlacklistEffect[] {
    const before = this.#offenders.get(id) ?? newOffender(id, nowMs)
    const offences = addOffenceCounts(before.offences, counts)
    const earlierWeight = decay(before.weight, nowMs - before.weighedAtMs, OFFENCE_HALF_LIFE_MS)
    const weight = earlierWeight + offenceWeight(counts)
    const updated = { ...before, offences, weight, weighedAtMs: nowMs }

    if (weight < BAN_WEIGHT_MIN || activeBan(before, nowMs) !== undefined) {
      return this.#updateInMemory(updated, nowMs)
    }

    const strikes = unforgivenStrikes(before, nowMs)
    const ban: Ban = {
      id,
      reason: mostSevere(offences),
      source: 'automatic',
      sinceMs: nowMs,
      untilMs: nowMs + banLengthMs(strikes),
      offences,
    }

    // The ban clears these offences, so the peer is banned again only for new ones.
    const bannedOffender = {
      ...updated,
      listing: ban,
      strikes: strikes + 1,
      struckAtMs: nowMs,
      weight: 0,
      offences: {},
    }

    return [{ kind: 'banned', ban }, ...this.#updateAndStore(bannedOffender, nowMs)]
  }

  #ban(
    id: PeerId,
    { reason, untilMs, note }: AdminBanDetails,
    nowMs: number,
  ): readonly BlacklistEffect[] {
    const before = this.#offenders.get(id) ?? newOffender(id, nowMs)
    const hasAdminBan = activeBan(before, nowMs)?.source === 'admin'
    if (!hasAdminBan && this.#countAdminBans(nowMs) >= this.#sizeMax) {
      return [{ kind: 'full' }]
    }

    const { offences } = before
    const withNote = note === undefined ? {} : { note }
    const ban: Ban = {
      id,
      reason,
      source: 'admin',
      sinceMs: nowMs,
      untilMs,
      offences,
      ...withNote,
    }

    return [{ kind: 'banned', ban }, ...this.#updateAndStore({ ...before, listing: ban }, nowMs)]
  }

  /** Lifts a ban, and also clears the peer's weight and strikes so that it gets a fresh start. */
  #unban(id: PeerId, nowMs: number): readonly BlacklistEffect[] {
    if (activeBan(this.#offenders.get(id), nowMs) === undefined) {
      return [{ kind: 'notBanned', id }]
    }

    this.#offenders.delete(id)
    return [
      { kind: 'unbanned', id },
      { kind: 'forget', id },
    ]
  }

  /** Updates a peer's record in memory and on disk. */
  #updateAndStore(offender: Offender, nowMs: number): readonly BlacklistEffect[] {
    return [{ kind: 'store', offender }, ...this.#updateInMemory(offender, nowMs)]
  }

  /** Updates a peer's record in memory, which makes it the most recent one. */
  #updateInMemory(offender: Offender, nowMs: number): readonly BlacklistEffect[] {
    this.#offenders.delete(offender.id)
    this.#offenders.set(offender.id, offender)

    return this.#evictIfFull(nowMs)
  }

  /**
   * Evicts one peer if the table is full. Peers without strikes go first, then those not currently
   * banned, then those banned automatically. Among equals, the least recently updated peer is
   * evicted.
   */
  #evictIfFull(nowMs: number): readonly BlacklistEffect[] {
    if (this.#offenders.size <= this.#sizeMax) {
      return []
    }

    let victim: Offender | undefined
    let victimRank: number = EVICTION_RANK.never

    for (const offender of this.#offenders.values()) {
      const rank = evictionRank(offender, nowMs)
      if (rank < victimRank) {
        victim = offender
        victimRank = rank
      }

      if (rank === EVICTION_RANK.withoutStrikes) {
        break
      }
    }

    if (victim === undefined) {
      return []
    }

    this.#offenders.delete(victim.id)

    // A peer that was never banned has no record on disk (invariant 3).
    return victim.listing === undefined ? [] : [{ kind: 'forget', id: victim.id }]
  }

  #countAdminBans(nowMs: number): number {
    return this.listBans(nowMs).filter(({ source }) => source === 'admin').length
  }
}

/** Peers with a lower rank are evicted first. */
const EVICTION_RANK = { withoutStrikes: 0, withStrikes: 1, bannedAutomatically: 2, never: 3 }

function evictionRank(offender: Offender, nowMs: number): number {
  const ban = activeBan(offender, nowMs)
  if (ban === undefined) {
    return offender.strikes > 0 ? EVICTION_RANK.withStrikes : EVICTION_RANK.withoutStrikes
  }

  return ban.source === 'automatic' ? EVICTION_RANK.bannedAutomatically : EVICTION_RANK.never
}

function newOffender(id: PeerId, nowMs: number): Offender {
  return {
    id,
    listing: undefined,
    strikes: 0,
    struckAtMs: 0,
    weight: 0,
    weighedAtMs: nowMs,
    offences: {},
  }
}

function activeBan(offender: Offender | undefined, nowMs: number): Ban | undefined {
  const ban = offender?.listing
  return ban !== undefined && isInForce(ban, nowMs) ? ban : undefined
}

export function isInForce({ untilMs }: BannedPeer, nowMs: number): boolean {
  return untilMs === null || nowMs < untilMs
}

/** Returns the peer's strikes, minus one for each full day since its last strike. */
function unforgivenStrikes({ strikes, struckAtMs }: Offender, nowMs: number): number {
  const forgiven = Math.floor(Math.max(0, nowMs - struckAtMs) / STRIKE_FORGIVEN_AFTER_MS)
  return Math.max(0, strikes - forgiven)
}

function banLengthMs(strikes: number): number {
  return BAN_LENGTHS_MS[Math.min(strikes, BAN_LENGTHS_MS.length - 1)] as number
}

// Types of the blacklist: listings, the terms an administrator sets, and the service that stores them.

import type { PeerId } from '../../core/identity/peer-id.ts'
import type { Offence, OffenceCounts, OffenceReport } from './offences.ts'

/** An entry of the blacklist, as administrators see it. */
export interface Listing {
  readonly id: PeerId
  readonly reason: Offence | 'admin'
  readonly source: 'automatic' | 'admin'
  readonly sinceMs: number
  /** Null: until an administrator removes it. */
  readonly untilMs: number | null
  readonly offences: OffenceCounts
  readonly note?: string
}

/** The record of one peer in a registry. It is on disk once the peer has been listed. */
export interface Offender {
  readonly id: PeerId
  /** The latest listing. It may have ended. */
  readonly listing: Listing | undefined
  /** Automatic listings, without those that were forgiven. */
  readonly strikes: number
  readonly struckAtMs: number
  readonly weight: number
  readonly weighedAtMs: number
  readonly offences: OffenceCounts
}

export interface AdminTerms {
  readonly reason: Offence | 'admin'
  readonly untilMs: number | null
  readonly note?: string
}

export type BlacklistInput =
  | { readonly kind: 'offended'; readonly id: PeerId; readonly counts: OffenceCounts }
  | { readonly kind: 'list'; readonly id: PeerId; readonly terms: AdminTerms }
  | { readonly kind: 'unlist'; readonly id: PeerId }

export type BlacklistEffect =
  /** The peer was listed, or its listing has changed. */
  | { readonly kind: 'listed'; readonly listing: Listing }
  | { readonly kind: 'unlisted'; readonly id: PeerId }
  | { readonly kind: 'notListed'; readonly id: PeerId }
  /** The listing is refused, because administrators have listed as many peers as the registry can store. */
  | { readonly kind: 'full' }
  /** Store this record on disk, in place of the old one. */
  | { readonly kind: 'keep'; readonly offender: Offender }
  | { readonly kind: 'forget'; readonly id: PeerId }

export type Ban = Pick<Listing, 'id' | 'untilMs'>

/** The list that Workers and objects copy. */
export interface ListedPeers {
  /** Changes with every change of the list. */
  readonly version: string
  readonly peers: readonly Ban[]
}

/** The Bookkeeper service that stores a network's blacklist. */
export interface BlacklistService {
  /** Returns undefined if nothing has changed since this version. */
  listedSince(version: string | undefined): ListedPeers | undefined
  /** Counts the offences, and then answers like `listedSince`. */
  offended(report: OffenceReport, version?: string): ListedPeers | undefined
  listing(peer: Uint8Array): Listing | undefined
  listings(): readonly Listing[]
  /** Returns undefined if the list is full. */
  list(peer: Uint8Array, terms: AdminTerms): Listing | undefined
  /** Returns false if the peer was not listed. */
  unlist(peer: Uint8Array): boolean
}

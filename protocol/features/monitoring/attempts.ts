// Finds out which direct connections almost never succeed, so that clients can skip those attempts.
//
// Each of an attempt's two ends has an internet provider and a NAT type. Attempts that agree in
// these at both ends belong to the same pair. Clients can lie, so their reports count as votes:
// each address prefix has one vote per pair, whichever end of the attempt it was on.

import type { Payer } from '../../core/edge/allowance/payer.ts'
import type { NatType } from '../../core/webrtc/paths/nat.ts'

/**
 * Clients skip attempts for a pair of providers and NAT types if the pair's success rate is below
 * this fraction. The rate must be based on at least `RARELY_WORKING_ATTEMPTS_MIN` attempts.
 */
const RARELY_WORKING_BELOW_SHARE = 0.05
const RARELY_WORKING_ATTEMPTS_MIN = 20
/** Half-life of the weight of a reported attempt. */
export const ATTEMPT_HALF_LIFE_MS = 3_600_000
/**
 * Maximum number of votes stored per pair, at 80 bytes each. Beyond this limit, the oldest vote is
 * dropped.
 */
export const ATTEMPT_VOTES_MAX = 128

/**
 * The internet provider and the NAT type at each end of an attempt, in the form
 * `<provider> <nat> <provider> <nat>`.
 */
export type PairKey = string
/** An attempt as one end sees it, in the form `<own nat> <peer's provider> <peer's nat>`. */
export type AttemptKind = string

export interface AttemptEnd {
  /** The autonomous system number (ASN). */
  readonly provider: number
  /** A keyed hash of the address's /24 or /48 prefix. */
  readonly prefix: string
  readonly nat: NatType
}

export interface Attempt {
  readonly ends: readonly [AttemptEnd, AttemptEnd]
  readonly opened: boolean
  /** The party that is charged for this report. */
  readonly payer: Payer
}

/** One attempt, which uses up the votes of the address prefixes at both of its ends. */
export interface Vote {
  readonly prefixes: readonly string[]
  readonly opened: boolean
  readonly atMs: number
}

/** Returns the key of the attempt's pair, which is the same whichever end reports the attempt. */
export function attemptPairKey({ ends }: Attempt): PairKey {
  return ends
    .map(({ provider, nat }) => `${provider} ${nat}`)
    .sort()
    .join(' ')
}

/**
 * Takes the pairs that rarely work, and returns the kinds of attempt that each provider's clients
 * should skip. Each pair is listed twice, once as each of its ends sees it.
 */
export function kindsByProvider(
  pairs: readonly PairKey[],
): ReadonlyMap<number, ReadonlySet<AttemptKind>> {
  const kinds = new Map<number, Set<AttemptKind>>()
  const add = (provider: number, kind: AttemptKind) => {
    const known = kinds.get(provider) ?? new Set()
    kinds.set(provider, known.add(kind))
  }

  for (const pair of pairs) {
    const [provider, nat, otherProvider, otherNat] = pair.split(' ')
    add(Number(provider), `${nat} ${otherProvider} ${otherNat}`)
    add(Number(otherProvider), `${otherNat} ${provider} ${nat}`)
  }

  return kinds
}

/**
 * Adds a vote for the attempt, which replaces the earlier votes of its prefixes. If one of those is
 * a recent success, the attempt is ignored instead, so that one prefix cannot erase all successes.
 */
export function withVote(
  votes: readonly Vote[],
  { ends, opened }: Attempt,
  nowMs: number,
): readonly Vote[] {
  const prefixes = ends.map(({ prefix }) => prefix)
  const sharesPrefix = (vote: Vote) => vote.prefixes.some((prefix) => prefixes.includes(prefix))
  const isRecentSuccess = (vote: Vote) => vote.opened && nowMs - vote.atMs < ATTEMPT_HALF_LIFE_MS

  const earlierVotes = votes.filter(sharesPrefix)
  if (earlierVotes.some(isRecentSuccess)) {
    return votes
  }

  const otherVotes = votes.filter((vote) => !sharesPrefix(vote))
  return [...otherVotes, { prefixes, opened, atMs: nowMs }].slice(-ATTEMPT_VOTES_MAX)
}

/**
 * Returns the time at which the pair's votes will have decayed too far to justify skipping
 * attempts. Returns undefined if they do not justify it now.
 */
export function rarelyWorkingUntilMs(votes: readonly Vote[], nowMs: number): number | undefined {
  const weight = decayedWeight(votes, nowMs)
  if (weight < RARELY_WORKING_ATTEMPTS_MIN) {
    return undefined
  }

  const successes = votes.filter(({ opened }) => opened)
  if (decayedWeight(successes, nowMs) >= RARELY_WORKING_BELOW_SHARE * weight) {
    return undefined
  }

  // All weights decay alike, so the success rate stays the same until the total is too small.
  return nowMs + ATTEMPT_HALF_LIFE_MS * Math.log2(weight / RARELY_WORKING_ATTEMPTS_MIN)
}

/** A new vote weighs 1, and its weight halves every `ATTEMPT_HALF_LIFE_MS`. */
function decayedWeight(votes: readonly Vote[], nowMs: number): number {
  return votes.reduce((sum, { atMs }) => sum + 2 ** ((atMs - nowMs) / ATTEMPT_HALF_LIFE_MS), 0)
}

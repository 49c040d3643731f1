// Learns which direct attempts are hopeless, for each pair of providers and NAT types. Reports may be lies, so they count as votes: an
// address prefix has one vote in a pair, whichever end of the attempt it was.

import type { Payer } from '../core/edge/budget/budget.ts'
import type { NatType } from '../core/webrtc/paths/nat.ts'
import {
  ATTEMPT_HALF_LIFE_MS,
  ATTEMPT_VOTES_MAX,
  HOPELESS_ATTEMPTS_MIN,
  HOPELESS_BELOW_SHARE,
} from './limits.ts'

export interface AttemptEnd {
  /** The number of its autonomous system. */
  readonly provider: number
  /** A keyed hash of its /24 or /48. */
  readonly prefix: string
  readonly nat: NatType
}

export interface Attempt {
  readonly ends: readonly [AttemptEnd, AttemptEnd]
  readonly opened: boolean
  /** Who reported it. */
  readonly payer?: Payer
}

export interface Vote {
  readonly prefixes: readonly string[]
  readonly opened: boolean
  readonly atMs: number
}

/** Returns the name of the attempt's row in the table. It is the same from both ends. */
export function pairOf({ ends }: Attempt): string {
  return ends
    .map(({ provider, nat }) => `${provider} ${nat}`)
    .sort()
    .join(' ')
}

/** Returns the hopeless kinds of attempts for each provider, as `attemptKind` names them. */
export function kindsByProvider(pairs: readonly string[]): ReadonlyMap<number, ReadonlySet<string>> {
  const kinds = new Map<number, Set<string>>()
  for (const pair of pairs) {
    const [one, oneNat, other, otherNat] = pair.split(' ')
    const add = (provider: number, kind: string) =>
      kinds.set(provider, (kinds.get(provider) ?? new Set()).add(kind))
    add(Number(one), `${oneNat} ${other} ${otherNat}`)
    add(Number(other), `${otherNat} ${one} ${oneNat}`)
  }
  return kinds
}

/** The attempt replaces earlier votes of its prefixes. No report replaces a recent success, or one prefix could erase them all. */
export function withVote(votes: readonly Vote[], { ends, opened }: Attempt, nowMs: number): readonly Vote[] {
  const prefixes = ends.map(({ prefix }) => prefix)
  const isReplaced = (vote: Vote) => vote.prefixes.some((prefix) => prefixes.includes(prefix))
  const isRecentSuccess = (vote: Vote) => vote.opened && nowMs - vote.atMs < ATTEMPT_HALF_LIFE_MS
  if (votes.filter(isReplaced).some(isRecentSuccess)) return votes
  return [...votes.filter((vote) => !isReplaced(vote)), { prefixes, opened, atMs: nowMs }].slice(
    -ATTEMPT_VOTES_MAX,
  )
}

/** Returns when the votes will weigh too little to call the pair hopeless. 0 if it is not hopeless. */
export function hopelessUntilMs(votes: readonly Vote[], nowMs: number): number {
  const weightOf = (some: readonly Vote[]) =>
    some.reduce((sum, { atMs }) => sum + 2 ** ((atMs - nowMs) / ATTEMPT_HALF_LIFE_MS), 0)
  const weight = weightOf(votes)
  if (weight < HOPELESS_ATTEMPTS_MIN) return 0
  if (weightOf(votes.filter(({ opened }) => opened)) >= HOPELESS_BELOW_SHARE * weight) return 0
  return nowMs + ATTEMPT_HALF_LIFE_MS * Math.log2(weight / HOPELESS_ATTEMPTS_MIN)
}

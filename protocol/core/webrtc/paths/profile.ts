// A profile tells one peer about our network, so that both can skip a hopeless attempt, or agree on a TURN server. It is JSON in a signal.
// It is not on the roster: only a peer that gets our candidates gets our profile.

import { utf8 } from '../../base/bytes.ts'
import { isNatType, type NatType, outlookOf } from './nat.ts'
import { KIB } from '../../base/units.ts'

/** TURN servers that a pair times. */
const TURN_SERVERS_TIMED = 3
/** Enough for that many servers with long names. Above: `malformed`. */
const PROFILE_BYTES_MAX = 16 * KIB

/** Returns the servers that both peers time: those with the highest sum of scores. */
export function serversToTime(ownScores: PerServer, peerScores: PerServer): string[] {
  return bySum(ownScores, peerScores).slice(-TURN_SERVERS_TIMED)
}

/** Returns undefined if no server answered both peers. */
export function fastestServer(ownMs: PerServer, peerMs: PerServer): string | undefined {
  return bySum(ownMs, peerMs)[0]
}

/** Returns the hosts that both know, the smallest sum first. The name decides a tie. */
function bySum(own: PerServer, peer: PerServer): string[] {
  const sumOf = (host: string) => (own[host] ?? 0) + (peer[host] ?? 0)
  return Object.keys(own)
    .filter((host) => Object.hasOwn(peer, host))
    .sort()
    .sort((one, other) => sumOf(one) - sumOf(other))
}

export const PROFILE_SIGNAL = 0x46

const SKIP_REASONS = ['udp-blocked', 'symmetric-nats', 'rarely-works'] as const
export type SkipReason = (typeof SKIP_REASONS)[number]

/** Numbers by the host of a TURN server. */
export type PerServer = Readonly<Record<string, number>>

export interface Profile {
  /** Absent until it is measured. */
  readonly nat?: NatType | undefined
  /** A short keyed hash of the address that the edge sees. Absent if the sender skips no attempt, for example because it has TURN. */
  readonly site?: string | undefined
  /** Names the sender's provider, signed by the edge. A report of the attempt needs it. */
  readonly ticket?: string | undefined
  /** Set if the sender skips the current attempt. */
  readonly skip?: SkipReason | undefined
  readonly turnScores?: PerServer | undefined
  readonly turnMs?: PerServer | undefined
}

export function encodeProfile(profile: Profile): Uint8Array {
  return Uint8Array.of(PROFILE_SIGNAL, ...utf8(JSON.stringify(profile)))
}

/** Returns undefined if the signal is malformed. Leaves out invalid fields. */
export function decodeProfile(signal: Uint8Array): Profile | undefined {
  if (signal.length > PROFILE_BYTES_MAX) return undefined
  try {
    const { nat, site, ticket, skip, turnScores, turnMs } = JSON.parse(
      new TextDecoder().decode(signal.subarray(1)),
    )
    return {
      nat: isNatType(nat) ? nat : undefined,
      site: typeof site === 'string' ? site : undefined,
      ticket: typeof ticket === 'string' ? ticket : undefined,
      skip: SKIP_REASONS.find((reason) => reason === skip),
      turnScores: perServer(turnScores),
      turnMs: perServer(turnMs),
    }
  } catch {
    return undefined
  }
}

function perServer(value: unknown): PerServer | undefined {
  const isValid = typeof value === 'object' && value !== null && Object.values(value).every(Number.isFinite)
  return isValid ? (value as PerServer) : undefined
}

/** Peers at one site may share a LAN, which connects them whatever their NAT is. */
function areApart(own: Profile, peer: Profile): boolean {
  return own.site !== undefined && peer.site !== undefined && own.site !== peer.site
}

/** Returns the kind of the attempt, as the edge lists hopeless kinds for our provider. Undefined if there is nothing to learn from it. */
export function attemptKind(own: Profile, peer: Profile): string | undefined {
  if (!areApart(own, peer) || !own.nat || !peer.nat || !own.ticket || !peer.ticket) return undefined
  if (outlookOf(own.nat, peer.nat) !== 'uncertain') return undefined
  return `${own.nat} ${Number.parseInt(peer.ticket, 10)} ${peer.nat}`
}

/** `hopeless`: kinds of attempts that have rarely worked. */
export function skipReason(own: Profile, peer: Profile, hopeless: readonly string[]): SkipReason | undefined {
  if (!areApart(own, peer)) return undefined
  const outlook = outlookOf(own.nat ?? 'unknown', peer.nat ?? 'unknown')
  if (outlook !== 'direct' && outlook !== 'uncertain') return outlook
  return hopeless.some((kind) => kind === attemptKind(own, peer)) ? 'rarely-works' : undefined
}

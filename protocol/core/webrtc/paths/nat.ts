// Infers the type of NAT from a browser's ICE candidates, and predicts which pairs of types cannot
// connect.
//
// Behind a NAT, a device appears to a STUN server under a different address from its own. The
// browser reports that public address as a srflx candidate. If two servers see the same port, the
// NAT uses one port for all destinations, and peers can connect to it. If they see different ports,
// the NAT is symmetric: each connection gets a new port that the peer cannot predict. Browsers
// remove duplicate candidates, so if both servers responded and there is only one candidate, both
// must have seen the same port.

import type { IceServer } from '../../edge/bootstrap.ts'

/**
 * A web page cannot distinguish between the kinds of cone NAT. The type is `unknown` if the
 * candidates prove nothing, for example because only one STUN server answered.
 */
export const NAT_TYPES = ['open', 'cone', 'symmetric', 'udp-blocked', 'unknown'] as const
export type NatType = (typeof NAT_TYPES)[number]

export interface Candidate {
  readonly type: string
  readonly address: string
  readonly port: number
  /** ICE gives the same foundation to candidates of one type from one network interface. */
  readonly foundation: string
}

/** The result of one round of ICE gathering. */
export interface GatheringResult {
  readonly candidates: readonly Candidate[]
  /** True if gathering completed in time, meaning that every server answered or refused. */
  readonly finished: boolean
  /** How many servers the browser reported as unreachable over IPv4. */
  readonly errors: number
  /** How many STUN servers were asked. */
  readonly servers: number
}

const SERVER_URL = /^(?:stun|turn):([^?]+)(?:\?transport=(\w+))?$/
const STUN_PORT = 3478
/** A long list of servers slows the browser down, and two responses are enough. */
const STUN_SERVERS_MAX = 3

/** Returns the servers to ask for our address. TURN servers qualify too, if they use UDP. */
export function stunUrls(servers: readonly IceServer[]): string[] {
  const urls = new Set<string>()

  for (const url of servers.flatMap((server) => server.urls)) {
    const [, host, transport] = SERVER_URL.exec(url) ?? []
    if (host === undefined || transport === 'tcp') {
      continue
    }

    const hasPort = /:\d+$/.test(host)
    urls.add(hasPort ? `stun:${host}` : `stun:${host}:${STUN_PORT}`)
  }

  return [...urls].slice(0, STUN_SERVERS_MAX)
}

const GLOBAL_IPV6 = /^[23][\da-f]{3}:/i

export function inferNatType({ candidates, finished, errors, servers }: GatheringResult): NatType {
  // A browser that has not even gathered its own addresses in time is just busy, so the lack of
  // candidates does not show that UDP is blocked.
  const isBrowserBusy = candidates.length === 0 && !finished
  if (servers === 0 || isBrowserBusy) {
    return 'unknown'
  }

  const reflexive = candidates.filter(({ type }) => type === 'srflx')
  const allServersAnswered = finished && errors === 0

  // Without a NAT, the servers see the device's own address. The browser already has a candidate
  // for that address, so it reports no srflx candidate.
  if (reflexive.length === 0 && allServersAnswered && candidates.length > 0) {
    return 'open'
  }

  // A device with a public IPv6 address may be reachable there, however bad its IPv4 network is.
  // Mobile networks are often like that. We then report `unknown` instead of the IPv4 problem.
  const hasIpv6 = candidates.some(({ address }) => GLOBAL_IPV6.test(address))
  if (reflexive.length === 0) {
    return hasIpv6 ? 'unknown' : 'udp-blocked'
  }

  // The NAT is symmetric if one public address appears with several ports. Each network interface
  // has its own port anyway, so the foundation keeps the interfaces apart.
  const addresses = new Set(reflexive.map(({ foundation, address }) => `${foundation} ${address}`))
  const addressesWithPort = new Set(
    reflexive.map(({ foundation, address, port }) => `${foundation} ${address} ${port}`),
  )
  if (addressesWithPort.size > addresses.size) {
    return hasIpv6 ? 'unknown' : 'symmetric'
  }

  // A single port proves a cone NAT only if at least two servers have seen it.
  return servers > 1 && allServersAnswered ? 'cone' : 'unknown'
}

/**
 * Predicts whether two networks can connect directly. `uncertain` means that the NAT types alone do
 * not determine the outcome.
 */
export function predictOutcome(
  one: NatType,
  other: NatType,
): 'direct' | 'uncertain' | 'udp-blocked' | 'symmetric-nats' {
  const both = [one, other]
  if (both.includes('udp-blocked')) {
    return 'udp-blocked'
  }

  if (both.every((nat) => nat === 'symmetric')) {
    return 'symmetric-nats'
  }

  return both.every((nat) => nat === 'open' || nat === 'cone') ? 'direct' : 'uncertain'
}

export function isNatType(value: unknown): value is NatType {
  return (NAT_TYPES as readonly unknown[]).includes(value)
}

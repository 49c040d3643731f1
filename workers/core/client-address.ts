// Determines the client address that rate limits apply to: an IPv4 address, or an IPv6 /64 prefix,
// which is typically assigned to one household. Durable Objects receive only a keyed hash of it, so
// they can count sockets per address without learning the address.

import { toBase64url } from '../../protocol/core/base/formats/encoding.ts'
import { expandIpv6 } from '../../protocol/core/edge/settings/filter-lists.ts'
import { fixedLimits } from '../../protocol/core/edge/settings/fixed-limits.ts'
import { getLocalAccess } from './access/credentials.ts'
import { keyedHash } from './edge-keys.ts'
import type { Env } from './feature.ts'

const TAG_BYTES = 12
/** Part of the hashed text, so that a socket's tag differs from other hashes of its address. */
const SOCKET_TAG_PURPOSE = 'a socket'
/** What all requests from the edge's own machine count as, if they are limited at all. */
const SHARED_LOOPBACK_ADDRESS = 'local'

/**
 * Returns the address whose limits apply to this request, or undefined if the request is exempt.
 */
export function addressToLimit(request: Request, env: Env): string | undefined {
  // The application's server, calling from within this Worker, is always exempt.
  const isInProcess = getLocalAccess(request) !== undefined
  if (isInProcess) {
    return undefined
  }

  const address = getAddressOrPrefix(request)
  if (address !== undefined) {
    return address
  }

  return limitsLoopback(env) ? SHARED_LOOPBACK_ADDRESS : undefined
}

/**
 * Requests from the same machine, as in development, are normally exempt from rate limits. On a
 * self-hosted edge they are not, because behind a proxy that the operator has not declared, every
 * request would seem to come from there.
 */
function limitsLoopback(env: Env): boolean {
  const defaults = { RATE_LIMIT_LOCAL: 'SELF_HOSTED' in env }
  return fixedLimits(defaults, env).RATE_LIMIT_LOCAL
}

/** Returns the tag by which objects count an address's sockets, unless the request is exempt. */
export async function addressTag(request: Request, env: Env): Promise<string | undefined> {
  const mac = await hashAddress(request, env, SOCKET_TAG_PURPOSE)
  return mac && toBase64url(mac.subarray(0, TAG_BYTES))
}

/**
 * Returns a keyed hash of the client's address, or undefined if the request is exempt from rate
 * limits. Each purpose yields a different hash.
 */
export async function hashAddress(
  request: Request,
  env: Env,
  purpose: string,
): Promise<Uint8Array | undefined> {
  const address = addressToLimit(request, env)
  if (address === undefined) {
    return undefined
  }

  return keyedHash(env, `address of ${purpose} ${address}`)
}

/** Returns the client's IPv4 address or IPv6 prefix. Undefined if it is unknown or loopback. */
export function getAddressOrPrefix(request: Request): string | undefined {
  const address = request.headers.get('CF-Connecting-IP')?.trim()
  if (address === undefined || address === '' || isLoopback(address)) {
    return undefined
  }

  return address.includes(':') ? toIpv6Prefix(address) : address
}

/**
 * Splits the result of `addressToLimit` into its /48 and the number of its subnet within that. An
 * IPv4 address is a range of its own.
 */
export function splitSubnet(address: string): { range: string; subnet?: number } {
  const [, range, subnet] = /^(.*):([\da-f]+)::\/64$/.exec(address) ?? []
  if (range === undefined || subnet === undefined) {
    return { range: address }
  }

  return { range: `${range}::/48`, subnet: Number.parseInt(subnet, 16) }
}

/** Development servers report a loopback address, which Cloudflare never does. */
const isLoopback = (address: string) => address === '::1' || address.startsWith('127.')

/**
 * Returns the normalized /64 prefix of an IPv6 address, or the plain IPv4 form of an IPv4-mapped
 * address.
 */
function toIpv6Prefix(address: string): string {
  const mappedIpv4 = /^::ffff:(\d+\.\d+\.\d+\.\d+)$/i.exec(address)?.[1]
  if (mappedIpv4 !== undefined) {
    return mappedIpv4
  }

  const groups = expandIpv6(address.toLowerCase())
  const withoutLeadingZeros = (group: string) => group.replace(/^0+(?=.)/, '')
  return `${groups.slice(0, 4).map(withoutLeadingZeros).join(':')}::/64`
}

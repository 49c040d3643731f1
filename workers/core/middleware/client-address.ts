// Determines the client address that rate limits apply to: an IPv4 address, or an IPv6 /64 prefix,
// which is typically assigned to one household. Durable Objects receive only a keyed hash of it, so
// they can count sockets per address without learning the address.

import { passSecret } from '../../../protocol/core/admission/pass-secret.ts'
import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { cachedHmacKeys, nativeHash } from '../../../protocol/core/crypto/webcrypto.ts'
import { expandIpv6 } from '../../../protocol/core/edge/settings/address-list.ts'
import { fixedLimits } from '../../../protocol/core/edge/settings/fixed-limits.ts'
import { getLocalAccess } from '../access/local-requests.ts'
import type { Env } from '../feature.ts'

const TAG_BYTES = 12
/** Part of the hashed text, so that a socket's tag differs from other hashes of its address. */
const SOCKET_TAG_PURPOSE = 'a socket'
const subtle = crypto.subtle as unknown as Subtle
const hash = nativeHash(subtle, cachedHmacKeys(subtle, 1))

/**
 * Returns the address to rate limit, or undefined for local requests, such as those in development
 * and tests, and those of the application's server in this Worker.
 */
export function limitedAddress(request: Request, env: Env): string | undefined {
  if (getLocalAccess(request) !== undefined) {
    return undefined
  }

  const address = getClientAddress(request)
  if (address !== undefined) {
    return address
  }

  return limitsLocalRequests(env) ? 'local' : undefined
}

/**
 * Requests from the same machine are normally exempt from rate limits. On a self-hosted edge they
 * are not, because behind a local proxy that the operator has not declared, every request would
 * look local.
 */
function limitsLocalRequests(env: Env): boolean {
  const isSelfHosted = 'SELF_HOSTED' in env

  // `fixedLimits` returns its first argument, unless a test has overridden the value.
  const { RATE_LIMIT_LOCAL } = fixedLimits({ RATE_LIMIT_LOCAL: isSelfHosted }, env)
  return RATE_LIMIT_LOCAL
}

/**
 * Returns the opaque tag by which Durable Objects count an address's sockets, or undefined for
 * local requests.
 */
export async function addressTag(request: Request, env: Env): Promise<string | undefined> {
  const mac = await hashAddress(request, env, SOCKET_TAG_PURPOSE)
  return mac && toBase64url(mac.subarray(0, TAG_BYTES))
}

/**
 * Returns a keyed hash of the client's address, or undefined for local requests, which are not rate
 * limited. Each purpose yields a different hash.
 */
export async function hashAddress(
  request: Request,
  env: Env,
  purpose: string,
): Promise<Uint8Array | undefined> {
  const address = limitedAddress(request, env)
  if (address === undefined) {
    return undefined
  }

  return keyedHash(env, `address of ${purpose} ${address}`)
}

/**
 * Hashes text with the edge's secret. The text must start with its purpose, so that hashes for
 * different uses never collide.
 */
export async function keyedHash(env: Env, text: string): Promise<Uint8Array> {
  const secret = await passSecret(env)
  return hash.hmac(utf8(secret), utf8(`waypost/1 ${text}`))
}

/** Returns the client's address, or undefined if it is unknown or a loopback address. */
export function getClientAddress(request: Request): string | undefined {
  const address = request.headers.get('CF-Connecting-IP')?.trim()
  if (address === undefined || address === '' || isLoopback(address)) {
    return undefined
  }

  return address.includes(':') ? toIpv6Prefix(address) : address
}

/**
 * Splits the result of `limitedAddress` into its /48 and the number of its subnet within that. An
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

// Determines the client address that rate limits apply to: an IPv4 address, or an IPv6 /64 prefix,
// which is typically assigned to one household. Durable Objects receive only a keyed hash of it, so
// they can count sockets per address without learning the address.

import { passSecret } from '../../../protocol/core/admission/pass-secret.ts'
import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { cachedHmacKeys, nativeHash } from '../../../protocol/core/crypto/webcrypto.ts'
import { fixedLimits } from '../../../protocol/core/edge/settings/fixed-limits.ts'
import { localAccessOf } from '../access/local-requests.ts'
import type { Env } from '../feature.ts'

const TAG_BYTES = 12
const subtle = crypto.subtle as unknown as Subtle
const hash = nativeHash(subtle, cachedHmacKeys(subtle, 1))

/**
 * Returns the address to rate limit, or undefined for local requests, such as those in development
 * and tests, and those of the application's server in this Worker.
 */
export function limitedAddress(request: Request, env: Env): string | undefined {
  if (localAccessOf(request) !== undefined) {
    return undefined
  }

  return addressOf(request) ?? (limitsLocalRequests(env) ? 'local' : undefined)
}

/** On a self-hosted edge, an undeclared proxy on the same machine would otherwise lift all limits. */
function limitsLocalRequests(env: Env): boolean {
  const isSelfHosted = 'SELF_HOSTED' in env
  return fixedLimits({ RATE_LIMIT_LOCAL: isSelfHosted }, env).RATE_LIMIT_LOCAL
}

/**
 * Returns the opaque tag by which Durable Objects count an address's sockets, or undefined for
 * local requests.
 */
export async function addressTag(request: Request, env: Env): Promise<string | undefined> {
  const mac = await hashAddress(request, env, 'a socket')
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
export function addressOf(request: Request): string | undefined {
  const address = request.headers.get('CF-Connecting-IP')?.trim()
  if (address === undefined || address === '' || isLoopback(address)) {
    return undefined
  }

  return address.includes(':') ? prefixOf(address) : address
}

/**
 * Splits the result of `limitedAddress` into its /48 and the number of its subnet within that. An
 * IPv4 address is a range of its own.
 */
export function splitAddress(address: string): { range: string; subnet?: number } {
  const [, range, subnet] = /^(.*):([\da-f]+)::\/64$/.exec(address) ?? []
  return range === undefined || subnet === undefined
    ? { range: address }
    : { range: `${range}::/48`, subnet: Number.parseInt(subnet, 16) }
}

/** Development servers report a loopback address, which Cloudflare never does. */
const isLoopback = (address: string) => address === '::1' || address.startsWith('127.')

/**
 * Returns the normalized /64 prefix of an IPv6 address, or the plain IPv4 form of an IPv4-mapped
 * address.
 */
function prefixOf(address: string): string {
  const inner = /^::ffff:(\d+\.\d+\.\d+\.\d+)$/i.exec(address)?.[1]
  if (inner !== undefined) {
    return inner
  }

  const [left = '', right] = address.toLowerCase().split('::')
  const groups = left === '' ? [] : left.split(':')
  const behind = right === undefined || right === '' ? [] : right.split(':')
  const zeros = right === undefined ? 0 : Math.max(0, 8 - groups.length - behind.length)
  const all = [...groups, ...Array<string>(zeros).fill('0'), ...behind]
  const first = all.slice(0, 4).map((group) => group.replace(/^0+(?=.)/, ''))

  return `${first.join(':')}::/64`
}

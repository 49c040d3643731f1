// What features need to know about the platform: which kind of device it is, and what it lacks.
// docs/browsers.md lists the requirements.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'

/**
 * Returns true in Node, Bun and Deno. The absence of a page is not enough, because Web Workers and
 * React Native run on users' own devices.
 */
export function isServer(): boolean {
  const { process } = globalThis as { process?: { versions?: { node?: string } } }
  return typeof document === 'undefined' && process?.versions?.node !== undefined
}

/** Returns true in a page, a Web Worker and React Native, where a client starts by itself. */
export function isOnDevice(): boolean {
  return typeof location !== 'undefined' || globalThis.navigator?.product === 'ReactNative'
}

/** Opens a channel to the other tabs. Returns undefined in a Durable Object, which has none. */
export function openTabChannel(name: string): BroadcastChannel | undefined {
  return typeof BroadcastChannel === 'undefined' ? undefined : new BroadcastChannel(name)
}

/**
 * Returns WebCrypto, or throws `unsupported`. `what` is the plural subject of the error message,
 * such as 'room passwords'.
 */
export function requireSubtle(what: string): Subtle {
  const subtle = globalThis.crypto?.subtle as unknown as Subtle | undefined
  if (subtle !== undefined) {
    return subtle
  }

  throw new WaypostError('unsupported', `${what} need crypto.subtle, which is missing here`, {
    hint: 'Browsers provide it only to pages that are served over HTTPS, or from localhost.',
  })
}

/**
 * Some handles hold a lock that keeps other tabs away from their stored state. A browser may
 * release that lock while the page is suspended. The handle then closes with this error, because
 * another tab may have changed the state since.
 */
export function lockLostError(): WaypostError {
  const problem =
    'the browser suspended this page, and released the lock that keeps other tabs away from its data'
  return new WaypostError('closed', problem, { hint: 'Open it again.' })
}

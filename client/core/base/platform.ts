// What the client needs to know about its platform: which kind of device it is, what it lacks, and
// when its network or its page has changed. docs/browsers.md lists the requirements.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { watchClock } from './clock.ts'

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

// ---- events after which sockets may be dead -----------------------------------------------------

/**
 * Calls `onChange` when the network has changed or the device has woken up, and returns a function
 * that stops watching. Each source of events is optional, because no global implies the others:
 * React Native has a `window` without events, and a Web Worker has events but no `document`. In
 * Node, only wake-ups are reported.
 */
export function watchNetwork(onChange: () => void): () => void {
  const stopWatchingClock = watchClock(onChange)
  const { document, navigator } = globalThis as {
    document?: Document
    navigator?: { connection?: EventTarget }
  }

  const onVisibilityChange = () => {
    if (!document?.hidden) {
      onChange()
    }
  }

  // This also fires when the page has loaded, which is often just after our first socket.
  const onPageShow = ({ persisted }: PageTransitionEvent) => persisted && onChange()

  const watching = new AbortController()
  const options = { signal: watching.signal }
  globalThis.addEventListener?.('online', onChange, options)
  globalThis.addEventListener?.('pageshow', onPageShow, options)
  document?.addEventListener('resume', onChange, options)
  document?.addEventListener('visibilitychange', onVisibilityChange, options)
  navigator?.connection?.addEventListener('change', onChange, options)

  return () => {
    watching.abort()
    stopWatchingClock()
  }
}

/**
 * Calls `onHide` when the page is closed, or put into the back/forward cache. Returns a function
 * that stops watching.
 */
export function watchPageHide(onHide: () => void): () => void {
  globalThis.addEventListener?.('pagehide', onHide)
  return () => globalThis.removeEventListener?.('pagehide', onHide)
}

/**
 * Calls `onFreeze` just before the browser freezes the page. Returns a function that stops
 * watching.
 *
 * Chromium then closes the page's sockets with the same code as those of a closing tab (seen in
 * version 156 on 2027-01-01). The edge has to take that code for a leave, because a Web Worker gets
 * no `pagehide`, and Firefox closes the sockets of a navigating page before that event.
 */
export function watchFreeze(onFreeze: () => void): () => void {
  const { document } = globalThis as { document?: Document }

  document?.addEventListener('freeze', onFreeze)
  return () => document?.removeEventListener('freeze', onFreeze)
}

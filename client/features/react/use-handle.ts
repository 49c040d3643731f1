// Connects a component to a cached handle (cached-handle.ts), and suspends it if need be.
//
// A feature's code is downloaded when one of its hooks is first used. So a page gets only the
// features that it needs, also from a bundler that keeps all exports of a 'use client' module.

import * as React from 'react'
import { isOnDevice, keepTrying, logToConsole, whenReady } from '../../host/index.ts'
import {
  type CachedHandle,
  type HandleRequest,
  type Opened,
  reserveHandle,
} from './cached-handle.ts'
import { neverChanges } from './values.ts'

const { useEffect, useReducer, useRef, useSyncExternalStore } = React

/** Keeps the handle open while the component is mounted, and re-renders when its state changes. */
export function useCachedHandle<Value extends Opened>(
  request: HandleRequest<Value> | undefined,
): CachedHandle<Value> | undefined {
  const held = useRef<CachedHandle<Value>>(undefined)
  const [, renderAgain] = useReducer((count: number) => count + 1, 0)

  const heldRequest = held.current?.request
  const isHeld = heldRequest?.parent === request?.parent && heldRequest?.key === request?.key
  const cached = isHeld ? held.current : request && reserveHandle(request)

  useEffect(() => {
    // The handle is gone if the commit came late, or if `<Activity>` has hidden the component.
    const mustClaim = cached?.request.isExclusive && cached !== held.current
    const isLost = cached?.isReleased || (mustClaim && !cached.claim())
    held.current = isLost ? undefined : cached

    return isLost ? renderAgain() : cached?.hold()
  }, [cached])

  // An earlier handle keeps its last request, so a closing client never gets the next user's token.
  useEffect(() => {
    if (held.current !== undefined && request !== undefined) {
      held.current.request = request
    }
  })

  const getVersion = () => cached?.version
  useSyncExternalStore(cached?.subscribe ?? neverChanges, getVersion, getVersion)

  return cached
}

interface FeatureRequest<Value extends Opened> extends HandleRequest<Value> {
  /** Downloads the feature's code, and opens the handle. A temporary failure repeats the call. */
  open(signal: AbortSignal): Promise<Value>
}

/**
 * Returns a feature's handle, or undefined until that exists, and always on a server. If `suspends`
 * is true, it suspends instead, until the handle is also ready.
 */
export function useFeatureHandle<Value extends Opened>(
  request: FeatureRequest<Value> | undefined,
  suspends = false,
): Value | undefined {
  const open = (signal: AbortSignal) =>
    keepTrying(() => (request as FeatureRequest<Value>).open(signal), signal, logToConsole)
  const cached = useCachedHandle(request && isOnDevice() ? { ...request, open } : undefined)

  if (suspends && !isOnDevice()) {
    leaveToBrowser()
  }

  if (cached === undefined) {
    return undefined
  }

  // Whoever is in front of the page now must not see it. The next login brings a new handle.
  const hasLoginEnded = cached.error?.code === 'signed-out'
  if (suspends && (hasLoginEnded || !cached.isReady)) {
    throw cached.isClosed && !hasLoginEnded ? cached.takeError() : cached.whenChanged()
  }

  if (hasLoginEnded) {
    return undefined
  }

  // Without a handle, nothing can carry the error, unless it is that of the parent.
  if (cached.handle === undefined && cached.isClosed && !cached.isParentClosed) {
    throw cached.takeError()
  }

  return cached.handle
}

/** Waits for a client or a room for as long as it takes, unlike the calls that need one. */
export function waitUntilReady(handle: object, signal: AbortSignal): Promise<void> {
  return whenReady(handle, 'a hook', { timeoutMs: Infinity, signal })
}

/**
 * Marks the value of react-dom's `browser()`, and the error that `use()` then throws on a server.
 */
const RECOVERABLE = Symbol.for('react.recoverable')

/** Makes a server render the nearest Suspense fallback, and the browser the content. */
function leaveToBrowser(): never {
  const reason = 'A Waypost document opens only in the browser. Render it inside <Suspense>.'

  // This is `use(browser(reason))`. We cannot import react-dom, which React Native does not have.
  try {
    React.use({ $$typeof: RECOVERABLE, _reason: reason } as never)
  } catch (error) {
    if (RECOVERABLE in (error as object)) {
      throw error
    }
  }

  // Before React 19.3, any error has that effect, but is logged. The digest stops that in Next.js.
  const error = new Error(`${reason} If it is, update to React 19.3, where this is no error.`)
  throw Object.assign(error, { digest: 'BAILOUT_TO_CLIENT_SIDE_RENDERING' })
}

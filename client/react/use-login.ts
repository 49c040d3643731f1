// The part of `useWaypost` that follows the login of a client with the option `auth`.

import { useEffect, useRef } from 'react'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { Waypost } from '../core/index.ts'
import type { HandleStatus, HookError } from './types.ts'

/** True if a client has closed although someone may still be logged in. */
function mayReconnect(error: HookError | undefined): boolean {
  // Only a client with `auth` reports the end of its login with another error as the cause.
  const followsLogin = error?.code === 'signed-out' && error.cause instanceof WaypostError
  const hasIdentityChanged =
    error?.reason === 'identity-replaced' || error?.reason === 'identity-conflict'

  return followsLogin && hasIdentityChanged
}

/**
 * A client closes when the user's identity is replaced, or when another user logs in. This hook
 * then opens a new client. Meanwhile it reports `connecting` instead of the `signed-out` error, or
 * the application would show its login page for a moment.
 */
export function useReconnection(status: HandleStatus): HandleStatus {
  const { error, retry } = status
  const isReconnecting = mayReconnect(error)

  useEffect(() => {
    if (isReconnecting) {
      retry()
    }
  }, [isReconnecting, retry])

  return isReconnecting ? { state: 'connecting', error: undefined, retry } : status
}

/** A tab posts here when its client has opened with a login. All tabs of a site share it. */
const LOGIN_CHANNEL = 'waypost logged in'

/** Makes a tab that is signed out try again when someone has logged in in another tab. */
export function useLoginOfOtherTabs(
  hasAuth: boolean,
  waypost: Waypost | undefined,
  { error, retry }: HandleStatus,
): void {
  const isLoggedIn = hasAuth && waypost !== undefined
  const isSignedOut = hasAuth && error?.code === 'signed-out' && !isLoggedIn

  useEffect(() => {
    if (typeof BroadcastChannel === 'undefined' || !(isLoggedIn || isSignedOut)) {
      return
    }

    const channel = new BroadcastChannel(LOGIN_CHANNEL)
    if (isLoggedIn) {
      channel.postMessage(null)
    } else {
      channel.onmessage = retry
    }

    return () => channel.close()
  }, [isLoggedIn, isSignedOut, retry])
}

/** Returns the open client, or else the one that was open last. */
export function useLastClient(waypost: Waypost | undefined): Waypost | undefined {
  const last = useRef(waypost)

  useEffect(() => {
    last.current = waypost ?? last.current
  }, [waypost])

  return waypost ?? last.current
}

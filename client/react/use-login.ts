// The part of `useWaypost` that opens a new client when the login changes, in this tab or in
// another. It applies only to a client with the option `auth`.

import { useEffect } from 'react'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { Waypost } from '../core/index.ts'
import type { HandleStatus, HookError } from './types.ts'

function wasClosedByIdentityChange(error: HookError | undefined): boolean {
  // A client with `auth` wraps whatever has ended it in a `signed-out` error, as the `cause`. A
  // client without `auth` never has such a cause, and cannot get the new identity by itself.
  const isFromClientWithAuth = error?.code === 'signed-out' && error.cause instanceof WaypostError
  const hasIdentityChanged =
    error?.reason === 'identity-replaced' || error?.reason === 'identity-conflict'

  return isFromClientWithAuth && hasIdentityChanged
}

/**
 * A client closes when the user's identity is replaced, or when another user logs in. This hook
 * then opens a new client. Meanwhile it reports `connecting` instead of the `signed-out` error, or
 * the application would show its login page for a moment.
 */
export function useReconnection(status: HandleStatus): HandleStatus {
  const { error, retry } = status
  const isReconnecting = wasClosedByIdentityChange(error)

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
  const isEnabled = hasAuth && typeof BroadcastChannel !== 'undefined'
  const mustAnnounce = isEnabled && waypost !== undefined
  const mustListen = isEnabled && waypost === undefined && error?.code === 'signed-out'

  useEffect(() => {
    if (!mustAnnounce) {
      return
    }

    const channel = new BroadcastChannel(LOGIN_CHANNEL)
    channel.postMessage(null)
    return () => channel.close()
  }, [mustAnnounce])

  useEffect(() => {
    if (!mustListen) {
      return
    }

    const channel = new BroadcastChannel(LOGIN_CHANNEL)
    channel.onmessage = retry
    return () => channel.close()
  }, [mustListen, retry])
}

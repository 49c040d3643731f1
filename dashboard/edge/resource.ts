// The hooks through which components load data from the edge and keep it fresh.

import { useCallback, useLayoutEffect, useState } from 'hono/jsx/dom'
import { Store, useStore } from '../ui/store.ts'
import { adminToken, isUnauthorized, type RequestFailure, requestJson } from './request.ts'

interface Outcome<T> {
  /** The last value that was loaded. It outlasts a failure, unless the token was refused. */
  readonly value?: T
  readonly loadedAtMs?: number
  /** Set if the last request failed. */
  readonly failure?: RequestFailure
}

export interface EdgeResource<T> extends Outcome<T> {
  reload(): void
}

interface ResourceOptions {
  readonly network?: string
  /** While this is false, no requests are sent. */
  readonly isActive?: boolean
  /** The data is loaded again whenever this changes. */
  readonly revision?: unknown
}

/** What a panel needs to poll its own data about a network. */
export interface PollingProps {
  readonly network: string
  readonly isActive: boolean
  readonly everyMs: number
}

const tabIsHidden = new Store(document.hidden)
document.addEventListener('visibilitychange', () => tabIsHidden.set(document.hidden))

/**
 * Loads a route's JSON, and loads it again when the admin token changes or the page returns into
 * view. If the path or the network can change, use it as the component's `key`, so that the old
 * data does not appear under the new name.
 */
export function useResource<T>(path: string, options: ResourceOptions = {}): EdgeResource<T> {
  const { network, isActive = true, revision } = options
  const token = useStore(adminToken)
  const isPaused = useStore(tabIsHidden) || !isActive
  const [outcome, setOutcome] = useState<Outcome<T>>({})

  // Counting up is how `reload` makes the effect below run again.
  const [reloadCount, setReloadCount] = useState(0)

  useLayoutEffect(() => {
    if (isPaused) {
      return
    }

    const request = new AbortController()
    void requestJson<T>(path, { network, token, signal: request.signal }).then((result) => {
      if (request.signal.aborted) {
        return
      }

      // After most failures we keep showing the last value, but not if the token was refused.
      if ('value' in result) {
        setOutcome({ value: result.value, loadedAtMs: Date.now() })
      } else if (isUnauthorized(result.failure)) {
        setOutcome({ failure: result.failure })
      } else {
        setOutcome((last) => ({ ...last, failure: result.failure }))
      }
    })

    return () => request.abort()
  }, [path, network, token, isPaused, revision, reloadCount])

  const reload = useCallback(() => setReloadCount((count) => count + 1), [])
  return { ...outcome, reload }
}

/** Reloads a resource `everyMs` after each response, unless the edge would only refuse again. */
export function usePolling(
  { value, failure, reload }: EdgeResource<unknown>,
  everyMs: number,
): void {
  useLayoutEffect(() => {
    const isLoading = value === undefined && failure === undefined
    const wouldBeRefused = isUnauthorized(failure) || failure?.code === 'disabled'
    if (isLoading || wouldBeRefused) {
      return
    }

    const timer = setTimeout(reload, everyMs)
    return () => clearTimeout(timer)
  }, [value, failure, reload, everyMs])
}

// Keeps a list, such as the user's documents or devices, up to date while a component is mounted.

import { useCallback, useEffect, useState } from 'react'
import { keepTrying, type Waypost } from '../../host/index.ts'
import { useClient } from './provider.ts'
import { waitUntilReady } from './use-handle.ts'
import type { HookError } from './values.ts'

/** The second result of the hooks that return a list. */
export interface ListStatus {
  /**
   * Why the list may be out of date. The hook keeps the previous list, and retries if the failure
   * is temporary.
   */
  readonly error: HookError | undefined
  /** Loads the list again. */
  refresh(): void
}

/** Calls `show` with each version of a list, until the signal is aborted. */
export type FollowList<Item> = (
  waypost: Waypost,
  show: (list: readonly Item[]) => void,
  signal: AbortSignal,
) => Promise<unknown>

interface ListResult<Item> {
  readonly waypost: Waypost
  readonly list?: readonly Item[]
  readonly error?: HookError | undefined
}

/**
 * Returns the latest list that `follow` has shown, and calls `follow` again after a temporary
 * failure. Define `follow` outside the component, because a new function loads the list again.
 */
export function useList<Item>(
  caller: string,
  follow: FollowList<Item>,
): [readonly Item[] | undefined, ListStatus] {
  const waypost = useClient(caller)
  const [attempt, setAttempt] = useState(0)
  const refresh = useCallback(() => setAttempt((count) => count + 1), [])
  const [result, setResult] = useState<ListResult<Item>>()

  // biome-ignore lint/correctness/useExhaustiveDependencies: a new `attempt` loads the list again
  useEffect(() => {
    const controller = new AbortController()
    const { signal } = controller
    const update = (fields: Partial<ListResult<Item>>) => {
      if (!signal.aborted) {
        setResult((last) => ({ ...(last?.waypost === waypost && last), waypost, ...fields }))
      }
    }

    const showList = (list: readonly Item[]) => update({ list, error: undefined })
    const showError = (error: HookError) => update({ error })

    // `keepTrying` reports each temporary failure, and rejects with a permanent one.
    waitUntilReady(waypost, signal)
      .then(() => keepTrying(() => follow(waypost, showList, signal), signal, showError))
      .catch(showError)

    return () => controller.abort()
  }, [waypost, follow, attempt])

  // Until the effect has run, `result` may still belong to the previous client.
  const current = result?.waypost === waypost ? result : undefined
  return [current?.list, { error: current?.error, refresh }]
}

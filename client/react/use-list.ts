// Keeps a list, such as the user's documents or devices, up to date while a component is mounted.

import { useCallback, useEffect, useState } from 'react'
import { keepTrying } from './keep-trying.ts'
import type { HookError, ListStatus, Pending } from './types.ts'
import { useResolved } from './values.ts'

/**
 * Calls `show` with each version of a list, until the signal is aborted. `source` is what the list
 * belongs to, such as a client.
 */
export type FollowList<Source, Item> = (
  source: Source,
  show: (list: readonly Item[]) => void,
  signal: AbortSignal,
) => Promise<unknown>

interface ListResult<Source, Item> {
  readonly source: Source
  readonly list?: readonly Item[]
  readonly error?: HookError | undefined
}

/**
 * Returns the latest list that `follow` has shown, and calls `follow` again after a temporary
 * failure. Define `follow` outside the component, because a new function loads the list again.
 */
export function useList<Source, Item>(
  pendingSource: Pending<Source>,
  follow: FollowList<Source, Item>,
): [readonly Item[] | undefined, ListStatus] {
  const [source, sourceError] = useResolved(pendingSource)
  const [attempt, setAttempt] = useState(0)
  const refresh = useCallback(() => setAttempt((count) => count + 1), [])
  const [result, setResult] = useState<ListResult<Source, Item>>()

  // biome-ignore lint/correctness/useExhaustiveDependencies: a new `attempt` loads the list again
  useEffect(() => {
    if (source === undefined) {
      return
    }

    const controller = new AbortController()
    const { signal } = controller
    const update = (fields: Partial<ListResult<Source, Item>>) => {
      if (!signal.aborted) {
        setResult((last) => ({ ...unlessStale(last, source), source, ...fields }))
      }
    }

    const showList = (list: readonly Item[]) => update({ list, error: undefined })
    const showError = (error: HookError) => update({ error })

    // `keepTrying` reports each temporary failure, and rejects with a permanent one.
    const following = keepTrying(() => follow(source, showList, signal), signal, showError)
    following.catch(showError)

    return () => controller.abort()
  }, [source, follow, attempt])

  const current = unlessStale(result, source)
  const error = current?.error ?? sourceError

  return [current?.list, { error, refresh }]
}

/** Returns undefined if the result belongs to an earlier source, such as a replaced client. */
function unlessStale<Source, Item>(
  result: ListResult<Source, Item> | undefined,
  currentSource: unknown,
): ListResult<Source, Item> | undefined {
  return result?.source === currentSource ? result : undefined
}

/** Reloads a failed list as soon as an outage ends, which is sooner than `useList` would retry. */
export function useRefreshAfterOutage(
  { error, refresh }: ListStatus,
  isOnline: boolean | undefined,
): void {
  // biome-ignore lint/correctness/useExhaustiveDependencies: a new error must not cause a reload
  useEffect(() => {
    if (isOnline && error) {
      refresh()
    }
  }, [isOnline])
}

// Keeps a list, such as the user's documents or devices, up to date while a component is mounted.

import { useCallback, useEffect, useState } from 'react'
import { keepTrying } from './keep-trying.ts'
import type { HookError, ListStatus, Pending } from './types.ts'
import { useResolved } from './values.ts'

/** Calls `show` with each version of a list, until the signal is aborted. */
export type FollowList<Parent, Item> = (
  parent: Parent,
  show: (list: readonly Item[]) => void,
  signal: AbortSignal,
) => Promise<unknown>

interface ListResult<Parent, Item> {
  /** A result is shown only while its parent is the current one. */
  readonly parent: Parent
  readonly list?: readonly Item[]
  readonly error?: HookError | undefined
}

/**
 * Returns the latest list that `follow` has shown, and calls `follow` again after a temporary
 * failure. If `isOnline` is passed, a failed list is reloaded as soon as it becomes true.
 */
export function useList<Parent, Item>(
  pending: Pending<Parent>,
  follow: FollowList<Parent, Item>,
  isOnline?: boolean,
): [readonly Item[] | undefined, ListStatus] {
  const [parent, parentError] = useResolved(pending)
  const [attempt, setAttempt] = useState(0)
  const refresh = useCallback(() => setAttempt((count) => count + 1), [])
  const [result, setResult] = useState<ListResult<Parent, Item>>()

  // biome-ignore lint/correctness/useExhaustiveDependencies: a new `attempt` loads the list again
  useEffect(() => {
    if (parent === undefined) {
      return
    }

    const unmounted = new AbortController()
    const { signal } = unmounted
    const update = (fields: Partial<ListResult<Parent, Item>>) => {
      if (!signal.aborted) {
        setResult((last) => {
          const previous = last?.parent === parent ? last : undefined
          return { ...previous, parent, ...fields }
        })
      }
    }

    const showList = (list: readonly Item[]) => update({ list, error: undefined })
    const showError = (error: HookError) => update({ error })
    keepTrying(() => follow(parent, showList, signal), signal, showError).catch(showError)

    return () => unmounted.abort()
  }, [parent, follow, attempt])

  const current = result?.parent === parent ? result : undefined
  const { list, error = parentError } = current ?? {}

  // biome-ignore lint/correctness/useExhaustiveDependencies: only the end of an outage cuts the backoff short
  useEffect(() => {
    if (isOnline && error) {
      refresh()
    }
  }, [isOnline])

  return [list, { error, refresh }]
}

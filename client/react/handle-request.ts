// Decides when a hook such as `useRoom` must open its room or document anew. A component passes a
// new options object in each render, and most changes to it must not cause that.

import { useEffect, useMemo } from 'react'
import type { Pending } from './types.ts'

/**
 * The options that decide what is opened. Changing one of them opens a new handle. A function
 * always counts as unchanged, because JSON encodes it as `null`.
 */
const IDENTIFYING_OPTIONS = [
  'password',
  'id',
  'version',
  'auth',
  'identity',
  'network',
  'relayOnly',
]
/**
 * The options whose functions are called long after opening. They are wrapped, so that each call
 * goes to the function from the latest render.
 */
const CALLBACK_OPTIONS = ['auth', 'onSignedOut', 'secret', 'token', 'traceparent', 'approve']

type UntypedOptions = Record<string, ((...args: unknown[]) => unknown) | undefined>

/** What a component wants opened: `name` on `parent`, such as a room on a client. */
export interface HandleRequest<Parent, Name, Options> {
  readonly parent: Parent | Promise<Parent>
  readonly name: Name
  /** Updated after each render, for as long as this is the component's current request. */
  latestOptions: Options | undefined
}

/**
 * Returns the same request until the parent, the name, an identifying option or `retryCount`
 * changes. Returns undefined while the parent or the name is missing.
 */
export function useHandleRequest<Parent, Name, Options>(
  parent: Pending<Parent>,
  name: Name | null | undefined,
  options: Options | undefined,
  retryCount: number,
): HandleRequest<Parent, Name, Options> | undefined {
  const identifyingValues = IDENTIFYING_OPTIONS.map(
    (option) => (options as object as UntypedOptions)?.[option],
  )
  const key = JSON.stringify([retryCount, name, identifyingValues])

  // biome-ignore lint/correctness/useExhaustiveDependencies: `key` stands for the name and the options that matter
  const request = useMemo((): HandleRequest<Parent, Name, Options> | undefined => {
    if (parent === undefined || name === undefined || name === null) {
      return undefined
    }

    return { parent, name, latestOptions: options }
  }, [parent, key])

  // An earlier request keeps its last callbacks, so a client that is still closing never gets the
  // next user's token.
  useEffect(() => {
    if (request !== undefined) {
      request.latestOptions = options
    }
  })

  return request
}

/** Copies the options, with each callback replaced by one that calls its latest version. */
export function withLatestCallbacks(request: {
  readonly latestOptions: object | undefined
}): object {
  const options = { ...request.latestOptions } as UntypedOptions
  for (const name of CALLBACK_OPTIONS) {
    const original = options[name]
    if (typeof original === 'function') {
      options[name] = (...args) => {
        const latest = (request.latestOptions as UntypedOptions)?.[name] ?? original
        return latest(...args)
      }
    }
  }

  return options
}

// Keeps a handle, such as a room or a document, open while a component is mounted.
//
// Each component opens its own handle, and the client shares the state behind handles of the same
// name. Opening happens in an effect, so it never happens on a server. A temporary failure is
// retried for as long as the component is mounted, and every failure becomes state.

import { useCallback, useEffect, useMemo, useState } from 'react'
import { backoffMs } from '../../protocol/core/base/backoff.ts'
import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import {
  RECONNECT_BASE_MS,
  RECONNECT_MAX_MS,
} from '../../protocol/core/reconnecting-socket/limits.ts'
import type { CallOptions, Handle } from '../core/index.ts'
import type { HandleStatus, HookError, ListStatus, Pending } from './types.ts'
import { useResolved, useSelected, type Watch } from './values.ts'

/** How to open and watch one kind of handle. */
export interface Kind<Parent, Name, Options, Opened, Details> {
  open(parent: Parent, name: Name, options: Options): Promise<Opened>
  /** Replaces `open` if the parent is a promise. Without it, the hook waits for that promise. */
  openEarly?(parent: Promise<Parent>, name: Name, options: Options): Promise<Opened>
  /** True if the status has `opening`, the promise that `open` returned. This costs a render. */
  readonly showsOpening?: boolean
  readonly watch: Watch<Opened>
  /** Returns the fields of the hook's status. */
  read(opened: Opened): Details & Pick<Handle, 'state' | 'error'>
  /** True if the hook keeps returning a closed handle, because its content can still be read. */
  readonly isReadableWhenClosed?: boolean
  /** If a handle closes with this error code, the hook opens a new one. */
  readonly reopensAfter?: WaypostError['code']
}

interface OpeningStatus<Opened> extends HandleStatus {
  /** Undefined between attempts. */
  readonly opening?: Promise<Opened>
}

/** The options that decide what is opened. Changing one of them opens a new handle. */
const IDENTIFYING = ['password', 'id', 'version', 'auth', 'identity', 'network', 'relayOnly']
/**
 * The options that are called long after opening. They always call the function from the latest
 * render.
 */
const CALLBACKS = ['auth', 'secret', 'token', 'traceparent', 'approve']
/** The error codes that are worth retrying. So is any error that has a `retryAfterMs`. */
const TEMPORARY = ['edge-unreachable', 'timeout', 'rate-limited', 'quota']

type Untyped = Record<string, ((...args: unknown[]) => unknown) | undefined>

export function useHandle<
  Parent,
  Name,
  Options extends CallOptions,
  Opened extends Pick<Handle, 'close'>,
  Details,
>(
  kind: Kind<Parent, Name, Options, Opened, Details>,
  parent: Pending<Parent>,
  name: Name | null | undefined,
  options?: Options,
): [Opened | undefined, OpeningStatus<Opened> & Partial<Details>] {
  const [attempt, setAttempt] = useState(0)
  const retry = useCallback(() => setAttempt((count) => count + 1), [])
  const key = JSON.stringify([
    attempt,
    name,
    IDENTIFYING.map((option) => (options as object as Untyped)?.[option]),
  ])

  // biome-ignore lint/correctness/useExhaustiveDependencies: `key` stands for the name and the options that matter
  const request = useMemo(() => ({ parent, name, options }), [parent, key])

  // Callbacks are updated per request, so that a client that is still closing never gets the next
  // user's token.
  useEffect(() => {
    request.options = options
  })
  const [result, setResult] = useState<{
    of: object
    opening?: Promise<Opened>
    opened?: Opened
    error?: HookError
    isFinal?: boolean
  }>()

  useEffect(() => {
    const { parent, name } = request
    if (parent === undefined || name === undefined || name === null) {
      return
    }

    const unmounted = new AbortController()
    const signal = AbortSignal.any([unmounted.signal, request.options?.signal ?? unmounted.signal])
    const show = (fields: object) =>
      unmounted.signal.aborted ||
      setResult((last) => ({ ...(last?.of === request && last), of: request, ...fields }))

    const latestOptions = () => ({ ...withLatestCallbacks(request), signal }) as Options
    const opening = openWithRetries(kind, { parent, name, latestOptions, signal }, show)
    opening.then(
      (opened) => show({ opened, error: undefined }),
      (error) => show({ error, isFinal: true }),
    )

    return () => {
      unmounted.abort()
      // React can run this effect again for the same request, which must not show the closed
      // handle.
      setResult(undefined)
      closeSoon(opening)
    }
  }, [kind, request])

  const { opening, opened, error, isFinal } = result?.of === request ? result : {}
  const details = useSelected(opened, kind.watch, kind.read)
  const mustReopen = details?.error !== undefined && details.error.code === kind.reopensAfter
  useEffect(() => void (mustReopen && retry()), [mustReopen, retry])

  const status = useMemo(
    () =>
      ({
        state: isFinal ? 'closed' : 'connecting',
        error,
        ...(opening && { opening }),
        ...details,
        retry,
      }) as OpeningStatus<Opened> & Partial<Details>,
    [isFinal, error, opening, details, retry],
  )

  return [status.state === 'closed' && !kind.isReadableWhenClosed ? undefined : opened, status]
}

interface OpenRequest<Parent, Name, Options> {
  readonly parent: Parent | Promise<Parent>
  readonly name: Name
  readonly latestOptions: () => Options
  readonly signal: AbortSignal
}

/** Calls `show` with the fields of the hook's result that change in the meantime. */
async function openWithRetries<Parent, Name, Options, Opened>(
  kind: Kind<Parent, Name, Options, Opened, unknown>,
  { parent, name, latestOptions, signal }: OpenRequest<Parent, Name, Options>,
  show: (fields: object) => void,
): Promise<Opened> {
  // This always waits, even if there is nothing to wait for. StrictMode unmounts a new component at
  // once, and that first mount should open nothing.
  const openWith = await openerOf(kind, parent)

  const open = () => {
    const opening = openWith(name, latestOptions())
    if (kind.showsOpening) {
      show({ opening })
    }

    return opening
  }

  const onFailure = async (error: HookError) => {
    await parent // If the failure is the parent's, this throws, because no retry can help.
    show({ error, opening: undefined })
  }

  return keepTrying(() => openAfterClosing(open), signal, onFailure)
}

async function openerOf<Parent, Name, Options, Opened>(
  { open, openEarly }: Kind<Parent, Name, Options, Opened, unknown>,
  parent: Parent | Promise<Parent>,
): Promise<(name: Name, options: Options) => Promise<Opened>> {
  if (openEarly !== undefined && parent instanceof Promise) {
    return (name, options) => openEarly(parent, name, options)
  }

  const ready = await parent
  return (name, options) => open(ready, name, options)
}

function withLatestCallbacks(request: { readonly options: object | undefined }): object {
  const options = { ...request.options } as Untyped
  for (const name of CALLBACKS) {
    const first = options[name]
    if (typeof first === 'function') {
      options[name] = (...args) => ((request.options as Untyped)?.[name] ?? first)(...args)
    }
  }

  return options
}

/** The handles of unmounted components that have not finished closing. */
const closing = new Set<Promise<unknown>>()

/**
 * Closes in a timer. If the next page of the app uses the same room, it opens its handle first, and
 * peers see no leave and join.
 */
function closeSoon(opening: Promise<Pick<Handle, 'close'>>): void {
  const close = async (opened: Pick<Handle, 'close'>) => {
    const closed = sleep(0).then(() => opened.close())
    closing.add(closed)

    // biome-ignore lint/suspicious/noConsole: no component is left to show that edits were lost
    await closed.catch((error) => console.error(error))
    closing.delete(closed)
  }

  void opening.then(close, () => {}) // If it never opened, the component was given that error.
}

/**
 * A handle that is about to close can be in the way, for example with a room's former password. We
 * then wait for it, and open again.
 */
async function openAfterClosing<Opened>(open: () => Promise<Opened>): Promise<Opened> {
  try {
    return await open()
  } catch (error) {
    if (closing.size === 0) {
      throw error
    }

    await Promise.allSettled(closing)
    return open()
  }
}

/**
 * Repeats `attempt` with backoff until it succeeds, fails permanently or is aborted. `onFailure`
 * gets each temporary failure.
 */
async function keepTrying<Value>(
  attempt: () => Promise<Value>,
  signal: AbortSignal,
  onFailure: (error: HookError) => unknown,
): Promise<Value> {
  for (let failures = 0; ; failures++) {
    signal.throwIfAborted()
    try {
      return await attempt()
    } catch (thrown) {
      const error = thrown as WaypostError
      if (!TEMPORARY.includes(error?.code) && error?.retryAfterMs === undefined) {
        throw error
      }

      await onFailure(error)
      const delayMs = backoffMs(failures, RECONNECT_BASE_MS, RECONNECT_MAX_MS) * Math.random()
      await sleep(Math.max(error.retryAfterMs ?? 0, delayMs), signal)
    }
  }
}

/** Calls `show` with each version of a list, until the signal is aborted. */
export type Follow<Parent, Item> = (
  parent: Parent,
  show: (list: readonly Item[]) => void,
  signal: AbortSignal,
) => Promise<unknown>

export function useList<Parent, Item>(
  pending: Pending<Parent>,
  follow: Follow<Parent, Item>,
  isOnline?: boolean,
): [readonly Item[] | undefined, ListStatus] {
  const [parent, parentError] = useResolved(pending)
  const [attempt, setAttempt] = useState(0)
  const refresh = useCallback(() => setAttempt((count) => count + 1), [])
  const [result, setResult] = useState<{
    of: Parent
    list?: readonly Item[]
    error?: HookError | undefined
  }>()

  // biome-ignore lint/correctness/useExhaustiveDependencies: a new `attempt` loads the list again
  useEffect(() => {
    if (parent === undefined) {
      return
    }

    const unmounted = new AbortController()
    const { signal } = unmounted
    const show = (fields: object) =>
      signal.aborted ||
      setResult((last) => ({ ...(last?.of === parent && last), of: parent, ...fields }))
    const fail = (error: HookError) => show({ error })
    keepTrying(
      () => follow(parent, (list) => show({ list, error: undefined }), signal),
      signal,
      fail,
    ).catch(fail)

    return () => unmounted.abort()
  }, [parent, follow, attempt])

  const { list, error = parentError } = result !== undefined && result.of === parent ? result : {}

  // biome-ignore lint/correctness/useExhaustiveDependencies: only the end of an outage cuts the backoff short
  useEffect(() => void (isOnline && error && refresh()), [isOnline])
  return [list, { error, refresh }]
}

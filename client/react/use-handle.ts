// Keeps a handle, such as a room or a document, open while a component is mounted.
//
// Each component opens its own handle, and the client shares the state behind handles of the same
// name. Opening happens in an effect, so it never happens on a server. A temporary failure is
// retried for as long as the component is mounted, and every failure becomes state.

import { useCallback, useEffect, useMemo, useState } from 'react'
import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import type { CallOptions, Handle } from '../core/index.ts'
import { keepTrying } from './keep-trying.ts'
import type { HandleStatus, HookError, Pending } from './types.ts'
import { useSelected, type Watch } from './values.ts'

/**
 * How to open and watch one kind of handle. The *parent* is what it is opened on, such as the
 * client for a room.
 */
export interface HandleKind<Parent, Name, Options, Opened, Details> {
  open(parent: Parent, name: Name, options: Options): Promise<Opened>
  /** Replaces `open` if the parent is a promise. Without it, the hook waits for that promise. */
  openEarly?(parent: Promise<Parent>, name: Name, options: Options): Promise<Opened>
  /**
   * If true, the hook's status includes `opening`, the promise that `open` has returned. This is
   * optional because it costs an extra render.
   */
  readonly showsOpening?: boolean
  readonly watch: Watch<Opened>
  /** Returns the fields of the hook's status. */
  read(opened: Opened): Details & Pick<Handle, 'state' | 'error'>
  /**
   * True if the hook keeps returning a handle that has closed for a reason of its own, such as a
   * member's removal, because its content can still be read.
   */
  readonly isReadableWhenClosed?: boolean
  /** If a handle closes with this error code, the hook opens a new one. */
  readonly reopensAfter?: WaypostError['code']
}

interface OpeningStatus<Opened> extends HandleStatus {
  /** Undefined between attempts. */
  readonly opening?: Promise<Opened>
}

/** How far the opening of one request has got. */
interface OpenResult<Opened> {
  /** A result is shown only while its request is the current one. */
  readonly request: object
  readonly opening?: Promise<Opened> | undefined
  readonly opened?: Opened
  readonly error?: HookError | undefined
  readonly hasFailedPermanently?: boolean
}

/** The options that decide what is opened. Changing one of them opens a new handle. */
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

/** The codes of the errors with which a client closes its handles. */
const CLIENT_END_CODES: WaypostError['code'][] = ['closed', 'signed-out', 'identity-conflict']

type UntypedOptions = Record<string, ((...args: unknown[]) => unknown) | undefined>

/**
 * Opens a handle of this kind, and returns it with its status. Nothing is opened while the parent
 * or the name is missing. Each combination of parent, name and identifying options is one
 * *request*.
 */
export function useHandle<
  Parent,
  Name,
  Options extends CallOptions,
  Opened extends Pick<Handle, 'close'>,
  Details,
>(
  kind: HandleKind<Parent, Name, Options, Opened, Details>,
  parent: Pending<Parent>,
  name: Name | null | undefined,
  options?: Options,
): [Opened | undefined, OpeningStatus<Opened> & Partial<Details>] {
  const [attempt, setAttempt] = useState(0)
  const retry = useCallback(() => setAttempt((count) => count + 1), [])
  const request = useRequest(parent, name, options, attempt)
  const { opening, opened, error, hasFailedPermanently } = useOpening(kind, request)
  const details = useSelected(opened, kind.watch, kind.read)

  const mustReopen = details?.error !== undefined && details.error.code === kind.reopensAfter
  useEffect(() => {
    if (mustReopen) {
      retry()
    }
  }, [mustReopen, retry])

  const status = useMemo(
    () =>
      ({
        state: hasFailedPermanently ? 'closed' : 'connecting',
        error,
        ...(opening && { opening }),
        ...details,
        retry,
      }) as OpeningStatus<Opened> & Partial<Details>,
    [hasFailedPermanently, error, opening, details, retry],
  )

  const isReadable = kind.isReadableWhenClosed && !hasClosedWithClient(status.error)
  const isUnusable = status.state === 'closed' && !isReadable
  return [isUnusable ? undefined : opened, status]
}

/** Opens the request's handle, and closes it when the request changes or the component unmounts. */
function useOpening<
  Parent,
  Name,
  Options extends CallOptions,
  Opened extends Pick<Handle, 'close'>,
>(
  kind: HandleKind<Parent, Name, Options, Opened, unknown>,
  request: {
    readonly parent: Pending<Parent>
    readonly name: Name | null | undefined
    readonly options: Options | undefined
  },
): Partial<OpenResult<Opened>> {
  const [result, setResult] = useState<OpenResult<Opened>>()

  useEffect(() => {
    const { parent, name } = request
    if (parent === undefined || name === undefined || name === null) {
      return
    }

    const unmounted = new AbortController()
    const cancelled = new AbortController()
    const signal = AbortSignal.any([cancelled.signal, request.options?.signal ?? cancelled.signal])
    const updateResult = (fields: Partial<OpenResult<Opened>>) => {
      if (!unmounted.signal.aborted) {
        setResult((last) => {
          const previous = last?.request === request ? last : undefined
          return { ...previous, request, ...fields }
        })
      }
    }

    const latestOptions = () => ({ ...withLatestCallbacks(request), signal }) as Options
    const opening = openWithRetries(kind, { parent, name, latestOptions, signal }, updateResult)
    let hasOpened = false
    opening.then(
      (opened) => {
        hasOpened = true
        updateResult({ opened, error: undefined })
      },
      (error) => updateResult({ error, hasFailedPermanently: true }),
    )

    return () => {
      unmounted.abort()

      // The signal would close a room at once, whereas `closeSoon` lets a successor take it over.
      if (!hasOpened) {
        cancelled.abort()
      }

      // React can run this effect again for the same request, which must not show the closed
      // handle.
      setResult(undefined)
      closeSoon(opening)
    }
  }, [kind, request])

  // Until the effect has run, the state may still hold the result of the previous request.
  return result?.request === request ? result : {}
}

/**
 * A client closes its handles first, and reports its own end only after it has saved its state.
 * Components render in between, so a hook cannot wait for its parent to disappear.
 */
function hasClosedWithClient(error: HookError | undefined): boolean {
  return error?.code === undefined || CLIENT_END_CODES.includes(error.code)
}

/**
 * Returns the same object until the parent, the name, an identifying option or `attempt` changes.
 */
function useRequest<Parent, Name, Options>(
  parent: Parent,
  name: Name,
  options: Options | undefined,
  attempt: number,
) {
  const identifyingValues = IDENTIFYING_OPTIONS.map(
    (option) => (options as object as UntypedOptions)?.[option],
  )
  const key = JSON.stringify([attempt, name, identifyingValues])

  // biome-ignore lint/correctness/useExhaustiveDependencies: `key` stands for the name and the options that matter
  const request = useMemo(() => ({ parent, name, options }), [parent, key])

  // After each render, store the latest options on the current request only. An earlier request
  // keeps its last callbacks, so a client that is still closing never gets the next user's token.
  useEffect(() => {
    request.options = options
  })

  return request
}

interface OpenArguments<Parent, Name, Options> {
  readonly parent: Parent | Promise<Parent>
  readonly name: Name
  readonly latestOptions: () => Options
  readonly signal: AbortSignal
}

/** Calls `updateResult` with the fields of the hook's result that change in the meantime. */
async function openWithRetries<Parent, Name, Options, Opened>(
  kind: HandleKind<Parent, Name, Options, Opened, unknown>,
  { parent, name, latestOptions, signal }: OpenArguments<Parent, Name, Options>,
  updateResult: (fields: Partial<OpenResult<Opened>>) => void,
): Promise<Opened> {
  // In StrictMode, React mounts a new component, unmounts it at once, and mounts it again. This
  // `await` always yields, so the first mount has been aborted before it can open anything.
  const openWith = await prepareOpen(kind, parent)

  const open = () => {
    const opening = openWith(name, latestOptions())
    if (kind.showsOpening) {
      updateResult({ opening })
    }

    return opening
  }

  const onFailure = async (error: HookError) => {
    await parent // If the failure is the parent's, this throws, because no retry can help.
    updateResult({ error, opening: undefined })
  }

  return keepTrying(() => openAfterClosing(open), signal, onFailure)
}

/** Returns the function that opens the handle. Waits for the parent, unless `openEarly` exists. */
async function prepareOpen<Parent, Name, Options, Opened>(
  { open, openEarly }: HandleKind<Parent, Name, Options, Opened, unknown>,
  parent: Parent | Promise<Parent>,
): Promise<(name: Name, options: Options) => Promise<Opened>> {
  if (openEarly !== undefined && parent instanceof Promise) {
    return (name, options) => openEarly(parent, name, options)
  }

  const resolvedParent = await parent
  return (name, options) => open(resolvedParent, name, options)
}

/** Copies the options, with each callback replaced by one that calls its latest version. */
function withLatestCallbacks(request: { readonly options: object | undefined }): object {
  const options = { ...request.options } as UntypedOptions
  for (const name of CALLBACK_OPTIONS) {
    const original = options[name]
    if (typeof original === 'function') {
      options[name] = (...args) =>
        ((request.options as UntypedOptions)?.[name] ?? original)(...args)
    }
  }

  return options
}

/** The handles of unmounted components that have not finished closing. */
const closingHandles = new Set<Promise<unknown>>()

/**
 * Closes the handle in a later task rather than at once. If the next page of the app uses the same
 * room, it then opens its handle first, and peers do not see us leave and join again.
 */
function closeSoon(opening: Promise<Pick<Handle, 'close'>>): void {
  const close = async (opened: Pick<Handle, 'close'>) => {
    const closed = sleep(0).then(() => opened.close())
    closingHandles.add(closed)

    // biome-ignore lint/suspicious/noConsole: no component is left to show that edits were lost
    await closed.catch((error) => console.error(error))
    closingHandles.delete(closed)
  }

  void opening.then(close, () => {}) // If it never opened, the component was given that error.
}

/**
 * Opening can fail because an unmounted component's handle has not closed yet, for example if it is
 * in the same room with another password. So if `open` fails while any handles are closing, we wait
 * for them and try once more.
 */
async function openAfterClosing<Opened>(open: () => Promise<Opened>): Promise<Opened> {
  try {
    return await open()
  } catch (error) {
    if (closingHandles.size === 0) {
      throw error
    }

    await Promise.allSettled(closingHandles)
    return open()
  }
}

// Keeps a handle, such as a room or a document, open while a component is mounted.
//
// Each component opens its own handle, and the client shares the state behind handles of the same
// name. Opening happens in an effect, so it never happens on a server. A temporary failure is
// retried for as long as the component is mounted, and every failure becomes state.

import { useCallback, useEffect, useMemo, useState } from 'react'
import type { WaypostError } from '../../protocol/core/base/errors.ts'
import type { CallOptions, Handle } from '../core/index.ts'
import type { HandleKind } from './handle-kind.ts'
import { HandleOwner, type OpenState, STARTING } from './handle-owner.ts'
import { type HandleRequest, useHandleRequest } from './handle-request.ts'
import type { HandleStatus, HookError, Pending } from './types.ts'
import { useReadmission } from './use-readmission.ts'
import { useSelected } from './values.ts'

interface StatusWithAttempt<Opened> extends HandleStatus {
  /** The pending promise of `kind.open`. It is only set if the kind has `reportsAttempts`. */
  readonly currentAttempt?: Promise<Opened>
}

/** The codes of the errors with which a client closes its handles. */
const CLIENT_END_CODES: WaypostError['code'][] = ['closed', 'signed-out', 'identity-conflict']

/**
 * Opens a handle on its parent, such as a room on a client, and returns it with its status. Nothing
 * is opened while the parent or the name is missing.
 *
 * `kind` says how to open this type of handle, and how to read and watch its `Details`, the fields
 * that it adds to the status.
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
): [Opened | undefined, StatusWithAttempt<Opened> & Partial<Details>] {
  const [retryCount, setRetryCount] = useState(0)
  const retry = useCallback(() => setRetryCount((count) => count + 1), [])
  const request = useHandleRequest<Parent, Name, Options>(parent, name, options, retryCount)
  const { phase, handle, error, currentAttempt } = useOpenState(kind, request)
  const details = useSelected(handle, { watch: kind.watch, select: kind.read })

  // A kind can name one error code after which the closed handle is replaced with a new one.
  const mustReopen = details?.error !== undefined && details.error.code === kind.reopensAfter
  useEffect(() => {
    if (mustReopen) {
      retry()
    }
  }, [mustReopen, retry])

  const stateUntilOpen = phase === 'failed' ? 'closed' : 'connecting'
  const status = useMemo(() => {
    const attempt = currentAttempt && { currentAttempt }

    // Once the handle is open, `details` overrides `state` and `error` with the handle's own.
    const fields = { state: stateUntilOpen, error, ...attempt, ...details, retry }
    return fields as StatusWithAttempt<Opened> & Partial<Details>
  }, [stateUntilOpen, error, currentAttempt, details, retry])

  useReadmission(kind, request, status)

  if (status.state !== 'closed') {
    return [handle, status]
  }

  const isStillReadable = kind.isReadableWhenClosed && isHandlesOwnError(status.error)
  return [isStillReadable ? handle : undefined, status]
}

/** Opens the request's handle, and closes it when the request changes or the component unmounts. */
function useOpenState<
  Parent,
  Name,
  Options extends CallOptions,
  Opened extends Pick<Handle, 'close'>,
>(
  kind: HandleKind<Parent, Name, Options, Opened, unknown>,
  request: HandleRequest<Parent, Name, Options> | undefined,
): OpenState<Opened> {
  const [latest, setLatest] = useState<{ request: object; state: OpenState<Opened> }>()

  useEffect(() => {
    if (request === undefined) {
      return
    }

    const owner = new HandleOwner(kind, request, (state) => setLatest({ request, state }))
    return () => {
      owner.dispose()

      // React can run this effect again for the same request, which must not show the closed
      // handle.
      setLatest(undefined)
    }
  }, [kind, request])

  // Until the effect has run, `latest` may still belong to the previous request.
  return latest !== undefined && latest.request === request ? latest.state : STARTING
}

/**
 * True if this error has closed only the handle. False if there is no error, or the whole client
 * has ended. We cannot ask the client, because it reports its end only after closing its handles.
 */
function isHandlesOwnError(error: HookError | undefined): boolean {
  return error?.code !== undefined && !CLIENT_END_CODES.includes(error.code)
}

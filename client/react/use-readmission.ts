// Reopens a handle, such as a room or a document, once a user who was refused has access again.
//
// A refusal must not be retried in a loop, so we ask once after each `access` event of the client.
// We do so with a second handle, the *probe*, so that the component keeps its error and its
// readable document if the answer is still no.
//
// That event needs a client with `auth` which the edge still admits, and says nothing about a
// document's members. For the other cases, we also ask when the user returns to the page.

import { useEffect, useState } from 'react'
import type { CallOptions, Handle, Waypost } from '../core/index.ts'
import type { HandleKind } from './handle-kind.ts'
import { HandleOwner } from './handle-owner.ts'
import type { HandleRequest } from './handle-request.ts'
import type { HandleStatus } from './types.ts'

type Outcome = Pick<HandleStatus, 'state' | 'error'>

function isRefusal({ state, error }: Outcome): boolean {
  return state === 'closed' && (error?.code === 'not-allowed' || error?.code === 'removed')
}

/** While `status` is a refusal, calls its `retry` as soon as a probe has had another answer. */
export function useReadmission<
  Parent,
  Name,
  Options extends CallOptions,
  Opened extends Pick<Handle, 'close'>,
>(
  kind: HandleKind<Parent, Name, Options, Opened, unknown>,
  request: HandleRequest<Parent, Name, Options> | undefined,
  status: HandleStatus,
): void {
  const { retry } = status
  const isRefused = isRefusal(status)
  const accessEvents = useAccessEventCount(request)

  useEffect(() => {
    if (!isRefused || request === undefined) {
      return
    }

    let closeProbe: (() => void) | undefined
    const stopProbing = () => {
      closeProbe?.()
      closeProbe = undefined
    }

    // A probe that has got in stays open until the cleanup, so that the new handle takes it over.
    const onOutcome = (outcome: Outcome) => (isRefusal(outcome) ? stopProbing() : retry())
    const startProbing = () => {
      closeProbe ??= openProbe(kind, request, onOutcome)
    }

    // An event from before the refusal counts too, because the refusal may have been on its way.
    if (accessEvents > 0) {
      startProbing()
    }

    const stopWatching = watchReturns(startProbing)
    return () => {
      stopWatching()
      stopProbing()
    }
  }, [kind, request, isRefused, accessEvents, retry])
}

/** Counts the `access` events since the request was made, if its parent is a client. */
function useAccessEventCount(request: { readonly parent: unknown } | undefined): number {
  const [count, setCount] = useState(0)

  useEffect(() => {
    const listening = new AbortController()
    const { signal } = listening

    const listen = (parent: unknown) => {
      if (isClient(parent) && !signal.aborted) {
        const stop = parent.on('access', () => setCount((before) => before + 1))
        signal.addEventListener('abort', stop)
      }
    }

    // If the parent's promise rejects, the handle fails with the same error.
    Promise.resolve(request?.parent).then(listen, () => {})

    return () => {
      listening.abort()
      setCount(0)
    }
  }, [request])

  return count
}

function isClient(parent: unknown): parent is Waypost {
  return parent instanceof Object && 'join' in parent
}

/**
 * Calls `onOutcome` once the probe has connected or failed for good. Returns its close function.
 */
function openProbe<Parent, Name, Options extends CallOptions, Opened extends Pick<Handle, 'close'>>(
  kind: HandleKind<Parent, Name, Options, Opened, unknown>,
  request: HandleRequest<Parent, Name, Options>,
  onOutcome: (outcome: Outcome) => void,
): () => void {
  let unsubscribers: readonly (() => void)[] = []

  // A document opens from this device's copy, and learns only later whether it may connect.
  const checkState = (handle: Opened) => {
    const outcome = kind.read(handle)
    if (outcome.state === 'connected' || outcome.state === 'closed') {
      onOutcome(outcome)
    }
  }

  // The application's own Y.Doc must stay with the refused handle, which still saves its edits.
  const { doc: _, ...options } = { doc: undefined, ...request.latestOptions }
  const latestOptions = options as Options

  const owner = new HandleOwner(kind, { ...request, latestOptions }, ({ phase, handle, error }) => {
    if (phase === 'failed') {
      onOutcome({ state: 'closed', error })
    } else if (handle !== undefined) {
      unsubscribers = kind.watch(handle, () => checkState(handle))
      checkState(handle)
    }
  })

  return () => {
    for (const unsubscribe of unsubscribers) {
      unsubscribe()
    }

    owner.dispose()
  }
}

/** Calls `onReturn` when the page gets the focus or becomes visible. */
function watchReturns(onReturn: () => void): () => void {
  const listening = new AbortController()
  const { signal } = listening
  const onChange = () => {
    if (!globalThis.document?.hidden) {
      onReturn()
    }
  }

  globalThis.addEventListener?.('focus', onChange, { signal })
  globalThis.document?.addEventListener('visibilitychange', onChange, { signal })
  return () => listening.abort()
}

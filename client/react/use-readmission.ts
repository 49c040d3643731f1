// Reopens a handle, such as a room or a document, once a user who was refused has access again.
//
// Nothing tells a page about that, and a refusal must not be retried in a loop. So we ask once each
// time that the user returns to the page. We do so with a second handle, the *probe*, so that the
// component keeps its error and its readable document if the answer is still no.

import { useEffect } from 'react'
import type { CallOptions, Handle } from '../core/index.ts'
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
    const stopWatching = watchReturns(() => {
      closeProbe ??= openProbe(kind, request, onOutcome)
    })

    return () => {
      stopWatching()
      stopProbing()
    }
  }, [kind, request, isRefused, retry])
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

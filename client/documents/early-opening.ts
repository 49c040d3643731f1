// Implements `openDocument()` for a client that is still connecting. If this device has a stored
// copy (an *early document*), the application gets a handle on it at once. That handle switches to
// the ordinary document when the client is ready. Without a stored copy, the call waits for the
// client, and then opens the document in the ordinary way.

import { sleep } from '../../protocol/core/base/promises.ts'
import type { Waypost } from '../core/index.ts'
import type { DocumentOptions, SharedDocument } from './api.ts'
import { checkSettings, parseTarget } from './arguments.ts'
import { formatUrl, parseId } from './document-url.ts'
import { openEarlyDocument } from './early-documents.ts'
import { EarlyHandle } from './early-handle.ts'
import { loadCalls, waitWithin } from './load.ts'
import type { OpenedDocument } from './sync-engine.ts'

export async function openWhileConnecting(
  connecting: Promise<Waypost>,
  nameOrUrl: unknown,
  options: DocumentOptions,
): Promise<SharedDocument> {
  const target = parseTarget(nameOrUrl)
  const { password } = checkSettings(options, target.url)

  const tryOpenEarly = async (givenUp: AbortSignal) => {
    // A Y.Doc that the application supplies may already have content and observers, which an early
    // document cannot handle. Such a call waits for the client.
    const early = options.doc ? undefined : await openEarlyDocument(connecting, target, password)

    // If the call has been given up meanwhile, nobody else will release the early document.
    if (givenUp.aborted) {
      await early?.release()
    }

    return early
  }

  // `waitWithin` applies the call's timeout and signal to one step. `remaining` is `options`, with
  // the time that the step took deducted from `timeoutMs`.
  const { result: early, remaining } = await waitWithin('openDocument', options, tryOpenEarly)
  if (early === undefined) {
    return openOnceConnected(connecting, nameOrUrl, remaining)
  }

  const url = formatUrl({ id: parseId(early.id), room: target.room })
  const { api } = new EarlyHandle(early, url, (handleClosed) =>
    openInBackground(connecting, nameOrUrl, options, handleClosed),
  )

  if (options.presence !== undefined) {
    early.presence.update(options.presence)
  }

  return api
}

async function openOnceConnected(
  connecting: Promise<Waypost>,
  nameOrUrl: unknown,
  options: DocumentOptions,
): Promise<SharedDocument> {
  const { result, remaining } = await waitWithin('openDocument', options, () =>
    waitForClient(connecting),
  )
  const [waypost, { openDocument }] = result

  return openDocument(waypost, nameOrUrl, remaining)
}

/**
 * Opens the ordinary document behind an early handle. The application's call has resolved already,
 * so its timeout and signal no longer apply, and its presence has been set.
 */
async function openInBackground(
  connecting: Promise<Waypost>,
  nameOrUrl: unknown,
  { timeoutMs: _timeoutMs, signal: _signal, presence: _presence, ...options }: DocumentOptions,
  handleClosed: AbortSignal,
): Promise<OpenedDocument> {
  await sleep(0) // The application shows the stored content first.
  const [waypost, { openWithEngine }] = await waitForClient(connecting)
  handleClosed.throwIfAborted()

  return openWithEngine(waypost, nameOrUrl, { ...options, signal: handleClosed })
}

/** Resolves to the client, and to the module with the ordinary `openDocument`. */
function waitForClient(connecting: Promise<Waypost>) {
  return Promise.all([connecting, loadCalls()])
}

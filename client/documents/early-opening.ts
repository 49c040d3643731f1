// Implements `openDocument()` for a client that is still connecting. If this device has a stored
// copy, the application gets a handle on that at once (early-handle.ts). Otherwise the call waits
// for the client, and then opens the document in the ordinary way (calls.ts).

import { sleep } from '../../protocol/core/base/promises.ts'
import type { Waypost } from '../core/index.ts'
import type { DocumentOptions, SharedDocument } from './api.ts'
import { checkSettings, parseTarget } from './arguments.ts'
import { formatUrl, parseId } from './document-url.ts'
import { openEarlyDocument } from './early-documents.ts'
import { EarlyHandle } from './early-handle.ts'
import { loadCalls, waitWithin } from './load.ts'

export async function openWhileConnecting(
  connecting: Promise<Waypost>,
  nameOrUrl: unknown,
  options: DocumentOptions,
): Promise<SharedDocument> {
  const target = parseTarget(nameOrUrl)
  const { password } = checkSettings(options, target.url)

  const openStoredCopy = async (givenUp: AbortSignal) => {
    // A Y.Doc that the application supplies may already have content and observers, which an early
    // document cannot handle. Such a call waits for the client.
    const opened = options.doc ? undefined : await openEarlyDocument(connecting, target, password)

    // If the call has been given up meanwhile, nobody else will release the copy.
    if (givenUp.aborted) {
      await opened?.release()
    }

    return opened
  }

  const reading = await waitWithin('openDocument', options, openStoredCopy)
  const early = reading.result
  if (early === undefined) {
    const remainingOptions = reading.remaining // The time spent is deducted from `timeoutMs`.
    return openOnceConnected(connecting, nameOrUrl, remainingOptions)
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
  const waiting = await waitWithin('openDocument', options, () => waitForClient(connecting))
  const [waypost, { openDocument }] = waiting.result

  return openDocument(waypost, nameOrUrl, waiting.remaining)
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
): Promise<SharedDocument> {
  await sleep(0) // The application shows the stored content first.
  const [waypost, { openDocument }] = await waitForClient(connecting)
  handleClosed.throwIfAborted()

  return openDocument(waypost, nameOrUrl, { ...options, signal: handleClosed })
}

/** Resolves to the client, and to the module with the ordinary `openDocument`. */
function waitForClient(connecting: Promise<Waypost>) {
  return Promise.all([connecting, loadCalls()])
}

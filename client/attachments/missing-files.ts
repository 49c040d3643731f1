// Keeps looking for a document's file that the edge does not have, with growing pauses.
//
// The edge does not announce uploads. But a device uploads its queued files as soon as it has
// connected to their document, and the edge does announce that to the document's other clients. So
// whenever a client joins, we start again with short pauses.

import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { orAborted, sleep, withDeadline } from '../../protocol/core/base/promises.ts'
import { type FeatureHost, oncePer } from '../core/index.ts'
import { extendCore } from '../core/internals.ts'
import type { Attachment } from './api.ts'

/** The shortest and the longest pause before we look again. */
const PAUSE_MIN_MS = 1_000
const PAUSE_MAX_MS = 300_000

type JoinListener = (documentId: string) => void

const getJoinListeners = oncePer((host: FeatureHost) => {
  const listeners = new Set<JoinListener>()
  extendCore(host, {
    onDocumentJoin(documentId) {
      for (const listener of listeners) {
        listener(documentId)
      }
    },
  })

  return listeners
})

/** Repeats `download` while the file may still appear, and reports each miss to `onMissing`. */
export async function retryWhileMissing(
  host: FeatureHost,
  attachment: Attachment,
  signal: AbortSignal,
  download: () => Promise<File>,
  onMissing: (error: WaypostError) => void,
): Promise<File> {
  let pauseMs = PAUSE_MIN_MS

  for (;;) {
    try {
      return await download()
    } catch (cause) {
      const error = cause as WaypostError
      const isAwaitingUpload = error.code === 'not-uploaded'
      const mayBeRestored = error.code === 'not-found' && attachment.document !== undefined
      if (!isAwaitingUpload && !mayBeRestored) {
        throw error
      }

      onMissing(error)

      const documentId = isAwaitingUpload ? attachment.document : undefined
      const hasJoined = await waitForJoin(host, documentId, pauseMs, signal)
      pauseMs = hasJoined ? PAUSE_MIN_MS : Math.min(2 * pauseMs, PAUSE_MAX_MS)

      // The upload needs a moment, and frequent joins must not cause a flood of requests.
      if (hasJoined) {
        await sleep(PAUSE_MIN_MS, signal)
      }
    }
  }
}

/** Resolves to false if no client joins the document in time, as is certain without a document. */
async function waitForJoin(
  host: FeatureHost,
  documentId: string | undefined,
  timeoutMs: number,
  signal: AbortSignal,
): Promise<boolean> {
  const { promise, resolve } = Promise.withResolvers<boolean>()
  const onJoin: JoinListener = (joinedId) => {
    if (joinedId === documentId) {
      resolve(true)
    }
  }

  getJoinListeners(host).add(onJoin)
  try {
    return await withDeadline(orAborted(promise, signal), timeoutMs, () => false)
  } finally {
    getJoinListeners(host).delete(onJoin)
  }
}

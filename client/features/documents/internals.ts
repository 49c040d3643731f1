// What other features need from a document beyond the public API. Only yjs.ts imports Yjs itself.

import type { PrivateDocument } from './api.ts'
import { getApplicationDocument } from './handles.ts'

export {
  createAbsolutePositionFromRelativePosition,
  createRelativePositionFromJSON,
  createRelativePositionFromTypeIndex,
  type Doc,
  encodeStateAsUpdate,
  type RelativePosition,
  relativePositionToJSON,
  type YText,
} from './yjs.ts'

/**
 * Resolves once the client is ready, `id` is set, and `doc` has everything that this device has
 * stored. Unlike `ready`, it does not wait for the edge if the user opens one of their own
 * documents by name and this device has no copy. Rejects with the cause if the document closes
 * first.
 */
export async function whenLoaded(document: PrivateDocument): Promise<void> {
  await getApplicationDocument(document, 'whenLoaded').whenAdmitted
}

/**
 * Resolves once everything in `doc` would survive a crash, because this device or the edge has
 * stored it. Unlike `saved`, that includes edits which have come straight from another tab or
 * device. It also resolves when the document starts to close, because closing saves them itself.
 * Call it only after `whenLoaded` has resolved.
 */
export async function whenStored(document: PrivateDocument): Promise<void> {
  const { replica } = await getApplicationDocument(document, 'whenStored').whenAdmitted
  const { promise, resolve } = Promise.withResolvers<void>()
  const check = () => {
    if (replica.local.saved !== 'memory' || document.signal.aborted) {
      resolve()
    }
  }

  const stop = replica.events.add('status', check)
  document.signal.addEventListener('abort', check)
  check()
  await promise

  stop()
  document.signal.removeEventListener('abort', check)
}

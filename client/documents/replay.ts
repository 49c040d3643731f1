// Turns a decrypted log into content, for the application's server. The log comes unchecked, so
// this is where its malformed and harmful entries count as empty. Nothing here needs a client.

import * as Y from 'yjs'
import { applyUpdates, decodeUpdate, mergeLog, tryUpdates, withoutHarmful } from './updates.ts'

export { restoringUpdate } from './restore.ts'

export function replayIntoDoc(log: readonly Uint8Array[]): Y.Doc {
  const updates = log.filter(isWellFormed)
  const doc = new Y.Doc()
  if (tryUpdates(doc, updates)) {
    return doc
  }

  const intact = new Y.Doc()
  applyUpdates(intact, withoutHarmful(updates))
  return intact
}

export function buildCheckpoint(log: readonly Uint8Array[]): Uint8Array | undefined {
  const updates = log.filter(isWellFormed)
  return mergeLog(updates) ?? mergeLog(withoutHarmful(updates))
}

function isWellFormed(update: Uint8Array): boolean {
  return decodeUpdate(update) !== undefined
}

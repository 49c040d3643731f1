// Implements `versionAt()` and `restore()`, which read an earlier version of a document from the
// edge and bring its content back.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { problemError, SyncFailure } from '../../../protocol/features/documents/problems.ts'
import type { CallOptions } from '../../host/index.ts'
import type { DocumentVersion } from './api.ts'
import type { Replica } from './replica.ts'
import { readVersion } from './vault/read-version.ts'
import { applyAsEdit, Doc, replayIntoDoc, restoringUpdate } from './yjs.ts'

/** Resolves to the newest version that the edge had stored by this date. */
export async function downloadVersion(
  replica: Replica,
  date: Date,
  options?: CallOptions,
): Promise<DocumentVersion> {
  const dateMs = date?.getTime?.()
  if (!(dateMs >= 0)) {
    throw new TypeError('versionAt: expected a valid Date')
  }

  // We start again if the connection is lost, or if the log is compacted meanwhile.
  const download = async (limits: CallOptions) => {
    for (;;) {
      await replica.vault.until('versionAt', () => replica.vault.status.isSynced, limits)

      try {
        const stored = await replica.vault.runAlone(
          async () => replica.vault.connection && readVersion(replica.vault.connection, dateMs),
        )
        if (stored !== undefined) {
          return stored
        }
      } catch (error) {
        const { problem } = SyncFailure.from(error)
        if (problem !== undefined) {
          throw problem === 'unverified' ? problemError(problem) : error
        }
      }
    }
  }

  const { updates, savedAtMs } = await replica.vault.runCall('versionAt', download, options)
  return { doc: replayIntoDoc(updates), savedAt: new Date(savedAtMs) }
}

/** Gives the document the content of an earlier version, by means of an ordinary edit. */
export async function restoreVersion(
  replica: Replica,
  version: DocumentVersion,
  options?: CallOptions,
): Promise<void> {
  if (!(version?.doc instanceof Doc)) {
    throw new TypeError('restore: expected a version whose `doc` is a Y.Doc')
  }

  const replaceContent = async (limits: CallOptions) => {
    // The edit can delete only the content that this client has read.
    await replica.syncEdits(limits)

    // The only admin of a room's document is the application's server, so its writers may restore.
    const neededRole = replica.vault.members.room === undefined ? 'admin' : 'write'
    if (replica.vault.status.role !== neededRole) {
      throw new WaypostError('not-allowed', `restoring a version needs the role '${neededRole}'`, {
        hint: 'Check `document.role` first.',
      })
    }

    applyAsEdit(replica.doc, buildRestoringEdit(replica.doc, version.doc))
    await replica.syncEdits(limits)
  }

  await replica.vault.runCall('restore', replaceContent, options)
}

function buildRestoringEdit(current: Doc, earlier: Doc): Uint8Array {
  try {
    return restoringUpdate(current, earlier)
  } catch (cause) {
    const problem = 'restore: the content is nested too deeply to replace'
    const hint = 'Pass `version.doc` as the `doc` of a new document.'
    throw new WaypostError('too-large', problem, { hint, cause })
  }
}

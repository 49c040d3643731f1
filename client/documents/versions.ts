// Implements `versionAt()` and `restore()`, which read an earlier version of a document from the
// edge and bring its content back.

import { applyUpdate, Doc } from 'yjs'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { CallOptions } from '../core/index.ts'
import type { DocumentVersion, Role } from './api.ts'
import type { LogSync } from './log-sync.ts'
import { restoringUpdate } from './restore.ts'
import { applyUpdates } from './updates.ts'

/** What these calls need of an open document (synced-document.ts). */
export interface VersionedDocument {
  readonly doc: Doc
  readonly role: Role | undefined
  /** The room that the document belongs to, if any. */
  readonly room: string | undefined
  /** True while the document is connected, and has read everything that the edge has. */
  readonly synced: boolean
  syncEdits(limits: CallOptions): Promise<void>
  /** Resolves once the condition holds. `what` names the call in errors. */
  until(what: string, condition: () => boolean, limits: CallOptions): Promise<void>
  /** Runs the work under the timeout and the signal of `options`. */
  runCall<Result>(
    what: string,
    work: (limits: CallOptions) => Promise<Result>,
    options?: CallOptions,
  ): Promise<Result>
}

/** Resolves to the newest version that the edge had stored by this date. */
export async function downloadVersion(
  document: VersionedDocument,
  log: LogSync,
  date: Date,
  options?: CallOptions,
): Promise<DocumentVersion> {
  const dateMs = date?.getTime?.()
  if (!(dateMs >= 0)) {
    throw new TypeError('versionAt: expected a valid Date')
  }

  const download = async (limits: CallOptions) => {
    for (;;) {
      await document.until('versionAt', () => document.synced, limits)

      // There is no result if the connection is lost, so we wait for the next one.
      const stored = await log.readVersion(dateMs)
      if (stored !== undefined) {
        return stored
      }
    }
  }

  const { updates, savedAtMs } = await document.runCall('versionAt', download, options)

  const doc = new Doc()
  applyUpdates(doc, updates)
  return { doc, savedAt: new Date(savedAtMs) }
}

/** Gives the document the content of an earlier version, by means of an ordinary edit. */
export async function restoreVersion(
  document: VersionedDocument,
  version: DocumentVersion,
  options?: CallOptions,
): Promise<void> {
  if (!(version?.doc instanceof Doc)) {
    throw new TypeError('restore: expected a version whose `doc` is a Y.Doc')
  }

  const replaceContent = async (limits: CallOptions) => {
    // The edit can delete only the content that this client has read.
    await document.syncEdits(limits)

    // The only admin of a room's document is the application's server, so its writers may restore.
    const neededRole = document.room === undefined ? 'admin' : 'write'
    if (document.role !== neededRole && document.role !== 'admin') {
      throw new WaypostError('not-allowed', `restoring a version needs the role '${neededRole}'`, {
        hint: 'Check `document.role` first.',
      })
    }

    applyUpdate(document.doc, buildRestoringEdit(document.doc, version.doc))
    await document.syncEdits(limits)
  }

  await document.runCall('restore', replaceContent, options)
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

// Encrypts and signs a document's content, and appends it to the edge's log. The content is an
// edit, or a *checkpoint*: a snapshot that replaces the beginning of the log. If it is too large
// for an entry, it is uploaded as a *blob*, which the entry names by its hash.

import type { Suite } from '../../protocol/core/crypto/suite.ts'
import type { LogEntry } from '../../protocol/documents/entry.ts'
import {
  checkpointBody,
  type LogPosition,
  largeEditBody,
} from '../../protocol/documents/entry-bodies.ts'
import type { RequestResult } from '../../protocol/documents/frames.ts'
import { BLOB_BYTES_MAX, CHUNK_BYTES } from '../../protocol/documents/limits.ts'
import type { EntryOpener } from './entry-opener.ts'
import type { LogConnection, RunRequest } from './log-connection.ts'
import type { Membership } from './membership.ts'
import type { SchemaGuard } from './schema-guard.ts'
import type { StoredCopy } from './stored-copy.ts'
import { mergeLog } from './updates.ts'

/** The content of a checkpoint, and the last entry that it covers. */
export interface MergedLog {
  readonly update: Uint8Array
  readonly position: LogPosition
}

/** A checkpoint that is ready to upload. `sealed` is `update` in encrypted form. */
export interface Checkpoint {
  readonly entry: LogEntry
  readonly sealed: Uint8Array
  readonly update: Uint8Array
}

interface Options {
  readonly suite: Suite
  /** Has the document's current keys, and signs entries in our name. */
  readonly membership: Membership
  /** This device's copy of the log. */
  readonly storedCopy: StoredCopy
  /** The version of the application's data model. */
  readonly schema: number
  readonly schemaGuard: Pick<SchemaGuard, 'highestMemberSchema'>
  /** Remembers our last blob, so that we need not download it when its entry comes back. */
  readonly opener: Pick<EntryOpener, 'rememberUpload'>
}

export class ContentUploader {
  readonly #options: Options

  constructor(options: Options) {
    this.#options = options
  }

  /** Resolves to the edge's answer, or to undefined if that has a code that we do not know. */
  async appendEdit(
    connection: LogConnection,
    update: Uint8Array,
  ): Promise<RequestResult | undefined> {
    const { suite, membership, schema, opener } = this.#options

    // A peer can tell us that the keys have changed before the edge sends us the new ones. The edge
    // would answer `stale` to an edit under the old keys, so we do the same.
    if (membership.keys === undefined) {
      return 'stale'
    }

    const sealed = await membership.keys.seal('edit', update)
    if (sealed.length > BLOB_BYTES_MAX) {
      return 'too-large'
    }

    if (sealed.length <= CHUNK_BYTES) {
      const entry = await membership.sign('edit', sealed, { schema })
      return connection.append(entry)
    }

    const hash = await suite.hash.sha256(sealed)
    const body = largeEditBody({ hash, length: sealed.length })
    const entry = await membership.sign('largeEdit', body, { schema })
    opener.rememberUpload(entry, update)

    return connection.append(entry, { blob: sealed })
  }

  /**
   * Resolves like `appendEdit`. The upload can take long, so `runRequest` gives other requests a
   * turn between its parts.
   */
  async appendCheckpoint(
    connection: LogConnection,
    { entry, sealed, update }: Checkpoint,
    runRequest: RunRequest,
  ): Promise<RequestResult | undefined> {
    const result = await connection.append(entry, { blob: sealed, runRequest })
    if (result === 'ok') {
      this.#options.opener.rememberUpload(entry, update)
    }

    return result
  }

  /**
   * Without `merged`, the content comes from this device's copy. Resolves to undefined if that
   * cannot be merged, or if we lack the current keys.
   */
  async buildCheckpoint(merged = this.#mergeStoredLog()): Promise<Checkpoint | undefined> {
    const { suite, membership, schemaGuard } = this.#options
    if (merged === undefined || membership.keys === undefined) {
      return undefined
    }

    const { update, position } = merged
    const sealed = await membership.keys.seal('checkpoint', update)
    const hash = await suite.hash.sha256(sealed)
    const body = checkpointBody({ hash, length: sealed.length }, position)

    // A page may not write once a current member has signed an entry with a higher `schema` than
    // its own. A checkpoint replaces such entries, so it takes over the highest schema among them.
    //
    // A malicious writer can block a document with a high schema, until that writer is removed. The
    // application's server is never removed, so it signs with 0 to avoid making a block permanent.
    const schema = membership.isServer ? 0 : schemaGuard.highestMemberSchema
    const entry = await membership.sign('checkpoint', body, { schema })

    return { entry, sealed, update }
  }

  /**
   * Merges the stored updates, and deletes from the copy any that would damage a Y.Doc. We do not
   * encode the open Y.Doc instead, because it may hold edits that are not in the log, and deleted
   * content that is kept for undo.
   */
  #mergeStoredLog(): MergedLog | undefined {
    const { storedCopy } = this.#options
    const merge = () => mergeLog(storedCopy.rows.map((row) => row.update))

    // Merging fails if an update would damage a Y.Doc, so we try once more without such updates.
    let update = merge()
    if (update === undefined) {
      storedCopy.dropHarmful()
      update = merge()
    }

    return update && { update, position: storedCopy.position }
  }
}

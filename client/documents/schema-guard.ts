// Keeps a page that runs an old version of the application from writing to a document. Each entry
// of the document's log carries a *schema*, the version of the data model that its author uses. A
// page is *outdated* once a current member has written with a higher one. Former members do not
// count, so removing a malicious writer makes the document writable again.
//
// A document that belongs to a room needs one more rule. All its writers share one membership,
// which ends whenever the room's document gets new keys, so every earlier entry then counts as a
// former member's. A page that has seen a newer schema arrive therefore stays outdated. Only the
// former members' entries that it finds when it opens the document are ignored, or a malicious
// writer could block the document forever.

import type { LogRow } from './log-rows.ts'
import type { LogSyncOptions } from './sync-types.ts'

type Options = Pick<LogSyncOptions, 'schema' | 'membership' | 'storedCopy'>

function highestSchema(rows: readonly LogRow[]): number {
  return rows.reduce((highest, { source }) => Math.max(highest, source.schema), 0)
}

export class SchemaGuard {
  readonly #options: Options
  readonly #ownSchema: number
  /** The highest schema that a room's document may contain without making this page outdated. */
  #toleratedSchema: number | undefined
  #hasSeenNewerSchema = false

  constructor(options: Options) {
    this.#options = options
    this.#ownSchema = options.schema
  }

  /** The highest schema with which a current member has written to the log. */
  get highestMemberSchema(): number {
    const { storedCopy, membership } = this.#options
    const isByMember = ({ source }: LogRow) => membership.roster.isActive(source.signer)

    return highestSchema(storedCopy.rows.filter(isByMember))
  }

  /** True if this client must not write. The application's server is never older than its pages. */
  get isOutdated(): boolean {
    if (this.#options.membership.isServer) {
      return false
    }

    return this.#hasSeenNewerSchema || this.highestMemberSchema > this.#ownSchema
  }

  /** True if no member has written with our schema yet. The default of 0 needs no search. */
  get isNewerThanLog(): boolean {
    return this.#ownSchema > 0 && this.#ownSchema > this.highestMemberSchema
  }

  /** Applies the rule for a room's document. Call it whenever that has been read to its end. */
  noteSchemasInRoomLog(): void {
    const { rows } = this.#options.storedCopy
    const highestOfAnyAuthor = Math.max(this.#ownSchema, highestSchema(rows))

    // This is the first read. If no current member is newer than we are, any newer schema is a
    // former member's, and we tolerate it. Otherwise we tolerate none.
    if (this.#toleratedSchema === undefined) {
      this.#toleratedSchema = this.isOutdated ? this.#ownSchema : highestOfAnyAuthor
    }

    if (highestOfAnyAuthor > this.#toleratedSchema) {
      this.#hasSeenNewerSchema = true
    }
  }
}

// Keeps a page that runs an old version of the application from writing to a document. Each entry
// of the document's log carries a *schema*, the version of the data model that its author uses. A
// page is *outdated* once a current member has written with a higher one. Former members do not
// count, so removing a malicious writer makes the document writable again.

import type { LogRow } from './log-rows.ts'
import type { Membership } from './membership.ts'
import type { StoredCopy } from './stored-copy.ts'

interface Options {
  /** The schema with which this page writes. */
  readonly schema: number
  readonly membership: Membership
  readonly storedCopy: StoredCopy
}

function highestSchema(rows: readonly LogRow[]): number {
  return rows.reduce((highest, { source }) => Math.max(highest, source.schema), 0)
}

export class SchemaGuard {
  readonly #options: Options
  readonly #ownSchema: number
  /** For a room's document, the highest schema that we accept. Undefined until the first read. */
  #toleratedSchema: number | undefined
  /** True once a room's document has exceeded that schema. It is never reset. */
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

  /** True if all entries by current members have a lower schema than ours. */
  get isNewerThanLog(): boolean {
    // No schema is lower than 0, so we can skip searching the log.
    if (this.#ownSchema === 0) {
      return false
    }

    return this.#ownSchema > this.highestMemberSchema
  }

  /**
   * Call this whenever the log of a room's document has been read to its end.
   *
   * All writers of such a document sign as one member, which is replaced whenever the keys change.
   * Their earlier entries then look like a former member's, and an outdated page would start to
   * write again. To prevent that, we remember having seen a newer schema until the document closes.
   */
  noteSchemasInRoomLog(): void {
    const highestInLog = highestSchema(this.#options.storedCopy.rows)
    this.#toleratedSchema ??= this.#chooseToleratedSchema(highestInLog)

    if (highestInLog > this.#toleratedSchema) {
      this.#hasSeenNewerSchema = true
    }
  }

  #chooseToleratedSchema(highestAtFirstRead: number): number {
    if (this.isOutdated) {
      return this.#ownSchema
    }

    // Any newer schema that is in the log already comes from a former member. We tolerate it, or a
    // malicious writer could block the document forever.
    return Math.max(this.#ownSchema, highestAtFirstRead)
  }
}

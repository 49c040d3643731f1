// Keeps a page that runs an old version of the application from writing to a document. Each stored
// edit carries a *schema*, which is the version of the application's data model that its author
// uses. A page stops writing once a current member has written with a higher one. Former members do
// not count, so removing a malicious writer makes the document writable again.
//
// A room's document needs one more rule. All its writers share one membership, which ends whenever
// the key is rotated, so every earlier edit then counts as a former member's. That must not let an
// outdated page write again. So once an open page has seen a newer schema, it stays outdated.

import type { LogContent } from './log-content.ts'
import type { LogSyncOptions } from './sync-types.ts'

type GuardOptions = Pick<LogSyncOptions, 'schema' | 'membership' | 'device'>

export class SchemaGuard {
  readonly #options: GuardOptions
  readonly #content: LogContent
  /** The highest schema that a room's document may contain without making this page outdated. */
  #toleratedSchema: number | undefined
  /** True once a room's document has had an entry with a schema above the tolerated one. */
  #isOutdated = false

  constructor(options: GuardOptions, content: LogContent) {
    this.#options = options
    this.#content = content
  }

  /** True if this client must not write. The application's server is never older than its pages. */
  get hasNewerSchema(): boolean {
    const { membership, schema } = this.#options
    if (membership.isServer) {
      return false
    }

    return this.#isOutdated || this.#content.schema > schema
  }

  /** Call this whenever a room's document has been read to its end. */
  checkRoomLog(): void {
    const { device, schema: ownSchema } = this.#options

    // Unlike `#content.schema`, this includes the edits of former members.
    const highest = device.rows.reduce((max, { source }) => Math.max(max, source.schema), ownSchema)

    // At the first read, we tolerate newer schemas if only former members have used them.
    this.#toleratedSchema ??= this.hasNewerSchema ? ownSchema : highest

    if (highest > this.#toleratedSchema) {
      this.#isOutdated = true
    }
  }
}

// Keeps an outdated page from writing to a document. Each entry of the log carries a *schema*,
// which is the version of the application's data model that its author uses. A page stops writing
// once a current member has written with a higher one.

import type { LogContent } from './log-content.ts'
import type { LogSyncOptions } from './sync-types.ts'

type GuardOptions = Pick<LogSyncOptions, 'schema' | 'membership' | 'device'>

export class SchemaGuard {
  readonly #options: GuardOptions
  readonly #content: LogContent
  /**
   * The highest schema that a room's document may contain without making this page outdated. It is
   * set at the first complete read, to the highest schema then in the log, or to our own if a
   * current member had already written with a newer one.
   */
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
    return !membership.isServer && (this.#isOutdated || this.#content.schema > schema)
  }

  /**
   * Call this whenever a room's document has been read to its end.
   *
   * All writers of such a document share one membership, which ends whenever the key is rotated.
   * The schemas of their earlier entries then stop counting, which is how a malicious writer's
   * schema is undone. But a page that really is outdated must not start writing again after a
   * rotation. So once a newer schema appears while this page is open, it stays outdated.
   */
  checkRoomLog(): void {
    const { device, schema } = this.#options
    const highest = device.rows.reduce((max, { source }) => Math.max(max, source.schema), schema)

    this.#toleratedSchema ??= this.hasNewerSchema ? schema : highest
    this.#isOutdated ||= highest > this.#toleratedSchema
  }
}

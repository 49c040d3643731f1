// A DHT shard stores the keys that begin with its prefix. When it is full, it *splits*, and its two
// children take over the new writes. This class remembers the splits of one shard and of its
// descendants, so that the shard can redirect callers straight to the right descendant. Each split
// is also reported to the parent, so that the root learns of all of them.

import { NEVER } from '../../core/base/units.ts'
import { isRoot } from '../key-space.ts'
import { DHT_TTL_MS_MAX } from '../limits.ts'
import { createRedirect } from '../shard-tree.ts'
import type { Moved } from '../types.ts'
import type { ShardSummary } from './shard-summary.ts'
import { SplitNotifier } from './split-notifier.ts'
import type { ShardStore, Split } from './types.ts'

/** Every method propagates the store's errors. */
export class KnownSplits {
  readonly #ownPrefix: string
  readonly #store: ShardStore
  readonly #summary: ShardSummary
  /** The prefixes of the shards that have split. */
  readonly #splitPrefixes = new Set<string>()
  /** Schedules the reports of the splits that the parent has not confirmed. */
  readonly #notifier = new SplitNotifier()
  /** When this shard itself split. */
  #splitAtMs = NEVER

  constructor(ownPrefix: string, store: ShardStore, summary: ShardSummary) {
    this.#ownPrefix = ownPrefix
    this.#store = store
    this.#summary = summary

    for (const split of store.splits()) {
      this.#remember(split)
    }
  }

  get isOwnShardSplit(): boolean {
    return this.#splitPrefixes.has(this.#ownPrefix)
  }

  /** The time by which every row from before this shard's split has expired. */
  get rowsExpireAtMs(): number {
    return this.#splitAtMs + DHT_TTL_MS_MAX.value
  }

  /** Returns the redirect to the shards that now accept writes for this shard's keys. */
  createRedirect(): Moved {
    return createRedirect(this.#ownPrefix, this.#splitPrefixes)
  }

  /** Stores the splits that are new to us. If the store throws, nothing changes. */
  add(prefixes: readonly string[], nowMs: number): void {
    const isNew = (prefix: string) =>
      prefix.startsWith(this.#ownPrefix) && !this.#splitPrefixes.has(prefix)
    const reported = !this.#hasParent // Without a parent, there is nothing left to report.
    const newSplits = prefixes.filter(isNew).map((prefix) => ({ prefix, atMs: nowMs, reported }))
    if (newSplits.length === 0) {
      return
    }

    this.#store.atomically(() => {
      for (const split of newSplits) {
        this.#store.putSplit(split)
      }

      // The writes that would trigger the next save end with a split, so save the row count now.
      this.#summary.save()
    })

    for (const split of newSplits) {
      this.#remember(split)
    }
  }

  get reportDueAtMs(): number {
    return this.#notifier.dueAtMs
  }

  /** Returns the splits to report to the parent now. They come up again until it confirms them. */
  takeDueReport(nowMs: number): readonly string[] {
    return this.#notifier.takeDue(nowMs)
  }

  onReportFailed(nowMs: number): void {
    this.#notifier.postpone(nowMs)
  }

  /** Records the parent's confirmation. If the store throws, a restart repeats the report. */
  markReported(prefixes: readonly string[]): void {
    this.#notifier.recordConfirmation(prefixes)

    this.#store.atomically(() => {
      for (const split of this.#store.splits()) {
        if (prefixes.includes(split.prefix)) {
          this.#store.putSplit({ ...split, reported: true })
        }
      }
    })
  }

  get #hasParent(): boolean {
    return !isRoot(this.#ownPrefix)
  }

  #remember({ prefix, atMs, reported }: Split): void {
    this.#splitPrefixes.add(prefix)

    if (prefix === this.#ownPrefix) {
      this.#splitAtMs = atMs
    }

    if (!reported && this.#hasParent) {
      this.#notifier.add(prefix)
    }
  }
}

// The splits of a DHT shard and of its descendants, each identified by the prefix of the shard that
// split. The shard's machine (machine.ts) uses them to redirect callers straight to the right
// descendant. Each split is also reported to the parent, so that the root learns of all of them.

import { NEVER } from '../../core/base/units.ts'
import { isRoot } from '../key-space.ts'
import { DHT_TTL_MS_MAX } from '../limits.ts'
import { createRedirect } from '../shard-tree.ts'
import type { Moved } from '../types.ts'
import { SplitNotifier } from './split-notifier.ts'
import type { TrackedState } from './tracked-state.ts'
import type { ShardStore, Split } from './types.ts'

/** Every method propagates the store's errors. */
export class KnownSplits {
  /** Schedules the reports of the splits that the parent has not confirmed. */
  readonly notifier = new SplitNotifier()
  readonly #prefix: string
  readonly #store: ShardStore
  readonly #state: TrackedState
  readonly #prefixes = new Set<string>()
  /** When this shard itself split. */
  #splitAtMs = NEVER

  constructor(prefix: string, store: ShardStore, state: TrackedState) {
    this.#prefix = prefix
    this.#store = store
    this.#state = state

    for (const split of store.splits()) {
      this.#remember(split)
    }
  }

  get hasShardSplit(): boolean {
    return this.#prefixes.has(this.#prefix)
  }

  /** The time by which every row from before this shard's split has expired. */
  get rowsExpireAtMs(): number {
    return this.#splitAtMs + DHT_TTL_MS_MAX.value
  }

  /** Returns the redirect to the shards that now accept writes for this shard's keys. */
  redirect(): Moved {
    return createRedirect(this.#prefix, this.#prefixes)
  }

  /** Stores the splits that are new to us. If the store throws, nothing changes. */
  add(prefixes: readonly string[], nowMs: number): void {
    const reported = isRoot(this.#prefix) // A root has no parent to report to.
    const newSplits = prefixes
      .filter((prefix) => prefix.startsWith(this.#prefix) && !this.#prefixes.has(prefix))
      .map((prefix) => ({ prefix, atMs: nowMs, reported }))
    if (newSplits.length === 0) {
      return
    }

    this.#store.atomically(() => {
      for (const split of newSplits) {
        this.#store.putSplit(split)
      }

      this.#state.save()
    })

    for (const split of newSplits) {
      this.#remember(split)
    }
  }

  /** Records the parent's confirmation. If the store throws, a restart repeats the report. */
  markReported(prefixes: readonly string[]): void {
    this.notifier.recordConfirmation(prefixes)

    this.#store.atomically(() => {
      for (const split of this.#store.splits()) {
        if (prefixes.includes(split.prefix)) {
          this.#store.putSplit({ ...split, reported: true })
        }
      }
    })
  }

  #remember({ prefix, atMs, reported }: Split): void {
    this.#prefixes.add(prefix)

    if (prefix === this.#prefix) {
      this.#splitAtMs = atMs
    }

    if (!reported && !isRoot(this.#prefix)) {
      this.notifier.add(prefix)
    }
  }
}

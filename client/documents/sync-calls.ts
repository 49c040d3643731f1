// Decides when the calls of a document's `sync()` resolve. Each call waits for two things:
//
// 1. Our edits are in the edge's log. These are the edits that were *pending* (not yet seen in that
//    log) at the time of the call.
// 2. We have everything that the edge had at that time. One round trip proves this, because the
//    edge sends its log before it answers a later request. Any request will do.

import { orAborted } from '../../protocol/core/base/promises.ts'
import { Coverage } from './coverage.ts'
import type { LogConnection } from './log-connection.ts'
import type { StoredCopy } from './stored-copy.ts'

interface SyncCall {
  /** The edits that the call waits for. A `Coverage` is a set of the ids of Yjs edits. */
  readonly editIds: Coverage
  /** True once the edge has answered a request that we sent after the call. */
  hasRoundTrip: boolean
  resolve(): void
}

export class SyncCalls {
  readonly #storedCopy: StoredCopy
  readonly #calls = new Set<SyncCall>()

  constructor(storedCopy: StoredCopy) {
    this.#storedCopy = storedCopy
  }

  /** True if a call waits for edits that are not in the log yet. */
  get isWaitingForEdits(): boolean {
    return [...this.#calls].some((call) => !this.#areEditsLogged(call))
  }

  /** Adds a call, and resolves when it is finished. */
  async wait(signal: AbortSignal): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const call = { editIds: new Coverage(), hasRoundTrip: false, resolve }
    this.#addPendingEdits(call)
    this.#calls.add(call)

    try {
      await orAborted(promise, signal)
    } finally {
      this.#calls.delete(call)
    }
  }

  /**
   * Lets another request serve as the round trip of the calls that are waiting now. Call this
   * before sending it, and call the returned function once the edge has answered.
   */
  beginRoundTrip(): () => void {
    const earlierCalls = [...this.#calls]

    return () => {
      for (const call of earlierCalls) {
        call.hasRoundTrip = true
      }
    }
  }

  /** Call this when the log may have lost edits, so that all calls wait for those too. */
  alsoWaitForPendingEdits(): void {
    for (const call of this.#calls) {
      this.#addPendingEdits(call)
    }
  }

  /**
   * Resolves the calls whose edits are in the log, after a round trip if one of them needs it.
   * Call it whenever the log has been read to its end.
   */
  async confirmAndResolve(connection: LogConnection): Promise<void> {
    const calls = [...this.#calls].filter((call) => this.#areEditsLogged(call))
    if (calls.some(({ hasRoundTrip }) => !hasRoundTrip)) {
      await connection.roundTrip()
    }

    for (const call of calls) {
      call.hasRoundTrip = true
    }

    // What the edge sent before its answer has arrived, but may still be waiting to be decrypted.
    // We are then called again once that is done.
    if (!connection.pages.isReadUpToLastResponse) {
      return
    }

    for (const call of calls) {
      call.resolve()
    }
  }

  #addPendingEdits({ editIds }: SyncCall): void {
    for (const { coverage } of this.#storedCopy.pending.values()) {
      editIds.add(coverage)
    }
  }

  #areEditsLogged({ editIds }: SyncCall): boolean {
    const storedCopy = this.#storedCopy

    // Searching the log is expensive, and needless if nothing is pending. The exception is a copy
    // that a deletion or a discard has frozen, because that drops its pending edits unsent.
    const isEverythingLogged = storedCopy.pending.size === 0 && !storedCopy.isFrozen
    return isEverythingLogged || storedCopy.coverage.contains(editIds)
  }
}

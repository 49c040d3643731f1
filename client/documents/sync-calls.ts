// The calls of a document's `sync()` that have not resolved yet. A call promises two things:
//
// - The edits that were *pending* (not yet seen in the edge's log) at the time are in that log.
// - This client has everything that the edge had at the time. That is so once the edge has answered
//   a request that we sent after the call, and we have read all that arrived before the answer.
//
// A *coverage* is a set of Yjs edits, described by their ids.

import { Coverage } from './coverage.ts'
import type { DeviceLog } from './device-log.ts'
import type { LogConnection } from './log-connection.ts'

export interface SyncCall {
  /** The edits that were pending at the time of the call, and those that the log has lost since. */
  readonly edits: Coverage
  /** True once the edge has answered a request that we sent after the call. */
  isAnswered: boolean
  /** Resolves the caller's promise. The caller then deletes the call. */
  resolve(): void
}

export class SyncCalls {
  readonly #device: DeviceLog
  readonly #calls = new Set<SyncCall>()

  constructor(device: DeviceLog) {
    this.#device = device
  }

  /** Adds a call that waits for the edits that are pending now. It stays until it is deleted. */
  add(resolve: () => void): SyncCall {
    const call = { edits: new Coverage(), isAnswered: false, resolve }
    this.#includePendingEdits(call)
    this.#calls.add(call)

    return call
  }

  delete(call: SyncCall): void {
    this.#calls.delete(call)
  }

  /**
   * Call this before sending a request, and call the returned function once the edge has answered
   * it. That saves the calls that are waiting now a round trip of their own.
   */
  beginRequest(): () => void {
    const earlierCalls = [...this.#calls]

    return () => {
      for (const call of earlierCalls) {
        call.isAnswered = true
      }
    }
  }

  /** True if a call waits for edits that are not in the log yet. */
  get isWaitingForEdits(): boolean {
    return [...this.#calls].some((call) => !this.#isLogged(call))
  }

  /** Call this when the log may have lost edits, so that all calls wait for those too. */
  includePendingEdits(): void {
    for (const call of this.#calls) {
      this.#includePendingEdits(call)
    }
  }

  /**
   * Resolves the calls whose edits are in the log, after a round trip to the edge (a *barrier*) if
   * one of them still needs an answer. While log pages that arrived before the answer are unread,
   * the calls keep waiting. This method runs again once those pages have been read.
   */
  async resolveFinished(connection: LogConnection): Promise<void> {
    const calls = [...this.#calls].filter((call) => this.#isLogged(call))
    if (calls.some(({ isAnswered }) => !isAnswered)) {
      await connection.barrier()
    }

    for (const call of calls) {
      call.isAnswered = true
      if (connection.hasReadEarlierPages) {
        call.resolve()
      }
    }
  }

  #includePendingEdits({ edits }: SyncCall): void {
    for (const { coverage } of this.#device.pending.values()) {
      edits.add(coverage)
    }
  }

  #isLogged({ edits }: SyncCall): boolean {
    const device = this.#device

    // Computing the log's coverage is expensive, so we skip it when nothing is pending. A *frozen*
    // log is the exception: a deletion or a discard has dropped its pending edits unsent.
    const isEverythingLogged = device.pending.size === 0 && !device.isFrozen
    return isEverythingLogged || device.coverage.contains(edits)
  }
}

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

  list(): SyncCall[] {
    return [...this.#calls]
  }

  /** True if a call waits for edits that are not in the log yet. */
  get isWaitingForEdits(): boolean {
    return this.list().some((call) => !this.#isLogged(call))
  }

  /** Call this when the log may have lost edits, so that all calls wait for those too. */
  includePendingEdits(): void {
    for (const call of this.#calls) {
      this.#includePendingEdits(call)
    }
  }

  /**
   * Resolves the calls whose edits are in the log. If one of them has had no answer yet, this first
   * sends a request for the sake of its answer. If there is still something to read before that
   * answer, the calls stay, and reading it leads here again.
   */
  async resolveFinished(connection: LogConnection): Promise<void> {
    const calls = this.list().filter((call) => this.#isLogged(call))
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

    // Computing the log's coverage is expensive, so we skip it when nothing is pending. That proves
    // nothing if the log is *frozen*: after a deletion or a discard, it drops its pending updates.
    const isEverythingLogged = device.pending.size === 0 && !device.isFrozen
    return isEverythingLogged || device.coverage.contains(edits)
  }
}

// Decides when the calls of a document's `sync()` resolve. Each call waits for two things:
//
// 1. Our edits are in the edge's log. These are the edits that were *pending* (not yet seen in that
//    log) at the time of the call.
// 2. We have everything that the edge had at that time. One round trip proves this, because the
//    edge sends its log before it answers a later request. Any request will do.

import { orAborted } from '../../protocol/core/base/promises.ts'
import { Coverage } from './coverage.ts'
import type { DeviceLog } from './device-log.ts'
import type { LogConnection } from './log-connection.ts'

interface SyncCall {
  /** The ids of the edits that the call waits for. */
  readonly edits: Coverage
  /** True once the edge has answered a request that we sent after the call. */
  hasRoundTrip: boolean
  resolve(): void
}

export class SyncCalls {
  readonly #device: DeviceLog
  readonly #calls = new Set<SyncCall>()

  constructor(device: DeviceLog) {
    this.#device = device
  }

  /** True if a call waits for edits that are not in the log yet. */
  get isWaitingForEdits(): boolean {
    return [...this.#calls].some((call) => !this.#areEditsLogged(call))
  }

  /** Adds a call, and resolves when it is finished. */
  async wait(signal: AbortSignal): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const call = { edits: new Coverage(), hasRoundTrip: false, resolve }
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
  includePendingEdits(): void {
    for (const call of this.#calls) {
      this.#addPendingEdits(call)
    }
  }

  /** Resolves the calls that are finished. Call it whenever the log has been read to its end. */
  async resolveFinished(connection: LogConnection): Promise<void> {
    const calls = [...this.#calls].filter((call) => this.#areEditsLogged(call))
    if (calls.some(({ hasRoundTrip }) => !hasRoundTrip)) {
      await connection.roundTrip()
    }

    for (const call of calls) {
      call.hasRoundTrip = true

      // What the edge sent before its answer has arrived, but may still be waiting to be read.
      if (connection.hasReadEarlierPages) {
        call.resolve()
      }
    }
  }

  #addPendingEdits({ edits }: SyncCall): void {
    for (const { coverage } of this.#device.pending.values()) {
      edits.add(coverage)
    }
  }

  #areEditsLogged({ edits }: SyncCall): boolean {
    const device = this.#device

    // Searching the log is expensive, so we skip that if nothing is pending. But deleting or
    // discarding a document freezes its stored copy, which drops the pending edits unsent.
    const isEverythingLogged = device.pending.size === 0 && !device.isFrozen
    return isEverythingLogged || device.coverage.contains(edits)
  }
}

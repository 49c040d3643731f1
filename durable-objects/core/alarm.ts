// Manages a Durable Object's alarm. Setting an alarm writes a billed row, so we set it only when no
// earlier alarm is pending. Objects must tolerate an alarm that fires early.
//
// A quota can refuse that write. This must not fail a request whose data is already stored, so we
// only log it, and objects ask for their alarm again whenever they are used.

import { logFailure } from './log-failure.ts'

export class Alarm {
  readonly #storage: DurableObjectStorage
  /** The time of the pending alarm. It is infinite if there is none. */
  #atMs = Number.POSITIVE_INFINITY

  /**
   * Set `mayBePending` to true if the object may have set an alarm before it hibernated. All
   * events then wait until that alarm has been read.
   */
  constructor(ctx: DurableObjectState, { mayBePending }: { readonly mayBePending: boolean }) {
    this.#storage = ctx.storage

    if (!mayBePending) {
      return
    }

    ctx.blockConcurrencyWhile(async () => {
      this.#atMs = (await ctx.storage.getAlarm()) ?? Number.POSITIVE_INFINITY
    })
  }

  /** True if the pending alarm fires by this time, so that `noLaterThan` would write nothing. */
  firesBy(atMs: number): boolean {
    return this.#atMs <= atMs
  }

  /** Makes sure that the alarm fires by this time. Does nothing if the time is undefined. */
  noLaterThan(atMs: number | undefined): void {
    if (atMs === undefined || atMs >= this.#atMs) {
      return
    }

    // There is no need to await this call, because the alarm is committed atomically with the
    // event's other writes.
    void this.#set(atMs)
  }

  async #set(atMs: number): Promise<void> {
    const pendingAtMs = this.#atMs
    this.#atMs = atMs

    try {
      await this.#storage.setAlarm(atMs)
    } catch (error) {
      // Several refusals can arrive together, and the first knows which alarm is really pending.
      this.#atMs = Math.max(this.#atMs, pendingAtMs)
      logFailure('an alarm could not be set', error)
    }
  }

  /** Call this at the start of the object's `alarm()` handler. */
  onFired(): void {
    this.forget()
  }

  /** Call this after deleting all storage, which deletes the pending alarm too. */
  forget(): void {
    this.#atMs = Number.POSITIVE_INFINITY
  }
}

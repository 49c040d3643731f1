// A socket can die without closing, and its client would then stay in the document's list of peers.
// The edge hibernates, so it looks for dead sockets only when a client asks it to *sweep* them.

import type { Alarm } from '../core/index.ts'
import type { Time } from '../core/internals.ts'

/** The average interval at which some client of a document asks for a sweep. */
const SWEEP_INTERVAL_MS = 15_000

interface Options {
  readonly time: Time
  random(): number
  /** Returns how many other clients are connected to the document. */
  countOtherClients(): number
  requestSweep(): void
}

export class SocketSweeper {
  readonly #options: Options
  #alarm: Alarm | undefined
  #isClosed = false

  constructor(options: Options) {
    this.#options = options
  }

  /** Requests sweeps from now on, for as long as other clients are connected. */
  restart(): void {
    const { time, random, countOtherClients, requestSweep } = this.#options
    const otherClientCount = countOtherClients()
    this.#alarm?.cancel()

    if (otherClientCount === 0 || this.#isClosed) {
      return
    }

    // Every client does this, so the delay grows with their number to keep the total rate constant.
    const delayMs = SWEEP_INTERVAL_MS * otherClientCount * (0.5 + random())
    this.#alarm = time.setAlarm(time.nowMs() + delayMs, () => {
      requestSweep()
      this.restart()
    })
  }

  close(): void {
    this.#isClosed = true
    this.#alarm?.cancel()
  }
}

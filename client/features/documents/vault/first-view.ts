// What the user is waiting to see when a vault first connects. If there is anything, the vault's
// socket opens before those of background work, and the feeds' first reads go with its handshake.

import { type BaseWaypost, holdBackgroundSockets, startAfterVisible } from '../../../host/index.ts'

export class FirstView {
  readonly #waypost: BaseWaypost
  readonly #opening = Promise.withResolvers<void>()
  /** Undefined once the socket has taken them. */
  #reads: Uint8Array[] | undefined = []
  #isVisible = false
  #start: (() => void) | undefined

  /** Background work needs no `closed`, because it shows nothing. */
  constructor(waypost: BaseWaypost, closed?: AbortSignal) {
    this.#waypost = waypost
    closed?.addEventListener('abort', () => this.#opening.resolve())
  }

  /** Says that the user is waiting for the vault, and perhaps for the answer to a `readFeed`. */
  show(read?: Uint8Array): void {
    if (read !== undefined) {
      this.#reads?.push(read)
    }

    this.#isVisible = true
    holdBackgroundSockets(this.#waypost, this.#opening.promise)
    this.#start?.()
  }

  /** Calls `start` when it is the socket's turn. It may be called again afterwards. */
  startInTurn(start: () => void): void {
    if (this.#isVisible) {
      start()
    } else {
      this.#start = start
      startAfterVisible(this.#waypost, start)
    }
  }

  /** Call this when the socket is about to open. Only its first attempt gets any reads. */
  takeReads(): Uint8Array[] {
    const reads = this.#reads ?? []
    this.#reads = undefined
    this.#opening.resolve()

    return reads
  }
}

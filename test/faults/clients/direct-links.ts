// Injects faults into the direct links of one process or page. Peers find each other's addresses by
// themselves, so no proxy can sit between them. Instead, the host routes its TCP sockets and data
// channels through this gate, so the client itself needs no changes.

/**
 * - `stalled`: nothing passes in either direction, and everything arrives late when the gate opens.
 * - `cut`: open connections close, and new ones carry nothing.
 */
export type DirectLinkState = 'open' | 'stalled' | 'cut'

export class DirectLinkGate {
  #state: DirectLinkState = 'open'
  readonly #held: (() => void)[] = []
  readonly #closers = new Set<() => void>()

  set(state: DirectLinkState): void {
    this.#state = state

    if (state === 'open') {
      for (const action of this.#held.splice(0)) {
        action()
      }
    }

    if (state !== 'cut') {
      return
    }

    for (const close of this.#closers) {
      close()
    }

    this.#closers.clear()
  }

  /**
   * Sends or delivers data now, or when the gate opens. The action must do nothing if its
   * connection has closed in the meantime.
   */
  pass(action: () => void): void {
    if (this.#state === 'open') {
      action()
    } else {
      this.#held.push(action)
    }
  }

  /** Registers a connection to be closed the next time that links are cut. */
  onCut(close: () => void): void {
    this.#closers.add(close)
  }
}

export const directLinks = new DirectLinkGate()

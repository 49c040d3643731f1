// Lets a relay object (a Durable Object that distributes a topic) notice that it has crashed, and
// so may have lost messages. While a crash could lose any, the object is *active*, and stores a row
// that says so. Hibernation keeps an object's sockets, and a crash closes them. An object that
// starts with such a row but without sockets must therefore have crashed.

interface Workload {
  readonly hasSubscribers: boolean
  /** True if we still have to tell another object about an earlier loss. */
  readonly hasLossNotices: boolean
  /** True if messages are queued, or are on their way to another object. */
  readonly isForwarding: boolean
}

export class CrashDetector {
  /** `suspected` means that the object started active but without sockets, and has had no input. */
  #state: 'inactive' | 'active' | 'suspected' = 'inactive'

  constructor({ wasActive, hasSockets }: { wasActive: boolean; hasSockets: boolean }) {
    if (wasActive) {
      this.#state = hasSockets ? 'active' : 'suspected'
    }
  }

  get isActive(): boolean {
    return this.#state !== 'inactive'
  }

  /** Call this before each input. Returns true, once, if the object has crashed. */
  detectCrash({ isSocketClosing }: { isSocketClosing: boolean }): boolean {
    if (this.#state !== 'suspected') {
      return false
    }

    this.#state = 'active'

    // If the closing of a socket has woken the object, it still had one, and was only hibernating.
    return !isSocketClosing
  }

  /**
   * An object without subscribers need not be active, because its caller notices a crash and tries
   * again. Once the caller has used that one retry, the object must detect a crash itself.
   */
  onRetriedCall(): void {
    this.#state = 'active'
  }

  /** Call this after each input. An active object stays so until it has finished forwarding. */
  update({ hasSubscribers, hasLossNotices, isForwarding }: Workload): void {
    const isActive = hasSubscribers || hasLossNotices || (this.isActive && isForwarding)
    this.#state = isActive ? 'active' : 'inactive'
  }
}

// Lets a relay object (a Durable Object that distributes a topic) notice that it has crashed, and
// so may have lost messages. While a crash could lose any, the object is *active*, and stores a row
// that says so. Hibernation keeps an object's sockets, and a crash closes them. An object that
// starts with such a row but without sockets has therefore crashed, unless it was woken by the
// closing of its last socket.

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
   * Another object has timed out while passing us messages, and has sent them again. It retries
   * only once, so from now on we must notice for ourselves if a crash loses them.
   */
  onRetriedCall(): void {
    this.#state = 'active'
  }

  /** Call this after each input. */
  update({ hasSubscribers, hasLossNotices, isForwarding }: Workload): void {
    // Forwarding alone does not make us active: if we crash, the object that passed us the messages
    // sees its call fail, and retries. But once active, we stay so until the forwarding is done.
    const isFinishingForwarding = this.isActive && isForwarding

    const isActive = hasSubscribers || hasLossNotices || isFinishingForwarding
    this.#state = isActive ? 'active' : 'inactive'
  }
}

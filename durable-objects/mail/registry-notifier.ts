// Notifies the registry once when the mailbox has changed, and again after the registry has read
// its statistics. A lost notice is repeated with the next change.

import { registryObjectName, registryOf } from '../../protocol/core/registries.ts'
import type { MailboxPlace } from '../../protocol/mail/mailbox/object-name.ts'

export interface Registry {
  changed(mailbox: Uint8Array): Promise<void>
  deleted(mailbox: Uint8Array): Promise<void>
}

export interface RegistryNamespace {
  getByName(name: string): Registry
}

export class RegistryNotifier {
  readonly #registry: () => Registry
  readonly #mailbox: Uint8Array
  #askedAt = 0
  #isNotified = false

  constructor(registries: RegistryNamespace, { network, id }: MailboxPlace) {
    // Each call takes a new stub, because a stub stays broken after a failure.
    this.#registry = () => registries.getByName(registryObjectName(network, registryOf(id)))
    this.#mailbox = id
  }

  /** Call this after each event, with the number of changes since the object started. */
  noted(events: number): void {
    if (events !== this.#askedAt) this.say()
  }

  /** The mailbox is new, so the registry must learn of it. */
  say(): void {
    if (this.#isNotified) return
    this.#isNotified = true
    void this.#registry()
      .changed(this.#mailbox)
      .catch(() => {
        this.#isNotified = false
      })
  }

  unregister(): Promise<void> {
    this.asked(0)
    return this.#registry().deleted(this.#mailbox)
  }

  /** The registry gets the statistics now, with this many changes. */
  asked(events: number): void {
    this.#askedAt = events
    this.#isNotified = false
  }
}

// Restores what this device has stored in its mailbox at one edge, apart from the prekeys: the
// *access key*, which lets our contacts write there without a proof of work, and our settings.
// prekeys.ts calls this before each upload, with what it has learned about the mailbox.

import type { OwnMailboxApi } from './own-mailbox-api.ts'

/** We judge the mailbox by our signed prekey: it has the newest one, an older one, or none. */
export type MailboxCondition = 'current' | 'outdated' | 'empty'

interface RestorerListener {
  /** Called if the mailbox may have lost what this device had stored there. */
  restoreSettings(): Promise<void>
  /** Called if the mailbox is new or was emptied. By then, it has our access key again. */
  onEmptied(): void
}

export class MailboxRestorer {
  readonly #api: OwnMailboxApi
  readonly #accessKey: Uint8Array
  readonly #listener: RestorerListener
  /** True at the start, because someone with stolen credentials may have replaced the key. */
  #isAccessKeyDue = true
  /** Keeps the retries of a failed upload from reporting the same empty mailbox again. */
  #isEmptyReported = false

  constructor(api: OwnMailboxApi, accessKey: Uint8Array, listener: RestorerListener) {
    this.#api = api
    this.#accessKey = accessKey
    this.#listener = listener
  }

  /** Asks for another upload of the access key. The key never changes, so one in flight counts. */
  markAccessKeyDue(): void {
    this.#isAccessKeyDue = true
  }

  /** Call this when the mailbox has prekeys again, so that a later loss is reported too. */
  markRestocked(): void {
    this.#isEmptyReported = false
  }

  async restore(condition: MailboxCondition): Promise<void> {
    const mayHaveLostData = condition !== 'current'

    if (mayHaveLostData || this.#isAccessKeyDue) {
      await this.#api.setAccessKey(this.#accessKey)
      this.#isAccessKeyDue = false
    }

    if (condition === 'empty' && !this.#isEmptyReported) {
      this.#isEmptyReported = true
      this.#listener.onEmptied()
    }

    if (mayHaveLostData) {
      await this.#listener.restoreSettings()
    }
  }
}

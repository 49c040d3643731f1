// Stores this device's pins, and keeps them in sync between its tabs. `PinTable`
// (protocol/features/users/pins.ts) decides how pins change: its `propose…` methods return the new
// pin without applying it. This class stores and applies it.
//
// Each pin is stored as one numbered row, and a changed pin moves to a new, higher number. A tab
// therefore catches up by reading the rows after the last one that it knows. It does so under a
// lock before each write. Otherwise it could overwrite the pin of a user whom another tab has just
// verified.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { UserRecord } from '../../../protocol/features/users/directory.ts'
import { hasPendingKey, type Pin, PinTable } from '../../../protocol/features/users/pins.ts'
import {
  type FeatureHost,
  getAccount,
  Listeners,
  openTabChannel,
  parseRecipient,
  type To,
  withLock,
} from '../../host/index.ts'

const FOLDER = 'pins/'

export function keyChangedError(userId: string): WaypostError {
  return new WaypostError('key-changed', `the key of the user '${userId}' has changed`, {
    hint: 'Show the safety number from `findUser()`, and pass it to `verifyUser()` or `acceptKey()`.',
  })
}

export class Pins {
  readonly table: PinTable
  /** `change` is emitted when pins were added or changed, by this tab or by another. */
  readonly events = new Listeners<{ change(): void }>('pins', ['change'])
  readonly #host: FeatureHost
  readonly #queue = new SerialQueue()
  /** The storage key of each user's pin. */
  readonly #rowKeyByUser = new Map<string, string>()
  /** The rows of evicted pins, which the next commit deletes. */
  readonly #obsoleteRowKeys = new Set<string>()
  /** The number of the newest row that this tab has read or written. */
  #lastRowNumber = 0
  #otherTabs: BroadcastChannel | undefined

  constructor(host: FeatureHost) {
    this.#host = host
    this.table = new PinTable(host.self.id)
  }

  /** Reads the stored pins, and from then on follows the changes that other tabs make. */
  async open(): Promise<void> {
    this.#host.signal.throwIfAborted()
    this.#watchOtherWriters()

    await this.#queue.run(() => this.#readNewRows())
  }

  /** In Node, other processes share the storage. In a browser, other tabs do. */
  #watchOtherWriters(): void {
    const { storage, signal, self } = this.#host

    if (storage.processes !== undefined) {
      const stopWatching = storage.processes.watch(() => void this.refresh())
      signal.addEventListener('abort', stopWatching)
      return
    }

    const channel = openTabChannel(`waypost pins ${self.id} ${self.network}`)
    if (channel === undefined) {
      return
    }

    channel.onmessage = () => void this.refresh()
    this.#otherTabs = channel

    signal.addEventListener('abort', () => {
      channel.close()
      this.#otherTabs = undefined
    })
  }

  /** Catches up with the other tabs. If the storage fails, the pins in memory still apply. */
  async refresh(): Promise<void> {
    await this.#queue
      .run(() => this.#readNewRows())
      .catch(this.#host.report.failure('reading pins'))
  }

  setOwnUser(user: Omit<UserRecord, 'id'>): void {
    this.table.setOwnUser(user)
    this.#onPinsChanged()
  }

  /** Returns a `key-changed` error if the recipient's user has a new key that awaits approval. */
  findRefusal(to: To): WaypostError | undefined {
    const { id, userId } = parseRecipient(to) // A recipient always has one of the two.
    const pin = id === undefined ? this.table.get(userId as string) : this.table.findByKey(id)

    if (pin === undefined || !hasPendingKey(pin)) {
      return undefined
    }

    return keyChangedError(pin.userId)
  }

  /**
   * Updates the user's pin from an answer of the edge's user directory. If the storage fails, the
   * change applies to this tab alone.
   */
  async observe(record: UserRecord): Promise<void> {
    // The result depends on the pins that we know, so it is computed anew after each wait.
    const computePin = () => this.table.proposeFromDirectory(record)

    // Most answers change nothing, and need no lock.
    if (computePin() === undefined) {
      return
    }

    try {
      await this.#updateUnderLock(computePin)
    } catch (problem) {
      this.#host.report.failure('storing a pin')(problem)

      const pin = computePin()
      if (pin !== undefined) {
        this.#setInTable(pin)
        this.#onPinsChanged()
      }
    }
  }

  /** Trusts this key. Rejects if the user has a newer one, or if that cannot be stored. */
  async approve(
    userId: string,
    keyId: PeerId,
    trust: { readonly isVerified: boolean },
  ): Promise<void> {
    await this.#updateUnderLock(() => {
      const pin = trust.isVerified
        ? this.table.proposeVerification(userId, keyId)
        : this.table.proposeAcceptance(userId, keyId)
      if (pin === undefined) {
        throw keyChangedError(userId)
      }

      return pin
    })
  }

  /** Catches up with the other tabs, and then stores the pin that `computePin` returns, if any. */
  #updateUnderLock(computePin: () => Pin | undefined): Promise<void> {
    return this.#queue.run(() =>
      withLock(this.#host.storage, 'pins', async () => {
        await this.#readNewRows()
        const pin = computePin()
        if (pin !== undefined) {
          await this.#store(pin)
        }
      }),
    )
  }

  async #store(pin: Pin): Promise<void> {
    const rowKey = FOLDER + (this.#lastRowNumber + 1)
    const changes = new Map<string, Uint8Array | undefined>([[rowKey, utf8(JSON.stringify(pin))]])

    for (const obsolete of [this.#rowKeyByUser.get(pin.userId), ...this.#obsoleteRowKeys]) {
      if (obsolete !== undefined) {
        changes.set(obsolete, undefined)
      }
    }

    await this.#host.storage.commit(changes)
    this.#obsoleteRowKeys.clear()
    this.#setFromRow(rowKey, pin)
    this.#onPinsChanged()
    this.#otherTabs?.postMessage('changed')
  }

  async #readNewRows(): Promise<void> {
    // The storage sorts numbered keys numerically, so 'pins/10' comes after 'pins/9'.
    const rows = await this.#host.storage.list(FOLDER, { after: FOLDER + this.#lastRowNumber })
    for (const [rowKey, bytes] of rows) {
      this.#setFromRow(rowKey, JSON.parse(new TextDecoder().decode(bytes)))
    }

    if (rows.length > 0) {
      this.#onPinsChanged()
    }
  }

  #setFromRow(rowKey: string, pin: Pin): void {
    this.#lastRowNumber = Number(rowKey.slice(FOLDER.length))
    this.#rowKeyByUser.set(pin.userId, rowKey)
    this.#setInTable(pin)
  }

  #setInTable(pin: Pin): void {
    const { keyChange, evicted } = this.table.set(pin)
    if (keyChange !== undefined) {
      getAccount(this.#host).emitKeyChange(keyChange)
    }

    if (evicted === undefined) {
      return
    }

    const evictedRowKey = this.#rowKeyByUser.get(evicted)
    if (evictedRowKey !== undefined) {
      this.#rowKeyByUser.delete(evicted)
      this.#obsoleteRowKeys.add(evictedRowKey)
    }
  }

  #onPinsChanged(): void {
    // The pins decide whether the members of our rooms are the users that they claim to be.
    getAccount(this.#host).verifyAllMembers()
    this.events.emit('change')
  }
}

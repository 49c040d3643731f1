// Stores an identity's devices in its first mailbox. protocol/mail/mailbox/device-roster.ts has the
// rules.
//
// Each removed device has a small row of its own, which is only ever read by its key. In a bounded
// list, later removals would push a device out, and so let it back in.

import { NEVER } from '../../protocol/core/base/units.ts'
import {
  type Admission,
  admitDevice,
  type DeviceRemoval,
  type DeviceRequest,
  type DeviceRoster,
  EMPTY_ROSTER,
  removableDevices,
  removeDevice,
  unclearedExcept,
} from '../../protocol/mail/mailbox/device-roster.ts'

const ROSTER_KEY = 'roster'
const REMOVED_PREFIX = 'removed/'

interface Tombstone {
  /** Like a user's entry in the directory, a removal by that user never expires. */
  readonly outlivesMailbox: boolean
  /** The login that the removal has ended. A later one lets the device come back. */
  readonly loggedInAtMs?: number | undefined
}

export class DeviceRegistry {
  readonly #kv: DurableObjectStorage['kv']

  constructor(storage: DurableObjectStorage) {
    this.#kv = storage.kv
  }

  get roster(): DeviceRoster {
    return this.#kv.get<DeviceRoster>(ROSTER_KEY) ?? EMPTY_ROSTER
  }

  /** Returns what `admit` would do, without writing anything. */
  preview(request: DeviceRequest): Admission & { readonly needsWrite: boolean } {
    const tombstone = this.#kv.get<Tombstone>(REMOVED_PREFIX + request.id)
    const hasNewLogin = (request.loggedInAtMs ?? 0) > (tombstone?.loggedInAtMs ?? NEVER)
    if (tombstone !== undefined && !hasNewLogin) {
      return { kind: 'refused', reason: 'device-removed', needsWrite: false }
    }

    const { roster } = this
    const admission = admitDevice(roster, request, Date.now())
    return { ...admission, needsWrite: admission.kind !== 'refused' && admission.roster !== roster }
  }

  admit(request: DeviceRequest): Admission {
    const admission = this.preview(request)
    if (admission.kind !== 'refused' && admission.needsWrite) {
      this.#kv.put(ROSTER_KEY, admission.roster)
      this.#kv.delete(REMOVED_PREFIX + request.id)
    }

    return admission
  }

  /** Makes an identity that has never had a device look like one whose devices have signed out. */
  markSignedOut(): void {
    const { roster } = this
    if (roster.devices.length === 0) {
      this.#kv.put(ROSTER_KEY, { ...roster, removedAtMs: 0 })
    }
  }

  markCleared(id: string): void {
    const { roster } = this
    this.#kv.put(ROSTER_KEY, { ...roster, unclearedIds: unclearedExcept(roster, id) })
  }

  /** Returns the slot that the device had, or -1 if it had none. */
  remove(removal: DeviceRemoval): number {
    const { id, isUser, isSelf } = removal
    const key = REMOVED_PREFIX + id
    if (!this.#kv.get<Tombstone>(key)?.outlivesMailbox) {
      const devices = removableDevices(this.roster)
      const loggedInAtMs = devices.find((device) => device.id === id)?.loggedInAtMs
      this.#kv.put<Tombstone>(key, { outlivesMailbox: isUser && !isSelf, loggedInAtMs })
    }

    const roster = removeDevice(this.roster, removal, Date.now())
    this.#kv.put(ROSTER_KEY, roster)
    return roster.devices.findIndex((device) => device.id === id)
  }

  /** Runs `erase`, which deletes all storage, and then restores the removals that must last. */
  async preserveRemovals(erase: () => Promise<void>): Promise<void> {
    const tombstones = [...this.#kv.list<Tombstone>({ prefix: REMOVED_PREFIX })]

    await erase()

    for (const [key, tombstone] of tombstones) {
      if (tombstone.outlivesMailbox) {
        this.#kv.put(key, tombstone)
      }
    }
  }
}

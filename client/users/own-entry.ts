// Keeps what the edge's user directory has told this device about itself: the *entry* that says
// which user our identity belongs to, and whether the device has been removed. Both are stored, so
// that the client can start offline.
//
// The *pins* are the keys that this device has recorded for each user, including its own.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { identityError } from '../../protocol/core/base/identity-errors.ts'
import type { UserEntry } from '../../protocol/users/directory.ts'
import type { FeatureHost } from '../core/index.ts'
import { DEVICE_REMOVED_KEY, getAccount } from '../core/internals.ts'
import type { Pins } from './pins.ts'

const ENROLMENT_KEY = 'enrolment'

export type OwnEntry = Omit<UserEntry, 'tokensFromMs'>

/** The edge's answer when a device enters the directory. It lacks `user` for a guest. */
export interface EnrolmentAnswer {
  readonly user?: OwnEntry
}

export class OwnEntryStore {
  readonly #host: FeatureHost
  readonly #pins: Pins
  #entry: OwnEntry | undefined

  constructor(host: FeatureHost, pins: Pins) {
    this.#host = host
    this.#pins = pins
  }

  get entry(): OwnEntry | undefined {
    return this.#entry
  }

  /** Reads the stored entry and the pins. Rejects if this device has been removed. */
  async load(): Promise<{ readonly hasEnrolledBefore: boolean }> {
    const [isRemoved, stored] = await Promise.all([
      this.#read(DEVICE_REMOVED_KEY),
      this.#read<EnrolmentAnswer>(ENROLMENT_KEY),
      this.#pins.open(),
    ])

    // A removed device can be admitted again by logging in. So the stored removal stops only a
    // client that has no login.
    const { login } = getAccount(this.#host)
    if (login !== undefined) {
      this.#pins.setOwnUser({ userId: login.userId, previousIds: [] })
    } else if (isRemoved) {
      throw identityError('device-removed', 'this device has been removed')
    }

    this.#setEntry(stored?.user)
    return { hasEnrolledBefore: stored !== undefined }
  }

  /** Takes over the entry that an edge has returned. Throws if it names the wrong user. */
  accept(entry: OwnEntry): void {
    this.#checkUserId(entry.userId)

    // `previousIds` lists the identities that the user has replaced. If an edge lists fewer than we
    // know of, its entry is outdated.
    const knownReplacements = this.#entry?.previousIds.length ?? 0
    if (entry.previousIds.length >= knownReplacements) {
      this.#setEntry(entry)
    }
  }

  storeEnrolment(): Promise<void> {
    return this.#write(ENROLMENT_KEY, { user: this.#entry })
  }

  /** Stores that this device has been removed, so that it does not open the user's data again. */
  storeRemoval(): Promise<void> {
    return this.#write(DEVICE_REMOVED_KEY, true)
  }

  /**
   * Throws if the edge names another user than the one that we know we are. If we do not know yet,
   * throws if it names a user whose key we have verified, because a malicious edge could get around
   * that user's pin by claiming that we are that user.
   */
  #checkUserId(userId: string): void {
    const expectedUserId = this.#entry?.userId ?? getAccount(this.#host).login?.userId
    const isVerifiedUser = this.#pins.table.get(userId)?.isVerified === true
    const isConflict = expectedUserId === undefined ? isVerifiedUser : userId !== expectedUserId
    if (isConflict) {
      throw new WaypostError('identity-conflict', `this identity is not that of '${userId}'`, {
        hint: "Name the identity after the user's id, and give each user another secret.",
      })
    }
  }

  #setEntry(entry: OwnEntry | undefined): void {
    this.#entry = entry
    getAccount(this.#host).setUserId(entry?.userId)

    if (entry !== undefined) {
      this.#pins.setOwnUser(entry)
    }
  }

  async #read<Value>(key: string): Promise<Value | undefined> {
    const bytes = await this.#host.storage.get(key)
    return bytes && JSON.parse(new TextDecoder().decode(bytes))
  }

  #write(key: string, value: unknown): Promise<void> {
    return this.#host.storage.commit(new Map([[key, utf8(JSON.stringify(value))]]))
  }
}

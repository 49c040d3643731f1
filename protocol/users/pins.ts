// Remembers which key belongs to which user, so that a device notices if the edge's user directory
// later reports a different key (trust on first use). Every feature that maps a user to a key, or a
// key to a user, asks this table. An answer from the directory counts only once the table has
// accepted it.
//
// A *pin* records the key first seen for a user. A user is *verified* once the application has
// confirmed the key by comparing safety numbers (fingerprints of both users' keys). Here a key is
// named by its peer id.
//
// The table changes in two steps, so that the host can store a pin before it takes effect: a
// `propose…` method computes the pin, and `set` enters it.
//
// Invariants
// 1. The device's own user is pinned to its own key, whatever the directory says.
// 2. A key is pinned for at most one user.
// 3. The key of a verified user changes only by an approval, and its pin is never evicted.
// 4. The directory cannot lead a user back to a key that it has reported as replaced.

import type { PeerId } from '../core/identity/peer-id.ts'
import { PREVIOUS_IDS_MAX, type UserRecord } from './directory.ts'

/**
 * A client reads all pins when it starts. Beyond this number, it forgets the unverified user whom
 * it has not dealt with for longest, and would not notice if that user's key changed.
 */
export const UNVERIFIED_PINS_MAX = 4_096

export interface Pin extends UserRecord {
  readonly isVerified: boolean
  /** Another key that the directory has reported for a verified user. It awaits approval. */
  readonly change?: UserRecord | undefined
}

export interface KeyChange {
  readonly userId: string
  readonly id: PeerId
  readonly previousId: PeerId
  readonly needsApproval: boolean
}

export interface PinOutcome {
  readonly keyChange: KeyChange | undefined
  /** The user whose pin has made room for the new one. */
  readonly evicted: string | undefined
}

/** Returns the last key that the directory has reported, whether or not it has been approved. */
export function newestRecord(pin: Pin): UserRecord {
  return pin.change ?? pin
}

export class PinTable {
  readonly #ownId: PeerId
  #ownPin: Pin | undefined
  readonly #pins = new Map<string, Pin>()
  /** The user of each key that is pinned or awaits approval. */
  readonly #userByKey = new Map<string, string>()
  /** For each unverified user, the `#writeCount` when it was last set. The oldest is first. */
  readonly #unverifiedWrittenAt = new Map<string, number>()
  /** Counts the writes of unverified pins, and so measures their age. */
  #writeCount = 0

  constructor(ownId: PeerId) {
    this.#ownId = ownId
  }

  /** Names the device's own user, which is known once the device has enrolled. */
  setOwnUser({ userId, previousIds }: Omit<UserRecord, 'id'>): void {
    this.#ownPin = { userId, id: this.#ownId, previousIds, isVerified: true }
  }

  get(userId: string): Pin | undefined {
    return userId === this.#ownPin?.userId ? this.#ownPin : this.#pins.get(userId)
  }

  /** Returns the pin that has this key, either as its own or as a change that awaits approval. */
  withKey(id: string): Pin | undefined {
    if (id === this.#ownId) {
      return this.#ownPin
    }

    const userId = this.#userByKey.get(id)
    if (userId === undefined || userId === this.#ownPin?.userId) {
      return undefined
    }

    return this.get(userId)
  }

  /** Returns the user who is pinned to this key. A key that awaits approval has no user yet. */
  findUser(id: string): string | undefined {
    const pin = this.withKey(id)
    return pin?.id === id ? pin.userId : undefined
  }

  /**
   * Returns the user who had this key until the directory reported it as replaced. Mail that was
   * sent with the key before then can still be attributed to that user.
   *
   * For a verified user, only the verified key counts, and only until the application approves its
   * successor. Otherwise the edge could backdate mail from a key of its own, or from a stolen one.
   */
  findFormerUser(id: PeerId): string | undefined {
    const pin = this.withKey(id)
    if (pin !== undefined) {
      const isReportedReplaced = pin.id === id && pin.change?.previousIds.includes(id)
      return isReportedReplaced ? pin.userId : undefined
    }

    // No pin has this key now, so it can only be an earlier key of an unverified user.
    return [...this.#unverifiedWrittenAt.keys()].find((userId) => {
      const former = this.get(userId)
      return former?.isVerified === false && former.previousIds.includes(id)
    })
  }

  /**
   * The pins of verified users whose new key awaits approval. Nothing may be sent to these users.
   */
  get changed(): Pin[] {
    return [...this.#pins.values()].filter(({ change }) => change !== undefined)
  }

  /** Returns the user's former keys, without any that turned out to be somebody else's. */
  listFormerKeys({ userId, previousIds }: UserRecord): PeerId[] {
    return previousIds.filter((id) => !this.#belongsToAnother(id, userId))
  }

  /**
   * Returns true if a peer must be kept out of a room or topic in which the edge calls it `userId`.
   *
   * Clients with a temporary identity are not in the directory, so an unverified user may appear
   * there with any new key. Demanding the pinned key would gain nothing, because the edge can
   * change an unverified pin anyway.
   */
  contradicts(userId: string, id: string): boolean {
    if (this.#belongsToAnother(id, userId)) {
      return true
    }

    const pin = this.get(userId)
    if (pin === undefined || pin.id === id) {
      return false
    }

    return pin.isVerified || pin.previousIds.includes(id as PeerId)
  }

  /** Returns the pin that follows from an answer of the directory, if any must be stored. */
  proposeFromDirectory({ userId, id, previousIds }: UserRecord): Pin | undefined {
    const concernsOwnUser = userId === this.#ownPin?.userId || id === this.#ownId
    if (concernsOwnUser || this.#belongsToAnother(id, userId)) {
      return undefined
    }

    const record = { userId, id, previousIds: previousIds.slice(-PREVIOUS_IDS_MAX) }
    const pin = this.get(userId)
    if (pin === undefined) {
      return { ...record, isVerified: false }
    }

    if (pin.id === id) {
      // The key is unchanged. We store the pin again only if that is needed to keep it from
      // eviction.
      return this.#isHalfwayToEviction(userId) ? pin : undefined
    }

    // An edge that has missed a replacement must not lead us back to a key that may be stolen.
    const newest = newestRecord(pin)
    const isAlreadyReported = newest.id === id
    const isReplacedKey = [...pin.previousIds, ...newest.previousIds].includes(id)
    if (isAlreadyReported || isReplacedKey) {
      return undefined
    }

    // A verified user keeps its key until the application approves the new one.
    return pin.isVerified ? { ...pin, change: record } : { ...record, isVerified: false }
  }

  /**
   * Returns the pin that trusts the key `id`, which must be the user's newest. The only exception
   * is verifying the pinned key again, which dismisses a change that the directory has made up.
   */
  proposeApproval(
    userId: string,
    id: string,
    { isVerified }: Pick<Pin, 'isVerified'>,
  ): Pin | undefined {
    const pin = this.#pins.get(userId)
    if (pin === undefined) {
      return undefined
    }

    const dismissesChange = isVerified && pin.id === id
    const record = dismissesChange ? pin : newestRecord(pin)
    if (record.id !== id) {
      return undefined
    }

    return { userId, id: record.id, previousIds: record.previousIds, isVerified }
  }

  /** Enters a pin that this tab or another has made. */
  set(pin: Pin): PinOutcome {
    const { userId } = pin
    const before = this.#pins.get(userId)
    this.#delete(userId)

    this.#pins.set(userId, pin)
    this.#userByKey.set(pin.id, userId)
    this.#userByKey.set(newestRecord(pin).id, userId)

    if (!pin.isVerified) {
      this.#writeCount += 1
      this.#unverifiedWrittenAt.set(userId, this.#writeCount)
    }

    const evicted = this.#evictIfFull()
    return { keyChange: before && keyChangeBetween(before, pin), evicted }
  }

  /** Forgets the oldest unverified pin if there are too many, and returns its user. */
  #evictIfFull(): string | undefined {
    const [oldest] = this.#unverifiedWrittenAt.keys()
    if (oldest === undefined || this.#unverifiedWrittenAt.size <= UNVERIFIED_PINS_MAX) {
      return undefined
    }

    this.#delete(oldest)
    return oldest
  }

  #delete(userId: string): void {
    const pin = this.#pins.get(userId)
    if (pin !== undefined) {
      this.#userByKey.delete(pin.id)
      this.#userByKey.delete(newestRecord(pin).id)
    }

    this.#pins.delete(userId)
    this.#unverifiedWrittenAt.delete(userId)
  }

  #belongsToAnother(id: string, userId: string): boolean {
    const owner = this.withKey(id)?.userId
    return owner !== undefined && owner !== userId
  }

  /**
   * Pins are evicted in the order in which they were last stored. To save writes, a pin that is in
   * use is not stored again at every use, but only once it is halfway to being evicted.
   */
  #isHalfwayToEviction(userId: string): boolean {
    const writtenAt = this.#unverifiedWrittenAt.get(userId) ?? this.#writeCount
    return this.#writeCount - writtenAt >= UNVERIFIED_PINS_MAX / 2
  }
}

/** Returns the change to report, unless the newest key is one that the earlier pin already had. */
function keyChangeBetween(before: Pin, after: Pin): KeyChange | undefined {
  const previousId = newestRecord(before).id
  const { userId, id } = newestRecord(after)
  const needsApproval = after.change !== undefined
  const isKnown = id === previousId || id === before.id

  return isKnown ? undefined : { userId, id, previousId, needsApproval }
}

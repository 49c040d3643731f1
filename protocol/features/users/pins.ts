// Remembers which key belongs to which user, so that a device notices if the edge's user directory
// later reports a different key (trust on first use). Every feature that maps a user to a key, or a
// key to a user, asks this table. An answer from the directory counts only once the table has
// accepted it.
//
// The table holds only the ids of keys, which are peer ids: `keyId` in a call, and `id` in a
// record.
//
// The table changes in two steps, so that the host can store a pin before it takes effect: a
// `propose…` method computes the pin, and `set` enters it.
//
// Invariants
// 1. The device's own user is pinned to its own key, whatever the directory says.
// 2. A key is pinned for at most one user.
// 3. The key of a verified user changes only by an approval, and its pin is never evicted.
// 4. The directory cannot lead a user back to a key that it has reported as replaced.

import type { PeerId } from '../../core/identity/peer-id.ts'
import type { UserRecord } from './directory.ts'
import { PREVIOUS_IDS_MAX } from './limits.ts'

/**
 * A client reads all pins when it starts. Beyond this number, it forgets the unverified user whom
 * it has not dealt with for longest, and would not notice if that user's key changed.
 */
export const UNVERIFIED_PINS_MAX = 4_096

export interface Pin extends UserRecord {
  readonly isVerified: boolean
  /**
   * The pending key, another one that the directory has reported, and that awaits the
   * application's approval. Only a verified user can have one.
   */
  readonly change?: UserRecord | undefined
}

/** Tells the application that a user has a new key. */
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

export function hasPendingKey(pin: Pin): boolean {
  return pin.change !== undefined
}

export class PinTable {
  readonly #ownId: PeerId
  #ownPin: Pin | undefined
  /**
   * The pins by user id. We may have pinned our own user here before we learned who that is. Such
   * an entry is ignored in favour of `#ownPin`.
   */
  readonly #pins = new Map<string, Pin>()
  /** The user of each pinned or pending key. */
  readonly #userByKey = new Map<PeerId, string>()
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

  /** Returns the pin that has this key, either as its pinned key or as its pending one. */
  findByKey(keyId: PeerId): Pin | undefined {
    if (keyId === this.#ownId) {
      return this.#ownPin
    }

    const userId = this.#userByKey.get(keyId)
    const isHiddenByOwnPin = userId === this.#ownPin?.userId
    return userId === undefined || isHiddenByOwnPin ? undefined : this.#pins.get(userId)
  }

  /** Returns the user who is pinned to this key. A pending key has no user yet. */
  findUser(keyId: PeerId): string | undefined {
    const pin = this.findByKey(keyId)
    return pin?.id === keyId ? pin.userId : undefined
  }

  isPendingKey(keyId: PeerId): boolean {
    return this.findByKey(keyId)?.change?.id === keyId
  }

  /**
   * Returns the user who had this key until the directory reported it as replaced. Mail that was
   * sent with the key before then can still be attributed to that user.
   */
  findOwnerOfReplacedKey(keyId: PeerId): string | undefined {
    const pin = this.findByKey(keyId)

    // A verified user stays pinned to the old key until the application approves its successor.
    // We attribute mail only to that pinned key. If we accepted any key that the edge lists as a
    // former one, it could forge old mail with a key of its own, or with a stolen one.
    if (pin !== undefined) {
      const isReportedReplaced = pin.id === keyId && pin.change?.previousIds.includes(keyId)
      return isReportedReplaced ? pin.userId : undefined
    }

    // An unverified user's pin has moved on to the new key, and lists the earlier ones.
    const unverifiedPins = this.#listPinsOfOtherUsers().filter(({ isVerified }) => !isVerified)
    return unverifiedPins.find(({ previousIds }) => previousIds.includes(keyId))?.userId
  }

  /** Returns the pins that have a pending key. Nothing may be sent to their users. */
  listAwaitingApproval(): Pin[] {
    return [...this.#pins.values()].filter(hasPendingKey)
  }

  /** Returns the user's former keys, without any that turned out to be somebody else's. */
  listFormerKeys({ userId, previousIds }: UserRecord): PeerId[] {
    return previousIds.filter((keyId) => !this.#belongsToAnother(userId, keyId))
  }

  /**
   * Returns true if a peer must be kept out of a room or topic in which the edge calls it `userId`.
   *
   * Clients with a temporary identity are not in the directory, so an unverified user may appear
   * there with any new key. Demanding the pinned key would gain nothing, because the edge can
   * change an unverified pin anyway.
   */
  contradicts(userId: string, keyId: PeerId): boolean {
    if (this.#belongsToAnother(userId, keyId)) {
      return true
    }

    const pin = this.get(userId)
    if (pin === undefined || pin.id === keyId) {
      return false
    }

    return pin.isVerified || pin.previousIds.includes(keyId)
  }

  /** Returns the pin that follows from an answer of the directory, if any must be stored. */
  proposeFromDirectory({ userId, id: keyId, previousIds }: UserRecord): Pin | undefined {
    const concernsOwnUser = userId === this.#ownPin?.userId || keyId === this.#ownId
    if (concernsOwnUser || this.#belongsToAnother(userId, keyId)) {
      return undefined
    }

    const record = { userId, id: keyId, previousIds: previousIds.slice(-PREVIOUS_IDS_MAX) }
    const pin = this.get(userId)
    if (pin === undefined) {
      return { ...record, isVerified: false }
    }

    if (pin.id === keyId) {
      // The key is unchanged. We store the pin again only if that is needed to keep it from
      // eviction.
      return this.#isHalfwayToEviction(userId) ? pin : undefined
    }

    // An edge that has missed a replacement must not lead us back to a key that may be stolen.
    const newest = newestRecord(pin)
    const isAlreadyReported = newest.id === keyId
    const isReplacedKey = [...pin.previousIds, ...newest.previousIds].includes(keyId)
    if (isAlreadyReported || isReplacedKey) {
      return undefined
    }

    // A verified user keeps its key until the application approves the new one.
    return pin.isVerified ? { ...pin, change: record } : { ...record, isVerified: false }
  }

  /**
   * Returns a verified pin for the user's pinned or pending key, or undefined for any other key.
   * If the application confirms the pinned key again, the pending key was false and is discarded.
   */
  proposeVerification(userId: string, keyId: PeerId): Pin | undefined {
    const pin = this.#pins.get(userId)
    const record = pin?.id === keyId ? pin : pin?.change
    if (record?.id !== keyId) {
      return undefined
    }

    return { userId, id: keyId, previousIds: record.previousIds, isVerified: true }
  }

  /**
   * Returns an unverified pin for the user's newest key, even if the user was verified before.
   * Returns undefined for any other key.
   */
  proposeAcceptance(userId: string, keyId: PeerId): Pin | undefined {
    const pin = this.#pins.get(userId)
    const newest = pin && newestRecord(pin)
    if (newest?.id !== keyId) {
      return undefined
    }

    return { userId, id: keyId, previousIds: newest.previousIds, isVerified: false }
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

  #listPinsOfOtherUsers(): Pin[] {
    return [...this.#pins.values()].filter(({ userId }) => userId !== this.#ownPin?.userId)
  }

  #belongsToAnother(userId: string, keyId: PeerId): boolean {
    const owner = this.findByKey(keyId)?.userId
    return owner !== undefined && owner !== userId
  }

  /**
   * Pins are evicted in the order in which they were last stored. To save writes, a pin that is in
   * use is not stored again at every use, but only once it is halfway to being evicted.
   */
  #isHalfwayToEviction(userId: string): boolean {
    const writtenAt = this.#unverifiedWrittenAt.get(userId)
    if (writtenAt === undefined) {
      return false // A verified pin is never evicted.
    }

    return this.#writeCount - writtenAt >= UNVERIFIED_PINS_MAX / 2
  }
}

/** Returns the change to report, unless the newest key is one that the earlier pin already had. */
function keyChangeBetween(before: Pin, after: Pin): KeyChange | undefined {
  const previousId = newestRecord(before).id
  const { userId, id } = newestRecord(after)
  const needsApproval = hasPendingKey(after)
  const isKnown = id === previousId || id === before.id

  return isKnown ? undefined : { userId, id, previousId, needsApproval }
}

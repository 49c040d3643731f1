// Decides which epoch is current, and when we start a new one. An *epoch* is a chain of room keys
// that begins with a fresh random secret. The room needs a new one to shut out *outsiders*: those
// who hold its key but are not in the room.
//
// A new epoch is *due* if we have no key, if the current one nears its deadline, if the room is
// *split* because members use different epochs, or if our caller wants outsiders excluded at once.
// There is no leader, so the members then take turns:
//
// 1. Each member plans its turn, after a delay that depends on its place in the room.
// 2. When its turn comes, it creates an epoch and appends a *record* of it to the room's log.
// 3. The first record wins. The others cancel their turns and fetch its key (announced-key.ts).
//
// A newcomer instead asks for whichever key is current, and a member that is alone needs no record.
//
// Nothing here can make a key acceptable to send under. key-store.ts alone decides that, so a
// hostile record can delay us but cannot expose our messages.

import { NEVER } from '../../base/units.ts'
import { AnnouncedKey } from './announced-key.ts'
import { KeyChain } from './chain.ts'
import type { EpochRecord } from './crypto/frame-cipher.ts'
import { Fetch } from './fetch.ts'
import { type Epoch, type KeyStore, sendDeadlineMs } from './key-store.ts'
import {
  ANNOUNCEMENT_TIMEOUT_MS,
  EPOCH_LEAD_MS,
  EPOCH_SWITCH_MS,
  EPOCH_USE_MS,
  FORMER_HOLDER_MS,
  RECORD_RATE,
  RESPONSE_TIME_MS,
} from './limits.ts'
import type { MemberEntry, MemberTable, ObservedMember } from './members.ts'
import { CURRENT } from './messages.ts'
import { isAfter } from './position.ts'
import type { LogPosition } from './types.ts'

/** When an epoch is urgent, the members' turns follow each other this many times faster. */
const URGENT_SPEEDUP = 4

/**
 * After this many announced keys in a row were missing or useless, a member that is waiting to send
 * starts its own epoch, whatever the others announce.
 */
const FAILED_ANNOUNCEMENTS_MAX = 2

/** Fetching announced keys is rate-limited, unless an epoch is due within this time anyway. */
const EXPECTED_WITHIN_MS = FORMER_HOLDER_MS

/** A room whose members use different epochs must be reunited within this time. */
const SPLIT_GRACE_MS = FORMER_HOLDER_MS

export interface EpochsOptions {
  /** Identifies the room, and binds the keys to it. */
  readonly tag: Uint8Array
  readonly members: MemberTable
  readonly store: KeyStore
  randomSecret(): Uint8Array
}

/** The state of the room key's machine that decisions about epochs depend on. */
export interface EpochContext {
  readonly self: MemberEntry
  /** How far we have read the room's log: the position of its last join or record. */
  readonly seen: LogPosition
  /** Multiplies all waits for other members. It exceeds 1 on an overloaded device. */
  readonly slowdown: number
  /** True if the application wants to send, but we have no key that it may use. */
  readonly needsKey: boolean
  readonly nowMs: number
}

export class Epochs {
  readonly #options: EpochsOptions
  readonly #store: KeyStore
  readonly #announced: AnnouncedKey
  /** How many announced keys in a row were overdue, or were about to expire when they came. */
  #failedAnnouncements = 0
  /** A newcomer's request for whichever key is current. */
  #newcomerFetch: Fetch | undefined
  /** The position of the last record that won. */
  #lastWinningRecordAt: LogPosition | undefined
  /** When we last appended a record. It is reset once one has come back from the log. */
  #recordSentAtMs = Number.NEGATIVE_INFINITY
  /** When it is our turn to start the epoch that is due. */
  #ownTurn: { readonly atMs: number; readonly isUrgent: boolean } | undefined
  /** When we noticed that another member keeps using a different epoch. `NEVER` is infinity. */
  #splitNoticedAtMs = NEVER
  /** Set by `excludeOutsiders`, until no outsider holds the current key. */
  #mustExcludeOutsiders = false
  #wakeAtMs = NEVER
  #adoptedCount = 0

  constructor(options: EpochsOptions) {
    this.#options = options
    this.#store = options.store
    this.#announced = new AnnouncedKey(options.members, () => {
      this.#failedAnnouncements += 1
    })
  }

  /** The number of epochs that have been current. */
  get count(): number {
    return this.#adoptedCount
  }

  get wakeAtMs(): number {
    return this.#wakeAtMs
  }

  get fetches(): Fetch[] {
    return [this.#newcomerFetch, this.#announced.fetch].filter((fetch) => fetch !== undefined)
  }

  /** True while a key is on its way that will probably become current. */
  get isExpectingKey(): boolean {
    return this.#announced.isExpectingKey || this.#newcomerFetch !== undefined
  }

  // ---- events in the room -----------------------------------------------------------------------

  /** We have joined or reconnected. Restarts our fetches, and asks for a key if we have none. */
  onEntered({ self, nowMs }: EpochContext): void {
    this.#announced.restart()

    // Asking only earlier members ensures that no two newcomers wait for each other.
    const shouldAsk = ({ joinedAt }: MemberEntry) => !isAfter(joinedAt, self.joinedAt)
    const hasEarlierMember = this.#options.members.reachable().some(shouldAsk)
    if (this.#store.current === undefined && hasEarlierMember) {
      this.#newcomerFetch = new Fetch(
        { wanted: CURRENT, shouldAsk, position: self.joinedAt },
        nowMs,
      )
    } else {
      this.#newcomerFetch = undefined
    }
  }

  /** Makes an epoch due at once if anybody outside the room holds the current key. */
  excludeOutsiders(): void {
    this.#mustExcludeOutsiders = true
  }

  /**
   * Notes that we have sent or received a frame under one of an epoch's keys. The first use starts
   * the epoch's time limit.
   */
  markUsed(epoch: Epoch, slowdown: number, nowMs: number): void {
    if (epoch.firstUsedAtMs === NEVER) {
      epoch.firstUsedAtMs = nowMs
      this.#wakeAtMs = Math.min(this.#wakeAtMs, nowMs + EPOCH_USE_MS - EPOCH_LEAD_MS)
    }

    this.#noticeSplit(epoch, slowdown, nowMs)
  }

  /** If a member keeps using another epoch, the room is split, and a new epoch will reunite it. */
  #noticeSplit(used: Epoch, slowdown: number, nowMs: number): void {
    // An epoch that was fetched twice is stored as two objects, so we compare epochs by asking
    // whether the used one contains our current key.
    const { current } = this.#store
    const isOtherEpoch = current !== undefined && !used.chain.key(current.chain.newest.id)
    const hasHadTimeToSwitch = nowMs > used.sinceMs + EPOCH_SWITCH_MS * slowdown
    if (isOtherEpoch && hasHadTimeToSwitch) {
      this.#splitNoticedAtMs = Math.min(this.#splitNoticedAtMs, nowMs)
    }
  }

  /** Handles another member's record. If the record wins, we will fetch or adopt its key. */
  onRecord(
    announcer: ObservedMember,
    record: EpochRecord,
    position: LogPosition,
    { self, nowMs }: EpochContext,
  ): void {
    // `record.seen` is how far the announcer had read the log. That must be before its own record,
    // and no other record may have won since.
    const isPlausible = isAfter(position, record.seen)
    const isTrusted = nowMs >= (announcer.distrustedUntilMs ?? 0)
    const mayWin = isPlausible && isTrusted && !this.#isSuperseded(record.seen)
    if (!mayWin) {
      return
    }

    if (!announcer.limits.tryTake(RECORD_RATE, nowMs)) {
      return
    }

    // A record that names a key which we have already used announces nothing new.
    const [known] = this.#store.epochsWith(record.keyId)
    if (known !== undefined && !canBecomeCurrent(known)) {
      return
    }

    // A winning record normally cancels our own turn to start an epoch. Once several announced keys
    // have failed to come, we keep our turn, so that records cannot postpone it for ever.
    if (!this.#hasTooManyFailedAnnouncements) {
      this.#ownTurn = undefined
    }

    const isBeforeOurJoin = isAfter(self.joinedAt, record.seen)
    this.#lastWinningRecordAt = position
    this.#announced.set({ record, announcer, isBeforeOurJoin })

    // We may have the announced epoch already. A newcomer lacks the key that the record names, but
    // may have received a later key of that epoch when it asked for the current one.
    const epoch = known ?? (isBeforeOurJoin ? this.#store.current : undefined)
    if (epoch !== undefined && this.#announced.matches(epoch.chain)) {
      this.#endAnnouncement(epoch, nowMs)
      this.#adoptUnlessWorse(epoch, nowMs)
    }
  }

  /**
   * One of our records has come back from the log. Adopts its epoch if the record has won. That can
   * happen even if it has timed out and we have sent another, because the others cannot tell.
   */
  onOwnRecord(record: EpochRecord, position: LogPosition, nowMs: number): void {
    this.#recordSentAtMs = Number.NEGATIVE_INFINITY

    const [epoch] = this.#store.epochsWith(record.keyId)
    if (epoch === undefined || !canBecomeCurrent(epoch)) {
      return
    }

    // Our record has lost if another one won after we created ours. If we are stuck, we use our
    // epoch even then.
    if (this.#isStuckWithoutKey(nowMs) || !this.#isSuperseded(record.seen)) {
      this.#lastWinningRecordAt = position
      this.#announced.clear()
      this.#adopt(epoch, nowMs)
    }
  }

  /** True if the fetch asked for whichever key is current, or the chain is the announced one. */
  isCurrentOrAnnounced(chain: KeyChain, fetch: Fetch): boolean {
    return fetch === this.#newcomerFetch || this.#announced.matches(chain)
  }

  /** Reports the epoch that a fetch has obtained. */
  onFetched(epoch: Epoch, fetch: Fetch, nowMs: number): void {
    const isAnnounced = this.#announced.matches(epoch.chain)
    if (isAnnounced) {
      this.#endAnnouncement(epoch, nowMs)
    }

    if (isAnnounced || fetch === this.#newcomerFetch) {
      this.#adoptUnlessWorse(epoch, nowMs)
    }
  }

  /** Called when we have the announced epoch. */
  #endAnnouncement(epoch: Epoch, nowMs: number): void {
    this.#announced.clear()

    // A key that is already due for replacement is useless, and counts as a failure. Otherwise a
    // hostile member could keep the room without a good key, by announcing only such keys.
    if (isExpiring(epoch, nowMs)) {
      this.#failedAnnouncements += 1
    }
  }

  /** We keep the epoch that we have if the new one is about to expire, and would do so first. */
  #adoptUnlessWorse(epoch: Epoch, nowMs: number): void {
    const usable = this.#store.usable(nowMs)
    const expiresFirst = usable !== undefined && sendDeadlineMs(epoch) < sendDeadlineMs(usable)
    const isWorse = isExpiring(epoch, nowMs) && expiresFirst
    if (canBecomeCurrent(epoch) && !isWorse) {
      this.#adopt(epoch, nowMs)
    }
  }

  get #hasTooManyFailedAnnouncements(): boolean {
    return this.#failedAnnouncements >= FAILED_ANNOUNCEMENTS_MAX
  }

  /** True if we have no key to send under, and the others keep announcing keys that do not help. */
  #isStuckWithoutKey(nowMs: number): boolean {
    return this.#hasTooManyFailedAnnouncements && this.#store.usable(nowMs) === undefined
  }

  // ---- starting an epoch ------------------------------------------------------------------------

  /** Does what has become due. Returns a record if we must append one to the log. */
  advance(context: EpochContext): EpochRecord | undefined {
    const { slowdown, nowMs } = context
    if (this.#store.current?.outsiders.size === 0) {
      this.#mustExcludeOutsiders = false
    }

    this.#endFailedNewcomerFetch(context)

    const isEpochExpected = this.#nextEpochDueAtMs(nowMs) < nowMs + EXPECTED_WITHIN_MS
    this.#announced.advance(isEpochExpected, slowdown, nowMs)
    this.#planOwnTurn(context)

    let record: EpochRecord | undefined
    if (this.#ownTurn !== undefined && this.#ownTurn.atMs <= nowMs) {
      record = this.#startEpoch(context)
      this.#planOwnTurn(context)
    }

    this.#wakeAtMs = this.#nextDeadlineMs(context)
    return record
  }

  #nextDeadlineMs(context: EpochContext): number {
    const { slowdown, nowMs } = context
    const deadlines = [
      this.#newcomerFetch?.newcomerFailsAtMs(slowdown) ?? NEVER,
      this.#announced.wakeAtMs(slowdown),
      this.#turnsBeginAtMs(context),
      this.#ownTurn?.atMs ?? NEVER,
    ]

    return Math.min(...deadlines.filter((atMs) => atMs > nowMs))
  }

  /** Ends our request for the current key if it has failed, so that we start an epoch instead. */
  #endFailedNewcomerFetch({ slowdown, nowMs }: EpochContext): void {
    const fetch = this.#newcomerFetch
    if (fetch === undefined) {
      return
    }

    const hasNobodyToAsk =
      fetch.isIdle && !this.#options.members.reachable().some(fetch.options.shouldAsk)
    if (hasNobodyToAsk || fetch.newcomerFailsAtMs(slowdown) <= nowMs) {
      this.#newcomerFetch = undefined
    }
  }

  #nextEpochDueAtMs(nowMs: number): number {
    const { current } = this.#store
    if (current === undefined || this.#mustExcludeOutsiders) {
      return nowMs
    }

    // The epoch is due a little before the deadline, so that senders need not wait for it.
    const deadlineMs = Math.min(sendDeadlineMs(current), this.#splitNoticedAtMs + SPLIT_GRACE_MS)
    return deadlineMs - EPOCH_LEAD_MS
  }

  /** When the room needs a new epoch, and none is on its way. */
  #turnsBeginAtMs({ slowdown, needsKey, nowMs }: EpochContext): number {
    // We wait for another member's key, unless we are stuck while the application wants to send.
    const mustStopWaiting = needsKey && this.#isStuckWithoutKey(nowMs)
    if (this.isExpectingKey && !mustStopWaiting) {
      return NEVER
    }

    // If we have appended a record, we also wait until it comes back from the log or times out.
    const recordTimeoutAtMs = this.#recordSentAtMs + ANNOUNCEMENT_TIMEOUT_MS * slowdown
    return Math.max(recordTimeoutAtMs, this.#nextEpochDueAtMs(nowMs))
  }

  /** Sets the time of our turn while an epoch is needed, and cancels it otherwise. */
  #planOwnTurn(context: EpochContext): void {
    const { self, slowdown, nowMs } = context
    if (this.#turnsBeginAtMs(context) > nowMs) {
      this.#ownTurn = undefined
      return
    }

    const isUrgent = this.#store.usable(nowMs) === undefined || this.#mustExcludeOutsiders
    const hasBecomeUrgent = isUrgent && this.#ownTurn?.isUrgent === false
    if (this.#ownTurn === undefined || hasBecomeUrgent) {
      // The member to which the edge gave the lowest slot number goes at once. The delay of the
      // others grows only logarithmically, so that many frozen members cannot hold up the room.
      const ahead = this.#options.members.reachable().filter(({ slot }) => slot < self.slot)
      const turnMs = (RESPONSE_TIME_MS * slowdown) / (isUrgent ? URGENT_SPEEDUP : 1)
      const delayMs = Math.log2(1 + ahead.length) * turnMs

      // A turn that has become urgent must not come later than it was planned.
      this.#ownTurn = { atMs: Math.min(nowMs + delayMs, this.#ownTurn?.atMs ?? NEVER), isUrgent }
    }
  }

  /** Creates an epoch. Returns its record, unless we are alone or over our rate limit. */
  #startEpoch({ self, seen, nowMs }: EpochContext): EpochRecord | undefined {
    const { tag, members, randomSecret } = this.#options
    const isAlone = members.size === 1

    // The others would ignore a record beyond our rate, so we leave the turn to the next member.
    if (!isAlone && !members.findPresent(self.hash)?.limits.tryTake(RECORD_RATE, nowMs)) {
      this.#ownTurn = { atMs: nowMs + 1_000 / RECORD_RATE.perSecond, isUrgent: true }
      return undefined
    }

    const chain = KeyChain.create(tag, randomSecret(), members.joinedBy(seen))
    const epoch = this.#store.add(chain, nowMs)

    if (isAlone) {
      this.#announced.clear()
      this.#adopt(epoch, nowMs)
      return undefined
    }

    this.#recordSentAtMs = nowMs
    return { keyId: chain.newest.id, presenceId: chain.presence.id, seen }
  }

  /**
   * Returns true if a record loses, given the log position that its author had `seen`. It loses if
   * another record has won since that position, because its author did not know of that one.
   */
  #isSuperseded(seen: LogPosition): boolean {
    return this.#lastWinningRecordAt !== undefined && isAfter(this.#lastWinningRecordAt, seen)
  }

  /** Makes an epoch current, and clears the reasons for a new one that it has resolved. */
  #adopt(epoch: Epoch, nowMs: number): void {
    this.#store.setCurrent(epoch, nowMs)
    this.#adoptedCount += 1
    this.#newcomerFetch = undefined
    this.#splitNoticedAtMs = NEVER

    if (epoch.outsiders.size === 0) {
      this.#mustExcludeOutsiders = false
    }

    if (!isExpiring(epoch, nowMs)) {
      this.#ownTurn = undefined
      this.#failedAnnouncements = 0
    }
  }
}

/** An epoch can be current only once. */
function canBecomeCurrent(epoch: Epoch): boolean {
  return epoch.state === 'candidate'
}

/** True if we may not send under the epoch, or if its successor is already due. */
function isExpiring(epoch: Epoch, nowMs: number): boolean {
  return sendDeadlineMs(epoch) - EPOCH_LEAD_MS <= nowMs
}

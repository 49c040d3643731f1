// Decides which epoch is current, and when we start a new one. An *epoch* is a run of room keys
// that begins with a fresh random secret. The room needs a new one to shut out former members.
//
// There is no leader. When an epoch is due, the members take turns in the order of their *slots*,
// small numbers that the edge assigns. The member whose turn it is appends a *record* with the new
// key's id to the room's log, and the first record wins. The others then fetch its key.
//
// So an epoch becomes current in one of three ways, each with a field that is set while we wait:
// - `#pendingEpoch`: we have started it, and our record comes back from the log as the winner.
// - `#announcement`: another member's record has won, and we fetch its key.
// - `#newcomerFetch`: we have just joined, and ask the earlier members for the current key.
//
// Nothing here can make a key acceptable to send under. key-store.ts alone decides that, so a
// hostile record can delay us but cannot expose our messages.
//
// Waits for other members are multiples of `patienceMs`, which is one second, or longer on an
// overloaded device. An *outsider* is someone who holds a key but is not in the room.

import { NEVER } from '../../base/units.ts'
import { KeyChain } from './chain.ts'
import type { EpochRecord } from './crypto/frame-cipher.ts'
import { Fetch } from './fetch.ts'
import { type Epoch, type KeyStore, sendDeadlineMs } from './key-store.ts'
import {
  DISAGREEMENT_PATIENCES,
  DISTRUST_MS,
  EPOCH_LEAD_MS,
  EPOCH_PATIENCES,
  EPOCH_USE_MS,
  FORMER_HOLDER_MS,
  RECORD_RATE,
  UNEXPECTED_EPOCH_RATE,
} from './limits.ts'
import { type MemberEntry, type MemberTable, type ObservedMember, RateLimits } from './members.ts'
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
  /** The unit of all waits for other members (limits.ts). */
  readonly patienceMs: number
  /** True if the application wants to send, but we have no key that it may use. */
  readonly hasWaitingSender: boolean
  readonly nowMs: number
}

/** The last record that won, for as long as we lack its key. */
interface Announcement {
  readonly record: EpochRecord
  readonly announcer: ObservedMember
  /** True if we joined after the record was made, and so cannot get the epoch's first key. */
  readonly isBeforeOurJoin: boolean
  fetch?: Fetch | undefined
  /**
   * Since when we have been fetching this key, or that of a record which it has replaced. `NEVER`
   * until a fetch has started.
   */
  awaitedSinceMs: number
  /** True once the key has taken so long that we no longer hold back our own epoch for it. */
  isOverdue: boolean
}

/** An epoch that we have started, whose record has not come back from the log yet. */
interface PendingEpoch {
  readonly epoch: Epoch
  /** How far we had read the log when we created it. */
  readonly seen: LogPosition
  /** When we appended the record. */
  readonly sentAtMs: number
}

export class Epochs {
  readonly #options: EpochsOptions
  readonly #store: KeyStore
  /** A newcomer's request for whichever key is current. */
  #newcomerFetch: Fetch | undefined
  #announcement: Announcement | undefined
  /** The position of the last record that won. */
  #lastWinningRecordAt: LogPosition | undefined
  /** How many announced keys in a row were missing or useless. */
  #failedAnnouncements = 0
  /** The limits that apply to the records of all members together. */
  readonly #roomWideLimits = new RateLimits()
  #pendingEpoch: PendingEpoch | undefined
  /** When it is our turn to start the epoch that is due. */
  #ownTurn: { readonly atMs: number; readonly isUrgent: boolean } | undefined
  /** When we noticed that the room is *split*: another member keeps using a different epoch. */
  #splitNoticedAtMs = NEVER
  /** Set by `excludeOutsiders`, until no outsider holds the current key. */
  #mustExcludeOutsiders = false
  #wakeAtMs = NEVER
  #count = 0

  constructor(options: EpochsOptions) {
    this.#options = options
    this.#store = options.store
  }

  /** The number of epochs that have been current. */
  get count(): number {
    return this.#count
  }

  get wakeAtMs(): number {
    return this.#wakeAtMs
  }

  get fetches(): Fetch[] {
    return [this.#newcomerFetch, this.#announcement?.fetch].filter((fetch) => fetch !== undefined)
  }

  /** True while a key is on its way that will probably become current. */
  get isExpectingKey(): boolean {
    const isAnnounced = this.#announcement?.fetch !== undefined && !this.#announcement.isOverdue
    return isAnnounced || this.#newcomerFetch !== undefined
  }

  // ---- events in the room -----------------------------------------------------------------------

  /** We have joined or reconnected. Restarts our fetches, and asks for a key if we have none. */
  onEntered({ self, nowMs }: EpochContext): void {
    if (this.#announcement !== undefined) {
      this.#announcement.fetch = undefined
      this.#announcement.awaitedSinceMs = NEVER
    }

    // Asking only earlier members ensures that no two newcomers wait for each other.
    const mayHold = ({ joinedAt }: MemberEntry) => !isAfter(joinedAt, self.joinedAt)
    const hasEarlierMember = this.#options.members.reachable().some(mayHold)
    if (this.#store.current === undefined && hasEarlierMember) {
      this.#newcomerFetch = new Fetch({ wanted: CURRENT, mayHold, madeAt: self.joinedAt }, nowMs)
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
  markUsed(epoch: Epoch, patienceMs: number, nowMs: number): void {
    if (epoch.firstUsedAtMs === NEVER) {
      epoch.firstUsedAtMs = nowMs
      this.#wakeAtMs = Math.min(this.#wakeAtMs, nowMs + EPOCH_USE_MS - EPOCH_LEAD_MS)
    }

    // If a member keeps using another epoch, the room is split, and a new epoch will reunite it.
    const { current } = this.#store
    const isOtherEpoch = current !== undefined && !epoch.chain.key(current.chain.newest.id)
    const hasHadTimeToSwitch = nowMs > epoch.sinceMs + DISAGREEMENT_PATIENCES * patienceMs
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
    // An honest announcer can have seen only entries that precede its record.
    const isPlausible = isAfter(position, record.seen)
    const isTrusted = nowMs >= (announcer.distrustedUntilMs ?? 0)
    const mayWin = isPlausible && isTrusted && !this.#isSuperseded(record.seen)
    if (!mayWin) {
      return
    }

    if (!announcer.limits.charge(RECORD_RATE, nowMs)) {
      return
    }

    // A record that names a key which we have already used announces nothing new.
    const [known] = this.#store.withKey(record.keyId)
    if (known !== undefined && known.state !== 'candidate') {
      return
    }

    // This record may replace one whose key we are still waiting for. We carry over the start of
    // that wait, because a member could otherwise keep us waiting by announcing one key after
    // another.
    const replaced = this.#announcement
    const awaitedSinceMs = replaced?.isOverdue === false ? replaced.awaitedSinceMs : NEVER

    // A winning record normally cancels our own turn to start an epoch. Once several announced keys
    // have failed to come, we keep our turn, so that records cannot postpone it for ever.
    if (!this.#hasTooManyFailedAnnouncements) {
      this.#ownTurn = undefined
    }

    const isBeforeOurJoin = isAfter(self.joinedAt, record.seen)
    this.#lastWinningRecordAt = position
    this.#announcement = { record, announcer, isBeforeOurJoin, awaitedSinceMs, isOverdue: false }

    // We may have the key already. As a newcomer, we may even have received it as the current one.
    const epoch = known ?? (isBeforeOurJoin ? this.#store.current : undefined)
    if (epoch !== undefined && this.#isAnnounced(epoch.chain)) {
      this.#endAnnouncement(epoch, nowMs)
      this.#adoptUnlessWorse(epoch, nowMs)
    }
  }

  /** Adopts the epoch that we have started, if its record has won. */
  onOwnRecord(position: LogPosition, nowMs: number): void {
    const pending = this.#pendingEpoch
    this.#pendingEpoch = undefined

    // There is nothing to do if we started no epoch, or if it has already been current.
    if (pending?.epoch.state !== 'candidate') {
      return
    }

    // Our record has lost if another one won after we created ours. If we are stuck, we use our
    // epoch even then.
    if (this.#isStuckWithoutKey(nowMs) || !this.#isSuperseded(pending.seen)) {
      this.#lastWinningRecordAt = position
      this.#announcement = undefined
      this.#adopt(pending.epoch, nowMs)
    }
  }

  /** True if a chain is a valid answer to one of our fetches. */
  isAnswer(chain: KeyChain, fetch: Fetch): boolean {
    return fetch === this.#newcomerFetch || this.#isAnnounced(chain)
  }

  /** Reports the epoch that a fetch has obtained. */
  onFetched(epoch: Epoch, fetch: Fetch, nowMs: number): void {
    const isAnnounced = this.#isAnnounced(epoch.chain)
    if (isAnnounced) {
      this.#endAnnouncement(epoch, nowMs)
    }

    if (isAnnounced || fetch === this.#newcomerFetch) {
      this.#adoptUnlessWorse(epoch, nowMs)
    }
  }

  /** Called when we have the announced epoch. */
  #endAnnouncement(epoch: Epoch, nowMs: number): void {
    this.#announcement = undefined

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
    if (epoch.state === 'candidate' && !isWorse) {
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

  // ---- timers -----------------------------------------------------------------------------------
  //
  // `advance` first checks on the keys that we are waiting for, and then decides whether it is our
  // turn to start an epoch. Each deadline that it looks at also schedules the next wake-up.

  /** Does what has become due. Returns a record if we must append one to the log. */
  advance(context: EpochContext): EpochRecord | undefined {
    this.#wakeAtMs = NEVER

    if (this.#store.current?.outsiders.size === 0) {
      this.#mustExcludeOutsiders = false
    }

    this.#watchNewcomerFetch(context)
    this.#watchAnnouncement(context)

    const isOurTurn = this.#scheduleOwnTurn(context)
    if (!isOurTurn) {
      return undefined
    }

    const record = this.#startEpoch(context)

    // The state has changed, so this schedules the next wake-up, such as the record's timeout.
    this.#scheduleOwnTurn(context)
    return record
  }

  /** Returns true if the time has come, and otherwise schedules a wake-up for it. */
  #isDueElseWakeAt(atMs: number, nowMs: number): boolean {
    if (atMs > nowMs) {
      this.#wakeAtMs = Math.min(this.#wakeAtMs, atMs)
    }

    return atMs <= nowMs
  }

  /**
   * Ends our request for the current key if it has failed, so that we start an epoch of our own.
   * We give up early only if no member has even acknowledged it, as when their tabs are frozen.
   * Otherwise every newcomer to a room of slow devices would start an epoch.
   */
  #watchNewcomerFetch({ patienceMs, nowMs }: EpochContext): void {
    const fetch = this.#newcomerFetch
    if (fetch === undefined) {
      return
    }

    const endsAtMs = fetch.failsEarlyAtMs(patienceMs)
    const hasNobodyToAsk =
      fetch.isIdle && !this.#options.members.reachable().some(fetch.options.mayHold)
    if (hasNobodyToAsk || this.#isDueElseWakeAt(endsAtMs, nowMs)) {
      this.#newcomerFetch = undefined
    }
  }

  /** Fetches the announced key, and distrusts its announcer if the key does not come in time. */
  #watchAnnouncement({ patienceMs, nowMs }: EpochContext): void {
    const announcement = this.#announcement
    if (announcement === undefined) {
      return
    }

    announcement.fetch ??= this.#fetchAnnounced(announcement, nowMs)

    const { fetch, announcer } = announcement
    if (fetch === undefined) {
      return
    }

    announcement.awaitedSinceMs = Math.min(announcement.awaitedSinceMs, fetch.startedAtMs)

    const overdueAtMs = announcement.awaitedSinceMs + EPOCH_PATIENCES * patienceMs
    if (!announcement.isOverdue && this.#isDueElseWakeAt(overdueAtMs, nowMs)) {
      announcement.isOverdue = true
      announcer.distrustedUntilMs = nowMs + DISTRUST_MS
      this.#failedAnnouncements += 1
    }

    if (this.#isDueElseWakeAt(fetch.failsAtMs(patienceMs), nowMs)) {
      this.#announcement = undefined
    }
  }

  /**
   * Starts to fetch an announced key. Any member can append records, and each one makes the whole
   * room fetch a key. So if we see no need for a new epoch, we fetch under a rate limit, and return
   * undefined beyond it.
   */
  #fetchAnnounced(announcement: Announcement, nowMs: number): Fetch | undefined {
    // An epoch is expected if our own would be due now or soon.
    const isExpected = this.#nextEpochDueAtMs(nowMs) < nowMs + FORMER_HOLDER_MS
    if (!isExpected && !this.#roomWideLimits.charge(UNEXPECTED_EPOCH_RATE, nowMs)) {
      return undefined
    }

    const { record, announcer, isBeforeOurJoin } = announcement
    const { members } = this.#options
    const options = {
      wanted: record.keyId,
      source: announcer.entry.hash,
      mayHold: ({ joinedAt }: MemberEntry) => !isAfter(joinedAt, record.seen),
      madeAt: record.seen,
      // *Founders* get the epoch's first key. They are the members at the time of the record.
      expectedFounders: isBeforeOurJoin ? undefined : members.foundersAt(record.seen),
    }

    return new Fetch(options, nowMs)
  }

  #nextEpochDueAtMs(nowMs: number): number {
    const { current } = this.#store
    if (current === undefined || this.#mustExcludeOutsiders) {
      return nowMs
    }

    // A split room gets the same time to reunite as it has to shut out a member that has left. The
    // epoch is due a little before the deadline, so that senders need not wait for it.
    const deadlineMs = Math.min(sendDeadlineMs(current), this.#splitNoticedAtMs + FORMER_HOLDER_MS)
    return deadlineMs - EPOCH_LEAD_MS
  }

  /** True if the room needs a new epoch, and none is on its way. */
  #needsEpoch({ patienceMs, hasWaitingSender, nowMs }: EpochContext): boolean {
    // We wait for another member's key, unless we are stuck while the application wants to send.
    const mustStopWaiting = hasWaitingSender && this.#isStuckWithoutKey(nowMs)
    if (this.isExpectingKey && !mustStopWaiting) {
      return false
    }

    // We also wait for our own record to come back from the log.
    const pending = this.#pendingEpoch
    if (pending && !this.#isDueElseWakeAt(pending.sentAtMs + EPOCH_PATIENCES * patienceMs, nowMs)) {
      return false
    }

    return this.#isDueElseWakeAt(this.#nextEpochDueAtMs(nowMs), nowMs)
  }

  /** Schedules our turn if an epoch is needed. Returns true if we should start that epoch now. */
  #scheduleOwnTurn(context: EpochContext): boolean {
    const { self, patienceMs, nowMs } = context
    if (!this.#needsEpoch(context)) {
      this.#ownTurn = undefined
      return false
    }

    const isUrgent = this.#store.usable(nowMs) === undefined || this.#mustExcludeOutsiders
    const hasBecomeUrgent = isUrgent && this.#ownTurn?.isUrgent === false
    if (this.#ownTurn === undefined || hasBecomeUrgent) {
      // The member with the lowest slot goes at once. The delay of the others grows only
      // logarithmically, so that many frozen members cannot hold up the room for long.
      const turns = Math.log2(1 + this.#options.members.countAhead(self.slot))
      const delayMs = (turns * patienceMs) / (isUrgent ? URGENT_SPEEDUP : 1)
      const atMs = Math.min(nowMs + delayMs, this.#ownTurn?.atMs ?? NEVER)
      this.#ownTurn = { atMs, isUrgent }
    }

    return this.#isDueElseWakeAt(this.#ownTurn.atMs, nowMs)
  }

  /** Creates an epoch. Returns its record, unless we are alone or over our rate limit. */
  #startEpoch({ self, seen, nowMs }: EpochContext): EpochRecord | undefined {
    const { tag, members, randomSecret } = this.#options
    const isAlone = members.size === 1

    // The others would ignore a record beyond our rate, so we leave the turn to the next member.
    if (!isAlone && !members.present(self.hash)?.limits.charge(RECORD_RATE, nowMs)) {
      this.#ownTurn = { atMs: nowMs + 1_000 / RECORD_RATE.perSecond, isUrgent: true }
      return undefined
    }

    const chain = KeyChain.create(tag, randomSecret(), members.foundersAt(seen))
    const epoch = this.#store.add(chain, nowMs)

    if (isAlone) {
      this.#announcement = undefined
      this.#adopt(epoch, nowMs)
      return undefined
    }

    this.#pendingEpoch = { epoch, seen, sentAtMs: nowMs }
    return { keyId: chain.newest.id, presenceId: chain.presence.id, seen }
  }

  /**
   * Returns true if a record loses, given the log position that its author had `seen`. It loses if
   * another record has won since that position, because its author did not know of that one.
   */
  #isSuperseded(seen: LogPosition): boolean {
    return this.#lastWinningRecordAt !== undefined && isAfter(this.#lastWinningRecordAt, seen)
  }

  /** True if the chain is the one that the last winning record has announced. */
  #isAnnounced(chain: KeyChain): boolean {
    if (this.#announcement === undefined) {
      return false
    }

    // If we joined after the record, we cannot have the epoch's first key. We then recognize it by
    // the key for members' presence, which stays the same for the whole epoch.
    const { record, isBeforeOurJoin } = this.#announcement
    return isBeforeOurJoin
      ? chain.presence.id === record.presenceId
      : chain.key(record.keyId) !== undefined
  }

  /** Makes an epoch current, and clears the reasons for a new one that it has resolved. */
  #adopt(epoch: Epoch, nowMs: number): void {
    this.#store.setCurrent(epoch, nowMs)
    this.#count += 1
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

/** True if we may not send under the epoch, or if its successor is already due. */
function isExpiring(epoch: Epoch, nowMs: number): boolean {
  return sendDeadlineMs(epoch) - EPOCH_LEAD_MS <= nowMs
}

// The machine behind a room's key. It follows the room's log, passes each input to the part that
// handles it, and keeps the one timer for all of them. README.md explains the design.
//
// An *epoch* is a series of keys that begins with a fresh secret, and is announced by a *record* in
// the log. To *seal* a frame is to encrypt and sign it, and to open it is the reverse. The code
// that runs this machine (client/core/room/key-session.ts) does both, with the keys from here.
//
// An *outsider* is someone who may hold a key but is not in the room, such as a former member.

import type { Machine } from '../../base/machine-interface.ts'
import { NEVER } from '../../base/units.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../webrtc/negotiation/limits.ts'
import { DecryptRequests } from './decrypt-requests.ts'
import { type EpochContext, Epochs } from './epochs.ts'
import type {
  EnteredInput,
  LeftInput,
  RecordInput,
  RoomKeyEffect,
  RoomKeyInput,
  RoomKeyOptions,
  SendingRule,
} from './host-interface.ts'
import { KeyFetcher } from './key-fetcher.ts'
import { KeyServer } from './key-server.ts'
import { type Epoch, KeyStore } from './key-store.ts'
import {
  FETCH_TIMEOUT_MS,
  FORMER_HOLDER_MS,
  OPERATIONS_PER_FETCH,
  RESPONSE_TIME_MS,
  SLOWDOWN_MAX,
} from './limits.ts'
import { LogProgress } from './log-progress.ts'
import { hashesInJoinOrder, type MemberEntry, MemberTable } from './members.ts'
import { isAfter } from './position.ts'
import { meetsSendingRule, SealRequests } from './seal-requests.ts'
import type { LogPosition, MemberHash } from './types.ts'
import { WaitingFrames } from './waiting-frames.ts'

export type { RoomKeyEffect, RoomKeyInput } from './host-interface.ts'

export class RoomKeyMachine implements Machine<RoomKeyInput, RoomKeyEffect> {
  readonly #members: MemberTable
  /** Has our keys, and decides whether we may send under them. */
  readonly #store: KeyStore
  /** Decides which epoch is current, and when we start a new one. */
  readonly #epochs: Epochs
  /** These two exchange keys with other members. */
  readonly #server: KeyServer
  readonly #fetcher: KeyFetcher
  /** These two find the key for each frame that we receive or send. */
  readonly #decryptRequests: DecryptRequests
  readonly #sealRequests: SealRequests
  /** The received frames whose keys we lack. */
  readonly #waitingFrames: WaitingFrames
  readonly #logProgress = new LogProgress()
  #effects: RoomKeyEffect[] = []

  /** Undefined until we first enter the room. */
  #self: MemberEntry | undefined
  /** When we lost our socket, or `NEVER` (infinity) if we have not lost it. */
  #interruptedAtMs = NEVER
  /**
   * Members that were reported while we were not in the room. We admit them to our keys in
   * `#onEntered`, once we have all of them and can sort them into the order of the log.
   */
  readonly #pendingJoins = new Map<string, MemberEntry>()

  /** Multiplies all waits for other members. It exceeds 1 while this device is overloaded. */
  #slowdown = 1
  /** True while this device's speed is being measured, from which we derive `#slowdown`. */
  #isMeasuring = false
  #wakeAtMs = NEVER
  #isClosed = false

  constructor(options: RoomKeyOptions) {
    this.#members = new MemberTable(options.selfHash)
    this.#store = new KeyStore(this.#members)
    this.#epochs = new Epochs({ ...options, members: this.#members, store: this.#store })
    this.#server = new KeyServer(this.#members, this.#store)
    this.#waitingFrames = new WaitingFrames(this.#members)

    // Each of the three classes below declares which of these it uses.
    const dependencies = {
      ...options,
      epochs: this.#epochs,
      frames: this.#waitingFrames,
      isConnected: () => this.#isConnected,
      members: this.#members,
      store: this.#store,
      log: this.#logProgress,
      markUsed: (epoch: Epoch, nowMs: number) =>
        this.#epochs.markUsed(epoch, this.#slowdown, nowMs),
      emit: (effect: RoomKeyEffect) => this.#effects.push(effect),
    }

    this.#decryptRequests = new DecryptRequests(dependencies)
    this.#sealRequests = new SealRequests(dependencies)
    this.#fetcher = new KeyFetcher(dependencies, this.#decryptRequests)
  }

  get #isConnected(): boolean {
    return this.#self !== undefined && this.#interruptedAtMs === NEVER
  }

  get wakeAtMs(): number | undefined {
    return this.#wakeAtMs === NEVER ? undefined : this.#wakeAtMs
  }

  /** The last join or record that we have seen. */
  get seen(): LogPosition {
    return this.#logProgress.lastSeen
  }

  /** True if a frame that was sealed under this key may still be sent. */
  maySendUnder(keyId: string, rule: SendingRule, nowMs: number): boolean {
    const epoch = this.#store.usable(nowMs)
    if (epoch === undefined || !meetsSendingRule(epoch, rule)) {
      return false
    }

    return epoch.chain.presence.id === keyId || epoch.chain.key(keyId) !== undefined
  }

  /** Returns the endpoint of a member that is in the room now. */
  findEndpoint(memberHash: MemberHash): string | undefined {
    return this.#members.findPresent(memberHash)?.entry.endpoint
  }

  /** Returns the hash of the member that is in the room with this endpoint. */
  memberAt(endpoint: string): MemberHash | undefined {
    return this.#members.allPresent().find(({ entry }) => entry.endpoint === endpoint)?.entry.hash
  }

  receive(input: RoomKeyInput, nowMs: number): readonly RoomKeyEffect[] {
    if (this.#isClosed) {
      return []
    }

    this.#effects = []

    if (input.kind === 'close') {
      this.#isClosed = true
      this.#wakeAtMs = NEVER
      this.#store.eraseAll()

      return []
    }

    this.#dispatch(input, nowMs)
    this.#advance(nowMs)
    return this.#effects
  }

  #dispatch(input: Exclude<RoomKeyInput, { kind: 'close' }>, nowMs: number): void {
    switch (input.kind) {
      case 'memberChanged':
        return this.#onMemberChanged(input.entry, nowMs)

      case 'left':
        return this.#onMemberLeft(input, nowMs)

      case 'outsiderRevoked':
        // We do not know which outsider it was, so we stop sending under the keys of all of them.
        return this.#store.banOutsiders(nowMs)

      case 'entered':
        return this.#onEntered(input, nowMs)

      case 'interrupted':
        // If we are already disconnected, the earlier time counts.
        this.#interruptedAtMs = Math.min(this.#interruptedAtMs, input.atMs)
        return

      case 'record':
        return this.#onRecord(input, nowMs)

      case 'ownRecord':
        this.#logProgress.markSeen(input.position)
        return this.#epochs.onOwnRecord(input.record, input.position, nowMs)

      case 'keyToOpen':
        return this.#decryptRequests.add(input, nowMs)

      case 'keyToSeal':
        return this.#sealRequests.add(input)

      case 'cancelSeal':
        return this.#sealRequests.cancel(input.token)

      case 'request': {
        // We keep a request for as long as its sender's fetch is likely to run.
        const expiresAtMs = nowMs + FETCH_TIMEOUT_MS * this.#slowdown
        return this.#server.add(input.endpoint, input.message, expiresAtMs)
      }

      case 'answer':
        return this.#fetcher.onAnswer(input.from, input.message, nowMs)

      case 'requestSettled':
        return this.#fetcher.onSettled(input.to, input.wanted, input.isDelivered)

      case 'measured':
        return this.#updateSlowdown(input.operationMs)

      case 'wake':
        return
    }
  }

  // ---- the room's log ---------------------------------------------------------------------------
  //
  // For each join, `#store.admit` hashes our keys one step further. Every member does this in the
  // order of the log, so all arrive at the same keys without exchanging a message. A leave starts
  // the countdown to a new epoch.

  #onMemberChanged(entry: MemberEntry, nowMs: number): void {
    const isNew = this.#members.findPresent(entry.hash) === undefined
    this.#members.set(entry)

    if (!entry.isReachable) {
      this.#fetcher.endRequests(entry.hash)
    }

    if (!this.#isConnected) {
      if (isNew) {
        this.#pendingJoins.set(entry.hash, entry)
      }

      return
    }

    this.#logProgress.markSeen(entry.joinedAt)

    if (isNew) {
      this.#store.admit(entry.hash)
      this.#decryptRequests.retryAfterJoin(nowMs)
    }
  }

  #onMemberLeft({ member: memberHash, isRevoked, atMs }: LeftInput, nowMs: number): void {
    // A leave that we learn of when we reconnect may be as old as our interruption.
    const leftAtMs = Math.min(atMs, this.#interruptedAtMs)

    // Until this time, we may still send under the keys that the member has.
    const graceEndMs = isRevoked ? leftAtMs : leftAtMs + FORMER_HOLDER_MS

    const wasPresent = this.#members.remove(memberHash, graceEndMs)
    if (!wasPresent) {
      return
    }

    this.#store.onLeft(memberHash, graceEndMs, nowMs)
    this.#fetcher.endRequests(memberHash)

    // In a small room, messages travel over links and use the log only as a fallback, which needs a
    // key that no outsider holds. A sender that is about to close could not wait for such a key, so
    // we ask for a new epoch now.
    if (this.#members.size <= SMALL_ROOM_PEERS_MAX) {
      this.#epochs.excludeOutsiders()
    }
  }

  /**
   * Catches up with the joins that were reported while we were entering, and restarts all waits.
   */
  #onEntered(input: EnteredInput, nowMs: number): void {
    const { self, continuity, atMs } = input
    const isNewMembership = this.#self === undefined || isAfter(self.joinedAt, this.#self.joinedAt)

    this.#self = self
    this.#interruptedAtMs = NEVER
    this.#logProgress.onEntered(self.joinedAt, { isNewMembership })
    this.#members.set(self)
    this.#store.onEntered(atMs)

    for (const { entry } of this.#members.allPresent()) {
      this.#logProgress.markSeen(entry.joinedAt)
    }

    for (const memberHash of hashesInJoinOrder([...this.#pendingJoins.values()])) {
      this.#store.admit(memberHash)
    }

    this.#pendingJoins.clear()

    // We may have missed a ban or an epoch, so we ask for the current key like a newcomer.
    if (isNewMembership || continuity === 'gap') {
      this.#store.setCurrent(undefined, nowMs)
    }

    this.#epochs.onEntered(this.#epochContext(self, nowMs))
    this.#waitingFrames.restart(nowMs)
    this.#decryptRequests.retryAll(nowMs)
  }

  #onRecord(input: RecordInput, nowMs: number): void {
    const announcer = this.#members.find(input.sender)
    if (announcer === undefined || this.#self === undefined) {
      return
    }

    this.#logProgress.markSeen(input.position)
    const context = this.#epochContext(this.#self, nowMs)
    this.#epochs.onRecord(announcer, input.record, input.position, context)
  }

  // ---- this device's speed ----------------------------------------------------------------------

  /** Called whenever we start to wait for others, so that the wait uses a fresh `#slowdown`. */
  #measureDeviceSpeed(): void {
    if (!this.#isMeasuring) {
      this.#isMeasuring = true
      this.#effects.push({ kind: 'measure' })
    }
  }

  #updateSlowdown(operationMs: number): void {
    const measured = (OPERATIONS_PER_FETCH * operationMs) / RESPONSE_TIME_MS

    // The slowdown at most halves, because one quick operation does not end an overload.
    this.#slowdown = Math.min(Math.max(measured, this.#slowdown / 2, 1), SLOWDOWN_MAX)
    this.#isMeasuring = false
  }

  // ---- doing what has become due ----------------------------------------------------------------

  /**
   * The timers pause while we are disconnected, and while we measure this device's speed. Until we
   * have the result, we cannot tell whether a late answer means that the others are slow or we are.
   */
  get #areTimersRunning(): boolean {
    return this.#isConnected && !this.#isMeasuring
  }

  /** Runs after every input. It does all work that is now due or possible, and sets the timer. */
  #advance(nowMs: number): void {
    if (this.#store.sweepAtMs <= nowMs) {
      this.#store.sweep(nowMs)
    }

    // If a waiting frame must be kept from outsiders, and they hold our key, we need a new epoch.
    if (this.#sealRequests.needsKeyWithoutFormerMembers) {
      this.#epochs.excludeOutsiders()
    }

    const self = this.#self
    if (self !== undefined && this.#areTimersRunning) {
      this.#startDueWork(self, nowMs)
    }

    // We do not send while joins are pending, because those members have not been admitted to the
    // key yet, and could not read the frame.
    const usable = this.#pendingJoins.size === 0 ? this.#store.usable(nowMs) : undefined
    this.#sealRequests.serve(usable, nowMs)

    // Newcomers wait while a newer key is on its way to us.
    const chainForNewcomers = this.#epochs.isExpectingKey ? undefined : usable?.chain
    this.#effects.push(...this.#server.serve(chainForNewcomers, nowMs))
    this.#sealRequests.resealPresenceIfDue()

    const nextTimerAtMs = this.#areTimersRunning ? this.#nextTimerAtMs(nowMs) : NEVER
    this.#wakeAtMs = Math.min(nextTimerAtMs, this.#store.sweepAtMs)
  }

  /** Starts the epochs, fetches and requests that are due. */
  #startDueWork(self: MemberEntry, nowMs: number): void {
    const slowdown = this.#slowdown
    const record = this.#epochs.advance(this.#epochContext(self, nowMs))
    if (record !== undefined) {
      this.#effects.push({ kind: 'appendRecord', record })
      this.#measureDeviceSpeed()
    }

    this.#decryptRequests.fail(this.#waitingFrames.takeExpired(slowdown, nowMs))

    // A key that is already on its way will probably open the waiting frames too.
    if (!this.#epochs.isExpectingKey) {
      this.#waitingFrames.startFetches(slowdown, nowMs)
    }

    for (const fetch of this.#fetcher.fetches) {
      const isSent = fetch.isDue(slowdown, nowMs) && this.#fetcher.sendRequest(fetch, self, nowMs)
      if (isSent) {
        this.#measureDeviceSpeed()
      }
    }
  }

  #nextTimerAtMs(nowMs: number): number {
    const slowdown = this.#slowdown

    // A fetch sends its requests in rounds. A round that is overdue is due now.
    const roundTimesMs = this.#fetcher.fetches.map((fetch) => fetch.nextRoundAtMs(slowdown))
    const nextRoundAtMs = Math.max(Math.min(...roundTimesMs), nowMs)

    return Math.min(
      this.#epochs.wakeAtMs,
      this.#waitingFrames.wakeAtMs(slowdown, nowMs),
      nextRoundAtMs,
    )
  }

  #epochContext(self: MemberEntry, nowMs: number): EpochContext {
    const { needsKey } = this.#sealRequests
    return {
      self,
      seen: this.#logProgress.lastSeen,
      slowdown: this.#slowdown,
      needsKey,
      nowMs,
    }
  }
}

// The machine behind a room's key. It follows the room's log, hands out the keys with which frames
// are sealed and opened, and fetches and serves keys over links. README.md explains the design.
//
// It connects these parts: key-store.ts decides whether we may send under a key, epochs.ts which
// key is current, and key-server.ts whom to answer. sealing-keys.ts and opening-keys.ts answer the
// host's requests for keys, and waiting-frames.ts decides which missing keys to fetch.
//
// An *epoch* is a series of keys that begins with a fresh secret, and is announced by a *record* in
// the log. Its *holders* are the members that may have its keys, and an *outsider* is a holder that
// is not in the room. To *seal* a frame is to encrypt and sign it, and to *open* it is the reverse.
// The machine's *host* (client/core/room/key-session.ts) does that with the keys from here.

import type { Machine } from '../../base/machine-interface.ts'
import { NEVER } from '../../base/units.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../webrtc/negotiation/limits.ts'
import { KeyChain } from './chain.ts'
import { listHash, presenceKey } from './crypto/schedule.ts'
import { type EpochContext, Epochs } from './epochs.ts'
import type { Fetch } from './fetch.ts'
import type { RoomKeyEffect, RoomKeyInput, RoomKeyOptions, SendingRule } from './host-interface.ts'
import { KeyServer } from './key-server.ts'
import { type Epoch, KeyStore } from './key-store.ts'
import {
  FETCH_PATIENCES,
  FORMER_HOLDER_MS,
  FORMER_MEMBERS_MAX,
  OPERATIONS_PER_FETCH,
  PATIENCE_MAX_MS,
  PATIENCE_MIN_MS,
} from './limits.ts'
import { LogProgress } from './log-progress.ts'
import { inLogOrder, type MemberEntry, MemberTable } from './members.ts'
import { CURRENT, type KeyAnswer, type KeyGrant, type KeyRequest } from './messages.ts'
import { OpeningKeys } from './opening-keys.ts'
import { isAfter } from './position.ts'
import { meetsSendingRule, SealingKeys } from './sealing-keys.ts'
import type { LogPosition } from './types.ts'
import { WaitingFrames } from './waiting-frames.ts'

export type { RoomKeyEffect, RoomKeyInput } from './host-interface.ts'

export class RoomKeyMachine implements Machine<RoomKeyInput, RoomKeyEffect> {
  readonly #options: RoomKeyOptions
  readonly #members: MemberTable
  readonly #store: KeyStore
  readonly #epochs: Epochs
  readonly #server: KeyServer
  readonly #waitingFrames: WaitingFrames
  readonly #openingKeys: OpeningKeys
  readonly #sealingKeys: SealingKeys
  readonly #logProgress = new LogProgress()
  #effects: RoomKeyEffect[] = []

  /** Undefined until we first enter the room. */
  #self: MemberEntry | undefined
  #isConnected = false
  /** When our socket was lost. `NEVER` while it is connected. */
  #interruptedAtMs = NEVER
  /**
   * Members that were reported while we were not in the room. We advance the keys for them in
   * `#onEntered`, once we have all of them and can sort them into the order of the log.
   */
  readonly #pendingJoins = new Map<string, MemberEntry>()

  /** Our timeouts are multiples of this duration, which grows on an overloaded device. */
  #patienceMs = PATIENCE_MIN_MS
  /** True while the host measures this device's speed, from which we derive `#patienceMs`. */
  #isMeasuring = false
  #wakeAtMs = NEVER
  #isClosed = false

  constructor(options: RoomKeyOptions) {
    this.#options = options
    this.#members = new MemberTable(options.self)
    this.#store = new KeyStore(this.#members)
    this.#epochs = new Epochs({ ...options, members: this.#members, store: this.#store })
    this.#server = new KeyServer(this.#members, this.#store)
    this.#waitingFrames = new WaitingFrames(this.#members)

    const parts = {
      members: this.#members,
      store: this.#store,
      log: this.#logProgress,
      markUsed: (epoch: Epoch, nowMs: number) =>
        this.#epochs.markUsed(epoch, this.#patienceMs, nowMs),
      emit: (effect: RoomKeyEffect) => this.#effects.push(effect),
    }

    this.#openingKeys = new OpeningKeys({
      ...parts,
      frames: this.#waitingFrames,
      isConnected: () => this.#isConnected,
    })
    this.#sealingKeys = new SealingKeys({ ...options, ...parts, epochs: this.#epochs })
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
  endpointOf(member: string): string | undefined {
    return this.#members.present(member)?.entry.endpoint
  }

  /** Returns the hash of the member that is in the room with this endpoint. */
  memberAt(endpoint: string): string | undefined {
    return this.#members.all().find(({ entry }) => entry.endpoint === endpoint)?.entry.hash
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
        return this.#onMemberChanged(input.member, nowMs)

      case 'left':
        return this.#onMemberLeft(input, nowMs)

      case 'outsiderRevoked':
        return this.#store.banOutsiders(nowMs)

      case 'entered':
        return this.#onEntered(input, nowMs)

      case 'interrupted':
        this.#isConnected = false
        this.#interruptedAtMs = Math.min(this.#interruptedAtMs, input.atMs)
        return

      case 'record':
        return this.#onRecord(input, nowMs)

      case 'ownRecord':
        this.#logProgress.markSeen(input.at)
        return this.#epochs.onOwnRecord(input.at, nowMs)

      case 'open':
        return this.#openingKeys.request(input, nowMs)

      case 'seal':
        return this.#sealingKeys.request(input)

      case 'cancelSeal':
        return this.#sealingKeys.cancel(input.token)

      case 'request': {
        const expiresAtMs = nowMs + FETCH_PATIENCES * this.#patienceMs
        return this.#server.add(input.endpoint, input.message, expiresAtMs)
      }

      case 'answer':
        return this.#receiveAnswer(input.from, input.message, nowMs)

      case 'requestSettled':
        return this.#onRequestSettled(input)

      case 'measured':
        return this.#updatePatience(input.operationMs)

      case 'wake':
        return
    }
  }

  // ---- the room's log ---------------------------------------------------------------------------
  //
  // Every member advances its keys for each join, in the order of the log, so that all arrive at
  // the same keys without exchanging a message. A leave starts the countdown to a new epoch.

  #onMemberChanged(member: MemberEntry, nowMs: number): void {
    const isNew = this.#members.present(member.hash) === undefined
    this.#members.set(member)

    if (!member.isReachable) {
      this.#stopWaitingFor(member.hash)
    }

    if (!this.#isConnected) {
      if (isNew) {
        this.#pendingJoins.set(member.hash, member)
      }

      return
    }

    this.#logProgress.markSeen(member.joinedAt)

    if (isNew) {
      this.#store.admit(member.hash)
      this.#openingKeys.retryAfterJoin(nowMs)
    }
  }

  #onMemberLeft(
    { member, isRevoked, atMs }: Extract<RoomKeyInput, { kind: 'left' }>,
    nowMs: number,
  ): void {
    // A leave that we learn of when we reconnect may be as old as our interruption.
    const leftAtMs = Math.min(atMs, this.#interruptedAtMs)
    const excludedAtMs = isRevoked ? leftAtMs : leftAtMs + FORMER_HOLDER_MS

    const wasPresent = this.#members.remove(member, excludedAtMs)
    if (!wasPresent) {
      return
    }

    this.#store.onLeft(member, excludedAtMs, nowMs)
    this.#stopWaitingFor(member)

    // In a small room, a message may go to the log only under a key that no former member holds. A
    // sender that is about to close has no time to distribute such a key, so we replace the key as
    // soon as a member leaves.
    if (this.#members.size <= SMALL_ROOM_PEERS_MAX) {
      this.#epochs.excludeOutsiders()
    }
  }

  /**
   * Catches up with the joins that were reported while we were entering, and restarts all waits.
   */
  #onEntered(input: Extract<RoomKeyInput, { kind: 'entered' }>, nowMs: number): void {
    const { self, continuity, atMs } = input
    const isNewMembership = this.#self === undefined || isAfter(self.joinedAt, this.#self.joinedAt)

    this.#self = self
    this.#isConnected = true
    this.#interruptedAtMs = NEVER
    this.#logProgress.onEntered(self.joinedAt, { isNewMembership })
    this.#members.set(self)
    this.#store.onEntered(atMs)

    for (const { entry } of this.#members.all()) {
      this.#logProgress.markSeen(entry.joinedAt)
    }

    for (const member of inLogOrder([...this.#pendingJoins.values()])) {
      this.#store.admit(member)
    }

    this.#pendingJoins.clear()

    // We may have missed a ban or an epoch, so we ask for the current key like a newcomer.
    if (isNewMembership || continuity === 'gap') {
      this.#store.setCurrent(undefined, nowMs)
    }

    this.#epochs.onEntered(this.#epochContext(self, nowMs))
    this.#waitingFrames.restart(nowMs)
    this.#openingKeys.retryAll(nowMs)
  }

  #onRecord(input: Extract<RoomKeyInput, { kind: 'record' }>, nowMs: number): void {
    const announcer = this.#members.known(input.sender)
    if (announcer === undefined || this.#self === undefined) {
      return
    }

    this.#logProgress.markSeen(input.at)
    const context = this.#epochContext(this.#self, nowMs)
    this.#epochs.onRecord(announcer, input.record, input.at, context)
  }

  // ---- fetching ---------------------------------------------------------------------------------
  //
  // A *fetch* is one attempt to obtain a key from other members (fetch.ts). Its waits are multiples
  // of the *patience*, which we derive from how fast this device does cryptography.

  get #fetches(): Fetch[] {
    return [...this.#epochs.fetches, ...this.#waitingFrames.fetches]
  }

  #fetchesOf(keyId: string): Fetch[] {
    return this.#fetches.filter(({ options }) => options.wanted === keyId)
  }

  #stopWaitingFor(member: string): void {
    for (const fetch of this.#fetches) {
      fetch.close(member)
    }
  }

  #onRequestSettled(input: Extract<RoomKeyInput, { kind: 'requestSettled' }>): void {
    const { to, wanted, isDelivered } = input
    for (const fetch of this.#fetchesOf(wanted)) {
      if (isDelivered) {
        fetch.onRequestDelivered()
      } else {
        fetch.close(to)
      }
    }
  }

  #receiveAnswer(from: string, answer: KeyAnswer, nowMs: number): void {
    const { wanted } = answer

    // Find the fetch that has an open request to this member, and close that request. `close`
    // returns false if there is none, so unsolicited answers match no fetch.
    const fetch = this.#fetchesOf(wanted).find((candidate) => candidate.close(from))
    if (fetch === undefined) {
      // Usually another member was faster.
      this.#effects.push({ kind: 'drop', reason: 'stale' })
      return
    }

    const isAccepted =
      answer.kind === 'grant'
        ? this.#acceptGrant(from, answer, fetch, nowMs)
        : this.#acceptPresenceKey(answer.secret, wanted, nowMs)
    if (!isAccepted) {
      this.#effects.push({ kind: 'drop', reason: 'not-a-key' })
    }

    this.#openingKeys.retryAll(nowMs)

    // A fetch's *source* is the member that announced or used the key.
    const { source } = fetch.options
    if (isAccepted && source !== undefined) {
      this.#openingKeys.trust(source)
    }

    if (from === source) {
      this.#openingKeys.failUnanswered(fetch.options)
    }
  }

  #acceptPresenceKey(secret: Uint8Array, wanted: string, nowMs: number): boolean {
    const isWanted = presenceKey(secret).id === wanted
    if (isWanted) {
      this.#store.addPresenceKey(secret, nowMs)
    }

    return isWanted
  }

  /**
   * Checks the keys that a member has sent us, and stores them. Returns false if they are invalid.
   */
  #acceptGrant(from: string, grant: KeyGrant, fetch: Fetch, nowMs: number): boolean {
    const { wanted, expectedFounders = [], madeAt } = fetch.options

    // The *founders* are the members that were in the room when the epoch began. Our request may
    // contain a guess of that list, and if the guess was right, the answer omits the list.
    const founders = grant.founders.length > 0 ? grant.founders : expectedFounders

    // Some founders may have left since, so the list may be longer than the room, but not by much.
    const plausibleFoundersMax = 2 * this.#members.size + FORMER_MEMBERS_MAX
    if (founders.length > plausibleFoundersMax) {
      return false
    }

    // The member that sent the keys must be listed as a holder, as must we. Otherwise its departure
    // would not make us replace the key.
    const chain = KeyChain.from(this.#options.tag, { ...grant, founders })
    if (!chain?.isHeldBy(from, grant.step) || !chain.isHeldBy(this.#options.self)) {
      return false
    }

    // The answer may lack the key that we named in two cases: we asked for whichever key is current
    // (`CURRENT`), or it belongs to the epoch that the log has announced.
    const hasWantedKey = chain.key(wanted) !== undefined
    if (!hasWantedKey && !this.#epochs.isAnswer(chain, fetch)) {
      return false
    }

    // Catch up with the members that have joined since the key was made.
    for (const member of this.#members.holdersSince(madeAt)) {
      chain.admit(member)
    }

    if (wanted === CURRENT) {
      for (const secret of grant.olderPresence) {
        this.#store.addPresenceKey(secret, nowMs)
      }
    }

    const epoch = this.#store.add(chain, nowMs)
    this.#epochs.onFetched(epoch, fetch, nowMs)
    return true
  }

  #requestKey(fetch: Fetch, self: MemberEntry, nowMs: number): void {
    const to = fetch.next(self.slot, this.#members.reachable(), this.#options.random, nowMs)
    if (to === undefined) {
      return
    }

    const { wanted, expectedFounders } = fetch.options
    const expectedList = expectedFounders && listHash(expectedFounders)
    const message: KeyRequest = { kind: 'request', wanted, asker: self.hash, expectedList }
    this.#effects.push({ kind: 'sendRequest', to, message })
    this.#measureDeviceSpeed()
  }

  #measureDeviceSpeed(): void {
    if (!this.#isMeasuring) {
      this.#isMeasuring = true
      this.#effects.push({ kind: 'measure' })
    }
  }

  #updatePatience(operationMs: number): void {
    // The patience at most halves, because one quick operation does not end an overload.
    const patienceMs = Math.max(OPERATIONS_PER_FETCH * operationMs, this.#patienceMs / 2)
    this.#patienceMs = Math.min(Math.max(patienceMs, PATIENCE_MIN_MS), PATIENCE_MAX_MS)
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

  /** Runs after every input. */
  #advance(nowMs: number): void {
    if (this.#store.sweepAtMs <= nowMs) {
      this.#store.sweep(nowMs)
    }

    if (this.#sealingKeys.needsKeyWithoutFormerMembers) {
      this.#epochs.excludeOutsiders()
    }

    const nextFetchAtMs =
      this.#areTimersRunning && this.#self ? this.#advanceTimers(this.#self, nowMs) : NEVER

    // We do not send while joins are pending, because the key has not been advanced for those
    // members yet, and they could not read the frame.
    const usable = this.#pendingJoins.size === 0 ? this.#store.usable(nowMs) : undefined
    this.#sealingKeys.serve(usable, nowMs)

    // Newcomers wait while a newer key is on its way to us.
    const chainForNewcomers = this.#epochs.isExpectingKey ? undefined : usable?.chain
    this.#effects.push(...this.#server.serve(chainForNewcomers, nowMs))
    this.#sealingKeys.resealPresenceIfDue()

    const nextEpochAtMs = this.#areTimersRunning ? this.#epochs.wakeAtMs : NEVER
    this.#wakeAtMs = Math.min(nextFetchAtMs, nextEpochAtMs, this.#store.sweepAtMs)
  }

  /** Starts the epochs, fetches and requests that are due. Returns when the next one will be. */
  #advanceTimers(self: MemberEntry, nowMs: number): number {
    const patienceMs = this.#patienceMs
    const record = this.#epochs.advance(this.#epochContext(self, nowMs))
    if (record !== undefined) {
      this.#effects.push({ kind: 'appendRecord', record })
      this.#measureDeviceSpeed()
    }

    this.#openingKeys.fail(this.#waitingFrames.takeExpired(patienceMs, nowMs))

    // A key that is already on its way will probably open the waiting frames too.
    if (!this.#epochs.isExpectingKey) {
      this.#waitingFrames.startFetches(patienceMs, nowMs)
    }

    let wakeAtMs = this.#waitingFrames.wakeAtMs(patienceMs, nowMs)
    for (const fetch of this.#fetches) {
      if (fetch.isDue(patienceMs, nowMs)) {
        this.#requestKey(fetch, self, nowMs)
      }

      wakeAtMs = Math.min(wakeAtMs, Math.max(fetch.nextRoundAtMs(patienceMs), nowMs))
    }

    return wakeAtMs
  }

  #epochContext(self: MemberEntry, nowMs: number): EpochContext {
    const { hasWaitingSender } = this.#sealingKeys
    return {
      self,
      seen: this.#logProgress.lastSeen,
      patienceMs: this.#patienceMs,
      hasWaitingSender,
      nowMs,
    }
  }
}

// The keys of a room's broadcasts and presence. They travel only over links.
//
// In a small room, each member has its *own key*. It replaces that at every join and leave, and
// sends it to the others, who are its *readers*. A large room has a *shared key*, which the oldest
// member makes, and each member gets from an older one, along a tree.
//
// A key has a part that opens only presence, because the edge keeps presence for later members.
//
// Invariants (proofs/room-keys.pv)
// 1. Only its readers get an own key, from its maker or from each other.
// 2. Only those whom the giver sees as members get a shared key, and only once the giver has seen
//    every leave that its maker had seen.
// 3. Nobody sends with a shared key for more than 30 seconds after a leave that its maker had not
//    seen, or at all after such a ban. A newcomer learns that deadline from the giver.

import { utf8, Writer } from '../../core/base/formats/bytes.ts'
import { toBase64url } from '../../core/base/formats/encoding.ts'
import type { Random } from '../../core/base/machine-interface.ts'
import { type AeadKey, SIZES, type Suite } from '../../core/crypto/suite.ts'
import { CARD_LIFETIME_MS } from '../../core/link/limits.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../core/webrtc/negotiation/limits.ts'
import { parentRank } from '../key-tree.ts'
import { type BodyOf, type Grant, KEY_ID_BYTES } from './frames.ts'
import { DEPARTED_TICKS } from './limits.ts'

/** How long a shared key may be used after a leave. All leaves of that time share one new key. */
export const FORMER_HOLDER_MS = 30_000

/**
 * A shared key is used for the first time, and a key is passed on for the second after its last
 * use. A newcomer that is given a recording can therefore read about ten minutes of the past.
 */
const SHARED_LIFETIME_MS = 480_000
const RETENTION_MS = 120_000

/** A sender gets the next shared key this long before it needs it. */
const LEAD_MS = 10_000

/** The wait for a member to acknowledge our request. It doubles with each member that we ask. */
const PATIENCE_TICKS = 2
/** In a small room the key is usually on its way already, so we wait this long before we ask. */
const FIRST_ASK_TICKS = 2
const GIVE_UP_TICKS = 60
/** In a large room, we ask this many members of the tree before we ask a key's sender. */
const TREE_ATTEMPTS_MAX = 2
/** If this many members have not supplied a shared key for sending, we make one. */
const FRESH_ATTEMPTS_MAX = 3

/** Limits on what one member can make us remember. */
const WISHES_OF_SENDER_MAX = 32
const OPEN_REQUESTS_MAX = 256
const KNOWN_KEYS_MAX = 5_000

/** So many ids or grants fit into a message without delaying the link. */
const REQUEST_IDS_MAX = 1_200

/** Stands in a request for "a shared key with which I may send". */
const FRESH = ''

const PRESENCE_PART_LABEL = utf8('waypost/1 room presence part')
const CIPHER_LABEL = utf8('waypost/1 room cipher')
const ID_LABEL = utf8('waypost/1 room key id')

export interface KeyHolder {
  readonly connectionId: string
  readonly sinceMs: number
}

export type KeyMessage = BodyOf<'keysWanted' | 'keys'>
export type KeyUse = 'messages' | 'presence'

export interface KeysHost<Member> {
  readonly suite: Pick<Suite, 'hash' | 'gcm' | 'random'>
  readonly random: Random
  readonly connectionId: string
  /** When we joined, as the others see it. */
  sinceMs(): number
  /** A clock that keeps running while the device sleeps. */
  nowMs(): number
  isReachable(member: Member): boolean
  /** Resolves to true when the member has the message, or to false if it may not get it. */
  send(member: Member, message: KeyMessage): Promise<boolean>
  /** Called when we begin to wait for a key, and so need ticks. */
  onWaiting(): void
}

export interface RoomKey {
  /** It commits to the secret, to `madeAtMs` and to the readers. */
  readonly id: string
  readonly idBytes: Uint8Array
  /** The latest change of the roster that its maker knew. */
  readonly madeAtMs: number
  /** The connection ids of an own key's readers. Empty for a shared key. */
  readonly readers: readonly string[]
  readonly presencePart: Uint8Array
  readonly presence: AeadKey
  /** Both are undefined if we have only the part for presence. */
  secret: Uint8Array | undefined
  messages: AeadKey | undefined
  /** When its last use ends, by our own clock, which nobody else can extend. */
  expiresAtMs: number
}

/** A key that we are waiting for. */
interface Wish<Member> extends PromiseWithResolvers<RoomKey | undefined> {
  /** The first member that has used it. Undefined for `FRESH`. */
  readonly sender: Member | undefined
  readonly asked: Set<Member>
  attempts: number
  ticks: number
  askAtTicks: number
}

export class RoomKeys<Member extends KeyHolder> {
  /** The time of the latest join or leave that we know of, by the edge's clock. */
  seenAtMs = 0

  readonly #host: KeysHost<Member>
  readonly #members = new Set<Member>()
  readonly #known = new Map<string, RoomKey>()
  /** The keys that each member, and we as `undefined`, have last used. These are not forgotten. */
  readonly #inUse = new Map<Member | undefined, { [use in KeyUse]?: RoomKey }>()

  #own: { readonly key: Promise<RoomKey>; readonly expiresAtMs: number } | undefined
  #shared: RoomKey | undefined
  /** The keys that have been `#shared`. */
  readonly #sentWith = new WeakSet<RoomKey>()
  #enteredAtMs = 0
  /** The recent leaves and bans, each with the time until which an older key may still be used. */
  #leaves: { readonly atMs: number; readonly untilMs: number }[] = []

  /** When we last excluded a member by ourselves, for which there is no time of the edge. */
  #excludedAtMs = Number.NEGATIVE_INFINITY

  readonly #wishes = new Map<string, Wish<Member>>()
  /** What members have asked for that we could not give them yet. */
  readonly #requests = new Map<Member, Set<string>>()
  #isAskingScheduled = false
  #isClosed = false

  constructor(host: KeysHost<Member>) {
    this.#host = host
  }

  get isSmall(): boolean {
    return this.#members.size < SMALL_ROOM_PEERS_MAX
  }

  // ---- members ----------------------------------------------------------------------------------

  has(member: Member): boolean {
    return this.#members.has(member)
  }

  see(atMs: number): void {
    this.seenAtMs = Math.max(this.seenAtMs, atMs)
  }

  /**
   * Call this when the edge has welcomed us. If it counts us as new, others may have come and gone
   * unseen, so we give up our shared key as after a leave.
   */
  onEntered(): void {
    const sinceMs = this.#host.sinceMs()
    if (sinceMs !== this.#enteredAtMs) {
      this.#endSharedBy(this.#host.nowMs() + FORMER_HOLDER_MS)
    }

    this.#enteredAtMs = sinceMs
    this.see(sinceMs)
  }

  add(member: Member): void {
    this.see(member.sinceMs)
    this.#members.add(member)
    this.#own = undefined
  }

  /** `member` is undefined if someone who had left before has been banned. */
  remove(member: Member | undefined, atMs: number, { isBanned }: { isBanned: boolean }): void {
    const nowMs = this.#host.nowMs()
    const untilMs = nowMs + (isBanned ? 0 : FORMER_HOLDER_MS)
    this.see(atMs)

    if (isBanned && atMs === 0) {
      this.#excludedAtMs = nowMs
    }

    // Of the leaves whose time is over, the latest rules out all keys that the others do.
    const lastOver = this.#leaves.findLast((leave) => leave.untilMs <= nowMs)
    this.#leaves = this.#leaves.filter((leave) => leave.untilMs > nowMs || leave === lastOver)
    this.#leaves.push({ atMs: this.seenAtMs, untilMs })
    this.#endSharedBy(untilMs)

    if (member !== undefined) {
      // Its requests go first, because unpinning serves the open ones, with keys made after its
      // leave.
      this.#requests.delete(member)
      this.#pin(member, 'messages', undefined)
      this.#members.delete(member)
      this.#inUse.delete(member)
      this.#own = undefined
    }
  }

  #endSharedBy(atMs: number): void {
    if (this.#shared !== undefined) {
      this.#shared.expiresAtMs = Math.min(this.#shared.expiresAtMs, atMs)
    }
  }

  // ---- using keys -------------------------------------------------------------------------------

  /** Returns the key for a frame to those who are members now. */
  async forSending(use: KeyUse): Promise<RoomKey> {
    const key = await (this.isSmall ? this.ensureOwnKey() : this.#findShared())

    this.#pin(undefined, use, key)
    return key
  }

  /** In a small room, call this after a change of members, so that they have the key in advance. */
  ensureOwnKey(): Promise<RoomKey> {
    const nowMs = this.#host.nowMs()

    if (this.#own === undefined || this.#own.expiresAtMs <= nowMs) {
      this.#own = { key: this.#makeOwnKey(), expiresAtMs: nowMs + CARD_LIFETIME_MS }
    }

    return this.#own.key
  }

  /** Resolves to the key of a member's frame, or to undefined if we cannot get it. */
  async find(id: string, sender: Member, use: KeyUse): Promise<RoomKey | undefined> {
    let key = this.#known.get(id)

    // We may be given the part for presence first.
    while (key?.[use] === undefined) {
      const wishesOfSender = [...this.#wishes.values()].filter((wish) => wish.sender === sender)
      if (!this.#wishes.has(id) && wishesOfSender.length >= WISHES_OF_SENDER_MAX) {
        return undefined
      }

      // If we were waiting for another member that named this key, its failure is not the sender's.
      const isWishOfOther = (this.#wishes.get(id)?.sender ?? sender) !== sender
      key = await this.#wishFor(id, sender)

      const mayTryAgain = isWishOfOther && this.#members.has(sender) && !this.#isClosed
      if (key === undefined && !mayTryAgain) {
        return undefined
      }
    }

    this.#pin(sender, use, key)
    return key
  }

  #findShared(): RoomKey | Promise<RoomKey> {
    const shared = this.#shared
    const remainingMs = (shared?.expiresAtMs ?? 0) - this.#host.nowMs()

    // The wish for a fresh key never fails, because in the end we make one.
    const next = remainingMs > LEAD_MS ? undefined : this.#wishFor(FRESH, undefined)
    return (remainingMs > 0 ? shared : next) as RoomKey | Promise<RoomKey>
  }

  /** Keeps a member's latest key, and the one before it for as long as its frames may be late. */
  #pin(member: Member | undefined, use: KeyUse, key: RoomKey | undefined): void {
    const inUse = this.#inUse.get(member) ?? {}
    const previous = inUse[use]
    if (previous === key || (member !== undefined && !this.#members.has(member))) {
      return
    }

    if (previous?.readers.length && use === 'messages') {
      previous.expiresAtMs = this.#host.nowMs()
    }

    this.#inUse.set(member, { ...inUse, [use]: key })
    this.#serveRequests()
  }

  // ---- making and learning keys -----------------------------------------------------------------

  async #makeOwnKey(): Promise<RoomKey> {
    const members = [...this.#members]
    const readers = [this.#host, ...members].map(({ connectionId }) => connectionId)
    const key = await this.#makeKey(readers)
    this.#pin(undefined, 'messages', key)

    // A newcomer needs the key of our presence in the roster too.
    const keys = new Set([this.#inUse.get(undefined)?.presence ?? key, key])
    for (const member of members) {
      this.#give(member, [...keys])
    }

    return key
  }

  async #makeKey(readers: readonly string[]): Promise<RoomKey> {
    const secret = this.#host.suite.random(SIZES.aeadKey)
    const usableMs = readers.length === 0 ? SHARED_LIFETIME_MS : 0
    const grant = { isWhole: true, secret, madeAtMs: this.seenAtMs, usableMs, readers }
    const key = await deriveKey(this.#host.suite, grant)

    this.#forgetOldKeys()
    return this.#add(key, usableMs, { isOurs: true })
  }

  /** Anyone may give us a key that opens frames. We send only with those of current members. */
  async #accept(giver: Member, grant: Grant): Promise<void> {
    const derived = await deriveKey(this.#host.suite, grant)

    // A key that is ahead of our roster could be dated beyond its giver's own leave.
    const isCurrent = this.#members.has(giver) && grant.madeAtMs <= this.seenAtMs

    // What is left of a key's lifetime shows how old it is.
    const ageMs = SHARED_LIFETIME_MS - grant.usableMs
    const isForSending = isCurrent && this.#host.nowMs() - ageMs > this.#excludedAtMs
    const key = this.#add(derived, isForSending ? grant.usableMs : 0, { isOurs: false })

    if (key.secret !== undefined && key.readers[0] === giver.connectionId) {
      this.#pin(giver, 'messages', key)
    }
  }

  #add(derived: RoomKey, usableMs: number, { isOurs }: { isOurs: boolean }): RoomKey {
    const nowMs = this.#host.nowMs()

    // We may have had it only for reading. But once we have sent with a key, nobody can extend it.
    const known = this.#known.get(derived.id)
    const isUpgrade = !known?.secret || (usableMs > 0 && !this.#sentWith.has(known))
    if (known !== undefined && !(derived.secret && isUpgrade)) {
      return known
    }

    const key = Object.assign(known ?? derived, derived)
    const laterLeaves = this.#leaves.filter(({ atMs }) => atMs > key.madeAtMs)
    const deadlines = laterLeaves.map(({ untilMs }) => Math.max(untilMs, nowMs))
    key.expiresAtMs = Math.min(nowMs + Math.min(usableMs, SHARED_LIFETIME_MS), ...deadlines)

    const isShared = key.readers.length === 0 && key.secret !== undefined
    const isFresher = isShared && key.expiresAtMs > Math.max(nowMs, this.#shared?.expiresAtMs ?? 0)
    const isWanted = this.#wishes.has(key.id) || (isFresher && this.#wishes.has(FRESH))
    if (!isOurs && !isWanted && this.#known.size >= KNOWN_KEYS_MAX) {
      return key
    }

    this.#known.set(key.id, key)
    this.#fulfil(key.id, key)

    if (isFresher) {
      // The one that it replaces is no longer ours to pass on for sending.
      this.#endSharedBy(nowMs)
      this.#shared = key
      this.#sentWith.add(key)
      this.#fulfil(FRESH, key)
    }

    this.#serveRequests()
    return key
  }

  #forgetOldKeys(): void {
    const oldestMs = this.#host.nowMs() - RETENTION_MS
    const old = [...this.#known.values()].filter(({ expiresAtMs }) => expiresAtMs < oldestMs)

    for (const key of old) {
      const isOwnKeyInUse = key.readers.length > 0 && this.#isInUse(key, 'messages')

      if (!isOwnKeyInUse) {
        key.secret = undefined
        key.messages = undefined
      }

      if (!isOwnKeyInUse && !this.#isInUse(key, 'presence')) {
        this.#known.delete(key.id)
      }
    }
  }

  #isInUse(key: RoomKey, use: KeyUse): boolean {
    return [...this.#inUse.values()].some((keys) => keys[use] === key)
  }

  // ---- giving keys ------------------------------------------------------------------------------

  async receive(from: Member, message: KeyMessage): Promise<void> {
    this.#forgetOldKeys()

    if (message.kind === 'keysWanted') {
      return this.#answer(from, message)
    }

    const grants = message.grants
      .slice(0, REQUEST_IDS_MAX)
      .filter(({ readers }) => readers.length <= SMALL_ROOM_PEERS_MAX)
    await Promise.all(grants.map((grant) => this.#accept(from, grant)))

    // Its best key is one that we may not use, and nobody else will have a better one.
    const hasAnswered = grants.some(({ usableMs }) => usableMs > LEAD_MS)
    if (hasAnswered && this.#wishes.get(FRESH)?.asked.has(from)) {
      await this.#makeKey([])
    }

    for (const id of message.refused) {
      this.#onRefused(id, from)
    }
  }

  /** Only the sender's refusal is final. Any other may be a lie, so we then ask the sender. */
  #onRefused(id: string, from: Member): void {
    const wish = this.#wishes.get(id)
    if (wish?.sender === undefined) {
      return
    }

    if (wish.sender === from) {
      this.#fulfil(id, undefined)
    } else if (wish.asked.has(from) && !wish.asked.has(wish.sender) && this.#canAsk(wish.sender)) {
      wish.attempts = TREE_ATTEMPTS_MAX
      wish.askAtTicks = 0
      this.#askSoon()
    }
  }

  /** True if the member that we have just added is about to ask us for its keys. */
  isParentOf(newcomer: Member): boolean {
    const sinceMs = this.#host.sinceMs()
    if (this.isSmall || newcomer.sinceMs < this.seenAtMs) {
      return false
    }

    const rank = [...this.#members].filter((member) => member.sinceMs < sinceMs).length
    return rank === parentRank(this.#members.size)
  }

  /** Answers a newcomer's first request in advance, under the same rules as any other. */
  offerTo(newcomer: Member): void {
    const ofPresence = [...this.#inUse.values()].flatMap(({ presence }) => presence?.id ?? [])
    const ids = [FRESH, ...new Set(ofPresence)]

    this.#answer(newcomer, { kind: 'keysWanted', isFromSender: false, ids })
  }

  #answer(asker: Member, { ids: allIds, isFromSender }: BodyOf<'keysWanted'>): void {
    if (!this.#members.has(asker)) {
      return
    }

    const ids = new Set(allIds.slice(0, REQUEST_IDS_MAX))

    // An own key never gets more readers. And of a key that we have used ourselves, we will never
    // have more to give than now.
    const refused = [...ids].filter((id) => {
      const { secret, readers = [] } = this.#known.get(id) ?? {}
      const isForOthers = readers.length > 0 && !readers.includes(asker.connectionId)

      return isForOthers || (isFromSender && secret === undefined)
    })

    this.#give(asker, this.#takeAvailable(asker, ids), refused)

    // This makes us ask our own parent, unless we are doing that already.
    if (ids.has(FRESH)) {
      void this.#findShared()
    }

    const open = [...(this.#requests.get(asker) ?? []), ...ids].slice(-OPEN_REQUESTS_MAX)
    if (open.length > 0) {
      this.#requests.set(asker, new Set(open))
    }
  }

  #serveRequests(): void {
    for (const [asker, ids] of this.#requests) {
      this.#give(asker, this.#takeAvailable(asker, ids))

      if (ids.size === 0) {
        this.#requests.delete(asker)
      }
    }
  }

  /** Returns those of the keys that the member may have, and takes them out of `ids`. */
  #takeAvailable(asker: Member, ids: Set<string>): RoomKey[] {
    const shared = this.#shared
    const fresh = shared && shared.expiresAtMs - this.#host.nowMs() > LEAD_MS ? shared : undefined
    const keys = new Set<RoomKey>()

    for (const id of ids) {
      const key = id === FRESH ? fresh : this.#known.get(id)

      if (key !== undefined && (this.#mayRead(asker, key) || this.#isPresenceKey(key))) {
        ids.delete(id)
        keys.add(key)
      }
    }

    return [...keys]
  }

  /** Even this part must not go to a member whose leave the key's maker has seen before us. */
  #isPresenceKey(key: RoomKey): boolean {
    return key.madeAtMs <= this.seenAtMs && this.#isInUse(key, 'presence')
  }

  #mayRead({ connectionId }: Member, { secret, readers, madeAtMs }: RoomKey): boolean {
    const isShared = readers.length === 0
    const isAllowed = isShared ? madeAtMs <= this.seenAtMs : readers.includes(connectionId)

    return secret !== undefined && isAllowed
  }

  #give(member: Member, keys: readonly RoomKey[], refused: readonly string[] = []): void {
    const grants = keys.map((key): Grant => {
      const { madeAtMs, readers } = key
      const secret = this.#mayRead(member, key) ? key.secret : undefined

      // Only the key with which we send ourselves has a deadline that follows the leaves.
      const remainingMs = key === this.#shared ? key.expiresAtMs - this.#host.nowMs() : 0
      const usableMs = Math.max(0, Math.floor(remainingMs))

      return { isWhole: !!secret, secret: secret ?? key.presencePart, madeAtMs, usableMs, readers }
    })

    if (grants.length + refused.length > 0 && this.#members.has(member)) {
      void this.#host.send(member, { kind: 'keys', refused, grants })
    }
  }

  // ---- asking for keys --------------------------------------------------------------------------

  /** Returns false if we are not waiting for any key. */
  tick(): boolean {
    for (const [id, wish] of this.#wishes) {
      if (++wish.ticks > GIVE_UP_TICKS && id !== FRESH) {
        this.#fulfil(id, undefined)
      }
    }

    this.#ask()
    return this.#wishes.size > 0
  }

  /** Ends all waits, because the room has closed. */
  close(): void {
    this.#isClosed = true

    for (const id of this.#wishes.keys()) {
      if (id !== FRESH) {
        this.#fulfil(id, undefined)
      }
    }
  }

  #wishFor(id: string, sender: Member | undefined): Promise<RoomKey | undefined> {
    let wish = this.#wishes.get(id)

    if (wish === undefined) {
      const isOnItsWay = this.isSmall && sender !== undefined && this.#canAsk(sender)
      const askAtTicks = isOnItsWay ? FIRST_ASK_TICKS : 0

      wish = {
        ...Promise.withResolvers(),
        sender,
        asked: new Set(),
        attempts: 0,
        ticks: 0,
        askAtTicks,
      }
      this.#wishes.set(id, wish)
      this.#host.onWaiting()
      this.#askSoon()
    }

    return wish.promise
  }

  #fulfil(id: string, key: RoomKey | undefined): void {
    this.#wishes.get(id)?.resolve(key)
    this.#wishes.delete(id)
  }

  /** A newcomer finds many unknown keys at once, and asks for them in one message. */
  #askSoon(): void {
    if (!this.#isAskingScheduled) {
      this.#isAskingScheduled = true

      void Promise.resolve().then(() => {
        this.#isAskingScheduled = false
        this.#ask()
      })
    }
  }

  #canAsk(member: Member): boolean {
    return this.#members.has(member) && this.#host.isReachable(member)
  }

  /** Asks the next member for each key whose wait is over. */
  #ask(): void {
    const due = [...this.#wishes].filter(([, { ticks, askAtTicks }]) => ticks >= askAtTicks)
    if (due.length === 0) {
      return
    }

    const sinceMs = this.#host.sinceMs()
    const older = [...this.#members]
      .filter((member) => member.sinceMs < sinceMs)
      .sort((one, other) => one.sinceMs - other.sinceMs)

    const requests = new Map<Member, [string, Wish<Member>][]>()
    const draw = this.#host.random()

    for (const [id, wish] of due) {
      const helper = this.#chooseHelper(wish, older, draw)
      wish.askAtTicks = wish.ticks + PATIENCE_TICKS * 2 ** wish.attempts

      if (helper !== undefined) {
        wish.asked.add(helper)
        wish.attempts++
        requests.set(helper, [...(requests.get(helper) ?? []), [id, wish]])
      } else if (id === FRESH) {
        void this.#makeKey([])
      } else if (wish.ticks >= DEPARTED_TICKS && !this.#members.has(wish.sender as Member)) {
        this.#fulfil(id, undefined)
      } else {
        wish.asked.clear() // They may have come to know it, or others may have returned.
      }
    }

    for (const [helper, wishes] of requests) {
      void this.#request(helper, wishes, older.length)
    }
  }

  /**
   * In a large room we ask our parent in the tree, and then some other older member, so that a
   * frozen member does not send everyone to the same one. The key's sender comes after those.
   */
  #chooseHelper({ sender, asked, attempts }: Wish<Member>, older: Member[], draw: number) {
    const isCandidate = (member: Member | undefined): member is Member =>
      member !== undefined && !asked.has(member) && this.#canAsk(member)

    const pickFrom = (members: Iterable<Member>) => {
      const candidates = [...members].filter(isCandidate)
      return candidates[Math.floor(draw * candidates.length)]
    }

    const ancestors: (Member | undefined)[] = []
    for (let rank = older.length; rank > 0; ancestors.push(older[rank])) {
      rank = parentRank(rank)
    }

    const fromTree = (attempts === 0 ? ancestors.find(isCandidate) : undefined) ?? pickFrom(older)
    if (sender === undefined) {
      return attempts < FRESH_ATTEMPTS_MAX ? fromTree : undefined
    }

    const prefersSender = this.isSmall || attempts >= TREE_ATTEMPTS_MAX || fromTree === undefined
    return prefersSender && isCandidate(sender) ? sender : (fromTree ?? pickFrom(this.#members))
  }

  async #request(helper: Member, wishes: [string, Wish<Member>][], rank: number): Promise<void> {
    const ids = wishes.map(([id]) => id)
    const isFromSender = wishes.every(([, { sender }]) => sender === helper)
    const isReceived = await this.#host.send(helper, { kind: 'keysWanted', isFromSender, ids })

    // The helper is alive, and is getting the keys itself. The deeper we are in the tree, the
    // longer we give it, so that those above us try others first.
    for (const [, wish] of isReceived && !this.isSmall ? wishes : []) {
      wish.askAtTicks += 2 * Math.ceil(Math.log2(1 + rank))
    }
  }
}

/** Derives a key's ciphers and its id. Its `expiresAtMs` is left to the caller. */
async function deriveKey(
  { hash, gcm }: Pick<Suite, 'hash' | 'gcm'>,
  grant: Grant,
): Promise<RoomKey> {
  const { madeAtMs, readers } = grant
  const secret = grant.isWhole ? grant.secret.slice() : undefined
  const presencePart = secret ? await hash.hmac(secret, PRESENCE_PART_LABEL) : grant.secret.slice()

  const toCipher = async (bytes: Uint8Array) => gcm.key(await hash.hmac(bytes, CIPHER_LABEL))
  const details = new Writer().u64(madeAtMs).text(JSON.stringify(readers)).done()
  const [digest, presence, messages] = await Promise.all([
    hash.hmac(presencePart, ID_LABEL, details),
    toCipher(presencePart),
    secret && toCipher(secret),
  ])

  const idBytes = digest.slice(0, KEY_ID_BYTES)
  const id = toBase64url(idBytes)
  return {
    id,
    idBytes,
    madeAtMs,
    readers,
    presencePart,
    presence,
    secret,
    messages,
    expiresAtMs: 0,
  }
}

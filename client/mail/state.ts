// The persistent state of mail: each peer's sessions and access keys, this client's own keys, and
// the ids of received messages. Setters update memory and add the same change to a commit. Updates
// are serialized, so that a session's state never forks.

import { concat, equalBytes } from '../../protocol/core/base/bytes.ts'
import * as t from '../../protocol/core/base/codec.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { Suite } from '../../protocol/core/crypto/suite.ts'
import type { Identity } from '../../protocol/core/identity/keys.ts'
import { type PeerId, parsePeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import {
  forgetOldPrekeys,
  NO_PREKEYS,
  PREKEYS,
  type Prekeys,
} from '../../protocol/mail/crypto/prekeys.ts'
import {
  forgetOldKeys,
  newSessionRecord,
  type SessionRecord,
} from '../../protocol/mail/crypto/session-record.ts'
import { type MailReceipt, MESSAGE_ID_BYTES } from '../../protocol/mail/envelope-content.ts'
import { ACCESS_KEY_BYTES, MAIL_DEVICES_MAX, MAIL_PEERS_MAX } from '../../protocol/mail/limits.ts'
import {
  type DeviceAddress,
  deviceAddress,
  splitAddress,
} from '../../protocol/mail/mailbox/devices.ts'
import { type Storage, wallClockMs } from '../core/index.ts'
import {
  ACCESS_KEY,
  type Changes,
  IDS,
  OWN_PREKEYS,
  PEER,
  type PeerState,
  packPeer,
  packReceipts,
  RECEIPTS,
  unpackPeer,
  unpackReceipts,
} from './storage.ts'

/**
 * Maximum number of unsent receipts per peer, which is enough for about a day of conversation.
 * Beyond it, the oldest is dropped.
 */
const MAIL_UNSENT_RECEIPTS_MAX = 256
/**
 * How many message ids the client remembers, to drop duplicates that arrive by link or by mail.
 * This is enough for a month of heavy use, and takes 1 MB of storage.
 */
const MAIL_IDS_REMEMBERED = 32_768

/**
 * Number of leading bytes of the sender's PeerId that are stored. An attacker cannot feasibly
 * generate an id with the same 96-bit prefix.
 */
const SENDER_BYTES = 12
const BLOCK = t.list(t.bytes(SENDER_BYTES + MESSAGE_ID_BYTES))
/**
 * Number of ids per storage block. Each commit rewrites the newest block, which is at most 7 KiB.
 */
const BLOCK_ENTRIES = 256
const BLOCKS_MAX = MAIL_IDS_REMEMBERED / BLOCK_ENTRIES

/**
 * The ids of received messages, persisted so that a message sent both over a link and by mail is
 * delivered once, even across restarts. Ids are scoped to their sender, so one peer cannot suppress
 * another's messages.
 */
class MessageIds {
  readonly #known = new Set<string>()
  readonly #blocks = new Map<number, Uint8Array[]>()
  #newest = 0
  readonly #unsaved = new Set<number>()

  static async restore(storage: Storage): Promise<MessageIds> {
    const ids = new MessageIds()
    for (const [name, bytes] of await storage.list(IDS)) {
      const number = Number(name.slice(IDS.length))
      const entries = [...(t.tryDecode(BLOCK, bytes) ?? [])]
      ids.#blocks.set(number, entries)
      ids.#newest = Math.max(ids.#newest, number)
      for (const entry of entries) ids.#known.add(toBase64url(entry))
    }
    return ids
  }

  /** Returns false if the id was already known. */
  add(from: PeerId, id: Uint8Array): boolean {
    const entry = entryOf(from, id)
    const text = toBase64url(entry)
    if (this.#known.has(text)) return false
    this.#known.add(text)
    const block = this.#blocks.get(this.#newest) ?? []
    this.#blocks.set(this.#newest, block)
    block.push(entry)
    this.#unsaved.add(this.#newest)
    if (block.length >= BLOCK_ENTRIES) this.#newest++
    return true
  }

  has(from: PeerId, id: Uint8Array): boolean {
    return this.#known.has(toBase64url(entryOf(from, id)))
  }

  /**
   * Adds the unsaved ids to a commit, and deletes the oldest blocks of ids if there are too many.
   */
  save(changes: Changes): void {
    for (const number of this.#unsaved)
      changes.set(IDS + number, concat(this.#blocks.get(number) ?? []))
    this.#unsaved.clear()
    for (const [number, entries] of this.#blocks) {
      if (number > this.#newest - BLOCKS_MAX) continue
      for (const entry of entries) this.#known.delete(toBase64url(entry))
      this.#blocks.delete(number)
      changes.set(IDS + number, undefined)
    }
  }

  /** Call this when a commit has failed, so that the next commit includes the same ids again. */
  unsaved(changes: Changes): void {
    for (const [name, value] of changes)
      if (name.startsWith(IDS) && value !== undefined)
        this.#unsaved.add(Number(name.slice(IDS.length)))
  }
}

function entryOf(from: PeerId, id: Uint8Array): Uint8Array {
  return concat([parsePeerId(from).subarray(0, SENDER_BYTES), id])
}

export class MailState {
  readonly suite: Suite
  readonly me: Identity
  readonly storage: Storage
  readonly ids: MessageIds
  readonly device: Uint8Array
  /** The key with which our contacts can write to our mailbox without a proof of work. */
  readonly accessKey: Uint8Array
  readonly #peers = new Map<DeviceAddress, PeerState>()
  readonly #receipts = new Map<PeerId, readonly MailReceipt[]>()
  #prekeys: Prekeys = NO_PREKEYS
  #queue: Promise<unknown> = Promise.resolve()

  private constructor(
    opened: Pick<MailState, 'suite' | 'me' | 'storage' | 'ids' | 'device' | 'accessKey'>,
  ) {
    this.suite = opened.suite
    this.me = opened.me
    this.storage = opened.storage
    this.ids = opened.ids
    this.device = opened.device
    this.accessKey = opened.accessKey
  }

  static async open(
    suite: Suite,
    me: Identity,
    storage: Storage,
    device: Uint8Array,
  ): Promise<MailState> {
    const storedKey = await storage.get(ACCESS_KEY)
    const accessKey = storedKey ?? suite.random(ACCESS_KEY_BYTES)
    if (storedKey === undefined) await storage.commit(new Map([[ACCESS_KEY, accessKey]]))
    const state = new MailState({
      suite,
      me,
      storage,
      device,
      accessKey,
      ids: await MessageIds.restore(storage),
    })
    const prekeys = await storage.get(OWN_PREKEYS)
    state.#prekeys = (prekeys && t.tryDecode(PREKEYS, prekeys)) ?? NO_PREKEYS
    for (const [name, bytes] of await storage.list(PEER)) {
      const peer = unpackPeer(bytes)
      if (peer !== undefined) state.#peers.set(name.slice(PEER.length), peer)
    }
    for (const [name, bytes] of await storage.list(RECEIPTS))
      state.#receipts.set(name.slice(RECEIPTS.length) as PeerId, unpackReceipts(bytes) ?? [])
    return state
  }

  /**
   * Runs the work after all earlier work has finished. Every read-modify-write of the state must go
   * through here.
   */
  exclusively<Result>(work: () => Promise<Result>): Promise<Result> {
    const done = this.#queue.then(work)
    this.#queue = done.catch(() => {}) // The caller gets the error.
    return done
  }

  /** Runs `change` exclusively, and then commits the changes that it made, if there are any. */
  update(change: (changes: Changes) => void): Promise<void> {
    return this.exclusively(async () => {
      const changes: Changes = new Map()
      change(changes)
      if (changes.size > 0) await this.storage.commit(changes)
    })
  }

  /**
   * Erases the prekeys and message keys that have expired, so that someone who steals this device
   * cannot decrypt old envelopes with them.
   */
  eraseExpiredKeys(): Promise<void> {
    return this.update((changes) => {
      this.setPrekeys(forgetOldPrekeys(this.#prekeys, wallClockMs()), changes)
      for (const [address, peer] of this.#peers) {
        const erased = { ...peer, sessionRecord: forgetOldKeys(peer.sessionRecord, wallClockMs()) }
        if (erased.sessionRecord === peer.sessionRecord) continue
        // Unlike `setPeer`, this does not mark the peer as recently used.
        this.#peers.set(address, erased)
        changes.set(PEER + address, packPeer(erased))
      }
    })
  }

  // ---- peers ------------------------------------------------------------------------------------

  peer(id: DeviceAddress): PeerState {
    const { peer, device } = splitAddress(id)
    const fresh = () => ({
      ...newSessionRecord(parsePeerId(peer), wallClockMs()),
      mailbox: parsePeerId(device),
    })
    return (
      this.#peers.get(id) ?? {
        sessionRecord: fresh(),
        accessKey: undefined,
        hasOurKey: false,
        unconfirmed: [],
      }
    )
  }

  /**
   * Returns the peer's most recently used devices that have given us an access key. Receipts are
   * sent to these.
   */
  devicesWithAccessKey(peer: PeerId): readonly DeviceAddress[] {
    const devices = [...this.#peers].filter(
      ([id, { accessKey }]) => accessKey !== undefined && id.startsWith(peer),
    )
    return devices.slice(-MAIL_DEVICES_MAX).map(([id]) => id)
  }

  /** The session records of all peers, starting with the most recently used. */
  get sessionRecords(): readonly SessionRecord[] {
    return [...this.#peers.values()].map(({ sessionRecord }) => sessionRecord).reverse()
  }

  has(id: DeviceAddress): boolean {
    return this.#peers.has(id)
  }

  /**
   * Makes room for another peer, if necessary by evicting one that we have never written to.
   * Returns false if the table is full and no peer can be evicted.
   */
  makeRoom(changes: Changes): boolean {
    if (this.#peers.size < MAIL_PEERS_MAX) return true
    const unanswered = [...this.#peers].filter(([, { hasOurKey }]) => !hasOurKey)
    // An entry without a session holds only an access key from a link. Such entries cost a stranger
    // nothing to create, so they are evicted first.
    const [id] =
      unanswered.find(([, { sessionRecord }]) => sessionRecord.sessions.length === 0) ??
      unanswered[0] ??
      []
    if (id === undefined) return false
    this.#peers.delete(id)
    changes.set(PEER + id, undefined)
    this.#setReceipts(splitAddress(id).peer, [], changes)
    return true
  }

  setPeer(id: DeviceAddress, peer: PeerState, changes: Changes): void {
    this.#peers.delete(id) // Moves the peer to the end, as the most recently used.
    this.#peers.set(id, peer)
    changes.set(PEER + id, packPeer(peer))
  }

  /** Forgets the peer's access key, because its mailbox refused it. */
  forgetAccessKey(id: DeviceAddress): Promise<void> {
    return this.update((changes) => {
      const peer = this.#peers.get(id)
      if (peer?.accessKey !== undefined)
        this.setPeer(id, { ...peer, accessKey: undefined }, changes)
    })
  }

  /**
   * Stores an access key that arrived over a link. Its sender has done no proof of work, so no
   * other peer is evicted to make room for it.
   */
  saveAccessKey(id: DeviceAddress, accessKey: Uint8Array): Promise<void> {
    return this.update((changes) => {
      if (this.#peers.has(id) || this.#peers.size < MAIL_PEERS_MAX)
        this.setPeer(id, { ...this.peer(id), accessKey }, changes)
    })
  }

  // ---- this client's keys -----------------------------------------------------------------------

  get address(): DeviceAddress {
    return deviceAddress(peerIdText(this.me.id), peerIdText(this.device))
  }

  get prekeys(): Prekeys {
    return this.#prekeys
  }

  setPrekeys(prekeys: Prekeys, changes: Changes): void {
    if (prekeys === this.#prekeys) return
    this.#prekeys = prekeys
    changes.set(OWN_PREKEYS, t.encode(PREKEYS, prekeys))
  }

  // ---- receipts that are still to be sent -------------------------------------------------------

  receiptsFor(id: PeerId): readonly MailReceipt[] {
    return this.#receipts.get(id) ?? []
  }

  get peersWithReceipts(): readonly PeerId[] {
    return [...this.#receipts.keys()]
  }

  /**
   * Queues a receipt, unless it is for a copy from one of our own devices. `read` and `failed`
   * replace an unsent receipt for the same message. Messages over links cost a stranger nothing, so
   * the receipts of the oldest peer are dropped if there are too many peers.
   */
  addReceipt(id: PeerId, receipt: MailReceipt, changes: Changes): void {
    const others = this.receiptsFor(id).filter((one) => !equalBytes(one.id, receipt.id))
    const isRedundant = receipt.state === 'delivered' && others.length < this.receiptsFor(id).length
    if (isRedundant || this.address.startsWith(id)) return
    if (!this.#receipts.has(id) && this.#receipts.size >= MAIL_PEERS_MAX)
      this.#setReceipts(this.#receipts.keys().next().value as PeerId, [], changes)
    this.#setReceipts(id, [...others, receipt].slice(-MAIL_UNSENT_RECEIPTS_MAX), changes)
  }

  /** Requeues receipts that could not be sent, unless newer ones have replaced them. */
  restoreReceipts(id: PeerId, receipts: readonly MailReceipt[], changes: Changes): void {
    const newer = this.receiptsFor(id)
    const older = receipts.filter((receipt) => !newer.some((one) => equalBytes(one.id, receipt.id)))
    if (older.length > 0)
      this.#setReceipts(id, [...older, ...newer].slice(-MAIL_UNSENT_RECEIPTS_MAX), changes)
  }

  removeReceipts(id: PeerId, receipts: readonly MailReceipt[], changes: Changes): void {
    const rest = this.receiptsFor(id).filter((one) => !receipts.includes(one))
    this.#setReceipts(id, rest, changes)
  }

  #setReceipts(id: PeerId, receipts: readonly MailReceipt[], changes: Changes): void {
    if (receipts.length === 0) this.#receipts.delete(id)
    else this.#receipts.set(id, receipts)
    changes.set(RECEIPTS + id, receipts.length === 0 ? undefined : packReceipts(receipts))
  }
}

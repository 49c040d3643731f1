// The state of mail: sessions and access keys by peer, this client's own keys, and the ids of received messages. Memory and
// storage agree. Changes are made one after another, so that the state of a session never forks.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import type { Suite } from '../../protocol/core/crypto/suite.ts'
import type { Identity } from '../../protocol/core/identity/keys.ts'
import { type PeerId, parsePeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { NO_PREKEYS, type Prekeys } from '../../protocol/mail/crypto/prekeys.ts'
import {
  packCorrespondence,
  packPrekeys,
  unpackCorrespondence,
  unpackPrekeys,
} from '../../protocol/mail/crypto/serialization.ts'
import { type Correspondence, newCorrespondence } from '../../protocol/mail/crypto/session-record.ts'
import { MAIL_PEERS_MAX, MAIL_UNSENT_RECEIPTS_MAX } from '../../protocol/mail/device-limits.ts'
import type { MailReceipt } from '../../protocol/mail/envelope-content.ts'
import { MAIL_DEVICES_MAX } from '../../protocol/mail/limits.ts'
import { type Storage, wallClockMs } from '../core/index.ts'
import { type DeviceAddress, deviceAddress, splitAddress } from './address.ts'
import { MessageIds } from './message-ids.ts'
import {
  ACCESS,
  type AccessRecord,
  type Changes,
  PEER,
  PREKEYS,
  packAccess,
  packPeer,
  packReceipts,
  RECEIPTS,
  unpackAccess,
  unpackPeer,
  unpackReceipts,
} from './storage.ts'

export interface PeerState {
  readonly correspondence: Correspondence
  /** The peer's access key. With it we write to the peer without a proof of work. */
  readonly card: Uint8Array | undefined
  /** Our access key that the peer was given last. */
  readonly given: Uint8Array | undefined
}

export class MailState {
  readonly suite: Suite
  readonly me: Identity
  readonly storage: Storage
  readonly ids: MessageIds
  readonly device: Uint8Array
  readonly #peers = new Map<DeviceAddress, PeerState>()
  readonly #receipts = new Map<PeerId, readonly MailReceipt[]>()
  #prekeys: Prekeys = NO_PREKEYS
  #access: AccessRecord | undefined
  #lastTurn: Promise<unknown> = Promise.resolve()

  private constructor(suite: Suite, me: Identity, storage: Storage, ids: MessageIds, device: Uint8Array) {
    this.device = device
    this.suite = suite
    this.me = me
    this.storage = storage
    this.ids = ids
  }

  static async open(suite: Suite, me: Identity, storage: Storage, device: Uint8Array): Promise<MailState> {
    const state = new MailState(suite, me, storage, await MessageIds.restore(storage), device)
    const [prekeys, access] = [await storage.get(PREKEYS), await storage.get(ACCESS)]
    state.#prekeys = (prekeys && unpackPrekeys(prekeys)) ?? NO_PREKEYS
    state.#access = access && unpackAccess(access)
    for (const [name, bytes] of await storage.list(PEER)) {
      const record = unpackPeer(bytes)
      const correspondence = record && unpackCorrespondence(record.correspondence)
      if (record === undefined || correspondence === undefined) continue
      state.#peers.set(name.slice(PEER.length), { ...record, correspondence })
    }
    for (const [name, bytes] of await storage.list(RECEIPTS))
      state.#receipts.set(name.slice(RECEIPTS.length) as PeerId, unpackReceipts(bytes))
    return state
  }

  /** Runs the work when earlier work is done. Everything that reads the state and then changes it runs so. */
  inTurn<Result>(work: () => Promise<Result>): Promise<Result> {
    const done = this.#lastTurn.then(work)
    this.#lastTurn = done.catch(() => {}) // The caller gets the error.
    return done
  }

  /** Saves the ids of messages that links delivered. After a failure, which the status shows, the next commit of ids includes them. */
  saveIds(): Promise<void> {
    return this.inTurn(async () => {
      const changes: Changes = new Map()
      this.ids.save(changes)
      if (changes.size > 0) await this.storage.commit(changes).catch(() => this.ids.unsaved(changes))
    })
  }

  // ---- peers ---------------------------------------------------------------------------------------------------

  peer(id: DeviceAddress): PeerState {
    const { peer, device } = splitAddress(id)
    const fresh = () => ({
      ...newCorrespondence(parsePeerId(peer), wallClockMs()),
      mailbox: parsePeerId(device),
    })
    return this.#peers.get(id) ?? { correspondence: fresh(), card: undefined, given: undefined }
  }

  /** Returns the last used devices of the peer that gave us an access key. Receipts go to these. */
  writersOf(peer: PeerId): readonly DeviceAddress[] {
    const writers = [...this.#peers].filter(([id, { card }]) => card !== undefined && id.startsWith(peer))
    return writers.slice(-MAIL_DEVICES_MAX).map(([id]) => id)
  }

  /** The last used first. */
  get correspondences(): readonly Correspondence[] {
    return [...this.#peers.values()].map(({ correspondence }) => correspondence).reverse()
  }

  has(id: DeviceAddress): boolean {
    return this.#peers.has(id)
  }

  /** Makes room for one more peer by removing one that we never wrote to. Returns false if we wrote to all of them. */
  makesRoom(changes: Changes): boolean {
    if (this.#peers.size < MAIL_PEERS_MAX) return true
    for (const [id, { given }] of this.#peers) {
      if (given !== undefined) continue
      this.#peers.delete(id)
      changes.set(PEER + id, undefined)
      this.#setReceipts(splitAddress(id).peer, [], changes)
      return true
    }
    return false
  }

  setPeer(id: DeviceAddress, peer: PeerState, changes: Changes): void {
    this.#peers.delete(id) // The last used peer is the last in the map.
    this.#peers.set(id, peer)
    changes.set(PEER + id, packPeer({ ...peer, correspondence: packCorrespondence(peer.correspondence) }))
  }

  /** Forgets the peer's access key, because its mailbox refused it. */
  async forgetCard(id: DeviceAddress): Promise<void> {
    await this.inTurn(async () => {
      const peer = this.#peers.get(id)
      if (peer?.card === undefined) return
      const changes: Changes = new Map()
      this.setPeer(id, { ...peer, card: undefined }, changes)
      await this.storage.commit(changes)
    })
  }

  // ---- this client's keys --------------------------------------------------------------------------------------

  get address(): DeviceAddress {
    return deviceAddress(peerIdText(this.me.id), peerIdText(this.device))
  }

  get prekeys(): Prekeys {
    return this.#prekeys
  }

  setPrekeys(prekeys: Prekeys, changes: Changes): void {
    if (prekeys === this.#prekeys) return
    this.#prekeys = prekeys
    changes.set(PREKEYS, packPrekeys(prekeys))
  }

  get access(): AccessRecord | undefined {
    return this.#access
  }

  setAccess(access: AccessRecord, changes: Changes): void {
    this.#access = access
    changes.set(ACCESS, packAccess(access))
  }

  // ---- receipts that are still to be sent ------------------------------------------------------------------------

  receiptsFor(id: PeerId): readonly MailReceipt[] {
    return this.#receipts.get(id) ?? []
  }

  get peersWithReceipts(): readonly PeerId[] {
    return [...this.#receipts.keys()]
  }

  /** `read` and `failed` replace `delivered`, because they are final. */
  addReceipt(id: PeerId, receipt: MailReceipt, changes: Changes): void {
    const receipts = [...this.receiptsFor(id).filter((one) => !equalBytes(one.id, receipt.id)), receipt]
    this.#setReceipts(id, receipts.slice(-MAIL_UNSENT_RECEIPTS_MAX), changes)
  }

  /** Takes back receipts that could not be sent, unless newer ones have replaced them. */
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

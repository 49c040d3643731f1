// Holds mail's cryptographic state in the leader, the one tab of this device that stores mail. For
// each device of a peer, that is our *sessions* with it (ratchet states) and its *access key*
// (which lets us write to its mailbox without a proof of work). For this device, it is our own
// access key and our *prekeys*, with which others start sessions.
//
// Each setter updates memory, and adds the same change to a `changes` map that the caller commits.
// Updates run one at a time, so that two of them never advance a session from the same state.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import * as t from '../../protocol/core/base/codec.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import type { Suite } from '../../protocol/core/crypto/suite.ts'
import type { Identity } from '../../protocol/core/identity/keys.ts'
import { type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import {
  forgetOldPrekeys,
  NO_PREKEYS,
  PREKEYS,
  type Prekeys,
} from '../../protocol/mail/crypto/prekeys.ts'
import type { SessionRecord } from '../../protocol/mail/crypto/session.ts'
import {
  abandonSessions,
  forgetOtherSessions,
  newSessionRecord,
} from '../../protocol/mail/crypto/session-record.ts'
import { forgetOldKeys } from '../../protocol/mail/crypto/skipped-keys.ts'
import {
  type DeviceAddress,
  deviceAddress,
  splitAddress,
} from '../../protocol/mail/device-address.ts'
import {
  ACCESS_KEY_BYTES,
  MAIL_LATE_ARRIVAL_MS,
  MAIL_PEERS_MAX,
} from '../../protocol/mail/limits.ts'
import type { DeviceList } from '../../protocol/mail/mailbox/devices.ts'
import { type Storage, wallClockMs } from '../core/index.ts'
import { Journal } from './journal.ts'
import { ACCESS_KEY, type Changes, OWN_PREKEYS, PEERS, type PeerState } from './storage.ts'

export class MailState {
  readonly suite: Suite
  readonly me: Identity
  readonly storage: Storage
  readonly journal: Journal
  readonly device: Uint8Array
  /** The key with which our contacts can write to our mailbox without a proof of work. */
  readonly accessKey: Uint8Array
  /** The date by the edge's clock. */
  readonly dateMs: () => number
  /** The most recently used comes last. */
  readonly #peers = new Map<DeviceAddress, PeerState>()
  readonly #updates = new SerialQueue()
  #prekeys: Prekeys = NO_PREKEYS

  private constructor(
    fields: Pick<MailState, 'suite' | 'me' | 'storage' | 'device' | 'accessKey' | 'dateMs'>,
  ) {
    this.suite = fields.suite
    this.me = fields.me
    this.storage = fields.storage
    this.journal = new Journal(fields.storage)
    this.device = fields.device
    this.accessKey = fields.accessKey
    this.dateMs = fields.dateMs
  }

  static async open(
    suite: Suite,
    me: Identity,
    storage: Storage,
    device: Uint8Array,
    dateMs = wallClockMs,
  ): Promise<MailState> {
    const storedKey = await storage.get(ACCESS_KEY)
    const accessKey = storedKey ?? suite.random(ACCESS_KEY_BYTES)

    if (storedKey === undefined) {
      await storage.commit(new Map([[ACCESS_KEY, accessKey]]))
    }

    const state = new MailState({ suite, me, storage, device, accessKey, dateMs })
    const prekeys = await storage.get(OWN_PREKEYS)
    state.#prekeys = (prekeys && t.tryDecode(PREKEYS, prekeys)) ?? NO_PREKEYS

    for (const peer of await PEERS.read(storage)) {
      state.#peers.set(peer.address, peer)
    }

    return state
  }

  /** Every read-modify-write of the state must go through here. */
  exclusively<Result>(work: () => Promise<Result>): Promise<Result> {
    return this.#updates.run(work)
  }

  /** Runs `change` exclusively, and resolves once the changes that it made are on disk. */
  update<Result>(change: (changes: Changes) => Result | Promise<Result>): Promise<Result> {
    return this.exclusively(async () => {
      const changes: Changes = new Map()
      const result = await change(changes)
      this.journal.write(changes)
      await this.journal.committed()

      return result
    })
  }

  /** Erases the prekeys, message keys and sessions for which no envelope can arrive any more. */
  eraseExpiredKeys(): Promise<void> {
    return this.update((changes) => {
      const dateMs = this.dateMs()
      this.setPrekeys(forgetOldPrekeys(this.#prekeys, dateMs), changes)

      for (const [address, peer] of [...this.#peers]) {
        // We may have several sessions with a device. Once the same one has been in use for as long
        // as an envelope can be delayed, no message can arrive in the others, so they are erased.
        const isSessionStable = peer.sameSessionSinceMs + MAIL_LATE_ARRIVAL_MS < dateMs
        const trimmedRecord = isSessionStable
          ? forgetOtherSessions(peer.sessionRecord, dateMs)
          : peer.sessionRecord
        const sessionRecord = forgetOldKeys(trimmedRecord, dateMs)

        const { unlistedAtMs } = peer
        const isLongGone =
          unlistedAtMs !== undefined && unlistedAtMs + MAIL_LATE_ARRIVAL_MS < dateMs
        if (isLongGone) {
          this.#deletePeer(address, changes)
        } else if (sessionRecord !== peer.sessionRecord) {
          this.setPeer(address, { sessionRecord }, changes)
        }
      }
    })
  }

  // ---- peers ------------------------------------------------------------------------------------

  /** Returns what we know about a device, or a blank record that is not stored yet. */
  peer(address: DeviceAddress): PeerState {
    const known = this.#peers.get(address)
    if (known !== undefined) {
      return known
    }

    const { peer, device } = splitAddress(address)
    return {
      address,
      sessionRecord: {
        ...newSessionRecord(parsePeerId(peer), this.dateMs()),
        mailbox: parsePeerId(device),
      },
      accessKey: undefined,
      isContact: false,
      mailboxTag: undefined,
      unlistedAtMs: undefined,
      sameSessionSinceMs: 0,
      envelopeIds: [],
    }
  }

  knownDevices(peer: PeerId): PeerState[] {
    return [...this.#peers.values()].filter(({ address }) => address.startsWith(peer))
  }

  /** The session records of all peers, starting with the most recently used. */
  get sessionRecords(): readonly SessionRecord[] {
    return [...this.#peers.values()].map(({ sessionRecord }) => sessionRecord).reverse()
  }

  has(address: DeviceAddress): boolean {
    return this.#peers.has(address)
  }

  /**
   * Makes room for another peer, if necessary by evicting one that we have never written to.
   * Returns false if the table is full and no peer can be evicted.
   */
  makeRoom(changes: Changes): boolean {
    if (this.#peers.size < MAIL_PEERS_MAX) {
      return true
    }

    // An entry without a session holds only an access key from a link. Such entries cost a stranger
    // nothing to create, so they are evicted first.
    const strangers = [...this.#peers.values()].filter(({ isContact }) => !isContact)
    const evicted =
      strangers.find(({ sessionRecord }) => sessionRecord.sessions.length === 0) ?? strangers[0]
    if (evicted === undefined) {
      return false
    }

    this.#deletePeer(evicted.address, changes)
    return true
  }

  setPeer(address: DeviceAddress, fields: Partial<PeerState>, changes: Changes): void {
    const before = this.peer(address)
    const after = { ...before, ...fields }

    // The most recently used session comes first.
    const [formerSession] = before.sessionRecord.sessions
    const [session] = after.sessionRecord.sessions
    const isSameSession = session && formerSession && equalBytes(session.id, formerSession.id)
    if (!isSameSession) {
      after.sameSessionSinceMs = this.dateMs()
    }

    this.#peers.delete(address)
    this.#peers.set(address, after)
    PEERS.write(changes, address, after)
  }

  /**
   * Stores an access key that arrived over a link. Unlike an envelope, it has cost its sender no
   * proof of work, so we never evict another peer to make room for it.
   */
  saveAccessKey(address: DeviceAddress, accessKey: Uint8Array, changes: Changes): void {
    const known = this.#peers.get(address)?.accessKey
    const hasRoom = this.has(address) || this.#peers.size < MAIL_PEERS_MAX
    const isUnchanged = known !== undefined && equalBytes(known, accessKey)
    if (hasRoom && !isUnchanged) {
      this.setPeer(address, { accessKey: accessKey.slice() }, changes)
    }
  }

  /**
   * Brings the sessions with a peer in line with its device list. Returns the devices that have
   * lost envelopes, because they could not decrypt them or their mailbox was emptied.
   */
  applyList(peer: PeerId, list: DeviceList, changes: Changes): PeerId[] {
    // A device that has left the list keeps its sessions for a while, for mail that is on its way.
    for (const { address, unlistedAtMs } of this.knownDevices(peer)) {
      const isListed = list.devices.includes(splitAddress(address).device)
      if (!isListed && unlistedAtMs === undefined) {
        this.setPeer(address, { unlistedAtMs: this.dateMs() }, changes)
      }
    }

    const devicesWithLoss: PeerId[] = []
    for (const [index, device] of (list.devices as PeerId[]).entries()) {
      const known = this.peer(deviceAddress(peer, device))
      const { address } = known

      // A mailbox's tag changes when it has lost its contents.
      const mailboxTag = list.mailboxTags?.[index]
      const wasEmptied = known.mailboxTag !== undefined && known.mailboxTag !== mailboxTag
      if (mailboxTag !== known.mailboxTag || known.unlistedAtMs !== undefined) {
        this.setPeer(address, { mailboxTag, unlistedAtMs: undefined }, changes)
      }

      // A device that could not decrypt one of our envelopes has lost our session.
      const hasLostSession = known.envelopeIds.some((id) => list.unreadable?.includes(id))
      if (hasLostSession) {
        const sessionRecord = abandonSessions(known.sessionRecord, this.dateMs())
        this.setPeer(address, { sessionRecord, envelopeIds: [] }, changes)
      } else if (list.hasRemovals) {
        this.#requireVerifiedSessions(known, changes)
      }

      if (hasLostSession || wasEmptied) {
        devicesWithLoss.push(device)
      }
    }

    return devicesWithLoss
  }

  /**
   * A device that the peer has removed may have been stolen, and the thief could start a session in
   * the name of another device. From now on, we send only in sessions whose device we are sure of.
   */
  #requireVerifiedSessions({ address, sessionRecord }: PeerState, changes: Changes): void {
    if (!sessionRecord.sendsOnlyIfVerified) {
      this.setPeer(
        address,
        { sessionRecord: { ...sessionRecord, sendsOnlyIfVerified: true } },
        changes,
      )
    }
  }

  #deletePeer(address: DeviceAddress, changes: Changes): void {
    this.#peers.delete(address)
    PEERS.delete(changes, address)
  }

  // ---- this client's keys -----------------------------------------------------------------------

  get address(): DeviceAddress {
    return deviceAddress(peerIdText(this.me.id), peerIdText(this.device))
  }

  get prekeys(): Prekeys {
    return this.#prekeys
  }

  /** Stores new prekeys, and adopts them only if that succeeds. Call it within `exclusively`. */
  async commitPrekeys(prekeys: Prekeys): Promise<void> {
    await this.storage.commit(new Map([[OWN_PREKEYS, t.encode(PREKEYS, prekeys)]]))
    this.#prekeys = prekeys
  }

  setPrekeys(prekeys: Prekeys, changes: Changes): void {
    if (prekeys !== this.#prekeys) {
      this.#prekeys = prekeys
      changes.set(OWN_PREKEYS, t.encode(PREKEYS, prekeys))
    }
  }
}

// Holds the leader's cryptographic state: our own access key and prekeys, and for each device of a
// peer, our sessions with it and its access key.
//
// Each setter updates memory, and adds the same change to a map, which the caller passes to `save`
// when its changes are complete. A failed commit is retried, so storage always catches up with
// memory. Updates run one at a time, so that two never advance a session from the same state.

import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import * as t from '../../../protocol/core/base/formats/codec.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { Signer } from '../../../protocol/core/identity/keys.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import {
  forgetOldPrekeys,
  NO_PREKEYS,
  PREKEYS,
  type Prekeys,
} from '../../../protocol/mail/crypto/prekeys.ts'
import type { SessionRecord } from '../../../protocol/mail/crypto/session.ts'
import {
  abandonSessions,
  forgetOldKeys,
  forgetOtherSessions,
  newSessionRecord,
} from '../../../protocol/mail/crypto/session-record.ts'
import {
  ACCESS_KEY_BYTES,
  MAIL_CONTACT_UNUSED_MS,
  MAIL_LATE_ARRIVAL_MS,
  MAIL_PEERS_MAX,
} from '../../../protocol/mail/limits.ts'
import type { DeviceList } from '../../../protocol/mail/mailbox/devices.ts'
import { type Storage, WriteBuffer, wallClockMs } from '../../host/index.ts'
import { type DeviceAddress, deviceAddress, splitAddress } from '../device-address.ts'
import {
  ACCESS_KEY,
  type Changes,
  OWN_PREKEYS,
  REMOTE_DEVICES,
  type RemoteDevice,
} from '../storage.ts'

export class MailState {
  readonly suite: Suite
  readonly me: Signer
  readonly storage: Storage
  /** Whatever others could see, such as sending, waits for `writes.afterCommit`. */
  readonly writes: WriteBuffer
  /** Called each time that a commit of `writes` fails. */
  onWriteFailure: ((problem: Error) => void) | undefined
  /** The id of this device. */
  readonly ownDevice: Uint8Array
  /** The key with which our contacts can write to our mailbox without a proof of work. */
  readonly ownAccessKey: Uint8Array
  /** The date by the edge's clock. */
  readonly dateMs: () => number
  /** The devices of all peers, in the order in which their records were last written. */
  readonly #devices = new Map<DeviceAddress, RemoteDevice>()
  readonly #updates = new SerialQueue()
  #prekeys: Prekeys = NO_PREKEYS

  private constructor(
    fields: Pick<MailState, 'suite' | 'me' | 'storage' | 'ownDevice' | 'ownAccessKey' | 'dateMs'>,
  ) {
    this.suite = fields.suite
    this.me = fields.me
    this.storage = fields.storage
    this.writes = new WriteBuffer(
      (changes) => fields.storage.commit(changes),
      (failure) => failure && this.onWriteFailure?.(failure),
    )
    this.ownDevice = fields.ownDevice
    this.ownAccessKey = fields.ownAccessKey
    this.dateMs = fields.dateMs
  }

  static async open(
    suite: Suite,
    me: Signer,
    storage: Storage,
    ownDevice: Uint8Array,
    dateMs = wallClockMs,
  ): Promise<MailState> {
    const storedKey = await storage.get(ACCESS_KEY)
    const ownAccessKey = storedKey ?? suite.random(ACCESS_KEY_BYTES)

    if (storedKey === undefined) {
      await storage.commit(new Map([[ACCESS_KEY, ownAccessKey]]))
    }

    const state = new MailState({ suite, me, storage, ownDevice, ownAccessKey, dateMs })

    // Storage is authenticated, so prekeys that we cannot decode come from another version. We then
    // publish new ones, and senders resend whatever we report as unreadable.
    const prekeys = await storage.get(OWN_PREKEYS)
    state.#prekeys = (prekeys && t.tryDecode(PREKEYS, prekeys)) ?? NO_PREKEYS

    for (const device of await REMOTE_DEVICES.read(storage)) {
      state.#devices.set(device.address, device)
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
      this.save(changes)
      await this.writes.committed()

      return result
    })
  }

  /** These changes share one commit with all others that are made before the next `await`. */
  save(changes: Changes): void {
    for (const [key, value] of changes) {
      this.writes.set(key, value)
    }
  }

  /** Rejects if another tab has become the leader, because storage then refuses our commits. */
  assertStillLeader(): Promise<void> {
    return this.storage.commit(new Map())
  }

  /** Erases the prekeys, message keys and sessions for which no envelope can arrive any more. */
  eraseExpiredKeys(): Promise<void> {
    return this.update((changes) => {
      const dateMs = this.dateMs()
      this.setPrekeys(forgetOldPrekeys(this.#prekeys, dateMs), changes)

      for (const [address, device] of [...this.#devices]) {
        // We may have several sessions with a device. Once the same one has been in use for as long
        // as an envelope can be delayed, no message can arrive in the others, so they are erased.
        const isSessionStable = device.sameSessionSinceMs + MAIL_LATE_ARRIVAL_MS < dateMs
        const trimmedRecord = isSessionStable
          ? forgetOtherSessions(device.sessionRecord, dateMs)
          : device.sessionRecord
        const sessionRecord = forgetOldKeys(trimmedRecord, dateMs)

        // The same goes for a device that has been missing from its peer's list for that long.
        const { unlistedAtMs } = device
        const isLongGone =
          unlistedAtMs !== undefined && unlistedAtMs + MAIL_LATE_ARRIVAL_MS < dateMs
        if (isLongGone) {
          this.#deleteDevice(address, changes)
        } else if (sessionRecord !== device.sessionRecord) {
          this.updateDevice(address, { sessionRecord }, changes)
        }
      }
    })
  }

  // ---- the devices of peers ---------------------------------------------------------------------

  /** Returns what we know about a device, or a blank record that is not stored yet. */
  getDevice(address: DeviceAddress): RemoteDevice {
    const known = this.#devices.get(address)
    if (known !== undefined) {
      return known
    }

    const { peer, device } = splitAddress(address)
    return {
      address,
      sessionRecord: {
        ...newSessionRecord(parsePeerId(peer), this.dateMs()),
        // A mailbox is named by the id of its device, which has the format of a peer id.
        mailbox: parsePeerId(device),
      },
      accessKey: undefined,
      isContact: false,
      updatedAtMs: 0,
      mailboxTag: undefined,
      unlistedAtMs: undefined,
      sameSessionSinceMs: 0,
      envelopeIds: [],
    }
  }

  /** A device's address begins with the id of its peer. */
  listDevicesOf(peer: PeerId): RemoteDevice[] {
    return [...this.#devices.values()].filter(({ address }) => address.startsWith(peer))
  }

  /** The session records of all devices, starting with the most recently written. */
  get sessionRecords(): readonly SessionRecord[] {
    return [...this.#devices.values()].map(({ sessionRecord }) => sessionRecord).reverse()
  }

  knowsDevice(address: DeviceAddress): boolean {
    return this.#devices.has(address)
  }

  /**
   * Makes room for another device, if necessary by evicting one that we have never written to, or a
   * contact that has long been unused. Returns false if the table is full and no device can be evicted.
   *
   * A sender can invent devices and identities, so the user with the most devices loses one. All
   * peers for which `findUser` knows no user count as one, and so do all unused contacts.
   */
  makeRoom(changes: Changes, findUser: (peer: PeerId) => string | undefined): boolean {
    if (this.#devices.size < MAIL_PEERS_MAX) {
      return true
    }

    const devices = [...this.#devices.values()]
    const unusedContacts = devices
      .filter((device) => this.#isUnusedContact(device))
      .sort((one, other) => one.updatedAtMs - other.updatedAtMs)

    const strangers = devices.filter(({ isContact }) => !isContact)
    const byUser = Map.groupBy(strangers, ({ address }) => findUser(splitAddress(address).peer))
    const groups = [unusedContacts, ...byUser.values()]
    const [candidates = []] = groups.sort((one, other) => other.length - one.length)

    // Evicting an entry without a session loses the least, so those go first.
    const evicted =
      candidates.find(({ sessionRecord }) => sessionRecord.sessions.length === 0) ?? candidates[0]
    if (evicted === undefined) {
      return false
    }

    this.#deleteDevice(evicted.address, changes)
    return true
  }

  /**
   * A record that distrusts unverified sessions must stay. With a blank one, we would answer a
   * removed device that starts a session in the name of this one.
   */
  #isUnusedContact({ isContact, updatedAtMs, sessionRecord }: RemoteDevice): boolean {
    const isUnused = updatedAtMs + MAIL_CONTACT_UNUSED_MS < this.dateMs()
    return isContact && isUnused && !sessionRecord.sendsOnlyIfVerified
  }

  updateDevice(address: DeviceAddress, fields: Partial<RemoteDevice>, changes: Changes): void {
    const before = this.getDevice(address)
    const after = { ...before, ...fields, updatedAtMs: Math.floor(this.dateMs()) }

    // A record's first session is the one in use.
    const [formerSession] = before.sessionRecord.sessions
    const [session] = after.sessionRecord.sessions
    const isSameSession = session && formerSession && equalBytes(session.id, formerSession.id)
    if (!isSameSession) {
      after.sameSessionSinceMs = this.dateMs()
    }

    // Deleting the entry first moves it to the end of the map.
    this.#devices.delete(address)
    this.#devices.set(address, after)
    REMOTE_DEVICES.write(changes, address, after)
  }

  /**
   * Updates our records from the edge's list of a peer's devices. Returns the devices that have
   * lost envelopes of ours, because they could not decrypt them or their mailbox was emptied.
   */
  applyDeviceList(peer: PeerId, list: DeviceList, changes: Changes): PeerId[] {
    // A device that has left the list keeps its sessions for a while, for mail that is on its way.
    for (const { address, unlistedAtMs } of this.listDevicesOf(peer)) {
      const isListed = list.devices.includes(splitAddress(address).device)
      if (!isListed && unlistedAtMs === undefined) {
        this.updateDevice(address, { unlistedAtMs: this.dateMs() }, changes)
      }
    }

    const devicesWithLoss: PeerId[] = []
    for (const [index, device] of (list.devices as PeerId[]).entries()) {
      const address = deviceAddress(peer, device)
      const known = this.getDevice(address)
      const update = (fields: Partial<RemoteDevice>) => this.updateDevice(address, fields, changes)

      // The edge gives a mailbox a new tag when it has lost its contents.
      const mailboxTag = list.mailboxTags?.[index]
      const wasEmptied = known.mailboxTag !== undefined && known.mailboxTag !== mailboxTag
      if (known.mailboxTag !== mailboxTag || known.unlistedAtMs !== undefined) {
        update({ mailboxTag, unlistedAtMs: undefined })
      }

      // The list names the latest envelopes that the peer's devices could not decrypt. If one of
      // them is ours, our next envelope to the device must start a new session.
      const { sessionRecord } = known
      const hasLostSession = known.envelopeIds.some((id) => list.unreadable?.includes(id))
      if (hasLostSession) {
        update({ sessionRecord: abandonSessions(sessionRecord, this.dateMs()), envelopeIds: [] })
      } else if (list.hasRemovals && !sessionRecord.sendsOnlyIfVerified) {
        // A removed device may have been stolen, and the thief could start a session in the name of
        // another device. So we send only in sessions whose device we are sure of.
        update({ sessionRecord: { ...sessionRecord, sendsOnlyIfVerified: true } })
      }

      if (hasLostSession || wasEmptied) {
        devicesWithLoss.push(device)
      }
    }

    return devicesWithLoss
  }

  #deleteDevice(address: DeviceAddress, changes: Changes): void {
    this.#devices.delete(address)
    REMOTE_DEVICES.delete(changes, address)
  }

  // ---- this client's keys -----------------------------------------------------------------------

  get prekeys(): Prekeys {
    return this.#prekeys
  }

  /**
   * Stores new prekeys. This bypasses `writes`, because a failure must reject and leave the old
   * prekeys in place, so that we never publish keys that are not on disk. Call it in `exclusively`.
   */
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

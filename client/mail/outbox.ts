// The host of the outbox machine (protocol/mail/outbox.ts). It stores messages, encrypts each one
// just before sending it, and puts it into the mailbox of each of the peer's devices. Every step is
// committed to storage before it has any effect outside this device, so a restart resumes where the
// last run stopped.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { Bundle } from '../../protocol/mail/crypto/prekey-publication.ts'
import {
  abandonSessions,
  deviceProof,
  newSessionRecord,
  seal,
} from '../../protocol/mail/crypto/session-record.ts'
import { encodeContent } from '../../protocol/mail/envelope-content.ts'
import { ENVELOPE_ID_BYTES, type MailRefusal } from '../../protocol/mail/frames.ts'
import {
  MAIL_ENVELOPE_BYTES_MAX,
  MAIL_PEERS_MAX,
  MAIL_RECEIPTS_MAX,
  MAIL_UNREADABLE_MAX,
} from '../../protocol/mail/limits.ts'
import {
  type DeviceAddress,
  type DeviceList,
  deviceAddress,
} from '../../protocol/mail/mailbox/devices.ts'
import {
  type OutboxEffect,
  type OutboxFailure,
  type OutboxInput,
  OutboxMachine,
} from '../../protocol/mail/outbox.ts'
import {
  type FeatureHost,
  MachineRunner,
  nowMs,
  setAlarm,
  type Time,
  wallClockMs,
} from '../core/index.ts'
import type { DeviceDirectory } from './devices.ts'
import { MailboxAccess } from './mailbox-access.ts'
import type { HashedPut, MailboxApi } from './mailbox-api.ts'
import type { MailServers } from './mailboxes.ts'
import { sealingBundle } from './next-login.ts'
import {
  bytesOf,
  COPY_SUFFIX,
  contentsOf,
  mailboxOf,
  type OutboxMessage,
  saveMessage,
  unreadMessages,
} from './outbox-message.ts'
import type { MailState } from './state.ts'
import {
  type Changes,
  OUT,
  type OutRecord,
  outName,
  type PeerState,
  packOut,
  unpackOut,
  unreadName,
} from './storage.ts'

export interface OutboxListener {
  mailed(id: string, record: OutRecord): void
  failed(id: string, record: OutRecord, why: OutboxFailure, cause: unknown): void
  isConnected(peer: PeerId): boolean
  /** An envelope was abandoned, so the receipts that it carried must be sent again. */
  owesReceipts(to: PeerId): void
  /** Reports an error that does not cause any message to fail. */
  error(problem: unknown): void
}

/** The devices to encrypt for, or the sealing key of a user who has none. */
type Recipients = Map<DeviceAddress, Bundle | undefined> | Bundle

/**
 * A new identity creates its mailbox after `connect()` has resolved, and until then it looks like a
 * peer that will never have one. We therefore keep looking for this long after `send()`, before the
 * message fails with `peer-unreachable`.
 */
const NEW_MAILBOX_WAIT_MS = 5_000
const NEW_MAILBOX_POLL_MS = 1_000

/** After one of these refusals, we give up on the device's mailbox instead of retrying. */
const FINAL_REFUSALS: readonly string[] = ['no-such-mailbox', 'over-quota', 'blocked']

/**
 * A clock that includes the time the device spent asleep, because mail must expire during sleep
 * too. It follows the wall clock forwards but never backwards, so setting the date back does not
 * delay retries.
 */
function forwardClock(): Time {
  let offsetMs = wallClockMs() - nowMs()
  const read = () => {
    offsetMs = Math.max(offsetMs, wallClockMs() - nowMs())
    return nowMs() + offsetMs
  }
  return {
    nowMs: read,
    setAlarm: (atMs, ring) => setAlarm(nowMs() + Math.max(0, atMs - read()), ring),
  }
}

type StoredMessages = readonly (readonly [id: string, message: OutboxMessage])[]

export class Outbox {
  readonly #host: FeatureHost
  readonly #state: MailState
  readonly #devices: DeviceDirectory
  readonly #servers: () => MailServers
  readonly #listener: OutboxListener
  readonly #clock = forwardClock()
  readonly #machine = new OutboxMachine(Math.random)
  readonly #runner: MachineRunner<OutboxInput, OutboxEffect>
  readonly #messages = new Map<string, OutboxMessage>()
  readonly #access: MailboxAccess
  readonly #problems = new Map<string, unknown>()
  /**
   * Mailboxes whose last put failed. They get one envelope at a time, so that we do not upload a
   * whole batch for each refusal.
   */
  readonly #refusing = new BoundedMap<DeviceAddress, true>(MAIL_PEERS_MAX)
  /**
   * The number of the next message. It starts at the current time, so that it is higher than the
   * numbers used by earlier runs.
   */
  #nextOrder = Math.floor(wallClockMs())
  #bytes = 0

  constructor(
    state: MailState,
    host: FeatureHost,
    servers: () => MailServers,
    devices: DeviceDirectory,
    listener: OutboxListener,
  ) {
    this.#host = host
    this.#state = state
    this.#devices = devices
    this.#access = new MailboxAccess(state, host.network, servers)
    this.#servers = servers
    this.#listener = listener
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect), this.#clock)
  }

  /** Reads the messages left by earlier leaders, in the order in which they were sent. */
  async readStored(): Promise<StoredMessages> {
    const stored = new Map(await this.#state.storage.list(OUT))
    const records: { id: string; record: OutRecord }[] = []
    for (const [name, bytes] of stored) {
      const id = name.slice(OUT.length)
      const record = id.includes('/') ? undefined : unpackOut(bytes)
      if (record !== undefined) records.push({ id, record })
    }
    records.sort((one, other) => one.record.order - other.record.order)
    return records.flatMap(({ id, record }) => {
      const parts = Array.from({ length: record.parts }, (_, i) => stored.get(outName(id, i)))
      if (parts.every((part) => part !== undefined)) return [[id, { record, parts }] as const]
      this.#listener.failed(id, record, 'broken', undefined)
      void this.#erase(id, { record, parts: [] })
      return []
    })
  }

  restore(messages: StoredMessages): void {
    for (const [id, message] of messages) {
      this.#nextOrder = Math.max(this.#nextOrder, message.record.order + 1)
      this.#add(id, message, { persisted: true })
    }
  }

  /**
   * Ids of the application's messages in the outbox. This excludes receipts, and copies of messages
   * that a link has already delivered.
   */
  get messageIds(): readonly string[] {
    const messages = [...this.#messages].filter(
      ([id, { record }]) => record.isMessage && !id.endsWith(COPY_SUFFIX),
    )
    return messages.map(([id]) => id)
  }

  get size(): number {
    return this.#machine.size
  }

  get bytes(): number {
    return this.#bytes
  }

  has(id: string): boolean {
    return this.#machine.has(id)
  }

  /**
   * Returns true if an envelope with only receipts is still waiting to be sent to this peer, or to
   * any peer if none is given.
   */
  hasReceiptsFor(to?: PeerId): boolean {
    for (const { record } of this.#messages.values())
      if (!record.isMessage && (to === undefined || record.to === to)) return true
    return false
  }

  /**
   * Adds a message, or an envelope with only receipts if there are no parts. With `isOnLink`, the
   * message is stored but not mailed until it is released.
   */
  add(
    id: string,
    record: Pick<OutRecord, 'to' | 'priority' | 'sentAtMs' | 'expiresAtMs' | 'keepForNextLogin'>,
    parts: readonly Uint8Array[],
    isOnLink: boolean,
  ): void {
    const isMessage = parts.length > 0
    const unsealed = {
      isMessage,
      parts: parts.length,
      stored: undefined,
      addresses: [],
      receipts: [],
    }
    this.#add(
      id,
      { record: { ...record, ...unsealed, order: this.#nextOrder++ }, parts },
      { held: isOnLink },
    )
  }

  dispatch(
    input: Extract<OutboxInput, { kind: 'release' | 'cancel' | 'networkChanged' | 'ending' }>,
  ): void {
    this.#runner.dispatch(input)
  }

  /**
   * Records that the peer has read or refused a message. If the commit fails, the only effect is
   * that the next run's first message goes by mail.
   */
  async wasRead(to: string, id: string): Promise<void> {
    const { storage } = this.#state
    const name = unreadName(to, id)
    await storage
      .get(name)
      .then((record) => record && storage.commit(new Map([[name, undefined]])))
      .catch(this.#listener.error)
  }

  close(): void {
    this.#access.close()
    this.#runner.stop()
  }

  #add(id: string, message: OutboxMessage, how: { held?: boolean; persisted?: boolean }): void {
    this.#messages.set(id, message)
    this.#bytes += bytesOf(message)
    const { to, priority, parts, stored } = message.record
    const expiresAtMs = this.#clock.nowMs() + message.record.expiresAtMs - wallClockMs()
    const sealed = stored === undefined ? undefined : { envelopes: parts, stored }
    const item = { id, to, priority, expiresAtMs, sealed, isReceipt: !message.record.isMessage }
    this.#runner.dispatch({ kind: 'add', item, ...how })
  }

  #perform(effect: OutboxEffect): void {
    switch (effect.kind) {
      case 'persist':
        return void this.#save(effect.ids)
      case 'seal':
        return void this.#encrypt(effect.id)
      case 'put':
        return void this.#put(effect.id, effect.envelope, effect.followers).finally(() =>
          this.#runner.dispatch({ ...effect, kind: 'putEnded' }),
        )
      case 'forget':
        return this.#delete(effect.id, effect.persisted)
      case 'mailed':
      case 'failed': {
        const { id } = effect
        const record = this.#messages.get(id)?.record
        if (record === undefined) return
        if (effect.kind === 'mailed') return this.#listener.mailed(id, record)
        return this.#listener.failed(id, record, effect.why, this.#problems.get(id))
      }
    }
  }

  async #save(ids: readonly string[]): Promise<void> {
    const changes: Changes = new Map()
    for (const id of ids) {
      const message = this.#messages.get(id)
      if (message === undefined) continue
      saveMessage(id, message, changes)
      const { record } = message
      if (record.isMessage && !id.endsWith(COPY_SUFFIX))
        changes.set(unreadName(record.to, id), packOut(record))
    }
    await this.#state.storage.commit(changes).catch((problem: unknown) => {
      for (const id of ids) this.#storageFailed(id, problem)
    })
  }

  #delete(id: string, isStored: boolean): void {
    const message = this.#messages.get(id)
    if (message === undefined) return
    this.#bytes -= bytesOf(message)
    this.#messages.delete(id)
    this.#problems.delete(id)
    if (isStored) void this.#erase(id, message)
  }

  /**
   * Deletes a message from storage. If that fails, the next run uploads the envelope again, and the
   * mailbox recognises it as a duplicate.
   */
  async #erase(id: string, message: OutboxMessage): Promise<void> {
    await this.#state
      .exclusively(async () => {
        // Read the record only now, because encryption may have just replaced it.
        const { record } = message
        const { to } = record
        const changes: Changes = new Map([[OUT + id, undefined]])
        for (let i = 0; i < Math.max(1, record.parts); i++) changes.set(outName(id, i), undefined)
        const isMailed = record.stored === record.parts && !id.endsWith(COPY_SUFFIX)
        if (!isMailed) changes.set(unreadName(record.to, id), undefined)
        // This message's receipt will imply that the earlier ones have been read too.
        else if (record.isMessage)
          for (const earlier of await unreadMessages(this.#state.storage, record))
            if (earlier.order < record.order)
              changes.set(unreadName(record.to, earlier.id), undefined)
        const unsent = record.stored === 0 ? record.receipts : []
        this.#state.restoreReceipts(to, unsent, changes)
        await this.#state.storage.commit(changes)
        // If the mailbox has refused an envelope with only receipts, those receipts wait for a link
        // or for the next message.
        if (unsent.length > 0 && (record.isMessage || this.#listener.isConnected(to)))
          this.#listener.owesReceipts(to)
      })
      .catch(this.#listener.error)
  }

  #storageFailed(id: string, problem: unknown): void {
    this.#problems.set(id, problem)
    this.#runner.dispatch({ kind: 'unsealed', id, why: 'broken' })
  }

  // ---- encrypting -------------------------------------------------------------------------------

  async #encrypt(id: string): Promise<void> {
    const record = this.#messages.get(id)?.record
    if (record === undefined) return
    try {
      const recipients = await this.#recipientsOf(record)
      if (recipients instanceof WaypostError) {
        this.#problems.set(id, recipients)
        return this.#runner.dispatch({ kind: 'unsealed', id, why: 'refused' })
      }
      if (typeof recipients === 'string')
        return this.#runner.dispatch({ kind: 'unsealed', id, why: recipients })
      const envelopes = await this.#state.exclusively(() =>
        this.#encryptExclusively(id, record.to, recipients),
      )
      if (envelopes !== undefined) this.#runner.dispatch({ kind: 'sealed', id, envelopes })
    } catch (problem) {
      this.#storageFailed(id, problem)
    }
  }

  /**
   * Returns the devices to encrypt for, with prekeys for those that need a new session. Devices
   * without valid prekeys are skipped.
   */
  async #recipientsOf(
    record: OutRecord,
  ): Promise<Recipients | 'no-mailbox' | 'later' | WaypostError> {
    const { to, isMessage } = record
    const list = await (isMessage ? this.#awaitDevices(record) : this.#devices.listOf(to, 0))
    if (isMessage && list?.devices.length === 0 && list.removal) return this.#nextLoginOf(record)
    const listed = list?.devices.map((device) => deviceAddress(to, device as PeerId))
    const addresses = isMessage ? listed : this.#state.devicesWithAccessKey(to)
    if (addresses === undefined) return 'later'
    const recipients: Recipients = new Map()
    let why: 'no-mailbox' | 'later' | WaypostError = 'no-mailbox'
    for (const address of addresses.filter((address) => address !== this.#state.address)) {
      if (list !== undefined) await this.#reviewSessions(address, record, list)
      const bundle = await this.#access.fetchBundle(address)
      if (bundle === 'unreachable') return 'later'
      if (typeof bundle !== 'string' && !(bundle instanceof WaypostError))
        recipients.set(address, bundle)
      else if (why !== 'later') why = bundle
    }
    return recipients.size > 0 ? recipients : why
  }

  /** Returns the peer's device list, after giving a new identity the time to create its mailbox. */
  async #awaitDevices({ to, sentAtMs }: OutRecord): Promise<DeviceList | undefined> {
    const endMs = nowMs() + NEW_MAILBOX_WAIT_MS - Math.max(0, wallClockMs() - sentAtMs)
    let list = await this.#devices.listOf(to, sentAtMs)
    // If the peer has connected, waiting would hold up later messages that the link can carry.
    while (
      list?.devices.length === 0 &&
      !list.removal &&
      nowMs() < endMs &&
      !this.#listener.isConnected(to)
    ) {
      await sleep(NEW_MAILBOX_POLL_MS)
      list = await this.#devices.listOf(to, wallClockMs())
    }
    return list
  }

  /**
   * Returns the sealing key of a user whose devices are all gone, if the application has allowed
   * its use for this message.
   */
  async #nextLoginOf({ to, keepForNextLogin }: OutRecord) {
    if (!keepForNextLogin)
      return new WaypostError(
        'peer-unreachable',
        `all devices of ${to} have signed out or been removed`,
        {
          hint: 'The message was not sent. To let it wait at the edge, send it with `keepForNextLogin: true`.',
        },
      )
    return sealingBundle(this.#host, to).catch((error: WaypostError) => {
      if (error.code === 'user-unknown') return 'no-mailbox' as const
      if (['unverified', 'not-allowed', 'quota'].includes(error.code)) return error
      this.#listener.error(error)
      return 'later' as const
    })
  }

  /**
   * Applies what the device list says to our sessions with one device. After a removal, a session
   * that the peer began may be a thief's. If the device could not decrypt one of our envelopes,
   * that message has failed, and we start again from the device's prekeys.
   */
  #reviewSessions(address: DeviceAddress, record: OutRecord, list: DeviceList): Promise<void> {
    return this.#state.update((changes) => {
      const peer = this.#state.peer(address)
      const lost = peer.unconfirmed.filter(({ envelopeId }) =>
        list.unreadable?.includes(envelopeId),
      )
      if (lost.length === 0 && (peer.sessionRecord.isStrict || !list.removal)) return
      const strict = { ...peer.sessionRecord, isStrict: true }
      const sessionRecord = lost.length > 0 ? abandonSessions(strict, wallClockMs()) : strict
      const unconfirmed = peer.unconfirmed.filter((one) => !lost.includes(one))
      this.#state.setPeer(address, { ...peer, sessionRecord, unconfirmed }, changes)
      for (const { id } of lost)
        this.#listener.failed(id, { ...record, isMessage: id !== '' }, 'refused', undefined)
    })
  }

  /**
   * Encrypts a message, and stores its envelopes and the updated sessions in one commit. Returns
   * the number of envelopes, or undefined if the message was cancelled.
   */
  async #encryptExclusively(
    id: string,
    to: PeerId,
    recipients: Recipients,
  ): Promise<number | undefined> {
    const state = this.#state
    const message = this.#messages.get(id)
    if (message === undefined) return undefined
    const me = { identity: state.me, mailbox: state.device }
    const isForDevices = recipients instanceof Map
    const bundles = isForDevices ? recipients : new Map([[to, recipients]])
    const receipts = isForDevices ? state.receiptsFor(to).slice(0, MAIL_RECEIPTS_MAX) : []
    const envelopes: Uint8Array[] = []
    const sessions: { address: DeviceAddress; before: PeerState; after: PeerState }[] = []
    for (const [address, bundle] of bundles) {
      const before = state.peer(address)
      // A peer to whom we only ever send receipts does not get our access key, and so still needs a
      // proof of work. Others get it every time, because someone who posed as this device may have
      // given them a wrong one.
      const hasOurKey = before.hasOurKey || message.record.isMessage
      const accessKey = hasOurKey ? state.accessKey : undefined
      let { sessionRecord, unconfirmed } = before
      if (!isForDevices) sessionRecord = newSessionRecord(recipients.owner, wallClockMs())
      const proof = await deviceProof(state.suite, sessionRecord, wallClockMs())
      const contents = contentsOf(id, message, { receipts, accessKey, proof })
      for (const [i, content] of contents.entries()) {
        const options = { nowMs: wallClockMs(), bundle: i === 0 ? bundle : undefined }
        const sealed = await seal(state.suite, me, sessionRecord, encodeContent(content), options)
        sessionRecord = sealed.sessionRecord
        envelopes.push(sealed.envelope)
        const digest = await state.suite.hash.sha256(sealed.envelope)
        const envelopeId = toBase64url(digest.subarray(0, ENVELOPE_ID_BYTES))
        const sent = { envelopeId, id: message.record.isMessage ? id : '' }
        unconfirmed = [...unconfirmed, sent].slice(-MAIL_UNREADABLE_MAX)
      }
      if (isForDevices)
        sessions.push({
          address,
          before,
          after: { ...before, sessionRecord, hasOurKey, unconfirmed },
        })
    }
    const encrypted: OutboxMessage = {
      record: {
        ...message.record,
        parts: envelopes.length,
        stored: 0,
        addresses: [...bundles.keys()],
        receipts,
      },
      parts: envelopes,
    }
    const changes: Changes = new Map()
    for (const { address, after } of sessions) state.setPeer(address, after, changes)
    state.removeReceipts(to, receipts, changes)
    saveMessage(id, encrypted, changes)
    try {
      await state.storage.commit(changes)
    } catch (problem) {
      const undone: Changes = new Map()
      for (const { address, before } of sessions) state.setPeer(address, before, undone)
      state.restoreReceipts(to, receipts, undone)
      throw problem
    }
    if (!this.#messages.has(id)) {
      // The message was cancelled, and its deletion must cover all envelopes.
      message.record = encrypted.record
      return envelopes.length
    }
    this.#bytes += bytesOf(encrypted) - bytesOf(message)
    this.#messages.set(id, encrypted)
    return envelopes.length
  }

  // ---- putting ----------------------------------------------------------------------------------

  async #put(id: string, index: number, followers: readonly string[]): Promise<void> {
    const message = this.#messages.get(id)
    if (message?.parts[index] === undefined) return
    const { record } = message
    // Prefer a link for receipts, even if they are already encrypted, because the peer may hold
    // back its next messages until the receipts arrive.
    const prefersLink = () =>
      !record.isMessage && index === 0 && this.#listener.isConnected(record.to)
    if (prefersLink()) return this.#runner.dispatch({ kind: 'cancel', id })
    const mailbox = mailboxOf(message, index)
    if (mailbox === '') return this.#stored(id, message, index)
    const refused = async (reason: MailRefusal | 'unreachable', retryAfterMs: number) => {
      if (prefersLink()) return this.#runner.dispatch({ kind: 'cancel', id })
      // The message fails only if the mailboxes of all devices refuse it.
      const addresses = record.addresses.map((address) => (address === mailbox ? '' : address))
      if (!FINAL_REFUSALS.includes(reason) || addresses.every((address) => address === ''))
        return this.#runner.dispatch({ kind: 'refused', id, reason, retryAfterMs })
      message.record = { ...record, addresses }
      await this.#stored(id, message, index)
    }
    const retryLater = (retryAfterMs = 0) =>
      this.#runner.dispatch({ kind: 'refused', id, reason: 'unreachable', retryAfterMs })
    try {
      const { apis, areAll } = this.#servers()
      for (const [i, api] of apis.entries()) {
        const isLast = i + 1 === apis.length
        const puts = await this.#batchFor(api, mailbox, [id, ...followers], index)
        if (puts === 'no-such-mailbox' && !isLast) continue
        if (typeof puts === 'string') return areAll ? await refused(puts, 0) : retryLater()
        if (typeof puts === 'number') return retryLater(puts)
        const answer = await api.put(mailbox, puts)
        if (answer.kind === 'stored') {
          this.#refusing.delete(mailbox)
          for (const put of puts.slice(0, answer.count))
            await this.#stored(put.id, put.message, index)
          return
        }
        this.#refusing.set(mailbox, true)
        const { reason, retryAfterMs } = answer
        if (reason === 'no-such-mailbox' && !isLast) continue
        if (reason === 'bad-access') await this.#state.forgetAccessKey(mailbox)
        if (reason === 'stale-proof-of-work' || reason === 'bad-proof-of-work')
          this.#access.forgetChallenge(api, mailbox)
        if (reason === 'no-such-mailbox' && !areAll) return retryLater(retryAfterMs)
        return await refused(reason, retryAfterMs)
      }
    } catch (problem) {
      this.#listener.error(problem)
      retryLater() // The retry uploads the same envelope.
    }
  }

  /**
   * Returns the puts for one request: the envelope at `index` of as many leading messages as are
   * for this mailbox and fit. If a proof cannot be made, it returns the result of
   * `MailboxAccess.prove` instead.
   */
  async #batchFor(api: MailboxApi, mailbox: DeviceAddress, ids: readonly string[], index: number) {
    const { accessKey } = this.#state.peer(mailbox)
    const puts: (HashedPut & { readonly id: string; readonly message: OutboxMessage })[] = []
    let bytes = 0
    // Without an access key each envelope needs a slow proof of work, and the first one should not
    // wait for the others.
    for (const id of accessKey === undefined || this.#refusing.has(mailbox)
      ? ids.slice(0, 1)
      : ids) {
      const message = this.#messages.get(id)
      const envelope = message?.parts[index]
      if (message === undefined || envelope === undefined || mailboxOf(message, index) !== mailbox)
        break
      bytes += envelope.length
      // This leaves at least 4 KiB for the other fields.
      if (puts.length > 0 && bytes >= MAIL_ENVELOPE_BYTES_MAX) break
      const digest = await this.#state.suite.hash.sha256(envelope)
      const proof = await this.#access.prove(api, mailbox, accessKey, digest)
      if (typeof proof !== 'object') return proof
      const ttlS = Math.max(1, Math.ceil((message.record.expiresAtMs - wallClockMs()) / 1_000))
      puts.push({ id, message, digest, priority: message.record.priority, ttlS, proof, envelope })
      // The next message must not overtake the remaining parts of this one.
      if (message.parts.length > message.record.addresses.length) break
    }
    return puts
  }

  async #stored(id: string, message: OutboxMessage, index: number): Promise<void> {
    message.record = { ...message.record, stored: index + 1 }
    // Save the progress, so that the next run does not repeat these puts. A failure is harmless,
    // because the mailbox recognises duplicates.
    if (index + 1 < message.parts.length && this.#messages.has(id))
      await this.#state.storage
        .commit(new Map([[OUT + id, packOut(message.record)]]))
        .catch(this.#listener.error)
    this.#runner.dispatch({ kind: 'stored', id })
  }
}

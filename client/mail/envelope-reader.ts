// Reads incoming mail for the *leader*, the one tab of this device that runs the outbox and the
// inbox. It passes messages to the inbox, and acknowledgements to the outbox.
//
// A message consists of one or more *parts*. A mailbox delivers each part as an encrypted
// *envelope*, which is decrypted here. Parts that come over a link are already decrypted.
//
// Decrypting advances the *session* (the ratchet state that we share with the sending device), so
// an envelope cannot be decrypted twice. We therefore commit each batch of parts together with the
// new session states, and only then let the mailbox delete the envelopes.

import { MIB } from '../../protocol/core/base/units.ts'
import { type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { type Opened, openEnvelope } from '../../protocol/mail/crypto/decryption.ts'
import { applyDeviceProof } from '../../protocol/mail/crypto/device-proof.ts'
import { deviceAddress } from '../../protocol/mail/device-address.ts'
import { tryDecodeContent } from '../../protocol/mail/envelope-content.ts'
import type { Arrival } from '../../protocol/mail/inbox/types.ts'
import type { ReceivedEnvelope } from '../../protocol/mail/mailbox-client.ts'
import type { Inbox } from './inbox.ts'
import type { LeaderContext } from './leader-context.ts'
import { openWithSealingKey } from './next-login.ts'
import type { Outbox } from './outbox.ts'
import type { Changes } from './storage.ts'

/** Maximum number of envelopes, and of parts from links, in one commit. */
const BATCH_MAX = 64
/** Further parts from links are dropped, and their senders fall back on the mailbox. */
const LINKED_PARTS_MAX = 1_000
const LINKED_BYTES_MAX = 16 * MIB

type Incoming = Omit<Arrival, 'isBlocked'>

type OpenedEnvelope =
  | { readonly kind: 'part'; readonly incoming: Incoming }
  /** It had nothing for the inbox, as is the case for an acknowledgement. */
  | { readonly kind: 'consumed' }
  | { readonly kind: 'unreadable' }

export interface ReaderPort {
  readonly inbox: Inbox
  readonly outbox: Outbox
  isBlocked(peer: PeerId): Promise<boolean>
  /** Deletes envelopes from the mailbox. It is called once their contents have been committed. */
  deleteEnvelopes(envelopeIds: readonly Uint8Array[], unreadableIds: readonly Uint8Array[]): void
  /** Reading failed partway, so the state in memory must be discarded. */
  onFatalError(problem: unknown): void
}

export class EnvelopeReader {
  readonly #context: LeaderContext
  readonly #port: ReaderPort
  readonly #envelopes: ReceivedEnvelope[] = []
  readonly #partsFromLinks: Incoming[] = []
  #isReading = false
  #isClosed = false

  constructor(context: LeaderContext, port: ReaderPort) {
    this.#context = context
    this.#port = port
  }

  read(envelopes: readonly ReceivedEnvelope[]): void {
    this.#envelopes.push(...envelopes)
    this.resume()
  }

  readFromLink(incoming: Incoming): void {
    const bytes = this.#partsFromLinks.reduce((sum, { part }) => sum + part.bytes.length, 0)
    if (this.#partsFromLinks.length >= LINKED_PARTS_MAX || bytes >= LINKED_BYTES_MAX) {
      this.#context.host.report.dropped('too-much-held')
      return
    }

    this.#partsFromLinks.push(incoming)
    this.resume()
  }

  /**
   * Reads batches until nothing is left. Reading pauses while the inbox is full. The queue still
   * stays bounded, because a mailbox sends only a limited number of unacknowledged envelopes.
   */
  resume(): void {
    const hasWork = this.#envelopes.length + this.#partsFromLinks.length > 0
    if (!hasWork || this.#isReading || this.#isClosed || !this.#port.inbox.machine.hasRoom) {
      return
    }

    this.#isReading = true
    this.#context.state
      .exclusively(() => this.#readBatch())
      .then(() => {
        this.#isReading = false
        this.resume()
      }, this.#port.onFatalError)
  }

  close(): void {
    this.#isClosed = true
  }

  /** Decrypts a batch, commits it together with the sessions, and then releases its envelopes. */
  async #readBatch(): Promise<void> {
    const { state } = this.#context
    const changes: Changes = new Map()
    const incoming = this.#partsFromLinks.splice(0, BATCH_MAX)
    for (const { from, device, accessKey } of incoming) {
      if (accessKey !== undefined) {
        state.saveAccessKey(deviceAddress(from, device), accessKey, changes)
      }
    }

    const envelopes = this.#envelopes.splice(0, BATCH_MAX)
    const unreadableIds: Uint8Array[] = []

    for (const envelope of envelopes) {
      const opened = await this.#open(envelope, changes)
      if (opened.kind === 'unreadable') {
        unreadableIds.push(envelope.id.slice())
      } else if (opened.kind === 'part') {
        incoming.push(opened.incoming)
      }
    }

    // If another tab has become the leader, envelopes may be unreadable only because our keys are
    // stale. Storage refuses a former leader's commits, so this empty commit throws in that case,
    // before we report the envelopes as unreadable.
    if (unreadableIds.length > 0) {
      await state.storage.commit(new Map())
    }

    const arrivals = await this.#markBlocked(incoming)
    if (this.#isClosed) {
      return
    }

    state.journal.write(changes)
    this.#port.inbox.dispatch({ kind: 'arrived', arrivals })
    await state.journal.committed()

    const storedIds = envelopes.map(({ id }) => id.slice())
    this.#port.deleteEnvelopes(storedIds, unreadableIds)
  }

  async #markBlocked(incoming: readonly Incoming[]): Promise<Arrival[]> {
    const blocked = new Set<PeerId>()
    for (const peer of new Set(incoming.map(({ from }) => from))) {
      if (await this.#port.isBlocked(peer)) {
        blocked.add(peer)
      }
    }

    return incoming.map((arrival) => ({ ...arrival, isBlocked: blocked.has(arrival.from) }))
  }

  /** Decrypts one envelope, and adds the changes of its session to `changes`. */
  async #open(received: ReceivedEnvelope, changes: Changes): Promise<OpenedEnvelope> {
    const { host, state } = this.#context
    const envelope = received.envelope.slice()

    // Acknowledgements look like any other envelope, but they always have low priority.
    const mayBeAcknowledgement = received.priority === 'low'
    if (mayBeAcknowledgement && (await this.#port.outbox.readAcknowledgement(envelope))) {
      return { kind: 'consumed' }
    }

    // Try our sessions and prekeys first. An envelope that matches none of them may have been sent
    // while this user had no device. It is then encrypted to the user's long-term *sealing key*
    // (next-login.ts).
    const me = { id: state.me.id, prekeys: state.prekeys, sessionRecords: state.sessionRecords }
    const sessionResult = await openEnvelope(state.suite, me, envelope, state.dateMs())
    const isForDevice = sessionResult.kind !== 'drop' || sessionResult.reason !== 'not-for-us'
    const opened = isForDevice ? sessionResult : await openWithSealingKey(host, envelope)
    if (opened.kind === 'drop') {
      // A replay usually means that the mailbox has missed a deletion, so it does not count as a
      // drop. We still tell the edge that it is unreadable, because new mail from a sender that was
      // restored from a backup looks the same, and that sender must start a new session.
      if (opened.reason !== 'replayed') {
        host.report.dropped(opened.reason)
      }

      return { kind: 'unreadable' }
    }

    return this.#acceptDecrypted(opened, { isForDevice, storedAtMs: received.storedAtMs }, changes)
  }

  /** Updates what we know about the sender's device, and returns the envelope's part, if any. */
  async #acceptDecrypted(
    opened: Opened,
    { isForDevice, storedAtMs }: { readonly isForDevice: boolean; readonly storedAtMs: number },
    changes: Changes,
  ): Promise<OpenedEnvelope> {
    const { host, state } = this.#context
    const from = peerIdText(opened.from)
    const device = peerIdText(opened.sessionRecord.mailbox ?? opened.from)
    const address = deviceAddress(from, device)
    const content = tryDecodeContent(opened.content)
    if (content === undefined) {
      host.report.dropped('malformed')
    }

    if (!state.has(address) && !this.#admitDevice(from, device, changes)) {
      host.report.dropped('too-much-held')
      return { kind: 'consumed' }
    }

    // The user's removed devices know the sealing key too. So an envelope that was encrypted to it
    // (`!isForDevice`) must not change a session, or replace an access key that we already have.
    const peerState = state.peer(address)
    const accessKey = content?.accessKey?.slice() ?? peerState.accessKey

    if (isForDevice) {
      const sessionRecord = await applyDeviceProof(
        state.suite,
        opened.sessionRecord,
        content?.deviceProof,
      )
      state.setPrekeys(opened.prekeys, changes)
      state.setPeer(address, { sessionRecord, accessKey, unlistedAtMs: undefined }, changes)
    } else if (peerState.accessKey === undefined) {
      state.setPeer(address, { accessKey }, changes)
    }

    const part = content?.part
    if (part === undefined) {
      return { kind: 'consumed' }
    }

    return { kind: 'part', incoming: { from, device, accessKey, via: 'mailbox', storedAtMs, part } }
  }

  /**
   * Handles the first envelope from a peer's device. The outbox is told, because the device may
   * need mail that we have not had confirmed. If we know other devices of the peer, we also fetch
   * its device list, because this one may have replaced another. Returns false if there is no room
   * to store a session with the device.
   */
  #admitDevice(from: PeerId, device: PeerId, changes: Changes): boolean {
    const { state, startAfterCommit } = this.#context
    const { outbox } = this.#port

    outbox.dispatch({ kind: 'deviceDiscovered', to: from, device })

    if (state.knownDevices(from).length > 0) {
      startAfterCommit(() => outbox.listDevices(from))
    }

    return state.makeRoom(changes)
  }
}

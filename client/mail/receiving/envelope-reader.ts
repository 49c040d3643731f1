// Decrypts the envelopes that arrive from our mailboxes, and passes their parts to the inbox.
//
// Decrypting advances the session, so an envelope cannot be decrypted twice. We therefore commit
// each batch of parts together with the new session states, and only then let the mailbox delete
// the envelopes.

import { type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { type Opened, openEnvelope } from '../../../protocol/mail/crypto/decryption.ts'
import { applyDeviceProof } from '../../../protocol/mail/crypto/session-record.ts'
import { ACK_PRIORITY, tryDecodeContent } from '../../../protocol/mail/envelope-content.ts'
import type { Arrival } from '../../../protocol/mail/inbox/types.ts'
import type { ReceivedEnvelope } from '../../../protocol/mail/mailbox-client.ts'
import type { LeaderContext } from '../context.ts'
import { deviceAddress } from '../device-address.ts'
import { openWithSealingKey } from '../keys/next-login.ts'
import type { MailOutbox } from '../sending/outbox.ts'
import type { Changes } from '../storage.ts'
import type { Inbox } from './inbox.ts'

/** Maximum number of envelopes in one commit. */
const BATCH_MAX = 64

type IncomingPart = Omit<Arrival, 'isBlocked'>

interface Decrypted extends Opened {
  readonly openedWith: 'session' | 'sealingKey'
}

export class EnvelopeReader {
  readonly #context: LeaderContext
  readonly #inbox: Inbox
  readonly #outbox: MailOutbox
  readonly #envelopes: ReceivedEnvelope[] = []
  #isReading = false
  #isClosed = false

  constructor(context: LeaderContext, inbox: Inbox, outbox: MailOutbox) {
    this.#context = context
    this.#inbox = inbox
    this.#outbox = outbox
  }

  read(envelopes: readonly ReceivedEnvelope[]): void {
    this.#envelopes.push(...envelopes)
    this.resume()
  }

  /**
   * Reads batches until nothing is left. Reading pauses while the inbox is full. The queue still
   * stays bounded, because a mailbox sends only a limited number of unacknowledged envelopes.
   */
  resume(): void {
    const hasWork = this.#envelopes.length > 0
    if (!hasWork || this.#isReading || this.#isClosed || !this.#inbox.hasRoom) {
      return
    }

    void this.#readBatchAndResume()
  }

  close(): void {
    this.#isClosed = true
  }

  async #readBatchAndResume(): Promise<void> {
    this.#isReading = true

    try {
      await this.#context.state.exclusively(() => this.#readBatch())
    } catch (problem) {
      // `#isReading` stays set, because nothing more may be read with this state.
      this.#context.onFatalError(problem)
      return
    }

    this.#isReading = false
    this.resume()
  }

  /** Decrypts a batch, commits it together with the sessions, and then releases its envelopes. */
  async #readBatch(): Promise<void> {
    const { state } = this.#context
    const changes: Changes = new Map()
    const parts: IncomingPart[] = []
    const envelopes = this.#envelopes.splice(0, BATCH_MAX)
    const unreadableIds: Uint8Array[] = []

    for (const { id, priority, storedAtMs, envelope: view } of envelopes) {
      const envelope = view.slice()

      // Acknowledgements look like any other envelope, but they always have low priority.
      if (priority === ACK_PRIORITY && (await this.#outbox.tryReadAck(envelope))) {
        continue
      }

      const decrypted = await this.#decrypt(envelope)
      if (decrypted === undefined) {
        unreadableIds.push(id.slice())
        continue
      }

      const part = await this.#accept(decrypted, storedAtMs, changes)
      if (part !== undefined) {
        parts.push(part)
      }
    }

    // If another tab has become the leader, envelopes may be unreadable only because our keys are
    // stale. We must not report them then.
    if (unreadableIds.length > 0) {
      await state.assertStillLeader()
    }

    const arrivals = await this.#markBlocked(parts)
    if (this.#isClosed) {
      return
    }

    // The inbox writes the parts to the same buffer, which makes one atomic commit of all writes
    // that have no `await` between them.
    state.save(changes)
    this.#inbox.dispatch({ kind: 'arrived', arrivals })
    await state.writes.committed()

    const handledIds = envelopes.map(({ id }) => id.slice())
    this.#context.mailboxes.acknowledge(handledIds, unreadableIds)
  }

  async #markBlocked(parts: readonly IncomingPart[]): Promise<Arrival[]> {
    const blocked = new Set<PeerId>()
    for (const peer of new Set(parts.map(({ from }) => from))) {
      if (await this.#context.isBlocked(peer)) {
        blocked.add(peer)
      }
    }

    return parts.map((part) => ({ ...part, isBlocked: blocked.has(part.from) }))
  }

  async #decrypt(envelope: Uint8Array): Promise<Decrypted | undefined> {
    const { host, state } = this.#context
    const me = { id: state.me.id, prekeys: state.prekeys, sessionRecords: state.sessionRecords }
    const bySession = await openEnvelope(state.suite, me, envelope, state.dateMs())

    // An envelope that matches none of this device's keys may have been sent while the user had no
    // device. It is then encrypted to the user's long-term sealing key (next-login.ts).
    const matchesNoSession = bySession.kind === 'drop' && bySession.reason === 'not-for-us'
    const result = matchesNoSession ? await openWithSealingKey(host, envelope) : bySession
    if (result.kind !== 'drop') {
      return { ...result, openedWith: matchesNoSession ? 'sealingKey' : 'session' }
    }

    // A replay usually means that the mailbox has missed a deletion, so it does not count as a
    // drop. It is still unreadable, because new mail from a sender that was restored from a backup
    // looks the same, and that sender must start a new session.
    if (result.reason !== 'replayed') {
      host.report.dropped(result.reason)
    }

    return undefined
  }

  /** Updates what we know about the sender's device, and returns the envelope's part, if any. */
  async #accept(
    decrypted: Decrypted,
    storedAtMs: number,
    changes: Changes,
  ): Promise<IncomingPart | undefined> {
    const { host, state, users } = this.#context
    const from = peerIdText(decrypted.from)
    const device = findSendingDevice(decrypted)
    const address = deviceAddress(from, device)

    const content = tryDecodeContent(decrypted.content)
    if (content === undefined) {
      host.report.dropped('malformed')
    }

    if (!state.knowsDevice(address)) {
      this.#announceNewDevice(from, device)

      const hasRoom = state.makeRoom(changes, (peer) => users.pins.table.findUser(peer))
      if (!hasRoom) {
        host.report.dropped('too-much-held')
        return undefined
      }
    }

    const knownAccessKey = state.getDevice(address).accessKey
    const accessKey = content?.accessKey?.slice() ?? knownAccessKey

    if (decrypted.openedWith === 'session') {
      const sessionRecord = await applyDeviceProof(
        state.suite,
        decrypted.sessionRecord,
        content?.deviceProof,
      )
      state.setPrekeys(decrypted.prekeys, changes)

      // A device that writes to us is in use, even if its peer's last list of devices lacked it.
      state.updateDevice(address, { sessionRecord, accessKey, unlistedAtMs: undefined }, changes)
    } else if (knownAccessKey === undefined) {
      // The user's removed devices know the sealing key too. So an envelope that was encrypted to
      // it must not change a session, or replace an access key that we already have.
      state.updateDevice(address, { accessKey }, changes)
    }

    const part = content?.part
    return part && { from, device, accessKey, storedAtMs, part }
  }

  /**
   * Tells the outbox about a device that has written to us for the first time, because it may need
   * mail that we have not had confirmed. If we know other devices of the peer, we also fetch its
   * list of devices, because this one may have replaced another.
   */
  #announceNewDevice(from: PeerId, device: PeerId): void {
    const { state, startAfterCommit } = this.#context
    this.#outbox.dispatch({ kind: 'deviceDiscovered', to: from, device })

    if (state.listDevicesOf(from).length > 0) {
      startAfterCommit(() => this.#outbox.refreshDevices(from))
    }
  }
}

/**
 * A sender names its mailbox when it starts a session, and a mailbox has the id of its device. If
 * we know of none, the peer's own id stands in for it.
 */
function findSendingDevice({ from, sessionRecord }: Opened): PeerId {
  return peerIdText(sessionRecord.mailbox ?? from)
}

// Decrypts one *envelope* from our mailbox, which holds a part of a message or an acknowledgement.
//
// Decrypting advances the *session*, the ratchet state that we share with the sending device. An
// envelope may also bring that device's *access key*, which lets us write to its mailbox without a
// proof of work. Both are added to a map of changes, which envelope-reader.ts commits.

import { type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { ACK_PRIORITY } from '../../protocol/mail/acknowledgement.ts'
import { type Opened, openEnvelope } from '../../protocol/mail/crypto/decryption.ts'
import { applyDeviceProof } from '../../protocol/mail/crypto/device-proof.ts'
import { deviceAddress } from '../../protocol/mail/device-address.ts'
import { tryDecodeContent } from '../../protocol/mail/envelope-content.ts'
import type { Arrival } from '../../protocol/mail/inbox/types.ts'
import type { ReceivedEnvelope } from '../../protocol/mail/mailbox-client.ts'
import type { LeaderContext } from './leader-context.ts'
import { openWithSealingKey } from './next-login.ts'
import type { MailOutbox } from './outbox.ts'
import type { Changes } from './storage.ts'

export type IncomingPart = Omit<Arrival, 'isBlocked'>

export type OpenedEnvelope =
  | { readonly kind: 'part'; readonly incoming: IncomingPart }
  /** It had nothing for the inbox, as is the case for an acknowledgement. */
  | { readonly kind: 'noPart' }
  /** We could decrypt it, but have no room for a session with another device. */
  | { readonly kind: 'dropped' }
  | { readonly kind: 'unreadable' }

interface Decrypted extends Opened {
  readonly openedWith: 'session' | 'sealingKey'
}

export class EnvelopeOpener {
  readonly #context: LeaderContext
  readonly #outbox: MailOutbox

  constructor(context: LeaderContext, outbox: MailOutbox) {
    this.#context = context
    this.#outbox = outbox
  }

  async open(received: ReceivedEnvelope, changes: Changes): Promise<OpenedEnvelope> {
    const envelope = received.envelope.slice()

    // Acknowledgements look like any other envelope, but they always have low priority.
    const mayBeAcknowledgement = received.priority === ACK_PRIORITY
    if (mayBeAcknowledgement && (await this.#outbox.acks.tryRead(envelope))) {
      return { kind: 'noPart' }
    }

    const decrypted = await this.#decrypt(envelope)
    if (decrypted === undefined) {
      return { kind: 'unreadable' }
    }

    return this.#accept(decrypted, received.storedAtMs, changes)
  }

  async #decrypt(envelope: Uint8Array): Promise<Decrypted | undefined> {
    const { host, state } = this.#context
    const me = { id: state.me.id, prekeys: state.prekeys, sessionRecords: state.sessionRecords }
    const bySession = await openEnvelope(state.suite, me, envelope, state.dateMs())

    // An envelope that matches none of this device's keys may have been sent while the user had no
    // device. It is then encrypted to the user's long-term *sealing key* (next-login.ts).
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
  ): Promise<OpenedEnvelope> {
    const { host, state } = this.#context
    const from = peerIdText(decrypted.from)
    const device = findSendingDevice(decrypted)
    const address = deviceAddress(from, device)

    const content = tryDecodeContent(decrypted.content)
    if (content === undefined) {
      host.report.dropped('malformed')
    }

    if (!state.knowsDevice(address)) {
      this.#announceNewDevice(from, device)

      const hasRoom = state.makeRoom(changes)
      if (!hasRoom) {
        host.report.dropped('too-much-held')
        return { kind: 'dropped' }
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
    if (part === undefined) {
      return { kind: 'noPart' }
    }

    return { kind: 'part', incoming: { from, device, accessKey, storedAtMs, part } }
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

// Puts messages and acknowledgements into the mailbox of a peer's device. Each call makes one
// attempt, and the caller's state machine decides whether and when to retry.
//
// A message is split into parts, and envelope-sealer.ts encrypts each into one *envelope*. To start
// a session with a device, that needs a *bundle* of the device's published keys. A sender without
// the mailbox's access key is a *stranger*, and must do a proof of work for each envelope.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { DAY_MS, HOUR_MS } from '../../protocol/core/base/units.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { Acknowledgement } from '../../protocol/mail/acknowledgement.ts'
import { needsEmptyReply } from '../../protocol/mail/crypto/session-record.ts'
import { type DeviceAddress, deviceAddress } from '../../protocol/mail/device-address.ts'
import type { Part } from '../../protocol/mail/envelope-content.ts'
import type { InboxSequence } from '../../protocol/mail/inbox/types.ts'
import type { Batch, PutOutcome } from '../../protocol/mail/outbox/types.ts'
import type { FeatureHost } from '../core/index.ts'
import { EnvelopeSealer, type SealedPart } from './envelope-sealer.ts'
import type { BundleResult, MailboxAccess, SealedEnvelope } from './mailbox-access.ts'
import { fetchSealingBundle } from './next-login.ts'
import { explainMissingPrekeys, explainRefusal } from './put-outcomes.ts'
import type { MailState } from './state.ts'

/** A mailbox may name an expiry that is this much earlier than ours, because clocks differ. */
const EXPIRY_TOLERANCE_MS = HOUR_MS

export class EnvelopeWriter {
  readonly #host: FeatureHost
  readonly #state: MailState
  readonly #mailboxes: MailboxAccess
  readonly #sealer: EnvelopeSealer

  constructor(host: FeatureHost, state: MailState, mailboxes: MailboxAccess) {
    this.#host = host
    this.#state = state
    this.#mailboxes = mailboxes
    this.#sealer = new EnvelopeSealer(state)
  }

  /** Call this when the sessions with a peer have changed, so that a retry encrypts again. */
  discardEnvelopes(peer: PeerId): void {
    this.#sealer.forgetPeer(peer)
  }

  /**
   * `allParts` holds the parts of one or more messages, in order. This stores the first message,
   * and as many more as fit into the same request.
   */
  async putMessages(batch: Batch, allParts: readonly Part[]): Promise<PutOutcome> {
    const { to, device } = batch
    const address = deviceAddress(to, device)

    // The outbox names the identity itself in place of a device if the user has none. Such mail
    // waits for the next login, and is encrypted to the user's long-term key (next-login.ts).
    const isForNextLogin = device === to
    const fetched = isForNextLogin
      ? await this.#fetchLongTermBundle(to)
      : await this.#mailboxes.fetchBundle(address)
    if (fetched.kind !== 'ready') {
      return explainMissingPrekeys(fetched, to)
    }

    // Each of a stranger's envelopes needs its own request, so we then send only the first message.
    const { accessKey } = this.#state.getDevice(address)
    const isStranger = accessKey === undefined
    const parts = isStranger ? partsOfFirstMessage(allParts) : allParts

    const sealedParts = isForNextLogin
      ? await this.#sealer.sealForNextLogin(address, parts, fetched.bundle)
      : await this.#sealer.sealParts(address, parts, fetched.bundle)

    return this.#putParts(batch, sealedParts, accessKey)
  }

  /**
   * One request may store only the first few envelopes. We go on with the rest until a request ends
   * with the last part of a message.
   */
  async #putParts(
    { to, device, listVersion }: Batch,
    sealedParts: readonly SealedPart[],
    accessKey: Uint8Array | undefined,
  ): Promise<PutOutcome> {
    const address = deviceAddress(to, device)

    // With `listVersion`, the edge refuses the put if our list of the peer's devices is outdated.
    const options = { accessKey, listVersion, fallsBackOnWork: true }
    const unsent = [...sealedParts]
    const storedParts: Part[] = []
    let repeatDateMs: number | undefined

    while (!endsWithWholeMessage(storedParts)) {
      const envelopes = unsent.map(({ envelope }) => envelope)
      const answer = await this.#mailboxes.put(address, envelopes, options)
      if (answer.kind === 'refused') {
        return explainRefusal(answer, to)
      }

      const firstEnvelope = envelopes[0] as SealedEnvelope
      repeatDateMs ??= this.#findDateToPutAgain(firstEnvelope, answer.firstExpiresAtMs)

      const justStored = unsent.splice(0, answer.count)
      storedParts.push(...justStored.map(({ part }) => part))
    }

    this.#sealer.forgetParts(address, storedParts)

    const lastPart = storedParts.at(-1) as Part
    return { kind: 'stored', through: lastPart.header.number, repeatDateMs }
  }

  /**
   * A mailbox keeps a stranger's large envelope for only a week. If that is less than we asked for,
   * the outbox must put the message again when the envelope expires, but no sooner than in a day.
   * A stranger's request has only one envelope, so it is enough to check the first.
   */
  #findDateToPutAgain(envelope: SealedEnvelope, keptUntilMs: number): number | undefined {
    if (keptUntilMs >= envelope.expiresAtMs - EXPIRY_TOLERANCE_MS) {
      return undefined
    }

    return Math.ceil(Math.max(keptUntilMs, this.#state.dateMs() + DAY_MS))
  }

  async putAcknowledgement(
    { from, device, ackKey, accessKey }: InboxSequence,
    acknowledgement: Acknowledgement,
  ): Promise<'done' | 'retryLater'> {
    if (accessKey === undefined) {
      // We would need a proof of work, which a sender must not be able to demand. So we give up.
      return 'done'
    }

    const address = deviceAddress(from, device)
    const ackEnvelope = await this.#sealer.sealAcknowledgement(ackKey, acknowledgement)
    const emptyReply = await this.#sealEmptyReplyIfDue(address)
    const envelopes = emptyReply === undefined ? [ackEnvelope] : [ackEnvelope, emptyReply]

    const answer = await this.#mailboxes.put(address, envelopes, {
      accessKey,
      listVersion: undefined,
      fallsBackOnWork: false,
    })

    // A device whose mailbox is gone has been removed, or else resends its messages once it has a
    // new one, and we then acknowledge them again.
    const isDone = answer.kind === 'stored' || answer.reason === 'no-such-mailbox'
    return isDone ? 'done' : 'retryLater'
  }

  /**
   * A session gets fresh keys only when both sides write. If the peer has waited long enough for
   * that, this returns an envelope without a message.
   */
  async #sealEmptyReplyIfDue(address: DeviceAddress): Promise<SealedEnvelope | undefined> {
    if (!needsEmptyReply(this.#state.getDevice(address).sessionRecord)) {
      return undefined
    }

    // Without the device's keys, the reply has to wait for the next acknowledgement.
    const fetched = await this.#mailboxes.fetchBundle(address)
    return fetched.kind === 'ready'
      ? this.#sealer.sealEmptyReply(address, fetched.bundle)
      : undefined
  }

  /** Returns a bundle with the user's long-term key, for mail that waits for the next login. */
  async #fetchLongTermBundle(to: PeerId): Promise<BundleResult> {
    try {
      return { kind: 'ready', bundle: await fetchSealingBundle(this.#host, to) }
    } catch (error) {
      if (error instanceof WaypostError && error.reason === 'user-unknown') {
        return { kind: 'no-mailbox' }
      }

      const finalCodes = ['unverified', 'not-allowed', 'quota']
      if (error instanceof WaypostError && finalCodes.includes(error.code)) {
        return { kind: 'failed', error }
      }

      throw error
    }
  }
}

/** Each part has its `index` within its message, and the `count` of that message's parts. */
function partsOfFirstMessage(parts: readonly Part[]): readonly Part[] {
  return parts.slice(0, parts[0]?.count)
}

function endsWithWholeMessage(parts: readonly Part[]): boolean {
  const last = parts.at(-1)
  return last !== undefined && last.index + 1 === last.count
}

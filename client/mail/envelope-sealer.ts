// Encrypts mail into *envelopes* for envelope-writer.ts. A message consists of one or more *parts*.
// Each part gets its own envelope, and so does each acknowledgement.
//
// Encrypting a part advances the *session*, the ratchet state that we share with the receiving
// device. We store the advanced session before we return the envelope, so that no key is used
// twice. A *bundle* of the device's published keys is needed only to start a new session.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import * as t from '../../protocol/core/base/codec.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import {
  ACK_PRIORITY,
  ACKNOWLEDGEMENT,
  type Acknowledgement,
} from '../../protocol/mail/acknowledgement.ts'
import { sealAcknowledgement } from '../../protocol/mail/crypto/ack-envelope.ts'
import { deviceProof } from '../../protocol/mail/crypto/device-proof.ts'
import type { Bundle } from '../../protocol/mail/crypto/prekey-publication.ts'
import { envelopeHash, toEnvelopeId } from '../../protocol/mail/crypto/put-proof.ts'
import { seal } from '../../protocol/mail/crypto/seal.ts'
import type { SessionRecord } from '../../protocol/mail/crypto/session.ts'
import { newSessionRecord } from '../../protocol/mail/crypto/session-record.ts'
import type { Sender } from '../../protocol/mail/crypto/session-start.ts'
import type { DeviceAddress } from '../../protocol/mail/device-address.ts'
import { ackKeyCodec, encodeContent, type Part } from '../../protocol/mail/envelope-content.ts'
import { MAIL_TTL_MAX_MS, MAIL_UNREADABLE_IDS_MAX } from '../../protocol/mail/limits.ts'
import type { SealedEnvelope } from './mailbox-access.ts'
import type { MailState } from './state.ts'
import type { RemoteDevice } from './storage.ts'

/** How many envelopes are kept for their next attempt. Others are encrypted again. */
const RETRY_ENVELOPES_MAX = 256

export interface SealedPart {
  readonly part: Part
  readonly envelope: SealedEnvelope
}

export class EnvelopeSealer {
  readonly #state: MailState
  /** A retry sends the same envelope, so that a mailbox which has it stores no second one. */
  readonly #envelopesForRetry = new BoundedMap<string, SealedEnvelope>(RETRY_ENVELOPES_MAX)

  constructor(state: MailState) {
    this.#state = state
  }

  /** Resolves once the advanced session is on disk. */
  sealParts(address: DeviceAddress, parts: readonly Part[], bundle: Bundle | undefined) {
    const state = this.#state

    return state.update(async (changes): Promise<SealedPart[]> => {
      const before = state.getDevice(address).sessionRecord
      const { sealedParts, sessionRecord } = await this.#sealInOrder(address, parts, before, bundle)

      // The session stays the same if all envelopes were left over from an earlier attempt.
      const hasSessionAdvanced = sessionRecord !== before
      if (hasSessionAdvanced) {
        const envelopes = sealedParts.map(({ envelope }) => envelope)
        const envelopeIds = addEnvelopeIds(state.getDevice(address), envelopes)

        // A device to which we have written is a *contact*, whose session is never evicted.
        state.updateDevice(address, { sessionRecord, isContact: true, envelopeIds }, changes)
      }

      return sealedParts
    })
  }

  /** Encrypts mail for a user who has no device, in a session that we discard at once. */
  sealForNextLogin(address: DeviceAddress, parts: readonly Part[], bundle: Bundle | undefined) {
    const state = this.#state

    return state.update(async (): Promise<SealedPart[]> => {
      const { peer } = state.getDevice(address).sessionRecord
      const throwaway = newSessionRecord(peer, state.dateMs())
      const { sealedParts } = await this.#sealInOrder(address, parts, throwaway, bundle)

      return sealedParts
    })
  }

  /**
   * A session gets fresh keys only when both sides write. This encrypts an envelope without a
   * message, for when we have nothing else to send.
   */
  sealEmptyReply(address: DeviceAddress, bundle: Bundle | undefined): Promise<SealedEnvelope> {
    const state = this.#state

    return state.update(async (changes) => {
      const device = state.getDevice(address)
      const options = { nowMs: state.dateMs(), bundle }
      const content = encodeContent({
        // Only a contact gets our access key, which spares it the proof of work at our mailbox.
        accessKey: device.isContact ? state.ownAccessKey : undefined,
        deviceProof: await deviceProof(state.suite, device.sessionRecord, options.nowMs),
        part: undefined,
      })

      const sealed = await seal(state.suite, this.#sender, device.sessionRecord, content, options)
      const envelope = await this.#withMetadata(sealed.envelope)
      const envelopeIds = addEnvelopeIds(device, [envelope])
      state.updateDevice(address, { sessionRecord: sealed.sessionRecord, envelopeIds }, changes)

      return envelope
    })
  }

  /** An acknowledgement needs no session. It is encrypted with a key that came with the mail. */
  async sealAcknowledgement(ackKey: string, acknowledgement: Acknowledgement) {
    const key = t.encode(ackKeyCodec, ackKey)
    const content = t.encode(ACKNOWLEDGEMENT, acknowledgement)

    return this.#withMetadata(await sealAcknowledgement(this.#state.suite, key, content))
  }

  /** Forgets the envelopes of parts that need no retry. */
  forgetParts(address: DeviceAddress, parts: readonly Part[]): void {
    for (const part of parts) {
      this.#envelopesForRetry.delete(envelopeKey(address, part))
    }
  }

  /** Forgets the envelopes for all devices of a peer, whose addresses begin with its id. */
  forgetPeer(peer: PeerId): void {
    for (const key of this.#envelopesForRetry.keys()) {
      if (key.startsWith(peer)) {
        this.#envelopesForRetry.delete(key)
      }
    }
  }

  async #sealInOrder(
    address: DeviceAddress,
    parts: readonly Part[],
    initialRecord: SessionRecord,
    bundle: Bundle | undefined,
  ): Promise<{ sealedParts: SealedPart[]; sessionRecord: SessionRecord }> {
    const { suite, ownAccessKey, dateMs } = this.#state
    const options = { nowMs: dateMs(), bundle }

    // We may have two sessions with the receiver. This hash of their ids proves that both lead to
    // the same device of ours.
    const sameDeviceProof = await deviceProof(suite, initialRecord, options.nowMs)

    const sealedParts: SealedPart[] = []
    let sessionRecord = initialRecord

    for (const part of parts) {
      let envelope = this.#envelopesForRetry.get(envelopeKey(address, part))
      if (envelope === undefined) {
        const content = encodeContent({
          accessKey: ownAccessKey,
          deviceProof: sameDeviceProof,
          part,
        })
        const sealed = await seal(suite, this.#sender, sessionRecord, content, options)
        sessionRecord = sealed.sessionRecord
        envelope = await this.#withMetadata(sealed.envelope, part)
      }

      sealedParts.push({ part, envelope })
    }

    // If a part throws above, the session is not stored, and the same keys will be used again. So
    // we keep envelopes for a retry only after all parts have succeeded.
    for (const { part, envelope } of sealedParts) {
      this.#envelopesForRetry.set(envelopeKey(address, part), envelope)
    }

    return { sealedParts, sessionRecord }
  }

  get #sender(): Sender {
    return { identity: this.#state.me, mailbox: this.#state.ownDevice }
  }

  /** An envelope without a message has low priority, so that it causes no push notification. */
  async #withMetadata(envelope: Uint8Array, part?: Part): Promise<SealedEnvelope> {
    return {
      envelope,
      digest: await envelopeHash(this.#state.suite.hash, envelope),
      priority: part?.header.priority ?? ACK_PRIORITY,
      expiresAtMs: part?.header.expiresAtMs ?? this.#state.dateMs() + MAIL_TTL_MAX_MS,
    }
  }
}

/**
 * A device reports the ids of the envelopes that it cannot decrypt. We keep our latest ids, so that
 * we can tell from such a report that our session with it is broken.
 */
function addEnvelopeIds(device: RemoteDevice, envelopes: readonly SealedEnvelope[]): string[] {
  const newIds = envelopes.map(({ digest }) => toBase64url(toEnvelopeId(digest)))
  return [...new Set([...device.envelopeIds, ...newIds])].slice(-MAIL_UNREADABLE_IDS_MAX)
}

/**
 * The key under which an envelope is kept for a retry. An envelope names the earlier messages that
 * its receiver must wait for, so those are part of the key. If one of them has been cancelled, the
 * key changes and the part is encrypted again.
 */
function envelopeKey(address: DeviceAddress, { header, index }: Part): string {
  const predecessors = header.predecessors.map(({ number }) => number)
  return [address, header.id, index, header.ackKey, ...predecessors].join(' ')
}

// Encrypts messages for outbox.ts and acknowledgements for inbox.ts, and puts them into a device's
// mailbox. Each call makes one attempt, and the caller's state machine decides whether and when to
// retry.
//
// A message is split into parts, and each is encrypted into one *envelope* with the ratchet session
// that we share with the device. Starting a session takes a *bundle* of the device's published
// prekeys. A sender without the mailbox's access key is a *stranger*, and must do a proof of work
// for each envelope.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import * as t from '../../protocol/core/base/codec.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { DAY_MS, HOUR_MS } from '../../protocol/core/base/units.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { ACKNOWLEDGEMENT, type Acknowledgement } from '../../protocol/mail/acknowledgement.ts'
import { sealAcknowledgement } from '../../protocol/mail/crypto/ack-envelope.ts'
import { deviceProof } from '../../protocol/mail/crypto/device-proof.ts'
import type { Bundle } from '../../protocol/mail/crypto/prekey-publication.ts'
import { envelopeHash, toEnvelopeId } from '../../protocol/mail/crypto/put-proof.ts'
import { seal } from '../../protocol/mail/crypto/seal.ts'
import { needsEmptyReply, newSessionRecord } from '../../protocol/mail/crypto/session-record.ts'
import type { Sender } from '../../protocol/mail/crypto/session-start.ts'
import { type DeviceAddress, deviceAddress } from '../../protocol/mail/device-address.ts'
import { ackKeyCodec, encodeContent, type Part } from '../../protocol/mail/envelope-content.ts'
import type { InboxSequence } from '../../protocol/mail/inbox/types.ts'
import { MAIL_TTL_MAX_MS, MAIL_UNREADABLE_IDS_MAX } from '../../protocol/mail/limits.ts'
import type { Batch, PutOutcome } from '../../protocol/mail/outbox/types.ts'
import type { FeatureHost } from '../core/index.ts'
import type { BundleResult, MailboxAccess, SealedEnvelope } from './mailbox-access.ts'
import { sealingBundle } from './next-login.ts'
import { explainMissingPrekeys, explainRefusal } from './put-outcomes.ts'
import type { MailState } from './state.ts'
import type { PeerState } from './storage.ts'

/** How many envelopes are kept for their next attempt. Others are encrypted again. */
const RETRY_ENVELOPES_MAX = 256
/** After these refusals there is no point in repeating an acknowledgement. */
const FINAL_REFUSALS: readonly string[] = ['no-such-mailbox', 'blocked', 'malformed']

export class EnvelopeWriter {
  readonly #host: FeatureHost
  readonly #state: MailState
  readonly #access: MailboxAccess
  /** A retry sends the same envelope, so that a mailbox which has it stores no second one. */
  readonly #envelopesForRetry = new BoundedMap<string, SealedEnvelope>(RETRY_ENVELOPES_MAX)

  constructor(host: FeatureHost, state: MailState, access: MailboxAccess) {
    this.#host = host
    this.#state = state
    this.#access = access
  }

  /**
   * Forgets the envelopes that are kept for retries to a peer. Call this when the sessions with
   * that peer have changed, so that the next attempt encrypts again.
   */
  discardEnvelopes(peer: PeerId): void {
    for (const key of this.#envelopesForRetry.keys()) {
      if (key.startsWith(peer)) {
        this.#envelopesForRetry.delete(key)
      }
    }
  }

  /** Stores the parts of at least one message, and of as many more as fit into the same request. */
  async putMessages(batch: Batch, allParts: readonly Part[]): Promise<PutOutcome> {
    const { to, device } = batch
    const address = deviceAddress(to, device)

    // A batch for the identity itself waits for whichever device the user logs in on next. That
    // device has no prekeys yet, so we encrypt to the user's long-term key (next-login.ts).
    const isForNextLogin = device === to
    const prekeys = isForNextLogin
      ? await this.#fetchLongTermBundle(to)
      : await this.#access.fetchBundle(address)
    if (prekeys.kind !== 'ready') {
      return explainMissingPrekeys(prekeys, to)
    }

    // Without an access key, each envelope needs its own request and proof of work. We then send
    // only the first message.
    const { accessKey } = this.#state.peer(address)
    const firstMessagePartCount = allParts[0]?.count
    const parts = accessKey === undefined ? allParts.slice(0, firstMessagePartCount) : allParts
    const envelopes = await this.#sealParts(address, parts, prekeys.bundle, { isForNextLogin })

    return this.#putParts(batch, parts, envelopes, accessKey)
  }

  /** Puts the parts' envelopes in order, until the last part of some message has been stored. */
  async #putParts(
    { to, device, listVersion }: Batch,
    parts: readonly Part[],
    envelopes: readonly SealedEnvelope[],
    accessKey: Uint8Array | undefined,
  ): Promise<PutOutcome> {
    const address = deviceAddress(to, device)
    let storedCount = 0
    let repeatDateMs: number | undefined

    while (true) {
      const answer = await this.#access.put(address, envelopes.slice(storedCount), {
        accessKey,
        listVersion,
        allowsProofOfWork: true,
      })

      if (answer.kind === 'refused') {
        return explainRefusal(answer, to)
      }

      // A mailbox keeps a stranger's large envelope for only a week. If that is less than we asked
      // for, the outbox must put the message again when the envelope expires, but no sooner than in
      // a day. A stranger's envelopes are stored one at a time, so checking the first is enough.
      const { expiresAtMs } = envelopes[storedCount] as SealedEnvelope
      const expiresEarly = answer.firstExpiresAtMs < expiresAtMs - HOUR_MS
      if (expiresEarly) {
        repeatDateMs ??= Math.ceil(Math.max(answer.firstExpiresAtMs, this.#state.dateMs() + DAY_MS))
      }

      storedCount += answer.count

      const last = parts[storedCount - 1] as Part
      const endsMessage = last.index + 1 === last.count
      if (endsMessage) {
        for (const part of parts.slice(0, storedCount)) {
          this.#envelopesForRetry.delete(envelopeKey(address, part))
        }

        return { kind: 'stored', through: last.header.number, repeatDateMs }
      }
    }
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
    const key = t.encode(ackKeyCodec, ackKey)
    const content = t.encode(ACKNOWLEDGEMENT, acknowledgement)
    const sealed = await sealAcknowledgement(this.#state.suite, key, content)

    const ackEnvelope = await this.#withMetadata(sealed)
    const emptyReply = await this.#sealEmptyReply(address)
    const envelopes = emptyReply === undefined ? [ackEnvelope] : [ackEnvelope, emptyReply]

    const answer = await this.#access.put(address, envelopes, {
      accessKey,
      listVersion: undefined,
      allowsProofOfWork: false,
    })

    const isDone = answer.kind === 'stored' || FINAL_REFUSALS.includes(answer.reason)
    return isDone ? 'done' : 'retryLater'
  }

  // ---- encrypting -------------------------------------------------------------------------------
  // Both methods resolve only once the advanced session is on disk, so that no key is used twice.

  #sealParts(
    address: DeviceAddress,
    parts: readonly Part[],
    bundle: Bundle | undefined,
    { isForNextLogin }: { readonly isForNextLogin: boolean },
  ): Promise<SealedEnvelope[]> {
    const state = this.#state
    const { suite, accessKey } = state

    return state.update(async (changes) => {
      const nowMs = state.dateMs()
      const stored = state.peer(address).sessionRecord

      // Mail for the next login has a session of its own, which we discard at once.
      let sessionRecord = isForNextLogin ? newSessionRecord(stored.peer, nowMs) : stored
      const proof = await deviceProof(suite, sessionRecord, nowMs)

      const envelopes: SealedEnvelope[] = []
      for (const part of parts) {
        let envelope = this.#envelopesForRetry.get(envelopeKey(address, part))
        if (envelope === undefined) {
          const content = encodeContent({ accessKey, deviceProof: proof, part })
          const sealed = await seal(suite, this.#sender, sessionRecord, content, { nowMs, bundle })
          sessionRecord = sealed.sessionRecord
          envelope = await this.#withMetadata(sealed.envelope, part)
        }

        this.#envelopesForRetry.set(envelopeKey(address, part), envelope)
        envelopes.push(envelope)
      }

      if (!isForNextLogin && sessionRecord !== stored) {
        const envelopeIds = addEnvelopeIds(state.peer(address), envelopes)
        state.setPeer(address, { sessionRecord, isContact: true, envelopeIds }, changes)
      }

      return envelopes
    })
  }

  /**
   * A session gets fresh keys only when both sides write. If the peer has waited long enough for
   * that, this returns an envelope without a message, which advances the ratchet.
   */
  async #sealEmptyReply(address: DeviceAddress): Promise<SealedEnvelope | undefined> {
    const state = this.#state
    if (!needsEmptyReply(state.peer(address).sessionRecord)) {
      return undefined
    }

    // Without prekeys the reply has to wait for the next acknowledgement.
    const prekeys = await this.#access.fetchBundle(address)
    if (prekeys.kind !== 'ready') {
      return undefined
    }

    return state.update(async (changes) => {
      const peer = state.peer(address)
      const options = { nowMs: state.dateMs(), bundle: prekeys.bundle }
      const content = encodeContent({
        // A peer to whom we have never written does not get our access key, and remains a stranger.
        accessKey: peer.isContact ? state.accessKey : undefined,
        deviceProof: await deviceProof(state.suite, peer.sessionRecord, options.nowMs),
        part: undefined,
      })

      const sealed = await seal(state.suite, this.#sender, peer.sessionRecord, content, options)
      const envelope = await this.#withMetadata(sealed.envelope)
      const envelopeIds = addEnvelopeIds(peer, [envelope])
      state.setPeer(address, { sessionRecord: sealed.sessionRecord, envelopeIds }, changes)

      return envelope
    })
  }

  get #sender(): Sender {
    return { identity: this.#state.me, mailbox: this.#state.device }
  }

  /** An envelope without a message has low priority, so that it causes no push notification. */
  async #withMetadata(envelope: Uint8Array, part?: Part): Promise<SealedEnvelope> {
    return {
      envelope,
      digest: await envelopeHash(this.#state.suite.hash, envelope),
      priority: part?.header.priority ?? 'low',
      expiresAtMs: part?.header.expiresAtMs ?? this.#state.dateMs() + MAIL_TTL_MAX_MS,
    }
  }

  /** Returns a bundle with the user's long-term key, for mail that waits for the next login. */
  async #fetchLongTermBundle(to: PeerId): Promise<BundleResult> {
    try {
      return { kind: 'ready', bundle: await sealingBundle(this.#host, to) }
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

/**
 * A device reports the ids of the envelopes that it cannot decrypt. We keep our latest ids, so that
 * we can tell from such a report that our session with it is broken.
 */
function addEnvelopeIds(peer: PeerState, envelopes: readonly SealedEnvelope[]): string[] {
  const newIds = envelopes.map(({ digest }) => toBase64url(toEnvelopeId(digest)))
  return [...new Set([...peer.envelopeIds, ...newIds])].slice(-MAIL_UNREADABLE_IDS_MAX)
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

// Encrypts messages for outbox.ts and acknowledgements for inbox.ts, and puts them into a device's
// mailbox. Each call makes one attempt, and the caller's state machine decides whether and when to
// retry.
//
// A message consists of one or more *parts*, and each part is encrypted into one *envelope*. A
// *session* is the ratchet state that we share with a device. Starting one takes a *bundle* of the
// device's *prekeys* (its published public keys). A mailbox's owner gives its contacts an *access
// key*. A sender without that key is a *stranger*, and must do a proof of work for each envelope.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import * as t from '../../protocol/core/base/codec.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { DAY_MS, HOUR_MS } from '../../protocol/core/base/units.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { ACKNOWLEDGEMENT, type Acknowledgement } from '../../protocol/mail/acknowledgement.ts'
import { sealAcknowledgement } from '../../protocol/mail/crypto/ack-envelope.ts'
import type { Bundle } from '../../protocol/mail/crypto/prekey-publication.ts'
import { envelopeHash, toEnvelopeId } from '../../protocol/mail/crypto/put-proof.ts'
import {
  awaitsAnswer,
  deviceProof,
  newSessionRecord,
  seal,
} from '../../protocol/mail/crypto/session-record.ts'
import { ackKeyCodec, encodeContent, type Part } from '../../protocol/mail/envelope-content.ts'
import type { InboxStream } from '../../protocol/mail/inbox/types.ts'
import { MAIL_TTL_MAX_MS, MAIL_UNREADABLE_MAX } from '../../protocol/mail/limits.ts'
import { type DeviceAddress, deviceAddress } from '../../protocol/mail/mailbox/devices.ts'
import {
  type Batch,
  NO_LIST_VERSION,
  nextLoginDevice,
  type PutOutcome,
} from '../../protocol/mail/outbox/types.ts'
import type { FeatureHost } from '../core/index.ts'
import type { BundleResult, MailboxAccess, SealedEnvelope } from './mailbox-access.ts'
import { sealingBundle } from './next-login.ts'
import { explainMissingPrekeys, explainRefusal } from './put-outcomes.ts'
import type { MailState } from './state.ts'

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

    // Mail can also wait for whichever device the user logs in on next. That device has no prekeys
    // yet, so we encrypt to the user's long-term key (next-login.ts).
    const isForNextLogin = device === nextLoginDevice(to)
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
    const envelopes = await this.#seal(address, parts, prekeys.bundle, {
      keepsSession: !isForNextLogin,
    })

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
    let repeatAtMs: number | undefined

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
        repeatAtMs ??= Math.ceil(Math.max(answer.firstExpiresAtMs, this.#state.dateMs() + DAY_MS))
      }

      storedCount += answer.count

      const last = parts[storedCount - 1] as Part
      const endsMessage = last.index + 1 === last.count
      if (endsMessage) {
        for (const part of parts.slice(0, storedCount)) {
          this.#envelopesForRetry.delete(envelopeKey(address, part))
        }

        return { kind: 'stored', through: last.heading.number, repeatAtMs }
      }
    }
  }

  /** Resolves to false if the acknowledgement should be sent again later. */
  async putAcknowledgement(
    { from, device, ackKey, accessKey }: InboxStream,
    acknowledgement: Acknowledgement,
  ): Promise<boolean> {
    if (accessKey === undefined) {
      // We would need a proof of work, which a sender must not be able to demand. So we give up.
      return true
    }

    const address = deviceAddress(from, device)
    const key = t.encode(ackKeyCodec, ackKey)
    const content = t.encode(ACKNOWLEDGEMENT, acknowledgement)
    const sealed = await sealAcknowledgement(this.#state.suite, key, content)

    const ackEnvelope = await this.#withMetadata(sealed)
    const ratchetEnvelopes = await this.#turnRatchet(address)
    const envelopes = [ackEnvelope, ...ratchetEnvelopes]

    const answer = await this.#access.put(address, envelopes, {
      accessKey,
      listVersion: NO_LIST_VERSION,
      allowsProofOfWork: false,
    })

    return answer.kind === 'stored' || FINAL_REFUSALS.includes(answer.reason)
  }

  /**
   * A session gets fresh keys only when both sides write. If the peer has just started this
   * session, or has sent many envelopes without a reply, this returns an envelope without a
   * message, which advances the ratchet. Otherwise it returns none.
   */
  async #turnRatchet(address: DeviceAddress): Promise<SealedEnvelope[]> {
    if (!awaitsAnswer(this.#state.peer(address).sessionRecord)) {
      return []
    }

    // Without prekeys the answer has to wait for the next acknowledgement.
    const prekeys = await this.#access.fetchBundle(address)
    if (prekeys.kind !== 'ready') {
      return []
    }

    const oneEmptyEnvelope = [undefined]
    return this.#seal(address, oneEmptyEnvelope, prekeys.bundle, { keepsSession: true })
  }

  /**
   * Encrypts each part into an envelope, and an undefined part into an empty one. Resolves once the
   * advanced session is on disk, so that no message key is used twice. Without `keepsSession`, it
   * uses a new session and discards it.
   */
  #seal(
    address: DeviceAddress,
    parts: readonly (Part | undefined)[],
    bundle: Bundle | undefined,
    { keepsSession }: { readonly keepsSession: boolean },
  ): Promise<SealedEnvelope[]> {
    const state = this.#state
    const me = { identity: state.me, mailbox: state.device }

    return state.update(async (changes) => {
      const nowMs = state.dateMs()
      const peer = state.peer(address)

      // A peer to whom we never write does not get our access key, and remains a stranger.
      const carriesMessage = parts[0] !== undefined
      const isContact = peer.isContact || carriesMessage
      const accessKey = isContact ? state.accessKey : undefined
      let sessionRecord = keepsSession
        ? peer.sessionRecord
        : newSessionRecord(peer.sessionRecord.peer, nowMs)
      const proof = await deviceProof(state.suite, sessionRecord, nowMs)

      const envelopes: SealedEnvelope[] = []
      for (const part of parts) {
        let envelope = part && this.#envelopesForRetry.get(envelopeKey(address, part))
        if (envelope === undefined) {
          const content = encodeContent({ accessKey, proof, part })
          const sealed = await seal(state.suite, me, sessionRecord, content, { nowMs, bundle })
          sessionRecord = sealed.sessionRecord
          envelope = await this.#withMetadata(sealed.envelope, part)
        }

        if (part !== undefined) {
          this.#envelopesForRetry.set(envelopeKey(address, part), envelope)
        }

        envelopes.push(envelope)
      }

      // A device reports the ids of envelopes that it cannot decrypt. We remember our latest ids,
      // so that we can tell from such a report that our session is broken (`applyList` in
      // state.ts).
      if (keepsSession && sessionRecord !== peer.sessionRecord) {
        const newIds = envelopes.map(({ digest }) => toBase64url(toEnvelopeId(digest)))
        const allIds = [...new Set([...peer.envelopeIds, ...newIds])]
        const envelopeIds = allIds.slice(-MAIL_UNREADABLE_MAX)
        state.setPeer(address, { sessionRecord, isContact, envelopeIds }, changes)
      }

      return envelopes
    })
  }

  /** An envelope without a message has low priority, so that it causes no push notification. */
  async #withMetadata(envelope: Uint8Array, part?: Part): Promise<SealedEnvelope> {
    return {
      envelope,
      digest: await envelopeHash(this.#state.suite.hash, envelope),
      priority: part?.heading.priority ?? 'low',
      expiresAtMs: part?.heading.expiresAtMs ?? this.#state.dateMs() + MAIL_TTL_MAX_MS,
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
 * The key under which an envelope is kept for a retry. An envelope names the earlier messages that
 * its receiver must wait for, so those are part of the key. If one of them has been cancelled, the
 * key changes and the part is encrypted again.
 */
function envelopeKey(address: DeviceAddress, { heading, index }: Part): string {
  const predecessors = heading.after.map(({ number }) => number)
  return [address, heading.id, index, heading.ackKey, ...predecessors].join(' ')
}

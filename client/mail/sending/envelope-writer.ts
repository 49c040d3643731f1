// Encrypts messages and acknowledgements into envelopes, and puts them into the mailbox of a peer's
// device, at whichever edge has it. Each call makes one attempt, and the caller's state machine
// decides whether and when to retry.
//
// Encrypting a part advances the session. We store the advanced session before the envelope leaves,
// so that no key is used twice.

import { BoundedMap } from '../../../protocol/core/base/containers/bounded-map.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import * as t from '../../../protocol/core/base/formats/codec.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { DAY_MS, HOUR_MS } from '../../../protocol/core/base/units.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { sealAcknowledgement } from '../../../protocol/mail/crypto/ack-envelope.ts'
import type { PrekeyProblem } from '../../../protocol/mail/crypto/drops.ts'
import { type Bundle, readBundle } from '../../../protocol/mail/crypto/prekey-publication.ts'
import { envelopeHash, toEnvelopeId } from '../../../protocol/mail/crypto/put-proof.ts'
import { needsBundle, seal } from '../../../protocol/mail/crypto/seal.ts'
import type { SessionRecord } from '../../../protocol/mail/crypto/session.ts'
import {
  deviceProof,
  needsEmptyReply,
  newSessionRecord,
} from '../../../protocol/mail/crypto/session-record.ts'
import type { Sender } from '../../../protocol/mail/crypto/session-start.ts'
import {
  ACK_PRIORITY,
  ACKNOWLEDGEMENT,
  type Acknowledgement,
  ackKeyCodec,
  encodeContent,
  type Part,
} from '../../../protocol/mail/envelope-content.ts'
import type { AckOutcome, InboxSequence } from '../../../protocol/mail/inbox/types.ts'
import { MAIL_TTL_MAX_MS, MAIL_UNREADABLE_IDS_MAX } from '../../../protocol/mail/limits.ts'
import {
  type Batch,
  type Failure,
  noMailbox,
  type PutOutcome,
} from '../../../protocol/mail/outbox/types.ts'
import type { FeatureHost } from '../../host/index.ts'
import { type DeviceAddress, deviceAddress, splitAddress } from '../device-address.ts'
import { fetchSealingBundle } from '../keys/next-login.ts'
import type { MailState } from '../keys/state.ts'
import type { PutAnswer, PutOptions, PutRefusal, SealedEnvelope } from '../mailboxes/mailbox-api.ts'
import type { ReachableEdges } from '../mailboxes/mailboxes.ts'
import type { RemoteDevice } from '../storage.ts'

/** A mailbox may name an expiry that is this much earlier than ours, because clocks differ. */
const EXPIRY_TOLERANCE_MS = HOUR_MS

/** How many envelopes are kept for their next attempt. Others are encrypted again. */
const RETRY_ENVELOPES_MAX = 256

/** These come from the edge or the network. Any other refusal may be the mailbox owner's doing. */
const OUTAGES: readonly PutRefusal['reason'][] = ['unreachable', 'failed', 'quota']

export const TRY_LATER: PutOutcome = { kind: 'requestFailed', retryAfterMs: 0 }

interface SealedPart {
  readonly part: Part
  readonly envelope: SealedEnvelope
}

/** We can encrypt to the device. There is no bundle if an existing session makes it needless. */
interface ReadyToSeal {
  readonly kind: 'ready'
  readonly bundle: Bundle | undefined
}

export class EnvelopeWriter {
  readonly #host: FeatureHost
  readonly #state: MailState
  readonly #findEdges: () => ReachableEdges
  /** A retry sends the same envelope, so that a mailbox which has it stores no second one. */
  readonly #envelopesForRetry = new BoundedMap<string, SealedEnvelope>(RETRY_ENVELOPES_MAX)

  constructor(host: FeatureHost, state: MailState, findEdges: () => ReachableEdges) {
    this.#host = host
    this.#state = state
    this.#findEdges = findEdges
  }

  // ---- messages ---------------------------------------------------------------------------------

  /**
   * `allParts` holds the parts of one or more messages, in order. This stores the first message,
   * and as many more as fit into the same request.
   */
  async putMessages(batch: Batch, allParts: readonly Part[]): Promise<PutOutcome> {
    const { to, device } = batch
    const address = deviceAddress(to, device)

    // The outbox names the identity itself in place of a device if the user has none. Such mail
    // waits for the next login, and is encrypted to the user's long-term key (keys/next-login.ts).
    const isForNextLogin = device === to
    const fetched = isForNextLogin
      ? await this.#fetchLongTermBundle(to)
      : await this.#fetchBundle(address)
    if (fetched.kind !== 'ready') {
      return fetched
    }

    // Each of a stranger's envelopes needs its own request, so we then send only the first message.
    const { accessKey } = this.#state.getDevice(address)
    const [preferredEdge] = this.#findEdges().apis
    const isStranger = accessKey === undefined && !preferredEdge?.mayBeLoggedIn
    const parts = isStranger ? partsOfFirstMessage(allParts) : allParts

    const sealedParts = isForNextLogin
      ? await this.#sealForNextLogin(address, parts, fetched.bundle)
      : await this.sealParts(address, parts, fetched.bundle)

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

    const onWrongKey = (key: Uint8Array) => this.#forgetAccessKey(address, key)
    const options = { accessKey, listVersion, onWrongKey }
    const unsent = [...sealedParts]
    const storedParts: Part[] = []
    let repeatDateMs: number | undefined
    let hasNewUnreadable = false

    while (!endsWithWholeMessage(storedParts)) {
      const envelopes = unsent.map(({ envelope }) => envelope)
      const answer = await this.#put(address, envelopes, options)
      if (answer.kind === 'refused') {
        return explainRefusal(answer, to)
      }

      const firstEnvelope = envelopes[0] as SealedEnvelope
      repeatDateMs ??= this.#findDateToPutAgain(firstEnvelope, answer.firstExpiresAtMs)
      hasNewUnreadable ||= answer.hasNewUnreadable

      const justStored = unsent.splice(0, answer.count)
      storedParts.push(...justStored.map(({ part }) => part))
    }

    for (const part of storedParts) {
      this.#envelopesForRetry.delete(envelopeKey(address, part))
    }

    const lastPart = storedParts.at(-1) as Part
    return { kind: 'stored', through: lastPart.header.number, repeatDateMs, hasNewUnreadable }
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

  /** Call this when the sessions with a peer have changed, so that a retry encrypts again. */
  discardEnvelopes(peer: PeerId): void {
    // The address of each device begins with the id of its peer.
    for (const key of this.#envelopesForRetry.keys()) {
      if (key.startsWith(peer)) {
        this.#envelopesForRetry.delete(key)
      }
    }
  }

  // ---- acknowledgements -------------------------------------------------------------------------

  async putAcknowledgement(
    { from, device, ackKey, accessKey }: InboxSequence,
    acknowledgement: Acknowledgement,
  ): Promise<AckOutcome> {
    if (accessKey === undefined) {
      // We would need a proof of work, which a sender must not be able to demand. So we give up.
      return 'done'
    }

    // An acknowledgement needs no session. It is encrypted with a key that came with the mail.
    const key = t.encode(ackKeyCodec, ackKey)
    const content = t.encode(ACKNOWLEDGEMENT, acknowledgement)
    const sealed = await sealAcknowledgement(this.#state.suite, key, content)
    const envelopes = [await this.#withMetadata(sealed)]

    // Without the device's keys, an empty reply has to wait for the next acknowledgement.
    const address = deviceAddress(from, device)
    if (needsEmptyReply(this.#state.getDevice(address).sessionRecord)) {
      const fetched = await this.#fetchBundle(address, { isReceipt: true })
      if (fetched.kind === 'ready') {
        envelopes.push(await this.#sealEmptyReply(address, fetched.bundle))
      }
    }

    const answer = await this.#put(address, envelopes, { accessKey, isReceipt: true })

    // A device whose mailbox is gone has been removed, or else resends its messages once it has a
    // new one, and we then acknowledge them again.
    if (answer.kind === 'stored' || answer.reason === 'no-such-mailbox') {
      return 'done'
    }

    return OUTAGES.includes(answer.reason) ? 'outage' : 'failed'
  }

  // ---- encrypting -------------------------------------------------------------------------------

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

        // A device to which we have written is a contact, whose session no flood can evict.
        state.updateDevice(address, { sessionRecord, isContact: true, envelopeIds }, changes)
      }

      return sealedParts
    })
  }

  /** Encrypts mail for a user who has no device, in a session that we discard at once. */
  #sealForNextLogin(address: DeviceAddress, parts: readonly Part[], bundle: Bundle | undefined) {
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
  #sealEmptyReply(address: DeviceAddress, bundle: Bundle | undefined): Promise<SealedEnvelope> {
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

  // ---- the edges --------------------------------------------------------------------------------

  /** Stores as many of the envelopes as one request can carry. */
  async #put(
    mailbox: DeviceAddress,
    envelopes: readonly SealedEnvelope[],
    options: PutOptions,
  ): Promise<PutAnswer> {
    const { apis: edges, areAllReachable } = this.#findEdges()

    for (const edge of edges) {
      // Each edge has its own list of the peer's devices, and the version of one list means nothing
      // to another edge. So only the preferred edge is asked to check `listVersion`.
      const listVersion = edge === edges[0] ? options.listVersion : undefined
      const answer = await edge.proveAndPut(mailbox, envelopes, { ...options, listVersion })
      if (answer.kind === 'refused' && answer.reason === 'failed') {
        this.#host.report.failure('writing to a mailbox')(new Error(answer.problem))
      }

      if (answer.kind === 'stored' || answer.reason !== 'no-such-mailbox') {
        return answer
      }
    }

    return {
      kind: 'refused',
      reason: areAllReachable ? 'no-such-mailbox' : 'unreachable',
      retryAfterMs: 0,
    }
  }

  /** A new key may have arrived since the request began, and that one must stay. */
  #forgetAccessKey(mailbox: DeviceAddress, refusedKey: Uint8Array): Promise<void> {
    const state = this.#state

    return state.update((changes) => {
      const { accessKey } = state.getDevice(mailbox)
      if (accessKey !== undefined && equalBytes(accessKey, refusedKey)) {
        state.updateDevice(mailbox, { accessKey: undefined }, changes)
      }
    })
  }

  /** Fetches and verifies a device's prekeys, if a new session needs them. */
  async #fetchBundle(
    mailbox: DeviceAddress,
    { isReceipt = false } = {},
  ): Promise<ReadyToSeal | PutOutcome> {
    const { sessionRecord } = this.#state.getDevice(mailbox)
    if (!needsBundle(sessionRecord, this.#state.dateMs())) {
      return { kind: 'ready', bundle: undefined }
    }

    const { peer } = splitAddress(mailbox)
    const { apis: edges, areAllReachable } = this.#findEdges()

    for (const edge of edges) {
      const answer = await edge.drawPrekeys(mailbox, { isReceipt })
      if (answer.kind === 'prekeys') {
        return this.#verifyBundle(peer, answer.bundle)
      }

      if (answer.reason === 'quota') {
        const message = 'the edge cannot hand out prekeys, because a quota is used up'
        return refusal({ code: 'quota', message })
      }

      if (answer.reason === 'unreachable') {
        return TRY_LATER
      }
    }

    // The mailbox may be at an edge that we cannot reach.
    return areAllReachable ? refusal(noMailbox(peer)) : TRY_LATER
  }

  async #verifyBundle(peer: PeerId, bytes?: Uint8Array): Promise<ReadyToSeal | PutOutcome> {
    // The device has published no prekeys yet, or it has been removed. Only a put makes the edge
    // check that our device list is current, so we have the outbox fetch the list again.
    if (bytes === undefined) {
      return { kind: 'devicesChanged' }
    }

    const { suite, dateMs } = this.#state
    const bundle = await readBundle(suite, bytes, parsePeerId(peer), dateMs())

    return bundle.kind === 'bundle'
      ? { kind: 'ready', bundle }
      : refusal({ code: 'not-allowed', ...explainInvalidPrekeys(peer, bundle.reason, dateMs()) })
  }

  /** Returns a bundle with the user's long-term key, for mail that waits for the next login. */
  async #fetchLongTermBundle(to: PeerId): Promise<ReadyToSeal | PutOutcome> {
    try {
      return { kind: 'ready', bundle: await fetchSealingBundle(this.#host, to) }
    } catch (error) {
      if (error instanceof WaypostError && error.reason === 'user-unknown') {
        return refusal(noMailbox(to))
      }

      const finalCodes = ['unverified', 'not-allowed', 'quota']
      if (error instanceof WaypostError && finalCodes.includes(error.code)) {
        return refusal(error)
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

// ---- what the outbox and the application are told -----------------------------------------------

function refusal({ code, message, hint }: Failure): PutOutcome {
  return { kind: 'refused', failure: { code, message, hint } }
}

function explainRefusal({ reason, retryAfterMs, problem }: PutRefusal, to: PeerId): PutOutcome {
  switch (reason) {
    case 'unreachable':
    case 'failed':
      return { kind: 'requestFailed', retryAfterMs }
    case 'rate-limited':
    case 'stale-proof-of-work':
      return { kind: 'rateLimited', retryAfterMs }
    case 'devices-changed':
      return { kind: 'devicesChanged' }
    case 'no-such-mailbox':
      return refusal(noMailbox(to))
    case 'over-quota':
      return refusal({
        code: 'mailbox-full',
        message: `the peer's mailbox is full for this sender's messages of this priority (${to})`,
        hint: 'Try again after the peer has come online and read its mail.',
      })
    case 'quota':
      return refusal({
        code: 'quota',
        message: `the edge cannot store the message, because a quota is used up (${to})`,
      })
    case 'denied':
      return refusal({
        code: 'not-allowed',
        message: `the edge denies this client access to the mailbox of ${to} (${problem})`,
      })
    default:
      return refusal({
        code: 'not-allowed',
        message: `the peer's mailbox refuses messages from this client (${to}: ${reason})`,
      })
  }
}

function explainInvalidPrekeys(peer: PeerId, reason: PrekeyProblem, dateMs: number) {
  const prekeys = `the prekeys of ${peer}`
  const clock = `this device's clock, which says ${new Date(dateMs).toISOString()}`

  switch (reason) {
    case 'too-early':
      return {
        message: `${prekeys} are more than a day ahead of ${clock}`,
        hint: "Correct the clock on this device or on the peer's.",
      }
    case 'expired':
      return {
        message: `${prekeys} have expired according to ${clock}`,
        hint: 'If the clock is right, the peer has been offline for about a year, and must connect once to receive mail again.',
      }
    default:
      return {
        message: `${prekeys} are invalid (${reason})`,
        hint: 'The edge returned damaged or forged keys.',
      }
  }
}

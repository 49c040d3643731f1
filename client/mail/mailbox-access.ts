// Obtains what a sender needs to write to a mailbox: prekeys for a new session, and a proof for
// each envelope.

import type { Challenge } from '../../protocol/core/admission/challenge.ts'
import { CHALLENGE_LIFETIME_MS } from '../../protocol/core/admission/limits.ts'
import { audienceOf } from '../../protocol/core/admission/pass-request.ts'
import { proofOfWorkBinding } from '../../protocol/core/admission/proof-of-work.ts'
import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id.ts'
import type { PrekeyDrop } from '../../protocol/mail/crypto/drops.ts'
import { type Bundle, readBundle } from '../../protocol/mail/crypto/prekey-publication.ts'
import {
  accessMac,
  dayOf,
  envelopeHash,
  mailResource,
  PREKEY_PROOF_CONTENT,
} from '../../protocol/mail/crypto/put-proof.ts'
import { needsBundle } from '../../protocol/mail/crypto/session-record.ts'
import type { Proof } from '../../protocol/mail/frames.ts'
import { MAIL_PEERS_MAX } from '../../protocol/mail/limits.ts'
import { type DeviceAddress, splitAddress } from '../../protocol/mail/mailbox/devices.ts'
import { nowMs, solveChallenge, wallClockMs } from '../core/index.ts'
import type { MailboxApi, PrekeysAnswer } from './mailbox-api.ts'
import type { MailServers } from './mailboxes.ts'
import type { MailState } from './state.ts'

interface KnownChallenge {
  readonly challenge: Challenge
  readonly receivedAtMs: number
}

const keyOf = ({ origin }: MailboxApi, mailbox: DeviceAddress) => `${origin} ${mailbox}`

export class MailboxAccess {
  readonly #state: MailState
  readonly #network: string
  readonly #servers: () => MailServers
  /** The latest proof-of-work challenge from each mailbox, keyed by the result of `keyOf`. */
  readonly #challenges = new BoundedMap<string, KnownChallenge>(MAIL_PEERS_MAX)
  readonly #closing = new AbortController()

  constructor(state: MailState, network: string, servers: () => MailServers) {
    this.#state = state
    this.#network = network
    this.#servers = servers
  }

  close(): void {
    this.#closing.abort()
  }

  forgetChallenge(api: MailboxApi, mailbox: DeviceAddress): void {
    this.#challenges.delete(keyOf(api, mailbox))
  }

  /**
   * Fetches and verifies a device's prekeys. Returns undefined if an existing session makes them
   * unnecessary.
   */
  async fetchBundle(
    to: DeviceAddress,
  ): Promise<Bundle | undefined | 'no-mailbox' | 'later' | 'unreachable' | WaypostError> {
    const { sessionRecord } = this.#state.peer(to)
    if (!needsBundle(sessionRecord, wallClockMs())) return undefined
    const { apis, areAll } = this.#servers()
    for (const api of apis) {
      const answer = await this.#draw(api, to)
      if (answer.kind === 'refused') {
        if (answer.reason === 'no-such-mailbox') continue
        if (answer.reason === 'quota')
          return new WaypostError(
            'quota',
            'the edge cannot hand out prekeys, because a quota is used up',
          )
        return 'unreachable'
      }
      this.#challenges.set(keyOf(api, to), { challenge: answer.challenge, receivedAtMs: nowMs() })
      if (answer.bundle === undefined) {
        // The mailbox is new, and its owner has not published prekeys yet.
        return 'later'
      }
      const bundle = await readBundle(
        this.#state.suite,
        answer.bundle,
        sessionRecord.peer,
        wallClockMs(),
      )
      return bundle.kind === 'bundle'
        ? bundle
        : invalidPrekeys(splitAddress(to).peer, bundle.reason)
    }
    return areAll ? 'no-mailbox' : 'later' // The mailbox may be at an unreachable edge.
  }

  /**
   * Requests a bundle, and repeats the request with a proof of work if the mailbox asks for one.
   */
  async #draw(api: MailboxApi, to: DeviceAddress): Promise<PrekeysAnswer> {
    const answer = await api.getPrekeys(to, 'bundle')
    if (answer.kind === 'refused' || !answer.proofOfWorkNeeded) return answer
    const digest = await envelopeHash(this.#state.suite.hash, PREKEY_PROOF_CONTENT)
    // Computing the proof of work fails if the client closes or the difficulty is too high. The
    // outbox then retries later.
    const proofOfWork = await this.#proofOfWork(api, to, answer.challenge, digest).catch(
      () => undefined,
    )
    if (proofOfWork === undefined)
      return { kind: 'refused', reason: 'unreachable', retryAfterMs: 0 }
    return api.getPrekeys(
      to,
      'bundle',
      `${toBase64url(answer.challenge.bytes)}.${toBase64url(proofOfWork)}`,
    )
  }

  async #proofOfWork(
    api: MailboxApi,
    mailbox: DeviceAddress,
    challenge: Challenge,
    digest: Uint8Array,
  ) {
    const { hash } = this.#state.suite
    const owner = parsePeerId(splitAddress(mailbox).peer)
    const resource = await mailResource(
      hash,
      await audienceOf(hash, api.origin, this.#network),
      owner,
    )
    return solveChallenge(challenge, await proofOfWorkBinding(hash, resource, digest), {
      signal: this.#closing.signal,
    })
  }

  /**
   * Returns a proof that this client may write to the mailbox, or the number of milliseconds to
   * wait before retrying.
   */
  async prove(
    api: MailboxApi,
    mailbox: DeviceAddress,
    accessKey: Uint8Array | undefined,
    digest: Uint8Array,
  ): Promise<Proof | number | 'no-such-mailbox'> {
    const { hash } = this.#state.suite
    const owner = parsePeerId(splitAddress(mailbox).peer)
    if (accessKey !== undefined) {
      const day = dayOf(wallClockMs())
      return { kind: 'access', day, mac: await accessMac(hash, accessKey, owner, day, digest) }
    }
    const challenge = await this.#challengeOf(api, mailbox)
    if (typeof challenge === 'number' || typeof challenge === 'string') return challenge
    const proofOfWork = await this.#proofOfWork(api, mailbox, challenge, digest)
    return { kind: 'proofOfWork', challenge: challenge.bytes, proofOfWork }
  }

  async #challengeOf(
    api: MailboxApi,
    mailbox: DeviceAddress,
  ): Promise<Challenge | number | 'no-such-mailbox'> {
    const known = this.#challenges.get(keyOf(api, mailbox))
    if (known !== undefined && nowMs() - known.receivedAtMs < CHALLENGE_LIFETIME_MS / 2)
      return known.challenge
    const answer = await api.getPrekeys(mailbox, 'challenge only')
    if (answer.kind === 'refused')
      return answer.reason === 'no-such-mailbox' ? answer.reason : answer.retryAfterMs
    this.#challenges.set(keyOf(api, mailbox), {
      challenge: answer.challenge,
      receivedAtMs: nowMs(),
    })
    return answer.challenge
  }
}

function invalidPrekeys(peer: string, reason: PrekeyDrop): WaypostError {
  const problem = `the prekeys of ${peer}`
  const clock = `this device's clock, which says ${new Date(wallClockMs()).toISOString()}`
  if (reason === 'too-early')
    return new WaypostError('not-allowed', `${problem} are more than a day ahead of ${clock}`, {
      hint: "Correct the clock on this device or on the peer's.",
    })
  if (reason === 'expired')
    return new WaypostError('not-allowed', `${problem} have expired according to ${clock}`, {
      hint: 'If the clock is right, the peer has been offline for about a year, and must connect once to receive mail again.',
    })
  return new WaypostError('not-allowed', `${problem} are invalid (${reason})`, {
    hint: 'The edge returned damaged or forged keys.',
  })
}

// To limit spam, a mailbox wants a *proof* with each encrypted message. That is a MAC if its owner
// has given us its *access key*, and otherwise a proof of work on a challenge from the mailbox.
// This file makes both for mailbox-access.ts.

import type { Challenge } from '../../protocol/core/admission/challenge.ts'
import { CHALLENGE_LIFETIME_MS } from '../../protocol/core/admission/limits.ts'
import { hashAudience } from '../../protocol/core/admission/pass-request.ts'
import { proofOfWorkBinding } from '../../protocol/core/admission/proof-of-work.ts'
import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import {
  accessMac,
  isDayNear,
  mailResource,
  utcDayNumber,
} from '../../protocol/mail/crypto/put-proof.ts'
import { type DeviceAddress, splitAddress } from '../../protocol/mail/device-address.ts'
import { MAIL_PEERS_MAX } from '../../protocol/mail/limits.ts'
import type { Proof } from '../../protocol/mail/put-request.ts'
import { nowMs } from '../core/index.ts'
import { solveChallenge } from '../core/internals.ts'
import type { MailboxApi, PutRefusal } from './mailbox-api.ts'
import type { MailState } from './state.ts'

interface KnownChallenge {
  readonly challenge: Challenge
  readonly receivedAtMs: number
}

interface ChallengeAnswer {
  readonly kind: 'challenge'
  readonly challenge: Challenge
}

const NO_MAILBOX: PutRefusal = { kind: 'refused', reason: 'no-such-mailbox', retryAfterMs: 0 }

const challengeKey = ({ origin }: MailboxApi, mailbox: DeviceAddress) => `${origin} ${mailbox}`

export class Prover {
  readonly #state: MailState
  readonly #network: string
  /** The latest challenge from each mailbox, keyed by `challengeKey`. */
  readonly #challenges = new BoundedMap<string, KnownChallenge>(MAIL_PEERS_MAX)
  /**
   * The edges that have refused the day in a MAC of ours, by origin. For these we take the date
   * from one of their challenges, because our clock is too far off to have been corrected.
   */
  readonly #dateSources = new Map<string, KnownChallenge>()
  readonly #closing = new AbortController()

  constructor(state: MailState, network: string) {
    this.#state = state
    this.#network = network
  }

  /**
   * Returns the proof for one encrypted message, whose hash is `digest`. Returns a refusal if we
   * need a challenge and cannot get one.
   */
  async prove(
    api: MailboxApi,
    mailbox: DeviceAddress,
    accessKey: Uint8Array | undefined,
    digest: Uint8Array,
  ): Promise<Proof | PutRefusal> {
    const { hash } = this.#state.suite
    const owner = parsePeerId(splitAddress(mailbox).peer)

    if (accessKey !== undefined) {
      const day = utcDayNumber(this.#dateMsAt(api))
      return { kind: 'access', day, mac: await accessMac(hash, accessKey, owner, day, digest) }
    }

    const answer = await this.#fetchChallenge(api, mailbox)
    if (answer.kind === 'refused') {
      return answer
    }

    const { challenge } = answer
    const proofOfWork = await this.solve(api, mailbox, challenge, digest)
    return { kind: 'proofOfWork', challenge: challenge.bytes, proofOfWork }
  }

  /**
   * A mailbox refuses a MAC for the wrong day just as it does one with the wrong key. A new
   * challenge tells the two apart, because it states the edge's time. If the day was wrong, later
   * MACs go by that time.
   */
  async diagnoseRefusedMac(
    api: MailboxApi,
    mailbox: DeviceAddress,
    day: number,
  ): Promise<{ readonly kind: 'wrong-day' | 'wrong-key' } | PutRefusal> {
    this.forgetChallenge(api, mailbox)
    const answer = await this.#fetchChallenge(api, mailbox)
    if (answer.kind === 'refused') {
      return answer
    }

    const { challenge } = answer
    if (isDayNear(day, challenge.timeMs)) {
      return { kind: 'wrong-key' }
    }

    this.#dateSources.set(api.origin, { challenge, receivedAtMs: nowMs() })
    return { kind: 'wrong-day' }
  }

  #dateMsAt({ origin }: MailboxApi): number {
    const source = this.#dateSources.get(origin)
    if (source === undefined) {
      return this.#state.dateMs()
    }

    return source.challenge.timeMs + nowMs() - source.receivedAtMs
  }

  /** Reuses the mailbox's last challenge during the first half of its lifetime. */
  async #fetchChallenge(
    api: MailboxApi,
    mailbox: DeviceAddress,
  ): Promise<ChallengeAnswer | PutRefusal> {
    const known = this.#challenges.get(challengeKey(api, mailbox))
    if (known !== undefined && nowMs() - known.receivedAtMs < CHALLENGE_LIFETIME_MS / 2) {
      return { kind: 'challenge', challenge: known.challenge }
    }

    const answer = await api.getPrekeys(mailbox, 'challenge only')
    // We have not offered the message yet, so any refusal other than a missing mailbox is reported
    // as a failure to reach the mailbox.
    if (answer.kind === 'refused') {
      return answer.reason === 'no-such-mailbox' ? NO_MAILBOX : { ...answer, reason: 'unreachable' }
    }

    this.rememberChallenge(api, mailbox, answer.challenge)
    return { kind: 'challenge', challenge: answer.challenge }
  }

  /** Keeps a challenge that came with a mailbox's prekeys, which saves asking for one. */
  rememberChallenge(api: MailboxApi, mailbox: DeviceAddress, challenge: Challenge): void {
    this.#challenges.set(challengeKey(api, mailbox), { challenge, receivedAtMs: nowMs() })
  }

  forgetChallenge(api: MailboxApi, mailbox: DeviceAddress): void {
    this.#challenges.delete(challengeKey(api, mailbox))
  }

  /** Does the proof of work for the content with this hash. */
  async solve(
    api: MailboxApi,
    mailbox: DeviceAddress,
    challenge: Challenge,
    digest: Uint8Array,
  ): Promise<Uint8Array> {
    const { hash } = this.#state.suite
    const owner = parsePeerId(splitAddress(mailbox).peer)

    // Each hash includes the one before it. Together they tie the work to this edge and network,
    // this mailbox and this content, so that it cannot be reused for anything else.
    const audience = await hashAudience(hash, api.origin, this.#network)
    const resource = await mailResource(hash, audience, owner)
    const binding = await proofOfWorkBinding(hash, resource, digest)

    return solveChallenge(challenge, binding, { signal: this.#closing.signal })
  }

  /** Stops the proofs of work that are under way. */
  close(): void {
    this.#closing.abort()
  }
}

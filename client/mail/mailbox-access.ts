// Makes the requests with which envelope-writer.ts writes to a peer's mailbox, trying each edge
// until one has that mailbox. `fetchBundle` gets a device's *prekeys*, the public keys with which a
// sender starts an encrypted session. `put` stores *envelopes*, which are encrypted messages.
//
// A sender must prove that it may write (prover.ts). It uses the mailbox's *access key* if the peer
// has given it one, and otherwise solves the mailbox's *challenge* with a proof of work.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import type { PrekeyProblem } from '../../protocol/mail/crypto/drops.ts'
import { type Bundle, readBundle } from '../../protocol/mail/crypto/prekey-publication.ts'
import { envelopeHash, PREKEY_PROOF_CONTENT } from '../../protocol/mail/crypto/put-proof.ts'
import { needsBundle } from '../../protocol/mail/crypto/seal.ts'
import { type DeviceAddress, splitAddress } from '../../protocol/mail/device-address.ts'
import { MAIL_BATCH_ENVELOPES_MAX, MAIL_ENVELOPE_BYTES_MAX } from '../../protocol/mail/limits.ts'
import type { FeatureHost } from '../core/index.ts'
import type { HashedPut, MailboxApi, PrekeysAnswer, PutAnswer, PutRefusal } from './mailbox-api.ts'
import type { ReachableEdges } from './mailboxes.ts'
import { Prover } from './prover.ts'
import type { MailState } from './state.ts'

/** This allows one retry each for a wrong day, an outdated access key and an expired challenge. */
const PROOF_ATTEMPTS_MAX = 4

export interface SealedEnvelope extends Pick<HashedPut, 'envelope' | 'digest' | 'priority'> {
  readonly expiresAtMs: number
}

interface PutOptions {
  readonly accessKey: Uint8Array | undefined
  /** If set, the edge refuses the put unless the peer's list of devices still has this version. */
  readonly listVersion: string | undefined
  /**
   * Whether to fall back on a proof of work if the mailbox refuses the access key. The key is
   * forgotten only then.
   */
  readonly fallsBackOnWork: boolean
}

export type BundleResult =
  /** We can encrypt to the device. There is no bundle if an existing session makes it needless. */
  | { readonly kind: 'ready'; readonly bundle: Bundle | undefined }
  /** No edge has a mailbox for the device. */
  | { readonly kind: 'no-mailbox' }
  /** The mailbox has no prekeys: its device has been removed, or has not published any yet. */
  | { readonly kind: 'no-prekeys' }
  /** An edge is unreachable, or we could not do its proof of work. Try again later. */
  | { readonly kind: 'unavailable' }
  /** The prekeys cannot be used, and the error tells the application why. */
  | { readonly kind: 'failed'; readonly error: WaypostError }

interface ProvedPuts {
  readonly kind: 'proved'
  readonly puts: readonly HashedPut[]
}

export class MailboxAccess {
  readonly #host: FeatureHost
  readonly #state: MailState
  readonly #findEdges: () => ReachableEdges
  readonly #prover: Prover

  constructor(host: FeatureHost, state: MailState, findEdges: () => ReachableEdges) {
    this.#host = host
    this.#state = state
    this.#prover = new Prover(state, host.self.network)
    this.#findEdges = findEdges
  }

  close(): void {
    this.#prover.close()
  }

  /** Stores as many of the envelopes as one request can carry. */
  async put(
    mailbox: DeviceAddress,
    envelopes: readonly SealedEnvelope[],
    options: PutOptions,
  ): Promise<PutAnswer> {
    const { apis: edges, areAllReachable } = this.#findEdges()

    for (const edge of edges) {
      // Each edge has its own list of the peer's devices, and the version of one list means nothing
      // to another edge. So only the preferred edge is asked to check `listVersion`.
      const listVersion = edge === edges[0] ? options.listVersion : undefined
      const answer = await this.#putAtEdge(edge, mailbox, envelopes, { ...options, listVersion })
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

  /** Puts the envelopes at one edge, and tries again with a new proof if the proof was refused. */
  async #putAtEdge(
    edge: MailboxApi,
    mailbox: DeviceAddress,
    envelopes: readonly SealedEnvelope[],
    options: PutOptions,
  ): Promise<PutAnswer> {
    let { accessKey } = options

    for (let attempt = 1; ; attempt++) {
      const proved = await this.#addProofs(edge, mailbox, envelopes, accessKey)
      if (proved.kind === 'refused') {
        return proved
      }

      const answer = await edge.put(mailbox, proved.puts, options.listVersion)
      if (answer.kind === 'stored' || attempt === PROOF_ATTEMPTS_MAX) {
        return answer
      }

      // Discard whatever the mailbox has rejected, so that the next attempt makes a new proof.
      if (answer.reason === 'bad-proof-of-work' || answer.reason === 'stale-proof-of-work') {
        this.#prover.forgetChallenge(edge, mailbox)
        continue
      }

      const { proof } = proved.puts[0] as HashedPut
      if (answer.reason !== 'bad-access' || proof.kind !== 'access') {
        return answer
      }

      const diagnosis = await this.#prover.diagnoseRefusedMac(edge, mailbox, proof.day)
      if (diagnosis.kind === 'refused') {
        return diagnosis
      }

      if (diagnosis.kind === 'wrong-key') {
        if (!options.fallsBackOnWork) {
          return answer
        }

        await this.#forgetAccessKey(mailbox, accessKey as Uint8Array)
        accessKey = undefined
      }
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

  /** Adds a proof to as many envelopes as fit into one request. A proof of work covers only one. */
  async #addProofs(
    edge: MailboxApi,
    mailbox: DeviceAddress,
    envelopes: readonly SealedEnvelope[],
    accessKey: Uint8Array | undefined,
  ): Promise<ProvedPuts | PutRefusal> {
    const countMax = accessKey === undefined ? 1 : MAIL_BATCH_ENVELOPES_MAX
    const puts: HashedPut[] = []
    let bytes = 0

    for (const { expiresAtMs, ...sealed } of envelopes.slice(0, countMax)) {
      // A request may be only a little larger than `MAIL_ENVELOPE_BYTES_MAX`. Envelopes are padded
      // to multiples of 4 KiB, so any total below that limit leaves 4 KiB for the other fields.
      bytes += sealed.envelope.length
      if (puts.length > 0 && bytes >= MAIL_ENVELOPE_BYTES_MAX) {
        break
      }

      const proof = await this.#prover.prove(edge, mailbox, accessKey, sealed.digest)
      if (proof.kind === 'refused') {
        return proof
      }

      const ttlS = Math.max(1, Math.ceil((expiresAtMs - this.#state.dateMs()) / 1_000))
      puts.push({ ...sealed, ttlS, proof })
    }

    return { kind: 'proved', puts }
  }

  /** Fetches and verifies a device's prekeys, if a new session needs them. */
  async fetchBundle(mailbox: DeviceAddress): Promise<BundleResult> {
    const { sessionRecord } = this.#state.getDevice(mailbox)
    if (!needsBundle(sessionRecord, this.#state.dateMs())) {
      return { kind: 'ready', bundle: undefined }
    }

    const { apis: edges, areAllReachable } = this.#findEdges()
    for (const edge of edges) {
      const answer = await this.#requestPrekeys(edge, mailbox)
      if (answer === undefined) {
        return { kind: 'unavailable' }
      }

      if (answer.kind === 'refused' && answer.reason === 'no-such-mailbox') {
        continue
      }

      if (answer.kind === 'refused') {
        const problem = 'the edge cannot hand out prekeys, because a quota is used up'
        return answer.reason === 'quota'
          ? { kind: 'failed', error: new WaypostError('quota', problem) }
          : { kind: 'unavailable' }
      }

      this.#prover.rememberChallenge(edge, mailbox, answer.challenge)
      return this.#verifyBundle(mailbox, answer.bundle)
    }

    // The mailbox may be at an edge that we cannot reach.
    return { kind: areAllReachable ? 'no-mailbox' : 'unavailable' }
  }

  async #verifyBundle(
    mailbox: DeviceAddress,
    bytes: Uint8Array | undefined,
  ): Promise<BundleResult> {
    if (bytes === undefined) {
      return { kind: 'no-prekeys' }
    }

    const { suite, dateMs } = this.#state
    const { peer } = splitAddress(mailbox)
    const bundle = await readBundle(suite, bytes, parsePeerId(peer), dateMs())

    return bundle.kind === 'bundle'
      ? { kind: 'ready', bundle }
      : { kind: 'failed', error: invalidPrekeysError(peer, bundle.reason, dateMs()) }
  }

  /**
   * Requests a bundle, and repeats the request with a proof of work if the mailbox wants one.
   * Resolves to undefined if we cannot do that proof, for example because it is too difficult.
   */
  async #requestPrekeys(
    edge: MailboxApi,
    mailbox: DeviceAddress,
  ): Promise<PrekeysAnswer | undefined> {
    const answer = await edge.getPrekeys(mailbox, 'bundle')
    if (answer.kind === 'refused' || !answer.proofOfWorkNeeded) {
      return answer
    }

    const digest = await envelopeHash(this.#state.suite.hash, PREKEY_PROOF_CONTENT)
    const solving = this.#prover.solve(edge, mailbox, answer.challenge, digest)
    const proofOfWork = await solving.catch(this.#host.report.failure('computing a proof of work'))
    if (proofOfWork === undefined) {
      return undefined
    }

    const solution = `${toBase64url(answer.challenge.bytes)}.${toBase64url(proofOfWork)}`
    return edge.getPrekeys(mailbox, 'bundle', solution)
  }
}

function invalidPrekeysError(peer: string, reason: PrekeyProblem, dateMs: number): WaypostError {
  const problem = `the prekeys of ${peer}`
  const clock = `this device's clock, which says ${new Date(dateMs).toISOString()}`

  if (reason === 'too-early') {
    return new WaypostError('not-allowed', `${problem} are more than a day ahead of ${clock}`, {
      hint: "Correct the clock on this device or on the peer's.",
    })
  }

  if (reason === 'expired') {
    return new WaypostError('not-allowed', `${problem} have expired according to ${clock}`, {
      hint: 'If the clock is right, the peer has been offline for about a year, and must connect once to receive mail again.',
    })
  }

  return new WaypostError('not-allowed', `${problem} are invalid (${reason})`, {
    hint: 'The edge returned damaged or forged keys.',
  })
}

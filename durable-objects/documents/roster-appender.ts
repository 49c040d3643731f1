// Checks, charges for and stores the entries that change a document's signed roster of members, for
// log-server.ts. protocol/documents/roster.ts has the rules that clients apply too, and
// roster-upload-rules.ts has the edge's own. If the client's storage budget is used up, `pay`
// throws, and the caller answers `quota`.
//
// Entries arrive in a *run*: one entry of any kind, or several `invite`, `add`, `remove` and
// `group` entries by one admin, of which only the last is signed. They may carry *envelopes*, which
// hold the document's keys, encrypted for one member.

import type { EntrySignatures } from '../../protocol/documents/crypto/signatures.ts'
import type { EntryKind, LogEntry } from '../../protocol/documents/entry.ts'
import type { RequestResult } from '../../protocol/documents/frames.ts'
import type { RosterChange } from '../../protocol/documents/roster-slot.ts'
import type { WritePauses } from '../../protocol/documents/write-pauses.ts'
import type { LogClient } from './log-client.ts'
import {
  envelopeBytes,
  isPrepaidRemoval,
  NEW_DOCUMENT_COST,
  prepaymentFor,
  storageCost,
  unpaidEnvelopeBytes,
} from './log-costs.ts'
import type { LogFeed } from './log-feed.ts'
import type { LogStore } from './log-store.ts'
import { type RosterUploadOptions, RosterUploadRules } from './roster-upload-rules.ts'

/**
 * The roster entries with which users lock out a thief, or undo what the thief has done. They may
 * be paid from a reserve, so that they still work when the normal storage budget is used up.
 */
const RESERVE_KINDS: readonly EntryKind[] = ['remove', 'leave', 'replace', 'delete', 'undelete']

interface Options extends RosterUploadOptions {
  readonly feed: LogFeed
  readonly pauses: WritePauses
  nowMs(): number
  /** Called after each change that a client has made, which shows that the document is in use. */
  onUse(client: LogClient): void
  onStore(client: LogClient, entry: LogEntry): void
}

export class RosterAppender {
  readonly #options: Options
  readonly #log: LogStore
  readonly #rules: RosterUploadRules

  constructor(options: Options) {
    this.#options = options
    this.#log = options.log
    this.#rules = new RosterUploadRules(options)
  }

  /**
   * Appends a run of roster entries. Any socket may upload a validly signed run, because an edge
   * that has lost its data does not know who the members are.
   *
   * `firstUnreadSeq` says how far the client had read the log when it made the entry. It is
   * undefined if the client merely passes on existing entries that the edge lacks.
   */
  async append(
    client: LogClient,
    run: readonly LogEntry[],
    signatures: EntrySignatures,
    firstUnreadSeq?: number,
  ): Promise<RequestResult> {
    const [first, ...following] = run
    if (first === undefined) {
      return 'not-allowed'
    }

    // An entry that does not build on the current roster cannot be appended. But we may have stored
    // it earlier without its envelopes, and this upload may bring them.
    if (first.version !== this.#log.roster.version) {
      return this.#addMissingEnvelopes(client, first, signatures)
    }

    // This verifies the whole run's signature, so its entries all have the same signer, and need
    // the same rights from the socket.
    const change = await signatures.verifyChange(first, run)
    if (change === undefined || !(await this.#rules.mayUploadEntry(client, first))) {
      return 'not-allowed'
    }

    if (this.#rules.isOutdatedRemoval(client, first, firstUnreadSeq)) {
      // We pause the other writers, so that the admin can catch up and try again.
      this.#options.pauses.pauseForRemoval(this.#options.nowMs())
      return 'stale'
    }

    if (this.#rules.exceedsSizeLimit(first.kind, run)) {
      return 'too-large'
    }

    // A member's removal is paid for when the member is added, so that it is always affordable.
    const isPrepaid = following.length === 0 && isPrepaidRemoval(this.#log, first, change)
    if (!isPrepaid) {
      await this.#payForRun(client, run, change)
    }

    // The client may have lost its access while we were verifying and paying.
    const hasAccess = await client.confirmAccess()
    if (!hasAccess) {
      return 'not-allowed'
    }

    if (first.kind === 'create') {
      client.record.hasUploadedFirstEntry = true
      client.save()
    }

    this.#applyChange(client, first, change, { isPrepaid })

    // Each entry is judged against the roster that the one before has left. If one breaks the
    // rules, the earlier ones stay, because the admin has signed them and they are valid.
    for (const next of following) {
      const nextChange = await signatures.verifyChange(next, run)
      if (nextChange === undefined) {
        return 'not-allowed'
      }

      this.#applyChange(client, next, nextChange, { isPrepaid: false })
    }

    return 'ok'
  }

  /** Charges for a run of roster entries. Demotions and `RESERVE_KINDS` may use the reserve. */
  #payForRun(client: LogClient, run: readonly LogEntry[], change: RosterChange): Promise<void> {
    // Besides its own storage, a run pays for setting up a new document, or else in advance for
    // removing the members that it adds.
    const isNewDocument = run[0]?.kind === 'create'
    const extra = isNewDocument ? NEW_DOCUMENT_COST : prepaymentFor(run)

    const isDemotion = run.length === 1 && change.added?.isDemoted === true
    const mayUseReserve = isDemotion || run.every(({ kind }) => RESERVE_KINDS.includes(kind))

    return client.budget.pay(storageCost(run, { extra }), { mayUseReserve })
  }

  async #addMissingEnvelopes(
    client: LogClient,
    entry: LogEntry,
    signatures: EntrySignatures,
  ): Promise<RequestResult> {
    if (!(await signatures.suppliesMissingEnvelopes(entry))) {
      return 'stale'
    }

    await client.budget.pay(storageCost([entry]))
    this.#log.rosterStore.addEnvelopes(entry, this.#options.nowMs())
    this.#options.feed.announceChange()

    return 'ok'
  }

  #applyChange(
    client: LogClient,
    entry: LogEntry,
    change: RosterChange,
    { isPrepaid }: { isPrepaid: boolean },
  ): void {
    const replacedBytes = this.#log.rosterStore.append(entry, change, this.#options.nowMs())
    this.#options.onStore(client, entry)

    // A removal replaces the members' envelopes, which frees the space of the old ones. That space
    // first covers any new envelopes that the client has not paid for, and we refund the rest.
    const paidBytes = isPrepaid ? 0 : envelopeBytes(entry)
    const unpaidBytes = unpaidEnvelopeBytes(change, paidBytes)
    const refundBytes = replacedBytes - unpaidBytes
    if (refundBytes > 0) {
      client.budget.refund(refundBytes)
    }

    const endedSlots = change.ended ?? []
    this.#options.pauses.resumeAppending()
    this.#options.feed.reassignSockets(endedSlots)
    this.#options.feed.announceChange()
    this.#options.onUse(client)
  }
}

// Checks and stores the entries that change a document's signed roster of members, for
// log-server.ts. protocol/documents/roster.ts has the rules that clients apply too. This class adds
// those that depend on the socket, the time and the storage budget.
//
// Entries arrive in a *run*, of which only the last is signed. They may carry *envelopes*, which
// hold the document's keys, encrypted for one member.
//
// Several rules protect a user from a thief who has stolen their identity, and can sign entries in
// their name. `client.record` is what the edge remembers about the client's socket.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import type { PlatformSuite } from '../../protocol/core/crypto/platform-suite.ts'
import {
  CATALOGUE_SALT,
  documentId,
  type EntrySignatures,
} from '../../protocol/documents/crypto/signatures.ts'
import {
  type EntryKind,
  KEY_ENVELOPE_BYTES,
  type LogEntry,
  needsSendRight,
} from '../../protocol/documents/entry.ts'
import type { RequestResult } from '../../protocol/documents/frames.ts'
import type { RosterChange } from '../../protocol/documents/roster-slot.ts'
import type { WritePauses } from '../../protocol/documents/write-pauses.ts'
import type { LogAccess } from './log-access.ts'
import { type LogClient, lacksRight } from './log-client.ts'
import {
  envelopeBytes,
  isPrepaidRemoval,
  NEW_DOCUMENT_COST,
  prepaymentFor,
  storageCost,
} from './log-costs.ts'
import type { LogFeed } from './log-feed.ts'
import { type LogStore, storedBytes } from './log-store.ts'

/**
 * The roster entries with which users lock out a thief, or undo what the thief has done. They may
 * be paid from a reserve, so that they still work when the normal storage budget is used up.
 */
const RESERVE_KINDS: readonly EntryKind[] = ['remove', 'leave', 'replace', 'delete', 'undelete']

interface Options {
  readonly log: LogStore
  readonly access: LogAccess
  readonly feed: LogFeed
  readonly pauses: WritePauses
  readonly suite: PlatformSuite
  readonly bytesMax: number
  isPastUndeleting(): boolean
  nowMs(): number
  /** Called after each change that a client has made. */
  onUse(client: LogClient): void
}

export class RosterAppender {
  readonly #options: Options
  readonly #log: LogStore
  readonly #access: LogAccess

  constructor(options: Options) {
    this.#options = options
    this.#log = options.log
    this.#access = options.access
  }

  /**
   * Appends a run of roster entries. Any socket may upload a validly signed run, because an edge
   * that has lost its data does not know who the members are. `author` is set if the client has
   * just made the entry, and has the first seq of the log that the client has not read.
   */
  async append(
    client: LogClient,
    run: readonly LogEntry[],
    signatures: EntrySignatures,
    author?: { readonly unreadSeq: number },
  ): Promise<RequestResult> {
    const log = this.#log
    const [entry, ...following] = run
    if (entry === undefined) {
      return 'not-allowed'
    }

    // An entry that is not the next one is useful only if we have stored it without some of its
    // envelopes, and this upload brings them.
    if (entry.version !== log.roster.version) {
      return this.#addMissingEnvelopes(client, entry, signatures)
    }

    const { kind } = entry
    const change = await signatures.verifyChange(entry, run)
    if (change === undefined || !(await this.#mayUploadEntry(client, entry))) {
      return 'not-allowed'
    }

    // A removal lists which of the removed member's edits stay valid, so its author must have read
    // the whole log. If it has not, we pause other writers so that it can catch up.
    const isAuthorBehind =
      author !== undefined && (author.unreadSeq <= log.head.seq || !client.record.getsNewEntries)
    if (kind === 'remove' && isAuthorBehind) {
      this.#options.pauses.pauseForRemoval(this.#options.nowMs())
      return 'stale'
    }

    if (this.#exceedsSizeLimit(kind, run)) {
      return 'too-large'
    }

    // A member's removal is paid for when the member is added, so that it is always affordable.
    const isPrepaid = run.length === 1 && isPrepaidRemoval(log, entry, change)
    if (!isPrepaid) {
      await this.#payForRun(client, run, change)
    }

    // The client may have lost its access while we were verifying and paying.
    const hasAccess = await client.confirmAccess?.()
    if (hasAccess === false) {
      return 'not-allowed'
    }

    if (kind === 'create') {
      client.record.hasUploadedFirstEntry = true
      client.save()
    }

    this.#applyChange(client, entry, change, isPrepaid ? 0 : envelopeBytes(entry))

    for (const next of following) {
      const nextChange = await signatures.verifyChange(next, run)
      if (nextChange === undefined) {
        return 'not-allowed'
      }

      this.#applyChange(client, next, nextChange, envelopeBytes(next))
    }

    return 'ok'
  }

  /**
   * A writer must not be able to block its own removal by filling the log with edits. So the whole
   * log counts against the limit only for entries that admit somebody. For the others, only the
   * roster counts, and it may grow to about twice the limit.
   */
  #exceedsSizeLimit(kind: EntryKind, run: readonly LogEntry[]): boolean {
    if (kind === 'undelete') {
      return false
    }

    const admitsSomebody = kind === 'create' || kind === 'invite' || kind === 'add'
    const usedBytes = admitsSomebody ? this.#log.bytes : this.#log.rosterBytes / 2
    return usedBytes + storedBytes(run) > this.#options.bytesMax
  }

  /** Charges for a run of roster entries. Demotions and `RESERVE_KINDS` may use the reserve. */
  #payForRun(client: LogClient, run: readonly LogEntry[], change: RosterChange) {
    const extra = run[0]?.kind === 'create' ? NEW_DOCUMENT_COST : prepaymentFor(run)
    const isDemotion = run.length === 1 && change.added?.isDemoted === true
    const mayUseReserve = isDemotion || run.every(({ kind }) => RESERVE_KINDS.includes(kind))

    return client.pay?.(storageCost(run, [], extra), { mayUseReserve })
  }

  /** Applies the rules for a roster entry that depend on the socket or on the time. */
  async #mayUploadEntry(client: LogClient, entry: LogEntry): Promise<boolean> {
    const { roster } = this.#log
    const signer = roster.signerOf(entry)

    if (needsSendRight(entry) && lacksRight(client, 'send')) {
      return false
    }

    // Admins are exempt from the expiry check, because after a restore from backup they may have to
    // upload a join whose invitation has since expired.
    if (entry.kind === 'join' && !this.#access.isAdmin(client) && this.#access.hasExpired(signer)) {
      return false
    }

    if (entry.kind === 'undelete' && this.#options.isPastUndeleting()) {
      return false
    }

    if (entry.kind === 'delete' && (await this.#isCatalogue(client))) {
      return false
    }

    // A socket that has uploaded the first entry may be restoring a document that the edge has
    // lost. Its old entries must be accepted, whoever signed them.
    if (signer === undefined || client.record.hasUploadedFirstEntry) {
      return true
    }

    // A key is *exposed* if a thief may have it. We check the signer and not the uploader, because
    // honest members upload each other's entries, and would upload a thief's too.
    const standing = await this.#access.checkKeyStanding(signer, client)
    return standing !== 'exposed'
  }

  /**
   * The catalogue is the document that lists a user's other documents. The user finds deleted ones
   * there, so it must not be deleted itself.
   */
  async #isCatalogue({ record }: LogClient): Promise<boolean> {
    const creator = this.#log.roster.slots[0]?.id ?? NO_BYTES
    const id = await documentId(this.#options.suite.hash, creator, CATALOGUE_SALT)
    return equalBytes(id, record.id)
  }

  async #addMissingEnvelopes(
    client: LogClient,
    entry: LogEntry,
    signatures: EntrySignatures,
  ): Promise<RequestResult> {
    if (!(await signatures.bringsEnvelopes(entry))) {
      return 'stale'
    }

    await client.pay?.(storageCost([entry], []))
    this.#log.addEnvelopes(entry, this.#options.nowMs())
    this.#options.feed.announceChange()

    return 'ok'
  }

  #applyChange(
    client: LogClient,
    entry: LogEntry,
    change: RosterChange,
    paidEnvelopeBytes: number,
  ): void {
    const log = this.#log

    // A removal replaces the members' envelopes, and the old ones' space is credited to the budget.
    // We hold back the space for new envelopes that nobody has paid for. That includes any which
    // the entry has left out, because a later prepaid removal could add them for free.
    const dueEnvelopeBytes = (change.rotation?.envelopes.size ?? 0) * KEY_ENVELOPE_BYTES
    const unpaidBytes = Math.max(0, dueEnvelopeBytes - paidEnvelopeBytes)
    const freedBytes = log.changeRoster(entry, change, this.#options.nowMs()) - unpaidBytes
    if (freedBytes > 0) {
      client.release?.(freedBytes)
    }

    this.#options.pauses.resumeAppending()
    this.#options.feed.reassignSockets(change.ended ?? [])
    this.#options.feed.announceChange()
    this.#options.onUse(client)
  }
}

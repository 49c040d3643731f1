// What the edge sends to the readers of a document's log: the pages of entries that they ask for,
// the news that the log has changed, and the end of their access. log-server.ts owns this.
//
// Each reader has a *slot* in the signed roster of members. Entries are numbered by `seq`, and a
// *checkpoint* is a snapshot that replaces the oldest ones.
//
// A client says how far it has read, and gets a page with the entries that follow the seq `after`.
// It asks again until a page is marked `isLast`. From then on, new entries are pushed to it.

import { NO_BYTES } from '../../protocol/core/base/units.ts'
import {
  DENIALS,
  type Denial,
  documentFrame,
  encodePageFrame,
  type LogPage,
  type ReadRequest,
} from '../../protocol/documents/frames.ts'
import type { RosterSlot } from '../../protocol/documents/roster-slot.ts'
import type { LiveRelay } from './live-relay.ts'
import type { LogAccess } from './log-access.ts'
import type { LogClient } from './log-client.ts'
import type { LogStore } from './log-store.ts'

interface Options {
  readonly log: LogStore
  readonly clients: ReadonlySet<LogClient>
  readonly access: LogAccess
  readonly live: LiveRelay
  /** True once the document is deleted, and that can no longer be undone. */
  isDeletionFinal(): boolean
}

export class LogFeed {
  readonly #options: Options

  constructor(options: Options) {
    this.#options = options
  }

  // ---- pages ------------------------------------------------------------------------------------

  /**
   * Builds the next page, starting with the roster. The holder of an invitation can read only the
   * roster, and must join to see the content.
   */
  nextPage(request: ReadRequest, slot: RosterSlot): LogPage {
    const { log } = this.#options
    const rosterEntries = log.rosterStore.entriesAfter(request.rosterVersion)
    const hasMoreRoster = request.rosterVersion + rosterEntries.length < log.roster.version
    if (hasMoreRoster || !this.#options.access.maySeeContent(slot)) {
      return this.#buildPage({ roster: rosterEntries, after: request.seq })
    }

    // A client whose log is not a prefix of ours has to start again from our checkpoint.
    const checkpointSeq = log.checkpoint.seq
    const position = { seq: request.seq, digest: request.digest }
    const hasUnknownCheckpoint = request.checkpointSeq > checkpointSeq
    const isRestart = hasUnknownCheckpoint || !log.has(position)
    const needsCheckpoint = isRestart || request.checkpointSeq < checkpointSeq

    const after = isRestart ? checkpointSeq : request.seq
    const checkpoint = needsCheckpoint ? log.checkpoint.entry : NO_BYTES
    const entries = log.entriesAfter(after)
    const isLast = after + entries.length === log.head.seq

    return this.#buildPage({ roster: rosterEntries, checkpoint, entries, after, isRestart, isLast })
  }

  /** Builds the page that announces a new entry, which follows the seq `after`. */
  newEntryFrame(entry: Uint8Array, { after }: { after: number }): Uint8Array {
    return encodePageFrame(this.#buildPage({ isLast: true, entries: [entry], after }))
  }

  #buildPage(fields: Partial<LogPage>): LogPage {
    const { roster, head } = this.#options.log
    return {
      rosterVersion: roster.version,
      rosterHash: roster.hashAt(roster.version),
      envelopesCompleteUpTo: roster.envelopesCompleteUpTo,
      isDeletionFinal: this.#options.isDeletionFinal(),
      isLast: false,
      isRestart: false,
      roster: [],
      checkpoint: NO_BYTES,
      entries: [],
      after: head.seq,
      ...fields,
    }
  }

  // ---- telling sockets about changes ------------------------------------------------------------

  /** Sends a frame to the sockets that have read the whole log. */
  push(frame: Uint8Array): void {
    for (const client of this.#options.clients) {
      if (client.record.getsNewEntries) {
        client.send(frame)
      }
    }
  }

  /** Makes clients read again, by sending them an empty page that is not marked as the last one. */
  announceChange(): void {
    const frame = encodePageFrame(this.#buildPage({}))
    for (const client of this.#options.clients) {
      if (!client.record.getsNewEntries) {
        continue
      }

      client.record.getsNewEntries = false
      client.save()
      client.send(frame)
    }
  }

  /** Takes a socket's access away and tells it why. It stays open, so it can try another key. */
  deny(client: LogClient, denial: Denial): void {
    this.#options.live.leave(client)

    client.record.slot = undefined
    client.record.getsNewEntries = false
    client.save()

    const reason = Uint8Array.of(DENIALS.indexOf(denial))
    client.send(documentFrame('denied', this.#options.log.roster.version, reason))
  }

  /**
   * Called with the slots that a change of the roster has ended. A member that now has another
   * slot, as after a change of its role, keeps its sockets. A removed member's are denied.
   */
  reassignSockets(endedSlots: readonly RosterSlot[]): void {
    for (const client of this.#options.clients) {
      const ended = endedSlots.find(({ number }) => number === client.record.slot)

      // An invitation never gives access to content, and is checked again with each `read`. Its
      // holder has usually just joined, and reads with its own key next.
      if (ended === undefined || ended.invitation !== undefined) {
        continue
      }

      const newSlot = this.#options.log.roster.find(ended.id)
      client.record.slot = newSlot?.number

      if (newSlot === undefined) {
        this.deny(client, this.#options.access.explainDenial(ended))
      } else {
        client.save()
      }
    }
  }
}

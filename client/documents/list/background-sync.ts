// Starts the rounds of the background sync when protocol/documents/background-sync.ts asks for
// them. The code of a round (closed-documents.ts) is loaded on demand.
//
// A *round* uploads the unsent edits of closed documents. If it is a *refresh*, it also downloads
// some that other members may have changed. The *catalogue* is the private document that lists all
// of the user's other documents.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import {
  type BackgroundInput,
  BackgroundSchedule,
  type RoundOutcome,
} from '../../protocol/documents/background-sync.ts'
import { loadCode, oncePer } from '../core/index.ts'
import { leaseClockMs as clockIncludingSleepMs, extendCore, getEdges } from '../core/internals.ts'
import type { OpenDocuments } from './open-documents.ts'

/** Timers stand still while the device sleeps, so we look at the clock at least this often. */
const TIMER_MAX_MS = 300_000

/**
 * Call this whenever the application uses documents. It starts the background sync of a persistent
 * identity, unless that is already running.
 */
export function syncInBackground(documents: OpenDocuments): void {
  if (documents.host.self.isPersistent) {
    backgroundSyncFor(documents).dispatch({ kind: 'used' })
  }
}

const backgroundSyncFor = oncePer((documents: OpenDocuments) => new BackgroundSync(documents))

class BackgroundSync {
  readonly #documents: OpenDocuments
  readonly #schedule = new BackgroundSchedule()
  #timer: ReturnType<typeof setTimeout> | undefined

  constructor(documents: OpenDocuments) {
    const { host } = documents
    this.#documents = documents

    // This device stores its changes to the catalogue as `notes`, which the next round applies.
    documents.notes.onStored(() => this.dispatch({ kind: 'catalogueChanged' }))
    documents.setUnsentEditsListener(() => this.dispatch({ kind: 'closedWithUnsentEdits' }))
    getEdges(host).on('online', (isOnline, hadFailed) => {
      if (isOnline && hadFailed) {
        this.dispatch({ kind: 'online' })
      }
    })

    host.signal.addEventListener('abort', () => clearTimeout(this.#timer))

    // Signing out calls `flush`, to send the edits of both open and closed documents first. This
    // round is outside the schedule, but a lock makes it wait for a running one. Its outcome does
    // not matter, because signing out then checks the storage for unsent edits.
    extendCore(host, {
      flush: () => Promise.all([documents.sendNow(), this.#runRound({ isRefresh: false })]),
    })
  }

  /**
   * Passes an input to the schedule, starts the round that it asks for, and sets the next timer.
   */
  dispatch(input: BackgroundInput): void {
    if (this.#documents.host.signal.aborted) {
      return
    }

    const nowMs = clockIncludingSleepMs()
    for (const round of this.#schedule.receive(input, nowMs)) {
      void this.#runRound(round).then((outcome) => this.dispatch({ kind: 'roundEnded', outcome }))
    }

    clearTimeout(this.#timer)

    const { wakeAtMs } = this.#schedule
    if (wakeAtMs !== undefined) {
      const delayMs = Math.min(Math.max(0, wakeAtMs - nowMs), TIMER_MAX_MS)
      this.#timer = setTimeout(() => this.dispatch({ kind: 'wake' }), delayMs)
      // The timer must not keep a Node process alive.
      ;(this.#timer as { unref?: () => void }).unref?.()
    }
  }

  async #runRound(round: { isRefresh: boolean }): Promise<RoundOutcome> {
    try {
      const { syncClosedDocuments } = await loadCode(() => import('./closed-documents.ts'))
      return await syncClosedDocuments(this.#documents, round)
    } catch (error) {
      this.#documents.host.report.failure('syncing in the background')(error)
      return error instanceof WaypostError && error.code === 'not-allowed' ? 'refused' : 'failed'
    }
  }
}

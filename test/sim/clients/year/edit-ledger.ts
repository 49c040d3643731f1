// Makes the edits of the simulated year, and checks that none is lost once it was reported as
// saved.
//
// An edit adds a numbered line that stays, and rewrites a draft. A document's history therefore
// grows much faster than its content, which exposes any cost that follows the history.

import type { ReadyDocument } from '../../../../client/features/documents/index.ts'
import { NEVER } from '../application.ts'
import type { Team } from '../team.ts'
import type { Installation } from './installation.ts'

const DRAFT = 'This paragraph will be rewritten next week. '.repeat(50)

interface Edit {
  readonly number: number
  readonly author: Installation
  savedOnDeviceAtMs: number
  savedAtEdgeAtMs: number
}

export class EditLedger {
  readonly #team: Team
  readonly #report: (rule: string, what: string) => void
  /** Keyed by the document's id. */
  readonly #edits = new Map<string, Edit[]>()

  constructor(team: Team, report: (rule: string, what: string) => void) {
    this.#team = team
    this.#report = report
  }

  edit(document: ReadyDocument, author: Installation): void {
    // An eviction has closed it, and so the application has disabled its editor.
    if (author.isLost && document.state === 'closed') {
      return
    }

    const edits = this.#edits.get(document.id) ?? []
    const edit = { number: edits.length, author, savedOnDeviceAtMs: NEVER, savedAtEdgeAtMs: NEVER }
    edits.push(edit)
    this.#edits.set(document.id, edits)
    this.#team.count('edits')

    const { doc } = document
    doc.transact(() => {
      doc.getArray('lines').push([edit.number])
      doc.getMap('drafts').set('current', DRAFT)
    })

    const stop = document.on('status', ({ saved }) => {
      const { passedMs } = this.#team.world
      if (saved !== 'memory') {
        edit.savedOnDeviceAtMs = Math.min(edit.savedOnDeviceAtMs, passedMs)
      }

      if (saved === 'edge') {
        edit.savedAtEdgeAtMs = passedMs
        stop()
      }
    })
  }

  /** Checks a copy at the end of an undisturbed session that began at `sinceMs`. */
  check(document: ReadyDocument, reader: Installation, sinceMs: number): void {
    const { id, state, saved, error } = document
    const copy = `document ${id.slice(0, 6)} at ${reader.name}`

    if (state !== 'online' || saved !== 'edge' || error !== undefined) {
      this.#report('not in sync', `${copy}: ${state}, saved ${saved}, error ${error}`)
      return
    }

    const lines = document.doc.getArray<number>('lines').toArray()
    const numbers = new Set(lines)
    if (numbers.size < lines.length) {
      this.#report('repeated edit', `${copy} has a line twice`)
    }

    const missing = this.#edits.get(id)?.filter(({ number }) => !numbers.has(number)) ?? []
    for (const { number, author, savedOnDeviceAtMs, savedAtEdgeAtMs } of missing) {
      const dueAtMs = Math.min(savedAtEdgeAtMs, author.nextSessionAtMs(savedOnDeviceAtMs))
      if (dueAtMs < sinceMs) {
        this.#report('lost edit', `${copy} lacks edit #${number} of ${author.name}`)
      }
    }
  }
}

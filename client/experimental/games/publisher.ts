// Implements the option `publish`. No call waits for it, so failures go to the host's console.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import { logToConsole } from '../../core/index.ts'
import { hostMap } from '../../features/documents/index.ts'
import { encode } from './run-move.ts'
import type { PublishTarget, Table } from './table.ts'

export class Publisher {
  readonly #room: Table['room']
  readonly #target: PublishTarget
  readonly #stopped = new AbortController()
  #published: { readonly term: number; readonly bytes: Uint8Array } | undefined
  #reportedCode: string | undefined

  constructor(table: Table, target: PublishTarget) {
    this.#room = table.room
    this.#target = target

    // The edge may refuse a write that the document has accepted.
    const onStatus = () => {
      const { error, saved } = target.document
      if (error !== undefined && saved !== 'edge' && this.#published !== undefined) {
        this.#report(error)
      }
    }

    const signal = AbortSignal.any([table.document.signal, this.#stopped.signal])
    target.document.on('status', onStatus, { signal })
  }

  stop(): void {
    this.#stopped.abort()
  }

  /** Only the host may call this. */
  publish(state: unknown): void {
    const room = this.#room
    const { document, name } = this.#target
    const { term } = room.host

    const value = this.#target.select(state)
    const bytes = encode(value, 'published value')
    if (this.#published?.term === term && equalBytes(this.#published.bytes, bytes)) {
      return
    }

    // Such a document would accept the write, and show it to this tab alone.
    if (document.role === 'read') {
      this.#report(new WaypostError('read-only', 'this user may not edit the document'))
      return
    }

    if (document.signal.aborted) {
      this.#report(new WaypostError('closed', 'the document is closed'))
      return
    }

    const entries = hostMap(document, name, room)
    if (value === undefined) {
      entries.delete(room.name)
    } else {
      entries.set(room.name, value)
    }

    this.#published = { term, bytes }
  }

  #report(cause: WaypostError): void {
    if (cause.code === this.#reportedCode) {
      return
    }

    this.#reportedCode = cause.code
    const message = `joinGame: the host cannot publish '${this.#target.name}': ${cause.message}`
    const hint = 'Any player can become the host, so each must be able to edit `publish.document`.'
    logToConsole(new WaypostError(cause.code, message, { cause, hint }))
  }
}

// Sends edits and awareness to connected clients without waiting for the log. Removes the awareness of clients that left.

import {
  Awareness,
  applyAwarenessUpdate,
  encodeAwarenessUpdate,
  removeAwarenessStates,
} from 'y-protocols/awareness'
import * as Y from 'yjs'
import { LIVE_PERIOD_MS } from '../../protocol/documents/limits.ts'

type AwarenessChanges = Readonly<Record<'added' | 'updated' | 'removed', number[]>>

export class LiveFrames {
  readonly awareness: Awareness
  /** The address of each Yjs client's latest socket. */
  readonly #addresses = new Map<number, number>()
  readonly #edits: Uint8Array[] = []
  readonly #sendEdits: () => void
  #others = 0

  constructor(doc: Y.Doc, send: (kind: 'edit' | 'awareness', content: Uint8Array) => void) {
    this.awareness = new Awareness(doc)
    this.#sendEdits = throttle(LIVE_PERIOD_MS.edit, () => send('edit', Y.mergeUpdates(this.#edits.splice(0))))
    const sendState = throttle(LIVE_PERIOD_MS.awareness, () =>
      send('awareness', encodeAwarenessUpdate(this.awareness, [this.awareness.clientID])),
    )
    this.awareness.on('update', ({ added, updated, removed }: AwarenessChanges, origin: unknown) => {
      if (origin === 'local' && this.#others > 0) sendState()
      if (typeof origin === 'number')
        for (const client of [...added, ...updated]) this.#addresses.set(client, origin)
      for (const client of removed) this.#addresses.delete(client)
    })
  }

  edited(update: Uint8Array): void {
    if (this.#others <= 0) return
    this.#edits.push(update)
    this.#sendEdits()
  }

  receiveAwareness(address: number, update: Uint8Array): void {
    applyAwarenessUpdate(this.awareness, update, address)
  }

  joined(others: number): void {
    this.#others = others
    // This advances the state's clock. A client that has removed the state ignores the old clock.
    this.awareness.setLocalState(this.awareness.getLocalState())
  }

  left(address: number): void {
    this.#others--
    const clients = [...this.#addresses.keys()].filter((client) => this.#addresses.get(client) === address)
    removeAwarenessStates(this.awareness, clients, this)
  }

  disconnected(): void {
    this.#others = 0
    removeAwarenessStates(this.awareness, [...this.#addresses.keys()], this)
  }
}

/** The first call runs at once. Further calls within the period run once, at its end. */
function throttle(periodMs: number, run: () => void): () => void {
  let isWaiting = false
  let isWanted = false
  return function call() {
    isWanted = isWaiting
    if (isWaiting) return
    isWaiting = true
    setTimeout(() => {
      isWaiting = false
      if (isWanted) call()
    }, periodMs)
    run()
  }
}

// A document's Yjs awareness. Unlike in y-protocols, states are not renewed and never time out: a
// state is removed when its sender's socket or link closes.

import {
  Awareness,
  applyAwarenessUpdate,
  encodeAwarenessUpdate,
  modifyAwarenessUpdate,
  removeAwarenessStates,
} from 'y-protocols/awareness'
import type { Doc } from 'yjs'
import { WireError } from '../../protocol/core/base/bytes.ts'
import { unlessThrown } from '../../protocol/core/base/unless-thrown.ts'
import { LIVE_PERIOD_MS } from '../../protocol/documents/limits.ts'
import type { Time } from '../core/internals.ts'

type AwarenessChanges = Readonly<Record<'added' | 'updated' | 'removed', number[]>>
/** The address of a socket at the edge, or the connection id of a linked peer. */
type Sender = number | string

export function newAwareness(doc: Doc): Awareness {
  const awareness = new Awareness(doc)
  clearInterval(awareness._checkInterval)
  return awareness
}

export class DocumentPresence {
  readonly awareness: Awareness
  /** The latest sender of each Yjs client's state. */
  readonly #senders = new Map<number, Sender>()

  constructor(awareness: Awareness, time: Time, send: (state: Uint8Array) => void) {
    this.awareness = awareness
    const sendState = throttle(time, LIVE_PERIOD_MS.awareness, () => send(this.state))
    this.awareness.on(
      'update',
      ({ added, updated, removed }: AwarenessChanges, origin: unknown) => {
        if (origin === 'local') {
          sendState()
        } else {
          for (const client of [...added, ...updated]) {
            this.#senders.set(client, (origin as Sender[])[0] ?? 0)
          }
        }

        for (const client of removed) {
          this.#senders.delete(client)
        }
      },
    )
  }

  get state(): Uint8Array {
    return encodeAwarenessUpdate(this.awareness, [this.awareness.clientID])
  }

  /** Throws a WireError if the update is malformed. Any other error is from a listener. */
  receive(sender: Sender, update: Uint8Array): void {
    if (!unlessThrown(() => modifyAwarenessUpdate(update, () => null))) {
      throw new WireError('bad-value')
    }

    applyAwarenessUpdate(this.awareness, update, [sender])
  }

  /**
   * Resends the local state with a newer clock, because a client that has removed the state would
   * ignore a copy with the old clock value.
   */
  announce(): void {
    this.awareness.setLocalState(this.awareness.getLocalState())
  }

  remove(hasLeft: (sender: Sender) => boolean): void {
    const clients = [...this.#senders]
      .filter(([, sender]) => hasLeft(sender))
      .map(([client]) => client)
    removeAwarenessStates(this.awareness, clients, [])
  }
}

/**
 * Runs the first call immediately, and combines further calls within the period into a single call
 * at the end of that period.
 */
export function throttle(time: Time, periodMs: number, run: () => void): () => void {
  let nextAtMs = 0
  let isWaiting = false
  const runNow = () => {
    isWaiting = false
    nextAtMs = time.nowMs() + periodMs
    run()
  }

  return () => {
    if (isWaiting) {
      return
    }

    isWaiting = true

    if (time.nowMs() >= nextAtMs) {
      runNow()
    } else {
      time.setAlarm(nextAtMs, runNow)
    }
  }
}

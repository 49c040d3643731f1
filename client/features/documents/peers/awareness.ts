// Gives editors the Yjs `Awareness` that they need for their cursors.
//
// An editor's state can be far larger than a room's presence, and refers to the document's content.
// So it travels as one field of the document's encrypted presence (presence.ts), and needs no
// messages or access rules of its own. It is JSON text, because y-protocols copies a state that
// way.

import { Awareness } from 'y-protocols/awareness'
import type { Fields } from '../../../../protocol/core/base/declarations.ts'
import { unlessThrown } from '../../../../protocol/core/base/formats/parsing.ts'
import { oncePer, type Peer } from '../../../host/index.ts'
import type { SharedDocument } from '../api.ts'
import { getApplicationDocument } from '../handles.ts'
import { type DocumentPresence, toPeerKey } from './presence.ts'

const FIELD = '__yjs'

/**
 * Editors need a number for each peer. We choose these ourselves, so that no member can take over
 * another's cursor. They start above the client ids of Yjs, which have 32 bits.
 */
const FIRST_CLIENT_ID = 2 ** 32

type EditorState = Fields
type Change = 'added' | 'updated' | 'removed'

const adapterFor = /* @__PURE__ */ oncePer(
  (document: SharedDocument) => new AwarenessAdapter(document),
)

/**
 * Returns the Yjs `Awareness` that an editor's binding needs for its cursors. It reaches everyone
 * who has the document open, and each state may have up to 60 KiB.
 *
 * @example
 * const awareness = getAwareness(notes)
 * awareness.setLocalStateField('user', { name: 'Ada', color: '#6741d9' })
 */
export function getAwareness(document: SharedDocument): Awareness {
  return adapterFor(document).awareness
}

class AwarenessAdapter {
  readonly awareness: Awareness
  readonly #presence: DocumentPresence
  readonly #closed: AbortSignal
  /** The peers that have an editor's state, with its text. */
  readonly #shownPeers = new Map<string, { readonly clientId: number; readonly text: unknown }>()
  #nextClientId = FIRST_CLIENT_ID
  /**
   * Our editor's state as it was last written to the presence or read from it. A change on either
   * side is copied to the other, and comparing with this keeps it from being copied back forever.
   */
  #ownStateText: unknown

  constructor(document: SharedDocument) {
    const { presence } = getApplicationDocument(document, 'getAwareness')
    const { signal } = document
    this.#presence = presence
    this.#closed = signal
    this.awareness = new Awareness(document.doc)

    // Presence knows when a peer has gone, so states need not be renewed or time out.
    clearInterval(this.awareness._checkInterval)

    this.#readOwnState()
    for (const peer of signal.aborted ? [] : presence.peers) {
      this.#show(peer)
    }

    presence.events.add('join', (peer) => this.#show(peer), { signal })
    presence.events.add('update', (peer) => this.#show(peer), { signal })
    presence.events.add('leave', (peer) => this.#hide(toPeerKey(peer)), { signal })
    presence.events.add('presence', () => this.#readOwnState(), { signal })
    signal.addEventListener('abort', () => this.#hideAll())

    this.awareness.on('update', (_changes: unknown, origin: unknown) => {
      if (origin === 'local') {
        this.#publishOwnState()
      }
    })
  }

  #publishOwnState(): void {
    const text = JSON.stringify(this.awareness.getLocalState())

    // An editor clears its cursor when it is removed, which may be after the document has closed.
    if (text !== this.#ownStateText && !this.#closed.aborted) {
      this.#ownStateText = text
      const changes: Fields = { [FIELD]: text }
      this.#presence.update(changes)
    }
  }

  /**
   * Copies our own editor state from the presence to `Awareness`. All handles of a document share
   * one presence, so another handle's editor may have changed it.
   */
  #readOwnState(): void {
    const text = (this.#presence.ownPresence as Fields)[FIELD]
    if (text !== this.#ownStateText) {
      this.#ownStateText = text
      this.awareness.setLocalState(parseState(text) ?? null)
    }
  }

  #show(peer: Peer<Fields>): void {
    const key = toPeerKey(peer)
    const text = peer.presence[FIELD]
    const shown = this.#shownPeers.get(key)
    if (text === shown?.text) {
      return
    }

    const state = parseState(text)
    if (state === undefined) {
      this.#hide(key)
      return
    }

    const clientId = shown?.clientId ?? this.#nextClientId++
    this.#shownPeers.set(key, { clientId, text })
    this.awareness.states.set(clientId, state)
    this.#emit(shown === undefined ? 'added' : 'updated', clientId)
  }

  #hide(key: string): void {
    const shown = this.#shownPeers.get(key)
    if (shown !== undefined) {
      this.#shownPeers.delete(key)
      this.awareness.states.delete(shown.clientId)
      this.#emit('removed', shown.clientId)
    }
  }

  #hideAll(): void {
    for (const key of this.#shownPeers.keys()) {
      this.#hide(key)
    }
  }

  /** Emits the two events with which `Awareness` itself reports a change. */
  #emit(change: Change, clientId: number): void {
    const changes = { added: [], updated: [], removed: [], [change]: [clientId] }
    this.awareness.emit('change', [changes, this])
    this.awareness.emit('update', [changes, this])
  }
}

function parseState(text: unknown): EditorState | undefined {
  if (typeof text !== 'string') {
    return undefined
  }

  // The text comes from a peer. If it is not JSON, that peer has no state.
  const state: unknown = unlessThrown(() => JSON.parse(text))
  return typeof state === 'object' && state !== null ? (state as EditorState) : undefined
}

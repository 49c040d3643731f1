// The Yjs updates with which tests attack a document.

import * as Y from 'yjs'

const FORBIDDEN = 'forbidden'

export const EMPTY_UPDATE = Uint8Array.of(0, 0)

/** Returns the update of an edit in a new document. Edits that differ need different client ids. */
export function updateOf(clientID: number, edit: (doc: Y.Doc) => void): Uint8Array {
  const doc = Object.assign(new Y.Doc(), { clientID })
  edit(doc)
  return Y.encodeStateAsUpdate(doc)
}

/** An edit that must never appear in an honest member's document. */
export const FORBIDDEN_UPDATE = updateOf(1, (doc) => doc.getMap('marks').set(FORBIDDEN, true))

export const hasForbiddenEdit = (doc: Y.Doc) => doc.getMap('marks').has(FORBIDDEN)

/** Nests 12,000 arrays and deletes the outermost, which overflows the stack of Yjs. */
export function harmfulUpdate(): Uint8Array {
  const [client, depth] = [2, 12_000]
  const number = (value: number): number[] =>
    value < 128 ? [value] : [128 | value, ...number(value >> 7)]

  // Each Yjs struct is encoded as the tag for a shared type (7), a reference to its parent, and the
  // tag for an array (0). The first parent is the root type "n".
  const inner = Array.from({ length: depth - 1 }, (_, clock) => [7, 0, client, ...number(clock), 0])
  const structs = [1, ...number(depth), client, 0, 7, 1, 1, 0x6e, 0, ...inner.flat()]
  return Uint8Array.from([...structs, 1, client, 1, 0, 1])
}

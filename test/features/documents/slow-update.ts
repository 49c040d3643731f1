// A valid Yjs update that takes quadratic time to apply.

import * as Y from 'yjs'

const [ANCHORS, RIVALS] = [1, 2]

/** Adds `count` items, and as many again that all claim a place between the first and the last. */
export function slowUpdate(count: number): Uint8Array {
  const item = (client: number, clock: number, origin: Y.ID | null, rightOrigin: Y.ID | null) => {
    const parent = origin === null ? ('junk' as never) : null
    const content = new Y.ContentBinary(new Uint8Array())
    return new Y.Item(
      Y.createID(client, clock),
      null,
      origin,
      null,
      rightOrigin,
      parent,
      null,
      content,
    )
  }

  const clocks = Array.from({ length: count }, (_, clock) => clock)
  const [first, last] = [Y.createID(ANCHORS, 0), Y.createID(ANCHORS, count - 1)]
  const after = (clock: number) => (clock === 0 ? null : Y.createID(ANCHORS, clock - 1))

  const doc = new Y.Doc()
  doc.store.clients.set(
    ANCHORS,
    clocks.map((clock) => item(ANCHORS, clock, after(clock), null)),
  )
  doc.store.clients.set(
    RIVALS,
    clocks.map((clock) => item(RIVALS, clock, first, last)),
  )

  return Y.encodeStateAsUpdate(doc)
}

/** Makes a Y.Doc skip the slow part of that update, as an attacker's client would. */
export function skipSlowUpdate(doc: Y.Doc, count: number): void {
  doc.store.clients.set(RIVALS, [new Y.GC(Y.createID(RIVALS, 0), count)])
}

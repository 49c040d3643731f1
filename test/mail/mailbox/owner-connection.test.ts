// The owner's socket: what it gets and when, how it reconnects, and how it survives a sleep of the object.

import { describe, expect, it } from 'vitest'
import { DEFAULT_MAILBOX_CONFIG } from '../../../protocol/mail/mailbox/config.ts'
import { MailboxMachine } from '../../../protocol/mail/mailbox/machine.ts'
import { Box, idOf, KIB, putOf, START_MS, UNPACED, WIDE } from './mailbox.ts'
import { MemoryEnvelopeStore } from './memory-store.ts'

describe("owner's socket", () => {
  it("owner's socket: gets the stored envelopes, and then new ones", () => {
    const box = new Box()
    box.put(1)
    box.owner()
    box.put(2, { bytes: 64 * KIB })
    const came = box.came()
    expect(came.map(({ stored }) => stored.envelope.length)).toEqual([4 * KIB, 64 * KIB])
    expect(box.store.calls.envelope).toBe(1) // a new envelope is not read from the store
  })

  it("owner's socket: gets a window of envelopes, and more after acknowledgements", () => {
    const box = new Box()
    box.owner({ envelopes: 2, bytes: 1 << 20 })
    for (const n of [1, 2, 3, 4, 5]) box.put(n)
    expect(box.numbers()).toEqual([1, 2])
    box.ack(2)
    expect(box.numbers()).toEqual([3])
    box.ack(1, 3)
    expect(box.numbers()).toEqual([4, 5])
    expect(box.stored()).toEqual([4, 5])
  })

  it("owner's socket: gets a window of bytes, and a larger envelope alone", () => {
    const box = new Box()
    box.owner({ envelopes: 10, bytes: 20 * KIB })
    box.put(1, { bytes: 16 * KIB })
    box.put(2, { bytes: 4 * KIB })
    box.put(3, { bytes: 64 * KIB })
    box.put(4, { bytes: 4 * KIB })
    expect(box.numbers()).toEqual([1, 2])
    box.ack(1)
    expect(box.numbers()).toEqual([])
    box.ack(2)
    expect(box.numbers()).toEqual([3])
    box.ack(3)
    expect(box.numbers()).toEqual([4])
  })

  it("owner's socket: gets nothing with an empty window, and can read pages", () => {
    const box = new Box()
    box.owner({ envelopes: 0, bytes: 0 })
    box.put(1)
    expect(box.numbers()).toEqual([])
    expect(box.machine.page(undefined, 1, box.nowMs)?.envelopes.length).toBe(1)
  })

  it("owner's socket: the window has a maximum", () => {
    const box = new Box(UNPACED)
    for (let n = 1; n <= 1_100; n++) box.put(n)
    box.owner({ envelopes: 2 ** 32 - 1, bytes: 2 ** 32 - 1 })
    expect(box.numbers().length).toBe(1_024)
  })

  it("owner's socket: gets nothing twice, even after acknowledgements of unknown envelopes", () => {
    const box = new Box()
    box.put(1)
    box.owner()
    box.put(2)
    box.ack(77, 1, 1, 78)
    box.ack(1)
    box.tell({ kind: 'wake' })
    expect(box.numbers()).toEqual([1, 2])
    expect(box.taken).toBe(1)
  })

  it("owner's socket: gets nothing after it was lost", () => {
    const box = new Box()
    box.owner()
    box.ownerLost()
    box.put(1)
    expect(box.numbers()).toEqual([])
  })
})

describe('owner that reconnects', () => {
  it('reconnecting owner: with its cursor, gets only what was not sent before', () => {
    const box = new Box()
    for (const n of [1, 2, 3]) box.put(n)
    box.owner({ envelopes: 2, bytes: 1 << 20 })
    const cursor = box.came().at(-1)?.cursor
    box.ownerLost()
    box.owner({ envelopes: 2, bytes: 1 << 20 }, cursor)
    expect(box.numbers()).toEqual([])
    box.ack(1)
    expect(box.numbers()).toEqual([3])
  })

  it('reconnecting owner: with the cursor of a page, gets what came after that page', () => {
    const box = new Box()
    for (const n of [1, 2, 3]) box.put(n)
    const page = box.machine.page(undefined, 2, box.nowMs)
    box.owner(WIDE, page?.cursor)
    expect(box.numbers()).toEqual([3])
  })

  it.each([
    ['no cursor', () => undefined],
    ['a cursor that is none', () => new Uint8Array(34).fill(0xff)],
    ['a cursor of another length', () => new Uint8Array(33)],
  ])('mailbox: sends all mail to an owner that reconnects with %s', (_, cursor) => {
    const box = new Box()
    for (const n of [1, 2]) box.put(n)
    box.owner()
    box.came()
    box.owner(WIDE, cursor())
    expect(box.numbers()).toEqual([1, 2])
  })

  it('reconnecting owner: with a cursor from before a restart, gets everything, though sequence numbers began again', () => {
    const box = new Box()
    for (const n of [1, 2, 3]) box.put(n)
    box.owner()
    const cursor = box.came().at(-1)?.cursor
    box.ack(1, 2, 3)
    box.dies()
    for (const n of [4, 5, 6, 7]) box.put(n)
    box.owner(WIDE, cursor)
    expect(box.numbers()).toEqual([4, 5, 6, 7])
  })

  it('reconnecting owner: with a cursor above all sequence numbers, gets everything, even in the same incarnation', () => {
    const store = new MemoryEnvelopeStore()
    const lives = () => new MailboxMachine<number>(store, DEFAULT_MAILBOX_CONFIG, 7)
    const first = lives()
    first.receive({ kind: 'puts', puts: [putOf(1), putOf(2)] }, START_MS)
    const cursor = first.page(undefined, 2, START_MS)?.cursor
    first.receive({ kind: 'ack', ids: [idOf(1), idOf(2)] }, START_MS)
    const second = lives()
    second.receive({ kind: 'puts', puts: [putOf(3)] }, START_MS)
    expect(second.page(cursor, 2, START_MS)?.envelopes.length).toBe(1)
  })
})

describe('sleeping mailbox', () => {
  it('sleeping mailbox: the window continues as before, and new envelopes are pushed', () => {
    const box = new Box()
    box.owner({ envelopes: 3, bytes: 1 << 20 })
    for (const n of [1, 2]) box.put(n)
    box.sleeps()
    for (const n of [3, 4]) box.put(n)
    expect(box.numbers()).toEqual([1, 2, 3])
    box.sleeps()
    box.ack(1)
    expect(box.numbers()).toEqual([4])
  })

  it('sleeping mailbox: skips nothing after all envelopes were acknowledged and sequence numbers began again', () => {
    const box = new Box()
    box.owner()
    for (const n of [1, 2, 3]) box.put(n)
    box.ack(1, 2, 3)
    box.sleeps()
    for (const n of [4, 5]) box.put(n)
    box.sleeps()
    box.put(6)
    expect(box.numbers()).toEqual([1, 2, 3, 4, 5, 6])
  })

  it('sleeping mailbox: skips nothing if an envelope arrives before the socket is restored', () => {
    const box = new Box()
    box.owner()
    for (const n of [1, 2, 3]) box.put(n)
    box.ack(1, 2, 3)
    const { state } = box
    box.state = undefined
    box.sleeps()
    box.put(4)
    box.tell({ kind: 'resumed', state: state as Uint8Array })
    expect(box.numbers()).toEqual([1, 2, 3, 4])
  })

  it('sleeping mailbox: stores little with the socket, and sends everything again if that is invalid', () => {
    const box = new Box()
    box.owner()
    box.put(1)
    expect(box.numbers()).toEqual([1])
    expect(box.state?.length).toBeLessThan(100)
    for (const state of [new Uint8Array(0), new Uint8Array(36).fill(0xff)]) {
      box.state = state
      box.sleeps()
      expect(box.numbers()).toEqual([1])
    }
  })
})

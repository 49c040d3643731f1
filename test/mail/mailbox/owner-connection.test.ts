// Tests what the owner's socket receives and when, including after reconnects and hibernation.

import { describe, expect, it } from 'vitest'
import { MailboxMachine } from '../../../protocol/mail/mailbox/machine.ts'
import {
  DEFAULT_MAILBOX_CONFIG,
  idOf,
  KIB,
  NO_RATE_LIMITS,
  putOf,
  START_MS,
  TestMailbox,
  WIDE,
} from './mailbox.ts'
import { MemoryEnvelopeStore } from './memory-store.ts'

describe("the owner's socket", () => {
  it('receives the stored envelopes first, then new ones', () => {
    const box = new TestMailbox()
    box.put(1)
    box.owner()
    box.put(2, { bytes: 64 * KIB })
    const pushed = box.takePushed()
    expect(pushed.map(({ stored }) => stored.envelope.length)).toEqual([4 * KIB, 64 * KIB])
    expect(box.store.calls.envelope).toBe(1) // a new envelope is not read from the store
  })

  it('receives only as many envelopes as its window allows, and more after it acknowledges some', () => {
    const box = new TestMailbox()
    box.owner({ envelopes: 2, bytes: 1 << 20 })

    for (const n of [1, 2, 3, 4, 5]) {
      box.put(n)
    }

    expect(box.numbers()).toEqual([1, 2])
    box.ack(2)
    expect(box.numbers()).toEqual([3])
    box.ack(1, 3)
    expect(box.numbers()).toEqual([4, 5])
    expect(box.stored()).toEqual([4, 5])
  })

  it('respects the byte window, and receives an oversized envelope on its own', () => {
    const box = new TestMailbox()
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

  it('receives nothing if its window size is zero, although the owner can still read pages', () => {
    const box = new TestMailbox()
    box.owner({ envelopes: 0, bytes: 0 })
    box.put(1)
    expect(box.numbers()).toEqual([])
    expect(box.machine.page(undefined, 1, box.nowMs)?.envelopes.length).toBe(1)
  })

  it('cannot request more than the maximum window', () => {
    const box = new TestMailbox(NO_RATE_LIMITS)
    for (let n = 1; n <= 1_100; n++) {
      box.put(n)
    }

    box.owner({ envelopes: 2 ** 32 - 1, bytes: 2 ** 32 - 1 })
    expect(box.numbers().length).toBe(1_024)
  })

  it('receives nothing twice, even after acknowledging unknown ids', () => {
    const box = new TestMailbox()
    box.put(1)
    box.owner()
    box.put(2)
    box.ack(77, 1, 1, 78)
    box.ack(1)
    box.dispatch({ kind: 'wake' })
    expect(box.numbers()).toEqual([1, 2])
    expect(box.taken).toBe(1)
  })

  it('receives nothing after disconnecting', () => {
    const box = new TestMailbox()
    box.owner()
    box.ownerLost()
    box.put(1)
    expect(box.numbers()).toEqual([])
  })
})

describe('an owner that reconnects', () => {
  it('resumes after its cursor', () => {
    const box = new TestMailbox()
    for (const n of [1, 2, 3]) {
      box.put(n)
    }

    box.owner({ envelopes: 2, bytes: 1 << 20 })
    const cursor = box.takePushed().at(-1)?.cursor
    box.ownerLost()
    box.owner({ envelopes: 2, bytes: 1 << 20 }, cursor)
    expect(box.numbers()).toEqual([])
    box.ack(1)
    expect(box.numbers()).toEqual([3])
  })

  it('resumes after the cursor of an HTTP page', () => {
    const box = new TestMailbox()
    for (const n of [1, 2, 3]) {
      box.put(n)
    }

    const page = box.machine.page(undefined, 2, box.nowMs)
    box.owner(WIDE, page?.cursor)
    expect(box.numbers()).toEqual([3])
  })

  it.each([
    ['no cursor', () => undefined],
    ['a malformed cursor', () => new Uint8Array(34).fill(0xff)],
    ['a cursor of the wrong length', () => new Uint8Array(33)],
  ])('receives all mail again if it presents %s', (_, cursor) => {
    const box = new TestMailbox()
    for (const n of [1, 2]) {
      box.put(n)
    }

    box.owner()
    box.takePushed()
    box.owner(WIDE, cursor())
    expect(box.numbers()).toEqual([1, 2])
  })

  it('receives everything if its cursor predates a restart that reused sequence numbers', () => {
    const box = new TestMailbox()
    for (const n of [1, 2, 3]) {
      box.put(n)
    }

    box.owner()
    const cursor = box.takePushed().at(-1)?.cursor
    box.ack(1, 2, 3)
    box.restart()

    for (const n of [4, 5, 6, 7]) {
      box.put(n)
    }

    box.owner(WIDE, cursor)
    expect(box.numbers()).toEqual([4, 5, 6, 7])
  })

  it('receives everything if its cursor is ahead of all sequence numbers', () => {
    const store = new MemoryEnvelopeStore()
    const lives = () => new MailboxMachine(store, DEFAULT_MAILBOX_CONFIG, 7)
    const first = lives()

    for (const n of [1, 2]) {
      first.receive({ kind: 'put', put: putOf(n) }, START_MS)
    }

    const cursor = first.page(undefined, 2, START_MS)?.cursor
    first.receive({ kind: 'ack', ids: [idOf(1), idOf(2)] }, START_MS)
    const second = lives()
    second.receive({ kind: 'put', put: putOf(3) }, START_MS)
    expect(second.page(cursor, 2, START_MS)?.envelopes.length).toBe(1)
  })
})

describe('a hibernating mailbox', () => {
  it('remembers how full the receive window is, and continues to push new envelopes', () => {
    const box = new TestMailbox()
    box.owner({ envelopes: 3, bytes: 1 << 20 })

    for (const n of [1, 2]) {
      box.put(n)
    }

    box.hibernate()

    for (const n of [3, 4]) {
      box.put(n)
    }

    expect(box.numbers()).toEqual([1, 2, 3])
    box.hibernate()
    box.ack(1)
    expect(box.numbers()).toEqual([4])
  })

  it('skips no envelopes when sequence numbers are reused', () => {
    const box = new TestMailbox()
    box.owner()

    for (const n of [1, 2, 3]) {
      box.put(n)
    }

    box.ack(1, 2, 3)
    box.hibernate()

    for (const n of [4, 5]) {
      box.put(n)
    }

    box.hibernate()
    box.put(6)
    expect(box.numbers()).toEqual([1, 2, 3, 4, 5, 6])
  })

  it('skips no envelopes if one arrives before the socket is restored', () => {
    const box = new TestMailbox()
    box.owner()

    for (const n of [1, 2, 3]) {
      box.put(n)
    }

    box.ack(1, 2, 3)
    const { state } = box
    box.state = undefined
    box.hibernate()
    box.put(4)
    box.dispatch({ kind: 'ownerRestored', state: state as Uint8Array })
    expect(box.numbers()).toEqual([1, 2, 3, 4])
  })

  it('saves only a small state with the socket, and resends everything if that state is invalid', () => {
    const box = new TestMailbox()
    box.owner()
    box.put(1)
    expect(box.numbers()).toEqual([1])
    expect(box.state?.length).toBeLessThan(100)

    for (const state of [new Uint8Array(0), new Uint8Array(36).fill(0xff)]) {
      box.state = state
      box.hibernate()
      expect(box.numbers()).toEqual([1])
    }
  })
})

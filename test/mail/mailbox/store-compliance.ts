// The compliance suite for a mailbox's stores, run against memory in Node and against SQLite in a
// Durable Object. Each test gets new stores.

import { describe, expect, it } from 'vitest'
import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import type { Metrics } from '../../../protocol/core/edge/metrics.ts'
import type { OwnerStore } from '../../../protocol/mail/mailbox/owner-store.ts'
import type { EnvelopeStore, StoredEnvelope } from '../../../protocol/mail/mailbox/types.ts'

export interface Stores {
  readonly envelopes: EnvelopeStore
  readonly owner: OwnerStore
  /** Returns stores over the same data, as after a restart. */
  again(): Stores
}

export type InStores = (test: (stores: Stores) => void) => void | Promise<void>

const KIB = 1024
export const DRAW = { source: 7, challenge: undefined }

/** Returns pseudo-random bytes, so that reading from the wrong offset is detected. */
export function noise(seed: number, length: number): Uint8Array {
  const bytes = new Uint8Array(length)
  let state = (seed + 1) * 0x9e37_79b1

  for (let i = 0; i < length; i++) {
    state = Math.imul(state ^ (state >>> 15), 0x85eb_ca6b) + i
    bytes[i] = state >>> 24
  }

  return bytes
}

export function storedEnvelopeOf(
  seq: number,
  fields: Partial<StoredEnvelope> = {},
): StoredEnvelope {
  const envelope = fields.envelope ?? noise(seq, 4 * KIB)
  return {
    seq,
    id: noise(seq + 1_000_000, 16),
    priority: 'normal',
    sender: 'contact',
    bytes: envelope.length,
    storedAtMs: 490_000,
    expiresAtMs: 1_764_000_000_000 + seq,
    ...fields,
    envelope,
  }
}

export function insertAll(store: EnvelopeStore, envelopes: readonly StoredEnvelope[]): void {
  for (const envelope of envelopes) {
    store.insert(envelope)
  }
}

const headOf = ({ envelope: _, ...head }: StoredEnvelope) => head
const headsIn = ({ envelopes }: Stores) => [...envelopes.load()]
const prekeysOf = (from: number, count: number) =>
  Array.from({ length: count }, (_, at) => noise(from + at, 1_300))

type Tests = Readonly<Record<string, (stores: Stores) => void>>

const ENVELOPE_TESTS: Tests = {
  'starts empty': (stores) => {
    expect(headsIn(stores)).toEqual([])
    expect(stores.envelopes.envelope(headOf(storedEnvelopeOf(1)))).toBeUndefined()
  },

  'returns every field, also after a restart': (stores) => {
    const envelopes = [
      storedEnvelopeOf(1, { priority: 'critical', sender: 'stranger', storedAtMs: 0 }),
      storedEnvelopeOf(2, { priority: 'high', expiresAtMs: 0 }),
      storedEnvelopeOf(3, { priority: 'normal', expiresAtMs: 2 ** 52 }),
      storedEnvelopeOf(2 ** 48 - 1, { priority: 'low', id: new Uint8Array(16) }),
    ]

    insertAll(stores.envelopes, envelopes)

    for (const each of [stores, stores.again()]) {
      expect(headsIn(each)).toEqual(envelopes.map(headOf))
    }
  },

  'lists heads by seq, regardless of insertion order': (stores) => {
    insertAll(stores.envelopes, [storedEnvelopeOf(7), storedEnvelopeOf(3)])
    insertAll(stores.envelopes, [storedEnvelopeOf(100), storedEnvelopeOf(5), storedEnvelopeOf(20)])

    for (const each of [stores, stores.again()]) {
      expect(headsIn(each).map(({ seq }) => seq)).toEqual([3, 5, 7, 20, 100])
    }
  },

  'returns envelopes of up to 256 KiB unchanged': (stores) => {
    const sizes = [1, 4 * KIB, 16 * KIB, 64 * KIB, 256 * KIB]
    const envelopes = sizes.map((size, at) =>
      storedEnvelopeOf(at + 1, { envelope: noise(at, size) }),
    )
    insertAll(stores.envelopes, envelopes)

    for (const each of [stores, stores.again()]) {
      for (const item of envelopes) {
        const kept = each.envelopes.envelope(headOf(item)) ?? new Uint8Array()
        // toEqual would take a second here
        expect(equalBytes(kept, item.envelope), `${item.bytes} bytes`).toBe(true)
      }
    }
  },

  'stores more data in total than fits in one database value': (stores) => {
    const envelopes = Array.from({ length: 20 }, (_, at) =>
      storedEnvelopeOf(at + 1, { envelope: noise(at, 256 * KIB) }),
    )
    insertAll(stores.envelopes, envelopes)
    expect(headsIn(stores)).toEqual(envelopes.map(headOf))

    for (const item of envelopes) {
      const kept = stores.envelopes.envelope(headOf(item)) ?? new Uint8Array()
      expect(equalBytes(kept, item.envelope), `envelope ${item.seq}`).toBe(true)
    }
  },

  'copies an envelope, so that the caller can reuse its buffer': (stores) => {
    const message = noise(9, 4 * KIB + 60)
    const item = storedEnvelopeOf(1, {
      envelope: message.subarray(60),
      id: message.subarray(0, 16),
    })
    const [id, envelope] = [item.id.slice(), item.envelope.slice()]
    insertAll(stores.envelopes, [item])
    message.fill(0)
    expect(headsIn(stores).map((head) => head.id)).toEqual([id])
    expect(stores.envelopes.envelope({ ...headOf(item), id })).toEqual(envelope)
  },

  'permanently removes exactly the given envelopes': (stores) => {
    const envelopes = [1, 2, 3, 4, 5].map((seq) => storedEnvelopeOf(seq))
    insertAll(stores.envelopes, envelopes)

    const gone = [envelopes[3], envelopes[0]].filter((item) => item !== undefined).map(headOf)
    stores.envelopes.remove(gone, {})

    for (const each of [stores, stores.again()]) {
      expect(headsIn(each).map(({ seq }) => seq)).toEqual([2, 3, 5])
      expect(each.envelopes.envelope(headOf(storedEnvelopeOf(1)))).toBeUndefined()
      expect(each.envelopes.envelope(headOf(storedEnvelopeOf(2)))).toEqual(
        storedEnvelopeOf(2).envelope,
      )
    }
  },

  'removes a thousand envelopes at once, and ignores those that do not exist': (stores) => {
    const envelopes = Array.from({ length: 1_024 }, (_, at) =>
      storedEnvelopeOf(at + 1, { envelope: noise(at, 16) }),
    )
    insertAll(stores.envelopes, envelopes)
    stores.envelopes.remove([...envelopes.map(headOf), headOf(storedEnvelopeOf(5_000))], {})
    stores.envelopes.remove(envelopes.map(headOf), {})
    stores.envelopes.remove([], {})

    expect(headsIn(stores.again())).toEqual([])
  },

  'returns the counters saved with the latest removal, also after a restart': (stores) => {
    const counted = (known: number): Metrics => ({ known })
    expect(stores.envelopes.counts()).toBeUndefined()
    insertAll(stores.envelopes, [
      storedEnvelopeOf(1),
      storedEnvelopeOf(2),
      storedEnvelopeOf(3),
      storedEnvelopeOf(4),
    ])

    stores.envelopes.remove([], counted(9))

    for (const each of [stores, stores.again()]) {
      expect(each.envelopes.counts()).toBeUndefined()
    }

    stores.envelopes.remove([headOf(storedEnvelopeOf(2))], counted(1))
    stores.envelopes.remove([headOf(storedEnvelopeOf(1)), headOf(storedEnvelopeOf(4))], counted(2))

    for (const each of [stores, stores.again()]) {
      expect(each.envelopes.counts()).toEqual(counted(2))
      expect(headsIn(each).map(({ seq }) => seq)).toEqual([3])
    }

    // Rows that were freed by deleted envelopes are reused, even after a restart. The counters are
    // preserved.
    const next = stores.again()
    insertAll(next.envelopes, [storedEnvelopeOf(5), storedEnvelopeOf(6), storedEnvelopeOf(7)])
    next.envelopes.remove([headOf(storedEnvelopeOf(3))], counted(3))
    insertAll(next.envelopes, [storedEnvelopeOf(8)])

    for (const each of [next, stores.again()]) {
      expect(each.envelopes.counts()).toEqual(counted(3))
      expect(headsIn(each)).toEqual([5, 6, 7, 8].map((seq) => headOf(storedEnvelopeOf(seq))))

      for (const seq of [5, 6, 7, 8]) {
        expect(
          equalBytes(
            each.envelopes.envelope(headOf(storedEnvelopeOf(seq))) ?? new Uint8Array(),
            storedEnvelopeOf(seq).envelope,
          ),
        ).toBe(true)
      }
    }
  },

  'accepts an id and a seq again after they were removed': (stores) => {
    insertAll(stores.envelopes, [storedEnvelopeOf(1)])
    stores.envelopes.remove([headOf(storedEnvelopeOf(1))], {})
    insertAll(stores.envelopes, [storedEnvelopeOf(1, { priority: 'low' })])
    expect(headsIn(stores).map(({ priority }) => priority)).toEqual(['low'])
  },
}

const OWNER_TESTS: Tests = {
  'has no rules or prekeys before it is opened, and reading does not open it': (stores) => {
    const { owner } = stores
    expect(owner.opened).toBe(false)
    expect(owner.access()).toEqual({ keys: [], strangers: true })
    expect(owner.newestHead()).toBeUndefined()
    expect(owner.drawOneTime(DRAW)).toBeUndefined()
    expect(owner.oneTimeLeft).toBe(0)
    expect(owner.opened || stores.again().owner.opened).toBe(false)
  },

  'stays open, and preserves its access rules when it is opened a second time': (stores) => {
    stores.owner.open()
    stores.owner.setAccess({ keys: [noise(1, 32)], strangers: false })
    stores.owner.open()

    for (const { owner } of [stores, stores.again()]) {
      expect(owner.opened).toBe(true)
      expect(owner.access()).toEqual({ keys: [noise(1, 32)], strangers: false })
    }
  },

  'stores the latest access rules, with the keys in order': (stores) => {
    stores.owner.open()

    const four = [9, 3, 7, 1].map((seed) => noise(seed, 32))
    for (const rules of [
      { keys: four, strangers: true },
      { keys: four.slice(2), strangers: false },
      { keys: [], strangers: true },
    ]) {
      stores.owner.setAccess(rules)
      for (const { owner } of [stores, stores.again()]) {
        expect(owner.access()).toEqual(rules)
      }
    }
  },

  'hands out each one-time prekey once, the oldest first, with its head': (stores) => {
    const { owner } = stores
    owner.open()
    owner.publish(noise(1, 6_000), prekeysOf(0, 3), true)
    expect(owner.newestHead()).toEqual(noise(1, 6_000))

    for (let left = 3; left > 0; left--) {
      const { owner } = stores.again() // a prekey must not be handed out again after a restart
      expect(owner.oneTimeLeft).toBe(left)
      expect(owner.drawOneTime(DRAW)).toEqual({
        head: noise(1, 6_000),
        oneTime: noise(3 - left, 1_300),
      })
    }

    expect(stores.again().owner.drawOneTime(DRAW)).toBeUndefined()
    expect(stores.again().owner.oneTimeLeft).toBe(0)
    expect(stores.again().owner.newestHead()).toEqual(noise(1, 6_000))
  },

  'pairs leftover prekeys of the previous publication with the signed head of that publication': (
    stores,
  ) => {
    const { owner } = stores
    owner.open()
    owner.publish(noise(1, 600), prekeysOf(0, 2), true)
    owner.drawOneTime(DRAW)
    owner.publish(noise(2, 700), prekeysOf(2, 2), true)
    expect(owner.oneTimeLeft).toBe(3)
    expect(owner.newestHead()).toEqual(noise(2, 700))
    expect(owner.drawOneTime(DRAW)).toEqual({ head: noise(1, 600), oneTime: noise(1, 1_300) })
    expect(stores.again().owner.drawOneTime(DRAW)).toEqual({
      head: noise(2, 700),
      oneTime: noise(2, 1_300),
    })
    expect(owner.oneTimeLeft).toBe(1)
  },

  'retains only the last two publications': (stores) => {
    const { owner } = stores
    owner.open()
    owner.publish(noise(1, 600), prekeysOf(0, 4), true)
    owner.publish(noise(2, 600), prekeysOf(4, 1), true)
    owner.publish(noise(3, 600), prekeysOf(5, 2), true)
    expect(stores.again().owner.oneTimeLeft).toBe(3)

    const heads = [1, 2, 3].map(() => owner.drawOneTime(DRAW)?.head)
    expect(heads).toEqual([noise(2, 600), noise(3, 600), noise(3, 600)])
    expect(owner.drawOneTime(DRAW)).toBeUndefined()
  },

  'can replace all earlier publications': (stores) => {
    const { owner } = stores
    owner.open()
    owner.publish(noise(1, 600), prekeysOf(0, 2), true)
    owner.publish(noise(2, 600), prekeysOf(2, 1), false)
    expect(stores.again().owner.oneTimeLeft).toBe(1)
    expect(owner.drawOneTime(DRAW)).toEqual({ head: noise(2, 600), oneTime: noise(2, 1_300) })
  },

  'remembers the requests that received a prekey until the next publication': (stores) => {
    const { owner } = stores
    owner.open()
    owner.publish(noise(1, 600), prekeysOf(0, 1), true)
    owner.drawOneTime(DRAW)
    owner.drawOneTime(DRAW)
    expect(stores.again().owner.draws()).toEqual([DRAW])
    owner.publish(noise(2, 600), prekeysOf(1, 1), true)
    expect(stores.again().owner.draws()).toEqual([])
  },
}

/** Envelopes that a store must refuse once it has envelope 1. */
const REFUSED: Readonly<Record<string, StoredEnvelope>> = {
  'an id that is already stored': storedEnvelopeOf(2, { id: storedEnvelopeOf(1).id }),
  'a seq that is already stored': storedEnvelopeOf(1, { id: storedEnvelopeOf(2).id }),
}

function expectNothingStored(refused: StoredEnvelope, stores: Stores): void {
  insertAll(stores.envelopes, [storedEnvelopeOf(1)])
  expect(() => stores.envelopes.insert(refused)).toThrow()

  for (const each of [stores, stores.again()]) {
    expect(headsIn(each)).toEqual([headOf(storedEnvelopeOf(1))])
  }

  expect(stores.envelopes.envelope(headOf(storedEnvelopeOf(1)))).toEqual(
    storedEnvelopeOf(1).envelope,
  )
  insertAll(stores.envelopes, [storedEnvelopeOf(2)])
  expect(headsIn(stores).length).toBe(2)
}

/**
 * Set `guardsIds` to false for a store that does not enforce unique ids. The mailbox machine
 * already enforces them, and a second index would cost one more row write per envelope.
 */
export function storeCompliance(name: string, inStores: InStores, { guardsIds = true } = {}): void {
  describe(`mailbox store, ${name}: envelopes`, () => {
    for (const [what, test] of Object.entries(ENVELOPE_TESTS)) {
      it(what, () => inStores(test))
    }

    for (const [what, envelopes] of Object.entries(REFUSED)) {
      if (what.startsWith('an id') && !guardsIds) {
        continue
      }

      it(`refuses ${what}, and stores nothing from that insert`, () =>
        inStores((stores) => expectNothingStored(envelopes, stores)))
    }
  })

  describe(`mailbox store, ${name}: access rules and prekeys`, () => {
    for (const [what, test] of Object.entries(OWNER_TESTS)) {
      it(what, () => inStores(test))
    }
  })
}

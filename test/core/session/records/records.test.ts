// Tests that each record decrypts exactly once, and only on its own channel and link, and that keys
// ratchet forward and old ones are erased.

import fc from 'fast-check'
import { beforeAll, describe, expect, it } from 'vitest'
import { type Backend, SIZES, type Suite } from '../../../../protocol/core/crypto/suite.ts'
import {
  EPOCHS_BEHIND_MAX,
  EpochKeys,
  STEPS_AHEAD_MAX,
} from '../../../../protocol/core/session/records/epoch.ts'
import {
  HEADER_BYTES,
  OVERHEAD_BYTES,
  RECORD_FRONT_BYTES,
} from '../../../../protocol/core/session/records/layout.ts'
import { OLD_EPOCH_MS } from '../../../../protocol/core/session/records/receiver.ts'
import { RecordLayer } from '../../../../protocol/core/session/records/record-layer.ts'
import { ReplayWindow, WINDOW } from '../../../../protocol/core/session/records/replay-window.ts'
import { STEP_MS, STEP_RECORDS } from '../../../../protocol/core/session/records/sender.ts'
import { cases } from '../../../support/cases.ts'
import { BACKENDS, suiteOf } from '../../crypto/suites.ts'
import { flipped } from '../handshake/peer-pair.ts'
import { advanceTime, BULK, CONTROL, ends, GOSSIP } from './record-pair.ts'

const suites = {} as Record<Backend, Suite>
let suite: Suite
beforeAll(async () => {
  for (const backend of BACKENDS) {
    suites[backend] = await suiteOf(backend)
  }

  suite = suites.pure
})

const epochOf = (record: Uint8Array) => record[1]

describe.each(BACKENDS.flatMap((one) => BACKENDS.map((other) => [one, other] as const)))(
  '%s to %s',
  (one, other) => {
    it('a record decrypts in both directions and on every channel, before and after a ratchet step', async () => {
      const { alice, bob } = ends(suites[one], suites[other])
      for (let minute = 0; minute < 3; minute++) {
        for (const channel of [CONTROL, BULK, GOSSIP]) {
          expect(await bob.open(await alice.seal('to bob', channel), channel)).toBe('to bob')
          expect(await alice.open(await bob.seal('', channel), channel)).toBe('')
        }

        advanceTime(STEP_MS, alice, bob)
      }
    })
  },
)

describe('a record', () => {
  it('is longer than its content by an eight-byte header and an authentication tag', async () => {
    const record = await ends(suite).alice.seal(new Uint8Array(100))
    expect(record.length).toBe(100 + OVERHEAD_BYTES)
    expect(record.byteOffset).toBe(RECORD_FRONT_BYTES)
    expect([...record.subarray(0, HEADER_BYTES)]).toEqual([1, 0, 0, 0, 0, 0, 0, 0])
  })

  it('decrypts only on its own channel, at the other end of its link', async () => {
    const { alice, bob } = ends(suite)
    const record = await alice.seal('hello')
    expect(await bob.open(record, BULK)).toBe('unopened')
    expect(await bob.open(record, { ...CONTROL, path: 2 })).toBe('unopened')
    expect(await alice.open(record)).toBe('unopened')
    const zeros = new Uint8Array(SIZES.hash)
    expect(await bob.open(record.slice().fill(0, HEADER_BYTES))).toBe('unopened')
    expect(await new EpochKeys(zeros, 0, 0).channel(suite, 0)).toBeDefined()
    expect(await bob.open(record)).toBe('hello')
  })

  it('fails to decrypt if any bit is flipped', async () => {
    for (const channel of [CONTROL, GOSSIP]) {
      const { alice, bob } = ends(suite)
      const record = await alice.seal('a few words', channel)
      for (let bit = 0; bit < record.length * 8; bit++) {
        expect(['malformed', 'out-of-order', 'epoch', 'unopened']).toContain(
          await bob.open(flipped(record, bit), channel),
        )
      }

      expect(await bob.open(record, channel)).toBe('a few words')
    }
  })

  it('has a unique nonce, so equal contents produce different ciphertexts', async () => {
    const { alice } = ends(suite)
    const zeros = new Uint8Array(64)
    const seen = new Set<string>()

    for (const channel of [CONTROL, CONTROL, BULK, GOSSIP, GOSSIP]) {
      seen.add(String((await alice.seal(zeros, channel)).subarray(HEADER_BYTES, HEADER_BYTES + 64)))
    }

    expect(seen.size).toBe(5)
  })

  it('fails to decrypt if it is truncated or extended', async () => {
    const { alice, bob } = ends(suite)
    const record = await alice.seal('words')
    for (let length = 0; length < record.length; length++) {
      expect(['malformed', 'unopened']).toContain(await bob.open(record.subarray(0, length)))
    }

    expect(await bob.open(Uint8Array.of(...record, 0))).toBe('unopened')
  })

  it('of random bytes is dropped without an exception', async () => {
    const { alice, bob } = ends(suite)
    const heads = fc.uint8Array({ minLength: 8, maxLength: 60 }).map((bytes) => {
      bytes[0] = 1 + ((bytes[0] ?? 0) & 3)
      bytes.fill(0, 2, 7)
      return bytes
    })

    await fc.assert(
      fc.asyncProperty(fc.oneof(fc.uint8Array({ maxLength: 100 }), heads), async (bytes) => {
        for (const channel of [CONTROL, GOSSIP]) {
          expect((await bob.layer.open(channel, bytes, 0)).kind).toBe('drop')
        }
      }),
      { numRuns: cases(300) },
    )

    expect(await bob.open(await alice.seal('still here'))).toBe('still here')
  })

  it('is processed in call order, even if the caller does not await each call', async () => {
    const { alice, bob } = ends(suites.native)
    const records = await Promise.all(Array.from({ length: 50 }, (_, i) => alice.seal(`${i}`)))
    const heard = await Promise.all(records.map((record) => bob.open(record)))
    expect(heard).toEqual(Array.from({ length: 50 }, (_, i) => `${i}`))
  })
})

describe('an ordered channel', () => {
  it('accepts only the next record', async () => {
    const { alice, bob } = ends(suite)
    const [first, second, third] = [
      await alice.seal('1'),
      await alice.seal('2'),
      await alice.seal('3'),
    ]

    expect(await bob.open(second)).toBe('out-of-order')
    expect(await bob.open(first)).toBe('1')
    expect(await bob.open(first)).toBe('out-of-order')
    expect(await bob.open(third)).toBe('out-of-order')
    expect(await bob.open(second)).toBe('2')
    expect(await bob.open(third)).toBe('3')
  })
})

describe('an unordered channel', () => {
  it('accepts each record once, in any order', async () => {
    const { alice, bob } = ends(suite)
    const records = await Promise.all([0, 1, 2, 3].map((i) => alice.seal(`${i}`, GOSSIP)))

    for (const i of [2, 0, 3, 1]) {
      expect(await bob.open(records[i] as Uint8Array, GOSSIP)).toBe(`${i}`)
    }

    for (const record of records) {
      expect(await bob.open(record, GOSSIP)).toBe('replayed')
    }
  })

  it('drops records that are older than the replay window, and does not advance the window for a forged record', async () => {
    const { alice, bob } = ends(suite)
    const old = await alice.seal('old', GOSSIP)
    const edge = await alice.seal('edge', GOSSIP)

    // the flipped bit raises the sequence number into the thousands
    const far = flipped(await alice.seal('x', GOSSIP), 8 * 6 + 4)
    expect(await bob.open(far, GOSSIP)).toBe('unopened')

    for (let i = 3; i < WINDOW; i++) {
      await alice.seal('', GOSSIP)
    }

    expect(await bob.open(await alice.seal('new', GOSSIP), GOSSIP)).toBe('new')
    expect(await bob.open(old, GOSSIP)).toBe('replayed')
    expect(await bob.open(edge, GOSSIP)).toBe('edge')
  })

  it('has a replay window that agrees with a complete list of the received sequence numbers', () => {
    fc.assert(
      fc.property(
        fc.array(fc.oneof(fc.nat({ max: 3_000 }), fc.nat({ max: 2 ** 40 }))),
        (sequences) => {
          const window = new ReplayWindow()
          const had = new Set<number>()

          for (const sequence of sequences) {
            const highest = Math.max(-1, ...had)
            const fresh = !had.has(sequence) && sequence > highest - WINDOW
            expect(window.markSeen(sequence)).toBe(fresh)

            if (fresh) {
              had.add(sequence)
            }
          }
        },
      ),
      { numRuns: cases(500) },
    )
  })
})

describe('key ratchet steps', () => {
  it('a step happens after STEP_RECORDS records across all channels', async () => {
    const { alice, bob } = ends(suite)
    const channels = [CONTROL, GOSSIP]

    for (let i = 0; i < STEP_RECORDS; i++) {
      const record = await alice.seal('', channels[i % 2])
      if (i % 4_000 < 2 || i >= STEP_RECORDS - 2) {
        expect(epochOf(record)).toBe(0)
      }

      if (channels[i % 2] === CONTROL) {
        await bob.open(record)
      }
    }

    const record = await alice.seal('next')
    expect(epochOf(record)).toBe(1)
    expect(await bob.open(record)).toBe('next')
  }, 60_000)

  it('a step happens after a minute of use, but an idle hour causes only one step', async () => {
    const { alice, bob } = ends(suite)
    advanceTime(3_600_000, alice, bob)
    expect(epochOf(await alice.seal('', GOSSIP))).toBe(0)
    advanceTime(STEP_MS - 1, alice, bob)
    expect(epochOf(await alice.seal('', GOSSIP))).toBe(0)
    advanceTime(1, alice, bob)
    expect(epochOf(await alice.seal('', GOSSIP))).toBe(1)
    advanceTime(3_600_000, alice, bob)
    const record = await alice.seal('back', GOSSIP)
    expect(epochOf(record)).toBe(2)
    expect(await bob.open(record, GOSSIP)).toBe('back')
  })

  it('late records can be decrypted for thirty seconds after a step', async () => {
    const { alice, bob } = ends(suite)
    const [late, later] = [await alice.seal('late', GOSSIP), await alice.seal('later', GOSSIP)]
    advanceTime(STEP_MS, alice)
    expect(await bob.open(await alice.seal('stepped', GOSSIP), GOSSIP)).toBe('stepped')
    expect(bob.layer.wakeAtMs).toBe(OLD_EPOCH_MS)
    advanceTime(OLD_EPOCH_MS - 1, bob)
    expect(await bob.open(late, GOSSIP)).toBe('late')
    advanceTime(1, bob)
    expect(await bob.open(later, GOSSIP)).toBe('epoch')
    expect(bob.layer.wakeAtMs).toBeUndefined()
  })

  it('a receiver can skip ahead by up to STEPS_AHEAD_MAX steps, and still decrypts the records of the skipped steps', async () => {
    const { alice, bob } = ends(suite)
    const records: Uint8Array[] = []

    for (let step = 0; step <= STEPS_AHEAD_MAX + 1; step++) {
      records.push(await alice.seal(`${step}`, GOSSIP))
      advanceTime(STEP_MS, alice)
    }

    expect(await bob.open(records[STEPS_AHEAD_MAX + 1] as Uint8Array, GOSSIP)).toBe('epoch')
    expect(await bob.open(records[STEPS_AHEAD_MAX] as Uint8Array, GOSSIP)).toBe(
      `${STEPS_AHEAD_MAX}`,
    )

    for (let step = 0; step < STEPS_AHEAD_MAX; step++) {
      expect(await bob.open(records[step] as Uint8Array, GOSSIP)).toBe(`${step}`)
    }
  })

  it('the step number wraps around when it no longer fits into its four header bits', async () => {
    const { alice, bob } = ends(suite)
    for (let step = 0; step < 40; step++) {
      const record = await alice.seal(`${step}`)
      expect(epochOf(record)).toBe(step % 16)
      expect(await bob.open(record)).toBe(`${step}`)
      advanceTime(STEP_MS, alice)
    }

    expect(EPOCHS_BEHIND_MAX + 1 + STEPS_AHEAD_MAX).toBeLessThanOrEqual(16)
  })

  it('a record that fails to decrypt does not cause a step', async () => {
    const { alice, bob } = ends(suite)
    const record = await alice.seal('now')
    const ahead = record.slice()
    ahead[1] = 3
    expect(await bob.open(ahead)).toBe('unopened')
    expect(bob.layer.wakeAtMs).toBeUndefined()
    expect(await bob.open(record)).toBe('now')
  })
})

describe('closing and misuse', () => {
  it('a closed path encrypts and decrypts no further records', async () => {
    const { alice, bob } = ends(suite)
    const [record, other] = [await alice.seal('1'), await alice.seal('1', { ...CONTROL, path: 2 })]
    bob.layer.closePath(0)
    expect(await bob.open(record)).toBe('closed')
    await expect(bob.seal('x')).rejects.toThrow('closed')
    expect(await bob.open(other, { ...CONTROL, path: 2 })).toBe('1')
    bob.layer.close()
    expect(await bob.open(other, { ...CONTROL, path: 2 })).toBe('closed')
    await expect(bob.seal('x', { ...CONTROL, path: 2 })).rejects.toThrow('closed')
  })

  it('records pending at close() either fail or use the real keys, never erased ones', async () => {
    const { alice, bob } = ends(suites.native)
    const asked = [alice.seal('1'), alice.seal('2')]
    const refused = expect(Promise.all(asked)).rejects.toThrow('closed')
    alice.layer.close()
    await refused

    for (const outcome of await Promise.allSettled(asked)) {
      if (outcome.status === 'fulfilled') {
        expect(['1', '2']).toContain(await bob.open(outcome.value))
      }
    }
  })

  it('erased keys derive no further keys', async () => {
    const keys = new EpochKeys(new Uint8Array(32).fill(1), 0, 0)
    keys.erase()
    await expect(keys.channel(suite, 0)).rejects.toThrow('erased')
    await expect(keys.next(suite.hash)).rejects.toThrow('erased')
  })

  it('creating a second record layer from the same secrets throws, because it would reuse nonces', () => {
    const session = { send: new Uint8Array(32).fill(1), receive: new Uint8Array(32).fill(2) }
    new RecordLayer(suite, session).close()
    expect(session.send).toEqual(new Uint8Array(32))
    expect(() => new RecordLayer(suite, session)).toThrow('taken')
  })

  it('encryption throws if the path or index of a channel is out of range', async () => {
    const { alice } = ends(suite)
    expect(() => alice.seal('x', { path: 65_536, index: 0, ordered: true })).toThrow(RangeError)
    expect(() => alice.seal('x', { path: 0, index: -1, ordered: true })).toThrow(RangeError)
  })
})

// Tests the limits on what peers can make a client hold for calls.

import { expect, it } from 'vitest'
import {
  EARLY_AGE_MAX_MS,
  EARLY_BYTES_MAX,
  EARLY_BYTES_OF_PEER_MAX,
  EarlySignals,
} from '../../../protocol/features/media/signals.ts'

const everyone = () => true

it('releases early signals once, in order, and only before they expire', () => {
  const early = new EarlySignals()
  for (const [atMs, id] of ['bob', 'bob', 'eve', 'bob'].entries()) {
    early.hold({ id }, Uint8Array.of(atMs), atMs)
  }

  const released = early.release(({ id }) => id === 'bob', EARLY_AGE_MAX_MS)
  expect(released.map(({ bytes }) => bytes[0])).toEqual([1, 3])
  expect(early.release(everyone, EARLY_AGE_MAX_MS)).toMatchObject([{ from: { id: 'eve' } }])
})

it("drops a peer's early signals beyond its own limit, however small they are", () => {
  const early = new EarlySignals()
  expect(early.hold({ id: 'eve' }, new Uint8Array(EARLY_BYTES_OF_PEER_MAX + 1), 0)).toBe(1)

  for (let count = 0; count < 1_000; count++) {
    early.hold({ id: 'eve' }, new Uint8Array(), 0)
  }

  expect(early.hold({ id: 'bob' }, new Uint8Array(5_000), 0)).toBe(0)
  expect(early.release(({ id }) => id === 'eve', 0)).toHaveLength(256)
})

it('drops the oldest early signals when all peers together have sent too much', () => {
  const early = new EarlySignals()
  const bytes = new Uint8Array(EARLY_BYTES_MAX / 20)
  const peers = Array.from({ length: 22 }, (_, index) => ({ id: `${index}` }))

  expect(peers.map((peer) => early.hold(peer, bytes, 0)).slice(-3)).toEqual([0, 1, 1])
  expect(early.release(everyone, 0).map(({ from }) => from)).toEqual(peers.slice(2))
})

// Tests the rate limit on answering handshakes.

import { describe, expect, it } from 'vitest'
import { HandshakeLimit } from '../../../client/core/link/handshake-limit.ts'
import {
  HANDSHAKES_BURST,
  HANDSHAKES_OF_PEER_BURST,
} from '../../../protocol/core/session/key-exchange/limits.ts'

describe('the handshake rate limit', () => {
  it('does not let one peer use up the allowance of other peers', () => {
    const limit = new HandshakeLimit(() => 1_000)
    const answered = Array.from({ length: 1_000 }, () => limit.admits('mallory')).filter(Boolean)
    expect(answered.length).toBe(HANDSHAKES_OF_PEER_BURST)
    expect(limit.admits('alice')).toBe(true)
  })

  it('also applies to all peers together', () => {
    let nowMs = 1_000
    const limit = new HandshakeLimit(() => nowMs)
    const peers = Array.from({ length: 2_000 }, (_, i) => `peer ${i}`)
    expect(peers.filter((peer) => limit.admits(peer)).length).toBe(HANDSHAKES_BURST)
    nowMs += 1_000
    expect(limit.admits('peer 1999')).toBe(true)
  })
})

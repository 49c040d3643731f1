// Tests that mail overwrites each encapsulated secret once it has derived a session's or a turn's
// keys from it.

import { describe, expect, it } from 'vitest'
import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { INTRODUCTION_OFFSET } from '../../../protocol/mail/crypto/envelope.ts'
import { INTRODUCTION_PSK } from '../../../protocol/mail/crypto/labels.ts'
import { isErased, watchSecrets } from '../../core/crypto/erasure.ts'
import { suiteOf } from '../../core/crypto/suites.ts'
import { pairOf } from './correspondents.ts'

/**
 * Tracks only the secrets that a peer decapsulates, at both ends. The others are discarded unused,
 * such as those that validate a key.
 */
async function watched() {
  const { suite: base, remaining } = watchSecrets(await suiteOf('native'))
  const sent = new Map<string, Uint8Array>()
  const used: Uint8Array[] = []
  const kem: Suite['kem'] = {
    encapsulate: async (publicKey) => {
      const made = await base.kem.encapsulate(publicKey)
      if (made !== undefined) {
        sent.set(made.ciphertext.join(), made.sharedSecret)
      }

      return made
    },
    keyPair: async (seed) => {
      const pair = await base.kem.keyPair(seed)
      const decapsulate = async (ciphertext: Uint8Array) => {
        const secret = (await pair.decapsulate(ciphertext)) as Uint8Array
        used.push(secret, sent.get(ciphertext.join()) as Uint8Array)
        return secret
      }

      return { ...pair, decapsulate }
    },
  }

  return { ...(await pairOf({ ...base, kem })), used, remaining }
}

describe.each([true, false])('with a one-time prekey: %s', (oneTime) => {
  it('no shared secret remains after first messages and two ratchet turns', async () => {
    const { alice, bob, used, remaining } = await watched()
    expect(await bob.reads(await alice.writes(bob, 'first', { oneTime }))).toBe('first')
    expect(await bob.reads(await alice.writes(bob, 'unanswered'))).toBe('unanswered')
    expect(await alice.reads(await bob.writes(alice, 'turn 1'))).toBe('turn 1')
    expect(await bob.reads(await alice.writes(bob, 'turn 2'))).toBe('turn 2')

    // Both ends hold the secrets of two addresses, of the session and of two turns.
    expect(used.map(isErased)).toEqual(new Array(10).fill(true))
    expect(remaining('extracted', 'cipherKey')).toEqual([])
  })

  it("a first message's secrets are erased even if its introduction was tampered with", async () => {
    const { alice, bob, used } = await watched()
    const envelope = await alice.writes(bob, 'first', { oneTime })
    expect(
      await bob.reads(
        envelope.with(INTRODUCTION_OFFSET, ~(envelope[INTRODUCTION_OFFSET] as number)),
      ),
    ).toBe('(unopened)')
    expect(used.map(isErased)).toEqual(new Array(4).fill(true))
  })
})

it("the recipient erases the pre-shared key of a first message's introduction", async () => {
  const base = await suiteOf('native')
  const keys: Uint8Array[] = []
  const expand: Suite['hash']['expand'] = async (secret, info, length) => {
    const key = await base.hash.expand(secret, info, length)
    if (equalBytes(info, INTRODUCTION_PSK)) {
      keys.push(key)
    }

    return key
  }

  const { alice, bob } = await pairOf({ ...base, hash: { ...base.hash, expand } })
  const envelope = await alice.writes(bob, 'first')
  keys.length = 0 // The sender needs its key for as long as it repeats the introduction.

  expect(await bob.reads(envelope)).toBe('first')
  expect(keys.map(isErased)).toEqual([true])
})

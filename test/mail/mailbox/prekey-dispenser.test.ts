// Tests that a mailbox hands out each one-time prekey only once, fairly, and at a limited rate.

import { describe, expect, it } from 'vitest'
import {
  encodeSignedFields,
  HEAD_BYTES,
  type SplitPublication,
} from '../../../protocol/mail/crypto/prekey-publication.ts'
import {
  MAILBOX_DRAWS_PER_ADDRESS_MAX,
  MAILBOX_FREE_DRAWS,
} from '../../../protocol/mail/mailbox/limits.ts'
import { PrekeyDispenser } from '../../../protocol/mail/mailbox/owner-store.ts'
import { MemoryOwnerStore } from './memory-store.ts'

/**
 * Returns an unsigned publication, which is enough because the dispenser does not verify
 * signatures.
 */
function publicationOf(count: number, signedPrekey = 1): SplitPublication {
  const publicKey = new Uint8Array(1_216).fill(signedPrekey)
  const head = new Uint8Array(HEAD_BYTES)
  head.set(
    encodeSignedFields({ count, madeHour: 0, endHour: 1, publicKey, root: new Uint8Array(32) }),
  )

  return { head, oneTime: Array.from({ length: count }, (_, index) => Uint8Array.of(index)) }
}

function published(count: number) {
  const store = new MemoryOwnerStore()
  const dispenser = new PrekeyDispenser(store)
  dispenser.publish(publicationOf(count))
  let challenges = 0

  /**
   * Requests a prekey with a new proof of work and no IP address, so that only the rate limit
   * applies.
   */
  const draw = (nowMs: number) =>
    dispenser.draw({ source: undefined, challenge: `${challenges++}` }, nowMs)
  return { dispenser, store, draw }
}

describe('prekey dispenser', () => {
  it('has nothing to hand out before the first publication', () => {
    const dispenser = new PrekeyDispenser(new MemoryOwnerStore())
    expect(dispenser.draw({ source: 1, challenge: undefined }, 0)).toEqual({})
  })

  it('hands out each prekey once, even if the owner repeats its publication', () => {
    const { dispenser, draw } = published(3)
    const first = draw(0)
    dispenser.publish(publicationOf(3))
    const draws = [first, draw(0), draw(0), draw(0)]
    expect(draws.map(({ oneTime }) => oneTime?.[0])).toEqual([0, 1, 2, undefined])
  })

  it('retains the leftover one-time prekeys only if the signed prekey stays the same', () => {
    const { dispenser, store } = published(3)
    dispenser.publish(publicationOf(2))
    expect(store.oneTimeLeft).toBe(5)
    dispenser.publish(publicationOf(1, 2))
    expect(store.oneTimeLeft).toBe(1)
  })

  it('limits the prekeys per IP address, and requires a new proof of work once the free prekeys are used up', () => {
    const { dispenser, store } = published(64)
    for (let n = 0; n < 20; n++) {
      dispenser.draw({ source: 1, challenge: undefined }, 0)
    }

    expect(store.oneTimeLeft).toBe(64 - MAILBOX_DRAWS_PER_ADDRESS_MAX)

    for (let source = 2; source < 30; source++) {
      dispenser.draw({ source, challenge: undefined }, 0)
    }

    expect(store.oneTimeLeft).toBe(64 - MAILBOX_FREE_DRAWS)
    expect(dispenser.draw({ source: 30, challenge: 'a' }, 0).oneTime).toBeDefined()
    expect(dispenser.draw({ source: 31, challenge: 'a' }, 0).proofOfWorkNeeded).toBe(true)
  })

  it('returns only the signed prekey above its rate limit, which is a burst of 32 and then one request every ten seconds', () => {
    const { draw } = published(64)
    for (let n = 0; n < 32; n++) {
      expect(draw(1_000).oneTime).toBeDefined()
    }

    expect(draw(1_000)).toEqual({ head: publicationOf(64).head })
    expect(draw(10_999).oneTime).toBeUndefined()
    expect(draw(11_000).oneTime).toBeDefined()
    expect(draw(11_000).oneTime).toBeUndefined()
  })

  it('does not charge the rate limit when no prekey is left', () => {
    const { dispenser, draw } = published(0)
    for (let n = 0; n < 40; n++) {
      draw(0)
    }

    dispenser.publish(publicationOf(1))
    expect(draw(0).oneTime).toBeDefined()
  })
})

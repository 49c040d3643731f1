// Tests a link with real cryptography against floods from its relay, and against messages with a
// flipped bit.

import { afterEach, describe, expect, it } from 'vitest'
import { Initiator } from '../../../protocol/core/session/handshake/initiator.ts'
import {
  HELD_RECORDS_BYTES_MAX,
  HELD_RECORDS_MAX,
} from '../../../protocol/core/session/key-exchange/limits.ts'
import {
  expectUndisturbed,
  HONEST,
  identityOf,
  type Kind,
  LinkPair,
  type Packet,
  pureSuite,
} from './link-pair.ts'

const suite = await pureSuite()

let two: LinkPair
afterEach(() => two.close())

async function met(): Promise<LinkPair> {
  two = await LinkPair.of(suite)
  await two.meet()
  expect(await two.talk()).toBe(true)

  return two
}

describe('a flood', () => {
  it('of handshake initiations gets only the allowed number of responses, and the link stays up', async () => {
    await met()
    let left = 5
    two.b.admits = () => left-- > 0
    const place = (who: 0 | 1) => ({
      address: HONEST.addresses[who],
      session: new Uint8Array(16).fill(HONEST.lives[who]),
    })
    const answered = two.of('m2').length

    for (let i = 0; i < 20; i++) {
      const { m1 } = await Initiator.start(suite, {
        identity: await identityOf(suite, 9),
        peer: two.b.identity.id,
        binding: {
          kind: 'relay',
          network: 'n',
          room: 'r',
          initiator: place(0),
          responder: place(1),
        },
      })

      const [like] = two.of('m1')
      two.arrives({ ...(like as Packet), bytes: m1 })
      await two.settles()
    }

    expect(two.of('m2').length).toBe(answered + 5)
    expect(two.b.drops.filter((reason) => reason === 'rate-limited').length).toBe(15)
    expect(await two.talk()).toBe(true)
    expectUndisturbed(two.a, two.b)
  })

  it.each([
    ['many', 10, HELD_RECORDS_MAX],
    ['large', 60_000, Math.floor(HELD_RECORDS_BYTES_MAX / 60_000)],
  ])(
    'of %s records is buffered only up to a limit before the link has keys',
    async (_, bytes, most) => {
      two = await LinkPair.of(suite)
      const junk = new Uint8Array(bytes)
      two.interceptor = (carried) =>
        carried.kind === 'm2'
          ? [...Array.from({ length: 500 }, () => ({ ...carried, bytes: junk })), carried]
          : [carried]
      await two.meet()

      // The buffered junk records were dropped as soon as the keys were ready.
      expect(two.a.drops.filter((reason) => reason === 'stale').length).toBe(500 - most)
      expect(two.a.drops.length).toBe(500)
      expect(await two.talk()).toBe(true)
    },
  )

  it('of records is dropped if no handshake is running', async () => {
    two = await LinkPair.of(suite)
    two.room()
    const like = {
      from: two.a,
      to: two.b,
      path: 'relay',
      channel: 'control',
      kind: 'record',
    } as const

    for (let i = 0; i < 100; i++) {
      two.arrives({ ...like, bytes: new Uint8Array(100) })
    }

    expect(two.b.drops.length).toBe(100)
  })
})

describe('a flipped bit', () => {
  /**
   * Returns copies of a message that each have one flipped bit. The flipped bits cover every header
   * byte, evenly spaced positions in the body, and the end of the message.
   */
  function flipped(bytes: Uint8Array): Uint8Array[] {
    const step = Math.max(1, Math.floor(bytes.length / 24))
    const places = new Set([0, 1, 2, 3, 4, 5, 6, 7, 8, bytes.length - 17, bytes.length - 1])

    for (let at = 0; at < bytes.length; at += step) {
      places.add(at)
    }

    return [...places]
      .filter((at) => at >= 0 && at < bytes.length)
      .map((at) => {
        const copy = bytes.slice()
        copy[at] = (copy[at] as number) ^ (1 << (at % 8))
        return copy
      })
  }

  /** Delivers damaged copies of the first message of this kind, and then the real one. */
  async function spoils(kind: Kind): Promise<void> {
    const kept: Packet[] = []
    two.interceptor = (carried) => {
      if (carried.kind !== kind || kept.length > 0) {
        return [carried]
      }

      kept.push(carried)
      return []
    }

    await two.settles()
    const [right] = kept as [Packet]
    for (const bytes of flipped(right.bytes)) {
      two.arrives({ ...right, bytes })
      await two.settles()
    }

    const drops = two.a.drops.length + two.b.drops.length
    expect(drops).toBeGreaterThan(20)
    two.arrives(right)
    await two.settles()

    // The damaged copies must not make the real message look like a duplicate. A copy that looked
    // like a record was waiting for keys, and may be dropped now.
    expect(two.a.drops.length + two.b.drops.length - drops).toBeLessThanOrEqual(1)
  }

  it.each(['m1', 'm2', 'm3', 'record'] as const)(
    'in %s is rejected, and the real message is accepted',
    async (kind) => {
      two = await LinkPair.of(suite)
      two.room()
      two.a.link.requestKeys()
      await spoils(kind)
      expect(await two.talk()).toBe(true)

      // Each corrupted M1 is answered, but the initiator cannot decrypt the answer.
      if (kind !== 'm1') {
        expect(two.of('m2').length).toBe(1)
      }

      expect([two.of('m1').length, two.of('m3').length]).toEqual([1, 1])
      expect(two.a.received.length + two.b.received.length).toBe(2)
      expectUndisturbed(two.a, two.b)
    },
  )

  it.each(['join', 'accept'] as const)(
    'in %s is rejected, and the real record is accepted',
    async (kind) => {
      await met()
      two.connects()
      await spoils(kind)
      expect(await two.talk('direct')).toBe(true)
      expectUndisturbed(two.a, two.b)
    },
  )
})

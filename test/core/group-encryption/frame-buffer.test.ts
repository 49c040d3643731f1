// Tests the buffering of frames whose key is missing and of messages whose sender is not yet known,
// and the requests for missing keys.

import { beforeAll, describe, expect, it } from 'vitest'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { BROADCAST_OPENING_BYTES_MAX } from '../../../protocol/core/group-encryption/group-session.ts'
import {
  BROADCAST_STEPS_MAX,
  ReceiverChain,
} from '../../../protocol/core/group-encryption/key-chain.ts'
import {
  BROADCAST_BYTES_MAX,
  BROADCAST_HELD_MS,
} from '../../../protocol/core/group-encryption/limits.ts'
import {
  BROADCAST_DEPARTED_MS,
  BROADCAST_EARLY_MS,
  BROADCAST_HELD_BYTES_MAX,
  BROADCAST_HELD_MAX,
  BroadcastReceiver,
  BufferBudget,
  FrameBuffer,
  KEY_REQUEST_INTERVAL_MS,
} from '../../../protocol/core/group-encryption/receiver.ts'
import { suiteOf } from '../crypto/suites.ts'
import {
  carry,
  carryFrames,
  carryService,
  company,
  ed25519,
  idOf,
  leaves,
  Member,
} from './members.ts'

let suite: Suite
beforeAll(async () => {
  suite = await suiteOf('native')
})

type Six = [Member, Member, Member, Member, Member, Member]
const six = async () => (await company(suite, 6)) as Six

describe('the buffer budget', () => {
  const id = new Uint8Array(8).fill(1)
  const frame = { id, counter: 0, sealed: new Uint8Array(80) }
  const key = {
    kind: 'key',
    tag: new Uint8Array(32),
    id,
    counter: 9,
    body: new Uint8Array(32),
  } as const

  it('is released when the key of the buffered frames arrives, or when they expire', () => {
    const budget = new BufferBudget()
    const held = new FrameBuffer(budget)
    for (let i = 0; i < 2; i++) held.hold(frame, 0)
    expect(budget.bytes).toBe(2 * (80 + 64))
    held.release(id)
    expect(budget.bytes).toBe(0)
    held.hold(frame, 0)
    expect(held.expire(BROADCAST_HELD_MS)).toBe(1)
    expect(budget.bytes).toBe(0)
  })

  it('is released when an unknown sender joins, or when its messages expire', () => {
    for (const comes of [true, false]) {
      const budget = new BufferBudget()
      const receiver = new BroadcastReceiver(
        { suite, ed25519, tag: new Uint8Array(32) },
        idOf(1),
        budget,
        0,
      )
      receiver.wait(key)
      expect(budget.bytes).toBe(32 + 64)
      if (comes) expect(receiver.arrived()).toEqual([key])
      else expect(receiver.wake(BROADCAST_EARLY_MS)).toHaveLength(1)
      expect(budget.bytes).toBe(0)
    }
  })
})

describe('an erased key chain', () => {
  it('decrypts nothing, because keys derived from zeros are public', async () => {
    const id = new Uint8Array(8)
    const chain = new ReceiverChain(suite, ed25519, { id, counter: 0 }, new Uint8Array(64).fill(1))
    chain.erase()
    expect(await chain.open(id, { id, counter: 0, sealed: new Uint8Array(80) })).toBe('key-erased')
  })
})

describe('frames that wait for their key', () => {
  it('are dropped after two seconds without a key', async () => {
    const members = await six()
    const [alice, bob, carol] = members
    await alice.says('hello')
    await carryFrames(alice, [bob, carol])
    await bob.waits(1_999)
    await carol.waits(2_000)
    expect(carol.droppedFrom).toEqual([alice.id])
    await carryService(alice, [bob, carol])
    expect([bob.said, bob.drops]).toEqual([['hello'], []])
    expect([carol.said, carol.drops]).toEqual([[], ['no-key']])
    await alice.says('again')
    await carryFrames(alice, [bob, carol])
    expect([bob.said, carol.said]).toEqual([['hello', 'again'], ['again']])
  })

  it('are limited in number', async () => {
    const members = await six()
    const [alice, bob] = members
    for (let i = 0; i <= BROADCAST_HELD_MAX; i++) await alice.says(`${i}`)
    await carryFrames(alice, [bob])
    expect(bob.drops).toEqual(['too-much-held'])
    await carryService(alice, [bob])
    expect(bob.said.length).toBe(BROADCAST_HELD_MAX)
  })

  it('are limited in total size across all senders, and no longer count once they are delivered', async () => {
    const members = (await company(suite, 7)) as Six
    const [alice, bob, carol, , , frank] = members
    const large = new Uint8Array(BROADCAST_BYTES_MAX)
    const half = Math.ceil(BROADCAST_HELD_BYTES_MAX / large.length / 2) + 1
    const fill = async () => {
      for (let i = 0; i < half; i++) await Promise.all([alice.says(large), carol.says(large)])
      await carryFrames(alice, [bob])
      await carryFrames(carol, [bob])
    }
    await fill()
    const dropped = bob.drops.length
    expect(bob.drops).toEqual(Array(dropped).fill('too-much-held'))
    expect(dropped).toBeGreaterThan(0)
    expect(dropped).toBeLessThan(half)
    for (const sender of [alice, carol]) await carryService(sender, [bob])
    expect(bob.said.length).toBe(2 * half - dropped)
    await leaves(frank, members)
    await fill()
    expect(bob.drops.length).toBe(2 * dropped)
  })

  it('are limited in total size while they are queued for decryption', async () => {
    const [alice, bob] = await six()
    const frame = new Uint8Array(BROADCAST_OPENING_BYTES_MAX / 64).fill(0xb1)
    await Promise.all(Array.from({ length: 65 }, () => bob.hears(alice.id, frame)))
    expect(bob.drops.filter((reason) => reason === 'overloaded').length).toBe(1)
    await bob.hears(alice.id, frame)
    expect(bob.drops.at(-1)).toBe('malformed')
  })

  it('include a key from an unknown sender, which is accepted only if the room announces that sender in time', async () => {
    const [alice, bob, carol] = [
      await Member.of(suite, 1),
      await Member.of(suite, 2),
      await Member.of(suite, 3),
    ]
    for (const other of [bob, carol]) await alice.sees(other.id)
    await alice.says('hello')
    await carryService(alice, [bob, carol])
    await bob.waits(BROADCAST_EARLY_MS - 1)
    await bob.sees(alice.id)
    await carryFrames(alice, [bob])
    await carol.waits(BROADCAST_EARLY_MS)
    expect([bob.said, bob.drops]).toEqual([['hello'], []])
    expect([carol.drops, carol.sealed.wakeAtMs]).toEqual([['not-a-member'], undefined])
  })

  it('include only a limited number of keys from an unknown sender', async () => {
    const [alice, bob] = [await Member.of(suite, 1), await Member.of(suite, 2)]
    await alice.sees(bob.id)
    await alice.says('hello')
    const key = alice.service[0]?.bytes as Uint8Array
    for (let i = 0; i <= BROADCAST_HELD_MAX; i++) await bob.reads(alice.id, key)
    expect(bob.drops).toEqual(['too-much-held'])
  })

  it('are still delivered for a limited time after their sender has left', async () => {
    const [alice, bob] = await six()
    await alice.says('goodbye')
    await bob.misses(alice.id)
    await carry(alice, [bob])
    expect(bob.said).toEqual(['goodbye'])
    await alice.says('from beyond')
    await bob.waits(BROADCAST_DEPARTED_MS)
    expect(bob.sealed.wakeAtMs).toBeUndefined()
    await carry(alice, [bob])
    expect([bob.said, bob.drops]).toEqual([['goodbye'], ['not-a-member']])
  })
})

/**
 * Sends a broadcast that the receiver may be unable to decrypt, then delivers any resulting key
 * request and its response.
 */
async function recover(sender: Member, receiver: Member): Promise<void> {
  await sender.says('probe')
  await carry(sender, [receiver])
  for (const member of [sender, receiver]) await member.waits(BROADCAST_HELD_MS)
  await carryService(receiver, [sender])
  await carryService(sender, [receiver])
}

describe('a member that leaves and rejoins', () => {
  it.each([0, BROADCAST_DEPARTED_MS - 1, BROADCAST_DEPARTED_MS])(
    'can exchange broadcasts again after only the other member saw it as absent for %i ms',
    async (absentMs) => {
      const [alice, bob] = await six()
      await recover(alice, bob)
      await recover(bob, alice)
      await bob.misses(alice.id)
      await bob.waits(absentMs)
      await bob.sees(alice.id)
      await bob.says('from Bob')
      await carry(bob, [alice])
      await recover(alice, bob)
      await alice.says('from Alice')
      await carry(alice, [bob])
      expect([alice.said.at(-1), bob.said.at(-1)]).toEqual(['from Bob', 'from Alice'])
      expect(bob.drops).toEqual(absentMs < BROADCAST_DEPARTED_MS ? [] : ['no-key'])
    },
  )
})

describe('a key request', () => {
  it('is answered with the current key, which decrypts later broadcasts', async () => {
    const members = await six()
    const [alice, bob] = members
    await alice.says('unheard')
    alice.service.splice(0)
    await carryFrames(alice, [bob])
    await bob.waits(BROADCAST_HELD_MS - 1)
    expect(bob.service).toEqual([])
    await bob.waits(1)
    expect(bob.service.map(({ to }) => to)).toEqual([alice.id])
    await carryService(bob, [alice])
    await carryService(alice, [bob])
    expect([bob.said, bob.drops]).toEqual([[], ['no-key']])
    await alice.says('heard')
    await carry(alice, [bob])
    expect(bob.said).toEqual(['heard'])
  })

  it('is rate-limited, and two requests in a row get only one answer', async () => {
    const members = await six()
    const [alice, bob] = members
    await alice.says('1')
    alice.service.splice(0)
    await carryFrames(alice, [bob])
    await bob.waits(BROADCAST_HELD_MS)
    await alice.says('2')
    await carryFrames(alice, [bob])
    await bob.waits(KEY_REQUEST_INTERVAL_MS - 1)
    expect(bob.service.length).toBe(1)
    await bob.waits(1)
    expect(bob.service.length).toBe(2)
    await carryService(bob, [alice])
    expect([alice.service.length, alice.drops]).toEqual([1, ['unwanted']])
  })

  it('does not cause further broadcasts to be lost if the key is already in transit', async () => {
    const [alice, bob] = await six()
    await alice.says('1')
    await carryFrames(alice, [bob])
    await bob.waits(BROADCAST_HELD_MS)
    await alice.says('2')
    await carryService(bob, [alice])
    await carry(alice, [bob])
    expect([bob.said, bob.drops]).toEqual([['2'], ['no-key', 'key-known']])
    expect(alice.sealed.wakeAtMs).toBeUndefined()
  })

  it('is answered each time the receiver loses its state, even without a broadcast in between', async () => {
    const [alice] = await six()
    await alice.says('old')
    const [old] = alice.frames.splice(0) as [Uint8Array]
    alice.service.splice(0)
    let restarted!: Member
    for (let restart = 0; restart < 3; restart++) {
      restarted = await Member.of(suite, 2)
      await restarted.sees(alice.id)
      await restarted.hears(alice.id, old)
      for (const member of [alice, restarted]) await member.waits(BROADCAST_HELD_MS)
      await carryService(restarted, [alice])
      await carryService(alice, [restarted])
    }
    await alice.says('new')
    await carry(alice, [restarted])
    expect([restarted.said, alice.drops]).toEqual([['new'], []])
  })

  it('is answered with the current key if it names a key generation that has ended', async () => {
    const members = await six()
    const [alice, bob, , , , frank] = members
    await alice.says('1')
    await carryFrames(alice, [bob])
    await leaves(frank, members)
    await alice.says('2')
    alice.service.splice(0)
    await bob.waits(BROADCAST_HELD_MS)
    await carryService(bob, [alice])
    await alice.says('3')
    await carry(alice, [bob])
    expect([bob.said, bob.drops]).toEqual([['3'], ['no-key', 'earlier']])
  })

  it('is sent even if other senders have filled the buffer', async () => {
    const [dave, bob, carol] = await six()
    for (let i = 0; i < BROADCAST_HELD_BYTES_MAX / BROADCAST_BYTES_MAX; i++)
      await carol.says(new Uint8Array(BROADCAST_BYTES_MAX))
    await carryFrames(carol, [bob])
    await dave.says(new Uint8Array(BROADCAST_BYTES_MAX))
    await carryFrames(dave, [bob])
    expect([bob.drops.at(-1), bob.droppedFrom.at(-1)]).toEqual(['too-much-held', dave.id])
    await bob.waits(BROADCAST_HELD_MS)
    expect(bob.service.map(({ to }) => to)).toEqual([carol.id, dave.id])
  })

  it('lets a receiver recover after it has missed more than BROADCAST_STEPS_MAX frames', async () => {
    const members = await six()
    const [alice, bob, carol] = members
    await alice.says('first')
    await carry(alice, [bob, carol])
    for (let i = 0; i < BROADCAST_STEPS_MAX; i++) await alice.says('lost')
    alice.frames.splice(0)
    await alice.says('just')
    await carryFrames(alice, [carol])
    expect(carol.said).toEqual(['first', 'just'])
    await alice.says('too far')
    await carryFrames(alice, [bob])
    await bob.waits(BROADCAST_HELD_MS)
    await carryService(bob, [alice])
    await alice.says('back')
    await carry(alice, [bob])
    expect([bob.said, bob.drops]).toEqual([['first', 'back'], ['too-far']])
  })

  it('is ignored if it comes from a former member, or if the sender has no key', async () => {
    const members = (await company(suite, 7)) as Six
    const [alice, bob, , , , frank] = members
    await alice.says('1')
    alice.service.splice(0)
    await carryFrames(alice, [bob, frank])
    for (const member of [bob, frank]) await member.waits(BROADCAST_HELD_MS)
    await leaves(frank, members)
    await carryService(frank, [alice])
    await carryService(bob, [alice])
    expect([alice.service, alice.drops]).toEqual([[], ['unwanted', 'unwanted']])
  })
})

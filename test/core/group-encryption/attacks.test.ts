// Tests attacks on encrypted broadcasts by the edge and by current, new and former members, who try
// to read, forge, modify, replay and withhold them.

import fc from 'fast-check'
import { beforeAll, describe, expect, it, vi } from 'vitest'
import { concat, utf8 } from '../../../protocol/core/base/bytes.ts'
import { fromBase64url } from '../../../protocol/core/base/encoding.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import {
  associatedData,
  pad,
  readFrame,
  readService,
  SERVICE,
  type SealedFrame,
  type ServiceMessage,
  writeFrame,
  writeService,
} from '../../../protocol/core/group-encryption/frames.ts'
import {
  BROADCAST_STEPS_MAX,
  messageKey,
  SenderChain,
} from '../../../protocol/core/group-encryption/key-chain.ts'
import { SEALED_OVERHEAD_BYTES } from '../../../protocol/core/group-encryption/limits.ts'
import { KEY_RESPONSE_INTERVAL_MS } from '../../../protocol/core/group-encryption/sender.ts'
import { cases } from '../../support/cases.ts'
import { suiteOf } from '../crypto/suites.ts'
import { flipped } from '../session/handshake/peer-pair.ts'
import {
  carry,
  carryFrames,
  carryService,
  company,
  ed25519,
  fakeEd25519,
  idBytes,
  idOf,
  joins,
  leaves,
  Member,
  PLACE,
} from './members.ts'

let suite: Suite
beforeAll(async () => {
  suite = await suiteOf('native')
})

type Six = [Member, Member, Member, Member, Member, Member]
const six = async () => (await company(suite, 6)) as Six
const tagOf = (member: Member) => fromBase64url(member.sealed.tag) as Uint8Array
const first = (frames: readonly Uint8Array[]) => frames[0] as Uint8Array

/** Returns a broadcast frame from Alice, after delivering its key to the other members. */
async function sealedHello(): Promise<{ readonly members: Six; readonly frame: Uint8Array }> {
  const members = await six()
  const [alice] = members
  await alice.says('hello')
  await carryService(alice, members)
  return { members, frame: first(alice.frames) }
}

describe('joining a room', () => {
  it('a new member cannot decrypt earlier broadcasts, even if it has every frame and has received the current key', async () => {
    const members = await six()
    const [alice, bob] = members
    const saw: Uint8Array[] = []
    for (const number of ['1', '2', '3']) await alice.says(number)
    saw.push(...alice.frames)
    await carry(alice, members)
    const grace = await Member.of(suite, 7)
    for (const frame of saw) await grace.hears(alice.id, frame)
    await joins(grace, members)
    for (const frame of saw) await grace.hears(alice.id, frame)
    await alice.says('4')
    saw.push(...alice.frames)
    await carry(alice, [bob, grace])
    for (const frame of saw) await grace.hears(alice.id, frame)
    expect(grace.said).toEqual(['4'])
    expect(new Set(grace.drops)).toEqual(new Set(['not-a-member', 'earlier', 'passed']))
    expect(bob.said).toEqual(['1', '2', '3', '4'])
  })

  it('a new member that requests an earlier key receives the current key instead', async () => {
    const members = await six()
    const [alice] = members
    await alice.says('before')
    const grace = await Member.of(suite, 7)
    await joins(grace, members)
    const before = first(alice.frames)
    const id = before.slice(1, 9)
    const tag = fromBase64url(grace.sealed.tag) as Uint8Array
    await alice.reads(grace.id, writeService(tag, 'want', { id, counter: 0 }, new Uint8Array()))
    await carryService(alice, [grace])
    await grace.hears(alice.id, before)
    expect([grace.said, grace.drops]).toEqual([[], ['earlier']])
  })
})

describe('leaving a room', () => {
  it('a former member cannot decrypt later broadcasts, even if it still receives every frame', async () => {
    const members = (await company(suite, 8)) as Six
    const [alice, bob, , , , frank] = members
    await alice.says('1')
    await carry(alice, members)
    await leaves(frank, members)
    for (const number of ['2', '3']) await alice.says(number)
    expect(alice.service.map(({ to }) => to)).not.toContain(frank.id)
    await carry(alice, members)
    await frank.waits(5_000)
    await carryService(frank, members)
    await carryService(alice, members)
    expect([frank.said, bob.said]).toEqual([['1'], ['1', '2', '3']])
    expect(alice.drops).toEqual(['unwanted'])
  })

  it('a former member that got its key only by requesting it cannot decrypt later broadcasts', async () => {
    const members = await six()
    const [alice] = members
    await alice.says('before')
    const grace = await Member.of(suite, 7)
    await joins(grace, members)
    await carry(alice, [grace])
    await grace.waits(5_000)
    await carryService(grace, [alice])
    expect(alice.service.map(({ to }) => to)).toEqual([grace.id])
    await leaves(grace, members)
    await alice.says('after')
    await carry(alice, [grace])
    expect(grace.said).toEqual([])
  })

  it('a member that rejoins can decrypt the broadcasts that are sent after its return', async () => {
    const members = (await company(suite, 8)) as Six
    const [alice, , , , , frank] = members
    await alice.says('1')
    await leaves(frank, members)
    await alice.says('2')
    await joins(
      frank,
      members.filter((member) => member !== frank),
    )
    await alice.says('3')
    await carry(alice, members)
    expect(frank.said).toEqual(['1', '3'])
  })
})

describe('a malicious edge', () => {
  it('cannot change any bit of a broadcast without it being dropped', async () => {
    const { members, frame } = await sealedHello()
    const [alice, bob] = members
    for (let bit = 0; bit < frame.length * 8; bit++) await bob.hears(alice.id, flipped(frame, bit))
    expect(bob.said).toEqual([])
    // A changed type makes the frame malformed. With a changed key id, the frame waits for a key
    // that never arrives. All other changes invalidate the signature.
    await bob.waits(60_000)
    expect(bob.drops.length).toBe(frame.length * 8)
    expect(new Set(bob.drops)).toEqual(new Set(['malformed', 'no-key', 'signature']))
    await bob.hears(alice.id, frame)
    expect(bob.said).toEqual(['hello'])
  })

  it('cannot truncate or extend a broadcast', async () => {
    const { members, frame } = await sealedHello()
    const [alice, bob] = members
    for (let length = 0; length < frame.length; length++)
      await bob.hears(alice.id, frame.subarray(0, length))
    await bob.hears(alice.id, Uint8Array.of(...frame, 0))
    await bob.hears(alice.id, Uint8Array.of(...frame, ...new Uint8Array(64)))
    expect(new Set(bob.drops)).toEqual(new Set(['malformed', 'signature']))
    await bob.hears(alice.id, frame)
    expect(bob.said).toEqual(['hello'])
  })

  it('cannot get a broadcast delivered twice by replaying it', async () => {
    const { members, frame } = await sealedHello()
    const [alice, bob] = members
    for (let time = 0; time < 3; time++) await bob.hears(alice.id, frame)
    expect([bob.said, bob.drops]).toEqual([['hello'], ['passed', 'passed']])
  })

  it('cannot attribute a broadcast to another sender', async () => {
    const { members, frame } = await sealedHello()
    const [alice, bob, carol] = members
    await carol.says('mine')
    await carry(carol, [bob])
    for (const other of [carol.id, idOf(99), bob.id]) await bob.hears(other, frame)
    await bob.waits(60_000)
    expect([bob.said, bob.drops]).toEqual([['mine'], ['not-a-member', 'not-a-member', 'no-key']])
    await bob.hears(alice.id, frame)
    expect(bob.said).toEqual(['mine', 'hello'])
  })

  it.each([
    { ...PLACE, room: 'other' },
    { ...PLACE, network: 'other' },
    { network: 'demol', room: 'obby' },
  ])('cannot move a broadcast to $network/$room, even if the key is known there', async (place) => {
    const members = await six()
    const [alice] = members
    await alice.says('hello')
    const bob = await Member.of(suite, 2, place)
    await bob.sees(alice.id)
    const key = first(alice.service.map(({ bytes }) => bytes))
    const moved = key.slice()
    moved.set(fromBase64url(bob.sealed.tag) as Uint8Array, 1)
    for (const given of [key, moved]) await bob.reads(alice.id, given)
    await bob.hears(alice.id, first(alice.frames))
    expect([bob.said, bob.drops]).toEqual([[], ['wrong-room', 'signature']])
    const here = await Member.of(suite, 2)
    await here.sees(alice.id)
    await here.reads(alice.id, key)
    await here.hears(alice.id, first(alice.frames))
    expect(here.said).toEqual(['hello'])
  })

  it('cannot make the receiver advance its key chain or request a key by forging counters', async () => {
    const expand = vi.fn(suite.hash.expand)
    const members = (await company({ ...suite, hash: { ...suite.hash, expand } }, 2)) as Six
    const [alice, bob] = members
    await alice.says('hello')
    await carryService(alice, members)
    const frame = readFrame(first(alice.frames)) as SealedFrame
    expand.mockClear()
    for (const counter of [1, BROADCAST_STEPS_MAX, BROADCAST_STEPS_MAX + 1])
      await bob.hears(alice.id, writeFrame({ ...frame, counter }, frame.sealed))
    await bob.waits(60_000)
    expect([expand.mock.calls, bob.service, bob.drops]).toEqual([
      [],
      [],
      Array(3).fill('signature'),
    ])
  })

  it('learns only the size class of a broadcast from its length', async () => {
    const sizes = [0, 1, 62, 63, 126, 127, 500, 1_022, 4_000, 40_000]
    const [alice] = await six()
    for (const size of sizes) await alice.says(new Uint8Array(size))
    const room = alice.frames.map((frame) => frame.length - SEALED_OVERHEAD_BYTES)
    expect(room).toEqual([64, 64, 64, 128, 128, 256, 512, 1_024, 4_096, 65_437])
    expect(alice.service.map(({ bytes }) => bytes.length - 45)).toEqual([128, 128, 128, 128, 128])
  })

  it('cannot tell from the ciphertexts that two messages are equal', async () => {
    const [alice] = await six()
    for (let time = 0; time < 20; time++) await alice.says('the same')
    const bodies = alice.frames.map((frame) => String(frame.subarray(13, -64)))
    expect(new Set(bodies).size).toBe(20)
  })
})

describe('attacks by members', () => {
  it('cannot keep a receiver busy with frames that each skip as far as possible', async () => {
    const members = (await company({ ...suite, ed25519: fakeEd25519 }, 3)) as Six
    const [eve, bob, carol] = members
    for (let count = 0; count <= BROADCAST_STEPS_MAX; count++) await eve.says('far')
    const verifyingKey = (
      readService(first(eve.service.map(({ bytes }) => bytes))) as ServiceMessage
    ).body.slice(32)
    await carryService(eve, members)
    // Eve signs a ciphertext that does not open, so the chain stays where it is, and she can repeat
    // the frame.
    const { id, counter, sealed } = readFrame(eve.frames.at(-1) as Uint8Array) as SealedFrame
    const junk = new Uint8Array(sealed.length - 64)
    const aad = associatedData(tagOf(eve), idBytes(1), { id, counter })
    const signer = await fakeEd25519.signingKey(verifyingKey)
    const frame = writeFrame(
      { id, counter },
      concat([junk, await signer.sign(concat([aad, junk]))]),
    )
    for (let count = 0; count < 10; count++) await bob.hears(eve.id, frame)
    expect(bob.drops).toEqual([...Array(2).fill('unopened'), ...Array(8).fill('too-far')])

    // Other senders have their own allowance, and Eve's returns with time.
    for (const what of ['lost', 'near']) await carol.says(what)
    carol.frames.shift()
    await carry(carol, [bob])
    await bob.waits(1_000)
    await bob.hears(eve.id, eve.frames.at(-1) as Uint8Array)
    expect(bob.said).toEqual(['near', 'far'])
  })

  it('a member cannot send the broadcast of another member as its own', async () => {
    const members = await six()
    const [alice, bob, mallory] = members
    await alice.says('hello')
    const given = alice.service.find(({ to }) => to === mallory.id)?.bytes as Uint8Array
    await bob.reads(mallory.id, given)
    await bob.hears(mallory.id, first(alice.frames))
    expect([bob.said, bob.drops]).toEqual([[], ['signature']])
    await carry(alice, [bob])
    expect(bob.said).toEqual(['hello'])
  })

  it('a known key cannot be replaced, by its owner or by another member', async () => {
    const { members, frame } = await sealedHello()
    const [alice, bob, mallory] = members
    const tag = fromBase64url(bob.sealed.tag) as Uint8Array
    const id = frame.slice(1, 9)
    const fake = writeService(tag, 'key', { id, counter: 0 }, new Uint8Array(64).fill(9))
    await bob.reads(mallory.id, fake)
    await bob.reads(alice.id, fake)
    await bob.hears(alice.id, frame)
    expect([bob.said, bob.drops]).toEqual([['hello'], ['key-known']])
  })

  it('a member that has the chain key cannot forge a broadcast, even if the edge attributes it to the sender', async () => {
    const { members, frame } = await sealedHello()
    const [alice, bob, mallory] = members
    await alice.reads(
      mallory.id,
      writeService(tagOf(bob), 'want', { id: frame.slice(1, 9), counter: 0 }),
    )
    const stolen = readService(first(alice.service.map(({ bytes }) => bytes))) as ServiceMessage
    const { key, nonce } = await messageKey(suite, stolen.body.slice(0, 32))
    const aad = associatedData(tagOf(bob), idBytes(1), stolen)
    const sealed = await key.seal(nonce, aad, pad(utf8('forged')))
    const ownSignature = await (await ed25519.signingKey(suite.random(32))).sign(
      concat([aad, sealed]),
    )
    for (const signature of [
      ownSignature,
      frame.slice(-64),
      new Uint8Array(64),
      new Uint8Array(64).fill(255),
    ])
      await bob.hears(alice.id, writeFrame(stolen, concat([sealed, signature])))
    expect([bob.said, bob.drops]).toEqual([[], Array(4).fill('signature')])
    await alice.says('genuine')
    await carryFrames(alice, [bob])
    expect(bob.said).toEqual(['hello', 'genuine'])
  })

  it('a broadcast is dropped if its padding is invalid', async () => {
    const [alice, bob] = await six()
    const tag = fromBase64url(bob.sealed.tag) as Uint8Array
    for (const spoil of [
      [0, 5, 1, 1, 1, 1, 1, 1],
      [0, 63],
      [255, 255],
    ]) {
      const chain = new SenderChain(suite, await ed25519.signingKey(suite.random(32)), 0)
      await bob.reads(alice.id, writeService(tag, 'key', chain.position, chain.key))
      const position = chain.position
      const aad = Uint8Array.of(0xb1, ...tag, ...idBytes(1), ...position.id, 0, 0, 0, 0)
      const padded = new Uint8Array(64)
      padded.set(spoil)
      await bob.hears(alice.id, writeFrame(position, await chain.seal(aad, padded)))
    }
    expect([bob.said, bob.drops]).toEqual([[], ['malformed', 'malformed', 'malformed']])
  })

  it('a member that floods the sender with key requests gets one response per second', async () => {
    const { members, frame } = await sealedHello()
    const [alice, bob, mallory] = members
    const tag = fromBase64url(bob.sealed.tag) as Uint8Array
    const want = writeService(tag, 'want', { id: frame.slice(1, 9), counter: 0 })
    for (let request = 0; request < 30; request++) {
      await alice.reads(mallory.id, want)
      await alice.waits(KEY_RESPONSE_INTERVAL_MS / 10)
    }
    await alice.reads(bob.id, want)
    expect(alice.service.map(({ to }) => to)).toEqual([mallory.id, mallory.id, mallory.id, bob.id])
    expect(alice.drops).toEqual(Array(27).fill('unwanted'))
  })
})

describe('fuzzing', () => {
  it('random bytes from any sender cause no exception', async () => {
    const { members, frame } = await sealedHello()
    const [alice, bob] = members
    const tag = fromBase64url(bob.sealed.tag) as Uint8Array
    const header = fc
      .constantFrom(...Object.values(SERVICE))
      .map((type) => Uint8Array.of(type, ...tag))
    const service = fc
      .tuple(
        header,
        fc.uint8Array({ minLength: 12, maxLength: 12 }),
        fc.constantFrom(64, 128),
        fc.uint8Array(),
      )
      .map(([head, position, size, body]) => {
        const padded = new Uint8Array(size)
        padded.set([0, body.length % 62, ...body.subarray(0, body.length % 62)])
        return Uint8Array.of(...head, ...position, ...padded)
      })
    const sealed = fc
      .tuple(fc.nat(2 * BROADCAST_STEPS_MAX), fc.uint8Array({ minLength: 144, maxLength: 144 }))
      .map(([counter, body]) => writeFrame({ id: frame.slice(1, 9), counter }, body))
    const sender = fc.constantFrom(alice.id, bob.id, idOf(77))
    await fc.assert(
      fc.asyncProperty(
        sender,
        fc.oneof(fc.uint8Array({ maxLength: 200 }), service, sealed),
        async (from, bytes) => {
          await bob.hears(from, bytes)
          await bob.reads(from, bytes)
          await bob.waits(50)
        },
      ),
      { numRuns: cases(500) },
    )
    expect(bob.said.filter((said) => said === 'hello')).toEqual([])
    const carol = members[2]
    await carryFrames(alice, [carol])
    expect(carol.said).toEqual(['hello'])
  })
})

// Tests broadcasts from one member to the others: the frames and keys that are sent, their order,
// and key rotation.

import { beforeAll, describe, expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Backend, Suite } from '../../../protocol/core/crypto/suite.ts'
import { SERVICE } from '../../../protocol/core/group-encryption/frames.ts'
import { roomOfService } from '../../../protocol/core/group-encryption/group-session.ts'
import { BROADCAST_BYTES_MAX } from '../../../protocol/core/group-encryption/limits.ts'
import {
  BROADCAST_GENERATIONS_MAX,
  BROADCAST_REPLACED_MS,
} from '../../../protocol/core/group-encryption/receiver.ts'
import {
  BROADCAST_GENERATION_MAX,
  BROADCAST_GENERATION_MS,
} from '../../../protocol/core/group-encryption/sender.ts'
import { MESSAGE_BYTES_MAX } from '../../../protocol/core/wire/batch.ts'
import { PAYLOAD_AT } from '../../../protocol/core/wire/frame-registry.ts'
import { BACKENDS, suiteOf } from '../crypto/suites.ts'
import {
  carry,
  carryFrames,
  carryService,
  company,
  fakeEd25519,
  joins,
  leaves,
  Member,
} from './members.ts'

const suites = {} as Record<Backend, Suite>
let suite: Suite
beforeAll(async () => {
  for (const backend of BACKENDS) suites[backend] = await suiteOf(backend)
  suite = suites.pure
})

type Six = [Member, Member, Member, Member, Member, Member]
const six = async () => (await company(suite, 6)) as Six

describe.each(BACKENDS)('with %s cryptography', (backend) => {
  it.each([2, 11])(
    'broadcasting to a room of %i members takes one frame per message, plus one key for each other member',
    async (size) => {
      const members = await company(suites[backend], size)
      const [alice] = members as Six
      await alice.says('hello')
      await alice.says('and again')
      expect(alice.frames.length).toBe(2)
      expect(alice.service.length).toBe(size - 1)
      await carry(alice, members)
      for (const member of members.slice(1)) {
        expect(member.said).toEqual(['hello', 'and again'])
        expect(member.heard[0]).toEqual({ from: alice.id, said: 'hello' })
      }
    },
  )
})

describe('a broadcast', () => {
  it('is not sent if there is no other member', async () => {
    const alice = await Member.of(suite, 1)
    await alice.says('anybody?')
    expect([alice.frames, alice.service]).toEqual([[], []])
  })

  it('can be empty or BROADCAST_BYTES_MAX long', async () => {
    const [alice, bob] = await six()
    await alice.says('')
    await alice.says(new Uint8Array(BROADCAST_BYTES_MAX).fill(0x61))
    for (const frame of alice.frames)
      expect(frame.length).toBeLessThanOrEqual(MESSAGE_BYTES_MAX - PAYLOAD_AT)
    await carry(alice, [bob])
    expect(bob.said).toEqual(['', 'a'.repeat(BROADCAST_BYTES_MAX)])
  })

  it('is refused above BROADCAST_BYTES_MAX, and nothing is sent', async () => {
    const [alice] = await six()
    const refuse = () => alice.sealed.broadcast(new Uint8Array(BROADCAST_BYTES_MAX + 1), 0)
    expect(refuse).toThrow(WaypostError)
    expect(refuse).toThrow(expect.objectContaining({ code: 'too-large' }))
    expect(alice.frames).toEqual([])
  })

  it('contains the bytes that were passed in, even if the caller modifies them afterwards', async () => {
    const members = await six()
    const [alice, bob] = members
    const bytes = utf8('as it was')
    const saying = alice.says(bytes)
    bytes.fill(0)
    await saying
    await carry(alice, members)
    expect(bob.said).toEqual(['as it was'])
  })

  it('preserves the order of calls, even if the caller does not await them', async () => {
    const members = (await company(suites.native, 6)) as Six
    const [alice, bob] = members
    const numbers = Array.from({ length: 40 }, (_, i) => `${i}`)
    await Promise.all(numbers.map((number) => alice.says(number)))
    await carryService(alice, members)
    await Promise.all(alice.frames.map((frame) => bob.hears(alice.id, frame)))
    expect(bob.said).toEqual(numbers)
  })

  it('is dropped by any other room, because its service messages name the room', async () => {
    const [alice, bob] = (await company(suite, 2)) as Six
    const elsewhere = await Member.of(suite, 2, { network: 'demo', room: 'other' })
    await alice.says('hello')
    const [message] = alice.service
    expect(roomOfService(message?.bytes ?? new Uint8Array())).toBe(bob.sealed.tag)
    expect(elsewhere.sealed.tag).not.toBe(bob.sealed.tag)
    await elsewhere.sees(alice.id)
    await elsewhere.reads(alice.id, message?.bytes ?? new Uint8Array())
    expect([elsewhere.said, elsewhere.drops]).toEqual([[], ['wrong-room']])
  })

  it('is neither sent nor received after close()', async () => {
    const members = await six()
    const [alice, bob] = members
    await alice.says('hello')
    bob.sealed.close()
    alice.sealed.close()
    await carry(alice, members)
    await alice.says('more')
    expect([alice.frames, bob.said, bob.sealed.wakeAtMs]).toEqual([[], [], undefined])
  })
})

describe('the effects of a broadcast', () => {
  it('send the keys before the frame that needs them', async () => {
    const [alice] = await six()
    const effects = await alice.sealed.broadcast(utf8('hello'), 0)
    expect(effects.map(({ kind }) => kind)).toEqual([...Array(5).fill('toMember'), 'toRoom'])
  })
})

describe('broadcast order', () => {
  it('is preserved across key generations, whether the keys or the frames arrive first', async () => {
    const members = await six()
    const [alice, bob, carol, , , frank] = members
    await alice.says('1')
    await leaves(frank, members)
    await alice.says('2')
    for (const frame of alice.frames) await bob.hears(alice.id, frame)
    await carryService(alice, [bob, carol])
    await carryFrames(alice, [carol])
    for (const member of [bob, carol]) expect([member.said, member.drops]).toEqual([['1', '2'], []])
  })

  it('is preserved by dropping duplicate frames and frames that are older than the last delivered frame', async () => {
    const members = await six()
    const [alice, bob] = members
    for (const number of ['1', '2', '3']) await alice.says(number)
    await carryService(alice, [bob])
    const [one, two, three] = alice.frames as [Uint8Array, Uint8Array, Uint8Array]
    for (const frame of [one, one, three, two, three]) await bob.hears(alice.id, frame)
    expect([bob.said, bob.drops]).toEqual([
      ['1', '3'],
      ['passed', 'passed', 'passed'],
    ])
  })

  it('is restored from the frame counters if frames had to wait for their key', async () => {
    const members = await six()
    const [alice, bob] = members
    for (const number of ['1', '2', '3']) await alice.says(number)
    for (const frame of alice.frames.toReversed()) await bob.hears(alice.id, frame)
    await carryService(alice, [bob])
    expect(bob.said).toEqual(['1', '2', '3'])
  })

  it('does not block the broadcasts of a sender that has restarted', async () => {
    const members = await six()
    const [alice, bob] = members
    await alice.says('before')
    await carryService(alice, [bob])
    const again = await Member.of(suite, 1)
    await bob.misses(again.id)
    await bob.sees(again.id)
    await again.sees(bob.id)
    await again.says('after')
    await carry(again, [bob])
    expect(bob.said).toEqual(['after'])
  })
})

describe('key generations', () => {
  const typeOf = ({ bytes }: { readonly bytes: Uint8Array }) => bytes[0]
  const idOfFrame = (frame: Uint8Array | undefined) =>
    Buffer.from(frame?.subarray(1, 9) ?? []).toString('hex')

  it('a generation ends when a member that has its key leaves, and simultaneous leaves cause only one new generation', async () => {
    const members = (await company(suite, 9)) as Six
    const [alice, , , , , frank] = members
    await alice.says('1')
    alice.service.splice(0)
    await leaves(frank, members)
    await leaves(members.at(-1) as Member, members)
    await alice.says('2')
    expect(alice.service.map(typeOf)).toEqual(Array(6).fill(SERVICE.key))
    expect(idOfFrame(alice.frames[0])).not.toBe(idOfFrame(alice.frames[1]))
  })

  it('a generation continues when a member joins, or when a member without its key leaves', async () => {
    const members = (await company(suite, 7)) as Six
    const [alice] = members
    await alice.says('1')
    const late = await Member.of(suite, 20)
    await joins(late, members)
    await leaves(late, members)
    await alice.says('2')
    expect(idOfFrame(alice.frames[0])).toBe(idOfFrame(alice.frames[1]))
    expect(alice.service.length).toBe(6)
  })

  it('a generation ends after an hour', async () => {
    const [alice] = await six()
    await alice.says('1')
    alice.nowMs = BROADCAST_GENERATION_MS - 1
    await alice.says('2')
    alice.nowMs++
    await alice.says('3')
    const [one, two, three] = alice.frames.map(idOfFrame)
    expect(one).toBe(two)
    expect(three).not.toBe(one)
  })

  it('a generation ends after BROADCAST_GENERATION_MAX broadcasts', async () => {
    // Uses stub cryptography, because really encrypting this many messages takes seconds.
    const expand: Suite['hash']['expand'] = async (_key, _info, length) =>
      new Uint8Array(length).fill(1)
    const key = { seal: async () => new Uint8Array(80), open: async () => undefined }
    const free = {
      ...suite,
      ed25519: fakeEd25519,
      hash: { ...suite.hash, expand },
      aead: { key: async () => key },
    }
    const [alice] = (await company(free, 6)) as Six
    for (let i = 0; i < BROADCAST_GENERATION_MAX; i++) await alice.says('')
    const before = alice.frames.splice(0).map(idOfFrame)
    await alice.says('')
    expect(new Set(before).size).toBe(1)
    expect(idOfFrame(alice.frames[0])).not.toBe(before[0])
  })

  it('a receiver erases a key soon after the next key arrives, or immediately once the next key is used', async () => {
    const members = (await company(suite, 7)) as Six
    const [alice, bob, carol, , , frank] = members
    await alice.says('1')
    await alice.says('late')
    await leaves(frank, members)
    await alice.says('2')
    const [one, late, two] = alice.frames as [Uint8Array, Uint8Array, Uint8Array]
    await carryService(alice, [bob, carol])
    for (const member of [bob, carol]) await member.hears(alice.id, one)
    await bob.waits(BROADCAST_REPLACED_MS)
    await carol.hears(alice.id, two)
    for (const member of [bob, carol]) await member.hears(alice.id, late)
    expect([bob.said, bob.drops]).toEqual([['1'], ['key-erased']])
    expect([carol.said, carol.drops]).toEqual([['1', '2'], ['key-erased']])
  })

  it('a receiver retains at most BROADCAST_GENERATIONS_MAX keys per sender', async () => {
    const members = (await company(suite, 6 + BROADCAST_GENERATIONS_MAX)) as Six
    const [alice, bob] = members
    for (let i = 0; i <= BROADCAST_GENERATIONS_MAX; i++) {
      await alice.says(`${i}`)
      await leaves(members[5 + i] as Member, members)
    }
    expect(new Set(alice.frames.map(idOfFrame)).size).toBe(BROADCAST_GENERATIONS_MAX + 1)
    await carry(alice, [bob])
    expect([bob.said, bob.drops]).toEqual([
      ['1', '2', '3', '4', '5', '6', '7', '8'],
      ['key-erased'],
    ])
  })
})

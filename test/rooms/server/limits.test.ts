// Tests what happens at each of a room's limits, and that only the member that exceeds a limit is
// affected.

import { describe, expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { BATCH_FRAMES_MAX, MESSAGE_BYTES_MAX } from '../../../protocol/core/wire/batch.ts'
import { FRAME } from '../../../protocol/core/wire/frame-registry.ts'
import { encode, type Frame } from '../../../protocol/core/wire/frames.ts'
import {
  METADATA_BYTES_MAX,
  REFUSAL_RATE,
  TOKEN_COST,
  TOKENS_BURST,
  TOKENS_PER_SECOND,
  UNREAD_BYTES_CEILING,
  UNREAD_BYTES_MAX,
} from '../../../protocol/rooms/server/limits.ts'
import { expectAgreement, expectClosed, expectReconnecting, Person, Room } from './members.ts'

function two(room = new Room()) {
  return { room, alice: new Person('alice').joins(room), bob: new Person('bob').joins(room) }
}
const generous = { tokens: { perSecond: 1e6, burst: 1e6 }, bytes: { perSecond: 1e9, burst: 1e9 } }

describe('invalid frames', () => {
  it.each([
    ['an empty message', new Uint8Array(), 'malformed', 0],
    ['an unknown type', Uint8Array.of(0xee, 1), 'malformed', 0xee],
    ['a relay without an address', Uint8Array.of(FRAME.relay, 1, 2), 'malformed', FRAME.relay],
    [
      'a broadcast without an address field',
      Uint8Array.of(FRAME.broadcast),
      'malformed',
      FRAME.broadcast,
    ],
    ['a sweep with trailing bytes', Uint8Array.of(FRAME.sweep, 0), 'malformed', FRAME.sweep],
    ['an empty batch', Uint8Array.of(FRAME.batch), 'malformed', FRAME.batch],
    [
      'a message above the size limit',
      new Uint8Array(MESSAGE_BYTES_MAX + 1).fill(FRAME.relay),
      'too-large',
      FRAME.relay,
    ],
  ] as const)(
    'an invalid frame is refused without disconnecting its sender (%s)',
    (_, bytes, code, refusedType) => {
      const { room, alice, bob } = two()
      alice.sendsBytes(bytes)
      expect(alice.takeFrames('refusal')).toEqual([
        { kind: 'refusal', code, refusedType, retryAfterMs: 0 },
      ])
      expect(room.host.drops.of(code)).toBe(1)
      expect(bob.received.filter(({ kind }) => kind !== 'welcome' && kind !== 'roster')).toEqual([])
      expectAgreement(room)
    },
  )

  it('a text message is refused, and the member stays connected', () => {
    const { alice } = two()
    alice.sendsText('hello')
    expect(alice.takeFrames('refusal')).toMatchObject([{ code: 'malformed', refusedType: 0 }])
  })

  it('a frame that only the room may send is refused as unexpected', () => {
    const { room, alice, bob } = two()
    const frames: Frame[] = [
      { kind: 'logged', atMs: 3, address: bob.address, payload: utf8('forged') },
      {
        kind: 'member',
        member: room.memberOf(bob)!,
        hello: new Uint8Array(),
      },
      { kind: 'refusal', code: 'internal', refusedType: 0, retryAfterMs: 0 },
      { kind: 'roster', last: true, members: [] },
      { kind: 'pass', pass: 'A'.repeat(84) },
      {
        kind: 'join',
        version: 1,
        peer: bob.peer,
        session: bob.session,
        hello: new Uint8Array(),
        metadata: new Uint8Array(),
      },
    ]

    for (const frame of frames) {
      alice.sends(frame)
      expect(alice.takeFrames('refusal')).toMatchObject([
        { code: 'unexpected', refusedType: FRAME[frame.kind] },
      ])
    }

    expectAgreement(room)
  })

  it('oversized metadata is refused and changes nothing', () => {
    const { room, alice } = two()
    alice.sends({ kind: 'metadata', address: 0, metadata: new Uint8Array(METADATA_BYTES_MAX + 1) })
    expect(alice.takeFrames('refusal')).toMatchObject([
      { code: 'too-large', refusedType: FRAME.metadata },
    ])
    expectAgreement(room)
  })

  it('an invalid frame in a batch is refused, and the others are delivered', () => {
    const { alice, bob } = two()
    const good = encode({ kind: 'relay', address: bob.address, payload: utf8('good') })
    alice.sends({ kind: 'batch', frames: [good, Uint8Array.of(0xee), good] })
    expect(bob.takeFrames('relay').length).toBe(2)
    expect(alice.takeFrames('refusal')).toMatchObject([{ code: 'malformed', refusedType: 0xee }])
  })

  it('a batch with too many frames is refused as a whole', () => {
    const { alice, bob } = two()
    const good = encode({ kind: 'relay', address: bob.address, payload: utf8('good') })
    alice.sends({ kind: 'batch', frames: Array(BATCH_FRAMES_MAX + 1).fill(good) })
    expect(bob.takeFrames('relay')).toEqual([])
    expect(alice.takeFrames('refusal')).toMatchObject([
      { code: 'malformed', refusedType: FRAME.batch },
    ])
  })
})

describe('pass renewal', () => {
  const renewals = (room: Room) => room.effects.filter(({ kind }) => kind === 'renewPass')

  it('a pass request is answered and counts against the rate limit', () => {
    const { room, alice } = two()
    const most = Math.floor(TOKENS_BURST / (TOKEN_COST.message + TOKEN_COST.pass))
    for (let i = 0; i < most; i++) {
      alice.sends({ kind: 'passWanted' })
    }

    expect(renewals(room).length).toBe(most)
    expect(renewals(room)[0]).toMatchObject({ member: { peer: alice.peer } })
    expect(alice.takeFrames('refusal')).toEqual([])
    alice.sends({ kind: 'passWanted' })
    expect(renewals(room).length).toBe(most)
    expect(alice.takeFrames('refusal')).toMatchObject([
      { code: 'rate-limited', refusedType: FRAME.passWanted },
    ])
  })

  it('each pass request in a batch counts against the rate limit', () => {
    const { room, alice } = two()
    const wanted = encode({ kind: 'passWanted' })
    alice.sends({ kind: 'batch', frames: Array(BATCH_FRAMES_MAX).fill(wanted) })

    // A cost above the burst is allowed once, and leaves the bucket in debt.
    expect(renewals(room).length).toBe(BATCH_FRAMES_MAX)
    room.nowMs += (1_000 * (BATCH_FRAMES_MAX * TOKEN_COST.pass - TOKENS_BURST)) / TOKENS_PER_SECOND
    alice.sends({ kind: 'passWanted' })
    expect(renewals(room).length).toBe(BATCH_FRAMES_MAX)
  })
})

describe('a member that exceeds its rate limit', () => {
  it('is notified once of how long to wait, and can send again after that time', () => {
    const { room, alice, bob } = two()
    for (let i = 0; i < TOKENS_BURST + 50; i++) {
      alice.relaysTo(bob, 'much')
    }

    expect(bob.takeFrames('relay').length).toBe(TOKENS_BURST)
    const refusals = alice.takeFrames('refusal')
    expect(refusals).toMatchObject([{ code: 'rate-limited', refusedType: FRAME.relay }])
    expect(room.host.drops.of('rate-limited')).toBe(50)
    room.nowMs += refusals[0]?.retryAfterMs ?? 0
    alice.relaysTo(bob, 'again')
    expect(bob.takeFrames('relay').length).toBe(1)
  })

  it('is also limited by the number of bytes that it sends', () => {
    const { alice, bob } = two(new Room({ bytes: { perSecond: 1_000, burst: 10_000 } }))
    for (let i = 0; i < 3; i++) {
      alice.sends({ kind: 'relay', address: bob.address, payload: new Uint8Array(4_995) })
    }

    expect(bob.takeFrames('relay').length).toBe(2)
    expect(alice.takeFrames('refusal')).toMatchObject([
      { code: 'rate-limited', retryAfterMs: 5_000 },
    ])
  })

  it('is charged 1/8 token for each additional frame in a batch, and extra tokens for each recipient of a broadcast', () => {
    const room = new Room({ tokens: { perSecond: 1, burst: 10 } })
    const { alice, bob } = two(room)
    const relay = encode({ kind: 'relay', address: bob.address, payload: utf8('x') })
    alice.sends({ kind: 'batch', frames: Array(65 - 8).fill(relay) })
    expect(bob.takeFrames('relay').length).toBe(57) // 1 + 56/8 = 8 tokens, 2 left
    alice.broadcasts('1 and 2/64')
    alice.broadcasts('not covered any more')
    expect(bob.takeFrames('broadcast').length).toBe(1)
  })

  it('gains nothing from hibernation if its debt lasts longer than that takes', () => {
    const { room, alice, bob } = two(new Room({ bytes: { perSecond: 1_000, burst: 60_000 } }))
    const payload = new Uint8Array(25_000)
    alice.sends({ kind: 'relay', address: bob.address, payload })
    alice.sends({ kind: 'relay', address: bob.address, payload })
    room.passes(10_000)
    room.host.evict()

    alice.sends({ kind: 'relay', address: bob.address, payload })
    expect(bob.takeFrames('relay').length).toBe(2)
  })

  it('loses its socket if it keeps flooding', () => {
    const { room, alice, bob } = two()
    for (let i = 0; i < TOKENS_BURST + REFUSAL_RATE.burst; i++) {
      bob.relaysTo(alice, 'much')
    }

    expect(bob.isHere).toBe(true)
    bob.relaysTo(alice, 'too much')
    expectClosed(bob, 4008, 'flooding')
    expectReconnecting(bob)
    expectAgreement(room)
  })

  it('is charged as much for invalid messages as for valid ones', () => {
    const { alice } = two()
    for (let i = 0; i < TOKENS_BURST + REFUSAL_RATE.burst + 1; i++) {
      alice.sendsBytes(Uint8Array.of(0xee))
    }

    expectClosed(alice, 4008, 'flooding')
  })
})

describe('a member that does not read its socket', () => {
  const chunk = new Uint8Array(60_000)
  const fill = (from: Person, to: Person, bytes: number) => {
    for (let sent = 0; sent < bytes; sent += chunk.length + 5) {
      from.sends({ kind: 'relay', address: to.address, payload: chunk })
    }
  }

  it('is sent data only up to the limit', () => {
    const { room, alice, bob } = two(new Room(generous))
    fill(alice, bob, 2 * UNREAD_BYTES_MAX)
    const bytes = bob.received.reduce((sum, frame) => sum + encode(frame).length, 0)
    expect(bytes).toBeLessThanOrEqual(UNREAD_BYTES_MAX)
    expect(bytes).toBeGreaterThan(UNREAD_BYTES_MAX - 65_536)
    expect(room.host.drops.of('slow-receiver')).toBeGreaterThan(60)
  })

  it('misses broadcasts, while the other members receive them', () => {
    const { room, alice, bob } = two(new Room(generous))
    const carol = new Person('carol').joins(room)
    fill(alice, bob, 2 * UNREAD_BYTES_MAX)
    alice.sends({ kind: 'broadcast', address: 0, payload: chunk })
    expect([bob.takeFrames('broadcast').length, carol.takeFrames('broadcast').length]).toEqual([
      0, 1,
    ])
  })

  it('is sent more data after it reports what it has read, but gains nothing by overstating that amount', () => {
    const { alice, bob } = two(new Room(generous))
    fill(alice, bob, 2 * UNREAD_BYTES_MAX)
    bob.takeFrames('relay')
    bob.sends({ kind: 'drained', bytes: 0xffff_ffff })
    fill(alice, bob, 2 * UNREAD_BYTES_MAX)
    const again = bob.takeFrames('relay').length
    expect(again).toBe(Math.floor(UNREAD_BYTES_MAX / (chunk.length + 5)))
  })

  it('still sees joins and leaves until the hard limit is reached, and then loses its socket', () => {
    const { room, alice, bob } = two(new Room(generous))
    fill(alice, bob, UNREAD_BYTES_MAX)
    const carol = new Person('carol').joins(room)
    expect(bob.takeFrames('member').length).toBe(1)
    const metadata = new Uint8Array(METADATA_BYTES_MAX)
    const needed = (UNREAD_BYTES_CEILING - UNREAD_BYTES_MAX) / METADATA_BYTES_MAX + 100
    for (let i = 0; i < needed; i++) {
      carol.sends({ kind: 'metadata', address: 0, metadata })
    }

    carol.metadata = metadata
    expectClosed(bob, 4013, 'slow-reader')
    expectReconnecting(bob)
    expectAgreement(room)
  })
})

// The signaling room: joining, reconnecting, leaving, and messages between members. The tests
// follow the transitions in protocol/rooms/server/README.md.

import { describe, expect, it, vi } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { RECONNECT_GRACE_MS } from '../../../protocol/core/base/timeouts.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../../protocol/core/webrtc/negotiation/limits.ts'
import {
  CLOSE_GOING_AWAY,
  CLOSE_RECONNECTING,
  REFUSAL,
} from '../../../protocol/core/wire/frame-registry.ts'
import { encode } from '../../../protocol/core/wire/frames.ts'
import {
  CONNECTIONS_OF_PEER_MAX,
  CREDENTIALS_BYTES_MAX,
  HELLO_BYTES_MAX,
  KEEP_ALIVE_MS,
  LOG_RETENTION_MS,
  METADATA_BYTES_MAX,
  PRESENCE_TIMEOUT_MS,
  ROOM_PEERS_MAX,
} from '../../../protocol/rooms/server/limits.ts'
import { changesIn } from '../../sim/roster-view.ts'
import {
  expectAgreement,
  expectClosed,
  expectGone,
  expectReconnecting,
  Person,
  Room,
} from './members.ts'

function meeting(room = new Room()) {
  const alice = new Person('alice').joins(room)
  const bob = new Person('bob').joins(room)
  const carol = new Person('carol').joins(room)

  return { room, alice, bob, carol }
}

describe('a join', () => {
  it('makes the new member and the existing members visible to each other', () => {
    const { room, alice, carol } = meeting()
    expect(carol.view.members.size).toBe(2)
    expect(alice.takeFrames('member').map(({ member }) => member.peer)).toContainEqual(carol.peer)
    expectAgreement(room)
  })

  it('sends the new member its limits, and a ping interval that is shorter than the presence timeout', () => {
    const room = new Room({ presenceTimeoutMs: 6_000, peersMax: 7 })
    const [welcome] = new Person('alice').joins(room).takeFrames('welcome')
    expect(welcome).toMatchObject({
      resumed: false,
      keepAliveMs: 2_000,
      presenceTimeoutMs: 6_000,
      peersMax: 7,
    })

    expect(welcome).toMatchObject({
      tokensPerSecond: 100,
      tokensBurst: 200,
      bytesPerSecond: 4_194_304,
    })
  })

  it('with another protocol version is refused', () => {
    const { room, alice } = meeting()
    const late = new Person('late').joins(room, { version: 2 })
    expectClosed(late, 4007, 'version-mismatch')
    expect(alice.takeFrames('member').length).toBe(2)
    expectAgreement(room)
  })

  it('is refused if its metadata is too large', () => {
    const { room } = meeting()
    const much = new Person('much').joins(room, {
      metadata: new Uint8Array(METADATA_BYTES_MAX).fill(7),
    })
    expect(much.isHere).toBe(true)
    const more = new Person('more').joins(room, {
      metadata: new Uint8Array(METADATA_BYTES_MAX + 1),
    })
    expectClosed(more, 4003, 'too-large')
    expectAgreement(room)
  })

  it('to a full room is refused until a member leaves', () => {
    const { room, bob } = meeting(new Room({ peersMax: 3 }))
    expectClosed(new Person('dave').joins(room), 4005, 'room-full')
    bob.closes()
    expect(new Person('dave').joins(room).isHere).toBe(true)
    expectAgreement(room)
  })

  it('to a full room replaces a member that stopped pinging', () => {
    const { room, bob } = meeting(new Room({ peersMax: 3 }))
    bob.vanishes()
    room.passes(PRESENCE_TIMEOUT_MS + RECONNECT_GRACE_MS)
    const dave = new Person('dave').joins(room)
    expect(dave.isHere).toBe(true)
    expectGone(bob, 'timeout')
    expectClosed(bob, 4009, 'vanished')
    expectAgreement(room)
  })

  it('to a room of 1,000 returns the whole roster, in frames that each fit into a message', () => {
    const room = new Room()
    const metadata = new Uint8Array(100)

    for (let i = 1; i < ROOM_PEERS_MAX; i++) {
      const deaf = { send: () => {}, close: () => {} } // A thousand real clients would be slow.
      const peer = new Uint8Array(32)
      new DataView(peer.buffer).setUint32(28, i)
      const join = {
        kind: 'join',
        version: 1,
        peer,
        session: new Uint8Array(16).fill(1),
        hello: new Uint8Array(),
        metadata,
      } as const

      room.host.connect(deaf, join, room.nowMs)
      room.effects.length = 0
    }

    const last = new Person('last').joins(room)
    expect(last.view.members.size).toBe(ROOM_PEERS_MAX - 1)

    for (const part of last.takeFrames('roster')) {
      expect(encode(part).length).toBeLessThanOrEqual(33_000)
    }

    expectClosed(new Person('one more').joins(room), 4005, 'room-full')
  })

  it('is assigned the lowest free slot, but not while its previous member is remembered', () => {
    const { room, bob } = meeting()
    const { address } = bob
    bob.closes()
    expect(new Person('dave').joins(room).address >>> 16).not.toBe(address >>> 16)

    room.passes(LOG_RETENTION_MS)
    const erin = new Person('erin').joins(room)
    expect(erin.address >>> 16).toBe(address >>> 16)
    expect(erin.address).not.toBe(address)
  })
})

describe('a new member’s hello', () => {
  const hello = new Uint8Array(HELLO_BYTES_MAX).fill(9)

  it('reaches all current members of a small room, but not those who join later', () => {
    const { room, alice, bob } = meeting()
    for (const person of [alice, bob]) {
      person.takeFrames('member')
    }

    const dave = new Person('dave').joins(room, { hello })
    expect(dave.takeFrames('welcome')).toMatchObject([{ greeted: true }])

    for (const person of [alice, bob]) {
      expect(person.takeFrames('member')).toMatchObject([{ hello }])
    }

    const late = new Person('late').joins(room)
    expect(late.takeFrames('welcome')).toMatchObject([{ greeted: false }])
    const most = Math.max(...late.takeFrames('roster').map((part) => encode(part).length))
    expect(most).toBeLessThan(HELLO_BYTES_MAX)
  })

  it('reaches only its parent in a large room, where guests do not count', () => {
    const room = new Room()
    const people = Array.from({ length: SMALL_ROOM_PEERS_MAX }, (_, n) =>
      new Person(`${n}`).joins(room, { credentials: new Uint8Array(n === 0 ? 0 : 1) }),
    )
    for (const person of people) {
      person.takeFrames('member')
    }

    const late = new Person('late').joins(room, { hello })
    expect(late.takeFrames('welcome')).toMatchObject([{ greeted: true }])

    for (const person of people) {
      const relayed = person === people[2] ? [{ address: late.address, payload: hello }] : []
      expect(person.received.filter(({ kind }) => kind === 'relay')).toMatchObject(relayed)
      expect(person.takeFrames('member')).toMatchObject([{ hello: new Uint8Array() }])
    }
  })

  it('is not stored', () => {
    const room = new Room()
    new Person('alice').joins(room, { hello })
    const [member] = room.effects.flatMap((effect) =>
      effect.kind === 'accept' ? [effect.member] : [],
    )
    for (const bytes of [member?.peer, member?.session, member?.metadata]) {
      expect(bytes?.buffer.byteLength).toBe(bytes?.length)
    }
  })

  it('is refused if it is too large', () => {
    const { room } = meeting()
    const more = new Person('more').joins(room, { hello: new Uint8Array(HELLO_BYTES_MAX + 1) })
    expectClosed(more, 4003, 'too-large')
    expectAgreement(room)
  })
})

describe('a reconnect', () => {
  it('with the same session keeps the address, and is no leave', () => {
    const { room, alice, bob, carol } = meeting()
    const { address, socket: before } = bob

    for (const other of [alice, carol]) {
      other.takeFrames('member')
    }

    bob.resumes(room)
    expect(bob.takeFrames('welcome')).toMatchObject([{ resumed: true, address }])
    expect(before?.closedWith).toEqual({ code: 4000 + REFUSAL.superseded, reason: 'superseded' })

    for (const other of [alice, carol]) {
      expect(other.takeFrames('member')).toMatchObject([
        { member: { address, state: 'connected' } },
      ])
    }

    expectAgreement(room)
    alice.relaysTo(bob, 'still here?')
    expect(bob.takeFrames('relay')).toMatchObject([
      { address: alice.address, payload: utf8('still here?') },
    ])
  })

  it('with new metadata causes that metadata to be sent to the other members', () => {
    const { room, alice, bob } = meeting()
    bob.resumes(room, { metadata: utf8('moved') })
    expect(alice.takeChanges('connected').at(-1)).toMatchObject({ metadata: utf8('moved') })
    expectAgreement(room)
  })

  it('within the grace period is neither a leave nor a join, even if the room is full', () => {
    const { room, alice, bob } = meeting(new Room({ peersMax: 3 }))
    const { address } = bob
    const seen = alice.received.length
    bob.breaks()
    room.passes(RECONNECT_GRACE_MS - 1)
    room.host.evict()
    expectClosed(new Person('dave').joins(room), 4005, 'room-full')

    expect(bob.resumes(room).takeFrames('welcome')).toMatchObject([{ resumed: true, address }])
    expect(changesIn(alice.received.slice(seen)).map(({ state }) => state)).toEqual([
      'reconnecting',
      'connected',
    ])
    expectAgreement(room)
  })

  it('is awaited by members that join in the meantime too', () => {
    const { room, bob } = meeting()
    bob.breaks()
    new Person('dave').joins(room)
    expectReconnecting(bob)
  })

  it.each([false, true])('with other credentials is a leave and a join (lost: %s)', (isLost) => {
    const { room, alice, bob } = meeting()
    if (isLost) {
      bob.breaks()
    }

    const credentials = new Uint8Array(CREDENTIALS_BYTES_MAX).fill(1)
    bob.resumes(room, { credentials })

    expect(alice.received.slice(-2)).toMatchObject([
      { member: { state: 'closed' } },
      { member: { credentials } },
    ])
    expectAgreement(room)
  })

  it('makes the member the newest one, whether or not the room has noticed the loss', () => {
    const { room, alice, carol } = meeting()
    const connectedAtMs = (person: Person) => room.memberOf(person)?.changedAtMs ?? 0
    alice.resumes(room)
    expect(connectedAtMs(alice)).toBeGreaterThan(connectedAtMs(carol))

    carol.breaks()
    room.host.evict()
    carol.resumes(room)
    expect(connectedAtMs(carol)).toBeGreaterThan(connectedAtMs(alice))
  })

  it('after a restart gets a later time even if the clock is behind, within a bound', () => {
    const { room, alice, bob } = meeting()
    const positionMs = room.nowMs + 5_000
    room.crashes()

    alice.resumes(room, { membership: { positionMs } })
    expect(alice.takeFrames('welcome')[0]?.joinedAtMs).toBeGreaterThan(positionMs)
    bob.resumes(room, { membership: { positionMs: 2 ** 48 - 1 } })
    expect(bob.takeFrames('welcome')[0]?.joinedAtMs).toBeLessThan(room.nowMs + 61_000)
  })

  it('that claims a late position changes neither the clock nor the grace period of others', () => {
    const { room, alice, bob, carol } = meeting()
    room.crashes()

    alice.resumes(room)
    carol.resumes(room, { membership: { positionMs: 2 ** 48 - 1 } })
    bob.resumes(room)

    expect(bob.takeFrames('welcome')[0]).toMatchObject({ nowMs: room.nowMs, hasGap: false })
  })

  it('restarts the presence timeout', () => {
    const { room, alice, bob } = meeting()
    room.passes(10 * KEEP_ALIVE_MS)
    bob.resumes(room)
    bob.vanishes()
    alice.sweeps()
    expect(bob.isHere).toBe(true)
    room.passes(PRESENCE_TIMEOUT_MS + 1)
    alice.sweeps()
    expectReconnecting(bob)
  })

  it('does not reset the rate limit', () => {
    const room = new Room({ tokens: { perSecond: 1, burst: 4 } })
    const alice = new Person('alice').joins(room)

    for (let i = 0; i < 3; i++) {
      alice.broadcasts('much')
    }

    alice.resumes(room)
    alice.broadcasts('more')
    expect(alice.takeFrames('refusal')).toMatchObject([{ code: 'rate-limited' }])
  })

  it('adds a member if the session differs, so a peer can join from several tabs', () => {
    const { room, alice, bob } = meeting()
    const again = new Person('bob')
    again.peer.set(bob.peer)
    again.joins(room)
    expect([bob.isHere, again.isHere]).toEqual([true, true])
    expect(alice.takeChanges('closed')).toEqual([])
    expectAgreement(room)
    alice.relaysTo(again, 'to the second tab')
    expect([bob.takeFrames('relay').length, again.takeFrames('relay').length]).toEqual([0, 1])
    bob.closes()
    expect(again.isHere).toBe(true)
    expectAgreement(room)
  })

  it('beyond the peer’s connection limit is refused until one of its connections expires', () => {
    const room = new Room()
    const tabs = Array.from({ length: CONNECTIONS_OF_PEER_MAX + 1 }, () => {
      const tab = new Person('alice')
      tab.peer.set(room.people[0]?.peer ?? tab.peer)
      return tab.joins(room)
    })

    const last = tabs.at(-1) as Person
    expectClosed(last, 4005, 'room-full')
    tabs[0]?.vanishes()
    room.passes(PRESENCE_TIMEOUT_MS + 1)
    expect(last.joins(room).isHere).toBe(true)
    expectAgreement(room)
  })
})

describe('a leave', () => {
  it('is announced when the grace period has ended', () => {
    const { room, alice, bob } = meeting()
    bob.breaks()
    room.passes(RECONNECT_GRACE_MS - 1)
    alice.sweeps()
    expectReconnecting(bob)

    room.host.evict()
    room.passes(1)
    alice.sweeps()
    expectGone(bob, 'timeout')
  })

  it.each([CLOSE_GOING_AWAY, CLOSE_RECONNECTING, 1005, 1006])(
    'is not caused by an abandoned handshake that closes with the code %i',
    (code) => {
      const { room, bob } = meeting()
      bob.broadcasts('hello')
      room.passes(1_000)
      bob.resumes(room).closesWith(code)
      expectReconnecting(bob)
    },
  )

  it('is immediate when a browser closes the tab', () => {
    const { room, bob } = meeting()
    room.passes(KEEP_ALIVE_MS)
    bob.closesWith(CLOSE_GOING_AWAY)
    expectGone(bob, 'closed')
  })

  it('is immediate when a reconnecting member is banned', () => {
    const { room, bob } = meeting()
    bob.breaks()
    room.host.ban(bob.peer, room.nowMs)
    expectGone(bob, 'revoked')
  })

  it('is announced at once for a member that closes, but not for one that is silent', () => {
    const { room, alice, bob } = meeting()
    bob.closes()
    expectGone(bob, 'closed')
    const dave = new Person('dave').joins(room)
    dave.vanishes()
    room.passes(PRESENCE_TIMEOUT_MS)
    alice.sweeps()
    expect(dave.isHere).toBe(true)
    room.passes(1)
    alice.sweeps()
    expectReconnecting(dave)
    expectClosed(dave, 4009, 'vanished')
    expectAgreement(room)
  })

  it('is announced only once, even if two sweeps in the same message detect it', () => {
    const { room, alice, bob, carol } = meeting()
    bob.vanishes()
    room.passes(PRESENCE_TIMEOUT_MS + RECONNECT_GRACE_MS)
    const sweep = encode({ kind: 'sweep' })
    alice.sends({ kind: 'batch', frames: [sweep, sweep] })
    expect(carol.takeChanges('timeout')).toMatchObject([{ address: bob.address }])
    expectAgreement(room)
  })

  it('that a sweep detects takes effect before the later frames of the same message are handled', () => {
    const { room, alice, bob } = meeting()
    bob.vanishes()
    room.passes(PRESENCE_TIMEOUT_MS + 1)
    const relay = encode({ kind: 'relay', address: bob.address, payload: utf8('there?') })
    alice.sends({ kind: 'batch', frames: [encode({ kind: 'sweep' }), relay] })
    expect(room.host.drops.of('no-such-member')).toBe(1)
  })

  it('by timeout is postponed when the member sends a sweep, because a sweep counts as a ping', () => {
    const { room, alice, bob } = meeting()
    bob.vanishes()
    room.passes(PRESENCE_TIMEOUT_MS)
    bob.sweeps()
    room.passes(PRESENCE_TIMEOUT_MS)
    alice.sweeps()
    expect(bob.isHere).toBe(true)
    expect(alice.takeFrames('swept')).toHaveLength(1)
  })

  it('by timeout is postponed by any message, because pings can be queued behind a long upload', () => {
    const { room, alice, bob } = meeting()
    bob.vanishes()
    room.passes(PRESENCE_TIMEOUT_MS)
    bob.sends({ kind: 'relay', address: alice.address, payload: new Uint8Array(1) })
    room.passes(PRESENCE_TIMEOUT_MS)
    alice.sweeps()
    expect(bob.isHere).toBe(true)
  })

  it('is never caused by the member’s own sweep', () => {
    const { room, alice } = meeting()
    alice.vanishes()
    room.passes(PRESENCE_TIMEOUT_MS + 1)
    alice.sweeps()
    expect(alice.isHere).toBe(true)
  })
})

describe('a frame', () => {
  it('to one member reaches only that member, and carries the sender’s address', () => {
    const { alice, bob, carol } = meeting()
    alice.relaysTo(bob, 'hello')
    expect(bob.takeFrames('relay')).toEqual([
      { kind: 'relay', address: alice.address, payload: utf8('hello') },
    ])
    expect([...carol.takeFrames('relay'), ...alice.takeFrames('relay')]).toEqual([])
  })

  it('to everyone reaches all other members', () => {
    const { alice, bob, carol } = meeting()
    alice.broadcasts('hello all')
    const said = [{ kind: 'broadcast', address: alice.address, payload: utf8('hello all') }]
    expect([
      bob.takeFrames('broadcast'),
      carol.takeFrames('broadcast'),
      alice.takeFrames('broadcast'),
    ]).toEqual([said, said, []])
  })

  it('with metadata reaches all other members, and members who join later find the metadata in the roster', () => {
    const { room, alice, bob } = meeting()
    bob.describes('away')
    bob.metadata = Uint8Array.from(utf8('away'))
    expect(alice.takeFrames('metadata')).toEqual([
      { kind: 'metadata', address: bob.address, metadata: utf8('away') },
    ])
    new Person('dave').joins(room)
    expectAgreement(room)
  })

  it('to one member loads no other member and no row after hibernation', () => {
    const { room, alice, bob } = meeting()
    room.host.evict()
    const loads = [vi.spyOn(room.host, 'all'), vi.spyOn(room.host, 'loadAbsent')]
    alice.relaysTo(bob, 'hello')

    expect(bob.takeFrames('relay')).toHaveLength(1)
    expect(loads.flatMap(({ mock }) => mock.calls)).toEqual([])
  })

  it('in a batch is delivered in order', () => {
    const { alice, bob } = meeting()
    const words = ['one', 'two', 'three']
    const frames = words.map((word) =>
      encode({ kind: 'relay', address: bob.address, payload: utf8(word) }),
    )
    alice.sends({ kind: 'batch', frames })
    expect(bob.takeFrames('relay').map(({ payload }) => payload)).toEqual(words.map(utf8))
  })

  it('to a former member is dropped, even if its slot is taken again', () => {
    const { room, alice, bob } = meeting()
    const { address } = bob
    bob.closes()
    room.passes(LOG_RETENTION_MS)
    const dave = new Person('dave').joins(room)
    expect(dave.address >>> 16).toBe(address >>> 16)

    alice.sends({ kind: 'relay', address, payload: utf8('bob?') })
    expect(dave.takeFrames('relay')).toEqual([])
    expect(room.host.drops.of('no-such-member')).toBe(1)
  })
})

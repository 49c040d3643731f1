// What a room remembers for the members that reconnect: each sender's tail, and those who have
// left.

import { describe, expect, it, vi } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { RECONNECT_GRACE_MS } from '../../../protocol/core/base/timeouts.ts'
import { CLOSE_REVOKED } from '../../../protocol/core/wire/frame-registry.ts'
import { encode } from '../../../protocol/core/wire/frames.ts'
import {
  APPEND_BYTES_MAX,
  AWAITED_MAX,
  CONNECTIONS_OF_PEER_MAX,
  LEFT_MEMBERS_MAX,
  LOG_RETENTION_MS,
  METADATA_BYTES_MAX,
  ROOM_TAILS_BYTES_MAX,
  SAVED_TAIL_BYTES_MAX,
  TAIL_BYTES_MAX,
  TIME_LEAD_MAX_MS,
} from '../../../protocol/rooms/server/limits.ts'
import { expectAgreement, expectGone, Person, Room } from './members.ts'

const GENEROUS = { tokens: { perSecond: 1e6, burst: 1e6 }, bytes: { perSecond: 1e9, burst: 1e9 } }

function meeting(room = new Room()) {
  const [alice, bob] = [new Person('alice').joins(room), new Person('bob').joins(room)]
  return { room, alice, bob }
}

function anotherTabOf(person: Person): Person {
  const tab = new Person('tab')
  tab.peer.set(person.peer)
  return tab.joins(person.room)
}

const welcomeOf = ({ received }: Person) => received.find((frame) => frame.kind === 'welcome')
const loggedOf = ({ received }: Person) => received.filter((frame) => frame.kind === 'logged')
const textsOf = (person: Person) =>
  loggedOf(person).map(({ payload }) => new TextDecoder().decode(payload))
const rosterOf = ({ received }: Person) =>
  received.flatMap((frame) => (frame.kind === 'roster' ? frame.members : []))

describe('an appended frame', () => {
  it('reaches the others and is confirmed, even if it repeats or is out of order', () => {
    const { room, alice, bob } = meeting()
    for (const number of [2, 2, 1]) {
      alice.appends(`${number}`, number)
    }

    expect(textsOf(bob)).toEqual(['2', '2', '1'])
    expect(new Set(loggedOf(bob).map(({ atMs }) => atMs)).size).toBe(3)
    expect(alice.takeFrames('appended').map(({ number }) => number)).toEqual([2, 2, 1])
    expect(rosterOf(new Person('carol').joins(room))[0]?.mark.number).toBe(2)
  })

  it('is kept at the largest size, and refused beyond it', () => {
    const { room, alice, bob } = meeting()
    bob.breaks()
    alice.appends('x'.repeat(APPEND_BYTES_MAX))
    alice.appends('x'.repeat(APPEND_BYTES_MAX + 1))

    expect(alice.takeFrames('refusal')).toMatchObject([{ code: 'too-large' }])
    expect(textsOf(bob.resumes(room)).map(({ length }) => length)).toEqual([APPEND_BYTES_MAX])
  })

  it('is refused without the right to send', () => {
    const { room, alice, bob } = meeting()
    vi.spyOn(room.host, 'maySend').mockReturnValue(false)
    alice.appends('hello')

    expect(alice.takeFrames('refusal')).toMatchObject([{ code: 'not-allowed' }])
    expect(textsOf(bob)).toEqual([])
  })

  it('writes one attachment and no row', () => {
    const { room, alice } = meeting()
    room.effects.length = 0
    alice.appends('hello')

    const saved = room.effects.flatMap((effect) => (effect.kind === 'save' ? [effect.member] : []))
    expect(new Set(saved)).toEqual(new Set([room.memberOf(alice)]))
    expect(room.host.rowsWritten).toBe(0)
  })

  it.each(['append', 'metadata'])('shares a limit with the peer’s other tabs (%s)', (kind) => {
    const { alice, bob } = meeting(new Room({ bytes: { perSecond: 1_000, burst: 20_000 } }))
    for (const tab of [alice, anotherTabOf(alice)]) {
      const text = 'x'.repeat(METADATA_BYTES_MAX)
      kind === 'append' ? tab.appends(text) : tab.describes(text)
    }

    expect(bob.takeFrames(kind === 'append' ? 'logged' : 'metadata')).toHaveLength(1)
  })
})

describe('the room’s time', () => {
  it('continues after hibernation, also beyond a frame that was too large to save', () => {
    const room = new Room()
    const bob = new Person('bob').joins(room, { membership: { positionMs: room.nowMs + 30_000 } })
    const alice = new Person('alice').joins(room)
    alice.appends('x'.repeat(2 * SAVED_TAIL_BYTES_MAX))
    const { positionMs } = bob.view
    room.host.evict()

    const carol = new Person('carol').joins(room)
    expect(welcomeOf(carol)?.sinceMs).toBeGreaterThan(positionMs)
    expect(welcomeOf(carol)?.openedAtMs).toBe(welcomeOf(bob)?.openedAtMs)
  })

  it('cannot be driven far ahead of the clock by a flood', () => {
    const room = new Room(GENEROUS)
    const membership = { positionMs: room.nowMs + TIME_LEAD_MAX_MS - 100 }
    const [alice, bob] = [new Person('a').joins(room, { membership }), new Person('b').joins(room)]
    for (let number = 1; number <= 200; number++) {
      alice.appends('x', number)
    }

    expect(bob.view.positionMs).toBe(room.nowMs + TIME_LEAD_MAX_MS)
  })
})

describe('a replay', () => {
  it.each([false, true])('has what was missed, also from a visitor (evicted: %s)', (isEvicted) => {
    const { room, alice, bob } = meeting()
    alice.appends('read')
    bob.breaks()

    const visitor = new Person('visitor').joins(room, { metadata: utf8('passing') })
    alice.appends('one', 2)
    visitor.appends('two')
    alice.appends('three', 3)
    visitor.closes()
    if (isEvicted) {
      room.host.evict()
    }

    expect(textsOf(bob.resumes(room))).toEqual(['one', 'two', 'three'])
    expect(welcomeOf(bob)).toMatchObject({ resumed: true, hasGap: false })
    expect(rosterOf(bob)).toMatchObject([
      { address: visitor.address, state: 'closed', mark: { number: 1 }, metadata: utf8('passing') },
      { address: alice.address, state: 'connected', mark: { number: 3 } },
    ])
  })

  it('has the newest frames after hibernation, and all those of a member that has left', () => {
    const { room, alice, bob } = meeting()
    const carol = new Person('carol').joins(room)
    bob.breaks()
    for (let number = 1; number <= 10; number++) {
      alice.appends(`a${number}`.padEnd(1_000), number)
      carol.appends(`c${number}`.padEnd(1_000), number)
    }

    carol.closes()
    room.host.evict()

    const texts = textsOf(bob.resumes(room)).map((text) => text.trim())
    expect(texts.filter((text) => text[0] === 'a')).toEqual(['a6', 'a7', 'a8', 'a9', 'a10'])
    expect(texts.filter((text) => text[0] === 'c')).toHaveLength(10)
  })

  it('omits frames that are too old, and all frames if none are wanted', () => {
    const { room, alice, bob } = meeting()
    const { positionMs } = bob.view
    alice.appends('old')
    room.passes(LOG_RETENTION_MS + 100)
    const carol = new Person('carol').joins(room)
    carol.appends('new')

    expect(textsOf(bob.resumes(room, { membership: { positionMs } }))).toEqual(['new'])
    bob.resumes(room, { membership: { positionMs, wantsReplay: false } })
    expect(textsOf(bob)).toEqual([])
  })

  it('keeps a quiet member’s frame while others flood the room', () => {
    const { room, alice, bob } = meeting(new Room(GENEROUS))
    bob.breaks()
    alice.appends('quiet')

    for (let bytes = 0; bytes < 2 * ROOM_TAILS_BYTES_MAX; bytes += TAIL_BYTES_MAX) {
      const flooder = new Person('flooder').joins(room)
      for (let number = 1; number <= 10; number++) {
        flooder.appends('x'.repeat(20_000), number)
      }
      flooder.closes()
    }

    const texts = textsOf(bob.resumes(room))
    expect(texts[0]).toBe('quiet')
    expect(texts.join('').length).toBeLessThanOrEqual(ROOM_TAILS_BYTES_MAX)
    expect(texts.join('').length).toBeGreaterThan(ROOM_TAILS_BYTES_MAX / 2)
  })

  it('cannot be downloaded again and again', () => {
    const { room, alice, bob } = meeting()
    alice.appends('x'.repeat(APPEND_BYTES_MAX))

    const replays = Array.from(
      { length: 100 },
      () => loggedOf(bob.resumes(room, { membership: { positionMs: 1 } })).length,
    )
    expect([replays[0], replays.at(-1)]).toEqual([1, 0])
  })

  it('shows a newcomer nothing from before its join, whatever position it claims', () => {
    const { room, alice, bob } = meeting()
    alice.appends('secret')
    alice.closes()

    const late = new Person('late').joins(room, { membership: { positionMs: 1 } })
    expect(textsOf(late)).toEqual([])
    expect(rosterOf(late)).toMatchObject([{ address: bob.address }])
  })

  it('has the rights of the members without a socket ahead of the roster', () => {
    const { room, alice, bob } = meeting()
    vi.spyOn(room.host, 'getAccessFrame').mockImplementation(({ session }) =>
      encode({ kind: 'access', session, denied: 0, user: '{}' }),
    )
    bob.breaks()
    alice.closes()
    room.host.evict()

    expect(bob.resumes(room).received).toMatchObject([
      { kind: 'welcome' },
      { kind: 'access', session: alice.session },
      { kind: 'roster', members: [{ state: 'closed' }] },
    ])
  })
})

describe('a gap', () => {
  it.each([RECONNECT_GRACE_MS, 10 * LOG_RETENTION_MS])('follows an absence of %i ms', (ms) => {
    const { room, alice, bob } = meeting()
    const before = welcomeOf(bob)
    bob.breaks()
    room.passes(ms)
    alice.sweeps()

    const mark = { number: 7, seenAtMs: 1 }
    bob.resumes(room, { membership: { mark } })
    expect(welcomeOf(bob)).toMatchObject({ resumed: false, hasGap: true })
    expect(welcomeOf(bob)?.sinceMs).toBeGreaterThan(before?.sinceMs ?? 0)
    expect(alice.view.members.get(bob.address)?.mark).toEqual(mark)

    room.crashes()
    expect(welcomeOf(bob.resumes(room))?.hasGap).toBe(false)
  })

  it('does not follow a restart, even if the room’s time was ahead of the clock', () => {
    const { room, alice, bob } = meeting()
    const before = welcomeOf(alice)
    for (let number = 1; number <= 50; number++) {
      alice.appends('x', number)
    }

    room.nowMs++
    room.crashes()
    for (const person of [alice, bob]) {
      expect(welcomeOf(person.resumes(room))).toMatchObject({ resumed: false, hasGap: false })
      expect(welcomeOf(person)?.openedAtMs).toBeGreaterThan(before?.openedAtMs ?? 0)
    }
  })

  it('is reported to a member that has missed an evicted record, also after hibernation', () => {
    const { room, alice, bob } = meeting()
    bob.breaks()
    for (let count = 0; count <= LEFT_MEMBERS_MAX; count++) {
      new Person('visitor').joins(room).closes()
    }

    room.host.evict()
    expect(room.host.rows.size).toBe(LEFT_MEMBERS_MAX + 1)
    expect(welcomeOf(bob.resumes(room))).toMatchObject({ resumed: true, hasGap: true })
    expect(welcomeOf(alice.resumes(room))?.hasGap).toBe(false)
  })
})

describe('after a restart', () => {
  it('an awaited member gets what has happened since its witness returned', () => {
    const { room, alice, bob } = meeting()
    const [carol, dave] = [new Person('carol').joins(room), new Person('dave').joins(room)]
    room.crashes()

    dave.resumes(room).appends('before the witness')
    alice.resumes(room).awaits(bob).appends('early')
    alice.closes()

    expect(textsOf(bob.resumes(room))).toEqual(['early'])
    expect(rosterOf(bob).map(({ state }) => state)).toEqual(['closed', 'connected'])
    expect(textsOf(carol.resumes(room))).toEqual([])
  })

  it('the ban of an awaited member is reported once, also to a witness that was reconnecting', () => {
    const { room, alice, bob } = meeting()
    const carol = new Person('carol').joins(room)
    room.crashes()
    alice.resumes(room).awaits(bob)
    carol.resumes(room).breaks()
    expect(room.effects).toContainEqual({ kind: 'checkBan', peer: bob.peer })

    room.host.ban(bob.peer, room.nowMs)
    room.host.ban(bob.peer, room.nowMs)

    const listing = { address: 0, peer: bob.peer, session: bob.session, sinceMs: 0 }
    expect(alice.takeChanges('revoked')).toMatchObject([listing])
    expect(rosterOf(carol.resumes(room))[0]).toMatchObject({ ...listing, state: 'revoked' })
  })

  it('a lying witness forces only a few key changes, and cannot crowd out another witness', () => {
    const { room, alice, bob } = meeting(new Room(GENEROUS))
    const invent = (count: number, peer?: Uint8Array) =>
      Array.from({ length: count }, () => ({
        peer: peer ?? crypto.getRandomValues(new Uint8Array(32)),
        session: crypto.getRandomValues(new Uint8Array(16)),
      }))

    const banned = new Person('banned')
    bob.sends({ kind: 'awaiting', members: invent(100, banned.peer) })
    for (let liar = 0; liar < 6; liar++) {
      new Person('liar').joins(room).sends({ kind: 'awaiting', members: invent(AWAITED_MAX) })
    }

    alice.awaits(banned)
    room.host.ban(banned.peer, room.nowMs)

    expect(alice.takeChanges('revoked')).toHaveLength(CONNECTIONS_OF_PEER_MAX + 1)
    const checks = room.effects.filter(({ kind }) => kind === 'checkBan')
    expect(checks.length).toBeLessThan(5 * AWAITED_MAX)
  })
})

describe('a member that has left', () => {
  it('is reported as revoked if it is banned, but not a second time', () => {
    const { room, alice, bob } = meeting()
    bob.closes()
    room.host.evict()
    room.host.dispatch({ kind: 'banWhere', isBanned: () => true }, room.nowMs)
    room.host.ban(bob.peer, room.nowMs)

    expect(alice.takeChanges('revoked')).toMatchObject([{ address: bob.address }])
  })

  it('cannot claim to have lost access on an open edge', () => {
    const { bob } = meeting()
    bob.closesWith(CLOSE_REVOKED)
    expectGone(bob, 'closed')
  })
})

it('the close of a socket that the room could not see on waking spares its successor', () => {
  const { room, alice, bob } = meeting()
  const unseen = room.memberOf(bob)!
  room.crashes()
  alice.resumes(room)
  bob.resumes(room)

  room.host.dispatch({ kind: 'socketClosed', member: unseen, code: 1_006 }, room.nowMs)
  expectAgreement(room)
  expect(room.host.rows.size).toBe(0)
})

describe('storage', () => {
  it('is not written for a member that leaves last', () => {
    const room = new Room()
    const alice = new Person('alice').joins(room)
    alice.appends('hello')
    alice.closes()

    expect(room.host.rowsWritten).toBe(0)
  })

  it('costs two rows for a leave or a reconnect, and one for the alarm that they share', () => {
    const { room, alice, bob } = meeting()
    bob.breaks()
    bob.resumes(room).closes()
    alice.closes()
    room.passes(10 * LOG_RETENTION_MS)

    expect(room.host.rowsWritten).toBe(5)
    expect(room.host.hasStorage).toBe(false)
  })

  it.each(['evicted', 'restarted'])('is freed in an empty room that was %s', (how) => {
    const { room, alice, bob } = meeting()
    bob.closes()
    room.passes(LOG_RETENTION_MS)
    alice.breaks()
    how === 'evicted' ? room.host.evict() : room.crashes()
    expect(room.host.hasStorage).toBe(true)

    room.passes(3 * LOG_RETENTION_MS)
    expect(room.host).toMatchObject({ hasStorage: false, alarmAtMs: undefined })
  })
})

// The room's log: its order, its replay, its limits, and how it survives hibernation.

import { describe, expect, it, vi } from 'vitest'
import { RECONNECT_GRACE_MS } from '../../../../protocol/core/base/timeouts.ts'
import {
  APPEND_BYTES_MAX,
  AWAITED_MAX,
  CONNECTIONS_OF_PEER_MAX,
  LOG_BYTES_MAX,
  LOG_RETENTION_MS,
  METADATA_BYTES_MAX,
  SHARE_BYTES_MAX,
  UNREAD_BYTES_CEILING,
} from '../../../../protocol/core/room/server/limits.ts'
import { packMember } from '../../../../protocol/core/room/server/member.ts'
import { CLOSE_REVOKED } from '../../../../protocol/core/wire/frame-registry.ts'
import { encode } from '../../../../protocol/core/wire/frames.ts'
import { expectAgreement, expectClosed, expectGone, Person, Room } from './members.ts'

const UNLIMITED = {
  tokens: { perSecond: 1e9, burst: 1e9 },
  bytes: { perSecond: 1e9, burst: 4e9 },
}

function meeting(room = new Room()) {
  const [alice, bob, carol] = ['alice', 'bob', 'carol'].map((name) => new Person(name).joins(room))
  return { room, alice: alice!, bob: bob!, carol: carol! }
}

/** Returns the start of each logged payload that has arrived since the last call. */
function textsOf(person: Person): string[] {
  return person
    .takeFrames('logged')
    .map(({ payload }) => new TextDecoder().decode(payload).slice(0, 12))
}

describe('an appended frame', () => {
  it('reaches the others, and is confirmed to its sender with the same position', () => {
    const { alice, bob } = meeting()
    alice.appends('hello', 7)

    expect(alice.takeFrames('appended')).toEqual([{ kind: 'appended', position: 4, token: 7 }])
    expect(bob.takeFrames('logged')).toMatchObject([{ position: 4, address: alice.address }])
  })

  it('is refused if it is too large', () => {
    const { alice, bob } = meeting()
    alice.appends('x'.repeat(APPEND_BYTES_MAX + 1))

    expect(alice.takeFrames('refusal')).toMatchObject([{ code: 'too-large' }])
    expect(textsOf(bob)).toEqual([])
  })

  it('is limited to 256 KiB a second, so that one member cannot outrun the readers', () => {
    const { room, alice, bob } = meeting()
    for (let tenth = 0; tenth < 100; tenth++) {
      alice.appends('x'.repeat(64_000))
      room.nowMs += 100
    }

    expect(textsOf(bob).length * 64_000).toBeLessThan(12 * 256 * 1_024)
  })

  it('causes a few attachment writes, however large the room is', () => {
    const room = new Room()
    const people = Array.from({ length: 100 }, () => new Person('member').joins(room))
    room.effects.length = 0
    people[50]!.appends('hello')

    const saved = room.effects.flatMap((effect) => (effect.kind === 'save' ? [effect.member] : []))
    expect(new Set(saved).size).toBeLessThanOrEqual(4)
  })
})

describe.each([false, true])('a replay (hibernating after each step: %s)', (hibernates) => {
  const step = (room: Room, action: () => unknown) => {
    action()
    if (hibernates) {
      room.host.evict()
    }
  }

  it('has what was missed in order, also from a visitor that came and went', () => {
    const { room, alice, bob } = meeting()
    const visitor = new Person('visitor')
    step(room, () => alice.appends('before'))
    step(room, () => bob.breaks())
    step(room, () => alice.appends('during'))
    step(room, () => alice.closes())
    step(room, () => visitor.joins(room))
    step(room, () => visitor.appends('visiting'))
    step(room, () => visitor.closes())
    bob.resumes(room)

    const kinds = bob.received.map(({ kind }) => kind).join(' ')
    expect(kinds).toBe('welcome logged left joined logged left roster')
    expect(textsOf(bob)).toEqual(['during', 'visiting'])
    expectAgreement(room)
  })

  it('confirms the frames whose confirmation was lost', () => {
    const { room, bob } = meeting()
    step(room, () => bob.appends('unconfirmed', 9))
    bob.view.position--
    bob.resumes(room)

    expect(bob.takeFrames('appended')).toMatchObject([{ token: 9 }])
  })

  it('omits entries that are too old', () => {
    const { room, alice, bob } = meeting()
    const { position } = bob.view
    step(room, () => alice.appends('old'))
    room.passes(LOG_RETENTION_MS)
    step(room, () => alice.appends('recent'))
    room.passes(1)

    expect(textsOf(bob.resumes(room, { membership: { position } }))).toEqual(['recent'])
  })

  it('keeps a quiet member’s frame while another member floods the log', () => {
    const { room, alice, bob, carol } = meeting(new Room(UNLIMITED))
    step(room, () => bob.breaks())
    step(room, () => alice.appends('before'))

    for (let bytes = 0; bytes < 2 * LOG_BYTES_MAX; bytes += 4_000) {
      step(room, () => carol.appends('flood'.padEnd(4_000)))
    }

    step(room, () => alice.appends('after'))
    const texts = textsOf(bob.resumes(room))

    expect(texts.filter((text) => !text.startsWith('flood'))).toEqual(['before', 'after'])
    expect(texts.length * 4_000).toBeLessThan(LOG_BYTES_MAX + 8_000)
  })
})

it('a newcomer gets no replay', () => {
  const { room, alice } = meeting()
  alice.appends('earlier')
  expect(textsOf(new Person('dave').joins(room))).toEqual([])
})

describe('a join that asks for entries from before its membership', () => {
  it.each([
    ['this log', 0],
    ['a log from before a restart', -1],
  ])('gets no frame and no former member if it claims to know %s', (_, offset) => {
    const { room, alice, bob } = meeting()
    alice.appends('earlier')
    bob.closes()
    const membership = { logId: alice.view.logId + offset, position: 0 }
    const eve = new Person('eve').joins(room, { membership })

    expect(textsOf(eve)).toEqual([])
    expect(eve.knew(bob.address)).toBe(false)
    expect(textsOf(eve.resumes(room, { membership }))).toEqual([])
  })

  it('gets nothing that was sent since it left', () => {
    const { room, alice, bob } = meeting()
    bob.closes()
    alice.appends('behind his back')

    expect(textsOf(bob.resumes(room))).toEqual([])
  })

  it('gets no more than the accomplice that awaits it has seen', () => {
    const { room, alice, bob, carol } = meeting()
    room.crashes()
    alice.resumes(room).appends('earlier')
    bob.resumes(room).awaits(carol).appends('later')

    expect(textsOf(carol.resumes(room))).toEqual(['later'])
  })
})

describe('all connections of a peer', () => {
  const tabsOf = (room: Room) =>
    Array.from({ length: 16 }, () => {
      const tab = new Person('tab')
      tab.peer.fill(7)
      return tab.joins(room)
    })

  it('share one limit on appends', () => {
    const { room, bob } = meeting()
    for (const tab of tabsOf(room)) {
      tab.appends('x'.repeat(64_000))
    }

    expect(textsOf(bob)).toHaveLength(8)
  })

  it('share that limit for their metadata too', () => {
    const { room, bob } = meeting()
    for (const tab of tabsOf(room)) {
      for (let count = 0; count < 40; count++) {
        tab.describes('x'.repeat(1_000))
      }
    }

    expect(bob.takeFrames('metadata').length).toBeLessThan(600)
  })

  it('count as one sender when the log is full', () => {
    const { room, alice, bob } = meeting(new Room(UNLIMITED))
    bob.breaks()

    for (const sender of [alice, alice, alice, ...tabsOf(room)]) {
      sender.appends('x'.repeat(64_000))
    }

    const replayed = bob.resumes(room).takeFrames('logged')
    expect(replayed.filter(({ address }) => address === alice.address)).toHaveLength(3)
  })

  it('cannot download the log again and again', () => {
    const { room, alice, bob } = meeting(new Room(UNLIMITED))
    for (let count = 0; count < 16; count++) {
      alice.appends('x'.repeat(64_000))
    }

    const replay = () =>
      bob.resumes(room, { membership: { position: 0 } }).takeFrames('logged').length
    expect(Array.from({ length: 5 }, replay)).toEqual([16, 16, 16, 16, 0])
  })
})

it('a member without the right to send can append only a few epoch records', () => {
  const { room, alice, bob } = meeting()
  vi.spyOn(room.host, 'maySend').mockReturnValue(false)
  alice.appends('message')
  alice.broadcasts('message')
  expect(alice.takeFrames('refusal').map(({ code }) => code)).toEqual([
    'not-allowed',
    'not-allowed',
  ])

  for (let token = 0; token < 20; token++) {
    alice.sends({ kind: 'append', token, payload: new Uint8Array(126).fill(0xb8) })
  }

  expect(textsOf(bob)).toHaveLength(10)
})

describe('a loss of access is announced at once', () => {
  it('for a reconnecting member that an agreement bans', () => {
    const { room, bob } = meeting()
    bob.breaks()
    room.host.dispatch({ kind: 'banWhere', isBanned: () => true }, room.nowMs)
    expectGone(bob, 'revoked')
  })

  it('for a member that has just left, but not a second time', () => {
    const { room, alice, bob } = meeting()
    bob.closes()

    for (let count = 0; count < 2; count++) {
      room.host.evict()
      room.host.ban(bob.peer, room.nowMs)
    }

    expect(alice.takeFrames('revoked')).toMatchObject([{ peer: bob.peer }])
  })

  it('for a member that is awaited after a restart', () => {
    const { room, alice, bob } = meeting()
    room.crashes()
    alice.resumes(room).awaits(bob)
    expect(room.effects).toContainEqual({ kind: 'checkBan', peer: bob.peer })

    room.host.ban(bob.peer, room.nowMs)
    expect(alice.takeFrames('revoked')).toMatchObject([{ peer: bob.peer }])
  })
})

it('a member of an open edge cannot claim to have lost access', () => {
  const { bob } = meeting()
  bob.closesWith(CLOSE_REVOKED)
  expectGone(bob, 'closed')
})

describe('a user cannot weaken a later revocation', () => {
  const refuse = (eve: Person, room: Room) =>
    room.host.dispatch({ kind: 'reconnectRefused', endpoint: eve }, room.nowMs)

  const tricks: Record<string, (eve: Person, room: Room) => void> = {
    'claiming that its lease was refused': (eve) => eve.closesWith(CLOSE_REVOKED),
    'being refused while it is connected': refuse,
    'being refused while it reconnects': (eve, room) => {
      eve.breaks()
      refuse(eve, room)
    },
    'being refused after it has left': (eve, room) => {
      eve.closes()
      refuse(eve, room)
    },
    'letting its lease end': (eve, room) => {
      const member = room.memberOf(eve)!
      room.host.dispatch(
        { kind: 'evict', member, code: 'lease-ended', retryAfterMs: 0 },
        room.nowMs,
      )
    },
  }

  const accessOf = (userId: string) =>
    encode({
      kind: 'access',
      session: new Uint8Array(16),
      denied: 0,
      user: JSON.stringify({ userId }),
    })

  it.each(Object.entries(tricks))('by %s', (_, trick) => {
    const { room, alice } = meeting()
    vi.spyOn(room.host, 'getAccessFrame').mockReturnValue(accessOf('eve'))

    for (let count = 0; count < 10; count++) {
      trick(new Person('eve').joins(room), room)
    }

    room.passes(RECONNECT_GRACE_MS)
    alice.sends({ kind: 'sweep' })

    const revocations = alice.received.filter(
      (frame) => frame.kind === 'revoked' || (frame.kind === 'left' && frame.reason === 'revoked'),
    )
    expect(revocations).toHaveLength(10)
  })
})

describe('a hostile witness', () => {
  function invent(witness: Person, count: number, peer?: Uint8Array): void {
    const random = (length: number) => crypto.getRandomValues(new Uint8Array(length))
    const members = Array.from({ length: count }, () => ({
      peer: peer ?? random(32),
      session: random(16),
    }))
    witness.sends({ kind: 'awaiting', members })
  }

  const checksIn = (room: Room) =>
    room.effects.splice(0).filter(({ kind }) => kind === 'checkBan').length

  it('forces only a few key changes with a banned peer, and cannot hide that ban', () => {
    const { room, alice, bob, carol } = meeting()
    room.crashes()
    carol.resumes(room)

    for (let count = 0; count < 30; count++) {
      invent(carol, 1, bob.peer)
      room.host.ban(bob.peer, room.nowMs)
    }

    carol.awaits(bob)
    expect(checksIn(room)).toBe(CONNECTIONS_OF_PEER_MAX)

    alice.resumes(room).awaits(bob)
    expect(checksIn(room)).toBe(1)
  })

  it('cannot take the places that the others need', () => {
    const { room, alice, bob } = meeting()
    room.crashes()

    for (let count = 0; count < 4; count++) {
      const eve = new Person('eve').joins(room)
      invent(eve, CONNECTIONS_OF_PEER_MAX, bob.peer)
      invent(eve, AWAITED_MAX)
      expect(checksIn(room)).toBe(AWAITED_MAX)
    }

    alice.resumes(room).awaits(bob).appends('meanwhile')
    expect(checksIn(room)).toBe(1)
    expect(textsOf(bob.resumes(room))).toEqual(['meanwhile'])
  })
})

it('the room starts a new log before its positions run out', () => {
  const room = new Room()
  const alice = new Person('alice').joins(room)
  const member = room.memberOf(alice)!
  member.counters = { ...member.counters, position: 2 ** 32 - 1 }
  alice.describes('this saves the header')
  room.host.evict()
  room.passes(1)

  const { logId } = alice.view
  alice.appends('one too many')
  expectClosed(alice, 4023, 'edge-changed')
  expect(alice.resumes(room).view.logId).toBeGreaterThan(logId)
})

it('after a restart, a member gets what those who returned before it have appended', () => {
  const { room, alice, bob } = meeting()
  const { logId } = bob.view
  room.crashes()
  alice.resumes(room).awaits(bob).appends('resubmitted')

  expect(textsOf(bob.resumes(room))).toEqual(['resubmitted'])
  expect(bob.view.logId).not.toBe(logId)
})

it('a member that comes back from another edge’s newer log gets no replay', () => {
  const { room, alice, bob } = meeting()
  bob.breaks()
  alice.appends('meanwhile')
  bob.view.logId += 1_000

  expect(textsOf(bob.resumes(room))).toEqual([])
})

it('a slow reader loses its socket, stays a member, and resumes', () => {
  const { room, alice, bob, carol } = meeting(new Room(UNLIMITED))
  for (let bytes = 0; bytes < UNREAD_BYTES_CEILING + 120_000; bytes += 60_000) {
    alice.appends('much'.padEnd(60_000))
    carol.sends({ kind: 'drained', bytes: 0xffff_ffff })
  }

  expectClosed(bob, 4013, 'slow-reader')

  const { position } = bob.view
  expect(bob.resumes(room).takeFrames('logged')[0]?.position).toBe(position + 1)
  expect(carol.takeFrames('left')).toEqual([])
})

describe('hibernation', () => {
  it('needs no attachment that exceeds its share', () => {
    const { room, alice, bob } = meeting(new Room(UNLIMITED))
    alice.describes('x'.repeat(METADATA_BYTES_MAX))

    for (let count = 0; count < 500; count++) {
      bob.appends('x'.repeat(count))
    }

    bob.closes()

    for (const member of room.host.all()) {
      expect(packMember(member).length).toBeLessThan(SHARE_BYTES_MAX + 1_500)
    }
  })

  it('is postponed only while a reconnecting member needs a frame that no attachment holds', () => {
    const { room, alice, bob } = meeting()
    bob.breaks()
    alice.appends('small')
    expect(room.host.awakeUntilMs).toBe(0)

    alice.appends('large'.padEnd(2 * SHARE_BYTES_MAX))
    expect(room.host.awakeUntilMs).toBe(room.nowMs + RECONNECT_GRACE_MS)

    expect(textsOf(bob.resumes(room))).toHaveLength(2)
    expect(room.host.awakeUntilMs).toBe(0)
  })

  it('is postponed if the last connected member leaves a frame behind', () => {
    const { room, alice, bob, carol } = meeting()
    carol.closes()
    bob.breaks()
    alice.appends('goodbye')
    alice.closes()

    expect(room.host.awakeUntilMs).toBeGreaterThan(room.nowMs)
    expect(textsOf(bob.resumes(room))).toEqual(['goodbye'])
  })

  it('that loses a reconnecting member restarts the room, so that nobody lists it forever', () => {
    const room = new Room()
    const alice = new Person('alice').joins(room)
    const metadata = new Uint8Array(METADATA_BYTES_MAX)
    const others = Array.from({ length: 12 }, () => new Person('other').joins(room, { metadata }))
    for (const other of others) {
      other.breaks()
    }

    expect(room.host.awakeUntilMs).toBeGreaterThan(room.nowMs)

    room.host.evict()
    alice.sweeps()
    expectClosed(alice, 4023, 'edge-changed')
  })
})

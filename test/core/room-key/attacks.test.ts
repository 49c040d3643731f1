// Attacks on the room key by members, former members and the edge. frames.test.ts has the attacks
// on single frames.

import { describe, expect, it } from 'vitest'
import { KeyChain } from '../../../protocol/core/room/key/chain.ts'
import { NO_KEY } from '../../../protocol/core/room/key/frames.ts'
import {
  ANSWER_RATE,
  EPOCH_USE_MS,
  FORMER_HOLDER_MS,
} from '../../../protocol/core/room/key/limits.ts'
import { CURRENT, type KeyMessage } from '../../../protocol/core/room/key/messages.ts'
import {
  canRead,
  KeyRoom,
  keyIdsOf,
  type Member,
  outcomesOf,
  type SentFrame,
  TAG,
} from './key-room.ts'

const request = (asker: Member, wanted: string): KeyMessage => ({
  kind: 'request',
  wanted,
  asker: asker.entry.hash,
  foundersHash: undefined,
})

const hashesOf = (members: readonly Member[]) => members.map(({ entry }) => entry.hash).sort()

/** Makes a member hand out a key of its own making, whatever it is asked for. */
function supply(room: KeyRoom, supplier: Member, founders: string[], added: string[] = []) {
  const chain = KeyChain.create(TAG, room.randomBytes(32), founders)
  for (const member of added) {
    chain.admit(member)
  }

  const seed = chain.seedFor(founders[0] as string, chain.newest.id)
  supplier.knowledge.push(chain)
  supplier.tamper = ({ wanted }) =>
    seed && { kind: 'grant', wanted, ...seed, olderPresenceSecrets: [] }

  return chain
}

describe('a peer that the edge shows to only one member', () => {
  function roomWithSpy() {
    const room = KeyRoom.of(15)
    room.run(FORMER_HOLDER_MS)
    const victim = room.at(0)
    const spy = room.join({ shownTo: [victim] })
    room.run(1_000)

    const sendersReadBy = (frames: readonly SentFrame[]) => [
      ...new Set(frames.filter((frame) => canRead(spy, frame)).map(({ sender }) => sender)),
    ]
    return { room, victim, spy, sendersReadBy }
  }

  it('reads only that member', () => {
    const { room, victim, sendersReadBy } = roomWithSpy()
    for (let round = 0; round < 20; round++) {
      room.talk(5_000)
    }

    expect(sendersReadBy(room.frames)).toEqual([victim])
    expect(outcomesOf(room.frames)).toEqual(['opened'])
  })

  it('reads only that member after it has started an epoch', () => {
    const { room, victim, sendersReadBy } = roomWithSpy()
    room.leave(room.at(-1), { isRevoked: true })

    for (let round = 0; round < 20; round++) {
      room.talk(2_000)
    }

    expect(room.records[0]?.by).toBe(victim)
    expect(sendersReadBy(room.frames).filter((sender) => sender !== victim)).toEqual([])
    expect(room.talk(5_000)).toHaveLength(14)
  })

  it('reads a newcomer for at most 30 seconds, even if the edge fakes restarts', () => {
    const room = KeyRoom.of(1)
    const spy = room.join({ shownTo: [room.at(0)] })
    room.run(1_000)
    const newcomer = room.join()

    // The first member keeps its key, as it would if the edge dropped all records.
    room.run(1_000)
    room.at(0).behaviour = 'frozen'

    for (let round = 0; round < 30; round++) {
      room.say(newcomer)
      room.restart()
      room.run(2_000)
    }

    const lastRead = room.frames.findLast((frame) => canRead(spy, frame))
    expect(lastRead?.sealedAtMs).toBeLessThan(newcomer.joinedAtMs + FORMER_HOLDER_MS)
    expect(room.frames).toHaveLength(30)
  })
})

describe('a former member', () => {
  it('reads nothing once it is banned, even from a newcomer that never saw it', () => {
    const room = KeyRoom.of(15)
    const former = room.at(4)
    room.leave(former)
    room.join()
    room.run(2_000)
    room.revokeOutsider()
    room.run(200)

    const frames = room.talk(5_000)
    expect(frames).toHaveLength(15)
    expect(frames.filter((frame) => canRead(former, frame))).toHaveLength(0)
  })

  it('reads nothing after 30 seconds, even if the edge lets no record through', () => {
    const room = KeyRoom.of(15)
    const former = room.at(4)
    room.announce = () => {}
    room.leave(former)

    room.run(FORMER_HOLDER_MS - 1_000)
    expect(room.talk()).toHaveLength(14)
    room.run(100)
    expect(room.talk(60_000)).toEqual([])
  })

  it('cannot extend its time through a repeated leave', () => {
    const room = KeyRoom.of(15)
    const former = room.at(4)
    room.announce = () => {}
    room.leave(former)
    room.run(20_000)
    room.leave(former)
    room.run(10_100)

    expect(room.talk()).toEqual([])
  })

  it('loses presence too when it is banned', () => {
    const room = KeyRoom.of(15)
    const [before] = room.say(room.at(1), 'presence') as [SentFrame]
    room.leave(room.at(4), { isRevoked: true })
    room.run(70)

    const after = room.say(room.at(1), 'presence')
    room.run(2_000)
    expect(keyIdsOf([before, ...after])).toHaveLength(2)
  })

  it('cannot make the others wait for each of the unknown keys that it named', () => {
    const room = KeyRoom.of(3)
    const eve = room.at(2)
    room.leave(eve)
    room.send(eve, 'reliable', room.randomId())
    room.run(33_000)

    // The host passes a sender's reliable frames to the machine one at a time.
    const queued = room.send(eve, 'reliable', room.randomId())
    room.run(200)
    expect(outcomesOf([queued])).toEqual(['key-unavailable'])
  })

  it('makes nobody wait for the key of its loss notice', () => {
    const room = KeyRoom.of(3)
    const notice = room.send(room.at(2), 'reliable', NO_KEY)
    room.run(200)

    expect(outcomesOf([notice])).toEqual(['key-unavailable'])
  })

  it('gets no key, not even one that it held', () => {
    const room = KeyRoom.of(15)
    const [frame] = room.talk() as [SentFrame]
    const [presence] = room.say(room.at(0), 'presence') as [SentFrame]
    const former = room.at(4)
    room.leave(former)
    room.run(100)

    former.behaviour = 'honest'
    former.received.length = 0

    for (const wanted of [CURRENT, frame.keyId, presence.keyId]) {
      room.transmit(former, room.at(0), request(former, wanted))
    }

    room.run(5_000)
    expect(former.received).toEqual([])
  })
})

describe('a member', () => {
  it('cannot obtain a key from before its join, under its own hash or another', () => {
    const room = KeyRoom.of(4)
    const [earlier] = room.talk() as [SentFrame]
    const eve = room.join()
    room.run(1_000)

    room.transmit(eve, room.at(0), request(eve, earlier.keyId))
    room.transmit(eve, room.at(2), request(room.at(1), earlier.keyId))
    room.run(5_000)
    expect(canRead(eve, earlier)).toBe(false)
  })

  it.each(['omits it', 'adds it only later'])('cannot supply a key whose list %s', (how) => {
    const room = KeyRoom.of(4)
    const eve = room.at(0)
    const newcomer = room.join()
    const added = how === 'omits it' ? [] : [eve.entry.hash]
    supply(room, eve, hashesOf(room.members.slice(1)), added)
    room.run(3_000)

    expect(newcomer.drops).toContain('not-a-key')
    expect(keyIdsOf(room.talk())).toHaveLength(1)
  })

  it('cannot make the others send under a key with a holder that they never saw', () => {
    const room = KeyRoom.of(12)
    room.run(FORMER_HOLDER_MS)
    const eve = room.at(0)
    const chain = supply(room, eve, [...hashesOf(room.members), room.randomId()])
    room.announce(eve, { keyId: chain.newest.id, presenceId: chain.presence.id })
    room.run(5_000)

    const frames = room.talk()
    expect(frames).toHaveLength(12)
    expect(keyIdsOf(frames)).not.toContain(chain.newest.id)
  })

  it('cannot bring a retired key back by announcing it', () => {
    const room = KeyRoom.of(12)
    const [old] = room.talk() as [SentFrame]
    room.run(EPOCH_USE_MS)
    room.announce(room.at(3), { keyId: old.keyId })
    room.run(2_000)

    expect(keyIdsOf(room.talk())).not.toContain(old.keyId)
  })

  it('loses no message of a newcomer by lying to it, and the room agrees again', () => {
    const room = KeyRoom.of(12)
    room.at(1).behaviour = 'lying'
    room.join()
    room.run(1_000)

    for (let round = 0; round < 10; round++) {
      room.talk(5_000)
    }

    expect(room.frames).toHaveLength(120)
    expect(outcomesOf(room.frames)).toEqual(['opened'])
    expect(keyIdsOf(room.talk())).toHaveLength(1)
  })

  it('delays the epoch after a ban by seconds if it keeps announcing keys that it withholds', () => {
    const room = KeyRoom.of(15)
    const eve = room.at(0)
    eve.behaviour = 'frozen'
    room.leave(room.at(-1), { isRevoked: true })
    room.run(70)

    const sent = room.say(room.at(5))
    for (let round = 0; round < 120; round++) {
      room.announce(eve)
      room.run(100)
    }

    expect(sent).toHaveLength(1)
  })

  it('cannot get the next announcer blamed for the time that it has wasted', () => {
    const room = KeyRoom.of(15)
    const [eve, next] = [room.at(0), room.at(1)]
    eve.behaviour = 'frozen'
    room.leave(room.at(-1), { isRevoked: true })
    room.run(70)

    room.announce(eve)
    room.run(5_900)
    room.announce(next)
    room.run(3_000)

    expect(room.records.at(-1)?.by.entry.slot).toBe(next.entry.slot)
  })

  it('cannot escape the blame by announcing its key just after another member', () => {
    const room = KeyRoom.of(8)
    const [first, eve] = [room.at(0), room.at(1)]
    first.behaviour = 'frozen'
    eve.behaviour = 'frozen'
    room.leave(room.at(-1), { isRevoked: true })
    room.run(70)

    room.announce(first)
    room.run(100)
    room.announce(eve)
    room.run(45_000)

    const { requests } = room
    room.announce(eve)
    room.run(1_000)
    expect(room.requests).toBe(requests)
  })

  it('cannot escape the blame by taking turns with an accomplice', () => {
    const room = KeyRoom.of(8)
    const colluders = [room.at(0), room.at(1)]
    for (const eve of colluders) {
      eve.behaviour = 'frozen'
    }

    room.leave(room.at(-1), { isRevoked: true })
    room.run(70)

    // Each record comes just before the honest members would stop waiting and take their turns.
    for (const eve of [...colluders, ...colluders, ...colluders]) {
      room.announce(eve)
      room.run(3_050)
    }

    room.run(35_000)
    const { requests } = room

    for (const eve of colluders) {
      room.announce(eve)
      room.run(1_000)
    }

    expect(room.requests).toBe(requests)
  })

  it('cannot get an honest member blamed by replacing its record with a missing key', () => {
    const room = KeyRoom.of(8)
    const [honest, eve] = [room.at(0), room.at(1)]
    eve.behaviour = 'frozen'
    room.leave(room.at(-1), { isRevoked: true })
    room.run(2 * honest.latencyMs + 1)
    expect(room.records.map(({ by }) => by.entry.slot)).toEqual([honest.entry.slot])

    room.announce(eve)
    room.run(10_000)

    // The others still follow the honest member's next record, and so need none of their own.
    room.records.length = 0
    room.leave(room.at(-1), { isRevoked: true })
    room.run(2_000)
    expect(room.records.map(({ by }) => by.entry.slot)).toEqual([honest.entry.slot])
  })

  it('cannot keep the others from their turn with the records of sixteen connections', () => {
    const room = KeyRoom.of(21)
    const connections = room.members.slice(0, 16)
    for (const eve of connections) {
      eve.behaviour = 'frozen'
    }

    room.leave(room.at(-1), { isRevoked: true })
    room.run(70)

    const sent = room.say(room.at(17))
    for (let round = 0; round < 6; round++) {
      for (const eve of connections) {
        room.announce(eve)
        room.run(320)
      }
    }

    expect(sent).toHaveLength(1)
  })

  it.each(['reliable', 'unreliable'] as const)(
    'cannot stop %s frames with useless keys',
    (kind) => {
      const room = KeyRoom.of(8)
      const eve = room.at(0)
      const founders = hashesOf(room.members)
      eve.behaviour = 'frozen'
      room.leave(room.at(-1), { isRevoked: true })
      room.run(70)

      const first = room.say(room.at(5), kind)
      for (let round = 0; round < 3; round++) {
        const chain = supply(room, eve, founders)
        room.announce(eve, { keyId: chain.newest.id, presenceId: chain.presence.id })
        room.run(5_000)

        // The key comes just before it is overdue, and the next record before anybody's turn.
        for (const member of room.members.slice(1)) {
          room.transmit(eve, member, eve.tamper?.(request(member, chain.newest.id)) as KeyMessage)
        }

        room.run(eve.latencyMs + 1)
      }

      const sent = kind === 'reliable' ? first : room.say(room.at(5), kind)
      expect(sent.map((frame) => canRead(eve, frame))).toEqual([false])
    },
  )

  it('causes few requests with a flood of records', () => {
    const room = KeyRoom.of(20)
    const { requests } = room

    for (let round = 0; round < 600; round++) {
      room.announce(room.at(7))
      room.run(100)
    }

    expect((room.requests - requests) / 20).toBeLessThan(10)
    expect(outcomesOf(room.talk())).toEqual(['opened'])
  })

  it('causes few requests with a flood of unknown key ids, and holds up no other fetch', () => {
    const room = KeyRoom.of(20)
    const { requests } = room

    for (let round = 0; round < 300; round++) {
      room.send(room.at(7), 'unreliable', room.randomId())
      room.run(400)
    }

    expect((room.requests - requests) / 20).toBeLessThan(12)

    room.send(room.at(7), 'reliable', room.randomId())
    room.send(room.at(7), 'presence', room.randomId())
    room.at(2).behaviour = 'lying'
    const sent = room.say(room.join())
    room.run(4_000)
    expect(sent[0]?.outcomes.get(room.at(15))).toBe('opened')
  })

  it('gets only a few answers to a flood of requests', () => {
    const room = KeyRoom.of(3)
    const eve = room.at(2)
    room.run(1_000)
    eve.received.length = 0

    for (let round = 0; round < 100; round++) {
      room.transmit(eve, room.at(0), request(eve, CURRENT))
    }

    room.run(1_000)

    expect(eve.received).toHaveLength(ANSWER_RATE.burst)
  })

  it('cannot push a key that nobody asked it for', () => {
    const room = KeyRoom.of(4)
    const eve = room.at(3)
    const chain = supply(room, eve, hashesOf(room.members))
    room.transmit(eve, room.at(1), eve.tamper?.(request(eve, CURRENT)) as KeyMessage)
    room.run(1_000)

    expect(room.at(1).drops).toEqual(['stale'])
    expect(keyIdsOf(room.talk())).not.toContain(chain.newest.id)
  })
})

it('the edge cannot keep a key in use for more than ten minutes by faking gaps', () => {
  const room = KeyRoom.of(2)
  room.announce = () => {}
  const [first] = room.say(room.at(1)) as [SentFrame]

  for (let minute = 0; minute < 12; minute++) {
    room.reconnect(room.at(1), 'gap')
    room.run(60_000)
    room.say(room.at(1))
  }

  const last = room.frames.findLast(({ keyId }) => keyId === first.keyId)
  expect(last?.sealedAtMs).toBeLessThan(first.sealedAtMs + EPOCH_USE_MS)
})

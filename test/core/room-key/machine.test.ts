// Tests how the members of a room obtain, advance and replace its key when nobody attacks them.

import { describe, expect, it } from 'vitest'
import {
  EPOCH_USE_MS,
  RESEAL_PRESENCE_AFTER_EPOCHS,
  RETIRED_KEY_MS,
} from '../../../protocol/core/room/key/limits.ts'
import { canRead, KeyRoom, keyIdsOf, outcomesOf, type SentFrame } from './key-room.ts'

function expectAgreement(room: KeyRoom): void {
  const frames = room.talk()
  expect(frames).toHaveLength(room.members.filter((each) => each.behaviour === 'honest').length)
  expect(keyIdsOf(frames)).toHaveLength(1)
  expect(outcomesOf(frames)).toEqual(['opened'])
}

describe('a newcomer', () => {
  it('needs one handshake and no record, also when everybody joins at once', () => {
    const room = new KeyRoom()
    for (let count = 0; count < 100; count++) {
      room.join()
      room.run(10)
    }

    room.run(2_000)

    expectAgreement(room)
    expect(room.handshakes).toBe(99)
    expect(room.records).toEqual([])
  })

  it('cannot read what was sent before it joined, and does not ask for that key', () => {
    const room = KeyRoom.of(3)
    const [earlier] = room.talk() as [SentFrame]
    const newcomer = room.join()
    room.run(1_000)
    room.deliver(earlier, newcomer)
    room.run(1_000)

    expect(earlier.outcomes.get(newcomer)).toBe('not-for-us')
    expect(canRead(newcomer, earlier)).toBe(false)
    expect(room.requests).toBe(3)
  })

  it.each(['frozen', 'withholding'] as const)('loses one second to a %s parent', (behaviour) => {
    const room = KeyRoom.of(12)
    room.at(1).behaviour = behaviour
    const sent = room.say(room.join())
    room.run(1_600)

    expect(sent).toHaveLength(1)
    expect(room.records).toEqual([])
  })

  it('starts its own epoch after eight seconds if everybody is frozen', () => {
    const room = KeyRoom.of(5)
    for (const member of room.members) {
      member.behaviour = 'frozen'
    }

    const sent = room.say(room.join())
    room.run(7_900)
    expect(sent).toEqual([])
    room.run(1_500)
    expect(sent).toHaveLength(1)
  })

  it('reads presence from earlier epochs without another request', () => {
    const room = KeyRoom.of(4)
    const [presence] = room.say(room.at(1), 'presence') as [SentFrame]
    room.leave(room.at(3))
    room.run(2 * RETIRED_KEY_MS + 5_000)

    const requests = room.requests
    const newcomer = room.join()
    room.deliver(presence, newcomer)
    room.run(1_000)

    expect(presence.outcomes.get(newcomer)).toBe('opened')
    expect(room.requests).toBe(requests + 1)
  })

  it('gets the new key if it joins while an epoch is being announced', () => {
    for (let delayMs = 0; delayMs < 400; delayMs += 20) {
      const room = KeyRoom.of(12)
      room.leave(room.at(5), { isRevoked: true })
      room.run(delayMs)
      room.join()
      room.run(3_000)

      expectAgreement(room)
    }
  })
})

describe('a new epoch', () => {
  it('follows all leaves of twenty seconds, and costs one request per member', () => {
    const room = KeyRoom.of(30)
    const { requests } = room

    for (let count = 0; count < 5; count++) {
      room.leave(room.at(-1))
      room.run(3_000)
    }

    expect(room.records).toEqual([])

    room.run(20_000)
    expect(room.records).toHaveLength(1)
    expect(room.requests - requests).toBe(24)
    expectAgreement(room)
  })

  it('does not repeat the list of holders to members that know it', () => {
    const room = KeyRoom.of(12)
    room.leave(room.at(-1), { isRevoked: true })
    room.run(2_000)

    expect(room.at(-1).received.at(-1)).toMatchObject({ kind: 'grant', founders: [] })
  })

  it('follows a ban at once, and nothing is sent under the old key meanwhile', () => {
    const room = KeyRoom.of(15)
    const banned = room.at(3)
    room.leave(banned, { isRevoked: true })
    room.run(70)

    const frames = room.talk(1_500)
    expect(frames).toHaveLength(14)
    expect(frames.filter((frame) => canRead(banned, frame))).toEqual([])
    expect(outcomesOf(frames)).toEqual(['opened'])
  })

  it('follows a leave at once in a small room', () => {
    const room = KeyRoom.of(4)
    const former = room.at(2)
    room.leave(former)
    room.run(1_000)

    const [frame] = room.say(room.at(1), 'reliable', true) as [SentFrame]
    expect(canRead(former, frame)).toBe(false)
  })

  it('is started early for a frame that no former member may read', () => {
    const room = KeyRoom.of(15)
    const former = room.at(2)
    room.leave(former)
    room.run(100)

    const [lenient] = room.say(room.at(4)) as [SentFrame]
    const rule = { withoutFormerMembers: true }
    expect(room.at(4).machine.maySendUnder(lenient.keyId, rule, room.nowMs)).toBe(false)

    const strict = room.say(room.at(4), 'reliable', true)
    room.run(2_000)
    expect(canRead(former, lenient)).toBe(true)
    expect(strict.map((frame) => canRead(former, frame))).toEqual([false])
  })

  it('is started by the next member if the first is frozen', () => {
    const room = KeyRoom.of(15)
    room.at(0).behaviour = 'frozen'
    room.leave(room.at(-1))
    room.run(29_000)

    expect(room.records[0]?.by).toBe(room.at(1))
    expectAgreement(room)
  })

  it('is the same for everyone if a record wins after its author has sent another', () => {
    const room = KeyRoom.of(4)
    room.appendsStallUntilMs = room.nowMs + 8_000
    room.leave(room.at(-1))
    room.run(9_000)

    const winner = room.records[0]?.by
    expect(room.records.filter(({ by }) => by === winner)).toHaveLength(2)
    expectAgreement(room)
  })

  it('still comes from the first member after many leaves in quick succession', () => {
    const room = KeyRoom.of(14)
    const first = room.at(0)

    // Each record replaces the one before it, whose key the others are still fetching.
    for (let count = 0; count < 8; count++) {
      room.leave(room.at(-1), { isRevoked: true })
      room.run(2 * first.latencyMs + 1)
    }

    room.run(10_000)
    room.leave(room.at(-1), { isRevoked: true })
    room.run(2_000)

    expect(room.records.map(({ by }) => by.entry.slot)).toEqual(Array(9).fill(first.entry.slot))
    expectAgreement(room)
  })

  it('begins after ten minutes of use, but not in a silent room', () => {
    const room = KeyRoom.of(3)
    room.run(3 * EPOCH_USE_MS)
    expect(room.records).toEqual([])

    room.talk()
    room.run(3 * EPOCH_USE_MS)
    expect(room.records).toHaveLength(1)
    expect(room.members.map(({ machine }) => machine.wakeAtMs)).toEqual([
      undefined,
      undefined,
      undefined,
    ])
  })

  it('is not needed after a restart of the edge', () => {
    const room = KeyRoom.of(12)
    const { requests } = room
    room.restart()
    room.run(60_000)

    expectAgreement(room)
    expect(room.records).toEqual([])
    expect(room.requests).toBe(requests)
  })

  it('makes a member seal its presence again only after many others', () => {
    const room = KeyRoom.of(2)
    room.say(room.at(1), 'presence')

    const counts: number[] = []
    for (let epoch = 1; epoch <= 2 * RESEAL_PRESENCE_AFTER_EPOCHS; epoch++) {
      const visitor = room.join()
      room.run(5_000)
      room.leave(visitor)
      room.run(5_000)
      counts.push(room.at(1).reseals)
    }

    expect(counts[RESEAL_PRESENCE_AFTER_EPOCHS - 2]).toBe(0)
    expect(counts.at(-1)).toBe(1)
  })
})

describe('an old key', () => {
  it('opens replayed frames for two minutes, and is then overwritten', () => {
    const room = KeyRoom.of(4)
    const reader = room.at(1)
    const [sealing] = reader.machine.receive(
      { kind: 'keyToSeal', token: 0, frameKind: 'reliable', withoutFormerMembers: false },
      room.nowMs,
    )
    const secret = sealing?.kind === 'sealWith' ? sealing.key?.secret : undefined
    const [frame] = room.say(room.at(0)) as [SentFrame]
    room.leave(room.at(3))

    room.run(RETIRED_KEY_MS - 1_000)
    frame.outcomes.clear()
    room.deliver(frame, reader)
    room.run(500)
    expect(frame.outcomes.get(reader)).toBe('opened')

    room.run(3_000)
    expect(secret).toEqual(new Uint8Array(32))
  })

  it('is overwritten when the room closes', () => {
    const { machine } = KeyRoom.of(1).at(0)
    const secrets = (['reliable', 'presence'] as const)
      .flatMap((frameKind) =>
        machine.receive(
          { kind: 'keyToSeal', token: 0, frameKind, withoutFormerMembers: false },
          1_000,
        ),
      )
      .map((effect) => effect.kind === 'sealWith' && effect.key?.secret)

    machine.receive({ kind: 'close' }, 1_000)
    expect(secrets).toEqual([new Uint8Array(32), new Uint8Array(32)])
    expect(machine.wakeAtMs).toBeUndefined()
  })
})

it('a room whose cryptography is slow fills without more handshakes or epochs', () => {
  const room = new KeyRoom()
  room.operationMs = 300

  for (let count = 0; count < 30; count++) {
    room.join()
    room.run(300)
  }

  const frames = room.talk(60_000)
  expect(frames).toHaveLength(30)
  expect(outcomesOf(frames)).toEqual(['opened'])
  expect(room.handshakes).toBe(29)
  expect(room.records).toEqual([])
})

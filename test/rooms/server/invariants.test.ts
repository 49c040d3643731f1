// Checks the invariants of protocol/rooms/server/machine.ts under random sequences of actions:
// joins, reloads, reconnects, all kinds of messages, invalid bytes, lost sockets, and waits. After
// each step, the views of all members must match the room.

import * as fc from 'fast-check'
import { describe, expect, it, vi } from 'vitest'
import { RECONNECT_GRACE_MS } from '../../../protocol/core/base/timeouts.ts'
import type { RoomConfig } from '../../../protocol/rooms/server/config.ts'
import type { RoomEffect } from '../../../protocol/rooms/server/host-interface.ts'
import { REFUSAL_RATE, SAVED_TAIL_BYTES_MAX } from '../../../protocol/rooms/server/limits.ts'
import { type Member, packMember, unpackMember } from '../../../protocol/rooms/server/member.ts'
import { toHex } from '../../core/wire/notation.ts'
import { cases } from '../../support/cases.ts'
import { expectAgreement, Person, Room } from './members.ts'
import { Conversation, type Step, step } from './model.ts'

// The limits are low so that random sequences of actions reach each of them.
const TIGHT: Partial<RoomConfig> = {
  peersMax: 4,
  tokens: { perSecond: 20, burst: 100 },
  bytes: { perSecond: 2_000_000, burst: 8_000_000 },
}
const conversations = fc.array(step, { maxLength: 60, size: 'max' })

function having(
  steps: readonly Step[],
  afterEach: (conversation: Conversation, step: Step) => void,
): Conversation {
  const conversation = new Conversation(new Room(TIGHT), 'person ')
  for (const next of steps) {
    conversation.take(next)
    afterEach(conversation, next)
  }

  return conversation
}

/** Once everyone has left, the room must admit as many members as a new one. */
function expectFullCapacity(room: Room): void {
  for (const person of room.people) {
    person.closes()
  }

  expect(room.host.count).toBe(0)
  room.passes(RECONNECT_GRACE_MS)

  const newcomers = Array.from({ length: TIGHT.peersMax ?? 0 }, () =>
    new Person('newcomer').joins(room),
  )
  expect(room.present().length).toBe(newcomers.length)
  expectAgreement(room)

  // Invariant 6.
  room.crashes()
  room.passes(300_000)
  expect(room.host.hasStorage).toBe(false)
}

function fitsIntoAttachments({ host }: Room): boolean {
  return [...host.all()].every(({ tail }) => tail.bytes <= SAVED_TAIL_BYTES_MAX)
}

/** Describes an effect as text, so that effects with different member objects can be compared. */
function described(effect: RoomEffect): string {
  return Object.entries(effect)
    .map(([key, value]) => {
      if (value instanceof Uint8Array) {
        return `${key} ${toHex(value.subarray(0, 64))} of ${value.length}`
      }

      if (typeof value === 'object') {
        return `${key} ${(value as Member).address}`
      }

      return `${key} ${value}`
    })
    .join(', ')
}

/** Leaves out how the room saves its state, which depends on what it has in memory. */
function visible({ effects }: Room): string[] {
  const hidden = ['save', 'putRow', 'setAlarm']
  return effects.filter(({ kind }) => !hidden.includes(kind)).map(described)
}

describe('under random sequences of actions', () => {
  it('the room has one member per connection, and each member sees exactly the others (invariants 1 and 3)', async () => {
    await fc.assert(
      fc.property(conversations, (steps) => {
        const conversation = having(steps, ({ room }) => {
          expectAgreement(room)
          expect(room.host.count).toBeLessThanOrEqual(TIGHT.peersMax ?? 0)
          const connections = [...room.host.all()].map(
            ({ peer, session }) => toHex(peer) + toHex(session),
          )
          expect(new Set(connections).size).toBe(connections.length)
        })

        expectFullCapacity(conversation.room)
      }),
      { numRuns: cases(300) },
    )
  })

  it('the room delivers a frame only to the session that has its address (invariant 2)', async () => {
    await fc.assert(
      fc.property(conversations, (steps) => {
        const { room, addresses } = having(steps, () => {})
        const present = room.present()

        // Refills all tokens. Then all members report that they have read everything.
        room.nowMs += 600_000

        for (const person of present) {
          person.sends({ kind: 'drained', bytes: 0xffff_ffff })
        }

        for (const address of new Set(addresses.flat())) {
          for (const person of present) {
            person.takeFrames('relay')
          }

          present[0]?.sends({ kind: 'relay', address, payload: Uint8Array.of(1) })

          for (const person of present) {
            expect(person.takeFrames('relay').length).toBe(person.address === address ? 1 : 0)
          }
        }
      }),
      { numRuns: cases(200) },
    )
  })

  it('the room counts each message against the rate limit, and responds to each frame at most once (invariant 4)', async () => {
    await fc.assert(
      fc.property(conversations, (steps) => {
        const conversation = new Conversation(new Room(TIGHT), 'person ')
        for (const next of steps) {
          const { room } = conversation
          const sender = next.does === 'wait' ? undefined : conversation.people[next.who]
          const paidBefore = sender && paidBy(room, sender)
          const answersBefore = sender && answersTo(sender)
          const { messages, frames } = conversation.sizeOf(next)
          conversation.take(next)
          const paidAfter = sender && paidBy(room, sender)
          if (messages === 0 || paidBefore === undefined || paidAfter === undefined) {
            continue
          }

          expect(paidAfter - paidBefore).toBeGreaterThan(messages - 0.01)
          expect(answersTo(sender!) - answersBefore!).toBeLessThanOrEqual(frames)
        }
      }),
      { numRuns: cases(200) },
    )
  })

  it('the room continues unchanged after an eviction between any two steps', async () => {
    await fc.assert(
      fc.property(conversations, (steps) => {
        const [awake, evicted] = [new Room(TIGHT), new Room(TIGHT)]
        const conversationsOf = [new Conversation(awake, 'same'), new Conversation(evicted, 'same')]

        // A room that wakes without rows does not know of its alarm, and may postpone it.
        for (const { host } of [awake, evicted]) {
          vi.spyOn(host, 'fireAlarmIfDue').mockReturnValue()
        }

        for (const next of steps) {
          for (const conversation of conversationsOf) {
            conversation.take(next)

            // An object hibernates only after ten idle seconds.
            conversation.room.passes(10_000)
          }

          if (fitsIntoAttachments(evicted)) {
            evicted.host.evict()
          }

          expect(visible(evicted)).toEqual(visible(awake))
          awake.effects.length = 0
          evicted.effects.length = 0
        }
      }),
      { numRuns: cases(150) },
    )
  })
})

/**
 * Returns the tokens that a member has spent on messages and refusals and has not regained yet, or
 * undefined for a non-member.
 */
function paidBy(room: Room, person: Person): number | undefined {
  const member = room.memberOf(person)
  if (member === undefined || !person.isHere) {
    return undefined
  }

  const owed = (untilMs: number, perSecond: number) =>
    (Math.max(0, untilMs - room.nowMs) * perSecond) / 1_000
  const { perSecond } = TIGHT.tokens!
  return (
    owed(member.messagesFullAtMs, perSecond) + owed(member.refusalsFullAtMs, REFUSAL_RATE.perSecond)
  )
}

function answersTo(person: Person): number {
  return person.received.filter(({ kind }) => kind === 'refusal').length
}

describe('a stored member record', () => {
  it('is not restored if it is truncated or has another version', () => {
    const room = new Room()
    new Person('alice').joins(room)
    const record = packMember([...room.host.all()][0]!)
    expect(unpackMember(record)).toBeDefined()

    for (let length = 0; length < record.length; length++) {
      expect(unpackMember(record.subarray(0, length))).toBeUndefined()
    }

    for (const version of [0, 1, 255]) {
      expect(unpackMember(Uint8Array.from([version, ...record.subarray(1)]))).toBeUndefined()
    }
  })
})

// Checks the invariants of protocol/rooms/client/machine.ts under random events from the
// network, the edge and the application. The `Scenario` helper throws if a peer arrives twice, if a
// frame is sent too early or on a closed socket, or if the machine loops.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { RECONNECT_GRACE_MS } from '../../../protocol/core/base/timeouts.ts'
import { CLOSE_CODE_BASE, REFUSAL } from '../../../protocol/core/wire/frame-registry.ts'
import { encode } from '../../../protocol/core/wire/frames.ts'
import { SEND_QUEUE } from '../../core/resources.ts'
import { anyFrame, frameLike } from '../../core/wire/arbitrary.ts'
import { cases } from '../../support/cases.ts'
import { expectReleased } from '../../support/released.ts'
import { becomes, joins, member, Scenario, WELCOME } from './fake-room.ts'

type Step = (scenario: Scenario) => void

const someone = fc
  .record({
    peer: fc.integer({ min: 1, max: 4 }),
    session: fc.constantFrom(1, 1, 2),
    slot: fc.nat({ max: 5 }),
  })
  .map(({ peer, session, slot }) => member(peer, session, (slot << 16) | session))
const code = fc.oneof(
  fc.constantFrom(1000, 1001, 1006, 4999),
  fc.constantFrom(...Object.values(REFUSAL).map((number) => CLOSE_CODE_BASE + number)),
)
const sleep = fc.constantFrom(0, 1, 300, 5_000, 11_000, 50_000, 8 * 3_600_000)

const step: fc.Arbitrary<Step> = fc.oneof(
  {
    weight: 6,
    arbitrary: fc.array(someone, { maxLength: 4 }).map(
      (members): Step =>
        (scenario) =>
          scenario.welcomes(...members),
    ),
  },
  {
    weight: 3,
    arbitrary: fc.record({ last: fc.boolean(), members: fc.array(someone, { maxLength: 4 }) }).map(
      (roster): Step =>
        (scenario) =>
          scenario.says({ kind: 'roster', ...roster }),
    ),
  },
  {
    weight: 4,
    arbitrary: someone.map(
      (each): Step =>
        (scenario) =>
          scenario.says(joins(each)),
    ),
  },
  {
    weight: 3,
    arbitrary: someone.map(
      (each): Step =>
        (scenario) =>
          scenario.says(becomes(each, 'closed')),
    ),
  },
  {
    weight: 3,
    arbitrary: fc.constantFrom(1006, 1001).map(
      (each): Step =>
        (scenario) =>
          scenario.closes(each),
    ),
  },
  {
    weight: 1,
    arbitrary: code.map(
      (each): Step =>
        (scenario) =>
          scenario.closes(each),
    ),
  },
  {
    weight: 8,
    arbitrary: fc
      .record({ ms: sleep, line: fc.constantFrom('alive' as const, 'dead' as const) })
      .map(
        ({ ms, line }): Step =>
          (scenario) =>
            scenario.after(ms, line),
      ),
  },
  {
    // The device sleeps, so due timers do not fire.
    weight: 1,
    arbitrary: sleep.map(
      (ms): Step =>
        (scenario) => {
          scenario.nowMs += ms
        },
    ),
  },
  {
    weight: 2,
    arbitrary: fc.constant<Step>((scenario) => scenario.dispatch({ kind: 'networkChanged' })),
  },
  {
    weight: 3,
    arbitrary: fc.uint8Array({ maxLength: 8 }).map(
      (metadata): Step =>
        (scenario) =>
          scenario.dispatch({ kind: 'setMetadata', metadata }).dispatch({ kind: 'endOfTurn' }),
    ),
  },
  {
    weight: 3,
    arbitrary: fc
      .record({ to: someone, as: fc.constantFrom('relay' as const, 'probe' as const) })
      .map(
        ({ to, as }): Step =>
          (scenario) =>
            scenario.dispatch({
              kind: as,
              to: toBase64url(to.session),
              payload: new Uint8Array(18).subarray(9),
            }),
      ),
  },
  {
    weight: 3,
    arbitrary: fc.uint8Array({ maxLength: 9 }).map(
      (payload): Step =>
        (scenario) =>
          scenario.dispatch({ kind: 'broadcast', payload }),
    ),
  },
  {
    weight: 2,
    arbitrary: fc.constant<Step>((scenario) => scenario.dispatch({ kind: 'endOfTurn' })),
  },
  {
    weight: 2,
    arbitrary: fc.oneof(frameLike, anyFrame.map(encode)).map(
      (bytes): Step =>
        (scenario) =>
          scenario.dispatch({ kind: 'socketMessage', socket: scenario.socket, bytes }),
    ),
  },
  {
    // Events from a previous socket arrive late.
    weight: 1,
    arbitrary: someone.map(
      (each): Step =>
        (scenario) => {
          const bytes = encode(joins(each))
          scenario.dispatch({ kind: 'socketMessage', socket: scenario.socket - 1, bytes })
          scenario.dispatch({ kind: 'socketClosed', socket: scenario.socket - 1, code: 4_006 })
        },
    ),
  },
)
const history = fc.array(step, { minLength: 5, maxLength: 60, size: 'max' })

function lives(steps: readonly Step[], random: number): Scenario {
  const scenario = new Scenario({ random: () => random })
  scenario.starts()

  for (const each of steps) {
    each(scenario)
  }

  return scenario
}

const chance = fc.constantFrom(0, 0.5, 0.999_999)

describe('the room client', () => {
  it('maintains its invariants under random events', async () => {
    await fc.assert(
      fc.property(history, chance, (steps, random) => {
        const scenario = lives(steps, random)
        const members = [...scenario.machine.roster.members()]
        expect(members.map(({ connectionId }) => connectionId).sort()).toEqual(
          [...scenario.here].sort(),
        )
      }),
      { numRuns: cases(1_000) },
    )
  })

  it('has the same roster as the room after the network recovers', async () => {
    await fc.assert(
      fc.property(
        history,
        chance,
        fc.array(someone, { maxLength: 4 }),
        (steps, random, members) => {
          const scenario = lives(steps, random)
          const roster = [
            ...new Map(members.map((each) => [toBase64url(each.session), each])).values(),
          ].map((each, slot) => ({
            ...each,
            address: slot << 16,
          }))

          scenario.closes()

          for (let i = 0; i < 400 && scenario.machine.state === 'waiting'; i++) {
            scenario.after(200)
          }

          // The edge has refused the client permanently, or the client gave up before its first
          // join.
          if (scenario.machine.state === 'ended') {
            return
          }

          scenario
            .says(WELCOME, { kind: 'roster', last: true, members: roster })
            .after(RECONNECT_GRACE_MS)
          expect([...scenario.here].sort()).toEqual(
            roster.map(({ session }) => toBase64url(session)).sort(),
          )
          expect(scenario.machine.state).toBe('joined')
          expect(
            [...scenario.machine.roster.members()].every((known) =>
              scenario.machine.canReach(known.connectionId),
            ),
          ).toBe(true)
        },
      ),
      { numRuns: cases(500) },
    )
  })

  it('ends exactly once when it leaves, with no members and no timers left', async () => {
    await fc.assert(
      fc.property(history, chance, (steps, random) => {
        const scenario = lives(steps, random)
        scenario.dispatch({ kind: 'leave' }).dispatch({ kind: 'leave' })
        expect(scenario.events.filter((each) => each.startsWith('ended')).length).toBe(1)
        expect(scenario.here.size).toBe(0)
        expect(scenario.machine.wakeAtMs).toBeUndefined()
        expectReleased(scenario.machine, [
          { outgoing: SEND_QUEUE, roster: ['#byConnection', '#byAddress'] },
        ])
        const events = scenario.events.length

        for (const each of steps) {
          each(scenario)
        }

        expect(scenario.events.length).toBe(events)

        // The client closes each socket at most once.
        expect(new Set(scenario.closed).size).toBe(scenario.closed.length)
      }),
      { numRuns: cases(200) },
    )
  })
})

// Checks the invariants of protocol/core/room/client/machine.ts under random events from the
// network, the edge and the application. The `Scene` helper throws if a peer arrives twice, if a
// frame is sent too early or on a closed socket, or if the machine loops.

import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { toBase64url } from '../../../../protocol/core/base/encoding.ts'
import { RECONNECT_GRACE_MS } from '../../../../protocol/core/base/timeouts.ts'
import { CLOSE_CODE_BASE, REFUSAL } from '../../../../protocol/core/wire/frame-registry.ts'
import { encode } from '../../../../protocol/core/wire/frames.ts'
import { cases } from '../../../support/cases.ts'
import { expectReleased } from '../../../support/released.ts'
import { SEND_QUEUE } from '../../resources.ts'
import { anyFrame, frameLike } from '../../wire/arbitrary.ts'
import { joins, member, Scene, WELCOME } from './fake-room.ts'

type Step = (scene: Scene) => void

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
        (scene) =>
          scene.welcomes(...members),
    ),
  },
  {
    weight: 3,
    arbitrary: fc.record({ last: fc.boolean(), members: fc.array(someone, { maxLength: 4 }) }).map(
      (roster): Step =>
        (scene) =>
          scene.says({ kind: 'roster', ...roster }),
    ),
  },
  {
    weight: 4,
    arbitrary: someone.map(
      (each): Step =>
        (scene) =>
          scene.says(joins(each)),
    ),
  },
  {
    weight: 3,
    arbitrary: someone.map(
      ({ address }): Step =>
        (scene) =>
          scene.says({ kind: 'left', position: 2, address, reason: 'closed' }),
    ),
  },
  {
    weight: 3,
    arbitrary: fc.constantFrom(1006, 1001).map(
      (each): Step =>
        (scene) =>
          scene.closes(each),
    ),
  },
  {
    weight: 1,
    arbitrary: code.map(
      (each): Step =>
        (scene) =>
          scene.closes(each),
    ),
  },
  {
    weight: 8,
    arbitrary: fc
      .record({ ms: sleep, line: fc.constantFrom('alive' as const, 'dead' as const) })
      .map(
        ({ ms, line }): Step =>
          (scene) =>
            scene.after(ms, line),
      ),
  },
  {
    // The device sleeps, so due timers do not fire.
    weight: 1,
    arbitrary: sleep.map(
      (ms): Step =>
        (scene) => {
          scene.nowMs += ms
        },
    ),
  },
  { weight: 2, arbitrary: fc.constant<Step>((scene) => scene.give({ kind: 'networkChanged' })) },
  {
    weight: 3,
    arbitrary: fc.uint8Array({ maxLength: 8 }).map(
      (metadata): Step =>
        (scene) =>
          scene.give({ kind: 'describe', metadata }).give({ kind: 'endOfTurn' }),
    ),
  },
  {
    weight: 3,
    arbitrary: fc
      .record({ to: someone, as: fc.constantFrom('relay' as const, 'signal' as const) })
      .map(
        ({ to, as }): Step =>
          (scene) =>
            scene.give({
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
        (scene) =>
          scene.give({ kind: 'broadcast', payload }),
    ),
  },
  { weight: 2, arbitrary: fc.constant<Step>((scene) => scene.give({ kind: 'endOfTurn' })) },
  {
    weight: 2,
    arbitrary: fc.oneof(frameLike, anyFrame.map(encode)).map(
      (bytes): Step =>
        (scene) =>
          scene.give({ kind: 'socketMessage', socket: scene.socket, bytes }),
    ),
  },
  {
    // Events from a previous socket arrive late.
    weight: 1,
    arbitrary: someone.map(
      (each): Step =>
        (scene) => {
          const bytes = encode(joins(each))
          scene.give({ kind: 'socketMessage', socket: scene.socket - 1, bytes })
          scene.give({ kind: 'socketClosed', socket: scene.socket - 1, code: 4_006 })
        },
    ),
  },
)
const history = fc.array(step, { minLength: 5, maxLength: 60, size: 'max' })

function lives(steps: readonly Step[], random: number): Scene {
  const scene = new Scene({ random: () => random })
  scene.starts()

  for (const each of steps) {
    each(scene)
  }

  return scene
}

const chance = fc.constantFrom(0, 0.5, 0.999_999)

describe('the room client', () => {
  it('maintains its invariants under random events', () => {
    fc.assert(
      fc.property(history, chance, (steps, random) => {
        const scene = lives(steps, random)
        const members = [...scene.machine.roster.members()]
        expect(members.map(({ connectionId }) => connectionId).sort()).toEqual(
          [...scene.here].sort(),
        )
      }),
      { numRuns: cases(1_000) },
    )
  }, 60_000)

  it('has the same roster as the room after the network recovers', () => {
    fc.assert(
      fc.property(
        history,
        chance,
        fc.array(someone, { maxLength: 4 }),
        (steps, random, members) => {
          const scene = lives(steps, random)
          const roster = [
            ...new Map(members.map((each) => [toBase64url(each.session), each])).values(),
          ].map((each, slot) => ({
            ...each,
            address: slot << 16,
          }))

          scene.closes()

          for (let i = 0; i < 100 && scene.machine.state === 'waiting'; i++) {
            scene.after(200)
          }

          // The edge has refused the client permanently, or the client gave up before its first
          // join.
          if (scene.machine.state === 'ended') {
            return
          }

          scene
            .says(WELCOME, { kind: 'roster', last: true, members: roster })
            .after(RECONNECT_GRACE_MS)
          expect([...scene.here].sort()).toEqual(
            roster.map(({ session }) => toBase64url(session)).sort(),
          )
          expect(scene.machine.state).toBe('joined')
          expect(
            [...scene.machine.roster.members()].every((known) =>
              scene.machine.canReach(known.connectionId),
            ),
          ).toBe(true)
        },
      ),
      { numRuns: cases(500) },
    )
  }, 60_000)

  it('ends exactly once when it leaves, with no members and no timers left', () => {
    fc.assert(
      fc.property(history, chance, (steps, random) => {
        const scene = lives(steps, random)
        scene.give({ kind: 'leave' }).give({ kind: 'leave' })
        expect(scene.told.filter((each) => each.startsWith('ended')).length).toBe(1)
        expect(scene.here.size).toBe(0)
        expect(scene.machine.wakeAtMs).toBeUndefined()
        expectReleased(scene.machine, [
          { outgoing: SEND_QUEUE, roster: ['#byConnection', '#byAddress'] },
        ])
        const told = scene.told.length

        for (const each of steps) {
          each(scene)
        }

        expect(scene.told.length).toBe(told)

        // The client closes each socket at most once.
        expect(new Set(scene.closed).size).toBe(scene.closed.length)
      }),
      { numRuns: cases(200) },
    )
  }, 60_000)
})

// Generates random sequences of actions in a room. The steps are plain values, which fast-check can
// shrink and print. `Conversation` runs them.

import * as fc from 'fast-check'
import { BATCH_FRAMES_MAX } from '../../../protocol/core/wire/batch.ts'
import { encode, type Frame } from '../../../protocol/core/wire/frames.ts'
import { UNREAD_BYTES_MAX } from '../../../protocol/rooms/server/limits.ts'
import { frameLike } from '../../core/wire/arbitrary.ts'
import { Person, type Room } from './members.ts'

export const PEOPLE = 5
const who = fc.nat(PEOPLE - 1)
const metadata = fc.oneof(
  { weight: 9, arbitrary: fc.uint8Array({ maxLength: 4 }) },
  {
    weight: 1,
    arbitrary: fc.integer({ min: 1_023, max: 1_026 }).map((length) => new Uint8Array(length)),
  },
)
const size = fc.oneof(
  { weight: 9, arbitrary: fc.nat(20) },
  { weight: 1, arbitrary: fc.constantFrom(60_000, 65_530, 65_531) },
)

/**
 * Generates a frame for the room. If the frame has a recipient, it uses one of that person's
 * current or former addresses.
 */
const framePlan = fc.oneof(
  fc.record({ kind: fc.constant('relay'), to: who, past: fc.nat(3), bytes: size }),
  fc.record({ kind: fc.constant('broadcast'), bytes: size }),
  fc.record({ kind: fc.constant('append'), bytes: fc.nat(20) }),
  fc.record({ kind: fc.constant('metadata'), metadata }),
  fc.record({ kind: fc.constant('sweep') }),
  fc.record({ kind: fc.constant('drained'), bytes: fc.nat(UNREAD_BYTES_MAX) }),
  fc.record({ kind: fc.constant('garbage'), garbage: frameLike }),
)
type FramePlan = typeof framePlan extends fc.Arbitrary<infer Value> ? Value : never

export const step = fc.oneof(
  {
    weight: 3,
    arbitrary: fc.record({
      does: fc.constant('join'),
      who,
      metadata,
      version: fc.constantFrom(1, 1, 1, 2),
    }),
  },
  { weight: 2, arbitrary: fc.record({ does: fc.constant('resume'), who, metadata }) },
  { weight: 2, arbitrary: fc.record({ does: fc.constantFrom('close', 'break', 'vanish'), who }) },
  { weight: 1, arbitrary: fc.record({ does: fc.constant('text'), who, text: fc.string() }) },
  {
    weight: 9,
    arbitrary: fc.record({
      does: fc.constant('say'),
      who,
      frame: framePlan,
      times: fc.constantFrom(1, 1, 1, 3, 90),
    }),
  },
  {
    weight: 3,
    arbitrary: fc.record({
      does: fc.constant('batch'),
      who,
      frames: fc.array(framePlan, { maxLength: 6 }),
    }),
  },
  {
    weight: 3,
    arbitrary: fc.record({
      does: fc.constant('wait'),
      ms: fc.constantFrom(0, 1, 400, 9_000, 31_000),
    }),
  },
)
export type Step = typeof step extends fc.Arbitrary<infer Value> ? Value : never

export class Conversation {
  readonly room: Room
  readonly people: readonly Person[]
  /** All addresses that each person ever had, in order. */
  readonly addresses: number[][]

  constructor(room: Room, names: string) {
    this.room = room
    this.people = Array.from({ length: PEOPLE }, (_, i) => new Person(`${names}${i}`, i + 1))
    this.addresses = this.people.map(() => [])
  }

  take(step: Step): void {
    if (step.does === 'wait') {
      return this.room.passes(step.ms)
    }

    const person = this.people[step.who]!
    switch (step.does) {
      case 'join':
        person.joins(this.room, { metadata: Uint8Array.from(step.metadata), version: step.version })
        break

      case 'resume':
        person.resumes(this.room, { metadata: Uint8Array.from(step.metadata) })
        break

      case 'close':
        return person.closes()

      case 'break':
        return person.breaks()

      case 'vanish':
        return person.vanishes()

      case 'text':
        return person.sendsText(step.text)

      case 'say':
        for (let i = 0; i < step.times; i++) {
          person.sendsBytes(this.#encode(step.frame))
        }
        return this.#syncMetadata(person, [step.frame])

      case 'batch':
        // A frame's length must fit into two bytes. Even a frame of that maximum length makes the
        // batch too large for the room.
        person.sends({
          kind: 'batch',
          frames: step.frames.map((frame) => this.#encode(frame).subarray(0, 0xffff)),
        })

        return this.#syncMetadata(person, step.frames)
    }

    if (person.view.address !== undefined) {
      this.addresses[step.who]!.push(person.view.address)
    }
  }

  /**
   * Returns the number of messages that a step sends, and an upper bound on the number of frames
   * that they contain.
   */
  sizeOf(step: Step): { readonly messages: number; readonly frames: number } {
    if (step.does === 'say') {
      return { messages: step.times, frames: step.times * BATCH_FRAMES_MAX }
    }

    if (step.does === 'batch') {
      return { messages: 1, frames: Math.max(1, step.frames.length) }
    }

    return step.does === 'text' ? { messages: 1, frames: 1 } : { messages: 0, frames: 0 }
  }

  #encode(plan: FramePlan): Uint8Array {
    if (plan.kind === 'garbage') {
      return Uint8Array.from(plan.garbage)
    }

    return encode(this.#toFrame(plan))
  }

  #toFrame(plan: Exclude<FramePlan, { kind: 'garbage' }>): Frame {
    switch (plan.kind) {
      case 'relay': {
        const addresses = this.addresses[plan.to]!
        const address = addresses.at(-1 - plan.past) ?? addresses.at(-1) ?? 0x0007_0707
        return { kind: plan.kind, address, payload: new Uint8Array(plan.bytes) }
      }
      case 'broadcast':
        return { kind: 'broadcast', address: 0, payload: new Uint8Array(plan.bytes) }
      case 'append':
        return {
          kind: 'append',
          mark: { number: 1, seenAtMs: 0 },
          payload: new Uint8Array(plan.bytes),
        }
      case 'metadata':
        return { kind: 'metadata', address: 0, metadata: Uint8Array.from(plan.metadata) }
      case 'sweep':
        return { kind: 'sweep' }
      case 'drained':
        return { kind: 'drained', bytes: plan.bytes }
    }
  }

  /**
   * If the room accepted new metadata, updates the person's expected metadata, which the other
   * members' views must then match.
   */
  #syncMetadata(person: Person, plans: readonly FramePlan[]): void {
    const mayHaveChanged = plans.some(({ kind }) => kind === 'metadata' || kind === 'garbage')
    const accepted = mayHaveChanged ? this.room.metadataOf(person) : undefined
    if (accepted !== undefined) {
      person.metadata = Uint8Array.from(accepted)
    }
  }
}

// Runs random schedules in which the members of a room join, leave, rejoin and broadcast, and
// frames arrive late or never. Each member must deliver only the broadcasts that are meant for it,
// at most once, and in the order in which they were sent. If no time passes, it must deliver every
// such broadcast that arrives. Any frame that is not delivered must be reported as a drop.
//
// The room reports joins, leaves and frames to each member in one order, as a socket does, and
// loses some frames. Links lose nothing. Two kinds of outsiders must not decrypt anything: former
// members that still receive frames, and a new member that gets all frames at the end.

import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { BROADCAST_HELD_MS } from '../../../protocol/core/group-encryption/limits.ts'
import { cases } from '../../support/cases.ts'
import { expectReleased } from '../../support/released.ts'
import { fixedSuite } from '../crypto/golden.ts'
import { GROUP_SESSION } from '../resources.ts'
import { fakeEd25519, idOf, Member } from './members.ts'

const PEERS = 8

type Told =
  | { readonly kind: 'came'; readonly who: Participant }
  | { readonly kind: 'left'; readonly who: Participant }
  | {
      readonly kind: 'frame'
      readonly from: Participant
      readonly bytes: Uint8Array
      readonly said: Said
    }

/**
 * A broadcast and its intended readers, which are the members that the sender knew to be in the
 * room.
 */
interface Said {
  readonly text: string
  readonly by: Participant
  readonly order: number
  readonly readers: readonly Participant[]
}

/** One period during which a peer is in the room. */
interface Participant {
  readonly member: Member
  readonly number: number
  /** The other participants that this one can see. */
  readonly sees: Map<string, Participant>
  /**
   * Room events that this participant has not received yet, and the pending messages on its links,
   * by sender.
   */
  readonly inbox: Told[]
  readonly links: Map<Participant, Uint8Array[]>
  /** The frames that arrived while this participant was in the room. */
  readonly came: Set<Said>
  gone: boolean
}

type Step =
  | {
      readonly kind: 'come' | 'leave' | 'say' | 'tell' | 'lose' | 'link'
      readonly who: number
      readonly other: number
    }
  | { readonly kind: 'wait'; readonly ms: number }

class Course {
  readonly participants: Participant[] = []
  readonly said: Said[] = []
  readonly here = new Map<number, Participant>()
  readonly frames: { readonly from: string; readonly bytes: Uint8Array }[] = []
  readonly restarted = new Set<number>()
  readonly #suite = { ...fixedSuite('schedules'), ed25519: fakeEd25519 }
  #nowMs = 0

  async run(steps: readonly Step[]): Promise<void> {
    for (const step of steps) {
      if (step.kind === 'wait') await this.#wait(step.ms)
      else await this.#step(step.kind, step.who, step.other)
    }
  }

  async fill(): Promise<void> {
    for (let number = 1; number < PEERS; number++) await this.#come(number)
    await this.arrive(true)
  }

  /**
   * Delivers everything that is in transit. `linksFirst` decides whether link messages arrive
   * before room events.
   */
  async arrive(linksFirst: boolean): Promise<void> {
    const links = async () => {
      for (const participant of this.here.values())
        for (const other of [...participant.links.keys()])
          while (await this.#link(participant, other));
    }
    if (linksFirst) await links()
    for (const participant of this.here.values()) while (await this.#tell(participant, false));
    await links()
  }

  async wait(ms: number): Promise<void> {
    await this.#wait(ms)
  }

  async #step(kind: Exclude<Step['kind'], 'wait'>, who: number, other: number): Promise<void> {
    const participant = this.here.get(who)
    if (kind === 'come') return participant === undefined ? this.#come(who) : undefined
    if (participant === undefined) return
    if (kind === 'leave') this.#leave(participant)
    else if (kind === 'say') await this.#say(participant)
    else if (kind === 'link') {
      const ends = [...participant.links.keys()]
      if (ends.length > 0) await this.#link(participant, ends[other % ends.length] as Participant)
    } else
      for (let count = 0; count <= other; count++) await this.#tell(participant, kind === 'lose')
  }

  async #come(number: number): Promise<void> {
    const member = await Member.of(this.#suite, number + 1)
    member.nowMs = this.#nowMs
    const participant: Participant = {
      member,
      number,
      sees: new Map(),
      inbox: [],
      links: new Map(),
      came: new Set(),
      gone: false,
    }
    if (this.participants.some((earlier) => earlier.number === number)) this.restarted.add(number)
    for (const other of this.here.values()) {
      other.inbox.push({ kind: 'came', who: participant })
      participant.inbox.push({ kind: 'came', who: other })
    }
    this.here.set(number, participant)
    this.participants.push(participant)
  }

  #leave(participant: Participant): void {
    this.here.delete(participant.number)
    participant.gone = true
    for (const other of this.here.values()) other.inbox.push({ kind: 'left', who: participant })
  }

  async #say(participant: Participant): Promise<void> {
    const order = this.said.length
    const text = `${order} of ${participant.number}`
    const before = participant.member.frames.length
    await participant.member.says(text)
    const bytes = participant.member.frames[before]
    const readers = [...participant.sees.values()]
    const said: Said = { text, by: participant, order, readers }
    this.said.push(said)
    this.#collect(participant)
    if (bytes === undefined) return
    this.frames.push({ from: participant.member.id, bytes })
    for (const other of this.participants)
      if (other !== participant) other.inbox.push({ kind: 'frame', from: participant, bytes, said })
  }

  /** A link connects two particular sessions, so messages to a peer that has left are lost. */
  #collect(participant: Participant): void {
    for (const { to, bytes } of participant.member.service.splice(0)) {
      const other = [...this.here.values()].find(({ member }) => member.id === to)
      if (other === undefined) continue
      const queue = other.links.get(participant) ?? []
      queue.push(bytes)
      other.links.set(participant, queue)
    }
  }

  async #link(participant: Participant, from: Participant): Promise<boolean> {
    const bytes = participant.links.get(from)?.shift()
    if (bytes === undefined) return false
    await participant.member.reads(from.member.id, bytes)
    this.#collect(participant)
    return true
  }

  async #tell(participant: Participant, lose: boolean): Promise<boolean> {
    const told = participant.inbox.shift()
    if (told === undefined) return false
    if (told.kind === 'frame') {
      if (lose) return true
      await participant.member.hears(told.from.member.id, told.bytes)
      participant.came.add(told.said)
    } else if (told.kind === 'came') {
      participant.sees.set(told.who.member.id, told.who)
      await participant.member.sees(told.who.member.id)
    } else if (participant.sees.get(told.who.member.id) === told.who) {
      participant.sees.delete(told.who.member.id)
      await participant.member.misses(told.who.member.id)
    }
    this.#collect(participant)
    return true
  }

  async #wait(ms: number): Promise<void> {
    this.#nowMs += ms
    for (const participant of this.participants) {
      await participant.member.waits(ms)
      this.#collect(participant)
    }
  }
}

const index = fc.nat(PEERS - 1)
const weighted = (weight: number, kind: Exclude<Step['kind'], 'wait'>) => ({
  weight,
  arbitrary: fc.record({ kind: fc.constant(kind), who: index, other: fc.nat(PEERS) }),
})
const HAPPENS = [
  weighted(3, 'come'),
  weighted(1, 'leave'),
  weighted(6, 'say'),
  weighted(12, 'tell'),
  weighted(1, 'lose'),
  weighted(10, 'link'),
]
const wait = fc.record({
  kind: fc.constant('wait' as const),
  ms: fc.constantFrom(100, 1_500, 4_000, 12_000),
})
// Schedules are long, because members rarely get to send in short ones.
const LENGTH = { minLength: 60, maxLength: 250, size: 'max' } as const
const timeless = fc.array(fc.oneof(...HAPPENS), LENGTH)
const timely = fc.array(fc.oneof(...HAPPENS, { weight: 2, arbitrary: wait }), LENGTH)

/**
 * Asserts that each member delivered only the broadcasts meant for it, at most once, and in the
 * order in which they were sent.
 */
function expectSafe(course: Course): void {
  const byText = new Map(course.said.map((said) => [said.text, said]))
  for (const participant of course.participants) {
    const last = new Map<Participant, number>()
    for (const { said: text, from } of participant.member.heard) {
      const said = byText.get(text) as Said
      expect(from).toBe(said.by.member.id)
      expect(
        said.readers.map(({ number }) => number),
        `${text}, by ${participant.number}`,
      ).toContain(participant.number)
      expect(said.order, `${text}, by ${participant.number}`).toBeGreaterThan(
        last.get(said.by) ?? -1,
      )
      last.set(said.by, said.order)
    }
  }
}

/**
 * Expects that each member delivered all broadcasts that were meant for it and arrived. Ignores
 * senders that joined twice.
 */
function expectComplete(course: Course): number {
  let expected = 0
  for (const participant of course.here.values()) {
    for (const said of course.said) {
      if (!said.readers.includes(participant) || course.restarted.has(said.by.number)) continue
      if (!participant.came.has(said)) continue
      expect(participant.member.said, `to ${participant.number}`).toContain(said.text)
      expected++
    }
  }
  return expected
}

/** Expects that each frame that arrived has caused a delivery or a drop that names its sender. */
function expectAccountedFor(course: Course): void {
  for (const { member, came } of course.participants) {
    const drops = member.droppedFrom.filter(
      (_, at) => !['unwanted', 'key-known'].includes(`${member.drops[at]}`),
    )
    const reported = [...member.heard.map(({ from }) => from), ...drops]
    for (const { by } of came) {
      const at = reported.indexOf(by.member.id)
      expect(at, `the outcome of a frame from member ${by.number}`).not.toBe(-1)
      reported.splice(at, 1)
    }
  }
}

/**
 * Asserts that a new member cannot decrypt any frame that the room relayed earlier, even after all
 * members have seen it join.
 */
async function expectNothingForNewcomers(course: Course): Promise<void> {
  const late = await Member.of(fixedSuite('late'), 50)
  for (const participant of course.here.values()) {
    await late.sees(participant.member.id)
    await participant.member.sees(idOf(50))
    for (const { from, bytes } of course.frames)
      if (from === participant.member.id) await late.hears(from, bytes)
    await late.waits(3_000)
    for (const { bytes } of late.service.splice(0)) await participant.member.reads(late.id, bytes)
    for (const { to, bytes } of participant.member.service.splice(0))
      if (to === late.id) await late.reads(participant.member.id, bytes)
    for (const { from, bytes } of course.frames)
      if (from === participant.member.id) await late.hears(from, bytes)
  }
  expect(late.said).toEqual([])
}

describe('random schedules', () => {
  it('every broadcast that arrives is delivered once, in order, and only to its intended readers', async () => {
    let delivered = 0
    let runs = 0
    await fc.assert(
      fc.asyncProperty(timeless, fc.boolean(), fc.boolean(), async (steps, crowded, linksFirst) => {
        runs++
        const course = new Course()
        if (crowded) await course.fill()
        await course.run(steps)
        await course.arrive(linksFirst)
        expectSafe(course)
        delivered += expectComplete(course)
        await expectNothingForNewcomers(course)
      }),
      { numRuns: cases(80) },
    )
    // The check uses the average per run, because a busy machine completes fewer runs.
    expect(delivered / runs).toBeGreaterThan(5)
  })

  it('while keys expire, every broadcast is delivered at most once, in order, and only to its intended readers', async () => {
    let heard = 0
    let runs = 0
    await fc.assert(
      fc.asyncProperty(timely, fc.boolean(), async (steps, linksFirst) => {
        runs++
        const course = new Course()
        await course.fill()
        await course.run(steps)
        await course.arrive(linksFirst)
        await course.wait(BROADCAST_HELD_MS)
        expectAccountedFor(course)
        await course.wait(60_000)
        expectSafe(course)
        for (const { member } of course.participants) heard += member.heard.length
        for (const { member } of course.participants) {
          expectReleased(member.sealed, GROUP_SESSION)
        }
        await expectNothingForNewcomers(course)
      }),
      { numRuns: cases(80) },
    )
    expect(heard / runs).toBeGreaterThan(5)
  })
})

// The transitions of the membership machine. test/sim/clients runs it inside whole clients, under
// random faults.

import { describe, expect, it, onTestFinished } from 'vitest'
import { DEPARTED_GRACE_MS, STRANGER_WAITS_MS } from '../../../../protocol/core/link/limits.ts'
import {
  type MembershipEffect,
  type MembershipInput,
  MembershipMachine,
} from '../../../../protocol/core/room/membership/machine.ts'
import { expectReleased } from '../../../support/released.ts'
import { MEMBERSHIP } from '../../resources.ts'

/** Records each effect as a short sentence. */
class Scene {
  readonly #machine = new MembershipMachine<string>()
  #log: string[] = []
  #nowMs = 1_000_000

  constructor(...earlierMembers: string[]) {
    for (const member of earlierMembers) this.give({ kind: 'arrived', member, reach: 'edge' })
    this.give({ kind: 'entered' })

    onTestFinished(() => {
      this.after(600_000)
      expectReleased(this.#machine, MEMBERSHIP)
    })
  }

  give(input: MembershipInput<string>): this {
    for (const each of [input, { kind: 'endOfTurn' } as const])
      this.#log.push(...this.#machine.receive(each, this.#nowMs).map(describeEffect))
    return this
  }

  presence(member: string, version: number, presence: object | null, isRequest = false): this {
    return this.give({ kind: 'presence', member, version, presence, isRequest })
  }

  after(ms: number): this {
    const untilMs = this.#nowMs + ms
    for (
      let atMs = this.#machine.wakeAtMs;
      atMs !== undefined && atMs <= untilMs;
      atMs = this.#machine.wakeAtMs
    ) {
      this.#nowMs = Math.max(this.#nowMs, atMs)
      this.give({ kind: 'wake' })
    }
    this.#nowMs = untilMs
    return this
  }

  /** Returns the effects since the last call. */
  take(): string[] {
    return this.#log.splice(0)
  }
}

function describeEffect(effect: MembershipEffect<string>): string {
  if ('state' in effect)
    return `${effect.kind} ${effect.member} ${effect.state} ${JSON.stringify(effect.presence)}`
  if (effect.kind === 'sendPresence') return `${effect.as} to ${effect.member}`
  if ('message' in effect) return `${effect.kind} ${effect.message}`
  return 'member' in effect ? `${effect.kind} ${effect.member}` : effect.kind
}

function withBob(): Scene {
  const scene = new Scene('bob').presence('bob', 1, { n: 1 })
  scene.take()
  return scene
}

describe('the membership machine', () => {
  it('announces a new member with its presence, before its first message', () => {
    const scene = new Scene().give({ kind: 'arrived', member: 'bob', reach: 'edge' })
    scene
      .give({ kind: 'hold', member: 'bob', message: 'hello', bytes: 5 })
      .presence('bob', 1, { n: 1 }, true)
    expect(scene.take()).toEqual(['request to bob', 'join bob connected {"n":1}', 'release hello'])
  })

  it('announces a new member after three seconds even if its presence is missing, and keeps requesting the presence', () => {
    const scene = new Scene().give({ kind: 'arrived', member: 'bob', reach: 'edge' })
    expect(scene.after(3_000).take()).toEqual([
      'request to bob',
      'join bob connected {}',
      'request to bob',
    ])
    expect(scene.after(60_000).take()).toEqual(Array(4).fill('request to bob'))
    expect(scene.presence('bob', 1, { n: 1 }).after(600_000).take()).toEqual([
      'update bob connected {"n":1}',
    ])
  })

  it('reports a member’s reconnect as two updates, and then sends that member only our newest presence', () => {
    const scene = withBob().give({ kind: 'reachChanged', member: 'bob', reach: 'none' })
    for (let change = 0; change < 10; change++)
      scene.give({ kind: 'ownPresenceChanged' }).after(1_000)
    scene.give({ kind: 'reachChanged', member: 'bob', reach: 'edge' })
    expect(scene.take()).toEqual([
      'update bob reconnecting {"n":1}',
      'update bob connected {"n":1}',
      'message to bob',
    ])
  })

  it('resends our presence to a member that has lost it', () => {
    expect(withBob().presence('bob', 1, { n: 1 }, true).take()).toEqual(['message to bob'])
  })

  it('sends our presence again if it did not arrive', () => {
    const scene = withBob().give({ kind: 'presenceFailed', member: 'bob', isAbsent: false })
    expect(scene.after(60_000).take()).toEqual(['message to bob'])
  })

  it('ignores a presence that is older than the one already received', () => {
    expect(withBob().presence('bob', 3, { n: 3 }).presence('bob', 2, { n: 2 }).take()).toEqual([
      'update bob connected {"n":3}',
    ])
  })

  it('emits no updates for a member that has left, but still delivers that member’s last messages', () => {
    const scene = withBob().give({ kind: 'departed', member: 'bob', hasLeft: true })
    scene
      .presence('bob', 2, { n: 2 })
      .give({ kind: 'hold', member: 'bob', message: 'bye', bytes: 3 })
    expect(scene.take()).toEqual(['leave bob', 'release bye'])
    expect(scene.after(DEPARTED_GRACE_MS).take()).toEqual(['silenced bob', 'forgotten bob'])
  })

  it('keeps a member that has rejoined, even after the grace period of its earlier departure ends', () => {
    const scene = withBob().give({ kind: 'departed', member: 'bob', hasLeft: true })
    scene.give({ kind: 'arrived', member: 'bob', reach: 'edge' }).presence('bob', 2, {}).take()
    expect(scene.after(2 * DEPARTED_GRACE_MS).take()).toEqual([])
  })

  it('refuses the messages of a sender that never appears in the roster', () => {
    const scene = new Scene().give({ kind: 'hold', member: 'eve', message: 'hello', bytes: 5 })
    expect(scene.after(STRANGER_WAITS_MS).take()).toEqual(['refuse hello'])
  })

  it('buffers messages from an unknown sender while we are offline, because the next roster may list that sender', () => {
    const scene = new Scene().give({ kind: 'hold', member: 'bob', message: 'hello', bytes: 5 })
    expect(
      scene
        .give({ kind: 'interrupted' })
        .after(3 * STRANGER_WAITS_MS)
        .take(),
    ).toEqual([])
    scene.give({ kind: 'arrived', member: 'bob', reach: 'edge' })
    expect(scene.take()).toContain('release hello')
  })

  it('evicts a member that has announced its leave, once the edge no longer lists it', () => {
    const scene = withBob().presence('bob', 2, null)
    expect(scene.take()).toEqual([])
    expect(scene.give({ kind: 'reachChanged', member: 'bob', reach: 'link' }).take()).toEqual([
      'evict bob',
    ])
  })

  it('publishes presence through the edge in a large room, and over a link only to a member that has lost the edge', () => {
    const scene = new Scene(...Array.from({ length: 30 }, (_, index) => `m${index}`))
    expect(scene.take().filter((effect) => !effect.startsWith('listed'))).toEqual([
      'publishPresence',
    ])
    scene.presence('m0', 1, {}).give({ kind: 'reachChanged', member: 'm0', reach: 'link' }).take()
    expect(scene.give({ kind: 'ownPresenceChanged' }).after(60_000).take()).toEqual([
      'publishPresence',
      'message to m0',
    ])
  })
})

// Tests presence in the roster of a large room, where the edge may tamper with the roster and members may hand out invalid keys.

import { describe, expect, it } from 'vitest'
import type { Endpoint, PeerId } from '../../../client/core/base/types.ts'
import { RosterPresence } from '../../../client/core/room/roster-presence.ts'
import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { suiteOf } from '../crypto/suites.ts'

const suite = await suiteOf('mixed')
const tabOf = (name: string): Endpoint => ({ id: name as PeerId, connectionId: name })
const text = (bytes: Uint8Array) => new TextDecoder().decode(bytes)

/** Simulates the edge, which stores the roster of the members. */
class Edge {
  readonly roster = new Map<string, Uint8Array>()
  readonly members = new Map<string, Member>()

  async joins(name: string): Promise<Member> {
    const member = new Member(name, this)
    this.members.set(name, member)
    for (const [other, sealed] of this.roster) await member.presence.receive(tabOf(other), sealed)
    await member.presence.publish(utf8(`I am ${name}`))
    return member
  }

  async publish(name: string, sealed: Uint8Array): Promise<void> {
    this.roster.set(name, sealed)
    const others = [...this.members.values()].filter((member) => member.name !== name)
    await Promise.all(others.map(({ presence }) => presence.receive(tabOf(name), sealed)))
  }
}

class Member {
  readonly name: string
  readonly presence: RosterPresence
  readonly seen = new Map<string, string>()
  readonly asked: string[] = []
  /** Returns this member’s response when another member requests a presence key. */
  answer = (id: string): unknown => this.presence.keyOf(id)

  constructor(name: string, edge: Edge) {
    this.name = name
    this.presence = new RosterPresence(suite, tabOf(name), {
      isMember: () => true,
      get isFirst() {
        return [...edge.members.keys()].sort()[0] === name
      },
      requestKey: async (tab, id) => {
        this.asked.push(tab.id)
        return edge.members.get(tab.id)?.answer(id)
      },
      publish: (sealed) => void edge.publish(name, sealed),
      received: (tab, bytes) => this.seen.set(tab.id, text(bytes)),
    })
  }
}

describe('roster presence', () => {
  it('can be read by a new member after fetching a single key, but cannot be read by the edge', async () => {
    const edge = new Edge()
    for (const name of ['ada', 'bob', 'cleo']) await edge.joins(name)
    await expect.poll(() => edge.roster.size).toBe(3)
    const dan = await edge.joins('dan')
    await expect.poll(() => dan.seen.size).toBe(3)
    expect(dan.seen.get('bob')).toBe('I am bob')
    expect(dan.asked).toEqual(['ada'])
    await expect.poll(() => edge.members.get('ada')?.seen.get('dan')).toBe('I am dan')
    for (const sealed of edge.roster.values()) expect(text(sealed)).not.toContain('I am')
  })

  it('cannot be attributed to another member by a malicious edge', async () => {
    const edge = new Edge()
    for (const name of ['ada', 'bob', 'cleo']) await edge.joins(name)
    await expect.poll(() => edge.roster.size).toBe(3)
    edge.roster.set('bob', edge.roster.get('cleo') as Uint8Array)
    const dan = await edge.joins('dan')
    await expect.poll(() => dan.seen.size).toBe(2)
    expect([...dan.seen.keys()].sort()).toEqual(['ada', 'cleo'])
  })

  it('is decrypted with a key from the next member if the first member returns no valid key', async () => {
    for (const answer of [() => undefined, () => 'key', () => new Uint8Array(32)]) {
      const edge = new Edge()
      for (const name of ['ada', 'bob', 'cleo']) await edge.joins(name)
      await expect.poll(() => edge.roster.size).toBe(3)
      ;(edge.members.get('ada') as Member).answer = answer
      const dan = await edge.joins('dan')
      await expect.poll(() => dan.seen.get('cleo')).toBe('I am cleo')
      expect(dan.asked.slice(0, 2)).toEqual(['ada', 'bob'])
    }
  })

  it('converges on one key when members start with different keys', async () => {
    const [one, other] = [new Edge(), new Edge()]
    await one.joins('ada')
    await other.joins('bob')
    await expect.poll(() => one.roster.size + other.roster.size).toBe(2)
    const bob = other.members.get('bob') as Member
    // The edge was partitioned, and the two partitions now merge.
    const [ada] = one.members.values() as Iterable<Member> as [Member]
    const sealedBy = (edge: Edge, name: string) => edge.roster.get(name)?.subarray(0, 8)
    one.members.set('bob', bob)
    other.members.set('ada', ada)
    await ada.presence.receive(tabOf('bob'), other.roster.get('bob') as Uint8Array)
    await bob.presence.receive(tabOf('ada'), one.roster.get('ada') as Uint8Array)
    await expect.poll(() => sealedBy(one, 'ada')).toEqual(sealedBy(other, 'bob'))
    expect([ada.seen.get('bob'), bob.seen.get('ada')]).toEqual(['I am bob', 'I am ada'])
  })
})

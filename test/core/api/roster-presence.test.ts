// Tests presence in the roster of a large room, where the edge may tamper with the roster and
// members may hand out invalid keys.

import { setImmediate } from 'node:timers/promises'
import { afterEach, describe, expect, it, vi } from 'vitest'
import type { Identity } from '../../../client/core/identity/identity.ts'
import {
  CERTIFICATE_REQUESTS_MAX,
  RETRY_MS,
  RosterPresence,
  SLOW_PAUSE_MS,
} from '../../../client/core/room/roster-presence.ts'
import { concat } from '../../../protocol/core/base/bytes.ts'
import { encodeCbor } from '../../../protocol/core/base/cbor.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { addressOf, createSigner } from '../../../protocol/core/group-encryption/certificate.ts'
import type { RoomContext } from '../../../protocol/core/group-encryption/sender.ts'
import { identityFromSeed } from '../../../protocol/core/identity/keys.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { suiteOf } from '../crypto/suites.ts'
import { ed25519 } from '../group-encryption/members.ts'

const suite = await suiteOf('native')
const CONTEXT: RoomContext = { suite, ed25519, tag: new Uint8Array(32) }
const text = (bytes: Uint8Array) => new TextDecoder().decode(bytes)
const presenceOf = (version: number, value: unknown) => encodeCbor([version, value], 'presence')

const everyone: Member[] = []
afterEach(() => {
  for (const { presence } of everyone.splice(0)) presence.close()
  vi.useRealTimers()
})

/** Simulates the edge, which stores the roster of the members and forwards their signals. */
class Edge {
  readonly roster = new Map<string, Uint8Array>()
  readonly members = new Map<string, Member>()
  readonly signals: { from: string; to: string | undefined; payload: Uint8Array }[] = []
  isForwarding = true

  async joins(name: string, value: unknown = `I am ${name}`, context = CONTEXT): Promise<Member> {
    const { id, key } = await identityFromSeed(context.suite, context.suite.random(32))
    const member = new Member(
      { id: peerIdText(id), connectionId: name, key } as Identity,
      this,
      context,
    )
    this.members.set(name, member)
    for (const [other, sealed] of this.roster) member.presence.receive(this.tabOf(other), sealed)
    await member.presence.publish([1, value])
    await vi.waitFor(() => expect(this.roster.has(name)).toBe(true), {
      timeout: 20_000,
      interval: 2,
    })
    return member
  }

  tabOf(name: string): Identity {
    return (this.members.get(name) as Member).tab
  }

  publish(name: string, sealed: Uint8Array): void {
    this.roster.set(name, sealed)
    for (const [other, { presence }] of this.members)
      if (other !== name) presence.receive(this.tabOf(name), sealed)
  }

  send(from: string, payload: Uint8Array, to: string | undefined): void {
    this.signals.push({ from, to, payload })
    for (const [name, { presence }] of this.members)
      if (this.isForwarding && name !== from && name === (to ?? name))
        void presence.receiveCertificate(this.tabOf(from), payload)
  }
}

class Member {
  readonly tab: Identity
  readonly presence: RosterPresence
  readonly seen = new Map<string, unknown>()
  readonly versions: unknown[] = []
  readonly asked: string[] = []
  readonly drops: string[] = []
  /** Returns this member’s response when another member requests a presence key. */
  answer = (id: string): unknown => this.presence.keyOf(id)

  constructor(tab: Identity, edge: Edge, context: RoomContext) {
    const name = tab.connectionId
    this.tab = tab
    everyone.push(this)
    this.presence = new RosterPresence(context, tab, {
      isMember: () => true,
      get isFirst() {
        return [...edge.members.keys()].sort()[0] === name
      },
      requestKey: async ({ connectionId }, id) => {
        this.asked.push(connectionId)
        return edge.members.get(connectionId)?.answer(id)
      },
      publish: (sealed) => edge.publish(name, sealed),
      send: (payload, to) => edge.send(name, payload, to),
      received: ({ connectionId }, [version, value]) => {
        this.seen.set(connectionId, value)
        this.versions.push(version)
      },
      dropped: (reason) => void this.drops.push(reason),
    })
  }

  /**
   * Encrypts an entry in the name of any member, with the room's key. `genuine` is an entry that
   * names that key.
   */
  async forge(genuine: Uint8Array, victim: Identity, entry: Uint8Array): Promise<Uint8Array> {
    const key = await this.keyOf(genuine)
    return concat([
      genuine.subarray(0, 20),
      await key.seal(genuine.slice(8, 20), addressOf(victim), entry),
    ])
  }

  keyOf(sealed: Uint8Array) {
    return suite.aead.key(this.presence.keyOf(toBase64url(sealed.subarray(0, 8))) as Uint8Array)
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
    ada.presence.receive(bob.tab, other.roster.get('bob') as Uint8Array)
    bob.presence.receive(ada.tab, one.roster.get('ada') as Uint8Array)
    await expect.poll(() => `${sealedBy(one, 'ada')}` === `${sealedBy(other, 'bob')}`).toBe(true)
    await expect
      .poll(() => [ada.seen.get('bob'), bob.seen.get('ada')])
      .toEqual(['I am bob', 'I am ada'])
  })
})

describe('requests for the presence key', () => {
  const KEY_ANSWER_MS = 10_000
  const silence = () => new Promise((resolve) => setTimeout(resolve, KEY_ANSWER_MS))
  const entryWith = (keyId: Uint8Array) => concat([keyId.subarray(0, 8), new Uint8Array(28)])

  /** Zoe is a member that has not received any entry yet. */
  async function withZoe(...names: string[]) {
    const edge = new Edge()
    const members: Member[] = []
    for (const name of names) members.push(await edge.joins(name))
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
    const zoe = new Member((await new Edge().joins('zoe')).tab, edge, CONTEXT)
    edge.members.set('zoe', zoe)
    return { edge, members, zoe }
  }

  it('reach an honest member although the first two in the roster never answer', async () => {
    const { edge, members, zoe } = await withZoe('ada', 'bob', 'cleo')
    for (const member of members.slice(0, 2)) member.answer = silence
    for (const [name, sealed] of edge.roster) zoe.presence.receive(edge.tabOf(name), sealed)
    await vi.advanceTimersByTimeAsync(6 * KEY_ANSWER_MS)
    expect(zoe.asked).toEqual(['ada', 'bob', 'cleo'])
    await vi.waitFor(() => expect(zoe.seen.get('cleo')).toBe('I am cleo'), { timeout: 20_000 })
  })

  it('do not keep us from publishing if members keep naming keys that they never provide', async () => {
    const { edge, members, zoe } = await withZoe('ada', 'bob')
    for (const member of members) member.answer = silence
    for (let second = 0; second < 60; second++) {
      for (const { tab } of members.slice(0, second < 7 ? 1 : 2))
        zoe.presence.receive(tab, entryWith(suite.random(8)))
      if (second === 0) await zoe.presence.publish([1, 'here'])
      await vi.advanceTimersByTimeAsync(1_000)
    }
    // The clock stands still from here on, so the requests never end.
    vi.useRealTimers()
    await expect.poll(() => edge.roster.has('zoe')).toBe(true)
  })

  it('go to one member only once in five seconds, so that it cannot make everyone publish again and again', async () => {
    const { members, zoe } = await withZoe('eve')
    const [eve] = members as [Member]
    for (let count = 0; count < 5; count++) {
      const key = suite.random(32)
      const id = await suite.hash.sha256(key)
      eve.answer = () => key
      zoe.presence.receive(eve.tab, entryWith(id))

      // Polling with vitest would advance the fake clock while the cryptography runs.
      while (zoe.drops.length < zoe.asked.length) {
        await setImmediate()
      }
    }
    expect(zoe.drops).toHaveLength(1)
    expect(zoe.asked).toEqual(['eve'])
    await vi.advanceTimersByTimeAsync(RETRY_MS)
    expect(zoe.asked).toEqual(['eve', 'eve'])
  })
})

describe('signatures on roster presence', () => {
  /** Bob has neither Ada's certificate nor her presence yet, and Eve has the room's key. */
  async function beforeCertificates() {
    const edge = new Edge()
    edge.isForwarding = false
    const [ada, bob, eve] = [
      await edge.joins('ada'),
      await edge.joins('bob'),
      await edge.joins('eve'),
    ]
    const certificate = edge.signals.find(
      ({ from, to }) => from === 'ada' && to === undefined,
    )!.payload
    return { edge, ada, bob, eve, certificate, genuine: edge.roster.get('ada') as Uint8Array }
  }

  it.each(['her own identity', 'another connection of the victim', 'a changed certificate'])(
    'stop a member who certifies her key with %s',
    async (how) => {
      const { ada, bob, eve, certificate, genuine } = await beforeCertificates()
      const author =
        how === 'her own identity'
          ? { ...ada.tab, key: eve.tab.key }
          : { ...ada.tab, connectionId: 'old' }
      const signer = await createSigner(CONTEXT, author)
      const changed = concat([signer.certificate.subarray(0, 33), certificate.subarray(33)])
      const presence = presenceOf(9, 'forged')
      const entry = concat([await signer.key.sign(concat([CONTEXT.tag, presence])), presence])
      bob.presence.receive(ada.tab, await eve.forge(genuine, ada.tab, entry))
      await bob.presence.receiveCertificate(
        ada.tab,
        how === 'a changed certificate' ? changed : signer.certificate,
      )
      expect([bob.drops, bob.seen.has('ada')]).toEqual([['signature'], false])
    },
  )

  it('stop a member who rewrites an entry, or copies one from another room', async () => {
    const { ada, bob, eve, certificate, genuine } = await beforeCertificates()
    await bob.presence.receiveCertificate(ada.tab, certificate)
    await expect.poll(() => bob.seen.get('ada')).toBe('I am ada')
    const elsewhere = new Edge()
    const there = new Member(ada.tab, elsewhere, { ...CONTEXT, tag: new Uint8Array(32).fill(1) })
    elsewhere.members.set('ada', there)
    await there.presence.publish([2, 'in another room'])
    const sealed = elsewhere.roster.get('ada') as Uint8Array
    const copied = (await (
      await there.keyOf(sealed)
    ).open(sealed.slice(8, 20), addressOf(ada.tab), sealed.slice(20))) as Uint8Array
    const rewritten = concat([copied.subarray(0, 64), presenceOf(3, 'forged')])
    for (const [at, entry] of [copied, rewritten, Uint8Array.of(1)].entries()) {
      bob.presence.receive(ada.tab, await eve.forge(genuine, ada.tab, entry))
      await expect.poll(() => bob.drops).toEqual(Array(at + 1).fill('signature'))
    }
    expect(bob.seen.get('ada')).toBe('I am ada')
  })

  it('cost no certificates in a room without presence, where entries have version 0', async () => {
    const edge = new Edge()
    const [ada, bob] = [await edge.joins('ada', {}), await edge.joins('bob', {})]
    await expect.poll(() => [ada.versions, bob.versions]).toEqual([[0], [0]])
    expect(edge.signals).toEqual([])
  })

  it('are not certified on request by a client that has signed nothing', async () => {
    const { bob, certificate } = await beforeCertificates()
    const edge = new Edge()
    const ada = await edge.joins('ada', {})
    await ada.presence.receiveCertificate(bob.tab, certificate.subarray(0, 1))
    expect([edge.signals.length, ada.drops]).toEqual([0, ['unwanted']])
  })

  it('request a limited number of certificates at a time, and let silent members hold up nobody for long', async () => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] })
    const edge = new Edge()
    const ada = await edge.joins('ada')
    const names = Array.from(
      { length: CERTIFICATE_REQUESTS_MAX + 2 },
      (_, number) => `silent ${number}`,
    )
    for (const connectionId of names)
      ada.presence.receive({ ...ada.tab, connectionId }, edge.roster.get('ada') as Uint8Array)
    const asked = () => edge.signals.flatMap(({ to }) => to ?? [])
    expect(asked()).toEqual(names.slice(0, -2))
    vi.advanceTimersByTime(2 * RETRY_MS)
    expect(new Set(asked())).toEqual(new Set(names))
  })

  it('answer repeated requests for the certificate only once per second', async () => {
    const { edge, ada, bob, certificate } = await beforeCertificates()
    vi.useFakeTimers({ toFake: ['performance'] })
    const requests = [1, 2, 3].map(() =>
      ada.presence.receiveCertificate(bob.tab, certificate.subarray(0, 1)),
    )
    await Promise.all(requests)
    const answers = edge.signals.filter(({ to, payload }) => to === 'bob' && payload.length > 1)
    expect([answers.length, ada.drops]).toEqual([1, ['rate-limited', 'rate-limited']])
  })

  it('let a slow device skip updates, and still show the last one', async () => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] })
    const verified = Promise.withResolvers<void>()
    const verify: typeof ed25519.verify = (...all) => {
      vi.advanceTimersByTime(5)
      verified.resolve()
      return ed25519.verify(...all)
    }
    const edge = new Edge()
    const ada = await edge.joins('ada', {})
    const bob = await edge.joins('bob', {}, { ...CONTEXT, ed25519: { ...ed25519, verify } })
    await ada.presence.publish([2, 'moving'])
    await verified.promise
    for (let version = 3; version <= 30; version++) await ada.presence.publish([version, 'moving'])
    vi.advanceTimersByTime(SLOW_PAUSE_MS)
    await expect.poll(() => bob.versions.toSorted()).toEqual([0, 2, 30])
  })
})

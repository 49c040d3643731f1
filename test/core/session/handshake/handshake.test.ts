// Tests successful handshakes between all pairs of implementations, including handshakes with lost
// or repeated messages.

import { beforeAll, describe, expect, it } from 'vitest'
import type { Backend, Suite } from '../../../../protocol/core/crypto/suite.ts'
import { makeHello } from '../../../../protocol/core/session/handshake/hello.ts'
import { LENGTH, readHandshakeType } from '../../../../protocol/core/session/handshake/layout.ts'
import { eraseSession, type Session } from '../../../../protocol/core/session/handshake/session.ts'
import { BACKENDS, suiteOf } from '../../crypto/suites.ts'
import { answerM1, type Cast, cast, DTLS, dial, drop, listen, meet, RELAY } from './peer-pair.ts'

/** The channel binding for another member of the same room. */
const ELSEWHERE = {
  ...RELAY,
  responder: { address: 0x0003_0303, session: new Uint8Array(16).fill(3) },
}

const suites = {} as Record<Backend, Suite>
const casts = {} as Record<Backend, Cast>
beforeAll(async () => {
  for (const backend of BACKENDS) {
    suites[backend] = await suiteOf(backend)
    casts[backend] = await cast(suites[backend])
  }
})

const PAIRS = BACKENDS.flatMap((one) => BACKENDS.map((other) => [one, other] as const))

function expectSame(alices: Session, bobs: Session): void {
  expect(alices.send).toEqual(bobs.receive)
  expect(alices.receive).toEqual(bobs.send)
  expect(alices.root).toEqual(bobs.root)
  expect(alices.paths).toEqual(bobs.paths)
  expect(alices.id).toEqual(bobs.id)
}

describe.each(PAIRS)('%s dials %s', (one, other) => {
  it('both peers get the same secrets, and each knows the id of the other', async () => {
    const alice = casts[one].alice
    const bob = casts[other].bob
    const met = await meet(
      await dial(suites[one], alice, bob, { binding: DTLS }),
      await listen(suites[other], bob, { binding: DTLS }),
    )
    expect([met.m1.length, met.m2.length, met.m3.length]).toEqual([1254, 6468, 5316])
    expect([met.m1, met.m2, met.m3].map(readHandshakeType)).toEqual(['m1', 'm2', 'm3'])
    expectSame(met.alices, met.bobs)
    expect(met.alices).toMatchObject({ role: 'initiator' })
    expect(met.alices.peer).toEqual(bob.id)
    expect(met.bobs.peer).toEqual(alice.id)
  })
})

describe('message layouts', () => {
  it('handshake messages have their documented lengths', () => {
    expect(LENGTH).toEqual({ m1: 1254, m2: 6468, m3: 5316, join: 88, accept: 88 })
  })
})

describe('a handshake', () => {
  it('derives secrets that differ from each other and from those of the next handshake', async () => {
    const { alice, bob } = casts.native
    const seen = new Set<string>()

    for (let time = 0; time < 2; time++) {
      const { alices } = await meet(
        await dial(suites.native, alice, bob),
        await listen(suites.native, bob),
      )
      for (const secret of [alices.send, alices.receive, alices.root, alices.paths, alices.id]) {
        seen.add(Buffer.from(secret).toString('hex'))
      }
    }

    expect(seen.size).toBe(10)
  })

  it('resends the same M2 and M3 after a loss', async () => {
    const { alice, bob } = casts.native
    const initiator = await dial(suites.native, alice, bob)
    const responder = await listen(suites.native, bob)
    const lost = await answerM1(responder, initiator.m1)
    const m2 = await answerM1(responder, initiator.m1)
    expect(m2).toEqual(lost)
    const first = await initiator.receive(m2)
    const again = await initiator.receive(m2)
    expect(again).toEqual({ kind: 'again', m3: 'm3' in first && first.m3 })
    expect(await responder.receive('m3' in again ? again.m3 : m2)).toMatchObject({
      kind: 'established',
    })
  })

  it('produces a single session from repeated and concurrent messages', async () => {
    const { alice, bob } = casts.native
    const initiator = await dial(suites.native, alice, bob)
    const responder = await listen(suites.native, bob)
    const answers = await Promise.all([1, 2, 3].map(() => responder.receive(initiator.m1)))
    const m2 = answers.flatMap((answer) =>
      answer.kind === 'answer' ? [answer.m2] : [],
    )[0] as Uint8Array
    expect(answers.filter(({ kind }) => kind === 'answer')).toHaveLength(1)
    const result = await Promise.all([1, 2, 3].map(() => initiator.receive(m2)))
    const m3s = result.flatMap((answer) => (answer.kind === 'established' ? [answer.m3] : []))
    expect(m3s).toHaveLength(1)
    const done = await Promise.all([1, 2, 3].map(() => responder.receive(m3s[0] as Uint8Array)))
    expect(done.filter(({ kind }) => kind === 'established')).toHaveLength(1)
    expect(await responder.receive(m3s[0] as Uint8Array)).toEqual(drop('unexpected'))
  })

  it('checks the host’s rate limit before the responder performs any cryptography', async () => {
    const { alice, bob } = casts.native
    let asked = 0
    const admits = () => {
      asked++
      return false
    }
    const responder = await listen(suites.native, bob, { admits })
    const here = await dial(suites.native, alice, bob)
    expect(await responder.receive(here.m1)).toEqual(drop('rate-limited'))
    expect(asked).toBe(1)
  })

  it('accepts no message after close()', async () => {
    const { alice, bob } = casts.native
    const [initiator, responder] = [
      await dial(suites.native, alice, bob),
      await listen(suites.native, bob),
    ]
    const m2 = await answerM1(responder, initiator.m1)
    initiator.close()
    expect(await initiator.receive(m2)).toEqual(drop('unexpected'))
    responder.close()
    expect(await responder.receive(initiator.m1)).toEqual(drop('unexpected'))
  })

  it('has all its secrets overwritten by eraseSession()', async () => {
    const { alice, bob } = casts.native
    const { alices } = await meet(
      await dial(suites.native, alice, bob),
      await listen(suites.native, bob),
    )
    eraseSession(alices)

    for (const secret of [alices.send, alices.receive, alices.root, alices.paths]) {
      expect(secret).toEqual(new Uint8Array(32))
    }
  })
})

describe('one hello for several peers', () => {
  it('one M1 for several peers gives separate sessions, and each peer proves its identity', async () => {
    const { alice, bob, mallory } = casts.native
    const suite = suites.native
    const hello = await makeHello(suite)
    const [toBob, toMallory] = [
      await dial(suite, alice, bob, { hello }),
      await dial(suite, alice, mallory, { hello, binding: ELSEWHERE }),
    ]
    expect([toBob.m1, toMallory.m1]).toEqual([hello.m1, hello.m1])
    const met = await meet(toBob, await listen(suite, bob))
    const other = await meet(toMallory, await listen(suite, mallory, { binding: ELSEWHERE }))
    expectSame(met.alices, met.bobs)
    expectSame(other.alices, other.bobs)
    const secrets = [met.alices, other.alices].flatMap(({ send, receive, root, paths }) => [
      send,
      receive,
      root,
      paths,
    ])

    expect(new Set(secrets.map(String)).size).toBe(8)
  })

  it('an answer that was meant for another peer is dropped', async () => {
    const { alice, bob, mallory } = casts.native
    const suite = suites.native
    const hello = await makeHello(suite)
    const toMallory = await dial(suite, alice, mallory, { hello, binding: ELSEWHERE })
    const bobs = await answerM1(await listen(suite, bob), hello.m1)
    expect(await toMallory.receive(bobs)).toEqual(drop('unopened'))
  })
})

describe('invalid arguments', () => {
  it('cause an error that describes the invalid argument', async () => {
    const { alice, bob } = casts.native
    const suite = suites.native
    await expect(dial(suite, alice, { ...bob, id: new Uint8Array(31) })).rejects.toThrow('32 bytes')
    await expect(
      dial(suite, alice, bob, { binding: { ...DTLS, initiator: new Uint8Array(20) } as never }),
    ).rejects.toThrow('fingerprint')
  })
})

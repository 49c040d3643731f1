// Tests adding a path to an existing link. A path number can be used only once, only if both ends
// see the same channel, and only by the link's two peers.

import { beforeAll, describe, expect, it } from 'vitest'
import { concat } from '../../../../protocol/core/base/bytes.ts'
import type { Suite } from '../../../../protocol/core/crypto/suite.ts'
import {
  type Binding,
  encodeBinding,
} from '../../../../protocol/core/session/handshake/channel-binding.ts'
import { expand } from '../../../../protocol/core/session/handshake/key-schedule.ts'
import { JOIN_LABEL } from '../../../../protocol/core/session/handshake/labels.ts'
import {
  PathJoiner,
  type PendingJoin,
  type SessionToExtend,
  writePathPrefix,
} from '../../../../protocol/core/session/handshake/path-joiner.ts'
import { suiteOf } from '../../crypto/suites.ts'
import { cast, DTLS, dial, drop, flipped, listen, meet, patched, RELAY } from './peer-pair.ts'

let suite: Suite
let sessions: { readonly alices: SessionToExtend; readonly bobs: SessionToExtend }
beforeAll(async () => {
  suite = await suiteOf('native')
  const { alice, bob } = await cast(suite)
  sessions = await meet(await dial(suite, alice, bob), await listen(suite, bob))
})

/** Copies a session, because a session's path secret can be used only once. */
const copy = (session: SessionToExtend): SessionToExtend => ({
  ...session,
  paths: session.paths.slice(),
})
const both = () => ({
  alice: new PathJoiner(suite, copy(sessions.alices)),
  bob: new PathJoiner(suite, copy(sessions.bobs)),
})

async function started(joins: PathJoiner, binding = DTLS): Promise<PendingJoin> {
  const join = await joins.start(binding)
  if (join === undefined) {
    throw new Error('the path joiner could not start a join')
  }

  return join
}

async function accepted(joins: PathJoiner, message: Uint8Array, binding = DTLS) {
  const answer = await joins.receive(message, binding)
  if (answer.kind !== 'accepted') {
    throw new Error(`expected an acceptance, but got ${JSON.stringify(answer)}`)
  }

  return answer
}

describe('joining a path', () => {
  it('either peer can add a path, and their path numbers never collide', async () => {
    const { alice, bob } = both()
    const paths: number[] = []

    for (const [joiner, other] of [
      [alice, bob],
      [bob, alice],
      [alice, bob],
      [bob, alice],
    ] as const) {
      const join = await started(joiner)
      const { accept, path } = await accepted(other, join.message)
      expect(await join.receive(accept)).toEqual({ kind: 'joined', path })
      paths.push(path)
    }

    expect(paths).toEqual([2, 1, 4, 3])
  })

  it('a repeated join gets the same acceptance', async () => {
    const { alice, bob } = both()
    const join = await started(alice)
    const { accept } = await accepted(bob, join.message)
    expect(await accepted(bob, join.message)).toEqual({
      kind: 'accepted',
      accept,
      path: 2,
      isRepeat: true,
    })
  })

  it('a later join on the same channel replaces an earlier one', async () => {
    const { alice, bob } = both()
    const [lost, next] = [await started(alice), await started(alice)]
    expect(await accepted(bob, next.message)).toMatchObject({ path: 4 })
    expect(await bob.receive(lost.message, DTLS)).toEqual(drop('replayed'))
  })
})

describe('joins on several channels', () => {
  const channel = (byte: number): Binding => ({
    kind: 'dtls',
    initiator: new Uint8Array(32).fill(byte),
    responder: new Uint8Array(32).fill(byte + 1),
  })

  const startedOn = async (joins: PathJoiner, byte: number) => {
    const join = await joins.start(channel(byte))
    if (join === undefined) {
      throw new Error('the path joiner could not start a join')
    }

    return join
  }

  it('are accepted in any order, and are accepted again if the first acceptance was lost', async () => {
    const { alice, bob } = both()
    const [one, two] = [await startedOn(alice, 10), await startedOn(alice, 20)]
    const second = await bob.receive(two.message, channel(20))
    const first = await bob.receive(one.message, channel(10))
    expect([second, first]).toMatchObject([
      { kind: 'accepted', path: 4, isRepeat: false },
      { kind: 'accepted', path: 2, isRepeat: false },
    ])
    expect(await bob.receive(two.message, channel(20))).toEqual({ ...second, isRepeat: true })
    expect(await bob.receive(one.message, channel(10))).toEqual({ ...first, isRepeat: true })
  })

  it('are remembered for the last eight channels, and are dropped as replays on older channels', async () => {
    const { alice, bob } = both()
    const early = await startedOn(alice, 100)
    const joins: PendingJoin[] = []

    for (let i = 0; i < 9; i++) {
      joins.push(await startedOn(alice, i))
    }

    for (const [i, { message }] of joins.entries()) {
      expect(await bob.receive(message, channel(i))).toMatchObject({ kind: 'accepted' })
    }

    expect(await bob.receive((joins[0] as PendingJoin).message, channel(0))).toEqual(
      drop('replayed'),
    )
    expect(await bob.receive((joins[1] as PendingJoin).message, channel(1))).toMatchObject({
      isRepeat: true,
    })
    expect(await bob.receive(early.message, channel(100))).toEqual(drop('replayed'))
  })
})

describe('refused joins', () => {
  it('a join is dropped if the two ends see different channels', async () => {
    const { alice, bob } = both()
    const join = await started(alice)
    const swapped = {
      ...DTLS,
      initiator: new Uint8Array(32).fill(0x22),
      responder: new Uint8Array(32).fill(0x11),
    }

    expect(await bob.receive(join.message, swapped as typeof DTLS)).toEqual(drop('mac'))
    expect(await bob.receive(join.message, RELAY)).toEqual(drop('mac'))
    const { accept } = await accepted(bob, join.message)
    const elsewhere = await started(both().alice, RELAY)
    expect(await elsewhere.receive(accept)).toEqual(drop('mac'))
  })

  it('a join is dropped if it comes from another link, or was made without the link’s keys', async () => {
    const { alice } = both()
    const stranger = { ...sessions.bobs, paths: suite.random(32) }
    const join = await started(alice)
    expect(await new PathJoiner(suite, stranger).receive(join.message, DTLS)).toEqual(drop('mac'))
    const other = { ...copy(sessions.bobs), id: suite.random(16) }
    expect(await new PathJoiner(suite, other).receive(join.message, DTLS)).toEqual(
      drop('unexpected'),
    )
  })

  it('a join is dropped if it is reflected to its sender', async () => {
    const { alice, bob } = both()
    const join = await started(alice)
    expect(await alice.receive(join.message, DTLS)).toEqual(drop('unexpected'))

    // The MAC covers the role of the joining peer, so changing the path number does not make the
    // join valid.
    expect(await alice.receive(patched(join.message, 6, Uint8Array.of(0, 1)), DTLS)).toEqual(
      drop('mac'),
    )
    expect(await join.receive(patched(join.message, 4, Uint8Array.of(5)))).toEqual(drop('mac'))
    const { accept } = await accepted(bob, join.message)
    expect(await bob.receive(patched(accept, 4, Uint8Array.of(4)), DTLS)).toEqual(drop('mac'))
  })

  it('a replayed join is dropped once a newer one has been accepted', async () => {
    const { alice, bob } = both()
    const [first, second] = [await started(alice), await started(alice)]
    const { accept } = await accepted(bob, first.message)
    await accepted(bob, second.message)
    expect(await bob.receive(first.message, DTLS)).toEqual(drop('replayed'))
    expect(await second.receive(accept)).toEqual(drop('unexpected'))
  })

  it('a join is dropped if any bit is flipped', async () => {
    const { alice, bob } = both()
    const join = await started(alice)
    for (let bit = 0; bit < join.message.length * 8; bit++) {
      expect((await bob.receive(flipped(join.message, bit), DTLS)).kind).toBe('drop')
    }

    const { accept } = await accepted(bob, join.message)
    for (let bit = 0; bit < accept.length * 8; bit++) {
      expect((await join.receive(flipped(accept, bit))).kind).toBe('drop')
    }
  })

  it('a join is dropped after close(), even if it was made with a key of zeros', async () => {
    const { alice, bob } = both()
    const join = await started(alice)
    const prefix = writePathPrefix('join', 2, sessions.bobs.id, suite.random(32))
    const zeros = await expand(suite.hash, new Uint8Array(32), JOIN_LABEL, Uint8Array.of(0))
    const channel = await encodeBinding(suite.hash, DTLS)
    const forged = concat([prefix, await suite.hash.hmac(zeros, channel, prefix)])
    bob.close()
    expect(await bob.receive(join.message, DTLS)).toEqual(drop('mac'))
    expect(await bob.receive(forged, DTLS)).toEqual(drop('mac'))
    expect(await bob.start(DTLS)).toBeUndefined()
  })

  it('the path joiner throws if the secret of the session was already used', () => {
    const session = copy(sessions.alices)
    const joins = new PathJoiner(suite, session)
    expect(() => new PathJoiner(suite, session)).toThrow('taken')
    joins.close()
  })
})

describe('edge cases of joins', () => {
  it('a path number is refused on a second channel, because both paths would have the same keys', async () => {
    const { alice, bob } = both()
    await accepted(bob, (await started(alice)).message)
    const sameNumber = await started(both().alice, RELAY)
    expect(await bob.receive(sameNumber.message, RELAY)).toEqual(drop('replayed'))
  })

  it('a peer starts no more joins once it has used the last path number', async () => {
    const { bob } = both()

    // These joins fail at once because of their invalid binding, but each uses up a number.
    const failure = new Error('invalid')
    const invalid = {
      get kind(): never {
        throw failure
      },
    } as never

    for (let path = 1; path < 0xffff; path += 2) {
      bob.start(invalid).catch(() => {})
    }

    expect((await bob.start(DTLS))?.path).toBe(0xffff)
    expect(await bob.start(DTLS)).toBeUndefined()
  })

  it('a caller may reuse its buffers, and messages of the wrong length are malformed', async () => {
    const session = { ...copy(sessions.alices), id: sessions.alices.id.slice() }
    const [alice, { bob }] = [new PathJoiner(suite, session), both()]
    session.id.fill(0)
    const join = await started(alice)
    const buffer = join.message.slice()
    const accepting = accepted(bob, buffer)
    buffer.fill(0)
    const { accept } = await accepting
    expect(await bob.receive(concat([join.message, buffer]), DTLS)).toEqual(drop('malformed'))
    expect(await join.receive(accept.subarray(0, -1))).toEqual(drop('malformed'))
    const joining = join.receive(accept)
    accept.fill(0)
    expect(await joining).toEqual({ kind: 'joined', path: 2 })
  })

  it('a join fails if the link closes while a MAC is being computed', async () => {
    let macs = 0
    const hmac: Suite['hash']['hmac'] = (...args) => {
      if (++macs === 2) {
        closing.close()
      }

      return suite.hash.hmac(...args)
    }

    const closing = new PathJoiner({ ...suite, hash: { ...suite.hash, hmac } }, copy(sessions.bobs))
    const { alice, bob } = both()
    const join = await started(alice)
    expect(await closing.receive(join.message, DTLS)).toEqual(drop('unexpected'))
    const joining = join.receive((await accepted(bob, join.message)).accept)
    alice.close()
    expect(await joining).toEqual(drop('mac'))
  })
})

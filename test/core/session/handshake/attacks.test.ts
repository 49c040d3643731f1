// Tests attacks on the handshake. Each attacker follows the protocol except in the one respect that
// the test examines.

import { beforeAll, describe, expect, it } from 'vitest'
import { concat } from '../../../../protocol/core/base/bytes.ts'
import type { Suite } from '../../../../protocol/core/crypto/suite.ts'
import type { Signer } from '../../../../protocol/core/identity/keys.ts'
import type {
  Binding,
  MemberAddress,
} from '../../../../protocol/core/session/handshake/channel-binding.ts'
import {
  INITIATOR_CONTEXT,
  RESPONDER_CONTEXT,
} from '../../../../protocol/core/session/handshake/labels.ts'
import { readAuth } from '../../../../protocol/core/session/handshake/layout.ts'
import { suiteOf } from '../../crypto/suites.ts'
import { type Claim, Forger, forgedM2 } from './forgery.ts'
import { answerM1, type Cast, cast, DTLS, dial, drop, listen, meet, RELAY } from './peer-pair.ts'

let suite: Suite
let peers: Cast
beforeAll(async () => {
  suite = await suiteOf('native')
  peers = await cast(suite)
})

/**
 * Returns a proof that presents the public key of `as` but is signed by `by`. It is honest if the
 * two are the same.
 */
const signed =
  (by: Signer, context: Uint8Array, as = by): Claim =>
  async (transcript) => {
    const { publicKey } = as.key
    return { publicKey, signature: await by.key.sign(context, concat([transcript, publicKey])) }
  }

describe('when the responder is impersonated, the initiator', () => {
  const answered = async (claim: Claim) => {
    const initiator = await dial(suite, peers.alice, peers.bob)
    return initiator.receive(await forgedM2(suite, initiator.m1, RELAY, claim))
  }

  it('accepts a hand-made M2 signed with the real key, which shows that the forging helper works', async () => {
    expect(await answered(signed(peers.bob, RESPONDER_CONTEXT))).toMatchObject({
      kind: 'established',
    })
  })

  it('drops an M2 from a peer other than the dialled one', async () => {
    expect(await answered(signed(peers.mallory, RESPONDER_CONTEXT))).toEqual(drop('wrong-peer'))
  })

  it('drops an M2 that claims the dialled peer’s identity but is signed with another key', async () => {
    const claim = signed(peers.mallory, RESPONDER_CONTEXT, peers.bob)
    expect(await answered(claim)).toEqual(drop('signature'))
  })

  it('drops an M2 with a signature that the dialled peer made as an initiator', async () => {
    expect(await answered(signed(peers.bob, INITIATOR_CONTEXT))).toEqual(drop('signature'))
  })

  it('drops an M2 with a signature from another handshake', async () => {
    const forger = await Forger.dialling(suite, RELAY)
    const { content } = await forger.read(await answerM1(await listen(suite, peers.bob), forger.m1))
    const theirs = readAuth(content ?? new Uint8Array())
    if (theirs === undefined) {
      throw new Error('the M2 contains no proof of identity')
    }

    expect(await answered(async () => theirs)).toEqual(drop('signature'))
  })

  it('drops an M2 that is signed with the initiator’s own stolen key', async () => {
    expect(await answered(signed(peers.alice, RESPONDER_CONTEXT))).toEqual(drop('wrong-peer'))
    expect(await answered(signed(peers.alice, RESPONDER_CONTEXT, peers.bob))).toEqual(
      drop('signature'),
    )
  })

  it('sends no M3 after a forged M2, and so does not reveal its identity', async () => {
    const initiator = await dial(suite, peers.alice, peers.bob)
    const forged = await forgedM2(
      suite,
      initiator.m1,
      RELAY,
      signed(peers.mallory, RESPONDER_CONTEXT),
    )
    expect(Object.keys(await initiator.receive(forged))).toEqual(['kind', 'reason'])

    // A forged M2 does not end the handshake. The real one is still accepted.
    const real = await answerM1(await listen(suite, peers.bob), initiator.m1)
    expect(await initiator.receive(real)).toMatchObject({ kind: 'established' })
  })
})

describe('when the initiator is impersonated, the responder', () => {
  const dialled = async (claim: Claim) => {
    const forger = await Forger.dialling(suite, RELAY)
    const responder = await listen(suite, peers.bob)
    const m2 = await answerM1(responder, forger.m1)

    return responder.receive(await forger.claiming(m2, claim))
  }

  it('accepts a hand-made M3 signed with the real key, which shows that the forging helper works', async () => {
    expect(await dialled(signed(peers.alice, INITIATOR_CONTEXT))).toMatchObject({
      kind: 'established',
    })
  })

  it('drops an M3 that is not signed with the key of the peer that it claims to be from', async () => {
    expect(await dialled(signed(peers.mallory, INITIATOR_CONTEXT, peers.alice))).toEqual(
      drop('signature'),
    )
  })

  it('drops an M3 with a signature that the claimed peer made as a responder', async () => {
    expect(await dialled(signed(peers.alice, RESPONDER_CONTEXT))).toEqual(drop('signature'))
  })

  it('drops an M3 that is signed with the responder’s own stolen key (key compromise impersonation)', async () => {
    expect(await dialled(signed(peers.bob, INITIATOR_CONTEXT, peers.alice))).toEqual(
      drop('signature'),
    )

    // An attacker with Bob’s key can still connect as a second tab of Bob.
    const session = { peer: peers.bob.id }
    expect(await dialled(signed(peers.bob, INITIATOR_CONTEXT))).toMatchObject({
      kind: 'established',
      session,
    })
  })

  it('drops an M3 with a signature from an earlier handshake', async () => {
    const first = await Forger.dialling(suite, RELAY)
    const { h3 } = await first.read(await answerM1(await listen(suite, peers.bob), first.m1))
    const before = await signed(peers.alice, INITIATOR_CONTEXT)(h3)
    expect(await dialled(async () => before)).toEqual(drop('signature'))
  })
})

describe('a man in the middle', () => {
  it('cannot reuse one peer’s proof in a handshake with the other', async () => {
    // Mallory runs two handshakes: one with Alice in which she poses as Bob, and one with Bob in
    // which she poses as Alice.
    const alice = await dial(suite, peers.alice, peers.bob)
    const bob = await listen(suite, peers.bob)
    const forger = await Forger.dialling(suite, RELAY)
    const m2 = await answerM1(bob, forger.m1)
    const bobs = readAuth((await forger.read(m2)).content ?? new Uint8Array())
    if (bobs === undefined) {
      throw new Error('the M2 contains no proof of identity')
    }

    const relayed = await forgedM2(suite, alice.m1, RELAY, async () => bobs)
    expect(await alice.receive(relayed)).toEqual(drop('signature'))
  })

  it('cannot substitute its own identity in the handshake of two other peers (unknown key-share)', async () => {
    const alice = await dial(suite, peers.alice, peers.bob)
    const bob = await listen(suite, peers.bob)
    const m2 = await answerM1(bob, alice.m1)
    const mine = await Forger.dialling(suite, RELAY)
    const m3 = await mine.claiming(
      await answerM1(await listen(suite, peers.bob), mine.m1),
      signed(peers.mallory, INITIATOR_CONTEXT),
    )
    expect(await bob.receive(m3)).toEqual(drop('unopened'))
    const result = await alice.receive(m2)
    expect(await bob.receive('m3' in result ? result.m3 : m2)).toMatchObject({
      kind: 'established',
      session: { peer: peers.alice.id },
    })
  })

  it('cannot redirect a handshake to another peer', async () => {
    const alice = await dial(suite, peers.alice, peers.bob)
    const mallorys = await listen(suite, peers.mallory)
    // Here Mallory is an honest peer to whom the M1 was redirected, so Alice gets a response from a
    // peer that she did not dial.
    expect(await alice.receive(await answerM1(mallorys, alice.m1))).toEqual(drop('wrong-peer'))
  })

  const otherBindings: readonly (readonly [string, Binding, Binding])[] = [
    ['the initiator’s address', RELAY, { ...RELAY, initiator: at(RELAY.initiator, 0x0003_abcd) }],
    ['the responder’s address', RELAY, { ...RELAY, responder: at(RELAY.responder, 0x0003_ef01) }],
    ['the initiator’s session', RELAY, { ...RELAY, initiator: anew(RELAY.initiator) }],
    ['the responder’s session', RELAY, { ...RELAY, responder: anew(RELAY.responder) }],
    ['which address belongs to which peer', RELAY, swapped(RELAY)],
    ['the room', RELAY, { ...RELAY, room: 'lobby2' } as Binding],
    ['the network', RELAY, { ...RELAY, network: 'demo2' } as Binding],
    [
      'where the network name ends and the room name begins',
      RELAY,
      { ...RELAY, network: 'demol', room: 'obby' } as Binding,
    ],
    [
      'the initiator’s certificate',
      DTLS,
      { ...DTLS, initiator: new Uint8Array(32).fill(0x33) } as Binding,
    ],
    [
      'the responder’s certificate',
      DTLS,
      { ...DTLS, responder: new Uint8Array(32).fill(0x33) } as Binding,
    ],
    ['which certificate belongs to which peer', DTLS, swapped(DTLS)],
    ['the kind of channel', RELAY, DTLS],
  ]

  it.each(otherBindings)(
    'a handshake fails if the ends disagree about %s',
    async (_, alices, bobs) => {
      const alice = await dial(suite, peers.alice, peers.bob, { binding: alices })
      const bob = await listen(suite, peers.bob, { binding: bobs })
      expect(await alice.receive(await answerM1(bob, alice.m1))).toEqual(drop('unopened'))
    },
  )
})

function at(place: MemberAddress, address: number): MemberAddress {
  return { ...place, address }
}

function anew(place: MemberAddress): MemberAddress {
  return { ...place, session: place.session.map((byte) => byte ^ 1) }
}

function swapped<Any extends Binding>(binding: Any): Any {
  return { ...binding, initiator: binding.responder, responder: binding.initiator }
}

describe('reflected and repeated messages', () => {
  it('M1 is dropped if it is reflected to its sender', async () => {
    const alice = await dial(suite, peers.alice, peers.bob)

    // The responder acts like another tab of Alice, with the two ends of the path swapped.
    const alices = await listen(suite, peers.alice, { binding: swapped(RELAY) })
    expect(await alice.receive(await answerM1(alices, alice.m1))).toEqual(drop('unopened'))
    expect(await alice.receive(alice.m1)).toEqual(drop('malformed'))
  })

  it('M2 and M3 are dropped if they are reflected to their sender', async () => {
    const bob = await listen(suite, peers.bob)
    const alice = await dial(suite, peers.alice, peers.bob)
    const m2 = await answerM1(bob, alice.m1)
    expect(await bob.receive(m2)).toEqual(drop('malformed'))
    const result = await alice.receive(m2)
    expect(await alice.receive('m3' in result ? result.m3 : m2)).toEqual(drop('malformed'))
  })

  it('M1, M2 and M3 are dropped in a new handshake if they come from an old one', async () => {
    const old = await meet(
      await dial(suite, peers.alice, peers.bob),
      await listen(suite, peers.bob),
    )
    const bob = await listen(suite, peers.bob)
    expect(await bob.receive(old.m3)).toEqual(drop('unexpected'))
    await answerM1(bob, old.m1)
    expect(await bob.receive(old.m3)).toEqual(drop('unopened'))
    const alice = await dial(suite, peers.alice, peers.bob)
    expect(await alice.receive(old.m2)).toEqual(drop('unopened'))
    expect(await bob.receive(alice.m1)).toEqual(drop('unexpected'))
  })
})

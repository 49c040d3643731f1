// Tests that a handshake overwrites every secret as soon as it no longer needs it, however the
// handshake ends. Forward secrecy depends on this, and no other test would notice a missing
// erasure.

import { describe, expect, it } from 'vitest'
import { makeHello } from '../../../../protocol/core/session/handshake/hello.ts'
import { RESPONDER_CONTEXT } from '../../../../protocol/core/session/handshake/labels.ts'
import { LINK_ID_BYTES } from '../../../../protocol/core/session/handshake/layout.ts'
import { PathJoiner } from '../../../../protocol/core/session/handshake/path-joiner.ts'
import { wipe } from '../../../../protocol/core/session/handshake/secrets.ts'
import type { Session } from '../../../../protocol/core/session/handshake/session.ts'
import { isErased, watchSecrets } from '../../crypto/erasure.ts'
import { suiteOf } from '../../crypto/suites.ts'
import { forgedM2 } from './forgery.ts'
import { answerM1, cast, DTLS, dial, drop, flipped, listen, meet, RELAY } from './peer-pair.ts'

const plain = await suiteOf('native')
const { alice, bob, mallory } = await cast(plain)

/**
 * `derived` returns the shared and derived secrets that are still in memory. A link's id is derived
 * too, but is not secret.
 */
function watched() {
  const { suite, remaining } = watchSecrets(plain)
  const derived = () =>
    remaining('shared', 'extracted', 'expanded')
      .map(({ bytes }) => bytes)
      .filter(({ length }) => length !== LINK_ID_BYTES)

  return { suite, remaining, derived }
}

const secretsOf = ({ send, receive, root, paths }: Session) => new Set([send, receive, root, paths])

describe('the initiator', () => {
  it("keeps only the session's secrets after a handshake", async () => {
    const { suite, remaining, derived } = watched()
    const { alices } = await meet(await dial(suite, alice, bob), await listen(plain, bob))
    expect(new Set(derived())).toEqual(secretsOf(alices))
    expect(remaining('seed')).toEqual([])
  })

  it('erases its secret key when it is closed without an answer', async () => {
    const { suite, remaining } = watched()
    const initiator = await dial(suite, alice, bob)
    expect(remaining('seed')).toHaveLength(1)
    initiator.close()
    expect(remaining('seed')).toEqual([])
  })

  it('leaves the secret key of a shared hello to the owner of that hello', async () => {
    const hello = await makeHello(plain)
    ;(await dial(plain, alice, bob, { hello })).close()
    expect(isErased(hello.secret.seed)).toBe(false)
  })

  const wronglySigned = async (h2: Uint8Array) => ({
    publicKey: bob.key.publicKey,
    signature: await mallory.key.sign(RESPONDER_CONTEXT, h2),
  })
  it.each<[string, (m1: Uint8Array) => Promise<Uint8Array>]>([
    ['unopened', async (m1) => flipped(await answerM1(await listen(plain, bob), m1), 8 * 2_000)],
    ['wrong-peer', async (m1) => answerM1(await listen(plain, mallory), m1)],
    ['signature', (m1) => forgedM2(plain, m1, RELAY, wronglySigned)],
  ])('erases the keys of an M2 that it drops as %s', async (reason, answer) => {
    const { suite, derived } = watched()
    const initiator = await dial(suite, alice, bob)
    expect(await initiator.receive(await answer(initiator.m1))).toEqual(drop(reason))
    expect(derived()).toEqual([])
  })

  it('erases the session if it is closed while it verifies M2', async () => {
    const { suite, derived } = watched()
    const initiator = await dial(suite, alice, bob)
    const receiving = initiator.receive(await answerM1(await listen(plain, bob), initiator.m1))
    initiator.close()
    expect(await receiving).toEqual(drop('unexpected'))
    expect(derived()).toEqual([])
  })
})

describe('the responder', () => {
  it("keeps only the session's secrets after a handshake", async () => {
    const { suite, derived } = watched()
    const { bobs } = await meet(await dial(plain, alice, bob), await listen(suite, bob))
    expect(new Set(derived())).toEqual(secretsOf(bobs))
  })

  it('keeps two keys while it waits for M3, and erases them when it is closed', async () => {
    const { suite, derived } = watched()
    const responder = await listen(suite, bob)
    await answerM1(responder, (await dial(plain, alice, bob)).m1)
    expect(derived()).toHaveLength(2)
    responder.close()
    expect(derived()).toEqual([])
  })

  it('erases its keys if it is closed while it answers M1', async () => {
    const { suite, derived } = watched()
    const responder = await listen(suite, bob)
    const receiving = responder.receive((await dial(plain, alice, bob)).m1)
    responder.close()
    expect(await receiving).toEqual(drop('unexpected'))
    expect(derived()).toEqual([])
  })
})

it('a path joiner erases the key of each MAC at once, and its path secret when it is closed', async () => {
  const secrets: Uint8Array[] = []
  const { suite, remaining } = watched()
  const expand: typeof suite.hash.expand = (secret, ...rest) => {
    secrets.push(secret)
    return suite.hash.expand(secret, ...rest)
  }
  const session = { role: 'initiator' as const, id: plain.random(16), paths: plain.random(32) }
  const joiner = new PathJoiner({ ...suite, hash: { ...suite.hash, expand } }, session)
  await joiner.start(DTLS)
  expect(remaining('expanded')).toEqual([])
  expect([session.paths, ...secrets].map(isErased)).toEqual([true, false])
  joiner.close()
  expect(secrets.map(isErased)).toEqual([true])
})

it('wipe() skips secrets that do not exist', () => {
  const secret = plain.random(32)
  wipe(undefined, secret)
  expect(isErased(secret)).toBe(true)
})

// Tests that the keys of broadcasts are overwritten as soon as they have been used or replaced.

import { describe, expect, it } from 'vitest'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { pad, type ServiceMessage } from '../../../protocol/core/group-encryption/frames.ts'
import {
  BROADCAST_STEPS_MAX,
  ReceiverChain,
  SenderChain,
} from '../../../protocol/core/group-encryption/key-chain.ts'
import {
  BroadcastReceiver,
  BufferBudget,
} from '../../../protocol/core/group-encryption/receiver.ts'
import { isErased, watchSecrets } from '../crypto/erasure.ts'
import { suiteOf } from '../crypto/suites.ts'
import { carry, fakeEd25519, Member } from './members.ts'

const plain = await suiteOf('native')

/**
 * `keys` counts the chain keys and message keys that the suite has read or derived, and that are
 * still in memory.
 */
function watched() {
  const { suite, remaining } = watchSecrets(plain)
  const inputs: Uint8Array[] = []
  const expand: Suite['hash']['expand'] = (key, ...rest) => {
    inputs.push(key)
    return suite.hash.expand(key, ...rest)
  }
  const keys = () =>
    new Set([
      ...inputs.filter((key) => !isErased(key)),
      ...remaining('expanded').map(({ bytes }) => bytes),
    ]).size
  return { suite: { ...suite, hash: { ...suite.hash, expand }, ed25519: fakeEd25519 }, keys }
}

async function conversation() {
  const [sender, receiver] = [watched(), watched()]
  const [ada, bob] = [await Member.of(sender.suite, 1), await Member.of(receiver.suite, 2)]
  await ada.sees(bob.id)
  await bob.sees(ada.id)
  for (const text of ['first', 'lost', 'lost', 'last']) await ada.says(text)
  ada.frames.splice(1, 2)
  await carry(ada, [bob])
  expect(bob.said).toEqual(['first', 'last'])
  return { ada, bob, keys: () => [sender.keys(), receiver.keys()] }
}

describe('a session', () => {
  it('keeps only the next chain key at each end, and erases it when it closes', async () => {
    const { ada, bob, keys } = await conversation()
    expect(keys()).toEqual([1, 1])
    await bob.misses(ada.id)
    for (const member of [ada, bob]) member.sealed.close()
    for (const member of [ada, bob]) expect(await member.sealed.wake(0)).toEqual([])
    expect([keys(), bob.sealed.wakeAtMs]).toEqual([[0, 0], undefined])
  })

  it('erases the keys of a member that has left, and its own key which that member knows', async () => {
    const { ada, bob, keys } = await conversation()
    await ada.misses(bob.id)
    await bob.misses(ada.id)
    await bob.waits(3_600_000)
    expect(keys()).toEqual([0, 0])
  })
})

it('a receiver erases the keys that it does not use', async () => {
  const context = { suite: plain, ed25519: fakeEd25519, tag: plain.random(32) }
  const [first, second, early] = [1, 2, 3].map(
    (): ServiceMessage => ({
      kind: 'key',
      tag: context.tag,
      id: new Uint8Array(8),
      counter: 0,
      body: plain.random(64),
    }),
  ) as [ServiceMessage, ServiceMessage, ServiceMessage]
  const receiver = new BroadcastReceiver(context, 'ada', new BufferBudget(), 0)
  receiver.wait(early)
  await receiver.key(first, 0)
  await receiver.key(second, 0)
  const erased = () => [first, second, early].map(({ body }) => isErased(body.subarray(0, 32)))
  expect(erased()).toEqual([false, true, false])
  receiver.erase()
  expect(erased()).toEqual([true, true, true])
})

it('a chain takes a newer key only if it is lost and not erased, and an erased chain encrypts nothing', async () => {
  const signer = await fakeEd25519.signingKey(plain.random(32))
  const sender = new SenderChain(plain, signer, 0)
  const key = sender.key
  const sealed = await sender.seal(NO_BYTES, pad(NO_BYTES))
  const chainAt = async (counter: number) => {
    const chain = new ReceiverChain(plain, fakeEd25519, { id: sender.id, counter: 5 }, key.slice())
    await chain.open(NO_BYTES, { id: sender.id, counter: 5 + counter, sealed })
    return chain
  }
  expect((await chainAt(1)).skipTo(6, plain.random(64))).toBe(false)
  const lost = await chainAt(BROADCAST_STEPS_MAX + 1)
  expect([lost.skipTo(5, plain.random(64)), lost.skipTo(6, plain.random(64)), lost.lost]).toEqual([
    false,
    true,
    false,
  ])
  const erased = await chainAt(BROADCAST_STEPS_MAX + 1)
  erased.erase()
  expect(erased.skipTo(6, plain.random(64))).toBe(false)
  sender.erase()
  expect(() => sender.key).toThrow('erased')
  await expect(sender.seal(NO_BYTES, NO_BYTES)).rejects.toThrow('erased')
})

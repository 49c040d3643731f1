// Tests which of a link's secrets are in memory after each kind of event. A secret that outlives
// its use weakens forward secrecy.

import { expect, it } from 'vitest'
import { SIZES } from '../../../../protocol/core/crypto/suite.ts'
import { EPOCHS_BEHIND_MAX, EpochKeys } from '../../../../protocol/core/session/records/epoch.ts'
import { OLD_EPOCH_MS } from '../../../../protocol/core/session/records/receiver.ts'
import { STEP_MS } from '../../../../protocol/core/session/records/sender.ts'
import { isErased, watchSecrets } from '../../crypto/erasure.ts'
import { suiteOf } from '../../crypto/suites.ts'
import { flipped } from '../handshake/peer-pair.ts'
import { advanceTime, exchange, GOSSIP, LinkEnd } from './record-pair.ts'

const plain = await suiteOf('native')

/**
 * `secrets` counts the secrets that remain, whether the suite derived them or the link started with
 * them. IVs are not counted.
 */
function watched(role: 'initiator' | 'responder') {
  const { suite, remaining } = watchSecrets(plain)
  const seen = new Set<Uint8Array>()
  const hash: typeof suite.hash = {
    ...suite.hash,
    extract: (salt, secret) => suite.hash.extract(seen.add(salt) && salt, secret),
    expand: (secret, ...rest) => suite.hash.expand(seen.add(secret) && secret, ...rest),
  }

  const secrets = () =>
    [...new Set([...seen, ...remaining('expanded').map(({ bytes }) => bytes)])].filter(
      (bytes) => bytes.length === SIZES.hash && !isErased(bytes),
    ).length

  return Object.assign(new LinkEnd({ ...suite, hash }, role), { secrets, remaining })
}

const pair = () => ({ alice: watched('initiator'), bob: watched('responder') })

async function close(...ends: readonly LinkEnd[]): Promise<void> {
  for (const end of ends) {
    end.rekeying.close()
    end.layer.close()
    expect(await end.open(new Uint8Array())).toBe('closed')
  }
}

function step(sender: LinkEnd): Promise<Uint8Array> {
  advanceTime(STEP_MS, sender)
  return sender.seal('step', GOSSIP)
}

it('a sender keeps one secret, and a receiver keeps a limited number for a limited time', async () => {
  const { alice, bob } = pair()
  for (let steps = 0; steps < EPOCHS_BEHIND_MAX + 3; steps++) {
    await bob.open(await step(alice), GOSSIP)
    expect([alice.secrets(), bob.secrets()]).toEqual([1, 1 + Math.min(steps, EPOCHS_BEHIND_MAX)])
  }

  bob.nowMs = 1
  await bob.open(await step(alice), GOSSIP)
  expect(bob.layer.wakeAtMs).toBe(OLD_EPOCH_MS)
  await bob.layer.sweep(OLD_EPOCH_MS - 1)
  expect(bob.secrets()).toBe(1 + EPOCHS_BEHIND_MAX)
  await bob.layer.sweep(OLD_EPOCH_MS)
  expect([bob.secrets(), bob.layer.wakeAtMs]).toEqual([2, OLD_EPOCH_MS + 1])
  await alice.seal('a second record in this epoch', GOSSIP)
  await close(alice, bob)
  expect([
    ...alice.remaining('expanded'),
    ...bob.remaining('expanded'),
    bob.layer.wakeAtMs,
  ]).toEqual([undefined])
})

it('the secrets that were derived for a forged record are erased', async () => {
  const { alice, bob } = pair()
  await bob.open(await step(alice), GOSSIP)
  await step(alice)
  expect(await bob.open(flipped(await step(alice), 100), GOSSIP)).toBe('unopened')
  expect(bob.secrets()).toBe(1)
})

it('a key update leaves only the new root and the new traffic secrets', async () => {
  const { alice, bob } = pair()
  const talk = async () => [
    await bob.open(await alice.seal('a')),
    await alice.open(await bob.seal('b')),
  ]
  await talk()
  await exchange(alice, bob)
  expect(await talk()).toEqual(['a', 'b'])

  for (const end of [alice, bob]) {
    await end.layer.sweep(OLD_EPOCH_MS)
    expect([end.secrets(), end.remaining('shared', 'extracted')]).toEqual([3, []])
  }

  expect(alice.remaining('seed')).toEqual([])
})

it('closing a link erases the secrets of a key update that the peer has not confirmed', async () => {
  const { alice, bob } = pair()
  await exchange(alice, bob)
  await close(alice, bob)
  expect([alice.secrets(), bob.secrets()]).toEqual([0, 0])
})

it('new traffic secrets are erased if the record layer cannot take them', async () => {
  const { alice, bob } = pair()
  await exchange(alice, bob)
  await close(alice)

  for (const { layer } of [alice, bob]) {
    const traffic = { send: plain.random(32), receive: plain.random(32) }
    expect(() => layer.renew(traffic, true)).toThrow('closed, or a key update is pending')
    expect(Object.values(traffic).map(isErased)).toEqual([true, true])
  }
})

it('erased keys derive nothing, because keys that are derived from zeros are public', async () => {
  const keys = new EpochKeys(plain.random(32), 0, 0)
  keys.erase()
  await expect(keys.channel(plain, 0)).rejects.toThrow('erased')
  await expect(keys.next(plain.hash)).rejects.toThrow('erased')
})

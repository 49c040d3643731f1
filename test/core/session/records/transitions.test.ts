// Tests the record layer at the boundaries between epochs: during a key update, after one, and
// where the replay window wraps around.

import { describe, expect, it } from 'vitest'
import type { Suite } from '../../../../protocol/core/crypto/suite.ts'
import { REKEY_MS } from '../../../../protocol/core/session/key-exchange/limits.ts'
import { STEPS_AHEAD_MAX } from '../../../../protocol/core/session/records/epoch.ts'
import { OLD_EPOCH_MS } from '../../../../protocol/core/session/records/receiver.ts'
import { ReplayWindow, WINDOW } from '../../../../protocol/core/session/records/replay-window.ts'
import { STEP_MS } from '../../../../protocol/core/session/records/sender.ts'
import { suiteOf } from '../../crypto/suites.ts'
import { drop, flipped, patched } from '../handshake/peer-pair.ts'
import { advanceTime, ends, exchange, GOSSIP, LinkEnd, offered, sent } from './record-pair.ts'

const suite = await suiteOf('native')

/**
 * Returns one record for each of the sender's next ratchet steps, starting with the current one.
 * Each record's text is its index.
 */
async function steps(sender: LinkEnd, count: number): Promise<Uint8Array[]> {
  const records: Uint8Array[] = []
  for (let step = 0; step < count; step++) {
    records.push(await sender.seal(`${step}`, GOSSIP))
    advanceTime(STEP_MS, sender)
  }

  return records
}

async function openInOrder(
  receiver: LinkEnd,
  records: readonly Uint8Array[],
  order: readonly number[],
): Promise<string> {
  const results: string[] = []
  for (const at of order) {
    results.push(await receiver.open(records[at]!, GOSSIP))
  }

  return results.join(' ')
}

describe('a responder that has answered an offer', () => {
  it('sends with the old keys until a record with the new ones has been authenticated', async () => {
    const { alice, bob } = ends(suite)
    const old = await steps(alice, 2)
    await exchange(alice, bob)
    const fresh = await alice.seal('new')
    expect(await openInOrder(bob, old, [0, 1])).toBe('0 1')
    expect(await bob.open(flipped(fresh, 100))).toBe('unopened')
    expect([(await bob.seal(''))[1], bob.layer.usesNewestKeys]).toEqual([0x00, false])
    expect(await bob.open(fresh)).toBe('new')
    expect([(await bob.seal(''))[1], bob.layer.usesNewestKeys]).toEqual([0x10, true])
  })

  it('follows the new keys for a limited number of steps', async () => {
    const { alice, bob } = ends(suite)
    await exchange(alice, bob)
    expect(await openInOrder(bob, await steps(alice, STEPS_AHEAD_MAX + 2), [8, 7])).toBe('epoch 7')
  })
})

describe('late records of the previous generation', () => {
  async function updated() {
    const { alice, bob } = ends(suite)
    const old = await steps(alice, 11)
    await exchange(alice, bob)
    await openInOrder(bob, await steps(alice, 2), [1])

    return { bob, old }
  }

  it('can be a limited number of steps ahead of the latest one', async () => {
    const { bob, old } = await updated()
    expect(await openInOrder(bob, old, [8, 2, 10, 9])).toBe('epoch 2 epoch 9')
  })

  it('leave the skipped steps readable, until the old keys expire', async () => {
    const { bob, old } = await updated()
    expect(await openInOrder(bob, old, [6, 0, 3])).toBe('6 0 3')
    advanceTime(OLD_EPOCH_MS, bob)
    expect(await openInOrder(bob, old, [4])).toBe('epoch')
  })
})

it('a receiver that skipped steps forgets the oldest of them first', async () => {
  const { alice, bob } = ends(suite)
  expect(await openInOrder(bob, await steps(alice, 11), [7, 10, 6, 2, 1])).toBe('7 10 6 2 unopened')
})

describe('the messages of a key update', () => {
  it('follow each other in order, and number the generations', async () => {
    const { alice, bob } = ends(suite)
    for (const generation of [1, 2]) {
      const nowMs = generation * REKEY_MS
      await alice.open(await bob.seal('received bytes count too'))
      expect(alice.layer.bytesSinceRekey).toBe(24)
      expect(await alice.rekeying.offerIfDue(nowMs - 1)).toEqual({ kind: 'nothing' })
      const offer = await alice.rekeying.offerIfDue(nowMs)
      const body = await offered(alice)
      expect([offer, body[3]]).toEqual([{ kind: 'send', type: 'rekeyOffer', body }, generation])
      const buffer = body.slice()
      const answering = bob.rekeying.receive('rekeyOffer', buffer, nowMs)
      buffer.fill(0)
      const answer = { kind: 'send', type: 'rekeyAnswer', body: await sent(answering) }
      expect([await answering, await bob.rekeying.receive('rekeyOffer', body, nowMs)]).toEqual([
        answer,
        answer,
      ])
      const done = await sent(alice.rekeying.receive('rekeyAnswer', answer.body, nowMs))
      await bob.open(await alice.seal(done))
      expect(await bob.rekeying.receive('rekeyDone', done, nowMs)).toMatchObject({
        type: 'rekeyDone',
      })
      expect(await bob.rekeying.receive('data', done, nowMs)).toEqual(drop('malformed'))
    }
  })

  it('are checked for their generation before their key, and an invalid key changes nothing', async () => {
    const { alice, bob } = ends(suite)
    const offer = await offered(alice)
    expect(await bob.rekeying.receive('rekeyOffer', new Uint8Array(offer.length), 0)).toEqual(
      drop('unexpected'),
    )
    const answer = await sent(bob.rekeying.receive('rekeyOffer', offer, 0))
    const smallOrder = patched(answer, answer.length - 32, new Uint8Array(32))
    expect(await alice.rekeying.receive('rekeyAnswer', smallOrder, 0)).toEqual(drop('not-a-key'))
    await sent(alice.rekeying.receive('rekeyAnswer', answer, 0))
  })

  it('an offer is dropped if a whole update finishes while it is being answered', async () => {
    const { promise, resolve } = Promise.withResolvers<void>()
    const delays = [promise]
    const encapsulate: Suite['kem']['encapsulate'] = async (key) => {
      await delays.shift()
      return suite.kem.encapsulate(key)
    }
    const { alice, bob } = ends(suite, { ...suite, kem: { ...suite.kem, encapsulate } })
    const delayed = bob.rekeying.receive(
      'rekeyOffer',
      await offered(new LinkEnd(suite, 'initiator')),
      0,
    )

    await exchange(alice, bob)
    await bob.open(await alice.seal('new'))
    resolve()
    expect(await delayed).toEqual(drop('unexpected'))
  })
})

it('the highest path and index can be used, and a new link has no keys to expire', async () => {
  const { alice, bob } = ends(suite)
  const channel = { path: 0xffff, index: 0xff, ordered: true }
  expect(bob.layer.wakeAtMs).toBeUndefined()
  expect(await bob.open(await alice.seal('last', channel), channel)).toBe('last')
})

it('a replay window rejects a replay after it has slid past that number and cleared its bit', () => {
  const window = new ReplayWindow()
  const sequences = [5, WINDOW + 6, 5, 7]
  expect(sequences.map((sequence) => window.markSeen(sequence))).toEqual([true, true, false, true])
})

it('a full replay window accepts exactly the numbers that it has not seen, after jumps of any size', () => {
  const window = new ReplayWindow()
  let highest = -1

  for (const jump of [WINDOW, 1, 33, WINDOW - 1, WINDOW, WINDOW + 1, 3 * WINDOW]) {
    highest += jump
    let accepted = 0

    for (let back = 0; back <= Math.min(highest, WINDOW + 1); back++) {
      accepted += Number(window.markSeen(highest - back))
    }

    expect(accepted).toBe(Math.min(jump, WINDOW))
  }
})

// Tests that a key update which never takes effect leaves none of its secrets in memory.

import { expect, it } from 'vitest'
import { watchSecrets } from '../../crypto/erasure.ts'
import { suiteOf } from '../../crypto/suites.ts'
import { drop } from '../handshake/peer-pair.ts'
import { ends, type LinkEnd } from './record-pair.ts'

function close(end: LinkEnd): void {
  end.rekeying.close()
  end.layer.close()
}

async function watched(who: 'alice' | 'bob') {
  const base = await suiteOf('native')
  const { suite, remaining } = watchSecrets(base)
  return { ...(who === 'alice' ? ends(suite, base) : ends(base, suite)), remaining }
}

it('erases the secret key of an offer if the link closes while the key is being generated', async () => {
  const { alice, remaining } = await watched('alice')
  const offering = alice.rekeying.offer()
  close(alice)
  expect(await offering).toBeUndefined()
  expect(remaining('seed')).toEqual([])
})

it('erases the unused secret key when two calls make an offer at once', async () => {
  const { alice, remaining } = await watched('alice')
  await Promise.all([alice.rekeying.offer(), alice.rekeying.offer()])
  expect(remaining('seed')).toHaveLength(1)
  close(alice)
  expect(remaining('seed')).toEqual([])
})

it('erases the new keys if the link closes while the responder derives them', async () => {
  const { alice, bob, remaining } = await watched('bob')
  const answering = bob.rekeying.receive(
    'rekeyOffer',
    (await alice.rekeying.offer()) as Uint8Array,
    0,
  )

  close(bob)
  expect(await answering).toEqual(drop('unexpected'))
  expect(remaining('shared', 'expanded')).toEqual([])
})

it('erases the new keys if the link closes while the initiator derives them', async () => {
  const { alice, bob, remaining } = await watched('alice')
  const answer = await bob.rekeying.receive(
    'rekeyOffer',
    (await alice.rekeying.offer()) as Uint8Array,
    0,
  )

  if (answer.kind !== 'send') {
    throw new Error('the responder did not answer')
  }

  const finishing = alice.rekeying.receive('rekeyAnswer', answer.body, 0)
  close(alice)
  expect(await finishing).toEqual(drop('unexpected'))
  expect(remaining('seed', 'shared', 'expanded')).toEqual([])
})

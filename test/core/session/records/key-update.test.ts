// Tests key updates within a link. No record is lost during an update, and only the two peers can
// start one. An attacker with the old keys cannot decrypt new records.

import { beforeAll, describe, expect, it } from 'vitest'
import type { Backend, Encapsulated, Kem, Suite } from '../../../../protocol/core/crypto/suite.ts'
import { REKEY_BYTES, REKEY_MS } from '../../../../protocol/core/session/key-exchange/limits.ts'
import { OLD_EPOCH_MS } from '../../../../protocol/core/session/records/receiver.ts'
import { STEP_MS } from '../../../../protocol/core/session/records/sender.ts'
import { BACKENDS, suiteOf } from '../../crypto/suites.ts'
import { drop } from '../handshake/peer-pair.ts'
import {
  advanceTime,
  BULK,
  CONTROL,
  ends,
  exchange,
  GOSSIP,
  LinkEnd,
  offered,
  sent,
} from './record-pair.ts'

const suites = {} as Record<Backend, Suite>
let suite: Suite
beforeAll(async () => {
  for (const backend of BACKENDS) {
    suites[backend] = await suiteOf(backend)
  }

  suite = suites.mixed
})

const generationOf = (record: Uint8Array) => (record[1] as number) >>> 4

describe.each(BACKENDS.flatMap((one) => BACKENDS.map((other) => [one, other] as const)))(
  '%s with %s',
  (one, other) => {
    it('a key update changes the keys in both directions, repeatedly, and loses nothing', async () => {
      const { alice, bob } = ends(suites[one], suites[other])
      for (let generation = 1; generation <= 3; generation++) {
        await exchange(alice, bob)
        const before = await bob.seal('old keys still')
        expect(generationOf(before)).toBe(generation - 1)
        const done = await alice.seal('', CONTROL, 'rekeyDone')
        expect(generationOf(done)).toBe(generation)
        expect(await alice.open(before)).toBe('old keys still')
        expect(await bob.open(done)).toBe('')
        expect(await bob.rekeying.receive('rekeyDone', new Uint8Array(), 0)).toMatchObject({
          kind: 'send',
        })
        expect(await alice.rekeying.receive('rekeyDone', new Uint8Array(), 0)).toEqual({
          kind: 'nothing',
        })
        const after = await bob.seal('new keys')
        expect(generationOf(after)).toBe(generation)
        expect(await alice.open(after)).toBe('new keys')
        expect(alice.layer.usesNewestKeys && bob.layer.usesNewestKeys).toBe(true)
      }
    })
  },
)

describe('key updates', () => {
  it('an update is due after ten minutes of use or REKEY_BYTES of data, and only at the initiator', async () => {
    const { alice, bob } = ends(suite)
    advanceTime(REKEY_MS, alice, bob)
    expect(alice.rekeying.isDue(alice.nowMs)).toBe(false)
    await bob.open(await alice.seal('used', GOSSIP), GOSSIP)
    expect(alice.rekeying.isDue(REKEY_MS - 1)).toBe(false)
    expect(alice.rekeying.isDue(REKEY_MS)).toBe(true)
    expect(bob.rekeying.isDue(REKEY_MS)).toBe(false)
    expect(await bob.rekeying.offer()).toBeUndefined()
    await exchange(alice, bob)
    expect(alice.rekeying.isDue(REKEY_MS + 1)).toBe(false)

    const busy = ends(suites.native)
    const piece = new Uint8Array(8 * 1024 * 1024)

    for (let sentBytes = 0; sentBytes < REKEY_BYTES; sentBytes += piece.length) {
      expect(busy.alice.rekeying.isDue(0)).toBe(false)
      await busy.alice.seal(piece, GOSSIP)
    }

    expect(busy.alice.rekeying.isDue(0)).toBe(true)
  })

  /**
   * Returns the result of an eavesdropper's attempt to decrypt a new record, when it knows either
   * the old keys or the new secret.
   */
  async function eavesdropped(knows: 'the keys before' | 'the fresh secret') {
    let made: Encapsulated | undefined
    const watched: Kem = {
      ...suite.kem,
      encapsulate: async (key) => {
        made = await suite.kem.encapsulate(key)
        // The caller erases its copy.
        return made && { ...made, sharedSecret: made.sharedSecret.slice() }
      },
    }

    const { alice, bob } = ends(suite, { ...suite, kem: watched })
    const { offer, answer } = await exchange(alice, bob)
    const known = made as Encapsulated
    const sharedSecret = knows === 'the fresh secret' ? known.sharedSecret : new Uint8Array(32)
    const guessing: Kem = { ...suite.kem, encapsulate: async () => ({ ...known, sharedSecret }) }
    const root = new Uint8Array(32).fill(knows === 'the keys before' ? 3 : 9)
    const thief = new LinkEnd({ ...suite, kem: guessing }, 'responder', root)
    expect(await sent(thief.rekeying.receive('rekeyOffer', offer, 0))).toEqual(answer)
    const record = await alice.seal('not for thieves')
    const stolen = await thief.open(record)
    expect(await bob.open(record)).toBe('not for thieves')

    return stolen
  }

  it('a passive attacker with all the old keys cannot decrypt new records', async () => {
    expect(await eavesdropped('the keys before')).toBe('unopened')
  })

  it('the new secret is useless without the old keys', async () => {
    expect(await eavesdropped('the fresh secret')).toBe('unopened')
  })

  it('an update completes despite repeated, lost and late messages', async () => {
    const { alice, bob } = ends(suite)
    const offer = await offered(alice)
    expect(await offered(alice)).toEqual(offer)
    const answer = await sent(bob.rekeying.receive('rekeyOffer', offer, 0))
    expect(await sent(bob.rekeying.receive('rekeyOffer', offer, 0))).toEqual(answer)
    await sent(alice.rekeying.receive('rekeyAnswer', answer, 0))
    expect(await alice.rekeying.receive('rekeyAnswer', answer, 0)).toEqual(drop('unexpected'))

    // The rekeyDone message was lost. The next record with the new keys has the same effect.
    expect(await bob.open(await alice.seal('hello'))).toBe('hello')
    expect(await alice.rekeying.offer()).toBeUndefined()
    const record = await bob.seal('heard')
    expect(generationOf(record)).toBe(1)
    expect(await alice.open(record)).toBe('heard')
    const again = await offered(alice)
    expect(await alice.rekeying.receive('rekeyAnswer', answer, 0)).toEqual(drop('unexpected'))
    expect(await bob.rekeying.receive('rekeyOffer', again, 0)).toMatchObject({ kind: 'send' })
  })

  it('concurrent offers and answers produce only one new secret', async () => {
    const { alice, bob } = ends(suites.native)
    const offers = await Promise.all([alice.rekeying.offer(), alice.rekeying.offer()])
    expect(offers[0]).toEqual(offers[1])
    const offer = offers[0] as Uint8Array
    const answers = await Promise.all(
      [1, 2].map(() => bob.rekeying.receive('rekeyOffer', offer, 0)),
    )
    const good = answers.filter(({ kind }) => kind === 'send')
    expect(good).toHaveLength(1)
    const answer = await sent(Promise.resolve(good[0] as (typeof answers)[0]))
    const done = await Promise.all(
      [1, 2].map(() => alice.rekeying.receive('rekeyAnswer', answer, 0)),
    )
    expect(done.filter(({ kind }) => kind === 'send')).toHaveLength(1)
    expect(await bob.open(await alice.seal('hello'))).toBe('hello')
    expect(await alice.open(await bob.seal('hello'))).toBe('hello')
  })

  it('old keys are erased after thirty seconds, on each channel', async () => {
    const { alice, bob } = ends(suite)
    const [late, later] = [await alice.seal('late', GOSSIP), await alice.seal('later', GOSSIP)]
    await exchange(alice, bob)
    expect(await bob.open(await alice.seal('new', BULK), BULK)).toBe('new')
    expect(await bob.open(late, GOSSIP)).toBe('late')
    advanceTime(OLD_EPOCH_MS, bob)
    expect(await bob.open(later, GOSSIP)).toBe('epoch')
  })

  it('late records can still be decrypted if they use the final ratchet steps of the old keys', async () => {
    const { alice, bob } = ends(suite)
    advanceTime(1, alice)
    await bob.open(await alice.seal('0'))
    const slow: Uint8Array[] = []

    for (let step = 1; step <= 3; step++) {
      advanceTime(STEP_MS, alice)
      slow.push(await alice.seal(`${step}`, BULK))
    }

    await exchange(alice, bob)
    expect(await bob.open(await alice.seal('new'))).toBe('new')

    for (const [i, record] of slow.entries()) {
      expect(await bob.open(record, BULK)).toBe(`${i + 1}`)
    }

    const [, ahead] = [await alice.seal('a', GOSSIP), (await alice.seal('b', GOSSIP)).slice()]
    ahead[1] = 0x05
    expect(await bob.open(ahead, GOSSIP)).toBe('unopened')
    advanceTime(OLD_EPOCH_MS, bob)
    ahead[1] = 0x03
    expect(await bob.open(ahead, GOSSIP)).toBe('epoch')
    expect(bob.layer.wakeAtMs).toBeUndefined()
  })

  it('new keys can ratchet forward before their first record arrives', async () => {
    const { alice, bob } = ends(suite)
    await exchange(alice, bob)
    await alice.seal('lost', GOSSIP)
    advanceTime(STEP_MS, alice)
    const record = await alice.seal('stepped', GOSSIP)
    expect(record[1]).toBe(0x11)
    expect(await bob.open(record, GOSSIP)).toBe('stepped')
    expect(bob.layer.usesNewestKeys).toBe(true)
  })

  it('update messages are dropped if they come from the wrong peer, arrive out of sequence or are malformed', async () => {
    const { alice, bob } = ends(suite)
    const offer = await offered(alice)
    expect(await alice.rekeying.receive('rekeyOffer', offer, 0)).toEqual(drop('unexpected'))
    expect(await bob.rekeying.receive('rekeyAnswer', new Uint8Array(1124), 0)).toEqual(
      drop('unexpected'),
    )
    const skipping = offer.slice()
    skipping[3] = 2
    expect(await bob.rekeying.receive('rekeyOffer', skipping, 0)).toEqual(drop('unexpected'))
    const nonsense = offer.slice().fill(255, 4)
    expect(await bob.rekeying.receive('rekeyOffer', nonsense, 0)).toEqual(drop('not-a-key'))

    for (const type of ['rekeyOffer', 'rekeyAnswer', 'rekeyDone', 'data'] as const) {
      expect(await bob.rekeying.receive(type, new Uint8Array(7), 0)).toEqual(drop('malformed'))
    }

    // Starting a second generation before the first is in use would leave a record without keys.
    await sent(bob.rekeying.receive('rekeyOffer', offer, 0))
    expect(await bob.rekeying.receive('rekeyOffer', skipping, 0)).toEqual(drop('unexpected'))
    expect(() =>
      bob.layer.renew({ send: new Uint8Array(32), receive: new Uint8Array(32) }, true),
    ).toThrow('key update is pending')
  })

  it('an update is impossible after the link was closed', async () => {
    const { alice, bob } = ends(suite)
    const offer = await offered(alice)
    const answer = await sent(bob.rekeying.receive('rekeyOffer', offer, 0))

    for (const end of [alice, bob]) {
      end.rekeying.close()
      end.layer.close()
    }

    expect(await alice.rekeying.offer()).toBeUndefined()
    expect(await alice.rekeying.receive('rekeyAnswer', answer, 0)).toEqual(drop('unexpected'))
    expect(
      await bob.rekeying.receive(
        'rekeyOffer',
        (await ends(suite).alice.rekeying.offer()) as Uint8Array,
        0,
      ),
    ).toEqual(drop('unexpected'))
  })
})

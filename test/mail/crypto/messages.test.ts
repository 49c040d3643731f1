// Tests mail between honest peers: first messages, replies, late and lost messages, and both sides
// writing at once. The state can be stored and restored after each step.

import * as fc from 'fast-check'
import { beforeAll, describe, expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { Bundle } from '../../../protocol/mail/crypto/prekey-publication.ts'
import { needsBundle, nextKind, seal } from '../../../protocol/mail/crypto/seal.ts'
import { newSessionRecord, sessionToSendOn } from '../../../protocol/mail/crypto/session-record.ts'
import { MAIL_INTRODUCTION_REPEAT_MS, MAIL_SESSIONS_MAX } from '../../../protocol/mail/limits.ts'
import { hex } from '../../core/crypto/golden.ts'
import { suiteOf } from '../../core/crypto/suites.ts'
import { cases } from '../../support/cases.ts'
import { acquainted, Correspondent, DAY, HOUR, NOW, pairOf } from './correspondents.ts'
import { packPrekeys, packSessionRecord } from './stored-state.ts'

let suite: Suite
beforeAll(async () => {
  suite = await suiteOf('native')
})

/** Returns the session that each peer would use for its next message. */
const settledOn = ({ alice, bob }: { alice: Correspondent; bob: Correspondent }) =>
  [alice.with(bob), bob.with(alice)].map((one) =>
    hex(sessionToSendOn(one!, NOW)?.id ?? utf8('none')),
  )

describe('a first message', () => {
  it.each([true, false])('can be decrypted (one-time prekey: %s)', async (oneTime) => {
    const { alice, bob } = await pairOf(suite)
    const opened = await bob.opens(await alice.writes(bob, 'hello', { oneTime }))
    expect(opened).toMatchObject({
      kind: 'opened',
      from: alice.id,
      content: utf8('hello'),
      introduced: true,
    })

    expect(opened.kind === 'opened' && opened.sessionRecord.mailbox).toEqual(alice.mailbox)
  })

  it('uses up its one-time prekey, or else makes the recipient remember the session to prevent replays', async () => {
    const { alice, bob } = await pairOf(suite)
    const before = bob.prekeys
    await bob.reads(await alice.writes(bob, 'hello'))
    expect([bob.prekeys.oneTime.length, bob.prekeys.replayList.length]).toEqual([1, 0])
    bob.prekeys = before
    bob.book = []
    alice.book = []
    await bob.reads(await alice.writes(bob, 'hello', { oneTime: false }))
    expect([bob.prekeys.oneTime.length, bob.prekeys.replayList.length]).toEqual([2, 1])
  })

  it("is followed by messages that repeat the sender's introduction until a reply arrives", async () => {
    const { alice, bob } = await pairOf(suite)
    const said = [0, 1, 2, 3].map((number) => `${number}`)
    const envelopes: Uint8Array[] = []

    for (const text of said) {
      envelopes.push(await alice.writes(bob, text))
    }

    expect(needsBundle(alice.with(bob)!, NOW)).toBe(false)

    for (const number of [2, 0, 3]) {
      expect(await bob.reads(envelopes[number]!)).toBe(`${number}`)
    }

    expect(bob.with(alice)?.sessions.length).toBe(1)
    expect(bob.prekeys.oneTime.length).toBe(1)
    expect(nextKind(alice.with(bob)!, NOW)).toBe('first')
    expect(await alice.reads(await bob.writes(alice, 'yes?'))).toBe('yes?')
    expect(nextKind(alice.with(bob)!, NOW)).toBe('later')
    expect(await bob.reads(await alice.writes(bob, 'go on'))).toBe('go on')
    expect(await bob.reads(envelopes[1]!)).toBe('1')
  })

  it('that gets no reply for a week makes the sender fetch a new prekey bundle for the next message', async () => {
    const { alice, bob } = await pairOf(suite)
    const first = await alice.writes(bob, 'first')
    const sessionRecord = alice.with(bob)!
    expect(needsBundle(sessionRecord, NOW + MAIL_INTRODUCTION_REPEAT_MS - 1)).toBe(false)
    expect(needsBundle(sessionRecord, NOW + MAIL_INTRODUCTION_REPEAT_MS)).toBe(true)
    const nowMs = NOW + MAIL_INTRODUCTION_REPEAT_MS
    const second = await alice.writes(bob, 'second', { nowMs })
    expect([await bob.reads(second, nowMs), await bob.reads(first, nowMs)]).toEqual([
      'second',
      'first',
    ])
  })

  it('can still be answered after the sender has dropped its expired introduction', async () => {
    const { alice, bob } = await pairOf(suite)
    const nowMs = NOW + MAIL_INTRODUCTION_REPEAT_MS
    const first = await alice.writes(bob, 'first')
    await alice.writes(bob, 'lost', { nowMs })
    expect(alice.with(bob)?.sessions[1]?.phase).toMatchObject({ introduction: undefined })

    expect(await bob.reads(first, nowMs)).toBe('first')
    expect(await alice.reads(await bob.writes(alice, 'reply', { nowMs }), nowMs)).toBe('reply')
    expect(await bob.reads(await alice.writes(bob, 'next', { nowMs }), nowMs)).toBe('next')
  })

  it('can be read thirty days late, after its prekey was replaced four times', async () => {
    const { alice, bob } = await pairOf(suite)
    const envelope = await alice.writes(bob, 'hello', { nowMs: NOW + 7 * DAY - HOUR })

    for (let week = 1; week <= 5; week++) {
      await bob.publishes(1, NOW + week * 7 * DAY)
    }

    expect(await bob.reads(envelope, NOW + 37 * DAY - HOUR)).toBe('hello')
  })
})

describe('an established session', () => {
  it('keeps working as the peers take turns writing', async () => {
    const { alice, bob } = await acquainted(suite)
    for (let turn = 0; turn < 3; turn++) {
      for (const number of [1, 2]) {
        expect(await bob.reads(await alice.writes(bob, `a${turn}${number}`))).toBe(
          `a${turn}${number}`,
        )
        expect(await alice.reads(await bob.writes(alice, `b${turn}${number}`))).toBe(
          `b${turn}${number}`,
        )
      }
    }

    expect([...alice.book, ...bob.book].map(({ sessions }) => sessions[0]?.turn)).toEqual([13, 13])
  })

  it('accepts each late message from an earlier ratchet turn exactly once', async () => {
    const { alice, bob } = await acquainted(suite)
    const late: Uint8Array[] = []

    for (const turn of [1, 2, 3]) {
      late.push(await alice.writes(bob, `late ${turn}`))
      await bob.reads(await alice.writes(bob, 'on time'))
      await alice.reads(await bob.writes(alice, 'answer'))
    }

    for (const [i, envelope] of late.entries()) {
      expect(await bob.reads(envelope)).toBe(`late ${i + 1}`)
    }

    for (const envelope of late) {
      expect(await bob.reads(envelope)).toMatch(/replayed|not-for-us/)
    }

    expect(await bob.reads(await alice.writes(bob, 'still here'))).toBe('still here')
  })

  it('accepts the last messages of a ratchet turn after the next turn has begun', async () => {
    const { alice, bob } = await pairOf(suite)
    const ends: Uint8Array[] = []

    for (const turn of [0, 1, 2]) {
      await bob.reads(await alice.writes(bob, 'begins'))

      for (const number of [1, 2]) {
        ends.push(await alice.writes(bob, `${turn} ${number}`))
      }

      await alice.reads(await bob.writes(alice, 'answer'))
    }

    await bob.reads(await alice.writes(bob, 'begins'))
    const read: string[] = []

    for (const envelope of ends.reverse()) {
      read.push(await bob.reads(envelope))
    }

    expect(read).toEqual(['2 2', '2 1', '1 2', '1 1', '0 2', '0 1'])
  })

  it('keeps working after several consecutive messages were lost in each direction', async () => {
    const { alice, bob } = await acquainted(suite)
    for (let lost = 0; lost < 3; lost++) {
      await alice.writes(bob, 'lost')
    }

    expect(await bob.reads(await alice.writes(bob, 'here'))).toBe('here')

    for (let lost = 0; lost < 3; lost++) {
      await bob.writes(alice, 'lost')
    }

    expect(await alice.reads(await bob.writes(alice, 'there'))).toBe('there')
  })

  it('survives arbitrary reordering, loss and duplication, even if the state is saved and restored after each step', async () => {
    const step = fc.record({
      who: fc.boolean(),
      what: fc.constantFrom('write', 'write', 'deliver', 'deliver', 'lose', 'repeat'),
      which: fc.nat(10),
    })

    await fc.assert(
      fc.property(fc.array(step, { minLength: 5, maxLength: 25 }), async (steps) => {
        const { alice, bob } = await pairOf(suite)
        const ways = [
          {
            from: alice,
            to: bob,
            under: [] as { envelope: Uint8Array; text: string }[],
            had: [] as Uint8Array[],
          },
          {
            from: bob,
            to: alice,
            under: [] as { envelope: Uint8Array; text: string }[],
            had: [] as Uint8Array[],
          },
        ]

        for (const [i, { who, what, which }] of steps.entries()) {
          const way = ways[who ? 1 : 0]!
          const { from, to, under, had } = way
          const at = under.length === 0 ? 0 : which % under.length

          if (what === 'write') {
            under.push({ envelope: await from.writes(to, `${i}`), text: `${i}` })
          } else if (what === 'lose') {
            under.splice(at, 1)
          } else if (what === 'deliver' && under.length > 0) {
            const [{ envelope, text }] = under.splice(at, 1) as [
              { envelope: Uint8Array; text: string },
            ]
            expect(await to.reads(envelope)).toBe(text)
            had.push(envelope)
          } else if (what === 'repeat' && had.length > 0) {
            const [before, answer] = [to.kept(), await to.reads(had[which % had.length]!)]
            expect(answer).toMatch(/^\((replayed|not-for-us|prekey-used)\)$/)
            expect(to.kept()).toEqual(before)
          }

          for (const one of [alice, bob]) {
            one.restores(one.kept())
          }
        }
      }),
      { numRuns: cases(25) },
    )
  })
})

describe('first messages from both sides at once', () => {
  it('create two sessions, and both sides choose the same one', async () => {
    for (let round = 0; round < 4; round++) {
      const { alice, bob } = await pairOf(suite)
      const [hers, his] = [await alice.writes(bob, 'hers'), await bob.writes(alice, 'his')]
      expect([await alice.reads(his), await bob.reads(hers)]).toEqual(['his', 'hers'])
      const [answer, reply] = [await alice.writes(bob, 'answer'), await bob.writes(alice, 'reply')]
      expect([await alice.reads(reply), await bob.reads(answer)]).toEqual(['reply', 'answer'])
      const [one, other] = settledOn({ alice, bob })
      expect(one).toBe(other)
      expect(alice.with(bob)?.sessions.length).toBe(2)
      expect(await bob.reads(await alice.writes(bob, 'settled'))).toBe('settled')
    }
  })

  it('still lead to a working session if one of the two is lost', async () => {
    const { alice, bob } = await pairOf(suite)
    await alice.writes(bob, 'lost')
    expect(await alice.reads(await bob.writes(alice, 'his'))).toBe('his')
    expect(await bob.reads(await alice.writes(bob, 'answer'))).toBe('answer')
    expect(await alice.reads(await bob.writes(alice, 'settled'))).toBe('settled')
  })
})

describe('a peer that lost its state', () => {
  it('starts a new session, and receives replies in it', async () => {
    for (let round = 0; round < 4; round++) {
      const { alice, bob } = await acquainted(suite)
      bob.loses()
      await bob.publishes(2, NOW + 1_000)
      const lost = await alice.writes(bob, 'to nobody')
      expect(await bob.reads(lost, NOW + 1_000)).toBe('(not-for-us)')
      const afresh = await bob.writes(alice, 'it is me', { nowMs: NOW + 1_000 })
      expect(await alice.reads(afresh, NOW + 1_000)).toBe('it is me')
      expect(await bob.reads(await alice.writes(bob, 'welcome'))).toBe('welcome')
      expect(await alice.reads(await bob.writes(alice, 'thank you'))).toBe('thank you')
    }
  })

  it('can start over repeatedly, while the other peer stores at most four sessions with it', async () => {
    const { alice, bob } = await acquainted(suite)
    for (let time = 1; time <= 6; time++) {
      const nowMs = NOW + time * HOUR
      bob.loses()
      await bob.publishes(1, nowMs)
      await alice.publishes(1, nowMs)
      await alice.reads(await bob.writes(alice, 'it is me', { nowMs }), nowMs)
      expect(await bob.reads(await alice.writes(bob, `welcome ${time}`, { nowMs }), nowMs)).toBe(
        `welcome ${time}`,
      )
    }

    expect(alice.with(bob)?.sessions.length).toBe(MAIL_SESSIONS_MAX)
  })
})

describe('crash safety', () => {
  it('a message can be read again after a crash before its state was stored', async () => {
    const { alice, bob } = await pairOf(suite)
    const envelope = await alice.writes(bob, 'hello')
    const [once, again] = [await bob.opens(envelope), await bob.opens(envelope)]
    expect(once).toEqual(again)
    expect(await bob.reads(envelope)).toBe('hello')
  })

  it('the next message can be read after a crash before the sender stored its state', async () => {
    const { alice, bob } = await acquainted(suite)
    const before = alice.kept()
    await alice.writes(bob, 'never left')
    alice.restores(before)
    expect(await bob.reads(await alice.writes(bob, 'left'))).toBe('left')
    expect(await alice.reads(await bob.writes(alice, 'came'))).toBe('came')
  })

  it('sealing and opening return a new state, and leave the old one unchanged', async () => {
    const { alice, bob } = await acquainted(suite)
    const sessionRecord = alice.with(bob)!
    const before = packSessionRecord(sessionRecord)
    const sealed = await seal(suite, alice, sessionRecord, utf8('x'), { nowMs: NOW })
    expect(packSessionRecord(sessionRecord)).toEqual(before)
    const [keys, kept] = [packPrekeys(bob.prekeys), bob.kept()]
    await bob.opens(sealed.envelope)
    expect([packPrekeys(bob.prekeys), bob.kept()]).toEqual([keys, kept])
  })
})

describe('invalid arguments', () => {
  it('seal() reports whether its bundle is missing, has expired or belongs to another peer', async () => {
    const { alice, bob } = await pairOf(suite)
    const carol = await Correspondent.no(suite, 3)
    const [ofBob, ofCarol] = [await alice.draws(bob), await alice.draws(carol)]
    const sealing = (bundle: Bundle | undefined, nowMs = NOW) =>
      seal(suite, alice, newSessionRecord(bob.id, NOW), utf8('x'), { nowMs, bundle })
    await expect(sealing(undefined)).rejects.toThrow('needs a bundle')
    await expect(sealing(ofCarol)).rejects.toThrow('belongs to another peer')
    await expect(sealing(ofBob, NOW + 365 * DAY)).rejects.toThrow('has expired')
    expect(await bob.reads((await sealing(ofBob)).envelope)).toBe('x')
    const me = { ...alice, identity: alice.identity, mailbox: new Uint8Array(31) }
    const wrong = seal(suite, me, newSessionRecord(bob.id, NOW), utf8('x'), {
      nowMs: NOW,
      bundle: ofBob,
    })
    await expect(wrong).rejects.toThrow(RangeError)
    expect(() => newSessionRecord(new Uint8Array(31), NOW)).toThrow(RangeError)
  })
})

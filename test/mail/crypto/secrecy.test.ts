// Tests forward secrecy and post-compromise security, by checking what a thief can decrypt with
// everything that a peer has stored, including its identity. Earlier messages stay secret, and
// later messages become secret again once both sides have sent a new ratchet key.

import { beforeAll, describe, expect, it } from 'vitest'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { forgetOldPrekeys } from '../../../protocol/mail/crypto/prekeys.ts'
import { deriveHeaderKeys, nextSendingKey } from '../../../protocol/mail/crypto/ratchet.ts'
import type { SendingPhase, SessionRecord } from '../../../protocol/mail/crypto/session.ts'
import { forgetOldKeys } from '../../../protocol/mail/crypto/session-record.ts'
import {
  MAIL_LATE_ARRIVAL_MS,
  MAIL_RECEIVING_CHAINS_MAX,
  MAIL_SKIPPED_KEYS_MAX,
} from '../../../protocol/mail/limits.ts'
import { suiteOf } from '../../core/crypto/suites.ts'
import { acquainted, type Correspondent, DAY, NOW, pairOf } from './correspondents.ts'
import { Thief } from './thief.ts'

let suite: Suite
beforeAll(async () => {
  suite = await suiteOf('native')
})

const skippedOf = (sessionRecord: SessionRecord) =>
  sessionRecord.sessions.flatMap(({ receivingChains }) =>
    receivingChains.flatMap(({ skipped }) => skipped),
  )

/** Returns the messages that the thief can decrypt. */
async function canRead(thief: Correspondent, envelopes: readonly Uint8Array[]): Promise<string[]> {
  const all: string[] = []
  for (const envelope of envelopes) {
    const opened = await thief.opens(envelope)
    if (opened.kind === 'opened') {
      all.push(new TextDecoder().decode(opened.content))
    }
  }

  return all
}

const storedBy = (peer: Correspondent) => [peer.kept().prekeys, ...peer.kept().book]

describe.each([
  { oneTime: true, how: 'with' },
  { oneTime: false, how: 'without' },
])('in a session that began $how a one-time prekey', ({ oneTime }) => {
  it("the sender's stored state reveals no unanswered message, even if the first ones were lost", async () => {
    const thief = new Thief(suite)
    const { alice, bob } = await pairOf(thief.suite)
    const envelopes: Uint8Array[] = []

    for (const text of ['lost', 'late', 'on time']) {
      envelopes.push(await alice.writes(bob, text, { oneTime }))
    }

    const stolen = storedBy(alice)
    expect([await bob.reads(envelopes[2]!), await bob.reads(envelopes[1]!)]).toEqual([
      'on time',
      'late',
    ])

    // The thief does get the rest of the turn, which shows that its attack works.
    envelopes.push(await alice.writes(bob, 'after the theft'))
    expect(thief.reads(stolen, envelopes)).toEqual([false, false, false, true])
  })

  it('the stored state of both peers together reveals no message that has been read', async () => {
    const thief = new Thief(suite)
    const { alice, bob } = await pairOf(thief.suite)
    const envelopes: Uint8Array[] = []

    for (const from of [alice, alice, bob, bob, alice, bob, alice]) {
      const to = from === alice ? bob : alice
      envelopes.push(await from.writes(to, 'text', { oneTime }))
      expect(await to.reads(envelopes.at(-1)!)).toBe('text')

      // The exception is turn 0 without a one-time prekey, for as long as the recipient has the
      // signed prekey.
      const isExposed = envelopes.map((_, i) => !oneTime && i < 2)
      expect(thief.reads(storedBy(alice), envelopes)).not.toContain(true)
      expect(thief.reads(storedBy(bob), envelopes)).toEqual(isExposed)
      expect(thief.reads([...storedBy(alice), ...storedBy(bob)], envelopes)).toEqual(isExposed)
    }
  })
})

describe('earlier messages', () => {
  it("stay secret if all of the recipient's stored state is stolen", async () => {
    const { alice, bob } = await pairOf(suite)
    const envelopes: Uint8Array[] = []

    for (const text of ['first', 'again first']) {
      envelopes.push(await alice.writes(bob, text))
    }

    for (const envelope of envelopes) {
      await bob.reads(envelope)
    }

    for (let turn = 0; turn < 2; turn++) {
      await alice.reads(await bob.writes(alice, 'go on'))
      for (const number of [1, 2]) {
        const envelope = await alice.writes(bob, `${turn} ${number}`)
        envelopes.push(envelope)
        await bob.reads(envelope)
      }
    }

    const thief = bob.stolen()
    expect(await canRead(thief, envelopes)).toEqual([])
    thief.book = []
    thief.prekeys = { ...thief.prekeys, replayList: [] }
    expect(await canRead(thief, envelopes)).toEqual([])
  })

  it('that used a one-time prekey cannot be decrypted with a stolen signed prekey alone', async () => {
    const { alice, bob } = await pairOf(suite)
    const envelope = await alice.writes(bob, 'first')
    const thief = bob.stolen()
    thief.prekeys = {
      ...thief.prekeys,
      oneTime: thief.prekeys.oneTime.map((one) => ({ ...one, seed: suite.random(32) })),
    }
    expect(await thief.reads(envelope)).toBe('(unopened)')
    expect(await bob.reads(envelope)).toBe('first')
  })

  it('that used no one-time prekey become safe from key theft once the signed prekey is deleted', async () => {
    const { alice, bob } = await pairOf(suite)
    const envelope = await alice.writes(bob, 'first', { oneTime: false })
    await bob.reads(envelope)
    const thief = bob.stolen()
    thief.book = []
    thief.prekeys = { ...thief.prekeys, replayList: [] }
    expect(await canRead(thief, [envelope])).toEqual(['first'])
    bob.prekeys = forgetOldPrekeys(bob.prekeys, NOW + (365 + 37) * DAY)
    expect(bob.prekeys.signed).toEqual([])
    expect(await canRead(bob.stolen(), [envelope])).toEqual([])
  })

  it('that were skipped have their keys stored for thirty days', async () => {
    const { alice, bob } = await acquainted(suite)
    const late = await alice.writes(bob, 'late')
    await bob.reads(await alice.writes(bob, 'on time'))
    expect(await canRead(bob.stolen(), [late])).toEqual(['late'])
    expect((await bob.opens(late, NOW + MAIL_LATE_ARRIVAL_MS - 1)).kind).toBe('opened')
    expect(await bob.opens(late, NOW + MAIL_LATE_ARRIVAL_MS)).toMatchObject({
      kind: 'drop',
      reason: 'replayed',
    })
    const tidied = forgetOldKeys(bob.with(alice)!, NOW + MAIL_LATE_ARRIVAL_MS)
    expect([skippedOf(bob.with(alice)!).length, skippedOf(tidied).length]).toEqual([1, 0])
    expect(forgetOldKeys(tidied, NOW + MAIL_LATE_ARRIVAL_MS)).toBe(tidied)
  })

  it('that were skipped have at most a thousand keys stored, and the oldest keys are deleted first', async () => {
    const { alice, bob } = await acquainted(suite)
    const late: Uint8Array[] = []

    for (const [turn, nowMs] of [
      [0, NOW],
      [1, NOW + 1_000],
    ] as const) {
      for (const lost of [199, 0, 399]) {
        await loses(alice, lost)
        late.push(await alice.writes(bob, `${turn} after ${lost}`))
      }

      await bob.reads(await alice.writes(bob, 'heard'), nowMs)
      await alice.reads(await bob.writes(alice, 'next turn'))
    }

    // Each turn skipped 601 messages. The oldest 202 keys were deleted, and two of them were for
    // messages in `late`.
    expect(skippedOf(bob.with(alice)!).length).toBe(MAIL_SKIPPED_KEYS_MAX)
    expect(await Promise.all(late.map(async (one) => (await bob.opens(one)).kind))).toEqual([
      'drop',
      'drop',
      'opened',
      'opened',
      'opened',
      'opened',
    ])
  })

  /** Advances the sending chain by `count` messages without sending them. */
  async function loses(speaker: Correspondent, count: number): Promise<void> {
    const [sessionRecord] = speaker.book
    let session = sessionRecord!.sessions[0]!

    for (let lost = 0; lost < count; lost++) {
      session = (await nextSendingKey(suite, session)).session
    }

    speaker.keeps({ ...sessionRecord!, sessions: [session] })
  }

  it('have their keys stored for only a few past ratchet turns', async () => {
    const { alice, bob } = await acquainted(suite)
    for (let turn = 0; turn < MAIL_RECEIVING_CHAINS_MAX + 3; turn++) {
      await alice.writes(bob, 'lost')
      await bob.reads(await alice.writes(bob, 'heard'))
      await alice.reads(await bob.writes(alice, 'next turn'))
    }

    const receiving = bob.with(alice)!.sessions[0]!.receivingChains
    expect(receiving.length).toBe(MAIL_RECEIVING_CHAINS_MAX)

    // Only the current turn has a chain key, since no new messages can arrive in the others.
    expect(receiving.map(({ chainKey }) => chainKey !== undefined)).toEqual(
      receiving.map((_, i) => i === 0),
    )
  })
})

/**
 * Reconstructs the other peer's session as far as a thief can from the stolen state. Only the seed
 * of that peer's latest ratchet key is missing.
 */
async function mirrored(thief: Correspondent): Promise<Correspondent> {
  const [sessionRecord] = thief.book
  const session = sessionRecord!.sessions[0]!
  const phase: SendingPhase = {
    kind: 'sending',
    chainKey: new Uint8Array(32),
    nextNumber: 1,
    previousTurnLength: 0,
    headerKeys: undefined,
    introduction: undefined,
    turnCiphertext: new Uint8Array(1_120),
    ratchetKey: new Uint8Array(1_216),
    ratchetSeed: suite.random(32),
    replyKeys: await deriveHeaderKeys(suite.hash, session.rootKey, session.turn + 1),
  }

  const mirror = thief.stolen()
  mirror.book = [{ ...sessionRecord!, sessions: [{ ...session, phase, receivingChains: [] }] }]
  return mirror
}

describe('later messages', () => {
  it('become secret again after each side has sent a new ratchet key', async () => {
    const { alice, bob } = await acquainted(suite)
    const thief = bob.stolen()
    const follows = async (envelope: Uint8Array) => thief.reads(envelope)

    // Alice encrypts this message to a key that the thief has.
    const hers = await alice.writes(bob, 'still open')
    expect([await bob.reads(hers), await follows(hers)]).toEqual(['still open', 'still open'])

    // Bob answers with new randomness. The thief knows the previous root key, so it can decrypt the
    // header, but not the message.
    const asAlice = await mirrored(thief)
    const answer = await bob.writes(alice, 'healing')
    expect([await alice.reads(answer), await asAlice.reads(answer)]).toEqual([
      'healing',
      '(unopened)',
    ])

    // Alice encrypts to a key that was generated after the theft, under a root key that the thief
    // does not know.
    const healed = await alice.writes(bob, 'closed')
    expect([await bob.reads(healed), await follows(healed)]).toEqual(['closed', '(not-for-us)'])

    // The thief has only Bob's secrets, so it cannot read what Bob writes.
    const his = await bob.writes(alice, 'his')
    expect([await alice.reads(his), await follows(his)]).toEqual(['his', '(not-for-us)'])
  })

  it("cannot be read with a peer's stolen state once that peer has sent a new ratchet key", async () => {
    const { alice, bob } = await acquainted(suite)
    const thief = alice.stolen()
    await bob.reads(await alice.writes(bob, 'with fresh randomness'))
    const answer = await bob.writes(alice, 'to a fresh key')
    expect([await alice.reads(answer), await thief.reads(answer)]).toEqual([
      'to a fresh key',
      '(not-for-us)',
    ])
  })

  it('cannot be read with a stolen ratchet key alone, without the root key', async () => {
    const { alice, bob } = await acquainted(suite)
    await bob.reads(await alice.writes(bob, 'your turn'))
    const thief = alice.stolen()
    const [sessionRecord] = thief.book
    const sessions = sessionRecord!.sessions.map((session) => ({
      ...session,
      rootKey: suite.random(32),
    }))
    thief.book = [{ ...sessionRecord!, sessions }]
    const answer = await bob.writes(alice, 'to a key that was stolen')
    expect([await thief.reads(answer), await alice.reads(answer)]).toEqual([
      '(unopened)',
      'to a key that was stolen',
    ])
  })
})

// Tests which session record a decrypted envelope is filed under, what that record retains, and
// envelopes whose keys are invalid.

import { expect, it } from 'vitest'
import { SIZES } from '../../../protocol/core/crypto/suite.ts'
import { ADDRESS_OFFSET } from '../../../protocol/mail/crypto/envelope.ts'
import { nextSendingKey } from '../../../protocol/mail/crypto/ratchet.ts'
import { newSessionRecord } from '../../../protocol/mail/crypto/session-record.ts'
import { encapsulateTo } from '../../../protocol/mail/crypto/session-start.ts'
import {
  MAIL_REPLAY_LIST_MAX,
  MAIL_REPLAY_LIST_PER_SENDER_MAX,
} from '../../../protocol/mail/limits.ts'
import { suiteOf } from '../../core/crypto/suites.ts'
import { Correspondent, NOW, pairOf } from './correspondents.ts'

const suite = await suiteOf('native')
const dropped = (reason: string) => ({ kind: 'drop', reason })

it('a first message joins an existing record only if both the peer and the device match', async () => {
  const { alice, bob } = await pairOf(suite)
  const envelope = await alice.writes(bob, 'hello')
  bob.book = [
    { ...newSessionRecord(bob.id, 1), mailbox: alice.mailbox },
    { ...newSessionRecord(alice.id, 2), mailbox: bob.mailbox },
    { ...newSessionRecord(alice.id, 3), mailbox: alice.mailbox },
  ]

  expect(await bob.opens(envelope)).toMatchObject({
    introduced: true,
    sessionRecord: { createdAtMs: 3 },
  })
  await bob.reads(envelope)
  expect(await bob.opens(await alice.writes(bob, 'again'))).toMatchObject({ introduced: false })
})

it('a record copies its fields, so that it does not keep a decrypted introduction or header in memory', async () => {
  const { alice, bob } = await pairOf(suite)
  await bob.reads(await alice.writes(bob, 'hello'))
  const introduced = bob.with(alice)!
  await alice.reads(await bob.writes(alice, 'hello to you'))
  const peerKeys = [...introduced.sessions, ...alice.with(bob)!.sessions].flatMap(({ phase }) =>
    phase.kind === 'receiving' ? [phase.peerKey] : [],
  )
  const fields = [introduced.mailbox!, introduced.sessions[0]!.id, ...peerKeys]
  expect(fields.map((field) => field.buffer.byteLength - field.length)).toEqual([0, 0, 0, 0])
})

it("a record keeps the peer's finished turns only while their messages are missing", async () => {
  const { alice, bob } = await pairOf(suite)
  const turns = () => bob.with(alice)!.sessions[0]!.receivingChains.map(({ turn }) => turn)
  const late = await alice.writes(bob, 'late')

  for (const kept of [[0], [2, 0], [4, 0]]) {
    await bob.reads(await alice.writes(bob, 'question'))
    expect(turns()).toEqual(kept)
    await alice.reads(await bob.writes(alice, 'answer'))
  }

  expect([await bob.reads(late), turns()]).toEqual(['late', [4]])
})

it('a damaged first message yields a drop, without any new state', async () => {
  const { alice, bob } = await pairOf(suite)
  const envelope = await alice.writes(bob, 'hello')
  expect(await bob.opens(envelope.with(-1, ~envelope.at(-1)!))).toEqual(dropped('unopened'))
  expect(await bob.opens(envelope.fill(0, ADDRESS_OFFSET - 32, ADDRESS_OFFSET))).toEqual(
    dropped('not-for-us'),
  )
})

it('a sender whose share of the remembered sessions is full needs a one-time prekey', async () => {
  const { alice, bob } = await pairOf(suite)
  await bob.reads(await alice.writes(bob, 'hello', { oneTime: false }))
  const replayList = Array(MAIL_REPLAY_LIST_PER_SENDER_MAX).fill(bob.prekeys.replayList[0])
  bob.prekeys = { ...bob.prekeys, replayList }
  const results: string[] = []

  for (const oneTime of [false, true]) {
    alice.loses()
    results.push(await bob.reads(await alice.writes(bob, 'again', { oneTime })))
  }

  expect(results).toEqual(['(too-much-held)', 'again'])
})

it('a rotation makes room in a full replay list, and lets no message be replayed', async () => {
  const { alice, bob } = await pairOf(suite)
  const writeAfresh = (text: string) => {
    alice.loses()
    return alice.writes(bob, text, { oneTime: false })
  }

  const early = await writeAfresh('early')
  await bob.reads(early)
  await bob.publishes()

  const flood = await writeAfresh('flood')
  await bob.reads(flood)
  const [earlyEntry, floodEntry] = bob.prekeys.replayList
  const replayList = [earlyEntry, ...Array(MAIL_REPLAY_LIST_MAX - 1).fill(floodEntry)]
  bob.prekeys = { ...bob.prekeys, replayList }
  bob.book = []
  await bob.publishes()

  expect(await bob.reads(await writeAfresh('hello'))).toBe('hello')
  expect(await bob.reads(early)).toBe('(replayed)')
  expect(await bob.reads(flood)).toBe('(too-much-held)')
})

it('mail that needs no room in the replay list stays readable after a flood', async () => {
  const { alice, bob } = await pairOf(suite)
  const carol = await Correspondent.no(suite, 3)
  await bob.reads(await alice.writes(bob, 'hello', { oneTime: false }))
  const inKnownSession = await alice.writes(bob, 'are you there?')
  const withOneTimePrekey = await carol.writes(bob, 'hi')

  const replayList = Array(MAIL_REPLAY_LIST_MAX).fill(bob.prekeys.replayList[0])
  bob.prekeys = { ...bob.prekeys, replayList }
  await bob.publishes()

  expect(await bob.reads(inKnownSession)).toBe('are you there?')
  expect(await bob.reads(withOneTimePrekey)).toBe('hi')
})

it('an invalid ciphertext from the peer is dropped, and an invalid key in our own state is an error', async () => {
  const { alice, bob } = await pairOf(suite)
  await bob.reads(await alice.writes(bob, 'hello'))
  await bob.writes(alice, 'lost')
  const record = bob.with(alice)!
  const session = record.sessions[0]!
  const phase = { ...session.phase, turnCiphertext: new Uint8Array(SIZES.kemCiphertext) }
  bob.keeps({ ...record, sessions: [{ ...session, phase }] })
  expect(await alice.opens(await bob.writes(alice, 'invalid'), NOW)).toEqual(dropped('not-a-key'))
  const peerKey = new Uint8Array(SIZES.kemPublicKey)
  await expect(encapsulateTo(suite, peerKey)).rejects.toThrow('invalid prekey')
  const damaged = {
    ...session,
    phase: { kind: 'receiving' as const, peerKey, previousTurnLength: 0 },
  }
  await expect(nextSendingKey(suite, damaged)).rejects.toThrow('invalid ratchet key')
})

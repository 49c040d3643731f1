// Tests attacks by unknown senders, by established peers and by attackers with stolen state. Each
// attack would succeed without the check under test.

import { beforeAll, describe, expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { Signer } from '../../../protocol/core/identity/keys.ts'
import {
  bodyOffset,
  HEADER_BYTES,
  headerOffset,
  introductionPsk,
} from '../../../protocol/mail/crypto/envelope.ts'
import { NO_PREKEYS, rotatePrekeys } from '../../../protocol/mail/crypto/prekeys.ts'
import { seal } from '../../../protocol/mail/crypto/seal.ts'
import type { SendingPhase, Session } from '../../../protocol/mail/crypto/session.ts'
import { newSessionRecord } from '../../../protocol/mail/crypto/session-record.ts'
import { encapsulateTo } from '../../../protocol/mail/crypto/session-start.ts'
import {
  MAIL_GAP_MAX,
  MAIL_REPLAY_LIST_MAX,
  MAIL_REPLAY_LIST_PER_SENDER_MAX,
} from '../../../protocol/mail/limits.ts'
import { suiteOf } from '../../core/crypto/suites.ts'
import { acquainted, Correspondent, DAY, HOUR, NOW, pairOf } from './correspondents.ts'

let suite: Suite
beforeAll(async () => {
  suite = await suiteOf('native')
})

/**
 * Returns an identity that has the id and public key of `as`, but signs with the private key of
 * `mallory`.
 */
const posing = (mallory: Signer, as: Signer): Signer => ({
  id: as.id,
  key: { ...as.key, sign: mallory.key.sign },
})

/**
 * Modifies the cheater's only session, so that the cheater's next message violates the protocol.
 */
function cheats(
  cheater: Correspondent,
  change: (sending: SendingPhase, session: Session) => object,
): void {
  const [sessionRecord] = cheater.book
  const session = sessionRecord!.sessions[0]!
  const phase = {
    ...session.phase,
    ...change(session.phase as SendingPhase, session),
  } as SendingPhase
  cheater.keeps({ ...sessionRecord!, sessions: [{ ...session, phase }] })
}

describe('an unknown sender', () => {
  it('cannot pretend to be another peer', async () => {
    const { alice, bob } = await pairOf(suite)
    const mallory = await Correspondent.no(suite, 3)
    const me = { identity: posing(mallory.identity, alice.identity), mailbox: mallory.mailbox }
    const bundle = await mallory.draws(bob)
    const forged = await seal(suite, me, newSessionRecord(bob.id, NOW), utf8('I am alice'), {
      nowMs: NOW,
      bundle,
    })
    expect(await bob.reads(forged.envelope)).toBe('(signature)')
    expect(bob.book).toEqual([])
  })

  it('cannot pretend to be another peer, even with all secrets of the recipient', async () => {
    const { alice, bob } = await pairOf(suite)
    const thief = bob.stolen()
    const me = { identity: posing(thief.identity, alice.identity), mailbox: alice.mailbox }
    const bundle = await alice.draws(bob)
    const forged = await seal(suite, me, newSessionRecord(bob.id, NOW), utf8('I am alice'), {
      nowMs: NOW,
      bundle,
    })
    expect(await bob.reads(forged.envelope)).toBe('(signature)')
  })

  it('cannot forward an introduction that it received', async () => {
    const { alice, bob } = await pairOf(suite)
    const mallory = await Correspondent.no(suite, 3)
    await alice.writes(mallory, 'hello, mallory')

    // Mallory takes everything that she decrypted and encrypts it again for Bob's prekey.
    const bundle = await mallory.draws(bob, false)
    const { sessions } = alice.with(mallory)!
    const [session] = sessions
    const phase = session!.phase as SendingPhase
    const { ciphertext, sharedSecret } = await encapsulateTo(suite, bundle.signedPrekey)
    const introduction = {
      ...phase.introduction!,
      signedPrekey: bundle.signedPrekey,
      oneTimeId: new Uint8Array(8),
      sessionCiphertext: ciphertext,
      psk: await introductionPsk(suite, sharedSecret),
    }

    const moved = { ...session!, phase: { ...phase, introduction } }
    const stolen = { ...newSessionRecord(bob.id, NOW), sessions: [moved] }
    const { envelope } = await seal(suite, mallory, stolen, utf8('I am alice'), { nowMs: NOW })
    expect(await bob.reads(envelope)).toBe('(misaddressed)')

    // Mallory does not have Alice's signature over the correct transcript.
    const initialMessage = phase.introduction!.signedIntroduction
    const signature = initialMessage.slice(1_985, 1_985 + 3_309)
    const replaying = {
      id: alice.id,
      key: { ...alice.identity.key, sign: async () => signature },
    }
    const me = { identity: replaying, mailbox: alice.mailbox }
    const again = await seal(suite, me, newSessionRecord(bob.id, NOW), utf8('x'), {
      nowMs: NOW,
      bundle,
    })
    expect(await bob.reads(again.envelope)).toBe('(signature)')
  })

  it("cannot redirect messages by publishing another peer's prekey", async () => {
    const { alice, bob } = await pairOf(suite)
    const mallory = await Correspondent.no(suite, 3, 0)
    const { seed } = bob.prekeys.signed[0]!
    const { publicKey } = await suite.kem.keyPair(seed)
    const kem = {
      ...suite.kem,
      keyPair: async (one: Uint8Array) => ({ ...(await suite.kem.keyPair(one)), publicKey }),
    }
    mallory.gives(await rotatePrekeys({ ...suite, kem }, mallory.identity, NOW, NO_PREKEYS, 0))
    const envelope = await alice.writes(mallory, 'for mallory', { oneTime: false })
    expect(await bob.reads(envelope)).toBe('(not-for-us)')
  })

  it('can send a message although its clock is wrong, unless the message appears very old', async () => {
    for (const [atMs, reason] of [
      [NOW + 2 * DAY, 'hello'],
      [NOW + DAY - HOUR, 'hello'],
      [NOW - 2 * DAY, 'hello'],
    ] as const) {
      const { alice, bob } = await pairOf(suite)
      await bob.publishes(1, NOW - 3 * DAY)
      expect(await bob.reads(await alice.writes(bob, 'hello', { nowMs: atMs }), NOW)).toBe(reason)
    }

    const { alice, bob } = await pairOf(suite)
    const envelope = await alice.writes(bob, 'hello')
    expect((await bob.opens(envelope, NOW + 38 * DAY)).kind).toBe('opened')
    expect(await bob.reads(envelope, NOW + 39 * DAY)).toBe('(hour)')
  })

  it('cannot make the recipient store a session timestamp that is more than a day in the future', async () => {
    const { alice, bob } = await pairOf(suite)
    const bundle = await alice.draws(bob)
    const ahead = newSessionRecord(bob.id, NOW + 2 * DAY)
    const { envelope } = await seal(suite, alice, ahead, utf8('x'), { nowMs: NOW, bundle })
    expect(await bob.opens(envelope, NOW)).toMatchObject({
      sessionRecord: { sessions: [{ peerRecordCreatedAtMs: NOW + DAY }] },
    })
  })

  it("cannot pose as another device of the recipient without the recipient's key", async () => {
    const { alice, bob } = await pairOf(suite)
    const lying = { identity: { ...alice.identity, id: bob.id }, mailbox: alice.mailbox }
    const sealing = { nowMs: NOW, bundle: await bob.draws(bob) }
    const { envelope } = await seal(suite, lying, newSessionRecord(bob.id, NOW), utf8('x'), sealing)
    expect(await bob.reads(envelope)).toBe('(misaddressed)')
  })

  it('cannot reuse a one-time prekey', async () => {
    const { alice, bob } = await pairOf(suite)
    const carol = await Correspondent.no(suite, 3)
    const [bundle] = [await alice.draws(bob)]
    const write = (from: Correspondent) =>
      seal(suite, from, newSessionRecord(bob.id, NOW), utf8(''), { nowMs: NOW, bundle })
    expect(await bob.reads((await write(alice)).envelope)).toBe('')
    expect(await bob.reads((await write(carol)).envelope)).toBe('(prekey-used)')
  })

  it('cannot send two versions of the same first message', async () => {
    const { alice, bob } = await pairOf(suite)
    await alice.writes(bob, 'begins', { oneTime: false })
    const { signedPrekey } = await alice.draws(bob, false)
    const { ciphertext, sharedSecret } = await encapsulateTo(suite, signedPrekey)
    cheats(alice, ({ introduction }) => ({
      introduction: { ...introduction, sessionCiphertext: ciphertext },
    }))
    expect(await bob.reads(await alice.writes(bob, 'x'))).toBe('(unopened)')

    // With the matching pre-shared key the introduction can be decrypted, but its transcript covers
    // the first ciphertext.
    const psk = await introductionPsk(suite, sharedSecret)
    cheats(alice, ({ introduction }) => ({ introduction: { ...introduction, psk } }))
    expect(await bob.reads(await alice.writes(bob, 'x'))).toBe('(misaddressed)')
    cheats(alice, ({ introduction }) => ({
      introduction: { ...introduction, sessionCiphertext: new Uint8Array(1_120) },
    }))
    expect(await bob.reads(await alice.writes(bob, 'x'))).toBe('(not-a-key)')
  })

  it('needs a one-time prekey for its first message if the list of known sessions is full', async () => {
    const { alice, bob } = await pairOf(suite)
    const carol = await Correspondent.no(suite, 3)
    const one = {
      sessionPrefix: new Uint8Array(10),
      senderPrefix: new Uint8Array(6),
      eraseHour: 600_000,
    }
    bob.prekeys = {
      ...bob.prekeys,
      replayList: Array.from({ length: MAIL_REPLAY_LIST_MAX }, () => one),
    }
    expect(await bob.reads(await alice.writes(bob, 'hello', { oneTime: false }))).toBe(
      '(too-much-held)',
    )
    expect(await bob.reads(await carol.writes(bob, 'hello'))).toBe('hello')
  })

  it('is refused if its ratchet key is invalid', async () => {
    const none = {
      ...suite,
      kem: {
        ...suite.kem,
        keyPair: async (seed: Uint8Array) => {
          const pair = await suite.kem.keyPair(seed)
          return { ...pair, publicKey: pair.publicKey.slice().fill(0, 1_184) }
        },
      },
    }

    const { alice, bob } = await pairOf(suite)
    const bundle = await alice.draws(bob)
    const begun = await seal(none, alice, newSessionRecord(bob.id, NOW), utf8('x'), {
      nowMs: NOW,
      bundle,
    })
    expect(await bob.reads(begun.envelope)).toBe('(not-a-key)')
    const later = await acquainted(suite)
    cheats(later.bob, ({ ratchetKey }) => ({ ratchetKey: ratchetKey.slice().fill(0, 1_184) }))
    const before = later.alice.kept()

    // Alice has already received a message in Bob's current ratchet turn, so she ignores the
    // invalid key. She refuses a message that starts a new turn with an invalid key.
    expect(await later.alice.reads(await later.bob.writes(later.alice, 'same turn'))).toBe(
      'same turn',
    )
    later.alice.restores(before)
    await later.bob.reads(await later.alice.writes(later.bob, 'your turn'))
    await later.bob.writes(later.alice, 'begins it')
    cheats(later.bob, ({ ratchetKey }) => ({ ratchetKey: ratchetKey.slice().fill(0, 1_184) }))
    const own = later.alice.kept()
    expect(await later.alice.reads(await later.bob.writes(later.alice, 'x'))).toBe('(not-a-key)')
    expect(later.alice.kept()).toEqual(own)
  })
})

describe('a peer with an established session', () => {
  it('can skip 10,000 messages but no more', async () => {
    for (const [ahead, answer] of [
      [MAIL_GAP_MAX, '(unopened)'],
      [MAIL_GAP_MAX + 1, '(too-far)'],
    ] as const) {
      const { alice, bob } = await acquainted(suite)
      await alice.writes(bob, 'begins a turn')
      cheats(alice, () => ({ nextNumber: ahead }))
      const before = bob.kept()
      expect(await bob.reads(await alice.writes(bob, 'far'))).toBe(answer)
      expect(bob.kept()).toEqual(before)
    }
  })

  it('cannot claim that its previous ratchet turn had far more messages than were received', async () => {
    const { alice, bob } = await acquainted(suite)
    await bob.reads(await alice.writes(bob, 'a turn of one'))
    await alice.reads(await bob.writes(alice, 'an answer'))
    await alice.writes(bob, 'a turn')
    cheats(alice, () => ({ previousTurnLength: MAIL_GAP_MAX + 2 }))
    expect(await bob.reads(await alice.writes(bob, 'x'))).toBe('(too-far)')
    cheats(alice, () => ({ previousTurnLength: 1 }))
    expect(await bob.reads(await alice.writes(bob, 'x'))).toBe('x')
  })

  it('can replace the session a day later, even if its clock was years ahead when the session began', async () => {
    const { alice, bob } = await pairOf(suite)
    await bob.reads(await alice.writes(bob, 'hello'))
    bob.keeps({ ...bob.with(alice)!, createdAtMs: NOW + 1_000 * DAY })
    await alice.reads(await bob.writes(alice, 'from the future'))
    bob.loses()
    const nowMs = NOW + DAY + HOUR
    await bob.publishes(1, nowMs)
    await alice.reads(await bob.writes(alice, 'it is me', { nowMs }), nowMs)
    expect(await bob.reads(await alice.writes(bob, 'welcome', { nowMs }), nowMs)).toBe('welcome')
  })

  it('cannot hide data in the padding, or claim a wrong length', async () => {
    for (const spoil of [
      (padded: Uint8Array) => padded.fill(1, padded.length - 1),
      (padded: Uint8Array) => padded.fill(0xff, 0, 4),
    ]) {
      const { alice, bob } = await acquainted(suite)
      const key = async (bytes: Uint8Array) => {
        const right = await suite.aead.key(bytes)
        const seal: typeof right.seal = (nonce, aad, text) =>
          right.seal(nonce, aad, text.length === HEADER_BYTES ? text : spoil(text.slice()))
        return { ...right, seal }
      }

      const cheat = { ...suite, aead: { key } }
      const sealed = await seal(cheat, alice, alice.with(bob)!, utf8('x'), { nowMs: NOW })
      expect(await bob.reads(sealed.envelope)).toBe('(malformed)')
    }
  })

  it('loses some messages after restoring an old state, but can continue the session', async () => {
    const { alice, bob } = await acquainted(suite)
    const before = alice.kept()
    const one = await alice.writes(bob, 'one')
    alice.restores(before)
    const other = await alice.writes(bob, 'other')
    expect([await bob.reads(one), await bob.reads(other)]).toEqual(['one', '(replayed)'])

    // A rollback in the middle of a ratchet turn loses only one message.
    const { alice: carol, bob: dave } = await acquainted(suite)
    await dave.reads(await carol.writes(dave, 'the turn begins'))
    const kept = carol.kept()
    expect(await dave.reads(await carol.writes(dave, 'one'))).toBe('one')
    carol.restores(kept)
    expect(await dave.reads(await carol.writes(dave, 'other'))).toBe('(replayed)')
    expect(await dave.reads(await carol.writes(dave, 'next'))).toBe('next')
  })

  it('uses different keys when it seals two messages from the same state', async () => {
    for (const { alice, bob } of [await acquainted(suite), await pairOf(suite)]) {
      await alice.writes(bob, 'the turn begins')
      const [kept, kind] = [
        alice.kept(),
        alice.with(bob)!.sessions[0]!.turn === 0 ? 'first' : 'later',
      ] as const
      const [text, other] = [new Uint8Array(1_000), new Uint8Array(1_000).fill(0xff)]
      const one = await alice.writes(bob, text)
      alice.restores(kept)
      const two = await alice.writes(bob, other)

      // If the key and nonce were reused, the ciphertexts would differ in the same way as the
      // plaintexts.
      const at = bodyOffset(kind, one.length)
      const differs = one.subarray(at, at + 1_000).map((byte, i) => byte ^ (two[at + i] ?? 0))
      expect(differs.filter((byte) => byte === 0xff).length).toBeLessThan(100)
      const headers = one
        .subarray(headerOffset(one.length), at - 16)
        .map((byte, i) => byte ^ (two[headerOffset(one.length) + i] ?? 0))
      expect(headers.filter((byte) => byte === 0).length).toBeLessThan(100)
    }
  })
})

it('one identity cannot fill the list of known sessions, so ten new senders are still accepted', async () => {
  const { alice: mallory, bob } = await pairOf(suite)
  const room = MAIL_REPLAY_LIST_PER_SENDER_MAX + 10
  const other = {
    sessionPrefix: new Uint8Array(10),
    senderPrefix: new Uint8Array(6),
    eraseHour: 600_000,
  }
  bob.prekeys = { ...bob.prekeys, replayList: Array(MAIL_REPLAY_LIST_MAX - room).fill(other) }

  for (let n = 0; n < room; n++) {
    mallory.loses()
    await bob.reads(await mallory.writes(bob, 'again', { oneTime: false }))
  }

  for (let n = 10; n < 20; n++) {
    const newcomer = await Correspondent.no(suite, n, 0)
    expect(await bob.reads(await newcomer.writes(bob, 'hello', { oneTime: false }))).toBe('hello')
  }
})

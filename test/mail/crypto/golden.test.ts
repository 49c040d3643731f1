// Compares encrypted mail with golden bytes that were generated from a fixed random seed. If a
// value here changes, the protocol has changed. An independent implementation of the key schedule
// also checks that the code matches the README.
//
// The models proofs/mail-first-message.pv and proofs/mail-ratchet.pv are tied to the snapshots in
// this file.

import { createDecipheriv, createHash, createHmac } from 'node:crypto'
import { beforeAll, describe, expect, it } from 'vitest'
import { contentMax } from '../../../protocol/mail/crypto/envelope.ts'
import type { SendingPhase } from '../../../protocol/mail/crypto/session.ts'
import { MAIL_ENVELOPE_SIZES } from '../../../protocol/mail/limits.ts'
import { digest, fixedSuite, hex } from '../../core/crypto/golden.ts'
import { Correspondent } from './correspondents.ts'
import { packPrekeys, packSessionRecord } from './stored-state.ts'

const suite = fixedSuite('golden mail')
let alice: Correspondent
let bob: Correspondent
const envelopes: Uint8Array[] = []
beforeAll(async () => {
  alice = await Correspondent.no(suite, 1, 1)
  bob = await Correspondent.no(suite, 2, 2)
  envelopes.push(await alice.writes(bob, 'hello'))
  await bob.reads(envelopes[0]!)
  envelopes.push(await bob.writes(alice, 'hello to you'))
  await alice.reads(envelopes[1]!)
  envelopes.push(await alice.writes(bob, 'x'.repeat(3_000)))
  envelopes.push(await bob.writes(await Correspondent.no(suite, 3, 0), 'hello'))
})

describe('mail encryption', () => {
  it('matches the golden bytes of a prekey publication', () => {
    expect([bob.publication, bob.head].map(digest)).toMatchInlineSnapshot(`
      [
        "9389 5cc5284d4db0d6d931ce98fe3df549a0884c6f6639eab63d26ba52cd5efb85cf 57505031020007a1200007c3581c7328..bb651d45810c5a1f",
        "6555 b57701c1574dbb92b0fc769c5900030a51aed6396751ff5bb194200d755acacb 57505031020007a1200007c3581c7328..0000090e151e2123",
      ]
    `)
  })

  it('matches the golden bytes of a first message, a reply, a larger message, and a first message without a one-time prekey', () => {
    expect(envelopes.map(digest)).toMatchInlineSnapshot(`
      [
        "16384 8fc01821a0fd4eb3da032572f3a487254bfcc4bd5018be341ec900973f0cd2dc 01055cc05df1642873a1dfab549f6ea3..008f64893b2f0a90",
        "4096 c718e61d29fc0fbcfcb03c87b9b5b7fe231d8469711dadf5c1201be01089b164 01da3a931bd024567ce3bc96443032be..3113cb4e44f82c67",
        "16384 9a599816de4697e6a1ab3c5402b5f0ed8f6151cc706bd9f17502c8a806c3d758 0141169f6c18f9ef339acfa93db2156b..105faabc41b36e8d",
        "16384 ee456ad8bfd879c05c5a37e6e3d05730a9015f56fee5b852a36640d72d322c9c 01bc364fae57a500f08a09f5806a12bb..0543dc059ae0672c",
      ]
    `)
  })

  it('matches the golden bytes of the turns that the models cover, with a first message that arrives late', async () => {
    const own = fixedSuite('golden mail turns')
    const [one, other] = [await Correspondent.no(own, 1, 0), await Correspondent.no(own, 2, 1)]
    const sent = [await one.writes(other, 'turn 0'), await one.writes(other, 'turn 0 again')]
    expect([await other.reads(sent[1]!), await other.reads(sent[0]!)]).toEqual([
      'turn 0 again',
      'turn 0',
    ])

    for (const turn of [1, 2, 3]) {
      const [from, to] = turn === 2 ? [one, other] : [other, one]
      sent.push(await from.writes(to, `turn ${turn}`))
      expect(await to.reads(sent.at(-1)!)).toBe(`turn ${turn}`)
    }

    expect([...sent, ...one.kept().book, ...other.kept().book].map(digest)).toMatchInlineSnapshot(`
      [
        "16384 1513af51f2f9af4526e67e71473e02c1f11ac9131c3a94513d2f0c2529c32476 01875249a4ebb4fb0778d96942e92047..ae90bc28cce78ab9",
        "16384 ac98d2e7bba6e79c682adb393d2d251f067c57de757e54eb5abe988ef4ca2d55 0153071ea35b57d3c9d6d8e2761856cb..d23ef4d242594a43",
        "4096 2fbd66f22611f55bb85cc19f8fbebf50e8268bb6b9cb4087031a62c0c7e8ebd8 01cd858d42e3042c4bcf3204dd1fcb15..8dfa283bc290e7b4",
        "4096 77cd0acc8e5fffd8f0d9c8e18f42c3a8dbb076e4ec9b50e9647795e63a32088b 01e35d75b05c348a52a0aac93ee68422..bd63c79ff6e1e715",
        "4096 18aea566ea718a31561cd621ea224fd0aad9d1847456de3a65e3e702f190404f 01617df8d819f4bed60f1077391c72da..37256ab284a2a37f",
        "1433 7e5dbc0f33bf5127eb70a7203305849260f29618f2fa070fc26e164a49418ba4 0185c9a7eac64ee7027de1f54c762a80..a02c000000010000",
        "2783 7ec62e65370a92429375028639db44dc31bd9cd9299f6e875f8443f52a7cf4d6 0185c89281bb1abccc1ac8a2666d4c93..b41f000000010000",
      ]
    `)
  })

  it('matches the golden bytes of the session ids', () => {
    expect(
      [...alice.book, ...bob.book].map(({ sessions }) => hex(sessions[0]!.id)),
    ).toMatchInlineSnapshot(`
      [
        "08b921a961a7c3a385a0304d7222a24f",
        "6a715297531068b285ba8d0ff057ef21",
        "08b921a961a7c3a385a0304d7222a24f",
      ]
    `)
  })

  it('matches the golden bytes of the stored state', () => {
    const kept = [packPrekeys(bob.prekeys), ...[...alice.book, ...bob.book].map(packSessionRecord)]
    expect(kept.map(digest)).toMatchInlineSnapshot(`
      [
        "95 51574e367675f81c2924fc5abd205d88177ad8cd64dbe606a069d92674ecb7c5 010001416ce19a3007ca9a873ffa5191..ab430007c6d00000",
        "2751 a6ca80b18a9d30db1ef5638197722b477d9aaeddd7a25f1def1983fec482ed05 0185c9a7eac64ee7027de1f54c762a80..d51d000000010000",
        "11513 963b222cadbec17c85d8bd0d9faa4e30bfa5ea3ba31f0a4d01b7e4b33a567876 0164ec5238bdadcaaf5ac72618d1b782..b979c034b7570000",
        "2719 db1e041a5decbf3c7ddaa58ee7c45aeda620208067ee6aca69115b11c54e4a7b 0185c89281bb1abccc1ac8a2666d4c93..9b22000000010000",
      ]
    `)
  })
})

describe('an envelope', () => {
  it('holds the expected number of content bytes in each size class', () => {
    const all = MAIL_ENVELOPE_SIZES.map((size) => [
      contentMax('first', size),
      contentMax('later', size),
    ])
    expect(all).toEqual([
      [undefined, 1_677],
      [7_479, 12_845],
      [56_631, 61_997],
      [253_239, 258_605],
    ])
  })

  it('accepts content of the maximum size, but not one byte more', async () => {
    for (const [i, size] of MAIL_ENVELOPE_SIZES.entries()) {
      const most = contentMax('later', size)!
      expect((await bob.writes(alice, new Uint8Array(most))).length).toBe(size)
      const next = bob.writes(alice, new Uint8Array(most + 1))

      if (i === 3) {
        await expect(next).rejects.toThrow(RangeError)
      } else {
        expect((await next).length).toBe(MAIL_ENVELOPE_SIZES[i + 1])
      }
    }

    const carol = await Correspondent.no(suite, 4, 0)
    await expect(bob.writes(carol, new Uint8Array(253_240))).rejects.toThrow(RangeError)
    const largest = await bob.writes(carol, new Uint8Array(253_239).fill(7))
    expect([largest.length, (await carol.reads(largest)).length]).toEqual([256 * 1_024, 253_239])
  })
})

// ---- a second implementation --------------------------------------------------------------------

const hmac = (key: Uint8Array, ...parts: readonly Uint8Array[]) =>
  createHmac('sha256', key).update(Buffer.concat(parts)).digest()

/** HKDF-Expand. */
function expand(
  key: Uint8Array,
  label: string,
  context: readonly Uint8Array[],
  length = 32,
): Buffer {
  const info = Buffer.concat([Buffer.from(`waypost/1 mail ${label}`), ...context])
  const one = hmac(key, info, Uint8Array.of(1))
  return Buffer.concat([one, hmac(key, one, info, Uint8Array.of(2))]).subarray(0, length)
}

function unseal(
  key: Uint8Array,
  label: string,
  salt: Uint8Array,
  aad: Uint8Array,
  box: Uint8Array,
): Buffer {
  const both = expand(key, label, [salt], 44)
  const cipher = createDecipheriv('chacha20-poly1305', both.subarray(0, 32), both.subarray(32), {
    authTagLength: 16,
  })
  cipher.setAAD(aad, { plaintextLength: box.length - 16 }).setAuthTag(box.subarray(-16))

  return Buffer.concat([cipher.update(box.subarray(0, -16)), cipher.final()])
}

const u32 = (value: number) => {
  const bytes = Buffer.alloc(4)
  bytes.writeUInt32BE(value)
  return bytes
}

describe('a first message', () => {
  it.each([1, 0])(
    "can be decrypted by following the README, given the recipient's keys (%i one-time prekeys)",
    async (count) => {
      const [one, other] = [
        await Correspondent.no(suite, 7, 0),
        await Correspondent.no(suite, 8, count),
      ]
      const envelope = await one.writes(other, 'hello')
      const [session] = one.with(other)!.sessions
      const { introduction } = session!.phase as SendingPhase
      const {
        signedPrekey,
        oneTimeId,
        sessionCiphertext: ciphertext,
        signedIntroduction: plaintext,
        psk,
      } = introduction!
      const pair = await suite.kem.keyPair(
        (other.prekeys.oneTime[0] ?? other.prekeys.signed[0]!).seed,
      )
      const secret = (await pair.decapsulate(ciphertext))!
      const oneTimeKey = count > 0 ? pair.publicKey : new Uint8Array(1_216)
      const parts = [other.id, signedPrekey, oneTimeKey, oneTimeId, ciphertext, one.id]
      const transcript = createHash('sha256')
        .update('waypost/1 mail transcript')
        .update(Buffer.concat([...parts, plaintext.subarray(1_985 + 3_309)]))
        .digest()
      expect([psk, session!.rootKey].map(hex)).toEqual(
        [expand(secret, 'first psk', []), expand(secret, 'first root', [transcript])].map(hex),
      )
      const messageKey = expand(expand(secret, 'first chain', [transcript]), 'message', [])
      const [salt, before] = [envelope.subarray(1, 17), envelope.subarray(0, 8_885)]
      const body = unseal(messageKey, 'body', salt, before, envelope.subarray(8_885))
      expect(body.subarray(0, 9).toString('latin1')).toBe('\0\0\0\x05hello')
    },
  )
})

describe('a message in an established session', () => {
  it("can be decrypted by following the README, given the previous root key and the recipient's ratchet key", async () => {
    const [one, other] = [await Correspondent.no(suite, 5, 1), await Correspondent.no(suite, 6, 1)]
    await other.reads(await one.writes(other, 'hello'))
    const [before] = other.with(one)!.sessions
    const [pending] = one.with(other)!.sessions
    expect(before!.phase.kind).toBe('receiving')
    const envelope = await other.writes(one, 'an answer')
    const [salt, tag] = [envelope.subarray(1, 17), envelope.subarray(17, 33)]
    const [tags, headers] = ['tags', 'headers'].map((label) =>
      expand(before!.rootKey, label, [u32(1)]),
    )
    expect(hex(hmac(tags!, salt).subarray(0, 16))).toBe(hex(tag))
    const header = unseal(
      headers!,
      'header',
      salt,
      envelope.subarray(0, 33),
      envelope.subarray(33, 2_399),
    )

    const [ciphertext, ratchetKey] = [header.subarray(0, 1_120), header.subarray(1_120, 2_336)]
    expect(header.readUIntBE(2_336, 6)).toBe(other.with(one)!.createdAtMs)
    expect([header.readUInt32BE(2_342), header.readUInt32BE(2_346)]).toEqual([0, 0])
    const pair = await suite.kem.keyPair((pending!.phase as SendingPhase).ratchetSeed)
    const prk = hmac(before!.rootKey, (await pair.decapsulate(ciphertext))!)
    const carried = createHash('sha256').update(ciphertext).update(ratchetKey).digest()
    const about = [before!.id, u32(1), carried]
    expect(hex(expand(prk, 'turn root', about))).toBe(hex(other.with(one)!.sessions[0]!.rootKey))
    const messageKey = expand(expand(prk, 'turn chain', about), 'message', [])
    const body = unseal(
      messageKey,
      'body',
      salt,
      envelope.subarray(0, 2_399),
      envelope.subarray(2_399),
    )

    expect(body.subarray(0, 13).toString('latin1')).toBe('\0\0\0\x09an answer')
    expect(body.subarray(13).every((byte) => byte === 0)).toBe(true)
  })
})

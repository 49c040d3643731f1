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
import { MAIL_ENVELOPE_CLASSES } from '../../../protocol/mail/limits.ts'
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
}, 60_000)

describe('mail encryption', () => {
  it('matches the golden bytes of a prekey publication', () => {
    expect([bob.publication, bob.head].map(digest)).toMatchInlineSnapshot(`
      [
        "9356 5485df0ddb78b6d484778c66c83d28a3f20c79bad6df7ae304621df70a156372 57505031020007a1200007c3581c7328..bb651d45810c5a1f",
        "6522 62eb2a4df17c87f56154e86468537d96d5faf2a59dfc8a1704c7ca4e1423fd50 57505031020007a1200007c3581c7328..0000080c151e2529",
      ]
    `)
  })

  it('matches the golden bytes of a first message, a reply, a larger message, and a first message without a one-time prekey', () => {
    expect(envelopes.map(digest)).toMatchInlineSnapshot(`
      [
        "16384 f7ef4662ba32a0dbbe2b0a08f1f60211bcbb756805bc80a91febf5204224cbc7 01055cc05df1642873a1dfab549f6ea3..7ddee1e12e793f60",
        "4096 0d577fbc58917eb7d82ef3d39c82463ae7b8e7715c9074693466dbb34d790bce 01da3a931bd024567ce3bc96443032be..0f56009c5f775309",
        "16384 16c8a6a3f2ef4a3030b1a2d0d6ee47a74d67df728985a4431549ef62aea02cb3 0141169f6c18f9ef339acfa93db2156b..4aab28188f2406c1",
        "16384 bb0a3869633a809241cbe4344a5215701fc1b336d9865c4b7888260a8ab7b47c 01bc364fae57a500f08a09f5806a12bb..c9b0f4378cfd7453",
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
        "16384 92abbce77ff92a239e993cf27fe1c0b696e85205ce634986091216fa99bfb769 01875249a4ebb4fb0778d96942e92047..b9244a5ac15285a3",
        "16384 20b65486a22beef6fbaffdf4d2775eb380cee239ef576bd592c9b84030e86749 0153071ea35b57d3c9d6d8e2761856cb..2a8f4085b425838c",
        "4096 eab2990f9b3ead976292d93ffb6874af94c2a6aa1ea59c72d689b63f353bd8d7 01cd858d42e3042c4bcf3204dd1fcb15..49e2ca40557b6a4b",
        "4096 f8d816c827f95c2ea5d0be135bcb4ac554288b2943c1737bc96dbbb5b5c7bc19 01e35d75b05c348a52a0aac93ee68422..a6de0cfd2a410082",
        "4096 c502b41d8599f6f4e363463a87c6e0bf0b2084db3aa7381f64ef8c2ff24a20f3 01617df8d819f4bed60f1077391c72da..53e2f932b931ab32",
        "1433 2316f8bfeb85c5b30f88c494d3044bd87074eb5b94d86c8dc3649c792a02824f 01668847a794c8144b69e09095c7de6f..7113000000010000",
        "2783 4f942c871ca268d389778fee852de2365f1e4682cb8db9eaebf2368d97f7466d 0148dbea384a3d2999c105a51443f5ea..4d83000000010000",
      ]
    `)
  })

  it('matches the golden bytes of the session ids', () => {
    expect(
      [...alice.book, ...bob.book].map(({ sessions }) => hex(sessions[0]!.id)),
    ).toMatchInlineSnapshot(`
      [
        "8cb6eb28ab7e82716840698c1e3a6427",
        "3fc0c9b2d7b4915e0be9760ab7e5989e",
        "8cb6eb28ab7e82716840698c1e3a6427",
      ]
    `)
  })

  it('matches the golden bytes of the stored state', () => {
    const kept = [packPrekeys(bob.prekeys), ...[...alice.book, ...bob.book].map(packSessionRecord)]
    expect(kept.map(digest)).toMatchInlineSnapshot(`
      [
        "95 51574e367675f81c2924fc5abd205d88177ad8cd64dbe606a069d92674ecb7c5 010001416ce19a3007ca9a873ffa5191..ab430007c6d00000",
        "2751 18f66fe056c30eb8f1ae4a7b93ad2afa86676cc8daa4c76015626559922d91da 01668847a794c8144b69e09095c7de6f..95ca000000010000",
        "11480 67b917fe24daf855029420b1ea71d8b9e114edc8d548e28bbc29884f299c8c3c 014907afbe80f2b472cf4bf26f6222f7..17d9d553c2cc0000",
        "2719 6443e6bb796ccead4a0031e7fb465cab3a48334b281c588c799d7f3961947806 0148dbea384a3d2999c105a51443f5ea..86e1000000010000",
      ]
    `)
  })
})

describe('an envelope', () => {
  it('holds the expected number of content bytes in each size class', () => {
    const all = MAIL_ENVELOPE_CLASSES.map((size) => [
      contentMax('first', size),
      contentMax('later', size),
    ])
    expect(all).toEqual([
      [undefined, 1_677],
      [7_512, 12_845],
      [56_664, 61_997],
      [253_272, 258_605],
    ])
  })

  it('accepts content of the maximum size, but not one byte more', async () => {
    for (const [i, size] of MAIL_ENVELOPE_CLASSES.entries()) {
      const most = contentMax('later', size)!
      expect((await bob.writes(alice, new Uint8Array(most))).length).toBe(size)
      const next = bob.writes(alice, new Uint8Array(most + 1))
      if (i === 3) await expect(next).rejects.toThrow(RangeError)
      else expect((await next).length).toBe(MAIL_ENVELOPE_CLASSES[i + 1])
    }
    const carol = await Correspondent.no(suite, 4, 0)
    await expect(bob.writes(carol, new Uint8Array(253_273))).rejects.toThrow(RangeError)
    const largest = await bob.writes(carol, new Uint8Array(253_272).fill(7))
    expect([largest.length, (await carol.reads(largest)).length]).toEqual([256 * 1_024, 253_272])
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
      const { signedPrekey, oneTimeId, ciphertext, initialMessage, psk } = introduction!
      const pair = await suite.kem.keyPair(
        (other.prekeys.oneTime[0] ?? other.prekeys.signed[0]!).seed,
      )
      const secret = (await pair.decapsulate(ciphertext))!
      const oneTimeKey = count > 0 ? pair.publicKey : new Uint8Array(1_216)
      const parts = [other.id, signedPrekey, oneTimeKey, oneTimeId, ciphertext, one.id]
      const transcript = createHash('sha256')
        .update('waypost/1 mail transcript')
        .update(Buffer.concat([...parts, initialMessage.subarray(1_952 + 3_309)]))
        .digest()
      expect([psk, session!.root].map(hex)).toEqual(
        [expand(secret, 'first psk', []), expand(secret, 'first root', [transcript])].map(hex),
      )
      const messageKey = expand(expand(secret, 'first chain', [transcript]), 'message', [])
      const [salt, before] = [envelope.subarray(1, 17), envelope.subarray(0, 8_852)]
      const body = unseal(messageKey, 'body', salt, before, envelope.subarray(8_852))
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
      expand(before!.root, label, [u32(1)]),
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
    const pair = await suite.kem.keyPair((pending!.phase as SendingPhase).seed)
    const prk = hmac(before!.root, (await pair.decapsulate(ciphertext))!)
    const carried = createHash('sha256').update(ciphertext).update(ratchetKey).digest()
    const about = [before!.id, u32(1), carried]
    expect(hex(expand(prk, 'turn root', about))).toBe(hex(other.with(one)!.sessions[0]!.root))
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

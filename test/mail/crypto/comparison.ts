// Checks that two cryptography backends can each decrypt what the other has encrypted.
// test/core/crypto/differential.ts runs it in Node and in browsers.

import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { open, seal } from '../../../protocol/core/crypto/hpke.ts'
import { SIZES, type Suite } from '../../../protocol/core/crypto/suite.ts'
import { verifyPublication } from '../../../protocol/mail/crypto/prekey-publication.ts'
import type { Findings } from '../../core/crypto/findings.ts'
import { flipped } from '../../support/tampering.ts'
import { type Correspondent, NOW, pairOf } from './correspondents.ts'

async function compareBoxes(one: Suite, other: Suite, findings: Findings): Promise<void> {
  const pair = await one.kem.keyPair(one.random(SIZES.kemSeed))
  const psk = { id: utf8('which'), key: one.random(32) }
  const how = { info: utf8('info'), aad: utf8('aad'), psk }
  const box = await seal(other, pair.publicKey, utf8('text'), how)
  if (box === undefined) {
    return findings.holds('a valid key is accepted', false)
  }

  findings.same('a box opens', await open(one, pair, box, how), utf8('text'))

  const refused = {
    'another info': open(one, pair, box, { ...how, info: utf8('other') }),
    'another aad': open(one, pair, box, { ...how, aad: utf8('other') }),
    'no psk': open(one, pair, box, { info: how.info, aad: how.aad }),
    'another psk': open(one, pair, box, { ...how, psk: { ...psk, key: one.random(32) } }),
  }

  for (const [what, opened] of Object.entries(refused)) {
    findings.holds(`a box does not open with ${what}`, (await opened) === undefined)
  }

  findings.holds(
    'an altered box does not open',
    (await open(one, pair, flipped(box, 5), how)) === undefined,
  )
  findings.holds(
    'a truncated box does not open',
    (await open(one, pair, box.subarray(0, 100), how)) === undefined,
  )
}

async function compareMail(one: Suite, other: Suite, findings: Findings): Promise<void> {
  const { alice, bob } = await pairOf(one, other)
  for (const [peer, edge] of [
    [alice, other],
    [bob, one],
  ] as const) {
    const wrong = await verifyPublication(edge, peer.publication, peer.id, NOW)
    findings.holds('a valid publication is accepted', wrong === undefined)

    const altered = flipped(peer.publication, 8 * (peer.publication.length - 1))
    findings.holds(
      'an altered publication is rejected',
      (await verifyPublication(edge, altered, peer.id, NOW)) === 'path',
    )
  }

  const carry = async (from: Correspondent, to: Correspondent, text: string, oneTime = true) => {
    const envelope = await from.writes(to, text, { oneTime })
    const altered = await to.reads(flipped(envelope, 8 * (envelope.length - 1)))
    findings.holds(`"${text}" is rejected after tampering`, altered === '(unopened)')
    findings.holds(`"${text}" is read`, (await to.reads(envelope)) === text)
    findings.holds(`"${text}" is read once`, (await to.reads(envelope)) === '(replayed)')
  }

  await carry(alice, bob, 'a first message')
  await carry(alice, bob, 'and another')
  await carry(bob, alice, 'an answer')
  await carry(alice, bob, 'a third turn')
  await carry(bob, alice, `a fourth${' and so on'.repeat(500)}`)

  for (const peer of [alice, bob]) {
    peer.book = []
  }

  await carry(bob, alice, 'a first one without a one-time prekey', false)
}

export const MAIL_COMPARISONS = { 'sealed box': compareBoxes, mail: compareMail } as const

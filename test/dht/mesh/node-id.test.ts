// Tests mesh node ids, which need a proof of work and are valid only for one peer and for a limited
// time.

import * as fc from 'fast-check'
import { beforeAll, describe, expect, it } from 'vitest'
import { leadingZeros } from '../../../protocol/core/admission/proof-of-work.ts'
import {
  nonceSearcher,
  sha256Block,
} from '../../../protocol/core/admission/proof-of-work-solver.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { DHT_CLOCK_SKEW_MS } from '../../../protocol/dht/limits.ts'
import {
  DHT_NODE_ERA_MS,
  DHT_NODE_PROOF_OF_WORK_BITS,
  eraAt,
  isCurrentEra,
  nodeId,
  nodePuzzle,
  verifyNodeClaim,
} from '../../../protocol/dht/mesh/crypto/node-id.ts'
import type { NodeClaim } from '../../../protocol/dht/records/announcement.ts'
import { hex } from '../../core/crypto/golden.ts'
import { suiteOf } from '../../core/crypto/suites.ts'
import { cases } from '../../support/cases.ts'

const NOW = 1_800_000_000_000
const ERA = 2_976
const ANN = Uint8Array.from({ length: 32 }, (_, i) => i)
const BOB = ANN.toReversed()
/** A reduced proof-of-work difficulty. At the real difficulty, generating an id takes a second. */
const BITS = 10
/** The first valid proof of work for ANN in ERA, at a difficulty of DHT_NODE_PROOF_OF_WORK_BITS. */
const PROOF_OF_ANN = Uint8Array.of(0, 21, 90, 134)

let suite: Suite
beforeAll(async () => {
  suite = await suiteOf('native')
})

async function found(peer: Uint8Array, era = ERA, bits = BITS): Promise<NodeClaim> {
  const {
    challenge,
    binding,
    bits: wanted,
    puzzles,
  } = await nodePuzzle(suite.hash, peer, era, bits)

  const searcher = nonceSearcher(sha256Block(), challenge, binding, wanted, puzzles)
  while (!searcher.step(1_024)) {}
  return { era, proofOfWork: searcher.proofOfWork() }
}
const placed = (peer: Uint8Array, claim: NodeClaim, nowMs = NOW, bits = BITS) =>
  verifyNodeClaim(suite.hash, peer, claim, nowMs, bits)

describe('era of a node id', () => {
  it('is the number of weeks since 1970', () => {
    expect(eraAt(0)).toBe(0)
    expect(eraAt(DHT_NODE_ERA_MS - 1)).toBe(0)
    expect(eraAt(DHT_NODE_ERA_MS)).toBe(1)
    expect(eraAt(NOW)).toBe(ERA)
  })

  it('is valid from ten minutes before its week begins until the end of the following week', () => {
    const begins = ERA * DHT_NODE_ERA_MS
    expect(isCurrentEra(ERA, begins - DHT_CLOCK_SKEW_MS - 1)).toBe(false)
    expect(isCurrentEra(ERA, begins - DHT_CLOCK_SKEW_MS)).toBe(true)
    expect(isCurrentEra(ERA, begins + 2 * DHT_NODE_ERA_MS - 1)).toBe(true)
    expect(isCurrentEra(ERA, begins + 2 * DHT_NODE_ERA_MS)).toBe(false)
    expect(isCurrentEra(ERA + 0.5, begins)).toBe(false)
  })
})

describe('node id', () => {
  it('is the hash of the peer, the era and the proof of work', async () => {
    const claim = await found(ANN)
    const era = Uint8Array.of(0, 0, 0x0b, 0xa0)
    const id = await suite.hash.sha256(utf8('waypost node'), ANN, era, claim.proofOfWork)
    expect(hex((await placed(ANN, claim)) ?? ANN)).toBe(hex(id))
    expect(hex(await nodeId(suite.hash, ANN, claim))).toBe(hex(id))
    const challenge = await suite.hash.sha256(utf8('waypost node stamp'), ANN, era)
    const work = await suite.hash.sha256(challenge, Uint8Array.of(0), ANN, claim.proofOfWork)
    expect(leadingZeros(work)).toBeGreaterThanOrEqual(BITS)
  })

  it('accepts a proof of work at the real difficulty, and rejects an easier one', async () => {
    const claim = { era: ERA, proofOfWork: PROOF_OF_ANN }
    const id = await verifyNodeClaim(suite.hash, ANN, claim, NOW)
    expect(id && hex(id)).toMatchInlineSnapshot(
      `"85e183cb82f8df28f0967be32db5bcee89f77806b629a77f83fda7a41b067a3b"`,
    )
    expect(DHT_NODE_PROOF_OF_WORK_BITS).toBe(20)
    expect(await verifyNodeClaim(suite.hash, ANN, await found(ANN), NOW)).toBeUndefined()
  })

  it('is valid only with the peer, era and proof of work for which it was generated', async () => {
    // At a difficulty of ten bits, one wrong claim in a thousand would pass by chance. At sixteen
    // bits, none of these claims passes.
    const claim = await found(ANN, ERA, 16)
    const isPlaced = async (peer: Uint8Array, other: NodeClaim, nowMs = NOW) =>
      (await placed(peer, other, nowMs, 16)) !== undefined
    expect(await isPlaced(ANN, claim)).toBe(true)
    expect(await isPlaced(BOB, claim)).toBe(false)
    expect(await isPlaced(ANN, { ...claim, era: ERA - 1 })).toBe(false)
    expect(await isPlaced(ANN, claim, NOW + DHT_NODE_ERA_MS)).toBe(true)
    expect(await isPlaced(ANN, claim, NOW + 2 * DHT_NODE_ERA_MS)).toBe(false)

    for (const proofOfWork of [
      claim.proofOfWork.subarray(1),
      new Uint8Array(),
      Uint8Array.from([...claim.proofOfWork, 0]),
    ]) {
      expect(await isPlaced(ANN, { ...claim, proofOfWork })).toBe(false)
    }

    const next = await found(ANN, ERA - 1)
    expect(hex((await placed(ANN, next)) ?? ANN)).not.toBe(hex((await placed(ANN, claim)) ?? ANN))
  })

  it('rejects a random nonce', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 8 }), async (proofOfWork) => {
        expect(await placed(ANN, { era: ERA, proofOfWork }, NOW, 32)).toBeUndefined()
      }),
      { numRuns: cases(200) },
    )
  })

  it('is the same with every crypto implementation', async () => {
    const claim = await found(ANN)
    const pure = await suiteOf('pure')
    expect(await verifyNodeClaim(pure.hash, ANN, claim, NOW, BITS)).toEqual(
      await placed(ANN, claim),
    )
  })
})

// Tests that random input neither throws nor obtains a pass, and that the solver’s SHA-256 agrees
// with the platform’s.

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import {
  ADMISSION_REFUSALS,
  makeChallenge,
  readChallenge,
} from '../../../protocol/core/admission/challenge.ts'
import {
  CHALLENGE_BYTES,
  PROOF_OF_WORK_PUZZLES,
  SCOPE,
} from '../../../protocol/core/admission/limits.ts'
import { checkPass, PASS_LENGTH } from '../../../protocol/core/admission/pass.ts'
import {
  EPHEMERAL_PASS_REQUEST_BYTES,
  PASS_REQUEST_BYTES,
} from '../../../protocol/core/admission/pass-issuer.ts'
import { hashAudience } from '../../../protocol/core/admission/pass-request.ts'
import { isValidProofOfWork, leadingZeros } from '../../../protocol/core/admission/proof-of-work.ts'
import {
  nonceSearcher,
  sha256Block,
} from '../../../protocol/core/admission/proof-of-work-solver.ts'
import { cases } from '../../support/cases.ts'
import { random } from '../crypto/suites.ts'
import {
  counting,
  createIssuer,
  decide,
  hash,
  keysOf,
  NETWORK,
  NOW_MS,
  ORIGIN,
  requestOf,
  signatures,
  solveProofOfWork,
} from './edge.ts'

const keys = await keysOf(1)
const key = await signatures.signingKey(counting(32))
const issuer = await createIssuer(keys)
const bytes = (length: number) => fc.uint8Array({ minLength: length, maxLength: length })

it('refuses a pass request of random bytes with a known reason', async () => {
  const any = fc.oneof(
    fc.uint8Array({ maxLength: 200 }),
    bytes(PASS_REQUEST_BYTES),
    bytes(EPHEMERAL_PASS_REQUEST_BYTES),
  )

  await fc.assert(
    fc.property(any, async (body) => {
      expect(ADMISSION_REFUSALS).toContain(await decide(issuer, body))
    }),
  )
})

it('refuses a pass request that has random bytes after a valid challenge', async () => {
  const good = await requestOf({ keys, key, bits: 0 })
  await fc.assert(
    fc.property(bytes(PASS_REQUEST_BYTES - 32), async (rest) => {
      const body = Uint8Array.from(good)
      body.set(rest, 32)
      expect(['wrong-signature', 'spent']).toContain(await decide(issuer, body))
    }),
    { numRuns: 20 },
  )
})

it('refuses random text as a pass, with a known reason', async () => {
  const letters = fc.string({
    unit: fc.constantFrom(...'ABCxyz019-_'),
    minLength: PASS_LENGTH,
    maxLength: PASS_LENGTH,
  })

  await fc.assert(
    fc.property(fc.oneof(fc.string(), letters), async (text) => {
      expect(ADMISSION_REFUSALS).toContain(
        await checkPass(hash, { current: keys }, text, { network: NETWORK }, NOW_MS),
      )
    }),
  )
})

it('a challenge round-trips, and random bytes parse to a valid challenge or to undefined', async () => {
  const resource = await hashAudience(hash, ORIGIN, NETWORK)
  await fc.assert(
    fc.property(fc.integer({ min: 0, max: 22 }), fc.nat(4_000_000_000), async (bits, timeS) => {
      const made = await makeChallenge(
        hash,
        keys,
        { scope: SCOPE.mail, resource },
        bits,
        timeS * 1_000,
        random,
      )

      expect(readChallenge(made)).toEqual({
        bytes: made,
        timeMs: timeS * 1_000,
        scope: SCOPE.mail,
        bits,
      })
    }),
  )

  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 2 * CHALLENGE_BYTES }), (any) => {
      const read = readChallenge(any)
      return read === undefined || (any.length === CHALLENGE_BYTES && read.bits <= 22)
    }),
  )
})

it('the platform’s SHA-256 accepts the nonces that our solver finds', async () => {
  await fc.assert(
    fc.property(
      bytes(32),
      bytes(32),
      fc.integer({ min: 0, max: 10 }),
      async (challenge, binding, bits) => {
        const proven = { bytes: challenge, bits, scope: 1, timeMs: 0 }
        const proofOfWork = solveProofOfWork(proven, binding)
        expect(await isValidProofOfWork(hash, proven, binding, proofOfWork)).toBe(true)
        expect(await isValidProofOfWork(hash, proven, binding, proofOfWork.subarray(1))).toBe(false)
        const elsewhere = binding.map((byte) => byte ^ 1)

        if (bits === 10) {
          expect(await isValidProofOfWork(hash, proven, elsewhere, proofOfWork)).toBe(false)
        }
      },
    ),
    { numRuns: cases(30) },
  )
})

it('the solver finds the same proof of work regardless of its step size', () => {
  const searcher = () =>
    nonceSearcher(sha256Block(), counting(32), counting(32, 9), 5, PROOF_OF_WORK_PUZZLES)
  const [slow, fast] = [searcher(), searcher()]
  let solved = 0

  while (!slow.step(1)) {
    expect(slow.solved()).toBeGreaterThanOrEqual(solved)
    solved = slow.solved()
  }

  expect(fast.step(1_000_000)).toBe(true)
  expect(slow.proofOfWork()).toEqual(fast.proofOfWork())
  expect(fast.step(1)).toBe(true)
})

it.each([
  [[0, 0, 255], 16],
  [[0, 1], 15],
  [[128], 0],
  [[0, 0], 16],
])('%j has %i leading zeros', (digest, zeros) =>
  expect(leadingZeros(Uint8Array.from(digest))).toBe(zeros),
)

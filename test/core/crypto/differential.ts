// Compares all cryptography implementations with each other. Each must accept the output of the
// others, and must refuse invalid input. The functions need no test runner and return their
// findings, so they run in Node, in workerd and in a page.

import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import {
  ALGORITHMS,
  type Algorithm,
  type Backend,
  SIZES,
  type Suite,
} from '../../../protocol/core/crypto/suite.ts'
import { flipped } from '../../support/tampering.ts'
import { Findings } from './findings.ts'
import { compareMeetings } from './meetings.ts'

export type Comparison = (one: Suite, other: Suite, findings: Findings) => Promise<void>

async function compareHashes(one: Suite, other: Suite, findings: Findings): Promise<void> {
  for (const length of [0, 1, 31, 64, 65, 1_000]) {
    const bytes = one.random(length)
    const by = async ({ hash }: Suite) => [
      await hash.sha256(bytes, utf8('x')),
      await hash.hmac(bytes, utf8('x'), bytes),
      await hash.extract(bytes, bytes),
      await hash.expand(new Uint8Array(32).fill(7), bytes, 100),
    ]

    const [mine, theirs] = [await by(one), await by(other)]
    for (const [i, what] of ['SHA-256', 'HMAC', 'HKDF-Extract', 'HKDF-Expand'].entries()) {
      findings.same(`${what} of ${length} bytes is the same`, mine[i], theirs[i])
    }
  }
}

async function compareAead(one: Suite, other: Suite, findings: Findings): Promise<void> {
  await compareCipher('aead', one, other, findings)
  await compareCipher('gcm', one, other, findings)
}

async function compareCipher(
  cipher: 'aead' | 'gcm',
  one: Suite,
  other: Suite,
  findings: Findings,
): Promise<void> {
  const [bytes, nonce, aad] = [one.random(32), one.random(12), one.random(20)]
  const key = await other[cipher].key(bytes)

  for (const length of [0, 100, 32 * 1024]) {
    const text = one.random(length)
    const sealed = await (await one[cipher].key(bytes)).seal(nonce, aad, text)
    findings.same(
      `${length} bytes encrypt to the same ciphertext`,
      sealed,
      await key.seal(nonce, aad, text),
    )

    findings.same(
      `${length} encrypted bytes can be decrypted`,
      await key.open(nonce, aad, sealed),
      text,
    )
  }

  const sealed = await (await one[cipher].key(bytes)).seal(nonce, aad, one.random(100))
  const wrong = await other[cipher].key(flipped(bytes, 255))
  const refused = {
    'an altered text': key.open(nonce, aad, flipped(sealed, 3)),
    'an altered tag': key.open(nonce, aad, flipped(sealed, sealed.length * 8 - 1)),
    'another aad': key.open(nonce, flipped(aad, 0), sealed),
    'another nonce': key.open(flipped(nonce, 0), aad, sealed),
    'less than a tag': key.open(nonce, aad, sealed.subarray(0, 15)),
    nothing: key.open(nonce, aad, new Uint8Array()),
    'another key': wrong.open(nonce, aad, sealed),
  }

  for (const [what, opened] of Object.entries(refused)) {
    findings.holds(`decryption fails with ${what}`, (await opened) === undefined)
  }

  await findings.refuses('a key of 31 bytes is refused', other[cipher].key(new Uint8Array(31)))
}

async function compareKem(one: Suite, other: Suite, findings: Findings): Promise<void> {
  const seed = one.random(SIZES.kemSeed)
  const [pair, theirs] = [await one.kem.keyPair(seed), await other.kem.keyPair(seed)]
  findings.same('a seed gives the same key', pair.publicKey, theirs.publicKey)

  const made = await other.kem.encapsulate(pair.publicKey)
  if (made === undefined) {
    return findings.holds('a valid public key is accepted', false)
  }

  const { ciphertext, sharedSecret } = made
  findings.holds('a ciphertext has the expected length', ciphertext.length === SIZES.kemCiphertext)
  findings.same(
    'decapsulation returns the shared secret',
    await pair.decapsulate(ciphertext),
    sharedSecret,
  )

  for (const bit of [0, 8 * 1_087, 8 * 1_100]) {
    const altered = await pair.decapsulate(flipped(ciphertext, bit))
    findings.differ(`flipping ciphertext bit ${bit} changes the secret`, altered, sharedSecret)
    const alsoAltered = await theirs.decapsulate(flipped(ciphertext, bit))
    findings.same(`both suites agree after bit ${bit} is flipped`, altered, alsoAltered)
  }

  const smallOrder = ciphertext.slice().fill(0, 1_088)
  const refused = await pair.decapsulate(smallOrder)
  findings.holds('a ciphertext with a small-order point is rejected', refused === undefined)

  const short = await pair.decapsulate(new Uint8Array(SIZES.kemCiphertext - 1))
  findings.holds('a ciphertext of the wrong length is rejected', short === undefined)

  for (const noKey of [new Uint8Array(10), pair.publicKey.slice().fill(0, 1_184)]) {
    findings.holds(
      'an invalid public key is rejected',
      (await other.kem.encapsulate(noKey)) === undefined,
    )
  }

  await findings.refuses('a seed of 64 bytes is refused', other.kem.keyPair(new Uint8Array(64)))
}

async function compareSignatures(one: Suite, other: Suite, findings: Findings): Promise<void> {
  const seed = one.random(SIZES.signatureSeed)
  const [context, message] = [utf8('waypost/1 test'), one.random(50)]
  const { publicKey, sign } = await one.signatures.signingKey(seed)
  const theirs = await other.signatures.signingKey(seed)
  findings.same('a seed gives the same key', publicKey, theirs.publicKey)

  const signature = await sign(context, message)
  findings.differ(
    'two signatures differ, since they are hedged',
    signature,
    await sign(context, message),
  )

  const { verify } = other.signatures
  findings.holds(
    'a valid signature is accepted',
    await verify(publicKey, context, message, signature),
  )

  const refused = {
    'in another context': verify(publicKey, utf8('waypost/1 other'), message, signature),
    'of another message': verify(publicKey, context, flipped(message, 9), signature),
    'that was altered': verify(publicKey, context, message, flipped(signature, 0)),
    'by another key': verify(flipped(publicKey, 100), context, message, signature),
    'that is shorter': verify(publicKey, context, message, signature.subarray(1)),
    'by no key': verify(new Uint8Array(), context, message, signature),
  }

  for (const [what, good] of Object.entries(refused)) {
    findings.holds(`a signature ${what} is rejected`, !(await good))
  }

  await findings.refuses(
    'a seed of 33 bytes is refused',
    other.signatures.signingKey(new Uint8Array(33)),
  )
}

/**
 * The first four comparisons cover one algorithm each, and the last covers all of them together.
 */
export const COMPARISONS = {
  hash: compareHashes,
  aead: compareAead,
  kem: compareKem,
  signature: compareSignatures,
  link: compareMeetings,
} as const satisfies Readonly<Record<Algorithm, Comparison>> & Readonly<Record<string, Comparison>>

export type Suites = Readonly<Record<string, Suite>>

export interface Report {
  /** The implementation of each algorithm, by the name of the suite. */
  readonly status: Readonly<Record<string, Suite['status']>>
  /**
   * The kinds of implementation that were compared for each algorithm. If only one kind is listed,
   * it was compared with itself.
   */
  readonly compared: Readonly<Record<Algorithm, readonly Backend[]>>
  readonly checks: number
  readonly wrong: readonly string[]
}

/**
 * Compares all suites with each other, in both directions. The report is plain data, so a page can
 * return it. Features pass in their own `comparisons`.
 */
export async function differential(
  suites: Suites,
  comparisons: Readonly<Record<string, Comparison>> = COMPARISONS,
): Promise<Report> {
  const report = { checks: 0, wrong: [] as string[] }
  const named = Object.entries(suites)
  for (const [oneName, one] of named) {
    for (const [otherName, other] of named) {
      for (const [what, compare] of Object.entries(comparisons)) {
        const findings = new Findings()
        await compare(one, other, findings).catch((error) => findings.wrong.push(`threw ${error}`))
        report.checks += findings.checks
        report.wrong.push(
          ...findings.wrong.map((why) => `${what}, ${oneName} with ${otherName}: ${why}`),
        )
      }
    }
  }

  const kinds = (algorithm: Algorithm) =>
    [...new Set(named.map(([, { status }]) => status[algorithm]))].sort()
  return {
    ...report,
    status: Object.fromEntries(named.map(([name, { status }]) => [name, status])),
    compared: Object.fromEntries(ALGORITHMS.map((name) => [name, kinds(name)])) as Record<
      Algorithm,
      Backend[]
    >,
  }
}

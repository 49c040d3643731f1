// A thief that does not depend on the format of the stored state. It watches the honest peers
// derive their keys, and then repeats every derivation whose secret inputs occur anywhere in the
// stolen bytes. All other inputs, such as ciphertexts, labels and transcripts, are treated as
// public, which only makes the thief stronger.

import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { SEAL_BODY } from '../../../protocol/mail/crypto/labels.ts'
import { hex } from '../../core/crypto/golden.ts'

export class Thief {
  /** The suite that the honest peers must use. */
  readonly suite: Suite
  readonly #derivations: { readonly inputs: readonly string[]; readonly output: string }[] = []
  /** The key of each message's body, by the salt of its envelope. */
  readonly #messageKeys = new Map<string, string>()

  constructor(suite: Suite) {
    const { hash, kem } = suite
    const derived = <Output extends Uint8Array | undefined>(
      inputs: Uint8Array[],
      output: Output,
    ) => {
      if (output !== undefined) {
        this.#derivations.push({ inputs: inputs.map(hex), output: hex(output) })
      }

      return output
    }

    this.suite = {
      ...suite,
      hash: {
        ...hash,
        extract: async (salt, secret) => derived([salt, secret], await hash.extract(salt, secret)),
        expand: async (key, info, length) => {
          if (equalBytes(info.subarray(0, SEAL_BODY.length), SEAL_BODY)) {
            this.#messageKeys.set(hex(info.subarray(SEAL_BODY.length)), hex(key))
          }

          return derived([key], await hash.expand(key, info, length))
        },
      },
      kem: {
        ...kem,
        keyPair: async (seed) => {
          const pair = await kem.keyPair(seed)
          return {
            ...pair,
            decapsulate: async (bytes) => derived([seed], await pair.decapsulate(bytes)),
          }
        },
      },
    }
  }

  /** Returns, for each envelope, whether its message key can be derived from the stolen bytes. */
  reads(stolen: readonly Uint8Array[], envelopes: readonly Uint8Array[]): boolean[] {
    const stored = stolen.map(hex).join(' ')
    const learned = new Set<string>()
    const knows = (secret: string) => learned.has(secret) || stored.includes(secret)

    for (let before = -1; before < learned.size;) {
      before = learned.size
      for (const { inputs, output } of this.#derivations) {
        if (inputs.every(knows)) {
          learned.add(output)
        }
      }
    }

    return envelopes.map((envelope) => {
      const key = this.#messageKeys.get(hex(envelope.subarray(1, 17)))
      if (key === undefined) {
        throw new Error("the envelope was not encrypted with the thief's suite")
      }

      return knows(key)
    })
  }
}

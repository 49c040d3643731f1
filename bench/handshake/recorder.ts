// Records the calls that the protocol makes to its suite. A benchmark repeats these calls without the protocol around
// them, and so measures the bare primitives.

import type { AeadKey, KemKeyPair, SigningKey, Suite } from '../../protocol/core/crypto/suite.ts'

export type Call = () => unknown

export class Recorder {
  readonly suite: Suite
  #calls: Call[] = []

  constructor(real: Suite) {
    this.suite = this.#recording(real)
  }

  take(): readonly Call[] {
    const calls = this.#calls
    this.#calls = []
    return calls
  }

  /** Copies the bytes, because the protocol erases its secrets, and an erased key may be invalid. */
  #record<Arguments extends readonly unknown[], Result>(real: (...args: Arguments) => Result) {
    return (...args: Arguments): Result => {
      const copies = args.map((value) => (value instanceof Uint8Array ? value.slice() : value))
      this.#calls.push(() => real(...(copies as unknown as Arguments)))
      return real(...args)
    }
  }

  #recording({ hash, aead, kem, signatures, random, status }: Suite): Suite {
    const key = this.#record((bytes: Uint8Array) => aead.key(bytes))
    const keyPair = this.#record((seed: Uint8Array) => kem.keyPair(seed))
    const signingKey = this.#record((seed: Uint8Array) => signatures.signingKey(seed))
    return {
      hash: {
        sha256: this.#record(hash.sha256),
        hmac: this.#record(hash.hmac),
        extract: this.#record(hash.extract),
        expand: this.#record(hash.expand),
      },
      aead: { key: async (bytes) => this.#recordingAll(await key(bytes)) },
      kem: {
        keyPair: async (seed) => this.#recordingAll(await keyPair(seed)),
        encapsulate: this.#record(kem.encapsulate),
      },
      signatures: {
        signingKey: async (seed) => this.#recordingAll(await signingKey(seed)),
        verify: this.#record(signatures.verify),
      },
      random: this.#record(random),
      status,
    }
  }

  #recordingAll<Key extends AeadKey | KemKeyPair | SigningKey>(key: Key): Key {
    const entries = Object.entries(key).map(([name, value]) => [
      name,
      typeof value === 'function' ? this.#record(value as (...args: unknown[]) => unknown) : value,
    ])
    return Object.fromEntries(entries) as Key
  }
}

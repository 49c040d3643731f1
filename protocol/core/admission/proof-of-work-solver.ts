// Solves a proof of work with a JavaScript implementation of SHA-256 that compresses one block per
// attempt. With WebCrypto, the promise of each call would cost more than the hash itself.
//
// The source text of these two functions also runs in a Web Worker
// (client/core/edge/proof-of-work.ts). They must therefore not use imports, other constants of this
// file, or syntax that a bundler replaces with a helper.

/** The compression function of SHA-256, with the buffers that it works on. */
export interface Sha256Block {
  /** The state before the first block. */
  readonly initial: Int32Array
  /**
   * The standard's message schedule W. The caller writes a block into the first 16 words.
   * `compress` leaves those unchanged, and derives the other 48 from them.
   */
  readonly w: Int32Array
  compress(from: Int32Array, to: Int32Array): void
}

export function sha256Block(): Sha256Block {
  const initial = new Int32Array(8)
  const constants = new Int32Array(64)

  const isPrime = (candidate: number) => {
    for (let divisor = 2; divisor * divisor <= candidate; divisor++) {
      if (candidate % divisor === 0) {
        return false
      }
    }
    return true
  }

  const first32BitsOfFraction = (value: number) => (value % 1) * 2 ** 32

  // The standard derives the initial state from the square roots of the first 8 primes, and the
  // constants from the cube roots of the first 64.
  for (let candidate = 2, index = 0; index < 64; candidate++) {
    if (!isPrime(candidate)) {
      continue
    }

    if (index < 8) {
      initial[index] = first32BitsOfFraction(candidate ** (1 / 2))
    }
    constants[index] = first32BitsOfFraction(candidate ** (1 / 3))
    index++
  }

  const w = new Int32Array(64)

  // The steps and the short names are those of FIPS 180-4, section 6.2.2.
  const compress = (from: Int32Array, to: Int32Array) => {
    for (let t = 16; t < 64; t++) {
      const x = w[t - 15] as number
      const y = w[t - 2] as number
      const s0 = ((x >>> 7) | (x << 25)) ^ ((x >>> 18) | (x << 14)) ^ (x >>> 3)
      const s1 = ((y >>> 17) | (y << 15)) ^ ((y >>> 19) | (y << 13)) ^ (y >>> 10)
      w[t] = ((w[t - 16] as number) + s0 + (w[t - 7] as number) + s1) | 0
    }

    let a = from[0] as number
    let b = from[1] as number
    let c = from[2] as number
    let d = from[3] as number
    let e = from[4] as number
    let f = from[5] as number
    let g = from[6] as number
    let h = from[7] as number

    for (let t = 0; t < 64; t++) {
      const s1 = ((e >>> 6) | (e << 26)) ^ ((e >>> 11) | (e << 21)) ^ ((e >>> 25) | (e << 7))
      const t1 = (h + s1 + ((e & f) ^ (~e & g)) + (constants[t] as number) + (w[t] as number)) | 0
      const s0 = ((a >>> 2) | (a << 30)) ^ ((a >>> 13) | (a << 19)) ^ ((a >>> 22) | (a << 10))
      const t2 = (s0 + ((a & b) ^ (a & c) ^ (b & c))) | 0
      h = g
      g = f
      f = e
      e = (d + t1) | 0
      d = c
      c = b
      b = a
      a = (t1 + t2) | 0
    }

    to[0] = (from[0] as number) + a
    to[1] = (from[1] as number) + b
    to[2] = (from[2] as number) + c
    to[3] = (from[3] as number) + d
    to[4] = (from[4] as number) + e
    to[5] = (from[5] as number) + f
    to[6] = (from[6] as number) + g
    to[7] = (from[7] as number) + h
  }

  return { initial, w, compress }
}

export interface NonceSearcher {
  /** Tries the given number of nonces. Returns true once all puzzles are solved. */
  step(tries: number): boolean
  /** Returns how many puzzles have been solved so far. */
  solved(): number
  /** Returns the proof of work, with zeros for unsolved puzzles. */
  proofOfWork(): Uint8Array<ArrayBuffer>
}

/**
 * For each puzzle, searches for a nonce such that the SHA-256 of this message begins with `bits`
 * zero bits (at most 32):
 *
 *     bytes  0 to 31  the challenge
 *     byte  32        the puzzle's index
 *     bytes 33 to 64  the binding, a hash of what the proof pays for, which prevents its reuse
 *     bytes 65 to 68  the nonce
 *
 * SHA-256 works on blocks of 64 bytes. The first block is the same for every nonce, so it is
 * compressed only once per puzzle.
 */
export function nonceSearcher(
  { initial, w, compress }: Sha256Block,
  challenge: Uint8Array,
  binding: Uint8Array,
  bits: number,
  puzzles: number,
): NonceSearcher {
  const midstate = new Int32Array(8)
  const digest = new Int32Array(8)
  // Puzzles are solved in order, so this is also the number of solved ones.
  let puzzleIndex = 0
  let nonce = 0

  // Compresses the first block, and leaves the constant part of the second block in `w`.
  const beginPuzzle = () => {
    // The first block is the challenge, the puzzle's index, and all but one byte of the binding.
    const block = new Uint8Array(64)
    block.set(challenge)
    block[32] = puzzleIndex
    block.set(binding.subarray(0, 31), 33)

    const view = new DataView(block.buffer)
    for (let t = 0; t < 16; t++) {
      w[t] = view.getInt32(4 * t)
    }

    compress(initial, midstate)

    for (let t = 0; t < 16; t++) {
      w[t] = 0
    }

    // SHA-256 ends a message with its length in bits.
    w[15] = 69 * 8
    nonce = 0
  }

  beginPuzzle()

  const proofOfWork = new Uint8Array(4 * puzzles)
  const lastBindingByte = (binding[31] as number) << 24
  return {
    step: (tries) => {
      for (let triesLeft = tries; triesLeft > 0 && puzzleIndex < puzzles; triesLeft--) {
        // The second block begins with two big-endian words, which the nonce straddles. The byte
        // 0x80 is how SHA-256 marks the end of a message.
        //
        //   w[0]  binding[31]  nonce[0]  nonce[1]  nonce[2]
        //   w[1]  nonce[3]     0x80      0x00      0x00
        w[0] = lastBindingByte | (nonce >>> 8)
        w[1] = (nonce << 24) | (0x80 << 16)
        compress(midstate, digest)

        if (Math.clz32(digest[0] as number) >= bits) {
          new DataView(proofOfWork.buffer).setUint32(4 * puzzleIndex, nonce)
          puzzleIndex++
          beginPuzzle()
        } else {
          nonce++
        }
      }

      return puzzleIndex >= puzzles
    },
    solved: () => puzzleIndex,
    proofOfWork: () => proofOfWork.slice(),
  }
}

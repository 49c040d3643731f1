// Compares the Merkle tree of a provider list with a reference implementation, which follows the
// text of RFC 6962 and uses Node's SHA-256. Further tests try to forge proofs for keys that are not
// in the tree.

import { createHash } from 'node:crypto'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { buildMerkleTree, isInTree } from '../../../protocol/dht/crypto/merkle-tree.ts'
import { hex } from '../../core/crypto/golden.ts'
import { cases } from '../../support/cases.ts'
import { flipped } from '../../support/tampering.ts'

const sha256 = (...parts: readonly Uint8Array[]): Uint8Array => {
  const hash = createHash('sha256')
  for (const part of parts) {
    hash.update(part)
  }

  return new Uint8Array(hash.digest())
}
const LEAF = Uint8Array.of(0)
const NODE = Uint8Array.of(1)

/**
 * Computes the root as in RFC 6962, section 2.1, splitting the keys at the largest power of two
 * below their count.
 */
function rootBefore(keys: readonly Uint8Array[]): Uint8Array {
  const [only] = keys
  if (keys.length === 1 && only !== undefined) {
    return sha256(LEAF, only)
  }

  const split = splitOf(keys.length)
  return sha256(NODE, rootBefore(keys.slice(0, split)), rootBefore(keys.slice(split)))
}

/** Computes the path as in RFC 6962, section 2.1.1. */
function pathBefore(keys: readonly Uint8Array[], index: number): readonly Uint8Array[] {
  if (keys.length === 1) {
    return []
  }

  const split = splitOf(keys.length)
  const [left, right] = [keys.slice(0, split), keys.slice(split)]
  return index < split
    ? [...pathBefore(left, index), rootBefore(right)]
    : [...pathBefore(right, index - split), rootBefore(left)]
}

function splitOf(count: number): number {
  let split = 1
  while (split * 2 < count) {
    split *= 2
  }

  return split
}

const keysOf = (count: number, name = 'key') =>
  Array.from({ length: count }, (_, i) => sha256(new TextEncoder().encode(`${name} ${i}`)))

describe.each([1, 2, 3, 4, 5, 7, 8, 9, 1_023, 1_024])('Merkle tree of %i keys', (count) => {
  const keys = keysOf(count)
  const tree = buildMerkleTree(keys)
  const head = { root: tree.root, count }
  const some = [...new Set([0, 1, count >> 1, count - 2, count - 1])].filter(
    (i) => i >= 0 && i < count,
  )

  it('has the root and paths that RFC 6962 specifies', () => {
    expect(hex(tree.root)).toBe(hex(rootBefore(keys)))
    for (const index of some) {
      expect(hex(tree.path(index))).toBe(
        hex(Buffer.concat(pathBefore(keys, index).map((one) => one))),
      )
    }
  })

  it("accepts the proof of each key only at that key's index", () => {
    for (const [index, key] of keys.entries()) {
      expect(isInTree(head, key, index, tree.path(index))).toBe(true)
    }

    for (const index of some) {
      for (const other of [...some, index + 1, -1, count, 0.5].filter((other) => other !== index)) {
        expect(isInTree(head, keys[index] as Uint8Array, other, tree.path(index))).toBe(false)
      }
    }
  })

  it('rejects a proof whose key, root or path was altered', () => {
    for (const index of some) {
      const [key, path] = [keys[index] as Uint8Array, tree.path(index)]
      expect(isInTree(head, flipped(key, 255), index, path)).toBe(false)
      expect(isInTree({ root: flipped(tree.root, 0), count }, key, index, path)).toBe(false)
      expect(
        isInTree(head, key, index, Uint8Array.from([...path, ...path.subarray(0, 32), 0])),
      ).toBe(false)
      expect(isInTree(head, key, index, Uint8Array.from([...path, ...tree.root]))).toBe(false)

      if (path.length === 0) {
        continue
      }

      expect(isInTree(head, key, index, flipped(path, 9))).toBe(false)
      expect(isInTree(head, key, index, path.subarray(0, -32))).toBe(false)
      expect(isInTree(head, key, index, path.subarray(0, -1))).toBe(false)
    }
  })

  it('gets a different root if a key is changed, added or moved', () => {
    const roots = [
      buildMerkleTree(keys.with(0, keys[0] as Uint8Array)).root,
      buildMerkleTree(keys.with(count - 1, sha256(LEAF))).root,
      buildMerkleTree([...keys, sha256(LEAF)]).root,
    ]

    if (count > 1) {
      roots.push(buildMerkleTree(keys.toReversed()).root)
    }

    expect(hex(roots[0] as Uint8Array)).toBe(hex(tree.root))
    expect(new Set(roots.map(hex)).size).toBe(roots.length)
  })
})

describe('an attacker who forges Merkle proofs', () => {
  const keys = keysOf(8)
  const [one, two, three, four] = keys.map((key) => sha256(LEAF, key)) as [
    Uint8Array,
    Uint8Array,
    Uint8Array,
    Uint8Array,
  ]

  const { root, path } = buildMerkleTree(keys)
  const upper = path(0).subarray(64)

  it('cannot pass off an inner node as a leaf', () => {
    const node = sha256(NODE, one, two)
    const beside = sha256(NODE, three, four)

    // If leaves were hashed in the same way as inner nodes, or not hashed at all, the level above
    // the leaves would be accepted as a tree of four keys.
    expect(isInTree({ root, count: 4 }, node, 0, Uint8Array.from([...beside, ...upper]))).toBe(
      false,
    )
    expect(isInTree({ root, count: 8 }, one, 0, path(0))).toBe(false)
    expect(isInTree({ root, count: 1 }, root, 0, new Uint8Array())).toBe(false)
    expect(
      isInTree({ root, count: 1 }, Uint8Array.from([...one, ...two]), 0, new Uint8Array()),
    ).toBe(false)
  })

  it('cannot use a path from another tree, or an empty tree', () => {
    const other = buildMerkleTree(keysOf(8, 'other'))
    expect(isInTree({ root, count: 8 }, keys[3] as Uint8Array, 3, path(3))).toBe(true)
    expect(isInTree({ root, count: 8 }, keys[3] as Uint8Array, 3, other.path(3))).toBe(false)
    expect(isInTree({ root: other.root, count: 8 }, keys[3] as Uint8Array, 3, path(3))).toBe(false)
    expect(isInTree({ root, count: 0 }, keys[0] as Uint8Array, 0, new Uint8Array())).toBe(false)
    expect(() => buildMerkleTree([])).toThrow(RangeError)
  })

  it('cannot claim a different number of keys', () => {
    const five = buildMerkleTree(keysOf(5))
    const last = keysOf(5)[4] as Uint8Array
    expect(five.path(4).length).toBe(32)

    for (const count of [1, 2, 3, 4, 6, 8, 1_024]) {
      expect(isInTree({ root: five.root, count }, last, 4, five.path(4))).toBe(false)
    }

    expect(isInTree({ root: five.root, count: 5 }, last, 4, five.path(4))).toBe(true)
  })
})

it('matches RFC 6962 for any number of keys', async () => {
  await fc.assert(
    fc.property(fc.integer({ min: 1, max: 70 }), fc.nat(), (count, place) => {
      const keys = keysOf(count, `${place}`)
      const [tree, index] = [buildMerkleTree(keys), place % count]
      expect(hex(tree.root)).toBe(hex(rootBefore(keys)))
      expect(hex(tree.path(index))).toBe(
        hex(Buffer.concat(pathBefore(keys, index).map((one) => one))),
      )
      expect(
        isInTree({ root: tree.root, count }, keys[index] as Uint8Array, index, tree.path(index)),
      ).toBe(true)
    }),
    { numRuns: cases(60) },
  )
})

it('gives each Merkle path its own buffer, so that retaining one does not retain the others', () => {
  const path = buildMerkleTree(keysOf(1_024)).path(7)
  expect(path.length).toBe(320)
  expect(path.buffer.byteLength).toBe(320)
})

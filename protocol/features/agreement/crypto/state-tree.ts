// Computes the digest of an agreement's *state*, the decisions that are still in force (see
// ../history.ts). Every vote signs that digest, so it must be cheap to update.
//
// The decisions are the leaves of a Merkle tree. The hexadecimal digits of a decision's number,
// from the last to the first, are its path, which ends as soon as no other decision shares it. The
// shape therefore depends only on the decisions, and not on the order in which they came and went.
// A number has eight digits, so a change hashes at most eight branches, whatever the state's size.

import { sha256 } from '@noble/hashes/sha2.js'
import { utf8 } from '../../../core/base/formats/bytes.ts'
import { toBase64url } from '../../../core/base/formats/encoding.ts'

const CHILDREN = 16

interface Leaf {
  readonly number: number
  readonly proposalId: string
}

interface Branch {
  readonly children: readonly Subtree[]
  /** Computed when it is first needed. */
  hash?: string
}

type Subtree = Leaf | Branch | undefined

/** A tree never changes, so a validator can work out what a proposal would lead to. */
export class StateTree {
  readonly #root: Subtree

  constructor(root?: Subtree) {
    this.#root = root
  }

  get digest(): string {
    return hashText(`waypost/1 agreement state ${describe(this.#root)}`)
  }

  with(number: number, proposalId: string): StateTree {
    return new StateTree(replaceLeaf(this.#root, number, { number, proposalId }, 0))
  }

  without(number: number): StateTree {
    return new StateTree(replaceLeaf(this.#root, number, undefined, 0))
  }
}

const isLeaf = (tree: Subtree): tree is Leaf => tree !== undefined && 'number' in tree
const digitOf = (number: number, depth: number) => Math.floor(number / CHILDREN ** depth) % CHILDREN
const hashText = (text: string) => toBase64url(sha256(utf8(text)))

/** Returns a tree that has `leaf` at this number. It shares all other paths with the old tree. */
function replaceLeaf(
  tree: Subtree,
  number: number,
  leaf: Leaf | undefined,
  depth: number,
): Subtree {
  if (tree === undefined || (isLeaf(tree) && tree.number === number)) {
    return leaf
  }

  const children = isLeaf(tree)
    ? Array<Subtree>(CHILDREN).fill(undefined).with(digitOf(tree.number, depth), tree)
    : [...tree.children]
  const digit = digitOf(number, depth)
  children[digit] = replaceLeaf(children[digit], number, leaf, depth + 1)

  const [first, second] = children.filter((child) => child !== undefined)
  return isLeaf(first) && second === undefined ? first : { children }
}

/** Ids and hashes are base64url, so no leaf looks like a branch, and neither contains a comma. */
function describe(tree: Subtree): string {
  if (tree === undefined) {
    return ''
  }

  if (isLeaf(tree)) {
    return `${tree.number}:${tree.proposalId}`
  }

  tree.hash ??= hashText(tree.children.map(describe).join(','))
  return tree.hash
}

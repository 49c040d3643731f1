// Defines the format of published prekeys, and verifies them. The edge verifies an owner's
// publication, and gives each new sender a bundle from it. The sender verifies the bundle again
// before using any key in it.

import { concat, equalBytes, utf8 } from '../../core/base/formats/bytes.ts'
import * as t from '../../core/base/formats/codec.ts'
import { HOUR_MS } from '../../core/base/units.ts'
import { type Hash, SIZES, type Signatures, type Suite } from '../../core/crypto/suite.ts'
import { isKeyOf } from '../../core/identity/keys.ts'
import { MAIL_CLOCK_SKEW_MS, MAIL_ONE_TIME_PREKEYS_MAX, MAIL_PREKEY_MS } from '../limits.ts'
import { type Dropped, dropped, type PrekeyProblem } from './drops.ts'
import { SIGN_PREKEYS } from './labels.ts'
import { encodedSize, ONE_TIME_ID_BYTES } from './layout.ts'

// ---- the Merkle tree ----------------------------------------------------------------------------
//
// The owner signs only the root, and a sender checks the one prekey that it gets against that. The
// tree always has 64 leaves, so all paths have the same length. Leaves and inner nodes are hashed
// with different prefixes, so that a node cannot be passed off as a leaf. Unused leaves are filled
// with zeros, because nobody knows an input that hashes to zero.

const TREE_DEPTH = Math.log2(MAIL_ONE_TIME_PREKEYS_MAX)
const PATH_BYTES = TREE_DEPTH * SIZES.hash
const LEAF_PREFIX = Uint8Array.of(0)
const NODE_PREFIX = Uint8Array.of(1)
const EMPTY_HASH = new Uint8Array(SIZES.hash)

export function hashLeaf(hash: Hash, id: Uint8Array, publicKey: Uint8Array): Promise<Uint8Array> {
  return hash.sha256(LEAF_PREFIX, id, publicKey)
}

export interface MerkleTree {
  readonly root: Uint8Array
  /** Returns the sibling at each level, from the leaf up. */
  path(index: number): Uint8Array
}

/** Builds the tree over at most 64 leaves. */
export async function buildTree(hash: Hash, leaves: readonly Uint8Array[]): Promise<MerkleTree> {
  let row = Array.from(
    { length: MAIL_ONE_TIME_PREKEYS_MAX },
    (_, index) => leaves[index] ?? EMPTY_HASH,
  )
  const levels = [row]

  while (row.length > 1) {
    const parents: Promise<Uint8Array>[] = []
    for (let left = 0; left < row.length; left += 2) {
      parents.push(hash.sha256(NODE_PREFIX, row[left] ?? EMPTY_HASH, row[left + 1] ?? EMPTY_HASH))
    }

    row = await Promise.all(parents)
    levels.push(row)
  }

  function path(index: number): Uint8Array {
    // Siblings differ only in the lowest bit of their index.
    const belowRoot = levels.slice(0, TREE_DEPTH)
    return concat(belowRoot.map((nodes, level) => nodes[(index >> level) ^ 1] ?? EMPTY_HASH))
  }

  return { root: row[0] ?? EMPTY_HASH, path }
}

async function isInTree(
  hash: Hash,
  root: Uint8Array,
  index: number,
  leaf: Uint8Array,
  path: Uint8Array,
): Promise<boolean> {
  let node = leaf
  for (let level = 0; level < TREE_DEPTH; level++) {
    const sibling = path.subarray(level * SIZES.hash, (level + 1) * SIZES.hash)
    const isRight = ((index >> level) & 1) === 1
    node = await (isRight
      ? hash.sha256(NODE_PREFIX, sibling, node)
      : hash.sha256(NODE_PREFIX, node, sibling))
  }

  return equalBytes(node, root)
}

// ---- publications and bundles -------------------------------------------------------------------

const MAGIC = utf8('WPP1')

/** The fields that the owner signs. They come directly after the magic bytes. */
const SIGNED_FIELDS = {
  /** The number of one-time prekeys that the signature covers. */
  count: t.atMost(t.u8, MAIL_ONE_TIME_PREKEYS_MAX),
  /** When the signed prekey was made and when it expires, in hours since 1970. */
  madeHour: t.u32,
  endHour: t.u32,
  /** The signed prekey. */
  publicKey: t.bytes(SIZES.kemPublicKey),
  /** The root of the Merkle tree over the one-time prekeys. */
  root: t.bytes(SIZES.hash),
}
const HEAD = t.record({
  magic: t.checked(t.bytes(MAGIC.length), (magic) => equalBytes(magic, MAGIC)),
  ...SIGNED_FIELDS,
  ownerKey: t.bytes(SIZES.signaturePublicKey),
  signature: t.bytes(SIZES.signature),
})
type Head = t.Infer<typeof HEAD>

const ONE_TIME = t.record({
  index: t.u8,
  id: t.bytes(ONE_TIME_ID_BYTES),
  publicKey: t.bytes(SIZES.kemPublicKey),
  /** The Merkle path from this prekey to the signed root. */
  path: t.bytes(PATH_BYTES),
})

const SIGNED_FIELDS_BYTES = MAGIC.length + encodedSize(t.record(SIGNED_FIELDS))
export const HEAD_BYTES = SIGNED_FIELDS_BYTES + SIZES.signaturePublicKey + SIZES.signature
export const ONE_TIME_BYTES = encodedSize(ONE_TIME)
export const PUBLICATION_BYTES_MAX = HEAD_BYTES + MAIL_ONE_TIME_PREKEYS_MAX * ONE_TIME_BYTES

export const readHead = (bytes: Uint8Array) => t.tryDecode(HEAD, bytes)
const readOneTime = (bytes: Uint8Array) => t.tryDecode(ONE_TIME, bytes)
export const writeOneTime = (prekey: t.Infer<typeof ONE_TIME>) =>
  t.encode(ONE_TIME, prekey, ONE_TIME_BYTES)

/**
 * Encodes the part of the head that the owner signs. `toSignedMessage` prepends the owner's PeerId
 * to form the signed message.
 */
export function encodeSignedFields(fields: t.RecordOf<typeof SIGNED_FIELDS>): Uint8Array {
  return concat([MAGIC, t.encode(t.record(SIGNED_FIELDS), fields, SIGNED_FIELDS_BYTES)])
}

export function toSignedMessage(owner: Uint8Array, signedFields: Uint8Array): Uint8Array {
  return concat([owner, signedFields])
}

export interface SplitPublication {
  readonly head: Uint8Array
  /** The edge appends one of these to the head in each bundle. */
  readonly oneTime: readonly Uint8Array[]
}

/**
 * Splits a publication into views of its bytes, checking only the layout. Returns undefined if it
 * is malformed.
 */
export function splitPublication(bytes: Uint8Array): SplitPublication | undefined {
  const head = bytes.subarray(0, HEAD_BYTES)
  const oneTime = t.tryDecode(t.list(t.bytes(ONE_TIME_BYTES)), bytes.subarray(HEAD_BYTES))
  if (oneTime === undefined || oneTime.length !== readHead(head)?.count) {
    return undefined
  }

  // The first byte of each one-time prekey is its index.
  const isInOrder = oneTime.every(([index], position) => index === position)
  return isInOrder ? { head, oneTime } : undefined
}

export function joinBundle(head: Uint8Array, oneTime: Uint8Array | undefined): Uint8Array {
  return oneTime === undefined ? head : concat([head, oneTime])
}

type VerifyingSuite = { readonly hash: Hash; readonly signatures: Pick<Signatures, 'verify'> }

/**
 * Checks the owner, the validity period and the signature, cheapest first. Returns undefined if all
 * are valid.
 */
async function checkHead(
  { hash, signatures }: VerifyingSuite,
  head: Head,
  owner: Uint8Array,
  nowMs: number,
): Promise<PrekeyProblem | undefined> {
  if (!(await isKeyOf(hash, owner, head.ownerKey))) {
    return 'wrong-owner'
  }

  const madeMs = head.madeHour * HOUR_MS
  const endMs = head.endHour * HOUR_MS
  if (madeMs > nowMs + MAIL_CLOCK_SKEW_MS) {
    return 'too-early'
  }

  const lifetimeMs = endMs - madeMs
  const hasInvalidLifetime = lifetimeMs <= 0 || lifetimeMs > MAIL_PREKEY_MS
  if (endMs <= nowMs || hasInvalidLifetime) {
    return 'expired'
  }

  const signed = toSignedMessage(owner, encodeSignedFields(head))
  const isSigned = await signatures.verify(head.ownerKey, SIGN_PREKEYS, signed, head.signature)
  return isSigned ? undefined : 'signature'
}

/**
 * Runs every check that the edge needs before storing a publication, and returns undefined if it is
 * valid. This costs one signature verification and two hashes per prekey.
 */
export async function verifyPublication(
  suite: VerifyingSuite,
  bytes: Uint8Array,
  owner: Uint8Array,
  nowMs: number,
): Promise<PrekeyProblem | undefined> {
  const split = splitPublication(bytes)
  const head = split && readHead(split.head)
  const oneTime = split?.oneTime.map(readOneTime) ?? []
  if (head === undefined || !oneTime.every((prekey) => prekey !== undefined)) {
    return 'malformed'
  }

  const distinctIds = new Set(oneTime.map(({ id }) => String(id)))
  if (distinctIds.size !== oneTime.length) {
    return 'malformed'
  }

  const problem = await checkHead(suite, head, owner, nowMs)
  if (problem !== undefined) {
    return problem
  }

  const leaves = await Promise.all(
    oneTime.map(({ id, publicKey }) => hashLeaf(suite.hash, id, publicKey)),
  )
  const tree = await buildTree(suite.hash, leaves)
  if (!equalBytes(tree.root, head.root)) {
    return 'root'
  }

  const arePathsValid = oneTime.every(({ index, path }) => equalBytes(path, tree.path(index)))
  return arePathsValid ? undefined : 'path'
}

/** The verified prekeys of one peer. A first message is encrypted to them. */
export interface Bundle {
  readonly kind: 'bundle'
  /** The 32 bytes of the owner's PeerId. */
  readonly owner: Uint8Array
  readonly signedPrekey: Uint8Array
  readonly endHour: number
  readonly oneTime: { readonly id: Uint8Array; readonly publicKey: Uint8Array } | undefined
}

/** Verifies a bundle that the edge has handed out for `owner`. */
export async function readBundle(
  suite: Suite,
  bytes: Uint8Array,
  owner: Uint8Array,
  nowMs: number,
): Promise<Bundle | Dropped<PrekeyProblem>> {
  const hasOneTime = bytes.length === HEAD_BYTES + ONE_TIME_BYTES
  const head = readHead(bytes.slice(0, HEAD_BYTES))
  const oneTime = hasOneTime ? readOneTime(bytes.slice(HEAD_BYTES)) : undefined

  const hasValidLength = hasOneTime || bytes.length === HEAD_BYTES
  if (head === undefined || !hasValidLength) {
    return dropped('malformed')
  }

  const problem = await checkHead(suite, head, owner, nowMs)
  if (problem !== undefined) {
    return dropped(problem)
  }

  if (oneTime !== undefined) {
    const { index, id, publicKey, path } = oneTime
    const leaf = await hashLeaf(suite.hash, id, publicKey)
    if (index >= head.count || !(await isInTree(suite.hash, head.root, index, leaf, path))) {
      return dropped('path')
    }
  }

  // Reject invalid keys here, because encrypting to them would throw later.
  const keys = oneTime === undefined ? [head.publicKey] : [head.publicKey, oneTime.publicKey]
  for (const key of keys) {
    if ((await suite.kem.encapsulate(key)) === undefined) {
      return dropped('not-a-key')
    }
  }

  return { kind: 'bundle', owner, signedPrekey: head.publicKey, endHour: head.endHour, oneTime }
}

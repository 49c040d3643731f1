// Signs and verifies provider lists. A single signature covers the Merkle root of all keys in a
// list. The edge receives and verifies the whole list, while a reader only needs the head, one key
// and its Merkle path.

import { equalBytes } from '../../core/base/formats/bytes.ts'
import { SIZES } from '../../core/crypto/suite.ts'
import { derivePeerId, type Signer } from '../../core/identity/keys.ts'
import { compareBytes } from '../key-space.ts'
import { DHT_PROVIDED_KEYS_MAX } from '../limits.ts'
import {
  encodeProviderList,
  encodeProviderListHead,
  headBytesToSign,
  type ParsedHead,
  PROVIDER_HEAD_BYTES_MAX,
  PROVIDER_LIST_BYTES_MAX,
  readProviderList,
  readProviderListHead,
} from '../records/provider-list.ts'
import {
  type DhtRefusal,
  isDhtRefusal,
  type ProvidedKey,
  type ProviderListHead,
  type Verified,
} from '../types.ts'
import { SIGN_LIST } from './labels.ts'
import { buildMerkleTree, isInTree } from './merkle-tree.ts'
import { isCurrent, isValidTtl, type VerifyingSuite } from './record-signature.ts'

/** A provider list's entry in the table of maximum lifetimes, `DHT_TTL_SECONDS_MAX`. */
const TTL_KIND = 'provided'

/** A list's head, including the fields needed to check that a key belongs to the list. */
interface HeadWithRoot extends ProviderListHead {
  readonly count: number
  readonly root: Uint8Array
}

export interface ProviderListOptions {
  readonly ttlSeconds: number
  readonly region: string
  readonly createdMs: number
}

/**
 * Returns the encoded list, consisting of the signed head and the sorted keys. Throws a RangeError
 * if there are no keys or too many, if a key is repeated or has the wrong length, or if the TTL is
 * out of range.
 */
export async function signProviderList(
  { key: signingKey }: Signer,
  contentKeys: readonly Uint8Array[],
  options: ProviderListOptions,
): Promise<Uint8Array> {
  const sorted = [...contentKeys].sort(compareBytes)
  if (sorted.length === 0 || sorted.length > DHT_PROVIDED_KEYS_MAX) {
    throw new RangeError(
      `a provider list must have 1 to ${DHT_PROVIDED_KEYS_MAX} keys, not ${contentKeys.length}`,
    )
  }

  if (sorted.some(({ length }) => length !== SIZES.hash)) {
    throw new RangeError(`each key must be ${SIZES.hash} bytes`)
  }

  const hasDuplicates = sorted.some(
    (current, index) => index > 0 && compareBytes(sorted[index - 1] as Uint8Array, current) === 0,
  )
  if (hasDuplicates) {
    throw new RangeError('the provided keys must be distinct')
  }

  if (!isValidTtl(TTL_KIND, options.ttlSeconds)) {
    throw new RangeError('the lifetime of the provider list is out of range')
  }

  const { root } = buildMerkleTree(sorted)
  const signedBytes = headBytesToSign(
    { ...options, count: sorted.length, root },
    signingKey.publicKey,
  )
  const signature = await signingKey.sign(SIGN_LIST, signedBytes)

  return encodeProviderList(encodeProviderListHead(signedBytes, signature), sorted)
}

export interface VerifiedList {
  readonly head: Verified<HeadWithRoot>
  /** Each key has its own buffer, because the keys may be sent to different shards. */
  readonly keys: readonly ProvidedKey[]
}

/**
 * Verifies a list that a peer sent to the edge. The signature is checked before the Merkle tree is
 * built, because checking it with WebCrypto is ten times cheaper than building the tree.
 */
export async function verifyProviderList(
  suite: VerifyingSuite,
  bytes: Uint8Array,
  nowMs: number,
): Promise<VerifiedList | DhtRefusal> {
  if (bytes.length > PROVIDER_LIST_BYTES_MAX) {
    return 'too-large'
  }

  const list = readProviderList(bytes)
  if (list === undefined) {
    return 'malformed'
  }

  const head = await verifyParsedHead(suite, list.head, nowMs)
  if (isDhtRefusal(head)) {
    return head
  }

  // The content keys must be those whose root the head signs.
  const tree = buildMerkleTree(list.keys)
  if (!equalBytes(tree.root, head.root)) {
    return 'wrong-key'
  }

  return {
    head,
    keys: list.keys.map((key, index) => ({ key: key.slice(), index, path: tree.path(index) })),
  }
}

/** Verifies a list's head. A reader only has to do this once for all keys that share the head. */
export async function verifyProviderListHead(
  suite: VerifyingSuite,
  bytes: Uint8Array,
  nowMs: number,
): Promise<Verified<HeadWithRoot> | DhtRefusal> {
  if (bytes.length > PROVIDER_HEAD_BYTES_MAX) {
    return 'too-large'
  }

  const parsed = readProviderListHead(bytes)
  return parsed === undefined ? 'malformed' : verifyParsedHead(suite, parsed, nowMs)
}

/** Returns true if the key's Merkle path leads to the root that the head signs. */
export function isProvided(
  head: Verified<HeadWithRoot>,
  { key, index, path }: ProvidedKey,
): boolean {
  return isInTree(head, key, index, path)
}

/** Verifies a head, and that its list contains the key. */
export async function verifyProvidedKey(
  suite: VerifyingSuite,
  headBytes: Uint8Array,
  provided: ProvidedKey,
  nowMs: number,
): Promise<Verified<HeadWithRoot> | DhtRefusal> {
  const verified = await verifyProviderListHead(suite, headBytes, nowMs)
  if (isDhtRefusal(verified)) {
    return verified
  }

  return isProvided(verified, provided) ? verified : 'wrong-key'
}

/** Checks the head's lifetime and signature, and derives its signer's PeerId. */
async function verifyParsedHead(
  { hash, signatures }: VerifyingSuite,
  parsed: ParsedHead,
  nowMs: number,
): Promise<Verified<HeadWithRoot> | DhtRefusal> {
  const { publicKey, signedBytes, signature, bytes } = parsed
  const { createdMs, ttlSeconds, region, count, root } = parsed

  if (!isCurrent(TTL_KIND, parsed, nowMs)) {
    return 'expired'
  }

  if (!(await signatures.verify(publicKey, SIGN_LIST, signedBytes, signature))) {
    return 'wrong-signature'
  }

  const peer = await derivePeerId(hash, publicKey)
  const id = await hash.sha256(bytes)

  // The bytes are copied, because their original buffer also holds up to 1,024 keys.
  const head = {
    peer,
    id,
    createdMs,
    ttlSeconds,
    region,
    count,
    root: root.slice(),
    bytes: bytes.slice(),
  }

  return head as Verified<HeadWithRoot>
}

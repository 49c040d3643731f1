// The wire formats and hashes of a DAG. ../README.md describes the layouts.
//
// A DAG is a graph of signed changes (*vertices*). Its members vote in an *agreement* (see
// protocol/agreement) to make a *batch* of vertices final, and the state after each batch is a
// *checkpoint*.
//
// A vertex is signed and encoded like a proposal of the agreement. It names the DAG's scope in
// place of the agreement's id, so it cannot be replayed as a proposal, or in another DAG.

import { sha256 } from '@noble/hashes/sha2.js'
import { type Crypto, isSignedFor } from '../../agreement/crypto/signatures.ts'
import { copyValue, decodeProposal, ignoreMalformed } from '../../agreement/crypto/wire.ts'
import type { SignedProposal } from '../../agreement/types.ts'
import { utf8 } from '../../core/base/bytes.ts'
import * as t from '../../core/base/codec.ts'
import { toBase64url } from '../../core/base/encoding.ts'
import { SIZES } from '../../core/crypto/suite.ts'
import { BATCH_BYTES_MAX, PARENTS_MAX, TIPS_MAX } from '../limits.ts'

const TEXT = t.sized(t.text, t.u8)
const ID = t.checked(TEXT, (id) => /^\d{1,10}\.[\w-]{43}$/.test(id))
const HASH = t.base64url(SIZES.hash)
const BYTES = t.sized(t.rest, t.u32)

/** What an author signs. `value` is CBOR. */
export const CONTENT = t.record({
  parents: t.list(ID, { count: t.u8, max: PARENTS_MAX }),
  value: t.rest,
})

export interface Vertex
  extends t.Infer<typeof CONTENT>,
    Pick<SignedProposal, 'seen' | 'timeMs' | 'bytes'> {
  /** The number of the author's newest checkpoint (`seen`), a dot, and the hash of `bytes`. */
  readonly id: string
  readonly author: string
}

/**
 * All that a member needs in order to continue after a decision. `recent` lists the final vertices
 * that have not expired yet.
 */
export const CHECKPOINT = t.record({
  number: t.u32,
  recent: t.list(ID, { count: t.u32 }),
  data: BYTES,
})
export type Checkpoint = t.Infer<typeof CHECKPOINT>

/** The vertices of one decision, in their final order. */
export const ORDER = t.list(t.record({ id: ID, isAccepted: t.flag }))
/** The vertices of a batch that have no child in it. All others are their ancestors. */
const TIPS = t.list(ID, { max: TIPS_MAX })
/**
 * The value on which the agreement decides. It holds the tips, and the hashes of the order and the
 * checkpoint that follow from them.
 */
export const SUMMARY = t.record({ number: t.u32, order: HASH, checkpoint: HASH, tips: TIPS })
/** Proves that a vertex is final: `decision` vouches for `order`, which lists the vertex. */
export const PROOF = t.record({ vertex: BYTES, order: BYTES, decision: t.rest })

export const MESSAGE = t.union({
  vertices: { vertices: t.list(BYTES, { max: BATCH_BYTES_MAX / SIZES.signaturePublicKey }) },
  /** Sent in place of a requested batch that the sender no longer has. */
  checkpoint: { checkpoint: CHECKPOINT },
  /**
   * Requests the vertices that are not in `have`: those of the batch with this digest, or else
   * pending ones. `number` is the sender's checkpoint.
   */
  sync: {
    /**
     * `fetch`: the sender lacks a proposed batch, or pending vertices. `behind`: it lacks a decided
     * batch. `gossip`: it wants to compare pending vertices in both directions.
     */
    reason: t.oneOf('fetch', 'gossip', 'behind'),
    number: t.u32,
    /** Empty if the sender wants no particular batch. */
    digest: TEXT,
    have: t.list(ID),
  },
})
/** A message whose vertices have been verified. */
export type Message =
  | Exclude<t.Infer<typeof MESSAGE>, { kind: 'vertices' }>
  | { readonly kind: 'vertices'; readonly vertices: readonly Vertex[] }

export function encodeMessage(message: Message): Uint8Array {
  if (message.kind !== 'vertices') {
    return t.encode(MESSAGE, message)
  }

  return t.encode(MESSAGE, { ...message, vertices: message.vertices.map(({ bytes }) => bytes) })
}

export const computeDigest = (bytes: Uint8Array): string => toBase64url(sha256(bytes))

/** Returns the id that a DAG's vertices and messages name, which is unique to that DAG. */
export const deriveScope = (agreement: string, name: string): string =>
  computeDigest(utf8(`${agreement}/${name}`))

/** Decodes a value of the agreement, which a hostile proposer may have chosen. */
export const decodeValue = <Value>(codec: t.Codec<Value>, value: unknown): Value | undefined =>
  value instanceof Uint8Array ? t.tryDecode(codec, value) : undefined

/** Returns undefined if the content is malformed. */
export function fromSigned(signed: SignedProposal): Vertex | undefined {
  const { id, proposer, seen, timeMs, bytes } = signed
  const content = decodeValue(CONTENT, copyValue(signed))
  return content && { ...content, id: `${seen}.${id}`, author: proposer, seen, timeMs, bytes }
}

/**
 * Resolves to undefined if the vertex is malformed or forged. `known` holds vertices whose
 * signatures have already been verified.
 */
export async function checkVertex(
  crypto: Crypto,
  scope: string,
  bytes: Uint8Array,
  known?: ReadonlyMap<string, Vertex>,
): Promise<Vertex | undefined> {
  const signed = await decodeProposal(crypto.hash, bytes).catch(ignoreMalformed)
  const vertex = signed && fromSigned(signed)
  if (signed === undefined || vertex === undefined) {
    return undefined
  }

  const isAuthentic = known?.has(vertex.id) || (await isSignedFor(crypto, scope, signed))
  return isAuthentic ? vertex : undefined
}

// The wire formats and hashes of a DAG. ../README.md describes the layouts.
//
// A DAG is a graph of signed changes (*vertices*). Its members vote in an *agreement* (see
// protocol/features/agreement) to make a *batch* of vertices final, and the state after each
// batch is a *checkpoint*.
//
// A vertex is signed and encoded like a proposal of the agreement. It names the DAG's own id in
// place of the agreement's id, so it cannot be replayed as a proposal, or in another DAG.

import { sha256 } from '@noble/hashes/sha2.js'
import { utf8 } from '../../../core/base/formats/bytes.ts'
import * as t from '../../../core/base/formats/codec.ts'
import { toBase64url } from '../../../core/base/formats/encoding.ts'
import { type Hash, SIZES, type SigningKey } from '../../../core/crypto/suite.ts'
import { type Crypto, isSignedFor, signProposal } from '../../agreement/crypto/signatures.ts'
import { decodeProposal, ignoreMalformed } from '../../agreement/crypto/wire.ts'
import type { SignedProposal } from '../../agreement/types.ts'
import { copyValue } from '../../agreement/values.ts'
import { BATCH_BYTES_MAX, PARENTS_MAX, TIPS_MAX } from '../limits.ts'

const TEXT = t.sized(t.text, t.u8)
/** The number of the newest checkpoint that the author knew, a dot, and the vertex's hash. */
const VERTEX_ID = t.checked(TEXT, (id) => /^\d{1,10}\.[\w-]{43}$/.test(id))
const HASH = t.base64url(SIZES.hash)
const BYTES = t.sized(t.rest, t.u32)
/** A batch cannot have more vertices than this, because each holds at least its author's key. */
const VERTICES_MAX = BATCH_BYTES_MAX / SIZES.signaturePublicKey

export const APPEND_NONCE_BYTES = 10
/**
 * Names one of an author's appends, and is the same in every attempt. The time must stay below the
 * largest that the field can hold, so that a checkpoint can name a later one.
 */
export const APPEND_ID = t.checked(
  t.record({ timeMs: t.u48, nonce: t.base64url(APPEND_NONCE_BYTES) }),
  ({ timeMs }) => timeMs < 2 ** 48 - 1,
)
export type AppendId = t.Infer<typeof APPEND_ID>

/** What an author signs. `parents` are earlier vertices that it knew of, and `value` is CBOR. */
export const CONTENT = t.record({
  appendId: APPEND_ID,
  parents: t.list(VERTEX_ID, { count: t.u8, max: PARENTS_MAX }),
  value: t.rest,
})

/**
 * A signed change. `seen` is the number of the newest checkpoint that its author knew, and `bytes`
 * is the whole vertex as it is sent.
 */
export interface Vertex
  extends t.Infer<typeof CONTENT>,
    Pick<SignedProposal, 'seen' | 'timeMs' | 'bytes'> {
  readonly id: string
  readonly author: string
}

const OUTCOME = t.record({ appendId: APPEND_ID, checkpoint: t.u32, isAccepted: t.flag })
export type Outcome = t.Infer<typeof OUTCOME>

const AUTHOR_OUTCOMES = t.record({
  author: TEXT,
  /** An append with an earlier id may have become final without being listed. */
  forgottenBeforeMs: t.u48,
  /** Oldest first. */
  outcomes: t.list(OUTCOME, { count: t.u32 }),
})
export type AuthorOutcomes = t.Infer<typeof AUTHOR_OUTCOMES>

/** All that a member needs in order to continue after a batch. */
export const CHECKPOINT = t.record({
  /** How many batches have been decided. */
  number: t.u32,
  /** Final vertices, remembered until they expire so that none is applied twice. */
  recent: t.list(VERTEX_ID, { count: t.u32 }),
  /** The outcomes of appends (see outcomes.ts), with the most recent author first. */
  authors: t.list(AUTHOR_OUTCOMES, { count: t.u32 }),
  /** The application's state, as a CBOR map. */
  data: BYTES,
})
export type Checkpoint = t.Infer<typeof CHECKPOINT>

/**
 * A batch's vertices in their final order, without those that repeat an append. One that has lost a
 * conflict is not accepted.
 */
export const ORDER = t.list(t.record({ id: VERTEX_ID, isAccepted: t.flag }))
/** The vertices of a batch that have no child in it. All others are their ancestors. */
const TIPS = t.list(VERTEX_ID, { max: TIPS_MAX })
/** What the agreement votes on: a batch's tips, and the hashes of its `ORDER` and `CHECKPOINT`. */
export const SUMMARY = t.record({
  checkpointNumber: t.u32,
  orderHash: HASH,
  checkpointHash: HASH,
  tips: TIPS,
})
/**
 * Proves that a vertex is final. The decision has the hash of the order, which lists the vertex.
 */
export const PROOF = t.record({ vertex: BYTES, encodedOrder: BYTES, decisionProof: t.rest })

/** The `digest` of a `sync` message that asks for no particular batch. */
export const NO_BATCH = ''

export const MESSAGE = t.union({
  vertices: { vertices: t.list(BYTES, { max: VERTICES_MAX }) },
  /** Sent in place of a requested batch that the sender no longer has. */
  checkpoint: { checkpoint: CHECKPOINT },
  /** Requests vertices: those of one batch, or else those that are not final yet. */
  sync: {
    /**
     * - `fetch`: the sender lacks a proposed batch, or some vertices.
     * - `gossip`: the sender wants both sides to fetch what the other has.
     * - `behind`: the sender lacks a decided batch.
     * - `inquiry`: like `behind`, but the sender only wants to know whether we would answer.
     */
    reason: t.oneOf('fetch', 'gossip', 'behind', 'inquiry'),
    /** The sender's newest checkpoint. */
    checkpointNumber: t.u32,
    /** The hash of the wanted batch's `SUMMARY`, or `NO_BATCH`. */
    digest: TEXT,
    /** The vertices that the answer may leave out. */
    have: t.list(VERTEX_ID),
  },
  /** Answers an `inquiry`: the sender has what follows this checkpoint. */
  available: { checkpointNumber: t.u32 },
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

/** Returns a DAG's *scope*, the unique id that its vertices and messages name. */
export const deriveScope = (agreement: string, name: string): string =>
  computeDigest(utf8(`${agreement}/${name}`))

/** Decodes what a proposal carries. A hostile proposer may have put anything there. */
export const decodeValue = <Value>(codec: t.Codec<Value>, value: unknown): Value | undefined =>
  value instanceof Uint8Array ? t.tryDecode(codec, value) : undefined

/** Returns undefined if the content is malformed. */
function toVertex(signed: SignedProposal): Vertex | undefined {
  const { id: hash, proposer, seen, timeMs, bytes } = signed
  const encodedContent = copyValue(signed)
  const content = decodeValue(CONTENT, encodedContent)

  return content && { ...content, id: `${seen}.${hash}`, author: proposer, seen, timeMs, bytes }
}

export interface VertexDraft extends t.Infer<typeof CONTENT> {
  readonly scope: string
  readonly timeMs: number
  /** The number of the newest checkpoint that the author knows. */
  readonly seen: number
}

export async function signVertex(hash: Hash, key: SigningKey, draft: VertexDraft): Promise<Vertex> {
  const { scope, timeMs, seen, ...content } = draft
  const signed = await signProposal(hash, key, {
    agreement: scope,
    timeMs,
    seen,
    key: 'dag', // A proposal needs a key, but a vertex makes no use of it.
    value: t.encode(CONTENT, content),
  })

  return toVertex(signed) as Vertex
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
  const vertex = signed && toVertex(signed)
  if (signed === undefined || vertex === undefined) {
    return undefined
  }

  const isAuthentic = known?.has(vertex.id) || (await isSignedFor(crypto, scope, signed))
  return isAuthentic ? vertex : undefined
}
